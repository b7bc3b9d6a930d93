/*  aggregators - says how many aggregators of a job are ready */
#include "cli/job/aggregators.h"

#include "actors/protocol/rules/sizing.h"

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

aggregators_text_t aggregators_describe_memory (const job_detail_t *detail)
{
    const job_t *job = &detail->job;
    aggregators_text_t out = {""};
    size_t placed = 0;
    for (size_t i = 0; i < detail->shards.count; i++)
        placed += detail->shards.items[i].phase != SHARD_WAITING;
    if (job->shard_memory)
        (void)snprintf (out.text, sizeof (out.text),
                        "each needs %s for %s parameters; %s are set aside on the workers",
                        figure_bytes (job->shard_memory).text,
                        sizing_describe_model (&job->model).text,
                        figure_bytes (placed * job->shard_memory).text);
    return out;
}

/*  Returns the site of a copy, or NULL if it does not exist or its worker is lost. */
static const char *find_site (const job_detail_t *detail, size_t index)
{
    if (index >= detail->shards.count)
        return NULL;
    const shard_t *shard = &detail->shards.items[index];
    for (size_t i = 0; shard->phase != SHARD_WAITING && !shard->lost && i < detail->workers.count;
         i++)
        if (record_key_equal (&detail->workers.items[i].key, &shard->worker))
            return detail->workers.items[i].site;
    return NULL;
}

aggregators_text_t aggregators_warn_of_missing_copies (const job_detail_t *detail)
{
    const aggregation_t *aggregation = &detail->job.spec.aggregation;
    const size_t parts = (size_t)aggregation->shards;
    aggregators_text_t out = {""};
    size_t single = 0;
    for (size_t part = 0; part < parts; part++)
        single += !find_site (detail, part) != !find_site (detail, part + parts);
    if (single)
        snprintf (out.text, sizeof (out.text),
                  "%zu of %zu aggregator%s no second copy, so the loss of a worker can cost the "
                  "optimizer's state: %s",
                  single, parts,
                  parts == 1    ? " has"
                  : single == 1 ? "s has"
                                : "s have",
                  aggregation->replicas < 2  ? "the job says aggregation.replicas: 1"
                  : detail->job.shard_memory ? "add a worker that has the memory for aggregators"
                                             : "add a worker that can host aggregators");
    return out;
}

aggregators_text_t aggregators_warn_of_far_copies (const job_detail_t *detail)
{
    const size_t parts = (size_t)detail->job.spec.aggregation.shards;
    aggregators_text_t out = {""};
    size_t far = 0;
    for (size_t part = 0; part < parts; part++) {
        const char *first = find_site (detail, part), *second = find_site (detail, part + parts);
        far += first && second && strcmp (first, second) != 0;
    }
    if (far)
        snprintf (out.text, sizeof (out.text),
                  "the copies of %zu of %zu aggregator%s are at two sites, so each update of their "
                  "parameters travels between sites once more",
                  far, parts, parts == 1 ? "" : "s");
    return out;
}
