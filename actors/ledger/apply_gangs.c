/*  apply_gangs - commands that shrink, resize and preempt a running job

    elastic.c, resize.c and sharing.c have the steps that follow. */
#include "actors/ledger/commands.h"
#include "actors/ledger/job_rules.h"
#include "actors/ledger/phases.h"
#include "actors/ledger/resize.h"
#include "actors/ledger/sharing.h"
#include "actors/protocol/rules/gang.h"

#include <inttypes.h>
#include <string.h>

/*  ---- an elastic job shrinks ------------------------------------------------------------ */

static int reject (application_t *self, const job_t *job, const char *why)
{
    return nexus_error_set (self->error, NEXUS_CONFLICT, "job %s cannot shrink: %s", job->id, why);
}

static int check_ranks (application_t *self, const job_state_t *state, const shrink_job_t *command)
{
    const gang_counts_t counts = gang_count (&state->job, state->tasks, state->task_count);
    const bool yields = *command->yields_to;
    bool *named = arena_alloc (&self->scratch, state->task_count + 1);
    for (size_t i = 0; named && i < command->tasks.count; i++) {
        const place_t *place = &command->tasks.items[i];
        const task_t *task =
            place->number < state->task_count ? &state->tasks[place->number] : NULL;
        if (!task || named[place->number] || !task_is_placed (task) ||
            !record_key_equal (&task->worker, &place->worker) || task->lost == yields ||
            (yields && (task->leaving || !task->rank)))
            return reject (self, &state->job, "a rank of it has changed");
        named[place->number] = true;
    }
    bool has_new_rank_0 =
        !strcmp (command->yields_to, state->job.id) && state->tasks[0].phase == TASK_WAITING;
    bool is_enough = yields ? !counts.is_finished && counts.staying + has_new_rank_0 >=
                                                         counts.needed + command->tasks.count
                            : !counts.missing;
    if (command->tasks.count && !is_enough)
        return reject (self, &state->job, "it needs these ranks");
    return named ? 0 : -1;
}

/*  Checks that each part keeps a copy with its state. */
static int check_shards (application_t *self, const job_state_t *state, const shrink_job_t *command)
{
    size_t count = state->shard_count;
    bool *named = arena_alloc (&self->scratch, count + 1);
    for (size_t i = 0; named && i < command->shards.count; i++) {
        const place_t *place = &command->shards.items[i];
        if (place->number >= count ||
            !record_key_equal (&state->shards[place->number].worker, &place->worker))
            return reject (self, &state->job, "an aggregator of it has changed");
        size_t other = job_other_copy (&state->job.spec.aggregation, count, (size_t)place->number);
        if (other == count || named[other] || state->shards[other].phase != SHARD_READY ||
            state->shards[other].lost)
            return reject (self, &state->job, "it needs this copy of an aggregator");
        named[place->number] = true;
    }
    return named ? 0 : -1;
}

int apply_shrink_job (application_t *self, const void *body)
{
    const shrink_job_t *command = body;
    job_state_t state;
    if (!application_load (self, command->job_id, &state))
        return application_no_job (self, command->job_id);
    job_t *job = &state.job;
    if (!job_is_elastic (job) || !job->epoch || job->phase == JOB_STOPPING ||
        job_phase_ended ((job_phase_t)job->phase))
        return reject (self, job, "it is not an elastic job that runs");
    if (check_ranks (self, &state, command) || check_shards (self, &state, command))
        return -1;
    application_clock (self, command->clock_ms);
    for (size_t i = 0; i < command->tasks.count; i++) {
        task_t *task = &state.tasks[command->tasks.items[i].number];
        if (task->lost)
            application_end_run (self, &state, task, TASK_WAITING, task->reason);
        else {
            task->leaving = true;
            task->yields_to = command->yields_to;
            task->reason = application_describe_yield (self, task);
        }
        application_put_task (self, task);
    }
    for (size_t i = 0; i < command->shards.count; i++) {
        shard_t *shard = &state.shards[command->shards.items[i].number];
        shard->last_worker = (record_key_t){{0}};
        application_free_shard (self, shard);
    }
    job->epoch++;
    application_update_phase (self, &state, command->time_ms);
    return 0;
}

/*  ---- a job with launch: torchrun changes its size -------------------------------------- */

static void restart (application_t *self, job_state_t *state, uint64_t ranks)
{
    job_t *job = &state->job;
    job_resizing_t *resizing = &job->resizing;
    application_restart_together (self, state, 0);
    resizing->opens = true;
    job->epoch++;
    if (ranks <= state->task_count)
        return; /* the lost worker remains the reason */
    if (state->task_count > resizing->grown_from)
        resizing->setbacks = 0;
    resizing->setbacks += resizing->setbacks < RESIZE_SETBACKS_MAX;
    resizing->grown_from = state->task_count;
    application_explain (self, job, REASON_NEW_SIZE,
                         arena_printf (&self->arena,
                                       "%" PRIu64 " ranks fit now, so it starts again from its "
                                       "checkpoints; this uses no attempt",
                                       ranks));
}

int apply_resize_job (application_t *self, const void *body)
{
    const resize_job_t *command = body;
    job_state_t state;
    if (!application_load (self, command->job_id, &state))
        return application_no_job (self, command->job_id);
    job_t *job = &state.job;
    if (!resize_is_due (job, state.tasks, state.task_count, command->ranks) ||
        job->restarts != command->restarts)
        return nexus_error_set (self->error, NEXUS_CONFLICT,
                                "job %s keeps its size: it has changed", job->id);
    const int64_t clock_ms = application_clock (self, command->clock_ms);
    if (command->now)
        restart (self, &state, command->ranks);
    else
        resize_note_room (self, &state, command->ranks, clock_ms);
    application_update_phase (self, &state, command->time_ms);
    return 0;
}

/*  ---- a job is preempted ---------------------------------------------------------------- */

int apply_preempt_job (application_t *self, const void *body)
{
    const preempt_job_t *command = body;
    job_state_t state;
    job_t urgent;
    if (!application_load (self, command->job_id, &state))
        return application_no_job (self, command->job_id);
    job_t *job = &state.job;
    if (!job_may_be_preempted (job, state.tasks, state.task_count) ||
        !application_get (self, LEDGER_JOBS, ledger_key_text (command->yields_to), &urgent) ||
        (urgent.phase != JOB_QUEUED && urgent.phase != JOB_RECOVERING) ||
        urgent.spec.priority <= job->spec.priority)
        return self->fatal ? -1
                           : nexus_error_set (self->error, NEXUS_CONFLICT,
                                              "job %s cannot be preempted for job %s", job->id,
                                              command->yields_to);
    application_clock (self, command->clock_ms);
    job->preemptions++;
    const char *why = arena_printf (
        &self->arena, "makes room for job %s, which has a higher priority", command->yields_to);
    sharing_stop_ranks (self, &state, command->yields_to, why ? why : "");
    application_update_phase (self, &state, command->time_ms);
    return 0;
}
