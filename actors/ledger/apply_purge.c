/*  apply_purge - the command that marks ended jobs, so that the masters delete their files */
#include "actors/ledger/apply_models.h"
#include "actors/ledger/commands.h"
#include "actors/ledger/job_rows.h"
#include "actors/protocol/tables/purge.h"

#include <stdio.h>

static void mark_bundle (application_t *self, const job_t *job, const record_key_t *bundle)
{
    if (!record_key_is_zero (bundle))
        application_put_number (self, purge_key_bundle (bundle), job->number);
}

/*  Outputs that are only on a worker no longer count, so that the worker can be turned off. */
static void purge_task (application_t *self, const job_t *job, task_t *task)
{
    bool changed = task->checkpoint.bytes > 0;
    task->checkpoint.bytes = 0;
    for (size_t i = 0; i < task->runs.count; i++) {
        task_run_t *run = &task->runs.items[i];
        mark_bundle (self, job, &run->outputs);
        changed |= !record_key_is_zero (&run->kept.bundle);
        record_init (&kept_outputs_record, &run->kept);
    }
    if (changed)
        application_put_task (self, task);
}

static void purge_job (application_t *self, const char *id, const purge_jobs_t *command)
{
    job_state_t state;
    if (!application_load (self, id, &state) || state.job.purged_ms)
        return;
    state.job.purged_ms = command->time_ms > 0 ? command->time_ms : 1;
    state.job.purged_by = command->user;
    mark_bundle (self, &state.job, &state.job.spec.bundle);
    for (size_t i = 0; i < state.task_count; i++)
        purge_task (self, &state.job, &state.tasks[i]);
    application_put_job (self, &state.job);
    models_note_purge (self, &state.job);
}

/*  Writes the IDs that fit into the result, which the audit records. */
static void name_jobs (application_t *self, const record_strings_t *jobs)
{
    int size = snprintf (self->value, LEDGER_VALUE_MAX, "%zu job%s:", jobs->count,
                         jobs->count == 1 ? "" : "s");
    for (size_t i = 0; i < jobs->count; i++) {
        const size_t room = LEDGER_VALUE_MAX - (size_t)size;
        const bool fits = strlen (jobs->items[i]) + sizeof ("  ...") <= room;
        size += snprintf (self->value + size, room, " %s", fits ? jobs->items[i] : "...");
        if (!fits)
            return;
    }
}

int apply_purge_jobs (application_t *self, const void *body)
{
    const purge_jobs_t *command = body;
    const record_strings_t *jobs = &command->jobs;
    for (size_t i = 0; i < jobs->count; i++) {
        const char *id = application_clip (self, jobs->items[i], 64);
        if (!application_has (self, LEDGER_JOBS, ledger_key_text (id)))
            return application_no_job (self, id);
        if (application_has (self, LEDGER_ACTIVE, ledger_key_text (id)))
            return nexus_error_set (self->error, NEXUS_CONFLICT, "job %s has not ended", id);
    }
    for (size_t i = 0; i < jobs->count; i++)
        purge_job (self, jobs->items[i], command);
    application_put_number (self, ledger_key_text (LEDGER_LAST_PURGE), self->index);
    name_jobs (self, jobs);
    return 0;
}
