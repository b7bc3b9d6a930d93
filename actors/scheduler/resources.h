/*  resources - arithmetic on CPU cores, memory and GPUs

    Pure. A CPU figure may be off by rounding: comparisons allow for that.
*/
#pragma once

#include "actors/protocol/messages/job.h"

#define RESOURCES_ROUNDING 1e-9

resources_t resources_add (resources_t a, resources_t b);
/*  Returns a - b, never below 0. */
resources_t resources_subtract (resources_t a, resources_t b);
/*  Returns the smaller of each. */
resources_t resources_min (resources_t a, resources_t b);
/*  Returns the larger of each. */
resources_t resources_max (resources_t a, resources_t b);
resources_t resources_multiply (const resources_t *need, uint64_t count);
/*  Takes need off free. More cores may be in use than a worker offers, if it has reduced its offer:
    then free->cpu is below 0. */
void resources_take (resources_t *free, const resources_t *need);

/*  Returns true if need fits into free. */
static inline bool resources_fit (const resources_t *free, const resources_t *need)
{
    return free->cpu + RESOURCES_ROUNDING >= need->cpu && free->memory >= need->memory &&
           free->gpus >= need->gpus;
}
/*  Returns how many times need fits into free, at most max. */
size_t resources_count_fitting (const resources_t *free, const resources_t *need, size_t max);

/*  Returns "2 cores, 4.00 GiB of memory, 1 GPU" in the arena. Leaves out memory and GPUs that
    needed is 0 for. */
const char *resources_text (const resources_t *self, const resources_t *needed, arena_t *arena);
