/*  apply_jobs - commands that submit, end and place jobs */
#include "actors/ledger/apply_models.h"
#include "actors/ledger/chains.h"
#include "actors/ledger/commands.h"
#include "actors/ledger/job_rules.h"
#include "actors/ledger/phases.h"
#include "actors/ledger/resize.h"
#include "actors/ledger/sharing.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/rules/job_check.h"
#include "actors/protocol/rules/job_phase.h"
#include "actors/protocol/rules/upgrade.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/*  Returns the tag in the ID of a new job; 0: none.

    After a restore the job numbers since the backup are given again, and workers still have the
    files and logs of those jobs. A tag keeps the IDs apart. It cannot come from the backup, which may
    be restored twice, or from nexus restore, which runs on each master alone. So it is the time of
    the first submission, which all masters read in the same command. */
static uint64_t choose_tag (application_t *self, const submit_job_t *command)
{
    uint64_t tag = application_number (self, ledger_key_text (LEDGER_JOB_TAG));
    if (tag != LEDGER_JOB_TAG_WANTED)
        return tag;
    return (uint64_t)command->time_ms % (LEDGER_JOB_TAG_WANTED - 1) + 1;
}

/*  Returns NAME-NUMBER or NAME-TAG-NUMBER. A tag has no vowels, so it spells no word. */
static const char *make_id (arena_t *arena, const char *name, uint64_t tag, uint64_t number)
{
    static const char letters[] = "bcdfghjkmnpqrstvwxz23456789";
    char text[] = "-.....";
    if (!tag)
        return arena_printf (arena, "%s-%" PRIu64, name, number);
    for (size_t i = 1; text[i]; i++, tag /= sizeof (letters) - 1)
        text[i] = letters[tag % (sizeof (letters) - 1)];
    return arena_printf (arena, "%s%s-%" PRIu64, name, text, number);
}

int apply_submit_job (application_t *self, const void *body)
{
    const submit_job_t *command = body;
    record_faults_t faults = {.count = 0};
    if (job_spec_check (&command->spec, &self->arena, &faults))
        return nexus_error_set (self->error, NEXUS_INVALID, "%s",
                                record_faults_text (&faults, "job", &self->arena));
    if (sharing_check_job (self, command->owner, &command->spec) ||
        application_check_secrets (self, command->owner, &command->spec.secrets))
        return -1;
    resume_plan_t plan = {.origin.progress = -1};
    nexus_error_t error;
    if (job_is_resumed (&command->spec) &&
        job_resume_plan (self->txn, &command->spec, &self->arena, &plan, &error)) {
        self->fatal = error.code != NEXUS_CONFLICT && error.code != NEXUS_NOT_FOUND;
        return nexus_error_set (self->error, error.code, "%s", error.text);
    }
    uint64_t number = application_number (self, ledger_key_text (LEDGER_JOB_COUNT)) + 1;
    uint64_t tag = choose_tag (self, command);
    job_t job;
    record_init (&job_record, &job);
    job.spec = command->spec;
    if (!application_has_version (self, CLUSTER_VERSION_0_5)) /* an older master drops these fields */
        job.spec.aggregation.int2 = job.spec.diloco_options.int2 = false;
    job.id = make_id (&self->arena, command->spec.name, tag, number);
    job.number = number;
    job.submitted_ms = command->time_ms;
    job.owner = command->owner;
    job.keeps_models = application_has_version (self, CLUSTER_VERSION_0_4);
    job.origin = plan.origin;
    const uint64_t count = job.id ? chains_submit (self, &job, command->clock_ms) : 0;
    if (!count)
        return -1;
    models_note_start (self, job.id, &plan);
    application_put_number (self, ledger_key_text (LEDGER_JOB_COUNT), number + count - 1);
    if (tag)
        application_put_number (self, ledger_key_text (LEDGER_JOB_TAG), tag);
    return 0;
}

int apply_end_job (application_t *self, const void *body)
{
    const end_job_t *command = body;
    job_state_t state;
    if (job_array_is_id (command->job_id))
        return chains_stop_array (self, command);
    if (!application_load (self, command->job_id, &state))
        return application_no_job (self, command->job_id);
    bool may_succeed = job_is_elastic (&state.job) && state.tasks[0].phase == TASK_SUCCEEDED;
    if (command->ending != JOB_CANCELLED && command->ending != JOB_FAILED &&
        command->ending != JOB_TIMED_OUT && !(command->ending == JOB_SUCCEEDED && may_succeed))
        return nexus_error_set (self->error, NEXUS_INVALID, "a job can't be made to end as \"%s\"",
                                record_choice_name (&job_phase_choices, command->ending));
    if (job_phase_ended ((job_phase_t)state.job.phase))
        return nexus_error_set (self->error, NEXUS_CONFLICT, "job %s has ended already (%s)",
                                command->job_id,
                                record_choice_name (&job_phase_choices, state.job.phase));
    if (state.job.phase == JOB_STOPPING)
        return 0;
    application_stop (self, &state, (job_phase_t)command->ending, command->reason,
                      command->message);
    application_update_phase (self, &state, command->time_ms);
    return 0;
}

int apply_explain_job (application_t *self, const void *body)
{
    const explain_job_t *command = body;
    job_t job;
    if (!application_get (self, LEDGER_JOBS, ledger_key_text (command->job_id), &job))
        return application_no_job (self, command->job_id);
    if (job.blocked || (job.phase != JOB_QUEUED && job.phase != JOB_RECOVERING))
        return 0;
    application_explain (self, &job, command->reason, command->message);
    if (!job.waiting_clock_ms)
        job.waiting_clock_ms = application_clock (self, command->clock_ms);
    application_put_job (self, &job);
    return 0;
}

int apply_set_stall (application_t *self, const void *body)
{
    const set_stall_t *command = body;
    job_state_t state;
    if (!application_load (self, command->job_id, &state))
        return application_no_job (self, command->job_id);
    job_t *job = &state.job;
    if (!job->epoch || job->phase == JOB_STOPPING || job_phase_ended ((job_phase_t)job->phase) ||
        record_equal (&job_stall_record, &job->stall, &command->stall))
        return 0;
    bool has_new_reason =
        job->phase == JOB_RECOVERING && strcmp (job->reason, command->stall.reason) != 0;
    job->stall = command->stall;
    if (!job_is_stalled (job) && !job_count_waiting (&state)) {
        application_explain (self, job, "Reconnected", "the job no longer waits for the network");
        job->phase = (int)job_find_phase (&state); /* so that this reason stays */
    }
    application_update_phase (self, &state, command->time_ms);
    if (has_new_reason && job_is_stalled (job) && !job_count_waiting (&state))
        application_note_job (self, job);
    return 0;
}

/*  ---- placement ---------------------------------------------------------------- */

static int stale (application_t *self, const char *job_id, const char *why)
{
    return nexus_error_set (self->error, NEXUS_CONFLICT, "the plan for %s is out of date: %s",
                            job_id, why);
}

/*  Checks that every place names a rank (or a shard) that waits or may be replaced, and none
    twice. */
static int check_waiting (application_t *self, const job_state_t *state, const place_t *places,
                          size_t count, bool is_shard)
{
    size_t known = is_shard ? state->shard_count : state->task_count;
    bool *named = arena_alloc (&self->scratch, known + 1);
    bool replace = state->job.spec.restart.replace_lost;
    for (size_t i = 0; named && i < count; i++) {
        uint64_t n = places[i].number;
        bool waits = n < known && (is_shard ? state->shards[n].phase == SHARD_WAITING ||
                                                  (replace && state->shards[n].lost)
                                            : state->tasks[n].phase == TASK_WAITING ||
                                                  (replace && state->tasks[n].lost));
        if (!waits || named[n])
            return stale (self, state->job.id,
                          is_shard ? "a shard of it does not wait for a worker"
                                   : "a rank of it does not wait for a worker");
        named[n] = true;
    }
    return 0;
}

/*  Returns true if the plan contains a copy of every part of the parameters. */
static bool has_all_parts (application_t *self, const job_state_t *state, const place_job_t *plan)
{
    size_t parts = (size_t)state->job.spec.aggregation.shards, found = 0;
    bool *has = arena_alloc (&self->scratch, parts + 1);
    for (size_t i = 0; has && i < plan->shards.count; i++) {
        size_t part = (size_t)plan->shards.items[i].number % parts;
        found += !has[part];
        has[part] = true;
    }
    return found == parts;
}

/*  Checks a placement that decides the size of the job: it needs an aggregator for each
    part of the parameters, and the ranks from 0 on without a gap, at least gang.min of them. */
static int check_gang (application_t *self, const job_state_t *state, const place_job_t *plan,
                       bool is_open)
{
    if (!plan->tasks.count && !plan->shards.count)
        return stale (self, state->job.id, "it places nothing");
    if (state->job.epoch && !is_open)
        return 0;
    for (size_t i = 0; i < plan->tasks.count; i++)
        if (plan->tasks.items[i].number >= plan->tasks.count)
            return stale (self, state->job.id, "its ranks have a gap");
    if (plan->tasks.count < state->job.spec.gang.min || !has_all_parts (self, state, plan))
        return stale (self, state->job.id, "it does not place the whole gang");
    return 0;
}

/*  Checks that an elastic job still wants these ranks. A rank that succeeds does not change the epoch. */
static int check_wanted (application_t *self, const job_state_t *state, const place_job_t *plan)
{
    const gang_counts_t counts = gang_count (&state->job, state->tasks, state->task_count);
    for (size_t i = 0; job_is_elastic (&state->job) && i < plan->tasks.count; i++)
        if (!gang_may_place (&counts, plan->tasks.items[i].number))
            return stale (self, state->job.id, "a rank of it has succeeded");
    return 0;
}

/*  Returns true if count times need fits into the free capacity, without overflow. */
static bool fits (uint64_t used, uint64_t need, uint64_t count, uint64_t capacity)
{
    return !need || (used <= capacity && need <= (capacity - used) / count);
}

/*  Checks that the worker has free resources for count more ranks of the job, with so many GPUs in all. */
static int check_worker (application_t *self, const job_t *job, const record_key_t *key,
                         uint64_t count, uint64_t gpus)
{
    worker_t worker;
    if (!application_get (self, LEDGER_WORKERS, ledger_key_node (key), &worker) ||
        worker.state != WORKER_ACTIVE)
        return self->fatal ? -1 : stale (self, job->id, "a worker of it is not active");
    resources_t used;
    if (ledger_sum_claims (self->txn, key, &used, self->error)) {
        self->fatal = true;
        return -1;
    }
    const resources_t *need = &job->spec.resources;
    if (used.cpu + need->cpu * (double)count > worker.resources.cpu + 1e-9 ||
        !fits (used.memory, need->memory, count, worker.resources.memory) ||
        !fits (used.gpus, gpus, 1, worker.resources.gpus))
        return nexus_error_set (self->error, NEXUS_CONFLICT,
                                "worker %s has no room for %" PRIu64 " rank(s) of %s", worker.name,
                                count, job->id);
    record_ints_t devices;
    if (!application_admits (self, &worker, job) ||
        !constraints_accept_worker (&job->spec, &worker) ||
        (constraints_name_gpus (&job->spec.constraints) &&
         !application_choose_gpus (self, &worker, &job->spec, gpus, &devices)))
        return stale (self, job->id, "a worker of it does not meet its constraints");
    return 0;
}

static int worker_command (const void *a, const void *b)
{
    return memcmp (&((const place_t *)a)->worker, &((const place_t *)b)->worker,
                   sizeof (record_key_t));
}

/*  Checks that the copies of a part get different workers, and that a shard goes without a worker
    only if the other copy has one. */
static int check_copies (application_t *self, const job_state_t *state, const place_job_t *plan)
{
    static const record_key_t none = {{0}};
    size_t count = state->shard_count;
    const record_key_t **workers = arena_alloc (&self->scratch, (count + 1) * sizeof (*workers));
    if (!workers)
        return -1;
    for (size_t i = 0; i < count; i++)
        workers[i] = &state->shards[i].worker;
    for (size_t i = 0; i < plan->shards.count; i++)
        workers[plan->shards.items[i].number] = &plan->shards.items[i].worker;
    for (size_t i = 0; i < plan->shards.count; i++) {
        size_t number = (size_t)plan->shards.items[i].number;
        size_t other = job_other_copy (&state->job.spec.aggregation, count, number);
        if (record_key_equal (workers[number], other < count ? workers[other] : &none))
            return stale (self, state->job.id,
                          "two copies of a part of the parameters would be on one worker, or none "
                          "on any");
    }
    return 0;
}

static int check_workers (application_t *self, const job_state_t *state, const place_job_t *plan)
{
    worker_t worker;
    size_t count = plan->tasks.count;
    place_t *places = arena_alloc (&self->scratch, (count + 1) * sizeof (*places));
    if (!places)
        return -1;
    if (count) {
        memcpy (places, plan->tasks.items, count * sizeof (*places));
        qsort (places, count, sizeof (*places), worker_command);
    }
    for (size_t i = 0, end; i < count; i = end) {
        uint64_t gpus = 0;
        for (end = i; end < count && !worker_command (&places[i], &places[end]); end++) {
            if (places[end].gpus > state->job.spec.max_gpus)
                return stale (self, state->job.id, "a rank would get more than max_gpus");
            gpus += job_rank_resources (&state->job.spec, places[end].gpus).gpus;
        }
        if (check_worker (self, &state->job, &places[i].worker, end - i, gpus))
            return -1;
    }
    for (size_t i = 0; i < plan->shards.count; i++) {
        ledger_key_t key = ledger_key_node (&plan->shards.items[i].worker);
        if (record_key_is_zero (&plan->shards.items[i].worker))
            continue;
        if (!application_get (self, LEDGER_WORKERS, key, &worker) ||
            worker.state != WORKER_ACTIVE || !*worker.lane ||
            !application_admits (self, &worker, &state->job))
            return self->fatal ? -1
                               : stale (self, state->job.id,
                                        "a worker of it hosts no aggregators (any more)");
    }
    return 0;
}

static bool is_running (const job_state_t *state)
{
    for (size_t i = 0; i < state->task_count; i++)
        if (state->tasks[i].phase == TASK_RUNNING)
            return true;
    return false;
}

/*  Returns true if an aggregator has each part of the parameters. */
static bool has_parameters (const job_state_t *state)
{
    const job_spec_t *spec = &state->job.spec;
    for (size_t i = 0; i < spec->aggregation.shards; i++) {
        size_t other = job_other_copy (&spec->aggregation, state->shard_count, i);
        if (state->shards[i].phase != SHARD_READY &&
            (other == state->shard_count || state->shards[other].phase != SHARD_READY))
            return false;
    }
    return true;
}

/*  Restarts the aggregators if no rank runs and a part of the parameters has no ready copy. A new
    aggregator gets its parameters from the other copy or from running ranks. Without them they are
    lost, and those of the other aggregators are useless: all start empty, and the training starts
    again. */
static void renew_shards (application_t *self, job_state_t *state)
{
    for (size_t i = 0; i < state->shard_count; i++) {
        shard_t *shard = &state->shards[i];
        const record_key_t worker = shard->worker;
        const bool lost = shard->lost, leaving = shard->leaving;
        if (shard->phase != SHARD_READY)
            continue;
        application_free_shard (self, shard);
        if (leaving)
            continue;
        application_place_shard (self, shard, &worker);
        shard->lost = lost;
        application_put_shard (self, shard);
    }
}

/*  The ranks of 0.6.0 use only what all of these workers know. Any of them may get a rank later. */
static void note_oldest_release (application_t *self, job_t *job)
{
    worker_t *workers;
    size_t count;
    if (!job->spec.aggregation.shards || !application_has_version (self, CLUSTER_VERSION_0_5))
        return;
    if (ledger_list_workers (self->txn, &self->scratch, &workers, &count, self->error)) {
        self->fatal = true;
        return;
    }
    uint64_t oldest = UINT64_MAX;
    for (size_t i = 0; i < count; i++)
        if (!worker_is_silent (&workers[i]) && workers[i].release < oldest)
            oldest = workers[i].release;
    if (oldest != UINT64_MAX && oldest > job->oldest_release)
        job->oldest_release = oldest;
}

int apply_place_job (application_t *self, const void *body)
{
    const place_job_t *plan = body;
    job_state_t state;
    if (!application_load (self, plan->job_id, &state))
        return application_no_job (self, plan->job_id);
    job_t *job = &state.job;
    if (job->epoch != plan->epoch || job->blocked || job->phase == JOB_STOPPING ||
        job_phase_ended ((job_phase_t)job->phase))
        return stale (self, job->id, "the job has changed");
    const bool is_open = resize_open (self, &state);
    if (check_waiting (self, &state, plan->tasks.items, plan->tasks.count, false) ||
        check_waiting (self, &state, plan->shards.items, plan->shards.count, true) ||
        check_gang (self, &state, plan, is_open) || check_wanted (self, &state, plan) ||
        check_copies (self, &state, plan) || check_workers (self, &state, plan) ||
        sharing_check_plan (self, &state, plan) ||
        (!job->epoch && job_restarts_together (job) && application_lease_port (self, job)))
        return -1;

    application_add_rows (self, &state, plan->tasks.count);
    if (is_open || (!job->epoch && job_is_resizable (&job->spec)))
        resize_take_plan (self, &state, plan);
    const bool notes_release = !job->epoch && upgrade_applies (&job->spec) &&
                               application_has_version (self, CLUSTER_VERSION_0_7);
    for (size_t i = 0; i < plan->tasks.count; i++) {
        const place_t *place = &plan->tasks.items[i];
        task_t *task = &state.tasks[place->number];
        worker_t worker;
        if (!application_get (self, LEDGER_WORKERS, ledger_key_node (&place->worker), &worker))
            return -1;
        if (task->lost) {
            application_restart_together (self, &state, 0);
            application_end_run (self, &state, task, TASK_WAITING, task->reason);
        }
        application_place_task (self, &state, task, &worker, place->gpus);
        application_put_task (self, task);
        if (notes_release && (!i || worker.release < job->release))
            job->release = worker.release;
    }
    for (size_t i = 0; i < plan->shards.count; i++) {
        shard_t *shard = &state.shards[plan->shards.items[i].number];
        application_free_shard (self, shard);
        if (!record_key_is_zero (&plan->shards.items[i].worker))
            application_place_shard (self, shard, &plan->shards.items[i].worker);
    }
    if (plan->shards.count && !is_running (&state) && !has_parameters (&state))
        renew_shards (self, &state);
    if (!job->epoch && !job_is_elastic (job)) {
        /*  The job has as many ranks as were placed. */
        for (size_t i = plan->tasks.count; i < state.task_count; i++)
            application_erase (self, LEDGER_TASKS, ledger_key_number (job->id, i));
        state.task_count = plan->tasks.count;
    }
    if (!job->epoch) {
        job->started_ms = plan->time_ms;
        job->started_clock_ms = application_clock (self, plan->clock_ms);
        note_oldest_release (self, job);
    }
    sharing_note_start (self, job, plan);
    job->epoch++;
    application_update_phase (self, &state, plan->time_ms);
    return 0;
}
