/*  sizing - commands that fit the aggregators of a job to its model, and move them

    actors/protocol/rules/sizing.h has the rules. */
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/sizing.h"

#include "actors/ledger/commands.h"
#include "actors/ledger/phases.h"
#include "actors/ledger/placement.h"
#include "actors/ledger/sharing.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/gang.h"

#include <inttypes.h>

static int reject (application_t *self, const char *job_id, const char *why)
{
    return self->fatal ? -1
                       : nexus_error_set (self->error, NEXUS_CONFLICT,
                                          "the plan for the aggregators of %s is out of date: %s",
                                          job_id, why);
}

static int load (application_t *self, const char *job_id, uint64_t epoch, job_state_t *state)
{
    if (!application_load (self, job_id, state))
        return application_no_job (self, job_id);
    const job_t *job = &state->job;
    return !epoch || job->epoch != epoch || job->phase == JOB_STOPPING ||
                   job_phase_ended ((job_phase_t)job->phase) || job_is_preempted (job)
               ? reject (self, job_id, "the job has changed")
               : 0;
}

static bool may_leave (const job_state_t *state, uint64_t index)
{
    return index < state->shard_count &&
           sizing_has_other_copy (&state->job, state->shards, state->shard_count, (size_t)index);
}

static void vacate (application_t *self, shard_t *shard)
{
    shard->last_worker = (record_key_t){{0}};
    application_free_shard (self, shard);
}

static int drop_copies (application_t *self, job_state_t *state, const record_ints_t *drops)
{
    bool *named = arena_alloc (&self->scratch, state->shard_count + 1); /* by part */
    for (size_t i = 0; named && i < drops->count; i++) {
        const uint64_t index = (uint64_t)drops->items[i];
        if (!may_leave (state, index) || named[index % state->job.spec.aggregation.shards])
            return reject (self, state->job.id, "a part of the parameters would have no copy");
        named[index % state->job.spec.aggregation.shards] = true;
    }
    for (size_t i = 0; named && i < drops->count; i++)
        vacate (self, &state->shards[drops->items[i]]);
    state->job.epoch += drops->count > 0;
    return named ? 0 : -1;
}

/*  A running rank keeps the number of parts that it has begun with, so all ranks start again. */
static int restart (application_t *self, job_state_t *state, uint64_t parts)
{
    job_t *job = &state->job;
    const size_t count = (size_t)(parts * job->spec.aggregation.replicas);
    if (!sizing_awaits_model (job, state->tasks, state->task_count) || count > JOB_SHARDS_MAX ||
        parts < job->spec.aggregation.shards ||
        (parts > job->spec.aggregation.shards && !sizing_may_divide (&job->spec)))
        return reject (self, job->id, "the job keeps its aggregators");
    shard_t *shards = arena_alloc (&self->scratch, (count + 1) * sizeof (*shards));
    if (!shards)
        return -1;
    for (size_t i = 0; i < count; i++) {
        if (i < state->shard_count)
            shards[i] = state->shards[i];
        else
            shards[i] = (shard_t){.job_id = job->id, .index = i, .phase = SHARD_WAITING};
        vacate (self, &shards[i]);
        application_put_shard (self, &shards[i]);
    }
    state->shards = shards;
    state->shard_count = count;
    job->spec.aggregation.shards = parts;
    sharing_stop_ranks (self, state, SIZING_YIELDS_TO, SIZING_RANK_RESTARTS);
    return 0;
}

int apply_size_shards (application_t *self, const void *body)
{
    const size_shards_t *command = body;
    job_state_t state;
    if (load (self, command->job_id, command->epoch, &state) ||
        (command->parts ? restart (self, &state, command->parts)
                        : drop_copies (self, &state, &command->drops)))
        return -1;
    application_clock (self, command->clock_ms);
    state.job.shard_memory = command->memory;
    application_update_phase (self, &state, command->time_ms);
    return 0;
}

static int take_over (application_t *self, job_state_t *state, const place_t *copy, size_t other)
{
    const shard_t *shard = &state->shards[copy->number];
    if (shard->phase != SHARD_READY || shard->leaving ||
        !record_key_equal (&shard->worker, &copy->worker))
        return reject (self, state->job.id, "the copy is not ready on that worker");
    shard_t *second = &state->shards[copy->number > other ? copy->number : other];
    second->preferred = second == shard;
    application_put_shard (self, second);
    return 0;
}

int apply_move_shard (application_t *self, const void *body)
{
    const move_shard_t *command = body;
    const place_t *to = &command->to;
    job_state_t state;
    worker_t worker;
    if (load (self, command->job_id, command->epoch, &state))
        return -1;
    job_t *job = &state.job;
    if ((!job_is_elastic (job) && !application_has_version (self, CLUSTER_VERSION_0_5)) ||
        !may_leave (&state, to->number))
        return reject (self, job->id, "a part of the parameters would have no copy");
    const size_t other =
        job_other_copy (&job->spec.aggregation, state.shard_count, (size_t)to->number);
    if (record_key_equal (&state.shards[other].worker, &to->worker) ||
        !application_get (self, LEDGER_WORKERS, ledger_key_node (&to->worker), &worker) ||
        worker.state != WORKER_ACTIVE || !worker_can_host (&worker, &job->spec) ||
        !application_admits (self, &worker, job))
        return reject (self, job->id, "the worker cannot host this one");
    if (!command->takes_over) {
        vacate (self, &state.shards[to->number]);
        application_place_shard (self, &state.shards[to->number], &to->worker);
    } else if (take_over (self, &state, to, other))
        return -1;
    job->moved_clock_ms = application_clock (self, command->clock_ms);
    job->epoch++;
    application_add_event (
        self, EVENT_JOB, job->id, -1, record_choice_name (&job_phase_choices, job->phase),
        arena_printf (&self->arena, "aggregator %" PRIu64 " %s worker %s%s%s", to->number,
                      command->takes_over ? "takes over on" : "moves to", worker.name,
                      *command->why ? ": " : "", command->why));
    application_update_phase (self, &state, command->time_ms);
    return 0;
}
