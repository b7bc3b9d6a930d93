/*  download - writes files of bundles into a directory */
#include "cli/client/download.h"

#include "actors/protocol/messages/chunk_batch.h"
#include "cli/client/progress.h"
#include "cli/client/stamp.h"
#include "cli/client/transfer.h"
#include "runtime/record/units.h"
#include "storage/beneath.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define PARTS ".nexus-fetch"

enum { PART_BYTES = 16, TRIES = 3 };

/*  An entry that must be written. */
typedef struct {
    download_entry_t *entry;
    char part[2 * PART_BYTES + 1]; /* its name in PARTS */
    bool *present;                 /* which chunks the part had at the start; NULL: none */
    atomic_size_t missing;         /* chunks */
} target_t;

typedef struct {
    const char *dir_name;
    bool force;
    mode_t mask;
    int dir;   /* -1: it does not exist yet */
    int parts; /* locked; -1: not open */
    arena_t arena;
    uint8_t *room; /* for a chunk, in the first thread */
    ARRAY (target_t) targets;
    progress_t *progress;
    pthread_mutex_t mutex;  /* protects the errors of entries and sources */
} download_t;

/*  ---- chunks and lists -------------------------------------------------------------------- */

/*  Gets a chunk and checks it. */
static int get_chunk (client_t *client, const download_source_t *source, const record_key_t *name,
                      client_response_t *response, nexus_error_t *error)
{
    char path[400];
    snprintf (path, sizeof (path), "%s%s", transfer_path (client, name),
              source ? source->query : "");
    for (int i = 0; i < TRIES; i++) {
        if (client_send (client, &(client_request_t){.path = path}, response, error))
            return -1;
        if (chunk_name_matches (name, response->body.data, response->body.size))
            return 0;
        client_response_free (response);
    }
    return nexus_error_set (error, NEXUS_CORRUPT, "a master has sent a damaged chunk; try again");
}

int download_bundle (client_t *client, const download_source_t *source, const record_key_t *name,
                     arena_t *arena, bundle_t *ret_bundle, nexus_error_t *error)
{
    client_response_t response;
    buffer_t list = {.limit = BUNDLE_LIST_BYTES_MAX};
    if (get_chunk (client, source, name, &response, error))
        return -1;
    int rc =
        bundle_decode (response.body.data, response.body.size, false, arena, ret_bundle, error);
    client_response_free (&response);
    size_t parts = rc ? 0 : ret_bundle->parts.size / sizeof (record_key_t);
    const record_key_t *names = (const void *)ret_bundle->parts.data;
    for (size_t i = 0; rc == 0 && i < parts; i++)
        if (!(rc = get_chunk (client, source, &names[i], &response, error))) {
            buffer_append (&list, response.body.data, response.body.size);
            client_response_free (&response);
        }
    if (rc == 0 && parts)
        rc = bundle_decode (list.data, list.size, true, arena, ret_bundle, error);
    buffer_free (&list);
    return rc;
}

/*  ---- what is in the directory ------------------------------------------------------------ */

/*  Returns whether an open file has this chunk in its place. */
static bool has_chunk (const download_t *self, int fd, const bundle_file_t *file, size_t i)
{
    size_t size = bundle_file_chunk_size (file, i);
    return pread (fd, self->room, size, (off_t)((uint64_t)i * CHUNK_BYTES_MAX)) == (ssize_t)size &&
           chunk_name_matches (bundle_file_chunk (file, i), self->room, size);
}

static bool is_same_version (const struct stat *a, const struct stat *b)
{
    return a->st_ctim.tv_sec == b->st_ctim.tv_sec && a->st_ctim.tv_nsec == b->st_ctim.tv_nsec;
}

/*  Returns whether an open file has exactly this content. */
static bool has_content (const download_t *self, int fd, const bundle_file_t *file)
{
    struct stat before, after;
    if (fstat (fd, &before) || !S_ISREG (before.st_mode) || (uint64_t)before.st_size != file->size)
        return false;
    if (stamp_is_valid (fd, file)) {
        progress_skip (self->progress, (int64_t)file->size);
        return true;
    }
    for (size_t i = 0; i < bundle_file_chunks (file); i++) {
        if (!has_chunk (self, fd, file, i)) {
            progress_skip (self->progress, -(int64_t)i * CHUNK_BYTES_MAX);
            return false;
        }
        progress_skip (self->progress, (int64_t)bundle_file_chunk_size (file, i));
    }
    if (!fstat (fd, &after) && is_same_version (&before, &after))
        stamp_write (fd, file);
    return true;
}

static int fail_path (const download_t *self, const char *path, nexus_error_t *error)
{
    bool full = errno == ENOSPC || errno == EDQUOT;
    const char *hint =
        errno == ELOOP || errno == ENOTDIR
            ? ": a part of this path is a link or a file, which fetch does not follow"
        : full ? "; make room, and the same command continues"
               : "";
    return nexus_error_set (error, full ? NEXUS_EXHAUSTED : NEXUS_IO,
                            "cannot write %s/%.200s: %s%s", self->dir_name, path, strerror (errno),
                            hint);
}

/*  Returns 1 if the folder has this entry, 0 if it has another one with its name, or -1 if it has
    none. */
static int compare_entry (const download_t *self, int folder, const char *name,
                          const bundle_file_t *file)
{
    char text[BUNDLE_PATH_MAX + 2] = "";
    struct stat status;
    if (fstatat (folder, name, &status, AT_SYMLINK_NOFOLLOW))
        return errno == ENOENT ? -1 : 0;
    if (file->kind == BUNDLE_FOLDER)
        return S_ISDIR (status.st_mode);
    if (file->kind == BUNDLE_LINK)
        return readlinkat (folder, name, text, sizeof (text) - 1) > 0 && !strcmp (text, file->text);
    int fd = openat (folder, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    bool same = fd >= 0 && has_content (self, fd, file);
    if (fd >= 0)
        close (fd);
    return same;
}

/*  Returns 1 if the entry must be written, 0 if it is there, or -1. */
static int check_target (const download_t *self, const char *path, const bundle_file_t *file,
                         nexus_error_t *error)
{
    const char *name;
    if (self->dir < 0)
        return 1;
    int parent = beneath_open_parent (self->dir, path, false, &name);
    if (parent < 0)
        return errno == ENOENT ? 1 : fail_path (self, path, error);
    int same = compare_entry (self, parent, name, file);
    close (parent);
    if (same < 0)
        return 1;
    if (!same && file->kind == BUNDLE_FOLDER) {
        errno = ENOTDIR;
        return fail_path (self, path, error);
    }
    if (same || self->force)
        return !same;
    return nexus_error_set (error, NEXUS_EXISTS,
                            "%s/%.200s exists and has another content; choose another DIR, or use "
                            "--force",
                            self->dir_name, path);
}

static int find_targets (download_t *self, download_entry_t *entries, size_t count,
                         nexus_error_t *error)
{
    for (download_entry_t *entry = entries; entry < entries + count; entry++) {
        int rc = check_target (self, entry->path, &entry->file, error);
        if (rc < 0)
            return -1;
        entry->unchanged = !rc;
        if (entry->unchanged)
            continue;
        target_t *target = array_add (&self->targets);
        record_key_t name = chunk_name (entry->path, strlen (entry->path));
        target->entry = entry;
        target->missing = bundle_file_chunks (&entry->file);
        sodium_bin2hex (target->part, sizeof (target->part), name.bytes, PART_BYTES);
    }
    return 0;
}

void download_make_dir (const char *dir)
{
    char *path = memory_copy_text (dir);
    for (char *slash = strchr (path + (*path != 0), '/'); slash; slash = strchr (slash + 1, '/')) {
        *slash = 0;
        (void)mkdir (path, 0777);
        *slash = '/';
    }
    (void)mkdir (path, 0777);
    free (path);
}

static int open_dir (download_t *self, bool create, nexus_error_t *error)
{
    const char *path = self->dir_name;
    if (create)
        download_make_dir (path);
    self->dir = open (path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (self->dir >= 0 || (!create && errno == ENOENT))
        return 0;
    return nexus_error_set (error, NEXUS_IO, "cannot write into %s: %s", path, strerror (errno));
}

/*  ---- parts ------------------------------------------------------------------------------- */

/*  Opens the folder of the parts, and waits until no other download uses it. */
static int lock_parts (download_t *self, nexus_error_t *error)
{
    struct stat status;
    for (;;) {
        if (mkdirat (self->dir, PARTS, 0700) && errno != EEXIST)
            return fail_path (self, PARTS, error);
        self->parts = openat (self->dir, PARTS, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        if (self->parts < 0 && errno != ENOENT)
            return fail_path (self, PARTS, error);
        if (self->parts < 0)
            continue;
        if (flock (self->parts, LOCK_EX | LOCK_NB) && errno == EWOULDBLOCK) {
            progress_hide (self->progress, true);
            fprintf (stderr, "nexus: waiting for another fetch into %s\n", self->dir_name);
            (void)flock (self->parts, LOCK_EX);
            progress_hide (self->progress, false);
        }
        if (fstat (self->parts, &status) || status.st_nlink) /* the other one may have removed it */
            return 0;
        close (self->parts);
        self->parts = -1;
    }
}

/*  Finds the chunks that an earlier download has left in the part. */
static void resume_part (download_t *self, target_t *target)
{
    const bundle_file_t *file = &target->entry->file;
    struct stat status;
    if (fstatat (self->parts, target->part, &status, AT_SYMLINK_NOFOLLOW))
        return;
    /*  A complete part has the permissions of its file. */
    int fd = S_ISREG (status.st_mode) && status.st_nlink == 1 &&
                     !fchmodat (self->parts, target->part, 0600, 0)
                 ? openat (self->parts, target->part, O_RDONLY | O_NOFOLLOW | O_CLOEXEC)
                 : -1;
    if (fd < 0) {
        unlinkat (self->parts, target->part, 0);
        return;
    }
    target->present = arena_alloc (&self->arena, bundle_file_chunks (file) + 1);
    for (size_t i = 0; i < bundle_file_chunks (file); i++) {
        target->present[i] = has_chunk (self, fd, file, i);
        target->missing -= target->present[i];
        if (target->present[i])
            progress_skip (self->progress, (int64_t)bundle_file_chunk_size (file, i));
    }
    close (fd);
}

static int check_room (const download_t *self, nexus_error_t *error)
{
    struct statvfs disk;
    uint64_t needed = 0;
    if (fstatvfs (self->parts, &disk) || !disk.f_blocks || !disk.f_frsize)
        return 0; /* this file system does not tell */
    for (size_t i = 0; i < self->targets.count; i++) {
        const target_t *target = &self->targets.items[i];
        uint64_t size = target->entry->file.size,
                 most = (uint64_t)target->missing * CHUNK_BYTES_MAX;
        needed += most < size ? most : size;
    }
    uint64_t available = (uint64_t)disk.f_bavail * disk.f_frsize;
    if (needed <= available)
        return 0;
    return nexus_error_set (error, NEXUS_EXHAUSTED,
                            "the files need %s more in %s, and its disk has %s free; make room, or "
                            "choose another DIR",
                            figure_bytes (needed).text, self->dir_name,
                            figure_bytes (available).text);
}

/*  Gives a complete part its name. Some file systems keep no times, which is no reason to fail. */
static int finish_part (const download_t *self, const target_t *target, int fd)
{
    const bundle_file_t *file = &target->entry->file;
    const char *name;
    if ((target->present && ftruncate (fd, (off_t)file->size)) ||
        fchmod (fd, (mode_t)file->mode & ~self->mask))
        return -1;
    (void)beneath_set_time (self->parts, target->part, file->mtime_ms);
    int parent = beneath_open_parent (self->dir, target->entry->path, true, &name);
    if (parent < 0)
        return -1;
    int rc = renameat (self->parts, target->part, parent, name), reason = errno;
    if (rc == 0)
        stamp_write (fd, file);
    close (parent);
    errno = reason;
    return rc;
}

static int write_all (int fd, const uint8_t *data, size_t size, uint64_t offset)
{
    for (size_t at = 0; at < size;) {
        ssize_t written = pwrite (fd, data + at, size - at, (off_t)(offset + at));
        if (written < 0)
            return -1;
        at += (size_t)written;
    }
    return 0;
}

/*  Writes a chunk, unless it is NULL, and finishes the part if nothing is missing then. */
static int write_part (const download_t *self, target_t *target, const record_bytes_t *chunk,
                       size_t index, nexus_error_t *error)
{
    int fd = openat (self->parts, target->part, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return fail_path (self, target->entry->path, error);
    int rc =
        chunk ? write_all (fd, chunk->data, chunk->size, (uint64_t)index * CHUNK_BYTES_MAX) : 0;
    /*  A network file system reports a full disk only when a descriptor is closed. */
    if (rc == 0)
        rc = close (fcntl (fd, F_DUPFD_CLOEXEC, 0));
    if (rc == 0 && (!chunk || --target->missing == 0))
        rc = finish_part (self, target, fd);
    if (rc)
        fail_path (self, target->entry->path, error);
    close (fd);
    return rc;
}

/*  ---- getting the files ------------------------------------------------------------------- */

/*  Notes why an entry cannot arrive, unless cause is NULL. Returns whether it has failed. */
static bool give_up (download_t *self, download_entry_t *entry, const nexus_error_t *cause)
{
    download_source_t *source = entry->source;
    pthread_mutex_lock (&self->mutex);
    if (cause && source && cause->code != NEXUS_NOT_FOUND && cause->code != NEXUS_CORRUPT)
        source->error = *cause;
    if (!cause && source && source->error.code)
        cause = &source->error;
    if (cause && !entry->error)
        *(entry->error = memory_new (sizeof (*cause))) = *cause;
    bool failed = entry->error;
    pthread_mutex_unlock (&self->mutex);
    return failed;
}

static const record_key_t *name_of (const transfer_item_t *item)
{
    return bundle_file_chunk (&((const target_t *)item->subject)->entry->file, item->index);
}

static int write_piece (const download_t *self, const transfer_item_t *item, record_bytes_t chunk,
                        nexus_error_t *error)
{
    target_t *target = item->subject;
    if (chunk.size != item->size)
        return nexus_error_set (error, NEXUS_CORRUPT,
                                "%.300s: a chunk does not match the file's size",
                                target->entry->path);
    progress_add (self->progress, item->size);
    return write_part (self, target, &chunk, item->index, error);
}

static int get_piece (download_t *self, client_t *client, const transfer_item_t *item,
                      nexus_error_t *error)
{
    download_entry_t *entry = ((target_t *)item->subject)->entry;
    client_response_t response;
    if (give_up (self, entry, NULL))
        return 0;
    if (get_chunk (client, entry->source, name_of (item), &response, error))
        return (entry->source || error->code == NEXUS_NOT_FOUND) && give_up (self, entry, error)
                   ? 0
                   : -1;
    int rc =
        write_piece (self, item, (record_bytes_t){response.body.data, response.body.size}, error);
    client_response_free (&response);
    return rc;
}

/*  Returns how many of the first items the masters have sent as a batch, or -1. */
static int get_batch (client_t *client, const transfer_item_t *items,
                      size_t count, client_response_t *response,
                      record_bytes_t chunks[CHUNK_BATCH_MAX], nexus_error_t *error)
{
    enum { DIGITS = 2 * sizeof (record_key_t) };
    char path[40 + CHUNK_BATCH_MAX * (DIGITS + 1)], *end = stpcpy (path, "/api/v1/chunks?hashes");
    for (size_t i = 0; i < count; i++, end += DIGITS) {
        *end++ = i ? ',' : '=';
        sodium_bin2hex (end, DIGITS + 1, name_of (&items[i])->bytes, sizeof (record_key_t));
    }
    if (client_send (client, &(client_request_t){.path = path}, response, error))
        return -1;
    return chunk_batch_split (response->body.data, response->body.size, chunks, error);
}

/*  A chunk that the batch lacks is requested alone: then the master repairs it, or says why not. */
static int get_pieces (void *owner, client_t *client, const transfer_item_t *items, size_t count,
                       void *room, nexus_error_t *error)
{
    download_t *self = owner;
    client_response_t response = {0};
    record_bytes_t chunks[CHUNK_BATCH_MAX];
    bool alone = ((const target_t *)items->subject)->entry->source;
    int got = alone ? 0 : get_batch (client, items, count, &response, chunks, error);
    int rc = got < 0 ? -1 : 0;
    (void)room;
    for (size_t i = 0; i < count && rc == 0; i++)
        rc = i < (size_t)got &&
                     chunk_name_matches (name_of (&items[i]), chunks[i].data, chunks[i].size)
                 ? write_piece (self, &items[i], chunks[i], error)
                 : get_piece (self, client, &items[i], error);
    client_response_free (&response);
    return rc;
}

static int add_pieces (const download_t *self, transfer_t *transfer, target_t *target,
                       nexus_error_t *error)
{
    const bundle_file_t *file = &target->entry->file;
    if (!target->missing)
        return write_part (self, target, NULL, 0, error);
    for (size_t i = 0; i < bundle_file_chunks (file); i++) {
        transfer_item_t item = {target, i, bundle_file_chunk_size (file, i)};
        if (!(target->present && target->present[i]) && transfer_add (transfer, item, error))
            return -1;
    }
    return 0;
}

/*  Gets the files of the masters, or those of workers. */
static int get_files (download_t *self, const client_t *client, bool kept, nexus_error_t *error)
{
    transfer_t *transfer = transfer_new (client, get_pieces, self);
    int rc = 0;
    for (size_t i = 0; i < self->targets.count && rc == 0; i++) {
        target_t *target = &self->targets.items[i];
        if (target->entry->file.kind == BUNDLE_REGULAR && (target->entry->source != NULL) == kept)
            rc = add_pieces (self, transfer, target, error);
    }
    rc = rc ? rc : transfer_wait (transfer, error);
    transfer_destroy (&transfer);
    if (rc)
        transfer_explain (error);
    return rc;
}

/*  Creates a link or a folder. */
static int make_entry (const download_t *self, const download_entry_t *entry, nexus_error_t *error)
{
    const char *name;
    int parent = beneath_open_parent (self->dir, entry->path, true, &name);
    bool failed = parent < 0;
    if (!failed && entry->file.kind == BUNDLE_FOLDER)
        failed = mkdirat (parent, name, 0777) && errno != EEXIST;
    else if (!failed)
        failed = (unlinkat (parent, name, 0) && errno != ENOENT) ||
                 symlinkat (entry->file.text, parent, name);
    if (failed)
        fail_path (self, entry->path, error);
    if (parent >= 0)
        close (parent);
    return failed ? -1 : 0;
}

static void set_time (const download_t *self, const download_entry_t *entry)
{
    const char *name;
    int parent = beneath_open_parent (self->dir, entry->path, false, &name);
    if (parent < 0)
        return;
    (void)beneath_set_time (parent, name, entry->file.mtime_ms);
    close (parent);
}

/*  Creates the links and folders. Their times come last, because new entries change them. */
static int make_others (const download_t *self, nexus_error_t *error)
{
    const target_t *targets = self->targets.items;
    for (size_t i = 0; i < self->targets.count; i++)
        if (targets[i].entry->file.kind != BUNDLE_REGULAR &&
            make_entry (self, targets[i].entry, error))
            return -1;
    for (size_t i = 0; i < self->targets.count; i++)
        if (targets[i].entry->file.kind != BUNDLE_REGULAR)
            set_time (self, targets[i].entry);
    return 0;
}

/*  ---- the whole --------------------------------------------------------------------------- */

static int write_targets (download_t *self, const client_t *client, nexus_error_t *error)
{
    if ((self->dir < 0 && open_dir (self, true, error)) || lock_parts (self, error))
        return -1;
    for (size_t i = 0; i < self->targets.count; i++)
        if (self->targets.items[i].entry->file.kind == BUNDLE_REGULAR)
            resume_part (self, &self->targets.items[i]);
    progress_set_verb (self->progress, "fetching");
    int rc = check_room (self, error) || get_files (self, client, false, error) ||
             get_files (self, client, true, error) || make_others (self, error);
    unlinkat (self->dir, PARTS, AT_REMOVEDIR); /* unless it has parts */
    close (self->parts);
    return rc;
}

int download_files (const client_t *client, const char *dir, bool force, download_entry_t *entries,
                    size_t count, nexus_error_t *error)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        bytes += entries[i].file.size;
    download_t self = {.dir_name = dir,
                       .force = force,
                       .mask = umask (0),
                       .dir = -1,
                       .parts = -1,
                       .room = memory_new (CHUNK_BYTES_MAX),
                       .mutex = PTHREAD_MUTEX_INITIALIZER};
    umask (self.mask);
    arena_init (&self.arena, 0, NULL, 0);
    self.progress = progress_new ("checking", bytes);
    int rc = open_dir (&self, false, error) || find_targets (&self, entries, count, error) ||
             (self.targets.count && write_targets (&self, client, error));
    progress_destroy (&self.progress, rc ? NULL : "fetched");
    if (self.dir >= 0)
        close (self.dir);
    free (self.room);
    array_free (&self.targets);
    arena_reset (&self.arena);
    return rc ? -1 : 0;
}
