/*  placement - gives workers to ranks and aggregators, and takes them away */
#include "actors/ledger/placement.h"

#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/upgrade.h"

#include <assert.h>
#include <string.h>

enum { RUNS_MAX = 64 /* kept for each rank */ };

/*  ---- the jobs of a worker -------------------------------------------------------------- */

/*  Adds the job of a row to the list. Rows are sorted by job, so it compares only with the last
    one. */
static bool note_job (void *context, slice_t key, slice_t value)
{
    placed_jobs_t *self = context;
    const char *job_id = (const char *)key.data + sizeof (record_key_t);
    (void)value;
    if (self->count && !strcmp (self->jobs[self->count - 1], job_id))
        return true;
    if (self->count == self->room) {
        size_t room = self->room ? self->room * 2 : 16;
        const char **jobs = arena_alloc (self->arena, room * sizeof (*jobs));
        if (!jobs)
            return false;
        if (self->count)
            memcpy (jobs, self->jobs, self->count * sizeof (*jobs));
        self->jobs = jobs;
        self->room = room;
    }
    self->jobs[self->count] = arena_strdup (self->arena, job_id);
    return self->jobs[self->count++] != NULL;
}

placed_jobs_t application_list_jobs (application_t *self, const record_key_t *worker,
                                     arena_t *arena)
{
    placed_jobs_t placed = {.arena = arena};
    tables_each (self->txn, LEDGER_PLACEMENTS, (slice_t){worker->bytes, sizeof (worker->bytes)},
                 (slice_t){NULL, 0}, note_job, &placed);
    return placed;
}

bool application_admits (application_t *self, const worker_t *worker, const job_t *job)
{
    placed_jobs_t placed = {.count = 0};
    job_t other;
    if (worker->protection.one_user)
        placed = application_list_jobs (self, &worker->key, &self->scratch);
    /*  They all have one owner, so the first one tells. */
    if (placed.count && placed.jobs[0] && strcmp (placed.jobs[0], job->id) != 0 &&
        application_get (self, LEDGER_JOBS, ledger_key_text (placed.jobs[0]), &other) &&
        strcmp (other.owner, job->owner) != 0)
        return false;
    return consent_is_given (worker, job);
}

/*  ---- ranks ----------------------------------------------------------------------------- */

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

/*  An elastic job can go on without the rank, so the scheduler decides when it changes its release. */
static bool has_fitting_release (application_t *self, const job_t *job, const worker_t *worker)
{
    if (job_is_elastic (job) && upgrade_is_due (job, worker->release))
        return !application_has_version (self, CLUSTER_VERSION_0_7);
    return worker->release >= job->release;
}

void application_place_again (application_t *self, const job_state_t *state, task_t *task,
                              const record_key_t *key, uint64_t gpus)
{
    worker_t worker;
    record_ints_t devices;
    if (application_get (self, LEDGER_WORKERS, ledger_key_node (key), &worker) &&
        has_fitting_release (self, &state->job, &worker) &&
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

/*  ---- aggregators ----------------------------------------------------------------------- */

void application_place_shard (application_t *self, shard_t *shard, const record_key_t *worker)
{
    shard->worker = *worker;
    shard->phase = SHARD_ASSIGNED;
    shard->lost = shard->leaving = shard->preferred = false;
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
    shard->lost = shard->leaving = shard->preferred = false;
    shard->worker = (record_key_t){{0}};
    application_put_shard (self, shard);
}
