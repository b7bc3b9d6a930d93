/*  aggregator_memory - what an aggregator of merges needs of its worker (docs/internals/aggregation.md)

    Pure. tests/unit/actors/aggregator/shard/shard_memory_test.c compares the figures with a shard.
*/
#pragma once

#include <stdint.h>

/*  An aggregator that holds more than this moves all arrays but its parameters to a file. */
#define AGGREGATOR_RESIDENT_BYTES (UINT64_C (32) << 20)

typedef struct {
    uint64_t in_use; /* bytes of memory of the copy in use */
    uint64_t second; /* of the second copy; it needs in_use when it takes over */
    uint64_t disk;   /* bytes of the file of either copy, at most */
} aggregator_memory_t;

/*  Returns the needs of an aggregator whose part has so many parameters. If its worker has no room
    for the file, the aggregator needs that much more memory. */
aggregator_memory_t aggregator_memory (uint64_t parameters);
