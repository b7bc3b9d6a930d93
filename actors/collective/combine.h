/*  combine - reduces arrays of all types that communicators have

    Parts are combined from the first to the last, element by element, with the same bits on every
    processor. Floats of 16 bits are combined as float32 and rounded once. NaN is treated as in
    kernel.h. Sums and products of integers wrap around. Their mean does not, and is rounded towards
    zero. For bool, sum and max are "or", and product and min are "and".

    Pure functions.
*/
#pragma once

#include "actors/collective/terms.h"

typedef struct {
    const void *data;
    bool wide; /* a partial result with more bits than the type: float32, or a longer integer */
} combine_part_t;

/*  Returns whether the type has this reduction. */
bool combine_is_defined (int type, int reduction);
/*  Returns whether a partial result must be wide to keep its precision. */
bool combine_is_wide (const comm_terms_t *terms);
/*  Returns the bytes of an element of a part. */
size_t combine_size (int type, bool wide);

/*  Combines count elements of at least one part. A mean is divided by divisor. result may be the data
    of a part, but may not overlap it in another way. */
void combine (const comm_terms_t *terms, const combine_part_t *parts, size_t part_count,
              size_t count, size_t divisor, void *result, bool wide);
