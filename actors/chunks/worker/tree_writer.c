/*  tree_writer - writes the entries of a bundle into a working directory */
#include "actors/chunks/worker/tree_writer.h"

#include "storage/beneath.h"
#include "storage/file_error.h"
#include "storage/tree.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

enum { AHEAD_MAX = 256 }; /* chunks that are fetched before they are written */

void tree_writer_init (tree_writer_t *self, const task_files_args_t *args, const char *stage)
{
    *self = (tree_writer_t){.args = args, .stage = memory_copy_text (stage)};
    gather_init_chunks (&self->gather, NULL, 0);
}

void tree_writer_free (tree_writer_t *self)
{
    nexus_error_t ignored;
    if (self->entries.count)
        tree_remove (self->stage, &ignored);
    free (self->stage);
    array_free (&self->entries);
    array_free (&self->names);
    gather_free (&self->gather);
}

static int fail (const char *path, nexus_error_t *error)
{
    return file_error (path, "write the files of the job", errno, error);
}

/*  ---- fetching ------------------------------------------------------------------------------ */

static void make_staged_path (const tree_writer_t *self, size_t index, char path[PATH_MAX])
{
    snprintf (path, PATH_MAX, "%s/%zu", self->stage, index);
}

static int open_staged (const tree_writer_t *self, size_t index)
{
    char path[PATH_MAX];
    make_staged_path (self, index, path);
    int fd = open (path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 && errno == ENOENT && !mkdir (self->stage, 0700))
        fd = open (path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    return fd;
}

static int write_at (int fd, const uint8_t *data, size_t size, off_t offset)
{
    while (size) {
        ssize_t written = pwrite (fd, data, size, offset);
        if (written < 0 && errno != EINTR)
            return -1;
        written = written > 0 ? written : 0;
        data += written;
        offset += written;
        size -= (size_t)written;
    }
    return 0;
}

/*  Writes the next chunk. One that has another size than the file allows is an error. */
static int write_chunk (tree_writer_t *self, chunk_store_t *store, uint8_t *data,
                        nexus_error_t *error)
{
    while (self->chunk == bundle_file_chunks (&self->entries.items[self->file])) {
        self->file++;
        self->chunk = 0;
    }
    const bundle_file_t *file = &self->entries.items[self->file];
    int64_t size = chunk_store_read (store, bundle_file_chunk (file, self->chunk), data, error);
    if (size < 0)
        return -1;
    if ((size_t)size != bundle_file_chunk_size (file, self->chunk))
        return nexus_error_set (error, NEXUS_INVALID,
                                "\"%.300s\": a chunk has the wrong size; send the files again",
                                file->path);
    int fd = open_staged (self, self->file);
    int rc = fd < 0 || write_at (fd, data, (size_t)size, (off_t)self->chunk * CHUNK_BYTES_MAX)
                 ? fail (file->path, error)
                 : 0;
    if (fd >= 0 && close (fd) && !rc)
        rc = fail (file->path, error);
    self->chunk += !rc;
    return rc;
}

/*  Chooses the chunks that come next. They leave most of the cache to others. */
static void open_window (tree_writer_t *self)
{
    uint64_t max = self->args->config->cache_bytes / CHUNK_BYTES_MAX / 4;
    max = max < AHEAD_MAX ? max : AHEAD_MAX;
    self->names.count = 0;
    for (size_t i = self->file, k = self->chunk;
         i < self->entries.count && self->names.count < max;)
        if (k < bundle_file_chunks (&self->entries.items[i]))
            *array_add (&self->names) = *bundle_file_chunk (&self->entries.items[i], k++);
        else
            i++, k = 0;
    gather_free (&self->gather);
    gather_init_chunks (&self->gather, self->names.items, self->names.count);
}

int tree_writer_fetch (tree_writer_t *self, fetcher_t *fetcher, context_t *ctx, uint8_t *data,
                       nexus_error_t *error)
{
    gather_t *gather = &self->gather;
    int rc = gather_continue (gather, fetcher, ctx);
    while (rc == 0) {
        if (!gather->count) {
            open_window (self);
            if (!gather->count)
                return 0;
            rc = gather_continue (gather, fetcher, ctx);
        } else if (write_chunk (self, fetcher->store, data, error))
            rc = gather_again (gather, error, fetcher, ctx);
        else {
            gather->names++;
            gather->count--;
        }
    }
    if (rc < 0)
        *error = gather->error;
    return rc;
}

void tree_writer_take_end (tree_writer_t *self, const fetched_t *end)
{
    /*  A chunk can be in the window several times. */
    for (size_t count = 0; count != self->gather.waiting_count;) {
        count = self->gather.waiting_count;
        gather_take_end (&self->gather, end);
    }
}

/*  ---- placing ------------------------------------------------------------------------------- */

static int give (const tree_writer_t *self, int fd)
{
    return self->args->give (self->args->owner, fd);
}

static void close_quietly (int fd)
{
    int code = errno;
    if (fd >= 0)
        close (fd);
    errno = code;
}

/*  Opens the folder `name` in dir. Creates it if it does not exist. Returns -1 with errno. */
static int enter_folder (const tree_writer_t *self, int dir, const char *name)
{
    bool new = !mkdirat (dir, name, 0755);
    int fd = new || errno == EEXIST
                 ? openat (dir, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
                 : -1;
    if (fd < 0 || !new || !give (self, fd))
        return fd;
    close_quietly (fd);
    return -1;
}

/*  Opens the folder of a file below dir, and creates what is missing. *ret_name gets the name of the
    file in it. Returns -1 with errno. */
static int open_folder (const tree_writer_t *self, int dir, const char *path, const char **ret_name)
{
    char name[BUNDLE_PATH_MAX + 1];
    int folder = fcntl (dir, F_DUPFD_CLOEXEC, 0);
    for (const char *slash; folder >= 0 && (slash = strchr (path, '/')); path = slash + 1) {
        snprintf (name, sizeof (name), "%.*s", (int)(slash - path), path);
        int next = enter_folder (self, folder, name);
        close_quietly (folder);
        folder = next;
    }
    *ret_name = path;
    return folder;
}

static int place_file (const tree_writer_t *self, size_t index, int folder, const char *name)
{
    const bundle_file_t *file = &self->entries.items[index];
    char staged[PATH_MAX];
    make_staged_path (self, index, staged);
    int fd = open_staged (self, index); /* no chunk has created an empty file */
    bool failed = fd < 0 || beneath_set_time (AT_FDCWD, staged, file->mtime_ms) ||
                  fchmod (fd, (mode_t)file->mode) || give (self, fd) ||
                  renameat (AT_FDCWD, staged, folder, name);
    close_quietly (fd);
    return failed ? -1 : 0;
}

static int place_entry (const tree_writer_t *self, size_t index, int folder, const char *name)
{
    const bundle_file_t *entry = &self->entries.items[index];
    if (entry->kind == BUNDLE_REGULAR)
        return place_file (self, index, folder, name);
    if (entry->kind == BUNDLE_LINK) {
        unlinkat (folder, name, 0);
        return symlinkat (entry->text, folder, name) ||
                       beneath_set_time (folder, name, entry->mtime_ms)
                   ? -1
                   : 0;
    }
    int fd = enter_folder (self, folder, name);
    close_quietly (fd);
    return fd < 0 ? -1 : 0;
}

int tree_writer_place (tree_writer_t *self, int dir, nexus_error_t *error)
{
    /*  A folder gets its time in a second pass, because each new entry in it changes that. */
    for (int pass = 0; pass < 2; pass++)
        for (size_t i = 0; i < self->entries.count; i++) {
            const bundle_file_t *entry = &self->entries.items[i];
            const char *name;
            if (pass && entry->kind != BUNDLE_FOLDER)
                continue;
            int folder = open_folder (self, dir, entry->path, &name);
            bool failed = folder < 0 || (pass ? beneath_set_time (folder, name, entry->mtime_ms)
                                              : place_entry (self, i, folder, name));
            close_quietly (folder);
            if (failed)
                return fail (entry->path, error);
        }
    return 0;
}

int tree_writer_move (const tree_writer_t *self, int from, int to, const char *path)
{
    const char *name;
    int source = beneath_open_parent (from, path, false, &name);
    int target = source < 0 ? -1 : open_folder (self, to, path, &name);
    int rc = target < 0 ? -1 : renameat (source, name, target, name);
    close_quietly (source);
    close_quietly (target);
    return rc;
}
