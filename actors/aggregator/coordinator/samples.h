/*  samples - the last durations of something

    The longest one is left out, because it may be a compilation, a test of the model or a checkpoint.
    All zero has no samples, and all results are 0 then. Pure functions.
*/
#pragma once

#include <stddef.h>
#include <stdint.h>

enum { SAMPLES_MAX = 16 };

typedef struct {
    uint64_t ns[SAMPLES_MAX], units[SAMPLES_MAX];
    size_t count; /* of all that were added */
    uint64_t mean_ns, unit_ns, high_ns;
} samples_t;

/*  Adds the duration of so many units of work, at least 1. */
void samples_add (samples_t *self, int64_t ns, uint64_t units);
