/*  stage - collects the content of files in a folder that no task can reach */
#include "actors/chunks/worker/stage.h"

#include "runtime/record/units.h"
#include "storage/disk_room.h"
#include "storage/file_error.h"
#include "storage/tree.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/fs.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum {
    TURN_CHUNKS = 128,     /* that are looked for in one turn */
    MISSES_MAX = 8,        /* chunks in a row that a source may lack */
    CACHE_PART = 16,       /* files are small if all of them fill at most this part of the cache */
    CHECK_BYTES = 16 << 20 /* after so much, the disk is asked for room again */
};

void stage_init (stage_t *self, const char *dir, const char *tasks, uint64_t cache_bytes)
{
    *self = (stage_t){.dir = memory_copy_text (dir),
                      .tasks = tasks,
                      .cache_bytes = cache_bytes,
                      .source = -1,
                      .fd = -1};
}

static int close_fd (int *fd)
{
    int rc = *fd < 0 ? 0 : close (*fd);
    *fd = -1;
    return rc;
}

void stage_free (stage_t *self)
{
    nexus_error_t ignored;
    close_fd (&self->source);
    close_fd (&self->fd);
    sources_close (&self->sources);
    if (self->entries && !self->keep)
        tree_remove (self->dir, &ignored);
    free (self->dir);
}

/*  ---- staged files -------------------------------------------------------------------------- */

static const bundle_file_t *file_at (const stage_t *self, chunk_place_t place)
{
    return &self->entries->items[place.file];
}

static int fail (stage_t *self, size_t file)
{
    return file_error (self->entries->items[file].path, "write the files of the job", errno,
                       &self->error);
}

int stage_open (const stage_t *self, size_t index, char *path)
{
    snprintf (path, PATH_MAX, "%s/%zu", self->dir, index);
    int fd = open (path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 && errno == ENOENT && !mkdir (self->dir, 0700))
        fd = open (path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    return fd;
}

/*  Makes self->fd that of a file. */
static int select_file (stage_t *self, size_t file)
{
    char path[PATH_MAX];
    if (self->fd >= 0 && self->fd_file == file)
        return 0;
    if (close_fd (&self->fd))
        return fail (self, self->fd_file);
    self->fd_file = file;
    self->fd = stage_open (self, file, path);
    return self->fd < 0 ? fail (self, file) : 0;
}

/*  Large files leave the reserve of a master, which may have the same disk. Small ones leave as much
    as they take, so that a small job starts on a disk that is almost full. */
static uint64_t find_room (const stage_t *self)
{
    return disk_room (self->tasks,
                      self->total_bytes < DISK_ROOM_MASTER ? self->total_bytes : DISK_ROOM_MASTER);
}

uint64_t stage_find_lack (const stage_t *self)
{
    uint64_t room = self->total_bytes > CHECK_BYTES ? find_room (self) : UINT64_MAX;
    return room < self->total_bytes ? self->total_bytes - room : 0;
}

static int check_room (stage_t *self, uint64_t bytes)
{
    uint64_t room = find_room (self);
    self->unchecked_bytes = 0;
    if (room >= bytes)
        return 0;
    return nexus_error_set (
        &self->error, NEXUS_EXHAUSTED,
        "its files have %s, and the worker's disk has room for only %s: make room there",
        figure_bytes (self->total_bytes).text, figure_bytes (room).text);
}

/*  Writes a chunk. One that has another size than the file allows is an error. */
static int write_chunk (stage_t *self, chunk_place_t place, const uint8_t *data, size_t size)
{
    const bundle_file_t *file = file_at (self, place);
    if (size != bundle_file_chunk_size (file, place.chunk))
        return nexus_error_set (&self->error, NEXUS_INVALID,
                                "\"%.300s\": a chunk has the wrong size; send the files again",
                                file->path);
    self->unchecked_bytes += size;
    if (self->unchecked_bytes > CHECK_BYTES &&
        check_room (self, self->resumed ? size : self->total_bytes - self->done_bytes))
        return -1;
    if (select_file (self, place.file))
        return -1;
    for (size_t at = 0; at < size;) {
        ssize_t written = TEMP_FAILURE_RETRY (
            pwrite (self->fd, data + at, size - at, (off_t)(place.chunk * CHUNK_BYTES_MAX + at)));
        if (written < 0)
            return fail (self, place.file);
        at += (size_t)written;
    }
    self->done_bytes += size;
    return 0;
}

/*  ---- chunks that this worker has ----------------------------------------------------------- */

/*  Returns whether an open file has the next chunk at its place. Then it is in data. */
static bool read_next (const stage_t *self, int fd, uint8_t *data)
{
    const bundle_file_t *file = file_at (self, self->next);
    size_t chunk = self->next.chunk, size = bundle_file_chunk_size (file, chunk);
    return pread (fd, data, size, (off_t)(chunk * CHUNK_BYTES_MAX)) == (ssize_t)size &&
           chunk_name_matches (bundle_file_chunk (file, chunk), data, size);
}

static void open_source (stage_t *self)
{
    close_fd (&self->source);
    if (!self->has_sources)
        sources_open (&self->sources, self->tasks);
    self->has_sources = true;
    self->source =
        sources_open_file (&self->sources, file_at (self, self->next), &self->next_source);
    self->misses = 0;
}

/*  Where the file system can share blocks (XFS, Btrfs), a copy takes no space. Its chunks are checked
    like those of an interrupted attempt. */
static int enter_file (stage_t *self)
{
    const bundle_file_t *file = file_at (self, self->next);
    bool is_one_chunk = bundle_file_chunks (file) < 2;
    self->entered = true;
    self->staged = self->resumed;
    self->next_source = 0;
    /*  The search for sources looks at each working directory, and a sweep leaves thousands. */
    if (is_one_chunk && chunk_store_use (self->cache, bundle_file_chunk (file, 0)))
        close_fd (&self->source);
    else
        open_source (self);
    if (self->source < 0 || self->resumed || is_one_chunk)
        return 0;
    if (select_file (self, self->next.file))
        return -1;
    self->staged = !ioctl (self->fd, FICLONE, self->source);
    return 0;
}

static bool read_from_source (stage_t *self, uint8_t *data)
{
    while (self->source >= 0) {
        if (read_next (self, self->source, data)) {
            self->misses = 0;
            return true;
        }
        if (++self->misses < MISSES_MAX)
            return false;
        open_source (self);
    }
    return false;
}

/*  Returns 1 if the next chunk is in its file now, 0 if it must be fetched, or -1. */
static int find_next (stage_t *self, uint8_t *data)
{
    const bundle_file_t *file = file_at (self, self->next);
    const record_key_t *name = bundle_file_chunk (file, self->next.chunk);
    int64_t size = (int64_t)bundle_file_chunk_size (file, self->next.chunk);
    if ((!self->entered && enter_file (self)) ||
        (self->staged && select_file (self, self->next.file)))
        return -1;
    if (self->staged && read_next (self, self->fd, data)) {
        self->done_bytes += (uint64_t)size;
        return 1;
    }
    if (!read_from_source (self, data))
        size = chunk_store_use (self->cache, name)
                   ? chunk_store_read (self->cache, name, data, NULL)
                   : -1;
    if (size < 0)
        return 0;
    return write_chunk (self, self->next, data, (size_t)size) ? -1 : 1;
}

/*  ---- fetching ------------------------------------------------------------------------------ */

static bool want_next (stage_t *self, fetcher_t *fetcher, context_t *ctx)
{
    const record_key_t *name = bundle_file_chunk (file_at (self, self->next), self->next.chunk);
    bool small = self->total_bytes <= self->cache_bytes / CACHE_PART;
    if (self->waiting_count == STAGE_WAITING_MAX ||
        !(small ? fetcher_want : fetcher_want_data) (fetcher, ctx, name))
        return false;
    self->waiting[self->waiting_count++] = self->next;
    return true;
}

void stage_take_end (stage_t *self, const fetched_t *end)
{
    size_t places = 0;
    for (size_t i = self->waiting_count; i-- > 0 && !self->error.code;) {
        chunk_place_t place = self->waiting[i];
        if (!record_key_equal (bundle_file_chunk (file_at (self, place), place.chunk), &end->name))
            continue;
        self->waiting[i] = self->waiting[--self->waiting_count];
        places++;
        if (end->data.size)
            (void)write_chunk (self, place, end->data.data, end->data.size);
        else
            self->error = end->error;
    }
    /*  A chunk that is repeated, such as one of zeros, is likely to come again. */
    nexus_error_t ignored;
    if (places > 1 && !self->error.code) {
        (void)chunk_store_put (self->cache, &end->name, end->data.data, end->data.size, &ignored);
        self->missing = false;
    }
}

/*  ---- the whole ----------------------------------------------------------------------------- */

static void begin (stage_t *self, const bundle_entries_t *entries, chunk_store_t *cache)
{
    self->entries = entries;
    self->cache = cache;
    self->resumed = !access (self->dir, F_OK);
    for (size_t i = 0; i < entries->count; i++)
        self->total_bytes += entries->items[i].size;
    self->wants_room = !self->resumed && stage_find_lack (self);
}

/*  Moves on to a file that has a further chunk. Returns false after the last one. */
static bool has_next (stage_t *self)
{
    while (self->next.file < self->entries->count &&
           self->next.chunk == bundle_file_chunks (file_at (self, self->next))) {
        self->next = (chunk_place_t){self->next.file + 1, 0};
        self->entered = false;
    }
    return self->next.file < self->entries->count;
}

int stage_fill (stage_t *self, const bundle_entries_t *entries, fetcher_t *fetcher, context_t *ctx,
                uint8_t *data, nexus_error_t *error)
{
    size_t steps = 0;
    if (!self->entries)
        begin (self, entries, fetcher->store);
    if (self->wants_room)
        return 1;
    for (; !self->error.code && steps < TURN_CHUNKS && has_next (self); steps++) {
        self->missing = self->missing || !find_next (self, data);
        if (self->error.code || (self->missing && !want_next (self, fetcher, ctx)))
            break;
        self->missing = false;
        self->next.chunk++;
    }
    self->busy = steps == TURN_CHUNKS;
    if (!self->error.code && (self->busy || self->waiting_count || has_next (self)))
        return 1;
    if (close_fd (&self->fd) && !self->error.code)
        fail (self, self->fd_file);
    close_fd (&self->source);
    sources_close (&self->sources);
    *error = self->error;
    return self->error.code ? -1 : 0;
}
