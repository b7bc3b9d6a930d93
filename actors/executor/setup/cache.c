/*  cache - the environments that a worker keeps */
#include "actors/executor/setup/cache.h"

#include "runtime/array.h"
#include "storage/beneath.h"
#include "storage/boot_id.h"
#include "storage/chunk_name.h"
#include "storage/tree.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/file.h>
#include <time.h>
#include <unistd.h>

#define MANIFEST "manifest"
#define TRASH    ".trash"

enum { FOLDER_FLAGS = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC };

const char *cache_owner_folder (const char *dir, const char *owner, const task_user_t *user,
                                arena_t *arena)
{
    struct stat root, found;
    char hex[2 * 12 + 1];
    record_key_t digest = chunk_name (owner ? owner : "", owner ? strlen (owner) : 0);
    sodium_bin2hex (hex, sizeof (hex), digest.bytes, sizeof (hex) / 2);
    const char *all = arena_printf (arena, "%s/" CACHE_FOLDER, dir);
    const char *folder = arena_printf (arena, "%s/" CACHE_FOLDER "/%s", dir, hex);
    if (!all || !folder || stat (all, &root) || lstat (folder, &found))
        return folder;
    /*  Ranks of the former user may still run in its entries. cache_trim deletes them in time. */
    const uid_t uid = user->name ? user->uid : root.st_uid;
    return found.st_uid == uid ? folder : arena_printf (arena, "%s-%u", folder, uid);
}

const char *cache_image_folder (const char *owner, const char *digest, arena_t *arena)
{
    return arena_printf (arena, "%s/image-%s", owner, digest + strcspn (digest, ":") + 1);
}

int cache_use (const char *path, bool create)
{
    for (;;) {
        struct stat locked, named;
        if (create && mkdir (path, 0700) && errno != EEXIST)
            return -1;
        int fd = open (path, FOLDER_FLAGS);
        if (fd < 0 && (!create || errno != ENOENT))
            return -1;
        if (fd < 0)
            continue;
        int rc = flock (fd, LOCK_SH), reason = errno;
        /*  cache_trim renames a folder before it unlocks it. */
        if (!rc && !fstat (fd, &locked) && !lstat (path, &named) && locked.st_ino == named.st_ino)
            return fd;
        close (fd);
        errno = reason;
        if (rc)
            return -1;
    }
}

/*  ---- manifests ------------------------------------------------------------------------------ */

typedef struct {
    char text[sizeof (MANIFEST) + BOOT_ID_MAX + 1];
} fresh_name_t;

static fresh_name_t fresh_name (void)
{
    char boot[BOOT_ID_MAX];
    fresh_name_t name;
    boot_id_read (boot);
    snprintf (name.text, sizeof (name.text), MANIFEST ".%s", boot);
    return name;
}

int cache_open_manifest (int entry)
{
    const int flags = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC;
    int fd = openat (entry, fresh_name ().text, flags); /* first, because it may be renamed now */
    return fd < 0 ? openat (entry, MANIFEST, flags) : fd;
}

int cache_complete (int entry, const char *name)
{
    return renameat (entry, name, entry, fresh_name ().text);
}

static bool has_file (int folder, const char *name)
{
    struct stat status;
    return !fstatat (folder, name, &status, AT_SYMLINK_NOFOLLOW);
}

/*  ---- trimming ------------------------------------------------------------------------------- */

typedef struct {
    char *path;
    size_t
        part; /* where the name of a part of a ~/.cache begins in path; 0: it is a whole folder */
    struct timespec used;
    uint64_t bytes;
} item_t;

typedef struct {
    char root[PATH_MAX];
    ARRAY (item_t) items;
    uint64_t bytes;
} survey_t;

static bool ends_with (const char *text, const char *ending)
{
    return strlen (text) >= strlen (ending) &&
           !strcmp (text + strlen (text) - strlen (ending), ending);
}

static bool is_worth_keeping (const char *path, int fd)
{
    return !ends_with (path, TRASH) &&
           (ends_with (path, "/" CACHE_DOWNLOADS) || ends_with (path, "/" CACHE_OF_HOMES) ||
            has_file (fd, fresh_name ().text) || has_file (fd, MANIFEST));
}

/*  Deletes a folder unless it is in use. Without force, only one that is not worth keeping. Returns
    true if it is gone. */
static bool evict (const char *path, bool force)
{
    char trash[PATH_MAX + sizeof (TRASH)];
    snprintf (trash, sizeof (trash), "%s%s", path, ends_with (path, TRASH) ? "" : TRASH);
    int fd = open (path, FOLDER_FLAGS);
    bool goes =
        fd < 0 || (!flock (fd, LOCK_EX | LOCK_NB) && (force || !is_worth_keeping (path, fd)));
    goes = goes && (fd >= 0 || errno == EACCES) && !rename (path, trash);
    if (fd >= 0) {
        flock (fd, LOCK_UN); /* a child that is being forked may share the descriptor */
        close (fd);
    }
    return goes && !tree_remove (trash, NULL);
}

/*  uv links the files of its cache into environments, so each name counts for its share. */
static int add_size (void *bytes, const tree_entry_t *entry)
{
    const struct stat *status = entry->status;
    uint64_t names = S_ISREG (status->st_mode) && status->st_nlink ? status->st_nlink : 1;
    *(uint64_t *)bytes += (uint64_t)status->st_blocks * 512 / names;
    return 0;
}

/*  These folders of a ~/.cache have models and data sets that do not depend on each other. Any other one, such as
    that of uv, must stay whole. The hub has large files in blobs/, and downloads one again if its link is broken. */
static bool is_divisible (const char *path)
{
    return !fnmatch ("@(huggingface?(/datasets|/hub?(/blobs?(/?[0-9a-f])))|torch?(/hub?(/checkpoints)))",
                     path, FNM_EXTMATCH);
}

typedef struct {
    survey_t *survey;
    const char *folder;
    char part[TREE_PATH_MAX]; /* that of the last item, with a slash */
} parts_t;

/*  A part was last used when one of its files was read or written. */
static int survey_part (void *argument, const tree_entry_t *entry)
{
    parts_t *self = argument;
    survey_t *survey = self->survey;
    const struct stat *status = entry->status;
    char path[PATH_MAX];
    if (!*self->part || strncmp (entry->path, self->part, strlen (self->part))) {
        const bool is_marker =
            *entry->name == '.' && status->st_size < 100 && S_ISREG (status->st_mode);
        if (is_marker || (S_ISDIR (status->st_mode) && is_divisible (entry->path)))
            return 0;
        if (snprintf (path, sizeof (path), "%s/%s", self->folder, entry->path) >= PATH_MAX)
            return TREE_SKIP;
        snprintf (self->part, sizeof (self->part), "%s/", entry->path);
        *array_add (&survey->items) =
            (item_t){.path = memory_copy_text (path), .part = strlen (self->folder) + 1};
    }
    item_t *item = &survey->items.items[survey->items.count - 1];
    const struct timespec used =
        status->st_atime > status->st_mtime ? status->st_atim : status->st_mtim;
    if (S_ISREG (status->st_mode) && used.tv_sec > item->used.tv_sec)
        item->used = used;
    add_size (&item->bytes, entry);
    return add_size (&survey->bytes, entry);
}

/*  As evict. Tasks can replace each folder on the way by a link. */
static bool evict_part (const item_t *item)
{
    char folder[PATH_MAX], trash[PATH_MAX + sizeof (TRASH)];
    const char *name;
    snprintf (folder, sizeof (folder), "%.*s", (int)item->part - 1, item->path);
    snprintf (trash, sizeof (trash), "%s" TRASH, folder);
    const int fd = open (folder, FOLDER_FLAGS);
    if (fd < 0)
        return false;
    const bool is_free = !flock (fd, LOCK_EX | LOCK_NB);
    const int from = is_free ? beneath_open_parent (fd, item->path + item->part, false, &name) : -1;
    const int to = from < 0 || mkdir (trash, 0700) ? -1 : open (trash, FOLDER_FLAGS);
    const bool has_moved = to >= 0 && !renameat (from, name, to, "part");
    flock (fd, LOCK_UN);
    close (fd);
    if (from >= 0)
        close (from);
    if (to >= 0)
        close (to);
    /*  A folder that is read-only cannot move by itself. */
    return is_free && !tree_remove (trash, NULL) && (has_moved || evict (folder, true));
}

static int survey_entry (void *argument, const tree_entry_t *entry)
{
    survey_t *self = argument;
    char path[PATH_MAX];
    if (!strchr (entry->path, '/'))
        return 0; /* the folder of an owner */
    if (!S_ISDIR (entry->status->st_mode)) {
        /*  A preparer that was killed has left its log. */
        int log =
            ends_with (entry->name, ".log")
                ? openat (entry->dir, entry->name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
                : -1;
        if (log >= 0 && entry->status->st_size && !flock (log, LOCK_EX | LOCK_NB))
            unlinkat (entry->dir, entry->name, 0);
        if (log >= 0)
            close (log);
        return 0;
    }
    if (snprintf (path, sizeof (path), "%s/%s", self->root, entry->path) >= PATH_MAX ||
        evict (path, false))
        return TREE_SKIP;
    if (!strcmp (entry->name, CACHE_OF_HOMES)) {
        tree_walk (path, survey_part, &(parts_t){.survey = self, .folder = path}, NULL);
        return TREE_SKIP;
    }
    item_t item = {.path = memory_copy_text (path), .used = entry->status->st_mtim};
    tree_walk (path, add_size, &item.bytes, NULL);
    self->bytes += item.bytes;
    *array_add (&self->items) = item;
    return TREE_SKIP;
}

static int compare_use (const void *a, const void *b)
{
    struct timespec x = ((const item_t *)a)->used, y = ((const item_t *)b)->used;
    return x.tv_sec != y.tv_sec ? (x.tv_sec > y.tv_sec) - (x.tv_sec < y.tv_sec)
                                : (x.tv_nsec > y.tv_nsec) - (x.tv_nsec < y.tv_nsec);
}

static void forget_items (survey_t *self)
{
    while (self->items.count)
        free (self->items.items[--self->items.count].path);
    self->bytes = 0;
}

/*  Returns true if the entry must wait for that. To flush gigabytes at once would delay the Raft log of
    a master on the same disk. */
static bool flush_entry (const char *path)
{
    fresh_name_t fresh = fresh_name ();
    struct stat status;
    int fd = open (path, FOLDER_FLAGS);
    if (fd < 0)
        return false;
    bool is_fresh = !fstatat (fd, fresh.text, &status, AT_SYMLINK_NOFOLLOW);
    bool waits = is_fresh && llabs (time (NULL) - status.st_ctime) < CACHE_FRESH_S;
    if (is_fresh && !waits && !syncfs (fd)) {
        struct stat folder; /* keeps the time of its last use */
        if (!fstat (fd, &folder) && !renameat (fd, fresh.text, fd, MANIFEST))
            futimens (fd, (struct timespec[]){folder.st_atim, folder.st_mtim});
    }
    close (fd);
    return waits;
}

/*  A part that is in use goes when its job has ended. So nothing that is worth more goes in its place. */
static void evict_oldest (survey_t *self, uint64_t bytes_max, cache_trimmed_t *result)
{
    for (size_t i = 0; i < self->items.count; i++)
        if (self->items.items[i].bytes > bytes_max)
            self->items.items[i].used = (struct timespec){.tv_sec = -1};
    if (self->items.count)
        qsort (self->items.items, self->items.count, sizeof (item_t), compare_use);
    uint64_t bytes = self->bytes;
    for (size_t i = 0; i < self->items.count && bytes > bytes_max; i++) {
        const item_t *item = &self->items.items[i];
        const bool is_gone = item->part ? evict_part (item) : evict (item->path, true);
        const size_t size = strlen (result->names);
        bytes -= is_gone || item->part ? item->bytes : 0;
        result->evicted += is_gone;
        if (is_gone)
            snprintf (result->names + size, sizeof (result->names) - size, "%s%s", size ? " " : "",
                      item->path + strlen (self->root) + 1);
    }
}

cache_trimmed_t cache_trim (const char *dir, uint64_t bytes_max)
{
    survey_t self = {.bytes = 0};
    cache_trimmed_t result = {0};
    snprintf (self.root, sizeof (self.root), "%s/" CACHE_FOLDER, dir);
    /*  A deletion raises the shares of linked files, so all is measured again after it. */
    for (bool again = true; again;) {
        unsigned before = result.evicted;
        forget_items (&self);
        tree_walk (self.root, survey_entry, &self, NULL);
        evict_oldest (&self, bytes_max, &result);
        again = result.evicted > before;
    }
    for (size_t i = 0; i < self.items.count; i++)
        result.has_fresh |= !self.items.items[i].part && flush_entry (self.items.items[i].path);
    result.bytes = self.bytes;
    forget_items (&self);
    array_free (&self.items);
    return result;
}
