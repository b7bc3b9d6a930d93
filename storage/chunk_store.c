/*  chunk_store - keeps chunks of files in a directory */
#include "storage/chunk_store.h"

#include "runtime/array.h"
#include "storage/disk_room.h"
#include "storage/file_error.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    NAME_DIGITS = 64,
    EVICT_UNUSED_S = 600, /* a chunk that was used since then stays, even above the limit */
    EVICT_PAUSE_S = 10,   /* after a search that has found too little to delete */
    PENDING_MAX = 32      /* each has an open descriptor */
};
#define RESERVE_CACHE (UINT64_C (64) << 20) /* what a cache leaves free on the file system */

/*  A chunk of a durable store that is written, but has only its temporary name. */
typedef struct {
    record_key_t name;
    char part[16];
    size_t size;
    int fd;
} pending_t;

struct chunk_store {
    chunk_store_config_t config;
    char *dir;
    int fd; /* of dir */
    uint64_t bytes;
    int64_t evicted_s; /* when too little could be deleted */
    bool unflushed;
    pending_t pending[PENDING_MAX];
    size_t pending_count;
    int failure; /* errno of a pending chunk that was lost, until a flush reports it */
    uint8_t scratch[CHUNK_BYTES_MAX];
};

/*  A stored chunk, as a list of the directory shows it. */
typedef struct {
    record_key_t name;
    uint64_t size;
    int64_t used_s;
} item_t;
typedef ARRAY (item_t) items_t;

static void make_file_name (const record_key_t *name, char text[NAME_DIGITS + 1])
{
    sodium_bin2hex (text, NAME_DIGITS + 1, name->bytes, sizeof (name->bytes));
}

static bool parse_file_name (const char *text, record_key_t *ret_name)
{
    size_t size;
    return strlen (text) == NAME_DIGITS &&
           !sodium_hex2bin (ret_name->bytes, sizeof (ret_name->bytes), text, NAME_DIGITS, NULL,
                            &size, NULL) &&
           size == sizeof (ret_name->bytes);
}

static int fail (const chunk_store_t *self, const char *doing, int code, nexus_error_t *error)
{
    return file_error (self->dir, doing, code, error);
}

int64_t chunk_store_now_ms (void)
{
    struct timespec now;
    clock_gettime (CLOCK_REALTIME, &now);
    return now.tv_sec * INT64_C (1000) + now.tv_nsec / 1000000;
}

/*  ---- pending chunks ------------------------------------------------------------------------ */

static const pending_t *find_pending (const chunk_store_t *self, const record_key_t *name)
{
    for (size_t i = 0; i < self->pending_count; i++)
        if (record_key_equal (&self->pending[i].name, name))
            return &self->pending[i];
    return NULL;
}

/*  Closes a written chunk, and gives it its name. Deletes it and returns an errno on failure. */
static int name_chunk (const chunk_store_t *self, const pending_t *chunk, int code)
{
    char file[NAME_DIGITS + 1];
    make_file_name (&chunk->name, file);
    if (close (chunk->fd) && !code)
        code = errno;
    if (!code && renameat (self->fd, chunk->part, self->fd, file))
        code = errno;
    if (code)
        unlinkat (self->fd, chunk->part, 0);
    return code;
}

/*  Waits for the disk, and names the pending chunks. The first flush commits the journal of the file
    system for all of them, if their bytes are written and no rename comes between. */
static void settle (chunk_store_t *self)
{
    int codes[PENDING_MAX];
    for (size_t i = 0; i < self->pending_count; i++)
        codes[i] = fdatasync (self->pending[i].fd) ? errno : 0;
    for (size_t i = 0; i < self->pending_count; i++) {
        int code = name_chunk (self, &self->pending[i], codes[i]);
        if (code) {
            self->failure = code;
            self->bytes -= self->pending[i].size;
        }
    }
    self->pending_count = 0;
}

/*  ---- opening ------------------------------------------------------------------------------- */

/*  Adds up the sizes of the chunks again. Deletes incomplete ones, and those that keep does not want.
    Returns the number of the latter, or -1. */
static int64_t walk (chunk_store_t *self, chunk_keep_fn *keep, void *context, nexus_error_t *error)
{
    int fd = openat (self->fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd < 0 ? NULL : fdopendir (fd);
    if (!dir) {
        int code = errno;
        if (fd >= 0)
            close (fd);
        return fail (self, "list the chunks", code, error);
    }
    settle (self);
    self->bytes = 0;
    int64_t deleted = 0;
    const struct dirent *entry;
    while ((entry = readdir (dir))) {
        struct stat status;
        record_key_t name;
        if (!strncmp (entry->d_name, "part.", 5))
            unlinkat (self->fd, entry->d_name, 0);
        if (!parse_file_name (entry->d_name, &name) ||
            fstatat (self->fd, entry->d_name, &status, AT_SYMLINK_NOFOLLOW))
            continue;
        int64_t used_ms = status.st_mtim.tv_sec * INT64_C (1000) + status.st_mtim.tv_nsec / 1000000;
        if (keep && !keep (context, &name, (uint64_t)status.st_size, used_ms) &&
            !unlinkat (self->fd, entry->d_name, 0))
            deleted++;
        else
            self->bytes += (uint64_t)status.st_size;
    }
    closedir (dir);
    return deleted;
}

static int open_dir (chunk_store_t *self, nexus_error_t *error)
{
    if (mkdir (self->dir, 0700) && errno != EEXIST)
        return fail (self, "create the directory", errno, error);
    self->fd = open (self->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (self->fd < 0)
        return fail (self, "open the directory", errno, error);
    /*  A process that was killed may have renamed chunks that are not durable yet. */
    self->unflushed = true;
    return walk (self, NULL, NULL, error) < 0 ? -1 : chunk_store_flush (self, error);
}

chunk_store_t *chunk_store_open (const char *dir, const chunk_store_config_t *config,
                                 nexus_error_t *error)
{
    chunk_store_t *self = memory_new (sizeof (*self));
    self->config = *config;
    self->dir = memory_copy_text (dir);
    self->fd = -1;
    if (open_dir (self, error))
        chunk_store_close (&self);
    return self;
}

void chunk_store_close (chunk_store_t **self_p)
{
    chunk_store_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    settle (self);
    if (self->fd >= 0)
        close (self->fd);
    free (self->dir);
    free (self);
}

/*  ---- reading ------------------------------------------------------------------------------- */

static void drop (chunk_store_t *self, const char *file, uint64_t size)
{
    if (!unlinkat (self->fd, file, 0))
        self->bytes -= size < self->bytes ? size : self->bytes;
}

/*  Reads a chunk into CHUNK_BYTES_MAX bytes. Returns the size of its file, or -1 with errno. */
static ssize_t load (const chunk_store_t *self, const char *file, uint8_t *out)
{
    struct stat status;
    int fd = openat (self->fd, file, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0)
        return -1;
    size_t size = 0;
    ssize_t got = fstat (fd, &status) ? -1 : 1;
    while (got > 0 && status.st_size <= CHUNK_BYTES_MAX && size < (size_t)status.st_size) {
        got = TEMP_FAILURE_RETRY (read (fd, out + size, (size_t)status.st_size - size));
        size += got > 0 ? (size_t)got : 0;
    }
    int code = errno;
    close (fd);
    errno = code;
    return got < 0 ? -1 : got ? status.st_size : (ssize_t)size;
}

static int64_t read_chunk (chunk_store_t *self, const record_key_t *name, bool check, void *out,
                           nexus_error_t *error)
{
    char file[NAME_DIGITS + 1];
    const pending_t *pending = find_pending (self, name);
    make_file_name (name, file);
    ssize_t size = load (self, pending ? pending->part : file, out);
    if (size < 0 && errno == ENOENT)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "chunk %.16s... is not stored here", file);
    if (size < 0 && errno != EIO) /* a disk returns EIO for damaged sectors */
        return fail (self, "read a chunk", errno, error);
    if (size <= 0 || size > CHUNK_BYTES_MAX ||
        (check && !chunk_name_matches (name, out, (size_t)size))) {
        drop (self, file, size > 0 ? (uint64_t)size : 0);
        return nexus_error_set (error, NEXUS_CORRUPT,
                                "%.300s/%s: the chunk was damaged and is deleted; check the disk",
                                self->dir, file);
    }
    return size;
}

int64_t chunk_store_read (chunk_store_t *self, const record_key_t *name, void *out,
                          nexus_error_t *error)
{
    return read_chunk (self, name, true, out, error);
}

int64_t chunk_store_read_unchecked (chunk_store_t *self, const record_key_t *name, void *out,
                                    nexus_error_t *error)
{
    return read_chunk (self, name, false, out, error);
}

bool chunk_store_has (const chunk_store_t *self, const record_key_t *name)
{
    char file[NAME_DIGITS + 1];
    make_file_name (name, file);
    return find_pending (self, name) || !faccessat (self->fd, file, F_OK, 0);
}

bool chunk_store_use (chunk_store_t *self, const record_key_t *name)
{
    char file[NAME_DIGITS + 1];
    struct timespec times[2] = {{.tv_nsec = UTIME_OMIT}};
    make_file_name (name, file);
    if (find_pending (self, name))
        settle (self);
    clock_gettime (CLOCK_REALTIME, &times[1]); /* the kernel's own time for files is coarser */
    return !utimensat (self->fd, file, times, AT_SYMLINK_NOFOLLOW);
}

/*  ---- deleting ------------------------------------------------------------------------------ */

size_t chunk_store_sweep (chunk_store_t *self, chunk_keep_fn *keep, void *context)
{
    int64_t deleted = walk (self, keep, context, NULL);
    return deleted > 0 ? (size_t)deleted : 0;
}

static bool list_item (void *items, const record_key_t *name, uint64_t size, int64_t used_ms)
{
    *array_add ((items_t *)items) = (item_t){*name, size, used_ms / 1000};
    return true;
}

static int compare_used (const void *a, const void *b)
{
    int64_t x = ((const item_t *)a)->used_s, y = ((const item_t *)b)->used_s;
    return (x > y) - (x < y);
}

/*  Deletes the chunks that were not used for longest, until the others have at most this size. */
static void evict (chunk_store_t *self, uint64_t bytes)
{
    items_t items = {0};
    int64_t now_s = time (NULL);
    if (now_s - self->evicted_s < EVICT_PAUSE_S || walk (self, list_item, &items, NULL) < 0 ||
        !items.count)
        return;
    qsort (items.items, items.count, sizeof (item_t), compare_used);
    for (size_t i = 0; i < items.count && self->bytes > bytes; i++) {
        char file[NAME_DIGITS + 1];
        if (now_s - items.items[i].used_s < EVICT_UNUSED_S)
            break;
        make_file_name (&items.items[i].name, file);
        drop (self, file, items.items[i].size);
    }
    self->evicted_s = self->bytes > bytes ? now_s : 0;
    array_free (&items);
}

/*  ---- writing ------------------------------------------------------------------------------- */

static int check_disk (const chunk_store_t *self, size_t size, nexus_error_t *error)
{
    return disk_room_check (self->dir, size, self->config.evict ? RESERVE_CACHE : DISK_ROOM_MASTER,
                            error);
}

static int check_room (chunk_store_t *self, size_t size, nexus_error_t *error)
{
    bool full = self->bytes + size > self->config.bytes_max;
    if (full && self->config.evict)
        evict (self, self->config.bytes_max / 10 * 9);
    else if (full)
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "%.300s: the store for files of jobs is full (%" PRIu64
                                " MiB); raise its limit, or wait until files of old jobs expire",
                                self->dir, self->config.bytes_max >> 20);
    if (!check_disk (self, size, error))
        return 0;
    if (self->config.evict)
        evict (self, 0);
    return self->config.evict ? check_disk (self, size, error) : -1;
}

static int write_all (int fd, const uint8_t *data, size_t size)
{
    while (size) {
        ssize_t written = write (fd, data, size);
        if (written < 0 && errno != EINTR)
            return -1;
        data += written > 0 ? written : 0;
        size -= written > 0 ? (size_t)written : 0;
    }
    return 0;
}

static int write_file (chunk_store_t *self, const record_key_t *name, const void *data, size_t size,
                       nexus_error_t *error)
{
    pending_t chunk = {.name = *name, .size = size};
    snprintf (chunk.part, sizeof (chunk.part), "part.%08" PRIx32, randombytes_random ());
    if (self->pending_count == PENDING_MAX)
        settle (self);
    chunk.fd = openat (self->fd, chunk.part, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (chunk.fd < 0)
        return fail (self, "create a chunk", errno, error);
    int code = write_all (chunk.fd, data, size) ? errno : 0;
    if (!code && self->config.durable) {
        /*  The disk works while the next chunks come. */
        (void)sync_file_range (chunk.fd, 0, 0, SYNC_FILE_RANGE_WRITE);
        self->pending[self->pending_count++] = chunk;
        return 0;
    }
    code = name_chunk (self, &chunk, code);
    return code ? fail (self, "write a chunk", code, error) : 0;
}

int chunk_store_put (chunk_store_t *self, const record_key_t *name, const void *data, size_t size,
                     nexus_error_t *error)
{
    char file[NAME_DIGITS + 1];
    if (find_pending (self, name))
        return 0;
    make_file_name (name, file);
    ssize_t stored = load (self, file, self->scratch);
    if (stored == (ssize_t)size && !memcmp (self->scratch, data, size))
        return chunk_store_use (self, name) ? 0 : fail (self, "mark a chunk as used", errno, error);
    if (stored >= 0)
        drop (self, file, (uint64_t)stored);
    if (check_room (self, size, error))
        return -1;
    if (write_file (self, name, data, size, error)) {
        /*  A quota shows only now, and does not pass. Else another node may be able to store it. */
        if (error->code != NEXUS_EXHAUSTED || !self->config.durable)
            error->code = NEXUS_UNAVAILABLE;
        return -1;
    }
    self->bytes += size;
    self->unflushed = true;
    return 0;
}

int chunk_store_flush (chunk_store_t *self, nexus_error_t *error)
{
    settle (self);
    int code = self->failure;
    self->failure = 0;
    if (self->config.durable && self->unflushed && fsync (self->fd))
        return fail (self, "write the directory to disk", errno, error);
    self->unflushed = false;
    return code ? fail (self, "write a chunk", code, error) : 0;
}

uint64_t chunk_store_bytes (const chunk_store_t *self)
{
    return self->bytes;
}
