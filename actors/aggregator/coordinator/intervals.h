/*  intervals - a set of numbers, as sorted intervals that do not touch

    All zero is an empty set. Release it with array_free. Pure functions.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/record/record.h"

typedef struct {
    uint64_t start, stop; /* stop is not included */
} interval_t;

typedef ARRAY (interval_t) intervals_t;

static inline uint64_t least_of (uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t most_of (uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

void intervals_add (intervals_t *self, uint64_t start, uint64_t stop);
void intervals_remove (intervals_t *self, uint64_t start, uint64_t stop);
void intervals_unite (intervals_t *self, const intervals_t *other);
void intervals_subtract (intervals_t *self, const intervals_t *other);
void intervals_assign (intervals_t *self, const intervals_t *other);

/*  Unite many sets quickly: append each one, then sort once. Until then self is not a set. */
void intervals_append (intervals_t *self, const intervals_t *other);
void intervals_sort (intervals_t *self);

/*  Return how many numbers the set has, in all or from start to stop. */
uint64_t intervals_size (const intervals_t *self);
uint64_t intervals_size_within (const intervals_t *self, uint64_t start, uint64_t stop);

/*  Remove up to size numbers from the lowest or the highest interval, and return them. The set must not
    be empty. */
interval_t intervals_take_first (intervals_t *self, uint64_t size);
interval_t intervals_take_last (intervals_t *self, uint64_t size);

/*  Returns the lowest count_max intervals as pairs of gap and length, in the arena. */
record_ints_t intervals_encode (const intervals_t *self, size_t count_max, arena_t *arena);
/*  Returns whether received numbers are such pairs. */
bool intervals_are_valid (const record_ints_t *pairs);
/*  Replaces the set by valid pairs. */
void intervals_decode (intervals_t *self, const record_ints_t *pairs);
