/*  scheduler - the actor that gives jobs their workers, and workers their tasks */
#include "actors/scheduler/scheduler.h"

#include "actors/protocol/cluster_clock.h"
#include "actors/protocol/cluster_version.h"
#include "actors/scheduler/growth.h"
#include "actors/scheduler/job_secrets.h"
#include "actors/protocol/preparation.h"
#include "actors/scheduler/preview.h"
#include "actors/scheduler/queue.h"
#include "actors/scheduler/reach_table.h"
#include "actors/scheduler/scaling_watch.h"
#include "actors/scheduler/worker_sync.h"

enum {
    TICK_MS = 100,     /* back-offs, time limits and failed proposals are checked this often */
    FIGURES_MS = 1000, /* the figures in the messages of waiting jobs are updated this often */
    PLANS_MAX = 64,    /* proposals in flight */
    /*  Lag of the cluster clock while there is an elastic job: its times begin at that clock. */
    ELASTIC_LAG_MS = 5000,
    MEMORY_MAX = 1 << 30
};

typedef struct {
    tables_t *tables;
    job_secrets_t secrets;
    leadership_t leadership;
    cluster_clock_t clock;
    uint64_t clock_request; /* proposal of the clock in flight; 0: none */
    worker_sync_t workers;
    reach_table_t reach;
    scaling_watch_t scaling;

    cluster_state_t cluster; /* the ledger as it was at cluster_index */
    uint64_t cluster_index;
    int64_t read_ns;           /* when it was read */
    bool stale;                /* the ledger has changed since, or may have */
    bool planned;              /* planning has taken resources off this copy */
    bool due;                  /* all assignments and plans must be worked out again */
    reservation_t reservation; /* for the first job that waits */

    uint64_t plans[PLANS_MAX]; /* proposals in flight: the next plans need their results */
    size_t plan_count;
    uint64_t plans_index; /* log index of the last result */
    bool rejected;        /* a plan was rejected: read the ledger again at the next tick */
    int64_t figures_ns;
    /*  By the cluster clock: when to plan again, and when to work out the assignments again, if
        nothing changes before. */
    int64_t plan_ms, assign_ms;
} scheduler_t;

/*  ---- planning -------------------------------------------------------------------------- */

static void propose_plan (scheduler_t *self, context_t *ctx, const record_t *kind,
                          const void *command)
{
    self->plans[self->plan_count++] = command_propose (ctx, kind, command);
}

static void plan_at (scheduler_t *self, int64_t clock_ms)
{
    if (clock_ms < self->plan_ms)
        self->plan_ms = clock_ms;
}

/*  Returns true if the job has reached its max_runtime. */
static bool is_overdue (scheduler_t *self, const job_t *job, int64_t clock_ms)
{
    if (!job->spec.max_runtime_ms || !job->started_clock_ms || job->preparing_clock_ms ||
        job->phase == JOB_STOPPING)
        return false;
    uint64_t ran_ms = (uint64_t)preparation_net_runtime_ms (job, clock_ms);
    if (ran_ms >= job->spec.max_runtime_ms)
        return true;
    uint64_t left_ms = job->spec.max_runtime_ms - ran_ms;
    plan_at (self, left_ms < INT64_MAX / 2 ? clock_ms + (int64_t)left_ms : INT64_MAX);
    return false;
}

static void end_overdue (scheduler_t *self, context_t *ctx, int64_t clock_ms)
{
    for (size_t i = 0; i < self->cluster.job_count && self->plan_count < PLANS_MAX; i++) {
        const job_t *job = &self->cluster.jobs[i]->job;
        if (!is_overdue (self, job, clock_ms))
            continue;
        end_job_t end = {.job_id = job->id,
                         .ending = JOB_TIMED_OUT,
                         .reason = "MaxRuntime",
                         .message = "it ran for longer than its max_runtime",
                         .time_ms = context_wall_ms (ctx)};
        propose_plan (self, ctx, &end_job_record, &end);
    }
}

/*  Stops the ranks that still run some time after rank 0 of their elastic job has succeeded. */
static void end_succeeded (scheduler_t *self, context_t *ctx, int64_t clock_ms)
{
    for (size_t i = 0; i < self->cluster.job_count && self->plan_count < PLANS_MAX; i++) {
        const cluster_job_t *job = self->cluster.jobs[i];
        if (!job->counts.has_succeeded || job->job.phase == JOB_STOPPING)
            continue;
        int64_t due_ms = job->tasks[0].changed_clock_ms + GANG_ENDING_MS;
        end_job_t end = {.job_id = job->job.id,
                         .ending = JOB_SUCCEEDED,
                         .reason = "Finishing",
                         .message = "rank 0 has succeeded, and other ranks have not ended in time",
                         .time_ms = context_wall_ms (ctx)};
        if (clock_ms < due_ms)
            plan_at (self, due_ms);
        else
            propose_plan (self, ctx, &end_job_record, &end);
    }
}

static void end_without_secrets (scheduler_t *self, context_t *ctx)
{
    end_job_t end;
    for (size_t i = 0; i < self->cluster.job_count && self->plan_count < PLANS_MAX; i++)
        if (job_secrets_end (&self->secrets, self->cluster.jobs[i], &end)) {
            end.time_ms = context_wall_ms (ctx);
            propose_plan (self, ctx, &end_job_record, &end);
        }
}

/*  Adds to the copy of the ledger what only this actor knows. */
static void complete_cluster (scheduler_t *self, context_t *ctx)
{
    worker_sync_apply_gates (&self->workers, &self->cluster);
    reach_table_expire (&self->reach, &self->cluster, context_now (ctx));
    self->cluster.reach = &self->reach;
}

/*  Gives workers to the jobs that fit, in the order of the queue, and tells the others why they
    wait. Elastic jobs get what is left. */
static void plan (scheduler_t *self, context_t *ctx)
{
    int64_t clock_ms = cluster_clock_ms (&self->clock, ctx);
    bool figures = context_now (ctx) - self->figures_ns >= MS_TO_NS (FIGURES_MS);
    queue_decisions_t decisions;
    arena_t arena;
    self->plan_ms = cluster_end_graces (&self->cluster, clock_ms);
    end_overdue (self, ctx, clock_ms);
    end_succeeded (self, ctx, clock_ms);
    end_without_secrets (self, ctx);
    if (self->plan_count)
        return;
    arena_init (&arena, MEMORY_MAX, NULL, 0);
    complete_cluster (self, ctx);
    queue_plan (&self->cluster, &self->reservation, clock_ms, figures, &arena, &decisions);
    plan_at (self, growth_plan (&self->cluster, clock_ms, &arena, &decisions));
    for (size_t i = 0; i < decisions.count; i++) {
        queue_decision_t *decision = &decisions.items[i];
        explain_job_t why = {.job_id = decision->job->job.id,
                             .reason = decision->reason,
                             .message = decision->message,
                             .clock_ms = clock_ms};
        decision->places.time_ms = decision->shrink.time_ms = context_wall_ms (ctx);
        decision->places.clock_ms = decision->shrink.clock_ms = clock_ms;
        /*  A job that has run is not held up: its ranks wait for what is placed. */
        if (decision->placed && !decision->job->job.started_ms &&
            reach_table_test (&self->reach, ctx, &self->cluster, &decision->places))
            plan_at (self, clock_ms + TICK_MS);
        else if (decision->placed)
            propose_plan (self, ctx, &place_job_record, &decision->places);
        else if (decision->shrinks)
            propose_plan (self, ctx, &shrink_job_record, &decision->shrink);
        else if (decision->yields_to)
            propose_plan (self, ctx, &preempt_job_record,
                          &(preempt_job_t){decision->job->job.id, decision->yields_to->job.id,
                                           context_wall_ms (ctx), clock_ms});
        else
            propose_plan (self, ctx, &explain_job_record, &why);
    }
    arena_reset (&arena);
    if (figures)
        self->figures_ns = context_now (ctx);
    if (decisions.waiting)
        plan_at (self, clock_ms + FIGURES_MS);
    self->planned = true;
}

/*  ---- the ledger ------------------------------------------------------------------------ */

static int read_ledger (scheduler_t *self, context_t *ctx, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    int rc = cluster_state_read (&self->cluster, txn, error) ||
             job_secrets_read (&self->secrets, &self->cluster, txn, context_now (ctx), error);
    self->cluster_index = ledger_number (txn, LEDGER_APPLIED);
    cluster_clock_follow (&self->clock, ctx, txn);
    rc = rc || idleness_follow (&self->scaling.idleness, &self->cluster, txn,
                                cluster_clock_ms (&self->clock, ctx), error);
    tables_abort (&txn);
    if (rc)
        return -1;
    worker_sync_forget_removed (&self->workers, ctx, &self->cluster);
    self->stale = self->planned = false;
    self->read_ns = context_now (ctx);
    self->due = true;
    return 0;
}

/*  Follows the ledger's clock. The leader writes the clock when no command has done so for a
    while. */
static int keep_clock (scheduler_t *self, context_t *ctx, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    cluster_clock_follow (&self->clock, ctx, txn);
    int64_t clock_ms = cluster_clock_ms (&self->clock, ctx);
    int64_t lag_ms = self->cluster.has_elastic_job ? ELASTIC_LAG_MS : CLUSTER_CLOCK_LAG_MS;
    bool behind = clock_ms - (int64_t)ledger_number (txn, LEDGER_CLOCK) >= lag_ms;
    self->scaling.version = ledger_number (txn, LEDGER_CLUSTER_VERSION);
    tables_abort (&txn);
    if (behind && self->leadership.leading && !self->clock_request)
        self->clock_request =
            command_propose (ctx, &advance_clock_record, &(advance_clock_t){clock_ms});
    return 0;
}

/*  ---- messages -------------------------------------------------------------------------- */

/*  What was rejected is tried again at the next tick, on the ledger as it is then. */
static void take_reply (scheduler_t *self, context_t *ctx, const message_t *reply)
{
    const proposed_t *proposed = message_body (reply, proposed);
    if (reply->correlation == self->clock_request) {
        self->clock_request = 0;
        return;
    }
    for (size_t i = 0; i < self->plan_count; i++)
        if (reply->correlation == self->plans[i]) {
            self->plans[i] = self->plans[--self->plan_count];
            self->due |= proposed && !self->plan_count;
            if (proposed && proposed->index > self->plans_index)
                self->plans_index = proposed->index;
            self->rejected |= !proposed;
            return;
        }
    if (reach_table_take_reply (&self->reach, reply))
        self->stale = true;
    else if (!scaling_watch_take_reply (&self->scaling, reply))
        worker_sync_take_reply (&self->workers, ctx, reply);
}

static void take_leadership (scheduler_t *self, context_t *ctx, const leadership_t *leadership)
{
    if (leadership->leading != self->leadership.leading ||
        leadership->term != self->leadership.term) {
        worker_sync_reset (&self->workers, ctx, leadership->leading ? leadership->term : 0);
        self->plan_count = 0;
        scaling_watch_clear (&self->scaling);
        self->clock_request = 0;
        self->plans_index = 0;
        self->stale = true;
    }
    self->leadership = *leadership;
}

static void answer_dry_run (scheduler_t *self, context_t *ctx, const message_t *message)
{
    const job_spec_t *spec = &message_body (message, job_plan_get)->spec;
    const int64_t clock_ms = cluster_clock_ms (&self->clock, ctx);
    record_faults_t faults = {.count = 0};
    nexus_error_t error;
    job_plan_t plan;
    arena_t arena;
    if (!self->leadership.leading) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "the leader has changed: ask again");
        return;
    }
    if (read_ledger (self, ctx, &error)) {
        context_fail (ctx, &error);
        return;
    }
    arena_init (&arena, MEMORY_MAX, NULL, 0);
    (void)cluster_end_graces (&self->cluster, clock_ms);
    complete_cluster (self, ctx);
    self->cluster.asker = message_body (message, job_plan_get)->owner;
    if (job_spec_check (spec, &arena, &faults))
        context_reply_failure (ctx, message, NEXUS_INVALID, "%s",
                               record_faults_text (&faults, "job", &arena));
    else if (preview_job (&self->cluster, &self->reservation, clock_ms, spec, &arena, &plan))
        context_reply_failure (ctx, message, NEXUS_EXHAUSTED,
                               "the leader has not enough memory to plan this job");
    else
        context_reply (ctx, message, &job_plan_record, &plan);
    arena_reset (&arena);
    self->cluster.asker = NULL;
    self->stale = self->planned = true;
}

/*  The copy of the ledger is a turn old at most, so a question costs no read. */
static void answer_scaling (scheduler_t *self, context_t *ctx, const message_t *message)
{
    if (self->leadership.leading && self->scaling.idleness.workers)
        scaling_watch_answer (&self->scaling, ctx, message, &self->cluster,
                              cluster_clock_ms (&self->clock, ctx));
    else
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "the leader has changed: ask again");
}

static void scheduler_receive (void *state, context_t *ctx, const message_t *message)
{
    scheduler_t *self = state;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message->role == ROLE_WORKER && message_body (message, worker_report))
        worker_sync_take_report (&self->workers, ctx, message);
    else if (message->role == ROLE_WORKER && message_body (message, worker_metrics))
        worker_sync_take_metrics (&self->workers, ctx, message);
    else if (message_body (message, job_plan_get))
        answer_dry_run (self, ctx, message);
    else if (message_body (message, scaling_get))
        answer_scaling (self, ctx, message);
    else if (message->role != ROLE_LOCAL)
        return;
    else if (message_body (message, ledger_changed))
        self->stale = true;
    else if (message_body (message, worker_reach))
        reach_table_take (&self->reach, message->body);
    else if (message_body (message, worker_health)) {
        worker_sync_take_health (&self->workers, message->body);
        self->stale = true;
    } else if (message_body (message, leadership))
        take_leadership (self, ctx, message->body);
}

/*  ---- the actor ------------------------------------------------------------------------- */

/*  With thousands of jobs, reading and planning take milliseconds, and each job that ends asks for
    both. So there is a pause of 10 microseconds a job between them, in which changes gather. */
static bool must_pause (const scheduler_t *self, const context_t *ctx)
{
    enum { MANY = 1000, PAUSE_US = 10 };
    size_t jobs = self->cluster.job_count;
    return self->stale && jobs >= MANY &&
           context_now (ctx) - self->read_ns < (int64_t)jobs * PAUSE_US * 1000;
}

static void scheduler_end_turn (void *state, context_t *ctx)
{
    scheduler_t *self = state;
    nexus_error_t error;
    if (!self->leadership.leading || must_pause (self, ctx))
        return;
    if (self->stale && read_ledger (self, ctx, &error)) {
        context_fail (ctx, &error);
        return;
    }
    bool all = self->due;
    self->due = false;
    if (all)
        self->assign_ms = INT64_MAX;
    worker_sync_run (&self->workers, ctx, &self->cluster, cluster_clock_ms (&self->clock, ctx), all,
                     &self->assign_ms);
    /*  The reply to a plan may come before the ledger here shows its result; then ledger_changed
        follows. */
    if (all && !self->planned && !self->plan_count && self->cluster_index >= self->plans_index)
        plan (self, ctx);
}

static void scheduler_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    scheduler_t *self = state;
    nexus_error_t error;
    (void)id;
    (void)data;
    if (keep_clock (self, ctx, &error)) {
        context_fail (ctx, &error);
        return;
    }
    int64_t clock_ms = cluster_clock_ms (&self->clock, ctx);
    self->stale |= self->rejected || self->secrets.waits || clock_ms >= self->plan_ms;
    self->due |= clock_ms >= self->assign_ms;
    self->rejected = false;
    worker_sync_retry (&self->workers);
    if (self->leadership.leading)
        scaling_watch_tick (&self->scaling, ctx, &self->cluster, clock_ms);
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static int scheduler_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    scheduler_t *self = state;
    self->tables = ((const scheduler_args_t *)args)->tables;
    self->secrets.roots = ((const scheduler_args_t *)args)->roots;
    if (keep_clock (self, ctx, error))
        return -1;
    self->stale = true;
    self->plan_ms = self->assign_ms = INT64_MAX;
    address_t election = address_local ("election", 0), ledger = address_local ("ledger", 0);
    context_send (ctx, &election, &leadership_subscribe_record, &(leadership_subscribe_t){true});
    /*  Plans do not depend on these tables, so their changes are left out. */
    const uint64_t others = 1u << LEDGER_META | 1u << LEDGER_KV | 1u << LEDGER_REQUESTS |
                            1u << LEDGER_EVENTS | 1u << LEDGER_COSTS | 1u << LEDGER_ANOMALIES |
                            1u << LEDGER_NETWORKS;
    const uint64_t all = (UINT64_C (1) << LEDGER_TABLES) - 1;
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = all & ~others});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

static void scheduler_stop (void *state, context_t *ctx)
{
    scheduler_t *self = state;
    worker_sync_clear (&self->workers, ctx);
    cluster_state_clear (&self->cluster);
    reservation_clear (&self->reservation);
    reach_table_clear (&self->reach);
    scaling_watch_clear (&self->scaling);
}

const behaviour_t scheduler_behaviour = {
    .name = "scheduler",
    .state_size = sizeof (scheduler_t),
    .start = scheduler_start,
    .receive = scheduler_receive,
    .timer = scheduler_timer,
    .end_turn = scheduler_end_turn,
    .stop = scheduler_stop,
};
