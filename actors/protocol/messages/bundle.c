/*  bundle - defines the records about files of a job, and checks and encodes lists of files */
#include "actors/protocol/messages/bundle.h"

#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

/* clang-format off */
RECORD_ENUM_DEFINE (bundle_kind, BUNDLE_KINDS)
#define RECORD_SELF bundle_file_t
RECORD_DEFINE (bundle_file, 0, 0, "A file of a bundle.", BUNDLE_FILE)
#undef RECORD_SELF
#define RECORD_SELF bundle_t
RECORD_DEFINE (bundle, 0, 0, "A list of files that travel together.", BUNDLE)
#undef RECORD_SELF
#define RECORD_SELF file_chunk_get_t
RECORD_DEFINE (file_chunk_get, 150, 0, "Reads a chunk of a file.", FILE_CHUNK_GET)
#undef RECORD_SELF
#define RECORD_SELF file_chunk_t
RECORD_DEFINE (file_chunk, 151, 0, "A chunk of a file.", FILE_CHUNK)
#undef RECORD_SELF
#define RECORD_SELF file_chunk_put_t
RECORD_DEFINE (file_chunk_put, 152, 0, "Stores a chunk of a file.", FILE_CHUNK_PUT)
#undef RECORD_SELF
#define RECORD_SELF file_chunks_find_t
RECORD_DEFINE (file_chunks_find, 153, 0, "Asks which chunks are missing.", FILE_CHUNKS_FIND)
#undef RECORD_SELF
#define RECORD_SELF file_chunks_t
RECORD_DEFINE (file_chunks, 154, 0, "The chunks that are missing.", FILE_CHUNKS)
#undef RECORD_SELF
#define RECORD_SELF bundle_check_t
RECORD_DEFINE (bundle_check, 155, 0, "Checks that the files of a job are stored.", BUNDLE_CHECK)
#undef RECORD_SELF
#define RECORD_SELF run_files_t
RECORD_DEFINE (run_files, 159, 0, "Records the outputs of a run.", RUN_FILES)
#undef RECORD_SELF
#define RECORD_SELF rank_copy_t
RECORD_DEFINE (rank_copy, 0, 0, "The checkpoints of a rank on the masters.", RANK_COPY)
#undef RECORD_SELF
#define RECORD_SELF rank_copies_get_t
RECORD_DEFINE (rank_copies_get, 540, 0, "Asks for the checkpoints of a job's ranks.", RANK_COPIES_GET)
#undef RECORD_SELF
#define RECORD_SELF rank_copies_t
RECORD_DEFINE (rank_copies, 541, 0, "The checkpoints of a job's ranks on the masters.", RANK_COPIES)
#undef RECORD_SELF
#define RECORD_SELF bundle_unpacked_t
RECORD_DEFINE (bundle_unpacked, 160, 0, "The working directory is ready.", BUNDLE_UNPACKED)
#undef RECORD_SELF
#define RECORD_SELF bundle_unpack_t
RECORD_DEFINE (bundle_unpack, 156, 0, "Writes the files of a bundle into a directory.", BUNDLE_UNPACK)
#undef RECORD_SELF
#define RECORD_SELF bundle_pack_t
RECORD_DEFINE (bundle_pack, 157, 0, "Sends files of a directory to the masters.", BUNDLE_PACK)
#undef RECORD_SELF
#define RECORD_SELF bundle_packed_t
RECORD_DEFINE (bundle_packed, 158, 0, "The files are stored on the masters.", BUNDLE_PACKED)
#undef RECORD_SELF
/* clang-format on */

enum { NAME_BYTES = sizeof (record_key_t) };

/*  ---- paths ------------------------------------------------------------------------------- */

static bool name_is_good (const char *name, size_t size)
{
    return size && !(size == 1 && name[0] == '.') && !(size == 2 && !memcmp (name, "..", 2));
}

int bundle_path_check (const char *path, nexus_error_t *error)
{
    size_t size = strlen (path);
    if (size > BUNDLE_PATH_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "\"%.100s...\": the path is longer than %d bytes", path,
                                BUNDLE_PATH_MAX);
    if (!record_text_valid (path, size) || strpbrk (path, "\t\n"))
        return nexus_error_set (error, NEXUS_INVALID,
                                "a path is not UTF-8 text, or contains control characters; rename "
                                "the file");
    for (const char *name = path;; name++) {
        size_t length = strcspn (name, "/");
        if (!name_is_good (name, length))
            return nexus_error_set (error, NEXUS_INVALID,
                                    "\"%.300s\": expected a relative path without . and .. and "
                                    "without double /",
                                    path);
        name += length;
        if (!*name)
            return 0;
    }
}

/*  ---- links ------------------------------------------------------------------------------- */

static size_t count_folders (const char *path)
{
    size_t count = 0;
    for (; *path; path++)
        count += *path == '/';
    return count;
}

bool bundle_link_is_inside (const char *path, const char *target)
{
    size_t size = target ? strlen (target) : 0, ups = count_folders (path);
    if (!size || size > BUNDLE_PATH_MAX || *target == '/' || !record_text_valid (target, size))
        return false;
    for (const char *name = target; *name; name += *name == '/') {
        size_t length = strcspn (name, "/");
        if (name_is_good (name, length))
            ups = 0;
        else if (length == 2 && ups-- == 0)
            return false;
        name += length;
    }
    return true;
}

const char *bundle_read_link (int dir, const char *name, const char *path, const char *root,
                              arena_t *arena)
{
    char text[BUNDLE_PATH_MAX + 2];
    ssize_t size = readlinkat (dir, name, text, sizeof (text) - 1);
    if (size < 0 || size > BUNDLE_PATH_MAX)
        return NULL;
    text[size] = 0;
    const char *target = text;
    size_t root_size = strlen (root), ups = 0;
    if (root_size && !strncmp (text, root, root_size) && text[root_size] == '/') {
        const char *rest = path;
        target += root_size + 1;
        for (size_t n; n = strcspn (rest, "/") + 1, rest[n - 1] && !strncmp (rest, target, n);)
            rest += n, target += n;
        ups = count_folders (rest);
    }
    target = arena_strdup (arena, target);
    while (target && ups--)
        target = arena_printf (arena, "../%s", target);
    return bundle_link_is_inside (path, target) ? target : NULL;
}

/*  ---- lists ------------------------------------------------------------------------------- */

static int compare_files (const void *a, const void *b)
{
    const bundle_file_t *x = a, *y = b;
    int order = strcmp (x->path, y->path);
    return order ? order : x->kind - y->kind;
}

bool bundle_is_below_file (const bundle_entries_t *entries, const char *path)
{
    for (const char *slash = strchr (path, '/'); slash; slash = strchr (slash + 1, '/')) {
        const bundle_file_t *above =
            bundle_find (entries->items, entries->count, path, (size_t)(slash - path));
        if (above && above->kind != BUNDLE_FOLDER)
            return true;
    }
    return false;
}

void bundle_entries_sort (bundle_entries_t *entries)
{
    if (entries->count)
        qsort (entries->items, entries->count, sizeof (*entries->items), compare_files);
}

void bundle_list (const bundle_t *bundle, bundle_entries_t *entries)
{
    for (size_t i = 0; i < bundle->files.count; i++)
        *array_add (entries) = bundle->files.items[i];
    for (size_t i = 0; i < bundle->others.count; i++)
        *array_add (entries) = bundle->others.items[i];
    for (size_t i = 0; i < bundle->notes.count; i++)
        *array_add (entries) = bundle->notes.items[i];
}

bundle_t bundle_of_entries (bundle_entries_t *entries, arena_t *arena)
{
    size_t size = (entries->count + 1) * sizeof (bundle_file_t);
    bundle_t bundle = {.files.items = arena_alloc (arena, size),
                       .others.items = arena_alloc (arena, size),
                       .notes.items = arena_alloc (arena, size)};
    bundle_entries_sort (entries);
    for (size_t i = 0; i < entries->count; i++) {
        const bundle_file_t *entry = &entries->items[i];
        if (entry->kind == BUNDLE_REGULAR)
            bundle.files.items[bundle.files.count++] = *entry;
        else if (bundle_is_content (entry))
            bundle.others.items[bundle.others.count++] = *entry;
        else if (bundle.notes.count < BUNDLE_FILES_MAX)
            bundle.notes.items[bundle.notes.count++] = *entry;
    }
    return bundle;
}

const bundle_file_t *bundle_find (const bundle_file_t *entries, size_t count, const char *path,
                                  size_t size)
{
    size_t low = 0, high = count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (strncmp (entries[middle].path, path, size) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    bool found =
        low < count && !strncmp (entries[low].path, path, size) && !entries[low].path[size];
    return found ? &entries[low] : NULL;
}

/*  Checks that no folder of this path is also a file or a link. */
static int check_folders (const bundle_t *bundle, const char *path, nexus_error_t *error)
{
    for (const char *slash = strchr (path, '/'); slash; slash = strchr (slash + 1, '/')) {
        size_t size = (size_t)(slash - path);
        const bundle_file_t *other =
            bundle_find (bundle->others.items, bundle->others.count, path, size);
        if (bundle_find (bundle->files.items, bundle->files.count, path, size) ||
            (other && other->kind != BUNDLE_FOLDER))
            return nexus_error_set (error, NEXUS_INVALID,
                                    "\"%.300s\": a part of this path is a file of the same bundle",
                                    path);
    }
    return 0;
}

/*  ---- chunks ------------------------------------------------------------------------------ */

size_t bundle_file_chunks (const bundle_file_t *file)
{
    return file->chunks.size / NAME_BYTES;
}

const record_key_t *bundle_file_chunk (const bundle_file_t *file, size_t index)
{
    return (const record_key_t *)(const void *)(file->chunks.data + index * NAME_BYTES);
}

size_t bundle_file_chunk_size (const bundle_file_t *file, size_t index)
{
    uint64_t left = file->size - (uint64_t)index * CHUNK_BYTES_MAX;
    return left < CHUNK_BYTES_MAX ? (size_t)left : CHUNK_BYTES_MAX;
}

static int check_size (const bundle_file_t *file, nexus_error_t *error)
{
    uint64_t needed = file->size / CHUNK_BYTES_MAX + (file->size % CHUNK_BYTES_MAX != 0);
    if (file->chunks.size % NAME_BYTES || file->chunks.size / NAME_BYTES != needed)
        return nexus_error_set (error, NEXUS_INVALID,
                                "\"%.300s\": the number of chunks does not match the file's size",
                                file->path);
    return 0;
}

/*  Checks one of the three lists, whose entries have the kinds from first to last. */
static int check_list (const bundle_file_t *files, size_t count, int first, int last,
                       nexus_error_t *error)
{
    for (const bundle_file_t *file = files; count--; file++) {
        if (bundle_path_check (file->path, error) != 0 || check_size (file, error) != 0)
            return -1;
        if (file->kind < first || file->kind > last || (file->kind != BUNDLE_REGULAR && file->size))
            return nexus_error_set (error, NEXUS_INVALID, "\"%.300s\": this is the wrong kind",
                                    file->path);
        if (file->kind == BUNDLE_LINK && !bundle_link_is_inside (file->path, file->text))
            return nexus_error_set (error, NEXUS_INVALID,
                                    "\"%.300s\": the link leads out of its folder", file->path);
        if (file > files && bundle_is_content (file) && strcmp (file[-1].path, file->path) >= 0)
            return nexus_error_set (error, NEXUS_INVALID,
                                    "\"%.300s\": the path is in the bundle twice, or the files are "
                                    "not in order",
                                    file->path);
    }
    return 0;
}

int bundle_check (const bundle_t *bundle, uint64_t *ret_bytes, nexus_error_t *error)
{
    uint64_t bytes = 0;
    if (check_list (bundle->files.items, bundle->files.count, BUNDLE_REGULAR, BUNDLE_REGULAR,
                    error) ||
        check_list (bundle->others.items, bundle->others.count, BUNDLE_FOLDER, BUNDLE_LINK,
                    error) ||
        check_list (bundle->notes.items, bundle->notes.count, BUNDLE_LEFT_OUT, BUNDLE_REPLACED,
                    error))
        return -1;
    for (size_t i = 0; i < bundle->files.count; i++) {
        if (check_folders (bundle, bundle->files.items[i].path, error) != 0)
            return -1;
        bytes += bundle->files.items[i].size; /* no overflow: see check_size */
    }
    for (size_t i = 0; i < bundle->others.count; i++) {
        const char *path = bundle->others.items[i].path;
        if (bundle_find (bundle->files.items, bundle->files.count, path, strlen (path)))
            return nexus_error_set (error, NEXUS_INVALID,
                                    "\"%.300s\": the path is in the bundle twice", path);
        if (check_folders (bundle, path, error) != 0)
            return -1;
    }
    if (ret_bytes)
        *ret_bytes = bytes;
    return 0;
}

/*  ---- encoding ---------------------------------------------------------------------------- */

static int put_chunk (const uint8_t *data, size_t size, bundle_chunk_fn *put, void *self,
                      record_key_t *ret_name, nexus_error_t *error)
{
    *ret_name = chunk_name (data, size);
    return put (self, ret_name, data, size, error);
}

/*  Cuts a long list into chunks, and passes on a first chunk that names them. */
static int put_parts (const buffer_t *list, bundle_chunk_fn *put, void *self,
                      record_key_t *ret_name, nexus_error_t *error)
{
    record_key_t names[BUNDLE_LIST_BYTES_MAX / CHUNK_BYTES_MAX];
    size_t count = 0;
    for (size_t at = 0; at < list->size; at += CHUNK_BYTES_MAX) {
        size_t left = list->size - at;
        if (put_chunk (list->data + at, left < CHUNK_BYTES_MAX ? left : CHUNK_BYTES_MAX, put, self,
                       &names[count++], error) != 0)
            return -1;
    }
    bundle_t first = {.parts = {names[0].bytes, count * NAME_BYTES}};
    buffer_t encoded = {0};
    record_encode (&bundle_record, &first, &encoded);
    int rc = encoded.failed
                 ? nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the list of files")
                 : put_chunk (encoded.data, encoded.size, put, self, ret_name, error);
    buffer_free (&encoded);
    return rc;
}

static int put_list (const buffer_t *list, bundle_chunk_fn *put, void *self, record_key_t *ret_name,
                     nexus_error_t *error)
{
    if (list->failed)
        return nexus_error_set (
            error, NEXUS_EXHAUSTED,
            "the list of files is longer than %d MiB, or there is no memory for "
            "it: pack the files into an archive",
            BUNDLE_LIST_BYTES_MAX >> 20);
    if (list->size <= CHUNK_BYTES_MAX)
        return put_chunk (list->data, list->size, put, self, ret_name, error);
    return put_parts (list, put, self, ret_name, error);
}

int bundle_encode (const bundle_t *bundle, bundle_chunk_fn *put, void *self, record_key_t *ret_name,
                   nexus_error_t *error)
{
    size_t count =
        bundle->files.count > bundle->others.count ? bundle->files.count : bundle->others.count;
    if (count > BUNDLE_FILES_MAX)
        return nexus_error_set (
            error, NEXUS_INVALID,
            "%zu files are too many, the limit is %d: pack them into an archive", count,
            BUNDLE_FILES_MAX);
    uint64_t bytes = 0;
    if (bundle_check (bundle, &bytes, error) != 0)
        return -1;
    if (bytes > BUNDLE_BYTES_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the files have %" PRIu64 " GiB, and one list can name %" PRIu64
                                " GiB: divide them among ranks, or use a shared file system",
                                bytes >> 30, BUNDLE_BYTES_MAX >> 30);
    buffer_t list = {.limit = BUNDLE_LIST_BYTES_MAX};
    record_key_t name;
    record_encode (&bundle_record, bundle, &list);
    int rc = put_list (&list, put, self, &name, error);
    buffer_free (&list);
    if (rc == 0)
        *ret_name = name;
    return rc;
}

static int accept_decoded (const bundle_t *bundle, bool joined, bundle_t *ret_bundle,
                           nexus_error_t *error)
{
    if (bundle->parts.size % NAME_BYTES || (bundle->parts.size && (joined || bundle->files.count)))
        return nexus_error_set (error, NEXUS_INVALID, "this is no list of files: wrong parts");
    if (bundle_check (bundle, NULL, error) != 0)
        return -1;
    *ret_bundle = *bundle;
    return 0;
}

int bundle_decode (const void *data, size_t size, bool joined, arena_t *arena, bundle_t *ret_bundle,
                   nexus_error_t *error)
{
    bundle_t bundle;
    if (record_decode (&bundle_record, data, size, arena, &bundle, error) != 0)
        return nexus_error_prefix (error, "this is no list of files: ");
    return accept_decoded (&bundle, joined, ret_bundle, error);
}

int bundle_decode_in_place (const void *data, size_t size, bool joined, arena_t *arena,
                            bundle_t *ret_bundle, nexus_error_t *error)
{
    bundle_t bundle;
    if (record_decode_in_place (&bundle_record, data, size, arena, &bundle, error) != 0)
        return nexus_error_prefix (error, "this is no list of files: ");
    return accept_decoded (&bundle, joined, ret_bundle, error);
}

