/*  batch_counts - how the ranks of an elastic job tell what they have trained

    They report two metrics that no list shows. The step names the run, so each report replaces the one
    before. The ledger keeps them, also when the worker is lost and when the job has ended.
*/
#pragma once

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#define METRIC_BATCHES       "nexus/batches" /* of this run so far, with repeated ones */
#define METRIC_BATCHES_PER_S "nexus/batches_per_s"

enum { BATCH_COUNT_RANKS = 4096 };

/*  The ledger drops the lowest steps first: those of the earliest attempts. */
static inline uint64_t batch_count_step (uint64_t rank, uint64_t attempt)
{
    return attempt * BATCH_COUNT_RANKS + rank;
}

static inline bool batch_count_is_name (const char *name)
{
    return !strcmp (name, METRIC_BATCHES) || !strcmp (name, METRIC_BATCHES_PER_S);
}
