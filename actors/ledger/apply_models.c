/*  apply_models - keeps the list of each job's models */
#include "actors/ledger/apply_models.h"

#include "actors/ledger/job_rows.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/kept.h"
#include "actors/protocol/tables/purge.h"

#include <inttypes.h>
#include <stdio.h>

/*  Returns false, and an empty list, if the job has no row. */
static bool get_row (application_t *self, const char *job_id, job_models_t *ret_row)
{
    const int found = job_models_get (self->txn, job_id, &self->scratch, ret_row, self->error);
    self->fatal |= found < 0;
    if (found < 0)
        *ret_row = (job_models_t){.job_id = job_id};
    return found > 0;
}

static void put_row (application_t *self, const job_models_t *row)
{
    application_put (self, LEDGER_MODELS, ledger_key_text (row->job_id), &job_models_record, row);
}

void models_note_copy (application_t *self, const run_files_t *files)
{
    saved_model_t model = files->model;
    job_models_t row;
    job_t job;
    if (model_path_order (model.path) < 0 || !application_has_version (self, CLUSTER_VERSION_0_4) ||
        !application_get (self, LEDGER_JOBS, ledger_key_text (files->job_id), &job))
        return;
    (void)get_row (self, job.id, &row);
    row.unindexed = !*model.kind;
    model.bundle = files->bundle;
    model.from_job = "";
    model.held_clock_ms = 0;
    if (!row.unindexed) {
        job_models_add (&row, &model, application_clock (self, 0), &self->scratch);
        if (files->answers > row.answered && files->answers <= job.model_wanted)
            row.answered = files->answers;
    }
    put_row (self, &row);
    if (!job.model_wanted)
        return;
    if (row.answered == job.model_wanted)
        job.model_wanted = 0;
    application_put_job (self, &job); /* this also wakes the callers that wait */
}

void models_note_start (application_t *self, const char *job_id, const resume_plan_t *plan)
{
    job_t job;
    if (!plan->model || !application_get (self, LEDGER_JOBS, ledger_key_text (job_id), &job))
        return;
    saved_model_t model = *plan->model;
    model.from_job = *model.from_job ? model.from_job : job.spec.resume;
    model.held_clock_ms = 0;
    model.final &= !application_has_version (self, CLUSTER_VERSION_0_5); /* this job trains on */
    job_models_t row;
    (void)get_row (self, job_id, &row); /* a failed dependency has ended the job already */
    if (job_phase_ended ((job_phase_t)job.phase))
        row.ended_clock_ms = job.ended_clock_ms > 0 ? job.ended_clock_ms : 1;
    job_models_add (&row, &model, 0, &self->scratch);
    put_row (self, &row);
}

void models_note_end (application_t *self, const job_state_t *state)
{
    const job_t *job = &state->job;
    job_models_t row;
    bool has_copies = job->origin.copies.count > 0;
    uint64_t bytes = 0;
    for (size_t i = 0; i < state->task_count; i++) {
        has_copies |= state->tasks[i].checkpoint.saved_ms != 0;
        bytes += state->tasks[i].checkpoint.bytes;
    }
    if (!application_has_version (self, CLUSTER_VERSION_0_4) ||
        (!get_row (self, job->id, &row) && (!has_copies || job->phase == JOB_SUCCEEDED)))
        return;
    row.ended_clock_ms = job->ended_clock_ms > 0 ? job->ended_clock_ms : 1;
    row.own_bytes = row.models.count ? 0 : bytes;
    put_row (self, &row);
}

void models_note_purge (application_t *self, const job_t *job)
{
    job_models_t row;
    if (!get_row (self, job->id, &row))
        return;
    row.emptied = true;
    put_row (self, &row);
}

/*  ---- commands ------------------------------------------------------------------------------ */

int apply_want_model (application_t *self, const void *body)
{
    const want_model_t *command = body;
    job_t job;
    if (!application_get (self, LEDGER_JOBS, ledger_key_text (command->job_id), &job))
        return application_no_job (self, command->job_id);
    if (!job_phase_ended ((job_phase_t)job.phase)) {
        job.model_wanted = self->index;
        application_put_job (self, &job);
    }
    (void)snprintf (self->value, LEDGER_VALUE_MAX, "%" PRIu64, self->index);
    return 0;
}

int apply_hold_model (application_t *self, const void *body)
{
    const hold_model_t *command = body;
    const int64_t clock_ms = application_clock (self, command->clock_ms);
    job_models_t row;
    if (!get_row (self, command->job_id, &row))
        return 0;
    for (size_t i = 0; i < row.models.count; i++)
        if (record_key_equal (&row.models.items[i].bundle, &command->bundle))
            row.models.items[i].held_clock_ms = clock_ms + MODEL_HOLD_MS;
    put_row (self, &row);
    return 0;
}

/*  Returns what it has dropped, for the event, or NULL. A model that has become the newest stays. */
static const char *drop_earlier (application_t *self, job_models_t *row, const record_key_t *bundle)
{
    for (size_t i = 0; i + 1 < row->models.count; i++) {
        const uint64_t progress = row->models.items[i].progress;
        if (!record_key_equal (&row->models.items[i].bundle, bundle))
            continue;
        job_models_drop (row, i, &self->scratch);
        return arena_printf (&self->scratch, "its model at progress %" PRIu64 " was", progress);
    }
    return NULL;
}

static const char *drop_rest (application_t *self, job_models_t *row)
{
    if (!row->ended_clock_ms)
        return NULL;
    for (size_t i = row->models.count; i > 0; i--)
        job_models_drop (row, 0, &self->scratch);
    row->emptied = true;
    return "its models and checkpoints were";
}

int apply_drop_models (application_t *self, const void *body)
{
    const drop_models_t *command = body;
    const char *why =
        arena_printf (&self->arena, "dropped on %s, %s", kept_format_time (command->time_ms, &self->arena),
                      command->expired ? "after files.keep of the masters"
                                       : "because the masters needed the room for other jobs or "
                                         "newer checkpoints (files.checkpoints)");
    for (size_t i = 0; i < command->drops.count; i++) {
        const model_drop_t *drop = &command->drops.items[i];
        job_models_t row;
        arena_reset (&self->scratch);
        if (!get_row (self, drop->job_id, &row) || row.emptied)
            continue;
        const char *what = record_key_is_zero (&drop->bundle)
                               ? drop_rest (self, &row)
                               : drop_earlier (self, &row, &drop->bundle);
        if (!what)
            continue;
        row.why_dropped = why;
        put_row (self, &row);
        if (command->expired)
            continue;
        application_add_event (self, EVENT_JOB, drop->job_id, -1, "models_dropped",
                               arena_printf (&self->scratch, "%s %s", what, why));
        application_put_number (self, ledger_key_text (LEDGER_LAST_PURGE), self->index);
    }
    return 0;
}
