/*  chunk_name - the name of a chunk of a file is the hash of its bytes

    Files that travel with a job are cut into chunks (actors/protocol/messages/bundle.h). The name lets
    a receiver check the bytes, whatever node has sent them.
*/
#pragma once

#include "runtime/record/record.h"

/*  Chunks have this size; the last one of a file may be shorter. No chunk is empty. */
enum { CHUNK_BYTES_MAX = 256 << 10 };

/*  Returns the name of a chunk: the BLAKE2b-256 of its bytes. */
record_key_t chunk_name (const void *data, size_t size);

/*  Returns true if these bytes belong to the name. */
bool chunk_name_matches (const record_key_t *name, const void *data, size_t size);
