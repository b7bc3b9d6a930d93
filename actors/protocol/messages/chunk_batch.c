/*  chunk_batch - several chunks of files in one request of the API */
#include "actors/protocol/messages/chunk_batch.h"

#include "storage/little_endian.h"

/* clang-format off */
#define RECORD_SELF chunk_batch_t
RECORD_DEFINE (chunk_batch, 0, 0, "Several chunks of files.", CHUNK_BATCH)
#undef RECORD_SELF
#define RECORD_SELF chunk_batch_query_t
RECORD_DEFINE (chunk_batch_query, 0, 0, "Which chunks.", CHUNK_BATCH_QUERY)
#undef RECORD_SELF
/* clang-format on */

void chunk_batch_append (buffer_t *batch, const void *data, size_t size)
{
    uint8_t head[CHUNK_BATCH_HEAD_BYTES];
    put_u32 (head, (uint32_t)size);
    buffer_append (batch, head, sizeof (head));
    buffer_append (batch, data, size);
}

int chunk_batch_split (const uint8_t *data, size_t size, record_bytes_t ret_chunks[CHUNK_BATCH_MAX],
                       nexus_error_t *error)
{
    int count = 0;
    for (size_t at = 0; at < size; count++) {
        size_t length = size - at < CHUNK_BATCH_HEAD_BYTES ? 0 : get_u32 (data + at);
        at += CHUNK_BATCH_HEAD_BYTES;
        if (count == CHUNK_BATCH_MAX)
            return nexus_error_set (error, NEXUS_INVALID, "the batch has more than %d chunks",
                                    CHUNK_BATCH_MAX);
        if (!length || length > CHUNK_BYTES_MAX || length > size - at)
            return nexus_error_set (error, NEXUS_INVALID,
                                    "chunk %d of the batch: expected a size from 1 to %d in four "
                                    "bytes, little-endian, and then so many bytes",
                                    count + 1, CHUNK_BYTES_MAX);
        ret_chunks[count] = (record_bytes_t){data + at, length};
        at += length;
    }
    return count;
}
