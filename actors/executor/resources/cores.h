/*  cores - chooses the cores to which tasks.limit_cpu holds a rank

    The kernel keeps the choice as the affinity of the rank's shim, so it outlasts a restart of the worker.
*/
#pragma once

#include <sched.h>

/*  For each core: how many ranks have it. */
typedef struct {
    unsigned ranks[CPU_SETSIZE];
} core_loads_t;

static inline void cores_count (core_loads_t *loads, const cpu_set_t *cores)
{
    for (size_t i = 0; i < CPU_SETSIZE; i++)
        loads->ranks[i] += CPU_ISSET (i, cores) != 0;
}

/*  Returns those of the allowed cores that have the fewest ranks. wanted is rounded up, to at least 1. */
static inline cpu_set_t cores_choose (const core_loads_t *loads, const cpu_set_t *allowed,
                                      double wanted)
{
    cpu_set_t chosen;
    CPU_ZERO (&chosen);
    for (int count = 0; (!count || count < wanted) && count < CPU_COUNT (allowed); count++) {
        size_t best = CPU_SETSIZE;
        for (size_t i = 0; i < CPU_SETSIZE; i++)
            if (CPU_ISSET (i, allowed) && !CPU_ISSET (i, &chosen) &&
                (best == CPU_SETSIZE || loads->ranks[i] < loads->ranks[best]))
                best = i;
        CPU_SET (best, &chosen);
    }
    return chosen;
}
