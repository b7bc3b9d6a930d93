/*  lean_file - names the chunks of a training's checkpoint without its optional region */
#include "actors/chunks/worker/lean_file.h"

#include "actors/protocol/messages/model_index.h"

#include <string.h>

/*  Returns the chunks of the optional region, which ends at the last chunk. */
static size_t count_optional (const bundle_file_t *file, record_bytes_t last_chunk)
{
    const uint64_t start = file->size - last_chunk.size;
    model_index_t index;
    nexus_error_t ignored;
    uint64_t offset;
    size_t size;
    arena_t arena;
    if (last_chunk.size < MODEL_INDEX_END_BYTES ||
        model_index_locate (last_chunk.data + last_chunk.size - MODEL_INDEX_END_BYTES, file->size,
                            &offset, &size, &ignored) ||
        offset != start)
        return 0;
    arena_init (&arena, MODEL_INDEX_BYTES_MAX, NULL, 0);
    const int rc = model_index_parse (last_chunk.data, size, offset, &arena, &index, &ignored);
    arena_reset (&arena);
    return rc ? 0 : (size_t)(index.optional_bytes / CHUNK_BYTES_MAX);
}

bool lean_file_make (const bundle_file_t *file, record_bytes_t last_chunk, arena_t *arena,
                     bundle_file_t *ret_lean)
{
    const size_t all = bundle_file_chunks (file);
    if (!all || last_chunk.size != bundle_file_chunk_size (file, all - 1))
        return false;
    const size_t optional = count_optional (file, last_chunk), count = all - optional;
    record_key_t *names = optional ? arena_alloc (arena, count * sizeof (*names)) : NULL;
    if (!names)
        return false;
    memcpy (names, file->chunks.data, (count - 1) * sizeof (*names));
    names[count - 1] = *bundle_file_chunk (file, all - 1);
    *ret_lean = *file;
    ret_lean->size -= (uint64_t)optional * CHUNK_BYTES_MAX;
    ret_lean->chunks = (record_bytes_t){names->bytes, count * sizeof (*names)};
    return true;
}
