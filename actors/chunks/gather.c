/*  gather - brings the chunks of a bundle into the local store */
#include "actors/chunks/gather.h"

#include <stdlib.h>
#include <string.h>

enum { ARENA_BYTES_MAX = 4 * BUNDLE_LIST_BYTES_MAX, DAMAGED_MAX = 3 };

void gather_init (gather_t *self, const record_key_t *bundle)
{
    *self = (gather_t){.name = *bundle, .names = &self->name, .count = 1};
    arena_init (&self->arena, ARENA_BYTES_MAX, NULL, 0);
}

void gather_init_chunks (gather_t *self, record_key_t *names, size_t count)
{
    *self = (gather_t){.files = true, .stage = GATHER_FILES, .names = names, .count = count};
    arena_init (&self->arena, ARENA_BYTES_MAX, NULL, 0);
}

void gather_free (gather_t *self)
{
    arena_reset (&self->arena);
}

/*  ---- the chunks of a stage ----------------------------------------------------------------- */

static int compare_names (const void *a, const void *b)
{
    return record_key_compare (a, b);
}

static int no_memory (gather_t *self)
{
    return nexus_error_set (&self->error, NEXUS_EXHAUSTED,
                            "the list of files does not fit into memory");
}

record_key_t *gather_list_chunks (const gather_t *self, size_t *ret_count)
{
    size_t lists = 1 + self->parts.size / sizeof (record_key_t), total = lists, count = lists;
    for (size_t i = 0; i < self->bundle.files.count; i++)
        total += bundle_file_chunks (&self->bundle.files.items[i]);
    record_key_t *names = memory_new (total * sizeof (*names));
    names[0] = self->name;
    if (self->parts.size)
        memcpy (names + 1, self->parts.data, self->parts.size);
    for (size_t i = 0; i < self->bundle.files.count; i++) {
        const record_bytes_t *chunks = &self->bundle.files.items[i].chunks;
        if (!model_part_has (self->part, self->bundle.files.items[i].path))
            continue;
        if (chunks->size)
            memcpy (names + count, chunks->data, chunks->size);
        count += chunks->size / sizeof (*names);
    }
    total = count;
    qsort (names, total, sizeof (*names), compare_names);
    count = 0;
    for (size_t i = 0; i < total; i++)
        if (!i || !record_key_equal (&names[i - 1], &names[i]))
            names[count++] = names[i];
    *ret_count = count;
    return memory_grow (names, count * sizeof (*names));
}

/*  Reads the chunks that names lists, one after the other. Returns their size, or -1. */
static int64_t join (gather_t *self, chunk_store_t *store, uint8_t **ret_data)
{
    size_t size = 0;
    uint8_t *data = arena_alloc (&self->arena, self->count * CHUNK_BYTES_MAX);
    if (!data)
        return no_memory (self);
    for (size_t i = 0; i < self->count; i++) {
        int64_t got = chunk_store_read (store, &self->names[i], data + size, &self->error);
        if (got < 0)
            return -1;
        size += (size_t)got;
    }
    *ret_data = data;
    return (int64_t)size;
}

/*  Returns true if an error says that a chunk is no longer in the store, so that it must be fetched
    again. Clears the error then. */
static bool is_lost (gather_t *self)
{
    bool lost = self->error.code == NEXUS_CORRUPT || self->error.code == NEXUS_NOT_FOUND;
    if (!lost || ++self->damaged > DAMAGED_MAX)
        return false;
    self->error = (nexus_error_t){.code = NEXUS_OK};
    return true;
}

/*  Reads the list of files, or the names of its parts. */
static int read_list (gather_t *self, chunk_store_t *store)
{
    uint8_t *data = NULL;
    int64_t size = join (self, store, &data);
    if (size < 0 && is_lost (self))
        return 0;
    if (size < 0 || bundle_decode_in_place (data, (size_t)size, self->stage == GATHER_PARTS,
                                            &self->arena, &self->bundle, &self->error))
        return -1;
    if (self->bundle.parts.size) {
        self->stage = GATHER_PARTS;
        self->parts = self->bundle.parts;
        self->names = (record_key_t *)(uintptr_t)self->bundle.parts.data;
        self->count = self->bundle.parts.size / sizeof (record_key_t);
        return 0;
    }
    self->stage = GATHER_FILES;
    for (size_t i = 0; i < self->bundle.files.count; i++)
        self->bytes += self->bundle.files.items[i].size;
    return 0;
}

/*  ---- fetching ------------------------------------------------------------------------------ */

/*  Requests the missing chunks of this stage, as many as the fetcher takes. */
static void want_missing (gather_t *self, fetcher_t *fetcher, context_t *ctx)
{
    while (self->next < self->count && self->waiting_count < WINDOW_MAX) {
        const record_key_t *name = &self->names[self->next];
        /*  A worker's cache keeps what is used. A master must know when a sender needed a chunk. */
        if (!(fetcher->local ? chunk_store_has (fetcher->store, name)
                             : chunk_store_use (fetcher->store, name))) {
            if (fetcher->alone || self->local) {
                nexus_error_set (&self->error, NEXUS_NOT_FOUND,
                                 "the master does not have all chunks of the files");
                return;
            }
            if (!fetcher_want (fetcher, ctx, name))
                return;
            self->waiting[self->waiting_count++] = *name;
        }
        self->next++;
    }
}

int gather_continue (gather_t *self, fetcher_t *fetcher, context_t *ctx)
{
    while (self->stage != GATHER_COMPLETE && !self->error.code) {
        bool files = self->stage == GATHER_FILES;
        if (!files || self->files)
            want_missing (self, fetcher, ctx);
        if (self->error.code)
            break;
        if (self->waiting_count || (self->next < self->count && (!files || self->files)))
            return 1;
        self->next = 0;
        if (files)
            self->stage = GATHER_COMPLETE;
        else if (read_list (self, fetcher->store))
            return -1;
    }
    return self->error.code ? -1 : 0;
}

void gather_take_end (gather_t *self, const fetched_t *end)
{
    for (size_t i = self->waiting_count; i-- > 0;) /* a list can name a part twice */
        if (record_key_equal (&self->waiting[i], &end->name)) {
            self->waiting[i] = self->waiting[--self->waiting_count];
            if (end->error.code && !self->error.code)
                self->error = end->error;
        }
}
