/*  sizing - the memory and the number of a job's aggregators follow the size of its model */
#include "actors/protocol/rules/sizing.h"

#include "actors/protocol/rules/aggregator_memory.h"
#include "runtime/planted.h"

#include <stdio.h>
#include <string.h>

/* clang-format off */
#define RECORD_SELF size_shards_t
RECORD_DEFINE (size_shards, 950, 0, "Fit the aggregators of a job to its model.", SIZE_SHARDS)
#undef RECORD_SELF
#define RECORD_SELF move_shard_t
RECORD_DEFINE (move_shard, 951, 0, "Move a copy of an aggregator to another worker.", MOVE_SHARD)
#undef RECORD_SELF
/* clang-format on */

uint64_t sizing_count_bytes (const job_t *job, uint64_t parts)
{
    const model_size_t *model = &job->model;
    if (!parts || !model->parameters)
        return 0;
    const uint64_t elements = (model->parameters + parts - 1) / parts;
    /*  Serving adds what the ranks have on their way, and all parts share that. */
    const aggregator_memory_t whole = aggregator_memory (model->parameters);
    const uint64_t bytes =
        aggregator_memory (elements).second + (whole.in_use - whole.second) / parts;
    /*  The sums of the last two steps stay in memory. */
    return model->merges ? bytes : bytes + elements * sizeof (float);
}

figure_t sizing_describe_model (const model_size_t *model)
{
    figure_t figure;
    const unsigned millions = (unsigned)((model->parameters + 500000) / 1000000);
    if (millions < 1000)
        (void)snprintf (figure.text, sizeof (figure.text), "%u million", millions);
    else
        (void)snprintf (figure.text, sizeof (figure.text), "%u,%03u million", millions / 1000,
                        millions % 1000);
    return figure;
}

bool sizing_awaits_model (const job_t *job, const task_t *tasks, size_t count)
{
    if (job->shard_memory || !job->spec.aggregation.shards)
        return false;
    for (const task_t *task = tasks; task < tasks + count; task++) {
        if (task->finishing || task->phase == TASK_SUCCEEDED)
            return false;
        for (size_t i = 0; i < task->runs.count; i++)
            if (!task->runs.items[i].awaits_sizing && !PLANTED (RESIZE_A_TRAINING))
                return false;
    }
    return true;
}

bool sizing_restarts (const job_t *job)
{
    return job_is_preempted (job) && strcmp (job->yields_to, SIZING_YIELDS_TO) == 0;
}

bool sizing_may_divide (const job_spec_t *spec)
{
    for (size_t i = 0; i < spec->labels.count; i++)
        if (strcmp (spec->labels.items[i].key, SIZING_LABEL) == 0)
            return strcmp (spec->labels.items[i].value, SIZING_LABEL_AUTO) == 0;
    return false;
}

bool sizing_has_other_copy (const job_t *job, const shard_t *shards, size_t count, size_t index)
{
    const size_t other = job_other_copy (&job->spec.aggregation, count, index);
    return other < count && (shards[other].phase == SHARD_READY || PLANTED (DROP_ONLY_COPY)) &&
           !shards[other].lost && !shards[other].leaving;
}
