/*  mounts - moves a task into a mount namespace that has its view */
#include "actors/executor/sandbox/mounts.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <sched.h>
#include <stdio.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <unistd.h>

/*  As in linux/mount.h since Linux 5.12. */
enum { SET_ATTRIBUTES = 442, WITH_SUBMOUNTS = 0x8000, ATTRIBUTE_READ_ONLY = 1 };
/*  Tasks own some of the sources, and could replace them by links. */
enum { SOURCE_FLAGS = O_PATH | O_NOFOLLOW | O_CLOEXEC };
enum { UNCOVERED_MAX = 4 };

/*  These functions return -1 with errno. */

static int mount_empty (const char *path)
{
    return mount ("nexus", path, "tmpfs", MS_NOSUID | MS_NODEV, "size=16m,mode=755");
}

/*  In a user namespace, a mount must keep the restrictions that it has. */
static int restrict_mount (const char *path, unsigned long flag)
{
    struct statfs status;
    if (statfs (path, &status))
        return -1;
    const unsigned long kept = (unsigned long)status.f_flags & (MS_NOSUID | MS_NODEV | MS_NOEXEC);
    return mount (NULL, path, NULL, MS_REMOUNT | MS_BIND | flag | kept, NULL);
}

static int make_read_only (const char *path)
{
    return restrict_mount (path, MS_RDONLY);
}

static int make_all_read_only (const char *path)
{
    const uint64_t attributes[4] = {ATTRIBUTE_READ_ONLY};
    return syscall (SET_ATTRIBUTES, AT_FDCWD, path, WITH_SUBMOUNTS, attributes, sizeof (attributes))
               ? make_read_only (path)
               : 0;
}

/*  A failure shows when the path is used. */
static void make_parents (const char *path)
{
    char part[PATH_MAX];
    snprintf (part, sizeof (part), "%s", path);
    for (char *slash = part; (slash = strchr (slash + 1, '/')); *slash = '/') {
        *slash = 0;
        mkdir (part, 0755);
    }
}

/*  Closes source. old: where the machine's root is now. */
static int attach (const char *old, int source, const view_entry_t *entry)
{
    char name[80];
    struct stat status;
    if (source < 0 || fstat (source, &status))
        return -1;
    if (access (entry->path, F_OK)) {
        make_parents (entry->path);
        unlink (entry->path); /* an image's link to nowhere */
        if (S_ISDIR (status.st_mode) ? mkdir (entry->path, 0755)
                                     : mknod (entry->path, S_IFREG | 0644, 0))
            return -1;
    }
    snprintf (name, sizeof (name), "%s/proc/self/fd/%d", old, source);
    if (mount (name, entry->path, NULL, MS_BIND | MS_REC, NULL) || close (source))
        return -1;
    if (entry->kind != VIEW_READ)
        return 0;
    /*  What the machine mounts there later would arrive writable. */
    if (!entry->is_automounted && mount (NULL, entry->path, NULL, MS_REC | MS_PRIVATE, NULL))
        return -1;
    return make_all_read_only (entry->path);
}

/*  A path that this user cannot reach needs no cover. */
static int cover (const char *old, const char *path)
{
    char null[80];
    struct stat status;
    snprintf (null, sizeof (null), "%s/dev/null", old);
    if (stat (path, &status))
        return 0;
    if (S_ISDIR (status.st_mode))
        return mount_empty (path);
    if (mount (null, path, NULL, MS_BIND, NULL))
        return -1;
    return path_is_beneath (path, "/dev") ? restrict_mount (path, MS_NODEV) : 0; /* it must not open */
}

static int close_covers (const view_t *view)
{
    struct stat status;
    for (size_t i = 0; i < view->entries.count; i++) {
        const view_entry_t *entry = &view->entries.items[i];
        if (entry->kind == VIEW_HIDDEN && !stat (entry->path, &status) &&
            S_ISDIR (status.st_mode) && make_read_only (entry->path) && errno != EINVAL)
            return -1; /* EINVAL: it has no cover, because it was created later */
    }
    return 0;
}

static int hide (const view_t *view)
{
    const view_entry_t *shown[UNCOVERED_MAX];
    int sources[UNCOVERED_MAX];
    size_t count = 0;
    if (unshare (CLONE_NEWNS) || mount (NULL, "/", NULL, MS_REC | MS_SLAVE, NULL))
        return -1;
    for (size_t i = 1; i < view->entries.count && count < UNCOVERED_MAX; i++) { /* 0 is the root */
        shown[count] = &view->entries.items[i];
        if (shown[count]->kind != VIEW_HIDDEN) {
            sources[count] = open (shown[count]->source, SOURCE_FLAGS);
            if (sources[count++] < 0)
                return -1;
        }
    }
    for (size_t i = 0; i < view->entries.count; i++)
        if (view->entries.items[i].kind == VIEW_HIDDEN && cover ("", view->entries.items[i].path))
            return -1;
    for (size_t i = 0; i < count; i++)
        if (attach ("", sources[i], shown[i]))
            return -1;
    return close_covers (view);
}

/*  The overlay only takes the places to mount on. */
static int enter_image (const char *image)
{
    char options[120];
    const int entry = open (image, SOURCE_FLAGS | O_DIRECTORY);
    const int root = entry < 0 ? -1 : openat (entry, "rootfs", SOURCE_FLAGS | O_DIRECTORY);
    if (root < 0 || mkdir ("upper", 0755) || mkdir ("work", 0755) || mkdir ("merged", 0755))
        return -1;
    snprintf (options, sizeof (options),
              "lowerdir=/proc/self/fd/%d,upperdir=upper,workdir=work,userxattr", root);
    return mount ("nexus", "merged", "overlay", MS_NOSUID | MS_NODEV, options) ? -1
                                                                               : chdir ("merged");
}

static int apply (const char *old, const view_entry_t *entry)
{
    char path[PATH_MAX + 80];
    if (entry->kind == VIEW_HIDDEN)
        return cover (old, entry->path);
    if (entry->kind == VIEW_ALIAS) /* it comes later */
        return 0;
    if (entry->kind >= VIEW_FOLDER) { /* it may be there already */
        make_parents (entry->path);
        (void)!(entry->kind == VIEW_LINK ? symlink (entry->source, entry->path)
                                         : mkdir (entry->path, 0755));
        return 0;
    }
    snprintf (path, sizeof (path), "%s%s", old, entry->source);
    const int source = open (path, SOURCE_FLAGS);
    return source < 0 && (errno == ENOENT || errno == EACCES) ? 0 : attach (old, source, entry);
}

/*  Call it before any file of the machine is mounted, so that it deletes only the image's own. */
static void remove_dead_links (const view_t *view)
{
    for (size_t i = 0; i < view->entries.count; i++)
        if (view->entries.items[i].kind == VIEW_ALIAS && access (view->entries.items[i].path, F_OK))
            unlink (view->entries.items[i].path);
}

/*  Call it when the entry's source is complete, with its covers. Other links may lead there already. */
static int add_alias (const view_entry_t *entry)
{
    struct stat source, there;
    make_parents (entry->path);
    if (stat (entry->source, &source) || !symlink (entry->source, entry->path) ||
        stat (entry->path, &there) ||
        (source.st_dev == there.st_dev && source.st_ino == there.st_ino))
        return 0;
    return mount (entry->source, entry->path, NULL, MS_BIND | MS_REC, NULL);
}

/*  No link of an image must lead to the machine's files meanwhile. So the old root gets a name that
    nobody can guess, and /proc comes last. A task that runs as root could write to its other two entries. */
static int make_root (const view_t *view, const char *stage, const char *image)
{
    static const view_entry_t last[] = {
        {VIEW_WRITE, "/proc", .path = "/proc"},
        {VIEW_READ, "/proc/sys", .path = "/proc/sys"},
        {VIEW_READ, "/proc/sysrq-trigger", .path = "/proc/sysrq-trigger"}};
    char old[40];
    uint64_t random = 0;
    syscall (SYS_getrandom, &random, sizeof (random), 0);
    snprintf (old, sizeof (old), "/%016" PRIx64, random);
    if (unshare (CLONE_NEWNS) || mount_empty (stage) || chdir (stage) ||
        (image && enter_image (image)) || mkdir (old + 1, 0700) ||
        syscall (SYS_pivot_root, ".", old + 1) || chdir ("/"))
        return -1;
    remove_dead_links (view);
    make_parents ("/dev/");
    if (mount_empty ("/dev") || mkdir ("/dev/pts", 0755) ||
        mount ("devpts", "/dev/pts", "devpts", MS_NOSUID | MS_NOEXEC, "newinstance,ptmxmode=666"))
        return -1;
    for (size_t i = 0; i < view->entries.count; i++)
        if (apply (old, &view->entries.items[i]))
            return -1;
    if (close_covers (view))
        return -1;
    for (size_t i = 0; i < view->entries.count; i++)
        if (view->entries.items[i].kind == VIEW_ALIAS && add_alias (&view->entries.items[i]))
            return -1;
    for (size_t i = 0; i < sizeof (last) / sizeof (*last); i++)
        if (apply (old, &last[i]))
            return -1;
    return umount2 (old, MNT_DETACH) || rmdir (old) || make_read_only ("/dev")
               ? -1
               : make_read_only ("/");
}

int mounts_hide (const view_t *view)
{
    const mode_t mask = umask (022);
    const int reason = hide (view) ? errno : 0;
    umask (mask);
    return reason;
}

int mounts_make_root (const view_t *view, const char *stage, const char *image)
{
    const mode_t mask = umask (022);
    const int reason = make_root (view, stage, image) ? errno : 0;
    umask (mask);
    return reason;
}
