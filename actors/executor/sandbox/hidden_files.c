/*  hidden_files - hides the files of nodes from tasks */
#include "actors/executor/sandbox/hidden_files.h"

#include "actors/executor/sandbox/landlock.h"
#include "actors/executor/setup/cache.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/wait.h>
#include <unistd.h>

/*  ---- what is hidden -------------------------------------------------------------------- */

static int hide (hidden_files_t *self, const char *path, nexus_error_t *error)
{
    char real[PATH_MAX];
    if (!path || !*path || (!realpath (path, real) && *path != '/'))
        return 0;
    if (access (path, F_OK)) /* the file may exist when the next task starts */
        snprintf (real, sizeof (real), "%s", path);
    if (!strcmp (real, "/"))
        return nexus_error_set (error, NEXUS_INVALID,
                                "tasks.hide: %s is the root directory: name directories in it",
                                path);
    for (size_t i = 0; i < self->hidden_count; i++)
        if (!strcmp (real, self->hidden[i]) || path_is_beneath (real, self->hidden[i]))
            return 0;
    for (size_t i = 0; i < self->hidden_count;)
        if (path_is_beneath (self->hidden[i], real))
            self->hidden[i] = self->hidden[--self->hidden_count];
        else
            i++;
    self->hidden[self->hidden_count++] = arena_strdup (&self->arena, real);
    return 0;
}

int hidden_files_init (hidden_files_t *self, const char *dir, const char *token,
                       const record_strings_t *configured, nexus_error_t *error)
{
    const char *home = getenv ("HOME");
    char real[PATH_MAX];
    arena_init (&self->arena, 0, NULL, 0);
    self->user_namespace = -1;
    if (!realpath (dir, real))
        return nexus_error_set (error, NEXUS_IO, "cannot open the worker's directory %s: %s", dir,
                                strerror (errno));
    self->dir = dir;
    self->real_dir = arena_strdup (&self->arena, real);
    if (hide (self, real, error) || hide (self, token, error) || hide (self, "/etc/nexus", error) ||
        hide (self, arena_printf (&self->arena, "%s/.config/nexus", home ? home : "/root"),
              error) ||
        hide (self, arena_printf (&self->arena, "%s/.local/share/nexus", home ? home : "/root"),
              error))
        return -1;
    for (size_t i = 0; i < configured->count; i++)
        if (hide (self, configured->items[i], error))
            return -1;
    self->shown[0] = arena_printf (&self->arena, "%s/tasks", real);
    self->shown[1] = arena_printf (&self->arena, "%s/" CACHE_FOLDER, real);
    return 0;
}

void hidden_files_clear (hidden_files_t *self)
{
    if (self->user_namespace >= 0)
        close (self->user_namespace);
    arena_reset (&self->arena);
}

/*  ---- for Landlock ---------------------------------------------------------------------- */

void hidden_files_drop_missing (hidden_files_t *self)
{
    for (size_t i = 0; i < self->hidden_count;)
        if (access (self->hidden[i], F_OK))
            self->hidden[i] = self->hidden[--self->hidden_count];
        else
            i++;
}

static bool tasks_create_files_in (const char *directory)
{
    const char *home = getenv ("HOME");
    struct stat status;
    if (geteuid ())
        return !access (directory, W_OK);
    return stat (directory, &status) || (status.st_mode & S_IWOTH) ||
           (home && !strcmp (home, directory));
}

bool hidden_files_suit_landlock (const hidden_files_t *self)
{
    for (size_t i = 0; i < self->hidden_count; i++) {
        char above[PATH_MAX];
        snprintf (above, sizeof (above), "%s", self->hidden[i]);
        for (char *slash; (slash = strrchr (above, '/'));) {
            *slash = 0;
            if (tasks_create_files_in (*above ? above : "/"))
                return false;
        }
    }
    return true;
}

/*  ---- the user namespace ---------------------------------------------------------------- */

static bool write_text (const char *path, const char *text)
{
    int fd = open (path, O_WRONLY | O_CLOEXEC);
    bool written = fd >= 0 && write (fd, text, strlen (text)) == (ssize_t)strlen (text);
    if (fd >= 0)
        close (fd);
    return written;
}

/*  The namespace contains only this user and group. Only a process can create it. Afterwards the
    namespace exists as long as its descriptor is open. */
void hidden_files_make_user_namespace (hidden_files_t *self)
{
    char users[40], groups[40], path[40], c = 0;
    int ready[2];
    snprintf (users, sizeof (users), "%u %u 1", geteuid (), geteuid ());
    snprintf (groups, sizeof (groups), "%u %u 1", getegid (), getegid ());
    if (pipe2 (ready, O_CLOEXEC))
        return;
    pid_t pid = fork ();
    if (pid == 0) {
        prctl (PR_SET_PDEATHSIG, SIGKILL);
        bool made = !unshare (CLONE_NEWUSER) && write_text ("/proc/self/setgroups", "deny") &&
                    write_text ("/proc/self/uid_map", users) &&
                    write_text ("/proc/self/gid_map", groups) && write (ready[1], &c, 1) == 1;
        while (made)
            pause ();
        _exit (1);
    }
    close (ready[1]);
    if (pid > 0 && read (ready[0], &c, 1) == 1) {
        snprintf (path, sizeof (path), "/proc/%d/ns/user", (int)pid);
        self->user_namespace = open (path, O_RDONLY | O_CLOEXEC);
    }
    close (ready[0]);
    if (pid > 0) {
        kill (pid, SIGKILL);
        waitpid (pid, NULL, 0);
    }
}

/*  ---- in the child: system calls only --------------------------------------------------- */

/*  Mounts an empty directory or an empty file over a path. A path that this user cannot reach is
    skipped. */
static int cover (const char *path)
{
    struct stat status;
    if (stat (path, &status))
        return 0;
    int rc = S_ISDIR (status.st_mode)
                 ? mount ("nexus", path, "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC,
                          "size=64k,nr_inodes=64,mode=755")
                 : mount ("/dev/null", path, NULL, MS_BIND, NULL);
    return rc ? errno : 0;
}

/*  Creates the directories that lead to a path inside a covered directory, and a file or
    directory to mount it on. */
static int make_place (const char *path, const char *covered, bool is_dir)
{
    char part[PATH_MAX];
    size_t size = strlen (path);
    if (size >= sizeof (part))
        return ENAMETOOLONG;
    memcpy (part, path, size + 1);
    for (size_t i = strlen (covered) + 1; i < size; i++)
        if (part[i] == '/') {
            part[i] = 0;
            if (mkdir (part, 0755) && errno != EEXIST)
                return errno;
            part[i] = '/';
        }
    int rc = is_dir ? mkdir (part, 0755) : mknod (part, S_IFREG | 0644, 0);
    return rc && errno != EEXIST ? errno : 0;
}

/*  Mounts a directory that tasks need at its old path. */
static int uncover (const hidden_files_t *self, int fd, const char *path)
{
    struct stat status;
    char source[40];
    if (fstat (fd, &status))
        return errno;
    snprintf (source, sizeof (source), "/proc/self/fd/%d", fd);
    for (size_t i = 0; i < self->hidden_count; i++) {
        if (!path_is_beneath (path, self->hidden[i]))
            continue;
        int rc = make_place (path, self->hidden[i], S_ISDIR (status.st_mode));
        if (rc || !mount (source, path, NULL, MS_BIND | MS_REC, NULL))
            return rc;
        return errno;
    }
    return 0;
}

/*  Makes the covers read-only. */
static int close_covers (const hidden_files_t *self)
{
    const unsigned long flags = MS_REMOUNT | MS_BIND | MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC;
    struct stat status;
    for (size_t i = 0; i < self->hidden_count; i++)
        if (!stat (self->hidden[i], &status) && S_ISDIR (status.st_mode) &&
            mount (NULL, self->hidden[i], NULL, flags, NULL) && errno != EINVAL)
            return errno; /* EINVAL: the path is not covered, because it was created just now */
    return 0;
}

/*  In a user namespace, a mount must keep the restrictions that it has. */
static int make_read_only (const char *path)
{
    struct statfs status;
    if (statfs (path, &status))
        return errno;
    unsigned long kept = (unsigned long)status.f_flags & (MS_NOSUID | MS_NODEV | MS_NOEXEC);
    return mount (NULL, path, NULL, MS_REMOUNT | MS_BIND | MS_RDONLY | kept, NULL) ? errno : 0;
}

int hidden_files_enter (const hidden_files_t *self, const task_view_t *view)
{
    const char *const shown[] = {view->dir, view->cache};
    size_t count = view->cache ? 2 : 1;
    char real[2][PATH_MAX];
    int fds[2], rc = 0;
    if ((self->user_namespace >= 0 && setns (self->user_namespace, CLONE_NEWUSER)) ||
        unshare (CLONE_NEWNS) || mount (NULL, "/", NULL, MS_REC | MS_SLAVE, NULL))
        return errno;
    for (size_t i = 0; i < count; i++) {
        snprintf (real[i], PATH_MAX, "%s%s", self->real_dir, shown[i] + strlen (self->dir));
        if ((fds[i] = open (real[i], O_PATH | O_CLOEXEC)) < 0)
            return errno;
    }
    mode_t mask = umask (022);
    for (size_t i = 0; !rc && i < self->hidden_count; i++)
        rc = cover (self->hidden[i]);
    for (size_t i = 0; !rc && i < count; i++)
        rc = uncover (self, fds[i], real[i]);
    if (!rc && view->cache && !view->writes_cache)
        rc = make_read_only (real[1]);
    umask (mask);
    return rc ? rc : close_covers (self);
}
