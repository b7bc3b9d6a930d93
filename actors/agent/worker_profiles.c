/*  worker_profiles - answers a master that asks how a job's exchanges go on this worker */
#include "actors/agent/worker_profiles.h"

#include "actors/agent/newest.h"

#include <stdlib.h>
#include <string.h>

enum { PROFILE_MS = 10000 }; /* an aggregator that is silent for so long has ended */

static void remove_old_profiles (worker_profiles_t *self, const context_t *ctx)
{
    for (size_t i = self->shards.count; i > 0; i--) {
        shard_profile_t *profile = &self->shards.items[i - 1];
        if (context_now (ctx) - profile->received_ns < MS_TO_NS (PROFILE_MS))
            continue;
        message_release (&profile->message);
        array_remove_unordered (&self->shards, i - 1);
    }
}

void worker_profiles_take_shard (worker_profiles_t *self, context_t *ctx, const message_t *message)
{
    size_t i = 0;
    remove_old_profiles (self, ctx);
    while (i < self->shards.count &&
           self->shards.items[i].message->from.instance != message->from.instance)
        i++;
    array_extend (&self->shards, i + 1);
    newest_keep (&self->shards.items[i].message, message);
    self->shards.items[i].received_ns = context_now (ctx);
}

void worker_profiles_reply (worker_profiles_t *self, context_t *ctx, const local_ranks_t *ranks,
                            const message_t *query)
{
    const char *job_id = ((const profiles_read_t *)query->body)->job_id;
    exchange_profiles_t out = {.files_per_s = self->traffic.files,
                               .logs_per_s = self->traffic.logs};
    remove_old_profiles (self, ctx);
    out.profiles.items = memory_new ((ranks->list.count + self->shards.count + 1) *
                                     sizeof (*out.profiles.items));
    for (size_t i = 0; i < ranks->list.count; i++) {
        const local_rank_t *local = &ranks->list.items[i];
        if (!local->profile || strcmp (local->job_id, job_id) != 0)
            continue;
        exchange_profile_t *profile = &out.profiles.items[out.profiles.count++];
        *profile = local_rank_read_profile (local, context_now (ctx));
        profile->job_id = local->job_id; /* a task can send anything */
        profile->rank = local->rank;
        profile->aggregator = false;
    }
    for (size_t i = 0; i < self->shards.count; i++) {
        const exchange_profile_t *profile = self->shards.items[i].message->body;
        if (strcmp (profile->job_id, job_id) == 0)
            out.profiles.items[out.profiles.count++] = *profile;
    }
    out.steps.items = memory_new ((ranks->list.count + 1) * sizeof (*out.steps.items));
    for (size_t i = 0; i < ranks->list.count; i++) {
        const local_rank_t *local = &ranks->list.items[i];
        if (local_rank_has_steps (local, context_now (ctx)) && strcmp (local->job_id, job_id) == 0)
            out.steps.items[out.steps.count++] =
                (rank_steps_t){local->rank, local->attempt, local->steps};
    }
    context_reply (ctx, query, &exchange_profiles_record, &out);
    free (out.steps.items);
    free (out.profiles.items);
}

void worker_profiles_free (worker_profiles_t *self)
{
    for (size_t i = 0; i < self->shards.count; i++)
        message_release (&self->shards.items[i].message);
    array_free (&self->shards);
}
