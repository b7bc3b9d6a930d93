/*  ranges - which parts of a large address space are free

        ranges_t ranges;
        ranges_init (&ranges, 64, size);
        uint64_t begin = ranges_alloc (&ranges, 4096);
        ranges_free (&ranges, begin, 4096);
        ranges_clear (&ranges);

    Takes the lowest free place, so the parts in use stay together at the start, and memory that was
    used once is used again. Neighbours that are free become one. It knows only numbers: the memory
    itself is never touched. Not thread-safe.
*/
#pragma once

#include "runtime/array.h"

#include <stdint.h>

typedef struct {
    uint64_t begin, end;
} range_t;

typedef struct {
    ARRAY (range_t) free; /* ascending */
    uint64_t end;
} ranges_t;

/*  Makes everything from begin to end free. begin must not be 0. */
void ranges_init (ranges_t *self, uint64_t begin, uint64_t end);
/*  Frees the memory of the structure. */
void ranges_clear (ranges_t *self);

/*  Takes size numbers in a row and returns the first one, or 0 if there are not as many. size is
    rounded up to a multiple of 64. */
uint64_t ranges_alloc (ranges_t *self, uint64_t size);
/*  Gives back what ranges_alloc has returned for this size. */
void ranges_free (ranges_t *self, uint64_t begin, uint64_t size);
/*  Returns the end of the last part in use. */
uint64_t ranges_used_end (const ranges_t *self);
