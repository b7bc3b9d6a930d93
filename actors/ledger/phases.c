/*  phases - a job's phase follows from its ranks */
#include "actors/ledger/phases.h"

#include "actors/ledger/apply_models.h"
#include "actors/ledger/apply_sites.h"
#include "actors/ledger/job_rules.h"
#include "actors/ledger/sharing.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/job_phase.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/protocol/tables/ledger_check.h"

#include <string.h>

void application_stop (application_t *self, job_state_t *state, job_phase_t ending,
                       const char *reason, const char *message)
{
    application_add_rows (self, state, state->task_count);
    state->job.phase = JOB_STOPPING;
    bool has_succeeded = job_is_elastic (&state->job) && state->tasks[0].phase == TASK_SUCCEEDED;
    state->job.ending = (int)(has_succeeded ? JOB_SUCCEEDED : ending);
    application_explain (self, &state->job, reason, message);
    for (size_t i = 0; i < state->task_count; i++) {
        task_t *task = &state->tasks[i];
        if (task->phase == TASK_WAITING)
            task->phase = TASK_STOPPED;
        else if (task->lost) /* do not wait for its worker: it stops the rank when it returns */
            application_end_run (self, state, task, TASK_STOPPED, task->reason);
        else
            continue;
        application_put_task (self, task);
    }
}

/*  Returns the message of a job whose ranks have succeeded. */
static const char *describe_success (application_t *self, const job_state_t *state)
{
    const char *text =
        job_is_elastic (&state->job) ? "rank 0 has succeeded" : "all ranks have succeeded";
    for (size_t i = 0; i < state->task_count; i++)
        if (state->tasks[i].outputs_lost)
            return arena_printf (&self->arena, "%s; rank %zu %s", text, i, state->tasks[i].reason);
    return text;
}

/*  Takes shards from drained workers as soon as the other copies of their parts are ready. */
static void free_leaving (application_t *self, job_state_t *state)
{
    for (size_t i = 0; i < state->shard_count; i++) {
        size_t other = job_other_copy (&state->job.spec.aggregation, state->shard_count, i);
        const shard_t *copy = other < state->shard_count ? &state->shards[other] : NULL;
        if (!state->shards[i].leaving || !copy || copy->phase != SHARD_READY || copy->lost ||
            copy->leaving)
            continue;
        application_free_shard (self, &state->shards[i]);
        state->job.epoch++;
    }
}

/*  Sums up the time in which ranks are preparing, and names them in the message of a running job. */
static void note_preparation (application_t *self, job_state_t *state)
{
    job_t *job = &state->job;
    const char *message = preparation_delays (job, state->tasks, state->task_count)
                              ? preparation_describe (state->tasks, state->task_count, &self->arena)
                              : NULL;
    if (message && !job->preparing_clock_ms)
        job->preparing_clock_ms = application_clock (self, 0);
    else if (!message && job->preparing_clock_ms) {
        job->preparation_ms += (uint64_t)(application_clock (self, 0) - job->preparing_clock_ms);
        job->preparing_clock_ms = 0;
    }
    if (message && job->phase == JOB_RUNNING)
        application_explain (self, job, REASON_PREPARING, message);
    else if (!strcmp (job->reason, REASON_PREPARING))
        application_explain (self, job, "Placed",
                             job_is_elastic (job) ? "no rank is preparing"
                                                  : "every rank has a worker");
}

/*  Adds the job to the backlog. After the command, chains.c handles the jobs that wait for it. */
static void note_ended_job (application_t *self, job_t *job)
{
    arena_t *arena = &self->backlog->arena;
    const ended_job_t ended = {.next = self->backlog->ended,
                               .id = arena_strdup (arena, job->id),
                               .array_id = arena_strdup (arena, job->array_id ? job->array_id : ""),
                               .phase = (job_phase_t)job->phase,
                               .was_blocked = job->blocked,
                               .time_ms = job->ended_ms};
    self->backlog->ended = arena_copy (arena, &ended, sizeof (ended));
    job->blocked = false;
}

void application_update_phase (application_t *self, job_state_t *state, int64_t time_ms)
{
    job_t *job = &state->job;
    const bool was_idle = !strcmp (job->reason, REASON_NO_PROGRESS);
    if (was_idle)
        application_explain (self, job, "Placed", "every rank has a worker");
    free_leaving (self, state);
    application_wait_together (self, state);
    application_settle_gang (self, state);
    job_phase_t phase = job_find_phase (state);
    if (phase == JOB_SUCCEEDED)
        application_explain (self, job, "Finished", describe_success (self, state));
    else if (phase == JOB_RUNNING && job->phase != JOB_RUNNING)
        application_explain (self, job, "Placed", "every rank has a worker");
    else if (phase == JOB_RECOVERING && !job_count_waiting (state))
        application_explain (self, job, job->stall.reason, job->stall.message);
    if (job_is_elastic (job))
        application_explain_gang (self, state, phase);
    if (phase != JOB_RECOVERING)
        job->stall = (job_stall_t){.reason = "", .message = ""};
    if (!job_count_waiting (state))
        job->waiting_clock_ms = 0;
    if (job_phase_ended (phase)) {
        job->ended_ms = time_ms;
        job->ended_clock_ms = application_clock (self, 0);
        for (size_t i = 0; i < state->shard_count; i++)
            application_free_shard (self, &state->shards[i]);
        application_free_port (self, job);
    }
    job->phase = (int)phase;
    if (job_phase_ended (phase) && self->phase_before < (int)JOB_SUCCEEDED) {
        note_ended_job (self, job);
        models_note_end (self, state);
    }
    note_preparation (self, state);
    const bool is_idle =
        application_explain_hangs (self, state) || application_explain_no_progress (self, state);
    sharing_update (self, state);
    application_put_job (self, job);
    application_price_job (self, state);
    if (job->phase != self->phase_before || (is_idle && !was_idle))
        application_note_job (self, job);
    self->phase_before = job->phase;
    if (!self->fatal && ledger_check_job (state, self->error)) {
        nexus_error_prefix (self->error, "a command has broken the ledger (a bug in Nexus): ");
        self->fatal = true; /* half of the command is applied: only a restart undoes it */
    }
}

void application_add_job (application_t *self, const job_t *job, bool with_rows)
{
    job_state_t state = {.job = *job};
    self->phase_before = -1;
    if (ledger_make_rows (&state, &self->scratch, NULL))
        return;
    if (with_rows)
        application_put_rows (self, &state, 0);
    application_update_phase (self, &state, job->submitted_ms);
}
