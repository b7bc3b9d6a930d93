/*  origins - knows which run has written each file of a working directory */
#include "actors/chunks/worker/origins.h"

#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/task_memory.h"
#include "storage/tree.h"

#include <time.h>
#include <unistd.h>

#define RECORD_SELF found_file_t
RECORD_DEFINE (found_file, 0, 0, "A file that a run has found at its start.", FOUND_FILE)
#undef RECORD_SELF
#define RECORD_SELF origins_t
RECORD_DEFINE (origins, 0, 0, "Which runs have written the files of a directory.", ORIGINS)
#undef RECORD_SELF

typedef struct {
    const record_strings_t
        *outputs;     /* the directory may also have a data set of millions of files */
    origins_t before; /* its run has written each file that is new or changed since then */
    ARRAY (found_file_t) files;
    arena_t arena;
} scan_t;

origins_t origins_load (const char *path, arena_t *arena)
{
    origins_t origins;
    return task_memory_read (path, &origins_record, arena, &origins) ? (origins_t){0} : origins;
}

static int compare_paths (const void *a, const void *b)
{
    return strcmp (((const found_file_t *)a)->path, ((const found_file_t *)b)->path);
}

static const found_file_t *find_file (const found_file_t *files, size_t count, const char *path)
{
    return count ? bsearch (&(found_file_t){.path = path}, files, count, sizeof (*files),
                            compare_paths)
                 : NULL;
}

static uint64_t count_ns (struct timespec time)
{
    return (uint64_t)time.tv_sec * 1000000000 + (uint64_t)time.tv_nsec;
}

static int visit (void *context, const tree_entry_t *entry)
{
    scan_t *self = context;
    if (bundle_path_check (entry->path, NULL) || !listing_reaches (self->outputs, entry->path) ||
        self->files.count == BUNDLE_FILES_MAX)
        return TREE_SKIP;
    found_file_t file = {.path = arena_strdup (&self->arena, entry->path),
                         .modified_ns = count_ns (entry->status->st_mtim),
                         .changed_ns = count_ns (entry->status->st_ctim)};
    const found_file_t *old =
        find_file (self->before.files.items, self->before.files.count, file.path);
    bool same = old && old->modified_ns == file.modified_ns && old->changed_ns == file.changed_ns;
    file.run = same ? old->run : self->before.run;
    *array_add (&self->files) = file;
    return 0;
}

static void scan_directory (scan_t *self, const char *dir)
{
    nexus_error_t ignored;
    (void)tree_walk (dir, visit, self, &ignored);
    if (self->files.count)
        qsort (self->files.items, self->files.count, sizeof (found_file_t), compare_paths);
}

/*  Files get their times from this clock, which lags behind the precise one. */
static int64_t read_file_clock_ms (void)
{
    struct timespec now = {0};
    (void)clock_gettime (CLOCK_REALTIME_COARSE, &now);
    return (int64_t)(count_ns (now) / 1000000);
}

void origins_begin (const char *path, const char *dir, const bundle_unpack_t *request,
                    const origins_t *before)
{
    scan_t scan = {.outputs = &request->outputs, .before = before ? *before : (origins_t){0}};
    nexus_error_t ignored;
    arena_init (&scan.arena, 0, NULL, 0);
    /*  Ages matter only after the first attempt, and only if the earlier runs here are known. */
    if (request->attempt && (!before || before->run))
        scan_directory (&scan, dir);
    origins_t origins = {.run = request->attempt + 1,
                         .files = {scan.files.items, scan.files.count},
                         .made_ms = before ? before->made_ms : read_file_clock_ms ()};
    /*  A full disk does not keep a rank from starting. */
    if (task_memory_write (path, &origins_record, &origins, &ignored))
        unlink (path);
    array_free (&scan.files);
    arena_reset (&scan.arena);
}

void origins_set_ages (const char *path, const char *dir, const bundle_pack_t *request,
                       bundle_entries_t *entries)
{
    scan_t scan = {.outputs = &request->paths};
    arena_init (&scan.arena, 0, NULL, 0);
    scan.before = origins_load (path, &scan.arena);
    if (scan.before.run == request->attempt + 1 && scan.before.files.count)
        scan_directory (&scan, dir);
    for (size_t i = 0; i < entries->count; i++) {
        bundle_file_t *entry = &entries->items[i];
        const found_file_t *file = find_file (scan.files.items, scan.files.count, entry->path);
        entry->age = file && file->run < scan.before.run ? scan.before.run - file->run : 0;
    }
    array_free (&scan.files);
    arena_reset (&scan.arena);
}
