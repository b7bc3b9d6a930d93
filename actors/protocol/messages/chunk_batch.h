/*  chunk_batch - several chunks of files in one request of the API

    With a request for each small file, a hundred thousand of them would take as many round trips. A
    batch is a sequence of chunks. Each has its size in four bytes, little-endian, and then its bytes.
*/
#pragma once

#include "runtime/buffer.h"
#include "storage/chunk_name.h"

enum {
    CHUNK_BATCH_MAX = 32, /* chunks; together they have CHUNK_BYTES_MAX at most */
    CHUNK_BATCH_HEAD_BYTES = 4
};

/* clang-format off */
#define CHUNK_BATCH(F) \
    F (BYTES, data, _, .max = 262272, .doc = "Up to 32 chunks of 256 KiB in all. Each has its size in four bytes, little-endian, and then its bytes.")
RECORD_DECLARE (chunk_batch, CHUNK_BATCH)

#define CHUNK_BATCH_QUERY(F) \
    F (STRING, hashes, _, .flags = RECORD_REQUIRED, .max = 2079, .doc = "Hashes of up to 32 chunks, with commas between them. The answer ends before the first chunk that does not fit or cannot be read. The caller must check each chunk, and asks getChunk for one that is wrong or missing.")
RECORD_DECLARE (chunk_batch_query, CHUNK_BATCH_QUERY)
/* clang-format on */

void chunk_batch_append (buffer_t *batch, const void *data, size_t size);

/*  Finds the chunks in untrusted bytes, and returns their number, or -1. They point into data. */
int chunk_batch_split (const uint8_t *data, size_t size, record_bytes_t ret_chunks[CHUNK_BATCH_MAX],
                       nexus_error_t *error);
