/*  application - what the commands share while they are applied */
#include "actors/ledger/application.h"

#include "actors/ledger/apply_models.h"
#include "actors/ledger/apply_sites.h"
#include "actors/ledger/chains.h"
#include "actors/ledger/sharing.h"
#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/job_phase.h"
#include "actors/protocol/tables/ledger_check.h"
#include "actors/protocol/rules/preparation.h"

#include <assert.h>
#include <string.h>

enum { RUNS_MAX = 64 /* kept for each rank */ };

/*  ---- records ------------------------------------------------------------- */

bool application_get (application_t *self, ledger_table_t table, ledger_key_t key, void *value)
{
    if (self->fatal)
        return false;
    int found = ledger_get (self->txn, table, key, &self->scratch, value, self->error);
    self->fatal = found < 0;
    return found > 0;
}

bool application_has (application_t *self, ledger_table_t table, ledger_key_t key)
{
    slice_t value;
    return key.size > 0 && tables_get (self->txn, table, ledger_slice (&key), &value);
}

void application_put_bytes (application_t *self, ledger_table_t table, ledger_key_t key,
                            slice_t value)
{
    if (!self->fatal && tables_put (self->txn, table, ledger_slice (&key), value, self->error))
        self->fatal = true;
    *self->changed |= UINT64_C (1) << table;
}

void application_put (application_t *self, ledger_table_t table, ledger_key_t key,
                      const record_t *record, const void *value)
{
    buffer_t bytes = {0};
    record_encode (record, value, &bytes);
    application_put_bytes (self, table, key, (slice_t){bytes.data, bytes.size});
    buffer_free (&bytes);
}

void application_erase (application_t *self, ledger_table_t table, ledger_key_t key)
{
    if (!self->fatal)
        tables_delete (self->txn, table, ledger_slice (&key));
    *self->changed |= UINT64_C (1) << table;
}

uint64_t application_number (application_t *self, ledger_key_t key)
{
    slice_t found;
    return tables_get (self->txn, LEDGER_META, ledger_slice (&key), &found)
               ? ledger_read_number (found)
               : 0;
}

static void put_number (application_t *self, ledger_table_t table, ledger_key_t key,
                        uint64_t number)
{
    if (!self->fatal && ledger_put_number (self->txn, table, key, number, self->error))
        self->fatal = true;
    *self->changed |= UINT64_C (1) << table;
}

void application_put_number (application_t *self, ledger_key_t key, uint64_t number)
{
    put_number (self, LEDGER_META, key, number);
}

bool application_has_version (application_t *self, uint64_t version)
{
    return application_number (self, ledger_key_text (LEDGER_CLUSTER_VERSION)) >= version;
}

int64_t application_clock (application_t *self, int64_t clock_ms)
{
    ledger_key_t key = ledger_key_text (LEDGER_CLOCK);
    int64_t known_ms = (int64_t)application_number (self, key);
    if (clock_ms <= known_ms)
        return known_ms;
    application_put_number (self, key, (uint64_t)clock_ms);
    return clock_ms;
}

int apply_advance_clock (application_t *self, const void *body)
{
    application_clock (self, ((const advance_clock_t *)body)->clock_ms);
    return 0;
}

const char *application_clip (application_t *self, const char *text, size_t max)
{
    size_t size = strlen (text);
    if (size <= max)
        return text;
    /*  A byte 10xxxxxx continues a character (RFC 3629). */
    for (size = max; size && ((uint8_t)text[size] & 0xc0) == 0x80;)
        size--;
    return arena_strndup (&self->arena, text, size);
}

/*  ---- a job, its ranks, its aggregators ------------------------------------- */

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
        put_number (self, LEDGER_ACTIVE, key, self->index);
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

void application_explain (application_t *self, job_t *job, const char *reason, const char *message)
{
    job->reason = reason;
    job->message = application_clip (self, message, 500);
}

void application_place_task (application_t *self, const job_state_t *state, task_t *task,
                             const worker_t *worker, uint64_t gpus)
{
    const job_t *job = &state->job;
    const resources_t need = job_rank_resources (&job->spec, gpus);
    if (job_is_elastic (job))
        task->local_rank = gang_find_local_rank (state->tasks, state->task_count, &worker->key);
    if (job_restarts_together (job))
        task->attempt = job->restarts;
    else {
        task->attempt += task->runs.count > 0;
        if (!task_is_moving (task)) /* a move does not shorten the back-off */
            task->not_before_ms = 0;
    }
    if (task->runs.count &&
        !record_key_equal (&task->runs.items[task->runs.count - 1].worker, &worker->key))
        task->strikes = 0;
    task->worker = worker->key;
    task->phase = TASK_ASSIGNED;
    task->vacant = false;
    task->running_clock_ms = 0;
    /*  After a late report, the next attempt can be on a worker that is lost. */
    task->lost = worker->state == WORKER_LOST;
    size_t keep = task->runs.count < RUNS_MAX ? task->runs.count : RUNS_MAX - 1;
    task_run_t *runs = arena_alloc (&self->scratch, (keep + 1) * sizeof (*runs));
    if (!runs)
        return;
    if (keep)
        memcpy (runs, task->runs.items + task->runs.count - keep, keep * sizeof (*runs));
    runs[keep] = (task_run_t){.attempt = task->attempt,
                              .worker = worker->key,
                              .worker_name = worker->name,
                              .gpus = job_has_gpu_range (&job->spec) ? need.gpus : 0};
    runs[keep].awaits_sizing = job->spec.aggregation.shards &&
                               worker->features & WORKER_FEATURE_SIZING &&
                               application_has_version (self, CLUSTER_VERSION_0_3);
    task->runs.items = runs;
    task->runs.count = keep + 1;
    application_choose_gpus (self, worker, &job->spec, need.gpus, &task->gpus);
    rank_claim_t claim = {
        .cpu = need.cpu, .memory = need.memory, .gpus = need.gpus, .devices = task->gpus};
    application_put (self, LEDGER_PLACEMENTS,
                     ledger_key_placement (&task->worker, task->job_id, false, task->rank),
                     &rank_claim_record, &claim);
}

void application_place_again (application_t *self, const job_state_t *state, task_t *task,
                              const record_key_t *key, uint64_t gpus)
{
    worker_t worker;
    record_ints_t devices;
    if (application_get (self, LEDGER_WORKERS, ledger_key_node (key), &worker) &&
        application_admits (self, &worker, &state->job) &&
        constraints_accept_worker (&state->job.spec, &worker) &&
        application_choose_gpus (self, &worker, &state->job.spec, gpus, &devices))
        application_place_task (self, state, task, &worker, gpus);
}

void application_end_run (application_t *self, const job_state_t *state, task_t *task,
                          task_phase_t phase, const char *ending)
{
    const bool is_elastic = job_is_elastic (&state->job), has_joined = task->phase == TASK_RUNNING;
    const char *name = record_choice_name (&task_phase_choices, (int)phase);
    const char *why = strcmp (ending, name) == 0 ? "" : ending;
    assert (task_is_placed (task));
    application_erase (self, LEDGER_PLACEMENTS,
                       ledger_key_placement (&task->worker, task->job_id, false, task->rank));
    if (task->runs.count)
        task->runs.items[task->runs.count - 1].ending = application_clip (self, ending, 200);
    task->phase = (int)phase;
    task->key = (record_key_t){{0}};
    task->gpus = (record_ints_t){NULL, 0};
    if (task->finishing && task->lost) /* the time for its worker to return */
        task->not_before_ms = 0;
    task->lost = task->leaving = task->finishing = task->preparing = task->prepared = false;
    task->yields_to = "";
    task->idle_since_ms = 0;
    task->blocked = false;
    task->standstill = (standstill_t){.place = "", .stack = ""};
    task->vacant = is_elastic && (phase == TASK_WAITING || phase == TASK_FAILED);
    if (phase == TASK_WAITING)
        task->worker = (record_key_t){{0}};
    if (phase == TASK_FAILED && is_elastic)
        why = arena_printf (&self->arena, "%s; it has no restart left", ending);
    if (!is_elastic && *why && task->runs.count &&
        strncmp (why, "worker ", strlen ("worker ")) != 0 &&
        application_has_version (self, CLUSTER_VERSION_0_3))
        why = arena_printf (&self->arena, "worker %s: %s",
                            task->runs.items[task->runs.count - 1].worker_name, why);
    if (is_elastic && why)
        application_note_member (self, state, task, has_joined && task->vacant ? "left" : name,
                                 why);
    else
        application_add_event (self, EVENT_RANK, task->job_id, (int64_t)task->rank, name, why);
}

void application_place_shard (application_t *self, shard_t *shard, const record_key_t *worker)
{
    shard->worker = *worker;
    shard->phase = SHARD_ASSIGNED;
    shard->lost = shard->leaving = false;
    shard->last_worker = *worker;
    shard->generation++;
    application_put_bytes (self, LEDGER_PLACEMENTS,
                           ledger_key_placement (worker, shard->job_id, true, shard->index),
                           (slice_t){"", 0});
    application_put_shard (self, shard);
}

void application_free_shard (application_t *self, shard_t *shard)
{
    if (shard->phase == SHARD_WAITING)
        return;
    application_erase (self, LEDGER_PLACEMENTS,
                       ledger_key_placement (&shard->worker, shard->job_id, true, shard->index));
    shard->phase = SHARD_WAITING;
    shard->lost = shard->leaving = false;
    shard->worker = (record_key_t){{0}};
    application_put_shard (self, shard);
}

/*  ---- a job's phase follows from its ranks ----------------------------------- */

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

void application_note_job (application_t *self, const job_t *job)
{
    bool names_reason = (job_is_stalled (job) && !strcmp (job->reason, job->stall.reason)) ||
                        !strcmp (job->reason, REASON_NO_PROGRESS);
    application_add_event (
        self, EVENT_JOB, job->id, -1, record_choice_name (&job_phase_choices, job->phase),
        names_reason ? arena_printf (&self->arena, "%s: %s", job->reason, job->message)
                     : job->message);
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
        chains_note_end (self, job);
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
