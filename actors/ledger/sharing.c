/*  sharing - settings of users, their quotas, and the preemption of whole jobs

    A job is preempted in three steps:

    1. All its ranks are `leaving`, as on a drained worker. It is recovering, and gets no workers.
    2. When the last one has stopped, it is queued. Its aggregators stay, with their state: they claim no
       resources. They leave a drained worker as soon as another copy is ready. A job with one copy of
       each gets second copies for that.
    3. It is placed as a whole, within its owner's quota. */
#include "actors/ledger/sharing.h"

#include "actors/ledger/job_rules.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/resize.h"
#include "runtime/array.h"
#include "actors/protocol/rules/sizing.h"
#include "runtime/planted.h"

#include <stdio.h>

/*  ---- users ----------------------------------------------------------------------------- */

static user_t get_user (application_t *self, const char *name)
{
    user_t user;
    return application_get (self, LEDGER_USERS, ledger_key_text (name), &user)
               ? user
               : (user_t){.name = name, .limits = user_limits_unset};
}

static void put_user (application_t *self, const user_t *user)
{
    if (record_equal (&user_record, user,
                      &(user_t){.name = user->name, .limits = user_limits_unset}))
        application_erase (self, LEDGER_USERS, ledger_key_text (user->name));
    else
        application_put (self, LEDGER_USERS, ledger_key_text (user->name), &user_record, user);
}

static bool is_counting (application_t *self)
{
    return application_number (self, ledger_key_text (LEDGER_USERS_COUNTED)) != 0;
}

static void count_job (application_t *self, job_state_t *state)
{
    job_t *job = &state->job;
    const size_t ranks = user_count_ranks (job, state->tasks, state->task_count);
    const uint64_t extra_gpus = job_count_extra_gpus (&job->spec, state->tasks, state->task_count);
    if (ranks == job->counted_ranks && extra_gpus == job->counted_extra_gpus)
        return;
    user_t user = get_user (self, user_name (job->owner));
    user_amount_add (&user.used, &job->spec.resources,
                     (int64_t)ranks - (int64_t)job->counted_ranks);
    user.used.gpus += (double)extra_gpus - (double)job->counted_extra_gpus;
    job->counted_ranks = ranks;
    job->counted_extra_gpus = extra_gpus;
    put_user (self, &user);
}

typedef struct {
    char text[64];
} job_id_t;
typedef ARRAY (job_id_t) job_ids_t;

static void note_started (void *context, const job_t *job, size_t ranks, uint64_t extra_gpus)
{
    (void)extra_gpus;
    if (ranks)
        snprintf (array_add ((job_ids_t *)context)->text, sizeof (job_id_t), "%s", job->id);
}

/*  Masters of older releases count nothing, so counting begins with the first setting. */
static void begin_counting (application_t *self)
{
    job_ids_t ids = {0};
    job_state_t state;
    self->fatal |= user_visit_jobs (self->txn, note_started, &ids, self->error) != 0;
    for (size_t i = 0; i < ids.count && application_load (self, ids.items[i].text, &state); i++) {
        count_job (self, &state);
        application_put_job (self, &state.job);
    }
    array_free (&ids);
    application_put_number (self, ledger_key_text (LEDGER_USERS_COUNTED), 1);
}

int apply_set_user (application_t *self, const void *body)
{
    const set_user_t *command = body;
    if (user_limits_check (&command->limits, self->error))
        return -1;
    if (!is_counting (self))
        begin_counting (self);
    user_t user = get_user (self, command->name);
    user.limits =
        user_limits_merge (command->limits, command->clear ? &user_limits_unset : &user.limits);
    put_user (self, &user);
    return 0;
}

int sharing_check_job (application_t *self, const char *owner, const job_spec_t *spec)
{
    if (!user_check_job (self->txn, owner, spec, self->error))
        return 0;
    self->fatal |= self->error->code != NEXUS_DENIED;
    return -1;
}

/*  ---- placement ------------------------------------------------------------------------- */

/*  Returns how many ranks the job needs to run. */
static size_t count_needed (const job_state_t *state)
{
    size_t waiting = 0;
    if (job_is_elastic (&state->job))
        return gang_count (&state->job, state->tasks, state->task_count).missing;
    if (resize_is_open (&state->job, state->tasks, state->task_count))
        return (size_t)state->job.spec.gang.min;
    for (size_t i = 0; i < state->task_count; i++)
        waiting += state->tasks[i].phase == TASK_WAITING || state->tasks[i].lost;
    return waiting;
}

/*  Returns true if the quota allows the ranks of a plan. A job that has started may always replace some. */
static bool allows_ranks (const user_limits_t *limits, const user_t *user, const job_state_t *state,
                          size_t ranks)
{
    const job_t *job = &state->job;
    if (job->phase != JOB_QUEUED && ranks <= count_needed (state))
        return true;
    for (size_t i = 0; i < state->task_count; i++)
        ranks += task_is_placed (&state->tasks[i]);
    const size_t more = ranks > job->counted_ranks ? ranks - (size_t)job->counted_ranks : 0;
    return user_count_fitting (limits, &user->used, &job->spec.resources, more) == more;
}

/*  Returns true if the quota allows what a plan gives its ranks above resources.gpus. */
static bool allows_extra_gpus (const user_limits_t *limits, const user_t *user,
                               const job_state_t *state, const place_job_t *plan)
{
    const job_spec_t *spec = &state->job.spec;
    double used = user->used.gpus - (double)(state->job.counted_ranks * spec->resources.gpus);
    bool has_extra = false;
    for (size_t i = 0; i < state->task_count; i++)
        used += task_is_placed (&state->tasks[i]) ? (double)spec->resources.gpus : 0;
    for (size_t i = 0; i < plan->tasks.count; i++) {
        const place_t *place = &plan->tasks.items[i];
        const task_t *task = &state->tasks[place->number];
        has_extra |= place->gpus > spec->resources.gpus;
        used += (double)job_rank_resources (spec, place->gpus).gpus;
        used -= task_is_placed (task) ? (double)task_resources (spec, task).gpus : 0;
    }
    return !has_extra || limits->gpus < 0 || used <= (double)limits->gpus;
}

static int check_quota (application_t *self, const job_state_t *state, const place_job_t *plan)
{
    const job_t *job = &state->job;
    user_limits_t limits;
    if (user_read_limits (self->txn, job->owner, &limits, self->error)) {
        self->fatal = true;
        return -1;
    }
    const user_t user = get_user (self, user_name (job->owner));
    if ((allows_ranks (&limits, &user, state, plan->tasks.count) &&
         allows_extra_gpus (&limits, &user, state, plan)) ||
        PLANTED (TRUST_THE_PLAN))
        return 0;
    return nexus_error_set (self->error, NEXUS_CONFLICT,
                            "the plan for %s is out of date: it exceeds the quota of user %s",
                            job->id, user.name);
}

int sharing_check_plan (application_t *self, const job_state_t *state, const place_job_t *plan)
{
    const job_t *job = &state->job;
    if (!plan->tasks.count)
        return 0;
    if (job_is_preempted (job) &&
        (job_is_yielding (job) || plan->tasks.count < count_needed (state)))
        return nexus_error_set (self->error, NEXUS_CONFLICT,
                                "the plan for %s is out of date: the job was preempted", job->id);
    return is_counting (self) ? check_quota (self, state, plan) : 0;
}

void sharing_note_start (application_t *self, job_t *job, const place_job_t *plan)
{
    /*  Older masters do not store the wait. */
    if (!job->spec.preemptible && !job_is_preempted (job) &&
        !application_has_version (self, CLUSTER_VERSION_0_2))
        return;
    if (job->phase != JOB_QUEUED || !plan->tasks.count)
        return;
    const int64_t clock_ms = application_clock (self, plan->clock_ms);
    const uint64_t waited_ms =
        job->waiting_clock_ms ? (uint64_t)(clock_ms - job->waiting_clock_ms) : 0;
    job->waited_ms += waited_ms;
    if (job_is_preempted (job) && !PLANTED (CHARGE_THE_WAIT))
        job->preempted_ms += waited_ms;
    job->yields_to = "";
}

/*  ---- preemption ------------------------------------------------------------------------ */

void sharing_stop_ranks (application_t *self, job_state_t *state, const char *yields_to,
                         const char *why)
{
    application_restart_together (self, state, 0);
    state->job.yields_to = yields_to;
    for (task_t *task = state->tasks; task < state->tasks + state->task_count; task++) {
        if (!task_is_placed (task))
            continue;
        task->leaving = true;
        task->yields_to = yields_to;
        task->reason = why;
        task->failures += PLANTED (PREEMPTION_COSTS);
        if (task->lost)
            application_end_run (self, state, task, TASK_WAITING, why);
        application_put_task (self, task);
    }
    state->job.epoch++;
}

static void explain_preemption (application_t *self, job_t *job, const char *next)
{
    const uint64_t parts = job->spec.aggregation.shards;
    const char *message =
        sizing_restarts (job)
            ? arena_printf (
                  &self->arena,
                  "it starts again with room for its %s parameters: %u aggregator%s of %s",
                  sizing_describe_model (&job->model).text, (unsigned)parts, parts == 1 ? "" : "s",
                  figure_bytes (job->shard_memory).text)
            : arena_printf (&self->arena, "preempted for job %s, which has a higher priority; %s",
                            job->yields_to, next);
    if (message)
        application_explain (self, job, sizing_restarts (job) ? REASON_RESIZING : "Preempted",
                             message);
}

static bool is_safe_copy (application_t *self, const shard_t *shard)
{
    worker_t worker;
    return shard->phase == SHARD_READY && !shard->leaving &&
           application_get (self, LEDGER_WORKERS, ledger_key_node (&shard->worker), &worker) &&
           !worker_is_silent (&worker);
}

/*  Returns true if the job has one copy of each aggregator, one of them is on a drained worker, and
    all can get a second one. */
static bool needs_second_copies (application_t *self, const job_state_t *state)
{
    bool is_drained = false;
    if (state->shard_count != state->job.spec.aggregation.shards ||
        2 * state->shard_count > JOB_SHARDS_MAX)
        return false;
    for (size_t i = 0; i < state->shard_count; i++) {
        worker_t worker;
        /*  Aggregators of older releases ignore a view of their group with more shards. */
        if (state->shards[i].phase != SHARD_READY ||
            !application_get (self, LEDGER_WORKERS, ledger_key_node (&state->shards[i].worker),
                              &worker) ||
            !(worker.features & WORKER_FEATURE_MERGE))
            return false;
        is_drained |= worker.drain_wait.active;
    }
    return is_drained;
}

/*  State moves only from one copy to the other. The scheduler finds workers for the new copies. */
static void add_second_copies (application_t *self, job_state_t *state)
{
    const size_t parts = state->shard_count;
    shard_t *shards = arena_alloc (&self->scratch, (2 * parts + 1) * sizeof (shard_t));
    if (!shards)
        return;
    for (size_t i = 0; i < parts; i++) {
        shard_t *copy = &shards[parts + i];
        shards[i] = state->shards[i];
        record_init (&shard_record, copy);
        copy->job_id = state->job.id;
        copy->index = parts + i;
        application_put_shard (self, copy);
    }
    state->shards = shards;
    state->shard_count = 2 * parts;
    state->job.spec.aggregation.replicas = 2;
    state->job.epoch++;
    application_add_event (self, EVENT_JOB, state->job.id, -1, "queued",
                           "has aggregation.replicas: 2 from now on, so that its aggregators can "
                           "leave a drained worker");
}

/*  A queued job does not finish, so a drain does not wait for aggregators that have another copy. */
static void leave_drained_workers (application_t *self, job_state_t *state)
{
    if (needs_second_copies (self, state))
        add_second_copies (self, state);
    for (size_t i = 0; i < state->shard_count; i++) {
        const size_t other = job_other_copy (&state->job.spec.aggregation, state->shard_count, i);
        shard_t *shard = &state->shards[i];
        worker_t worker;
        if (shard->phase == SHARD_WAITING || other == state->shard_count ||
            !application_get (self, LEDGER_WORKERS, ledger_key_node (&shard->worker), &worker) ||
            !worker.drain_wait.active || !is_safe_copy (self, &state->shards[other]))
            continue;
        application_free_shard (self, shard);
        state->job.epoch++;
    }
}

void sharing_update (application_t *self, job_state_t *state)
{
    job_t *job = &state->job;
    if (job_is_yielding (job))
        explain_preemption (self, job, "its ranks stop, and then it returns to the queue");
    else if (job_is_preempted (job) && job->phase != JOB_QUEUED)
        job->yields_to = ""; /* it is stopped, or has succeeded before the signal */
    else if (job_is_preempted (job) && self->phase_before != JOB_QUEUED) {
        explain_preemption (self, job, "it continues from its checkpoints when there is room");
        job->waiting_clock_ms = application_clock (self, 0);
    }
    if (job_is_preempted (job) && job->phase == JOB_QUEUED)
        leave_drained_workers (self, state);
    if (is_counting (self))
        count_job (self, state);
}
