/*  aggregators - says how many aggregators of a job are ready */
#include "cli/aggregators.h"

#include <stdio.h>

static bool is_ready (const shard_t *shard)
{
    return shard->phase == SHARD_READY && !shard->lost;
}

aggregators_text_t aggregators_describe (const job_detail_t *detail)
{
    const aggregation_t *aggregation = &detail->job.spec.aggregation;
    const shard_t *shards = detail->shards.items;
    size_t count = detail->shards.count, parts = 0, ready = 0, twice = 0;
    aggregators_text_t out;
    for (; parts < count && parts < aggregation->shards; parts++) {
        size_t other = job_other_copy (aggregation, count, parts);
        bool first = is_ready (&shards[parts]);
        bool second = other < count && is_ready (&shards[other]);
        ready += first || second;
        twice += first && second;
    }
    int used = snprintf (out.text, sizeof (out.text), "%zu/%zu ready", ready, parts);
    if (twice && twice == parts)
        snprintf (out.text + used, sizeof (out.text) - (size_t)used, "%s on 2 workers",
                  parts == 1 ? "," : ", each");
    else if (twice)
        snprintf (out.text + used, sizeof (out.text) - (size_t)used, ", %zu of them on 2 workers",
                  twice);
    return out;
}
