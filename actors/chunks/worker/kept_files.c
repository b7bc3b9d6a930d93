/*  kept_files - remembers the outputs that the masters don't have, and serves their chunks */
#include "actors/chunks/worker/kept_files.h"

#include "actors/chunks/worker/listing.h"
#include "storage/file_error.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define RECORD_SELF kept_list_t
RECORD_DEFINE (kept_list, 0, 0, "The outputs of a rank that stay on its worker.", KEPT_LIST)
#undef RECORD_SELF

enum { RUNS_CACHED = 8, MARK_BYTES = BOOT_ID_MAX + 32 };

/*  Where a chunk is. */
typedef struct {
    const record_key_t *name;
    const bundle_file_t *file; /* NULL: in the list */
    size_t index;
} place_t;

struct kept_run {
    char name[NAME_MAX + 1];
    arena_t arena;
    record_bytes_t encoded; /* as in the file */
    bool unwritten;
    kept_list_t list;
    ARRAY (place_t) places; /* sorted by name */
};

static int open_folder (const char *dir, const char *name, nexus_error_t *error)
{
    char path[PATH_MAX];
    snprintf (path, sizeof (path), "%s/%s", dir, name);
    int fd = mkdir (path, 0700) && errno != EEXIST
                 ? -1
                 : open (path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return fd < 0 ? file_error (path, "create the directory", errno, error) : fd;
}

int kept_files_open (kept_files_t *self, const char *dir, const char *tasks, nexus_error_t *error)
{
    *self = (kept_files_t){.tasks = tasks, .kept = open_folder (dir, "kept", error)};
    if (self->kept < 0)
        return -1;
    self->sending = open_folder (dir, "sending", error);
    if (self->sending < 0) {
        close (self->kept);
        return -1;
    }
    boot_id_read (self->boot_id);
    return 0;
}

static void drop_run (kept_files_t *self, size_t i)
{
    array_free (&self->runs.items[i]->places);
    arena_reset (&self->runs.items[i]->arena);
    free (self->runs.items[i]);
    array_remove (&self->runs, i);
}

void kept_files_close (kept_files_t *self)
{
    kept_files_tidy (self);
    while (self->runs.count)
        drop_run (self, 0);
    array_free (&self->runs);
    close (self->kept);
    close (self->sending);
}

/*  ---- lists in memory ----------------------------------------------------------------------- */

static int compare_places (const void *a, const void *b)
{
    return record_key_compare (((const place_t *)a)->name, ((const place_t *)b)->name);
}

static kept_run_t *add_run (kept_files_t *self, const char *name)
{
    for (size_t i = 0; self->runs.count >= RUNS_CACHED && i < self->runs.count; i++)
        if (!self->runs.items[i]->unwritten) {
            drop_run (self, i);
            break;
        }
    kept_run_t *run = memory_new (sizeof (*run));
    snprintf (run->name, sizeof (run->name), "%s", name);
    arena_init (&run->arena, 0, NULL, 0);
    return *array_add (&self->runs) = run;
}

/*  Decodes run->encoded, and notes where each chunk is. */
static int index_run (kept_run_t *run, nexus_error_t *error)
{
    if (record_decode_in_place (&kept_list_record, run->encoded.data, run->encoded.size,
                                &run->arena, &run->list, error))
        return -1;
    record_key_t *names = arena_alloc (&run->arena, (run->list.list.count + 1) * sizeof (*names));
    for (size_t i = 0; names && i < run->list.list.count; i++) {
        const record_bytes_t *data = &run->list.list.items[i].data;
        names[i] = chunk_name (data->data, data->size);
        *array_add (&run->places) = (place_t){&names[i], NULL, i};
    }
    for (size_t i = 0; i < run->list.entries.count; i++) {
        const bundle_file_t *file = &run->list.entries.items[i];
        for (size_t k = 0; k < bundle_file_chunks (file); k++)
            *array_add (&run->places) = (place_t){bundle_file_chunk (file, k), file, k};
    }
    if (!run->places.count)
        return nexus_error_set (error, NEXUS_CORRUPT, "the list of kept outputs is empty");
    qsort (run->places.items, run->places.count, sizeof (place_t), compare_places);
    return 0;
}

/*  Returns the list of a rank, or NULL if it has none. */
static const kept_run_t *find_run (kept_files_t *self, const char *name)
{
    struct stat status;
    nexus_error_t ignored;
    for (size_t i = 0; i < self->runs.count; i++)
        if (!strcmp (self->runs.items[i]->name, name))
            return self->runs.items[i];
    int fd = strchr (name, '/') ? -1 : openat (self->kept, name, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return NULL;
    kept_run_t *run = add_run (self, name);
    size_t size = fstat (fd, &status) ? 0 : (size_t)status.st_size;
    uint8_t *data = arena_alloc (&run->arena, size + 1);
    bool whole = data && read (fd, data, size) == (ssize_t)size;
    close (fd);
    run->encoded = (record_bytes_t){data, size};
    if (whole && !index_run (run, &ignored))
        return run;
    drop_run (self, self->runs.count - 1);
    return NULL;
}

/*  ---- storing ------------------------------------------------------------------------------- */

static void write_run (const kept_files_t *self, kept_run_t *run)
{
    int fd = openat (self->kept, ".part", O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    run->unwritten =
        fd < 0 || write (fd, run->encoded.data, run->encoded.size) != (ssize_t)run->encoded.size ||
        fsync (fd) || renameat (self->kept, ".part", self->kept, run->name) || fsync (self->kept);
    if (fd >= 0)
        close (fd);
}

typedef struct {
    arena_t arena;
    ARRAY (kept_chunk_t) chunks;
} encoding_t;

static int add_chunk (void *context, const record_key_t *name, const void *data, size_t size,
                      nexus_error_t *error)
{
    encoding_t *self = context;
    const uint8_t *copy = arena_copy (&self->arena, data, size);
    (void)name;
    if (!copy)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the list of files");
    *array_add (&self->chunks) = (kept_chunk_t){{copy, size}};
    return 0;
}

static int encode_run (kept_run_t *run, bundle_entries_t *entries, int64_t until_ms,
                       record_key_t *ret_bundle, nexus_error_t *error)
{
    encoding_t encoding = {.chunks.count = 0};
    buffer_t data = {0};
    arena_init (&encoding.arena, 0, NULL, 0);
    bundle_t bundle = bundle_of_entries (entries, &encoding.arena);
    int rc = bundle_encode (&bundle, add_chunk, &encoding, ret_bundle, error);
    kept_list_t list = {.until_ms = until_ms,
                        .entries = {entries->items, entries->count},
                        .list = {encoding.chunks.items, encoding.chunks.count}};
    if (!rc) {
        record_encode (&kept_list_record, &list, &data);
        run->encoded = (record_bytes_t){arena_copy (&run->arena, data.data, data.size), data.size};
        if (data.failed || !run->encoded.data)
            rc = nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the list of files");
    }
    buffer_free (&data);
    array_free (&encoding.chunks);
    arena_reset (&encoding.arena);
    return rc;
}

int kept_files_store (kept_files_t *self, const char *name, bundle_entries_t *entries,
                      int64_t until_ms, record_key_t *ret_bundle, nexus_error_t *error)
{
    kept_files_forget (self, name);
    kept_run_t *run = add_run (self, name);
    if (encode_run (run, entries, until_ms, ret_bundle, error) || index_run (run, error)) {
        drop_run (self, self->runs.count - 1);
        return -1;
    }
    write_run (self, run);
    return 0;
}

void kept_files_forget (kept_files_t *self, const char *name)
{
    unlinkat (self->kept, name, 0);
    for (size_t i = self->runs.count; i-- > 0;)
        if (!strcmp (self->runs.items[i]->name, name))
            drop_run (self, i);
}

/*  ---- serving ------------------------------------------------------------------------------- */

/*  Returns the size of the chunk, or -1 if the file no longer has it. */
static int64_t read_place (const kept_files_t *self, const kept_run_t *run, const place_t *place,
                           uint8_t *room)
{
    char dir[PATH_MAX];
    if (!place->file) {
        const record_bytes_t *data = &run->list.list.items[place->index].data;
        memcpy (room, data->data, data->size);
        return (int64_t)data->size;
    }
    size_t size = bundle_file_chunk_size (place->file, place->index);
    snprintf (dir, sizeof (dir), "%s/%s", self->tasks, run->name);
    int fd = listing_open (dir, place->file->path);
    if (fd < 0)
        return -1;
    ssize_t got = pread (fd, room, size, (off_t)((uint64_t)place->index * CHUNK_BYTES_MAX));
    close (fd);
    return got == (ssize_t)size && chunk_name_matches (place->name, room, size) ? got : -1;
}

int64_t kept_files_read (kept_files_t *self, const char *name, const record_key_t *chunk,
                         uint8_t *room, nexus_error_t *error)
{
    const kept_run_t *run = find_run (self, name);
    if (!run)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "the worker no longer has these outputs: it deletes them after "
                                "files.keep");
    const place_t *first = run->places.items, *end = first + run->places.count;
    const place_t *found = bsearch (&(place_t){.name = chunk}, first, run->places.count,
                                    sizeof (*first), compare_places);
    if (!found)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "the outputs that the worker keeps have no such chunk");
    int64_t size = read_place (self, run, found, room);
    /*  Another file may have the same chunk. One chunk of each is tried. */
    const place_t *place = found;
    while (size < 0 && place > first && !compare_places (place - 1, found))
        place--;
    for (const bundle_file_t *tried = found->file;
         size < 0 && place < end && !compare_places (place, found); tried = place++->file)
        if (place->file != tried)
            size = read_place (self, run, place, room);
    return size >= 0 ? size
                     : nexus_error_set (error, NEXUS_NOT_FOUND,
                                        "%.300s was changed or deleted on the worker after the "
                                        "rank had ended",
                                        found->file->path);
}

/*  ---- outputs that are being sent ----------------------------------------------------------- */

static void write_mark (const kept_files_t *self, uint64_t attempt, bool flushed,
                        char text[MARK_BYTES])
{
    snprintf (text, MARK_BYTES, "%" PRIu64 " %s", attempt, flushed ? "flushed" : self->boot_id);
}

void kept_files_begin_sending (const kept_files_t *self, const char *name, uint64_t attempt,
                               bool flushed)
{
    char text[MARK_BYTES];
    write_mark (self, attempt, flushed, text);
    unlinkat (self->sending, ".part", 0);
    /*  Without the mark, the rank runs again after a restart of the worker. */
    if (!symlinkat (text, self->sending, ".part") &&
        !renameat (self->sending, ".part", self->sending, name) && flushed)
        (void)fsync (self->sending);
}

void kept_files_end_sending (const kept_files_t *self, const char *name)
{
    unlinkat (self->sending, name, 0);
}

static bool has_directory (const kept_files_t *self, const char *name)
{
    char path[PATH_MAX];
    snprintf (path, sizeof (path), "%s/%s", self->tasks, name);
    return !access (path, F_OK);
}

bool kept_files_can_resume (const kept_files_t *self, const char *name, uint64_t attempt)
{
    char found[MARK_BYTES] = "", flushed[MARK_BYTES], unflushed[MARK_BYTES];
    write_mark (self, attempt, true, flushed);
    write_mark (self, attempt, false, unflushed);
    return readlinkat (self->sending, name, found, sizeof (found) - 1) > 0 &&
           (!strcmp (found, flushed) || (*self->boot_id && !strcmp (found, unflushed))) &&
           has_directory (self, name);
}

/*  ---- expiry -------------------------------------------------------------------------------- */

bool kept_files_need (kept_files_t *self, const char *name, int64_t now_ms, int64_t keep_ms)
{
    struct stat status;
    const kept_run_t *run = find_run (self, name);
    return (run && now_ms <= run->list.until_ms) ||
           (!fstatat (self->sending, name, &status, AT_SYMLINK_NOFOLLOW) &&
            now_ms - status.st_mtime * INT64_C (1000) <= keep_ms);
}

static void tidy_folder (const kept_files_t *self, int folder)
{
    int fd = openat (folder, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd < 0 ? NULL : fdopendir (fd);
    const struct dirent *item;
    while (dir && (item = readdir (dir)))
        if (!has_directory (self, item->d_name))
            unlinkat (folder, item->d_name, 0);
    if (dir)
        closedir (dir);
    else if (fd >= 0)
        close (fd);
}

void kept_files_tidy (kept_files_t *self)
{
    for (size_t i = self->runs.count; i-- > 0;)
        if (!has_directory (self, self->runs.items[i]->name))
            drop_run (self, i);
        else if (self->runs.items[i]->unwritten)
            write_run (self, self->runs.items[i]);
    tidy_folder (self, self->kept);
    tidy_folder (self, self->sending);
}
