/*  memory_heap - memory that a task writes and other tasks read

    It is a memory file (memory_segment.h) with an allocator. The lowest free place is used first, so
    the pages in use are few, and often in a cache. A reader's mapping stays valid after the writer has
    ended.

    Not thread-safe: use a heap, and release its payloads, on one thread.
*/
#pragma once

#include "runtime/message.h"

typedef struct memory_heap memory_heap_t;

/*  Returns NULL if the system has no such memory. */
memory_heap_t *memory_heap_new (void);
/*  Its payloads stay valid. Accepts NULL. */
void memory_heap_destroy (memory_heap_t **self_p);

/*  Returns a descriptor that only reads; it belongs to the heap. */
int memory_heap_fd (const memory_heap_t *self);
/*  Allocates size bytes at a place above 0, aligned to 64 bytes. NULL if there is no memory. */
payload_t *memory_heap_alloc (memory_heap_t *self, size_t size, uint8_t **ret_data,
                              uint64_t *ret_place);
/*  Returns the pages to the system that were not needed since the last call. */
void memory_heap_trim (memory_heap_t *self);

/*  Maps the heap of another task. Returns NULL if that fails, or if the file could shrink. */
payload_t *memory_heap_map (int fd);
