/*  job_rows - loads and writes a job with its ranks and aggregators, and adds their events */
#include "actors/ledger/job_rows.h"

#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/gang.h"

#include <inttypes.h>
#include <string.h>

/*  ---- rows ------------------------------------------------------------------------------ */

bool application_load (application_t *self, const char *job_id, job_state_t *state)
{
    arena_reset (&self->scratch);
    *state = (job_state_t){.tasks = NULL};
    if (self->fatal)
        return false;
    int found = ledger_get_job_state (self->txn, job_id, &self->scratch, state, self->error);
    self->fatal = found < 0;
    self->phase_before = state->job.phase;
    return found > 0;
}

int application_no_job (application_t *self, const char *job_id)
{
    if (self->fatal)
        return -1;
    return nexus_error_set (self->error, NEXUS_NOT_FOUND, "there is no job \"%s\"", job_id);
}

void application_put_job (application_t *self, const job_t *job)
{
    ledger_key_t key = ledger_key_text (job->id);
    application_put (self, LEDGER_JOBS, key, &job_record, job);
    if (job_phase_ended ((job_phase_t)job->phase))
        application_erase (self, LEDGER_ACTIVE, key);
    else
        application_put_number_in (self, LEDGER_ACTIVE, key, self->index);
}

void application_put_task (application_t *self, const task_t *task)
{
    application_put (self, LEDGER_TASKS, ledger_key_number (task->job_id, task->rank), &task_record,
                     task);
}

void application_put_shard (application_t *self, const shard_t *shard)
{
    application_put (self, LEDGER_SHARDS, ledger_key_number (shard->job_id, shard->index),
                     &shard_record, shard);
}

void application_put_rows (application_t *self, const job_state_t *state, size_t first_rank)
{
    for (size_t i = first_rank; i < state->task_count; i++)
        application_put_task (self, &state->tasks[i]);
    for (size_t i = 0; i < state->shard_count; i++)
        application_put_shard (self, &state->shards[i]);
}

void application_add_rows (application_t *self, const job_state_t *state, size_t first_rank)
{
    if (state->job.epoch || ledger_has_rows (self->txn, state->job.id))
        return;
    const ledger_key_t key = ledger_key_queued (state->job.owner);
    const uint64_t queued = application_number (self, key);
    if (queued > 1)
        application_put_number (self, key, queued - 1);
    else
        application_erase (self, LEDGER_META, key);
    application_put_rows (self, state, first_rank);
}

/*  ---- reasons and events ---------------------------------------------------------------- */

void application_explain (application_t *self, job_t *job, const char *reason, const char *message)
{
    job->reason = reason;
    job->message = application_clip (self, message, 500);
}

const char *application_name_rank (application_t *self, const task_t *task)
{
    return arena_printf (&self->arena, "rank %" PRIu64 " on worker %s", task->rank,
                         task->runs.count ? task->runs.items[task->runs.count - 1].worker_name
                                          : "");
}

void application_note_job (application_t *self, const job_t *job)
{
    bool names_reason = (job_is_stalled (job) && !strcmp (job->reason, job->stall.reason)) ||
                        !strcmp (job->reason, REASON_NO_PROGRESS);
    application_add_event (
        self, EVENT_JOB, job->id, -1, record_choice_name (&job_phase_choices, job->phase),
        names_reason ? arena_printf (&self->arena, "%s: %s", job->reason, job->message)
                     : job->message);
}

void application_note_member (application_t *self, const job_state_t *state, task_t *task,
                              const char *what, const char *why)
{
    size_t running = gang_count (&state->job, state->tasks, state->task_count).running;
    const char *name = task->runs.count ? task->runs.items[task->runs.count - 1].worker_name : "";
    const char *worker = arena_printf (&self->arena, "worker %s", name);
    bool has_silent =
        job_is_stalled (&state->job) && !strcmp (state->job.stall.reason, "WorkerUnreachable");
    const char *doubt = has_silent && running ? ", counting those on unreachable workers" : "";
    if (!worker)
        return;
    if (!strncmp (why, worker, strlen (worker)) && why[strlen (worker)] == ':')
        worker = "";
    task->changed_clock_ms = application_clock (self, 0);
    application_add_event (self, EVENT_RANK, task->job_id, (int64_t)task->rank, what,
                           arena_printf (&self->arena, "%s%s%s; %zu %s%s", worker,
                                         *worker && *why ? ": " : "", why, running,
                                         running == 1 ? "rank runs" : "ranks run", doubt));
}
