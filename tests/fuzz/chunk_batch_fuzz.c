/*  A batch of chunks from a client or a master. One that is accepted must encode to the same bytes. */
#include "actors/protocol/messages/chunk_batch.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    record_bytes_t chunks[CHUNK_BATCH_MAX];
    nexus_error_t error;
    buffer_t again = {0};
    int count = chunk_batch_split (data, size, chunks, &error);
    for (int i = 0; i < count; i++)
        chunk_batch_append (&again, chunks[i].data, chunks[i].size);
    if (count > 0 && (again.size != size || memcmp (again.data, data, size) != 0))
        abort ();
    buffer_free (&again);
    return 0;
}
