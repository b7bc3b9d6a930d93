/*  scheduler - the actor that gives jobs their workers, and workers their tasks */
#include "actors/scheduler/scheduler.h"

#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/rules/job_check.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/job_waits.h"
#include "actors/protocol/messages/link_test.h"
#include "actors/scheduler/growth.h"
#include "actors/scheduler/host_memory.h"
#include "actors/scheduler/job_secrets.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/scheduler/preview.h"
#include "actors/scheduler/queue.h"
#include "actors/scheduler/reach_table.h"
#include "actors/scheduler/resizing.h"
#include "actors/scheduler/scaling_watch.h"
#include "actors/scheduler/shared_gpus.h"
#include "actors/scheduler/worker_sync.h"

enum {
    TICK_MS = 100,    /* back-offs, time limits and failed proposals are checked this often */
    AGEING_MS = 1000, /* while jobs wait, it plans at least this often */
    PLANS_MAX = QUEUE_DECISIONS_MAX, /* proposals in flight */
    /*  After a change, a plan ends when so many jobs have not fitted. A timer then starts a plan of the
        whole queue, and pauses after it for a millisecond for each TRIES_PER_MS jobs. */
    DEPTH = 2048,
    TRIES_PER_MS = 50,
    QUESTIONS_MAX = 64, /* about waiting jobs, for one plan */
    CAUSE_MAX = 500,    /* bytes of a message */
    /*  Lag of the cluster clock while there is an elastic job: its times begin at that clock. */
    ELASTIC_LAG_MS = 5000,
    LINKS_WAIT_MS = 12000,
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
    link_tests_t links;   /* as the survey has said last */
    bool has_survey;      /* as in the arguments */
    int64_t links_due_ns; /* from then on, no job waits for the pending tests; 0: none has waited */

    cluster_state_t cluster; /* the ledger as it was at cluster_index */
    uint64_t cluster_index;
    bool stale;                /* the ledger has changed since, or may have */
    bool planned;              /* planning has taken resources off this copy */
    bool due;                  /* it must plan again */
    reservation_t reservation; /* for the first job that waits */

    uint64_t plans[PLANS_MAX]; /* proposals in flight: the next plans need their results */
    size_t plan_count;
    uint64_t plans_index; /* log index of the last result */
    bool rejected;        /* a plan was rejected: read the ledger again at the next tick */
    int64_t plan_ms;      /* by the cluster clock: when to plan again, if nothing changes before */
    bool is_cut;          /* the last plan has not tried all jobs */
    bool is_thorough;     /* the next one does */
    int64_t thorough_ms;  /* by the cluster clock: not before */
    queue_decisions_t decisions;
    ARRAY (message_t *) questions; /* job_waits_get of this turn, retained */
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

static void end_without_gpus (scheduler_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->cluster.job_count && self->plan_count < PLANS_MAX; i++) {
        const cluster_job_t *job = self->cluster.jobs[i];
        if (!shared_gpus_are_lost (&self->cluster, job))
            continue;
        end_job_t end = {.job_id = job->job.id,
                         .ending = JOB_FAILED,
                         .reason = "GpusLost",
                         .message = "the job in its label nexus-gpus-of holds no GPUs on its worker",
                         .time_ms = context_wall_ms (ctx)};
        propose_plan (self, ctx, &end_job_record, &end);
    }
}

/*  Decides on one model, because the next decision must see its claims. */
static void size_aggregators (scheduler_t *self, context_t *ctx, int64_t clock_ms)
{
    arena_t arena = {.limit = MEMORY_MAX};
    host_memory_verdict_t verdict;
    for (size_t i = 0; i < self->cluster.job_count && !self->plan_count; i++) {
        cluster_job_t *job = self->cluster.jobs[i];
        if (!host_memory_is_due (job))
            continue;
        plan_at (self, clock_ms + AGEING_MS);
        if (!host_memory_judge (&self->cluster, job, clock_ms, &arena, &verdict))
            continue;
        verdict.size.time_ms = context_wall_ms (ctx);
        verdict.size.clock_ms = clock_ms;
        if (verdict.failure)
            propose_plan (self, ctx, &end_job_record,
                          &(end_job_t){job->job.id, JOB_FAILED, REASON_MODEL_TOO_LARGE,
                                       verdict.failure, verdict.size.time_ms});
        else
            propose_plan (self, ctx, &size_shards_record, &verdict.size);
    }
    arena_reset (&arena);
}

/*  Adds to the copy of the ledger what only this actor knows. */
static void complete_cluster (scheduler_t *self, context_t *ctx)
{
    worker_sync_apply_gates (&self->workers, &self->cluster);
    reach_table_expire (&self->reach, &self->cluster, context_now (ctx));
    self->cluster.reach = &self->reach;
    for (size_t i = 0; i < self->scaling.idleness.worker_count; i++)
        self->cluster.workers[i].active_ms = self->scaling.idleness.workers[i].active_since_ms;
}

static bool spans_sites (const cluster_state_t *cluster, const place_job_t *plan)
{
    for (size_t i = 1; i < plan->tasks.count; i++)
        if (cluster_find_worker (cluster, &plan->tasks.items[i].worker)->site !=
            cluster_find_worker (cluster, &plan->tasks.items[0].worker)->site)
            return true;
    return false;
}

/*  Returns true if the hosts of a new job's aggregators may be known better in a moment. A later move would
    cost a transfer of the model. */
static bool awaits_tests (scheduler_t *self, context_t *ctx, const place_job_t *plan)
{
    const bool awaits_reach = reach_table_test (&self->reach, ctx, &self->cluster, plan);
    size_t workers = 0; /* the survey tests no site whose first heartbeat it has not seen */
    for (size_t i = 0; i < self->cluster.worker_count; i++)
        workers += !worker_is_silent (&self->cluster.workers[i].worker);
    const bool is_pending = self->has_survey && (self->links.pending || self->links.workers < workers);
    if (!is_pending || !plan->shards.count || !spans_sites (&self->cluster, plan))
        return awaits_reach;
    if (!self->links_due_ns)
        self->links_due_ns = context_now (ctx) + MS_TO_NS (LINKS_WAIT_MS);
    return awaits_reach || context_now (ctx) < self->links_due_ns;
}

static void take_link_tests (scheduler_t *self, const link_tests_t *links)
{
    self->links = *links;
    if (!links->pending)
        self->links_due_ns = 0;
}

/*  Gives workers to the jobs that fit, in the order of the queue, and lets others preempt or
    reserve. Elastic jobs get what is left. */
static void plan (scheduler_t *self, context_t *ctx)
{
    int64_t clock_ms = cluster_clock_ms (&self->clock, ctx);
    queue_decisions_t *decisions = &self->decisions;
    arena_t arena;
    self->plan_ms = cluster_end_graces (&self->cluster, clock_ms);
    end_overdue (self, ctx, clock_ms);
    end_succeeded (self, ctx, clock_ms);
    end_without_secrets (self, ctx);
    end_without_gpus (self, ctx);
    size_aggregators (self, ctx, clock_ms);
    if (self->plan_count)
        return;
    arena_init (&arena, MEMORY_MAX, NULL, 0);
    complete_cluster (self, ctx);
    plan_at (self, growth_retry_workers (&self->cluster, clock_ms));
    queue_plan (&self->cluster, &self->reservation, clock_ms, self->is_thorough ? SIZE_MAX : DEPTH,
                &arena, decisions);
    if (self->is_thorough)
        self->thorough_ms = clock_ms + (int64_t)(decisions->waiting / TRIES_PER_MS);
    self->is_thorough = false;
    self->is_cut = decisions->is_cut;
    self->workers.is_busy = decisions->count == QUEUE_DECISIONS_MAX;
    if (!decisions->is_cut)
        plan_at (self, growth_plan (&self->cluster, clock_ms, &arena, decisions));
    for (size_t i = 0; i < decisions->count; i++) {
        queue_decision_t *decision = &decisions->items[i];
        explain_job_t why = {.job_id = decision->job->job.id,
                             .reason = wait_reason_name (decision->reason),
                             .message = decision->message,
                             .clock_ms = clock_ms};
        decision->places.time_ms = decision->shrink.time_ms = context_wall_ms (ctx);
        decision->places.clock_ms = decision->shrink.clock_ms = clock_ms;
        decision->resize.time_ms = decision->move.time_ms = context_wall_ms (ctx);
        decision->resize.clock_ms = decision->move.clock_ms = clock_ms;
        /*  A job that has run is not held up: its ranks wait for what is placed. */
        if (decision->placed && !decision->job->job.started_ms &&
            awaits_tests (self, ctx, &decision->places))
            plan_at (self, clock_ms + TICK_MS);
        else if (decision->placed) {
            propose_plan (self, ctx, &place_job_record, &decision->places);
            worker_sync_expect (&self->workers, &decision->places);
        } else if (decision->shrinks)
            propose_plan (self, ctx, &shrink_job_record, &decision->shrink);
        else if (decision->resizes)
            propose_plan (self, ctx, &resize_job_record, &decision->resize);
        else if (decision->moves)
            propose_plan (self, ctx, &move_shard_record, &decision->move);
        else if (decision->yields_to)
            propose_plan (self, ctx, &preempt_job_record,
                          &(preempt_job_t){decision->job->job.id, decision->yields_to->job.id,
                                           context_wall_ms (ctx), clock_ms});
        else
            propose_plan (self, ctx, &explain_job_record, &why);
    }
    arena_reset (&arena);
    if (decisions->waiting)
        plan_at (self, clock_ms + AGEING_MS);
    self->planned = true;
}

/*  ---- the ledger ------------------------------------------------------------------------ */

static int read_ledger (scheduler_t *self, context_t *ctx, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    if (!txn)
        return -1;
    const bool lacked_roots = self->secrets.lacks;
    int rc = cluster_state_read (&self->cluster, txn, error) ||
             job_secrets_read (&self->secrets, &self->cluster, txn, context_now (ctx), error);
    self->cluster_index = ledger_number (txn, LEDGER_APPLIED);
    cluster_clock_follow (&self->clock, ctx, txn);
    rc = rc || idleness_follow (&self->scaling.idleness, &self->cluster, txn,
                                cluster_clock_ms (&self->clock, ctx), error);
    tables_abort (&txn);
    if (rc)
        return -1;
    worker_sync_follow (&self->workers, ctx, &self->cluster,
                        lacked_roots || self->cluster.changes.of_secrets);
    self->stale = self->planned = false;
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
    /*  Changes of that table are not announced here. */
    self->stale |= ledger_number (txn, LEDGER_CLUSTER_VERSION) != self->cluster.version;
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
        if (!leadership->leading)
            cluster_state_clear (&self->cluster);
        scaling_watch_clear (&self->scaling);
        self->clock_request = 0;
        self->plans_index = 0;
        self->stale = true;
    }
    self->leadership = *leadership;
}

/*  Prepares the cluster for a plan that only answers a question. Returns false if there is no answer. */
static bool begin_answer (scheduler_t *self, context_t *ctx)
{
    nexus_error_t error;
    if (read_ledger (self, ctx, &error)) {
        context_fail (ctx, &error);
        return false;
    }
    (void)cluster_end_graces (&self->cluster, cluster_clock_ms (&self->clock, ctx));
    complete_cluster (self, ctx);
    self->stale = self->planned = true;
    return true;
}

static job_wait_cause_t describe_answer (const queue_decision_t *answer)
{
    if (answer->placed && !answer->job->job.epoch)
        return (job_wait_cause_t){"Queued", "waits for the scheduler"};
    if (answer->placed || !answer->message)
        return (job_wait_cause_t){"", ""};
    return (job_wait_cause_t){wait_reason_name (answer->reason), answer->message};
}

/*  The advice has the last word, so the cause is cut if both do not fit. */
static job_wait_cause_t add_advice (job_wait_cause_t cause, const job_t *job, const char *advice,
                                    arena_t *arena)
{
    const char *text = *cause.reason ? cause.message : job->message;
    size_t size = strnlen (text, CAUSE_MAX - strlen (". ") - strlen (advice));
    while (size && ((uint8_t)text[size] & 0xc0) == 0x80) /* within a character */
        size--;
    const char *message = arena_printf (arena, "%.*s. %s", (int)size, text, advice);
    return message ? (job_wait_cause_t){*cause.reason ? cause.reason : job->reason, message} : cause;
}

static void find_causes (scheduler_t *self, context_t *ctx, queue_question_t *questions,
                         size_t count, arena_t *arena, job_wait_cause_t *causes)
{
    const char **advice = (const char **)memory_new ((count + 1) * sizeof (*advice));
    if (self->leadership.leading && begin_answer (self, ctx)) {
        for (size_t i = 0; i < count; i++) {
            const cluster_job_t *job = cluster_find_job (&self->cluster, questions[i].job_id);
            advice[i] = job && job->waits ? resizing_advise (&self->cluster, job, arena) : NULL;
        }
        queue_explain (&self->cluster, &self->reservation, cluster_clock_ms (&self->clock, ctx),
                       questions, count, arena);
    }
    for (size_t i = 0; i < count; i++) {
        const queue_decision_t *answer = &questions[i].answer;
        causes[i] = describe_answer (answer);
        if (advice[i] && !answer->placed && answer->reason != WAIT_PREEMPTING)
            causes[i] =
                add_advice (causes[i], &cluster_find_job (&self->cluster, questions[i].job_id)->job,
                            advice[i], arena);
    }
    free ((void *)advice);
}

static const record_strings_t *ids_of (const message_t *question)
{
    return &((const job_waits_get_t *)question->body)->job_ids;
}

static void forget_questions (scheduler_t *self)
{
    for (size_t i = 0; i < self->questions.count; i++)
        message_release (&self->questions.items[i]);
    array_free (&self->questions);
}

/*  One plan answers all questions of a turn, so that many readers do not keep jobs from starting. */
static void answer_waits (scheduler_t *self, context_t *ctx)
{
    size_t count = 0;
    for (size_t i = 0; i < self->questions.count; i++)
        count += ids_of (self->questions.items[i])->count;
    queue_question_t *questions = memory_new ((count + 1) * sizeof (*questions));
    job_wait_cause_t *causes = memory_new ((count + 1) * sizeof (*causes));
    arena_t arena = {.limit = MEMORY_MAX};
    for (size_t i = 0, next = 0; i < self->questions.count; i++)
        for (size_t k = 0; k < ids_of (self->questions.items[i])->count; k++)
            questions[next++].job_id = ids_of (self->questions.items[i])->items[k];
    find_causes (self, ctx, questions, count, &arena, causes);
    for (size_t i = 0, next = 0; i < self->questions.count; i++) {
        const job_waits_t waits = {{causes + next, ids_of (self->questions.items[i])->count}};
        context_reply (ctx, self->questions.items[i], &job_waits_record, &waits);
        next += waits.causes.count;
    }
    arena_reset (&arena);
    free (causes);
    free (questions);
    forget_questions (self);
}

static void take_question (scheduler_t *self, context_t *ctx, const message_t *message)
{
    *array_add (&self->questions) = message_retain ((message_t *)message);
    if (self->questions.count == QUESTIONS_MAX)
        answer_waits (self, ctx);
}

static void answer_dry_run (scheduler_t *self, context_t *ctx, const message_t *message)
{
    const job_spec_t *spec = &message_body (message, job_plan_get)->spec;
    const int64_t clock_ms = cluster_clock_ms (&self->clock, ctx);
    record_faults_t faults = {.count = 0};
    job_plan_t plan;
    arena_t arena = {.limit = MEMORY_MAX};
    if (!self->leadership.leading || !begin_answer (self, ctx)) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "the leader has changed: ask again");
        return;
    }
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
}

/*  The copy of the ledger is a turn old at most, so a question costs no read. */
static void answer_scaling (scheduler_t *self, context_t *ctx, const message_t *message)
{
    if (self->leadership.leading && self->scaling.idleness.workers)
        scaling_watch_answer (&self->scaling, ctx, message, &self->cluster,
                              cluster_clock_ms (&self->clock, ctx));
    else
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "the leader has changed: ask again");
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
    else if (message_body (message, job_waits_get))
        take_question (self, ctx, message);
    else if (message_body (message, scaling_get))
        answer_scaling (self, ctx, message);
    else if (message->role != ROLE_LOCAL)
        return;
    else if (message_body (message, ledger_changed))
        self->stale = true;
    else if (message_body (message, link_tests))
        take_link_tests (self, message->body);
    else if (message_body (message, worker_reach))
        reach_table_take (&self->reach, message->body);
    else if (message_body (message, worker_health)) {
        worker_sync_take_health (&self->workers, message->body);
        self->stale = true;
    } else if (message_body (message, leadership))
        take_leadership (self, ctx, message->body);
}

/*  ---- the actor ------------------------------------------------------------------------- */

static void lead (scheduler_t *self, context_t *ctx)
{
    nexus_error_t error;
    if (self->stale && read_ledger (self, ctx, &error)) {
        context_fail (ctx, &error);
        return;
    }
    const bool is_due = self->due;
    self->due = false;
    worker_sync_run (&self->workers, ctx, &self->cluster, self->cluster_index,
                     cluster_clock_ms (&self->clock, ctx));
    /*  The reply to a plan may come before the ledger here shows its result; then ledger_changed
        follows. */
    if (is_due && !self->planned && !self->plan_count && self->cluster_index >= self->plans_index)
        plan (self, ctx);
}

static void scheduler_end_turn (void *state, context_t *ctx)
{
    scheduler_t *self = state;
    if (self->leadership.leading)
        lead (self, ctx);
    if (self->questions.count)
        answer_waits (self, ctx);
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
    self->stale |= self->cluster_index < self->plans_index; /* a result may have changed nothing */
    self->is_thorough |= self->is_cut && clock_ms >= self->thorough_ms;
    self->stale |= self->is_thorough;
    self->rejected = false;
    worker_sync_tick (&self->workers, ctx, clock_ms);
    if (self->leadership.leading)
        scaling_watch_tick (&self->scaling, ctx, &self->cluster, clock_ms);
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static int scheduler_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    scheduler_t *self = state;
    self->scaling.reports = &self->workers;
    self->tables = ((const scheduler_args_t *)args)->tables;
    self->secrets.roots = ((const scheduler_args_t *)args)->roots;
    self->has_survey = ((const scheduler_args_t *)args)->has_survey;
    if (keep_clock (self, ctx, error))
        return -1;
    self->stale = true;
    self->plan_ms = INT64_MAX;
    tables_watch (self->tables, CLUSTER_TABLES);
    address_t election = address_local ("election", 0), ledger = address_local ("ledger", 0);
    context_send (ctx, &election, &leadership_subscribe_record, &(leadership_subscribe_t){true});
    /*  Plans do not depend on these tables, so their changes are left out. */
    const uint64_t others = 1u << LEDGER_META | 1u << LEDGER_KV | 1u << LEDGER_REQUESTS |
                            1u << LEDGER_EVENTS | 1u << LEDGER_COSTS | 1u << LEDGER_ANOMALIES |
                            1u << LEDGER_NETWORKS | 1u << LEDGER_METRICS | 1u << LEDGER_AUDIT |
                            1u << LEDGER_AUDIT_HASHES | 1u << LEDGER_MODELS;
    const uint64_t all = (UINT64_C (1) << LEDGER_TABLES) - 1;
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = all & ~others});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

static void scheduler_stop (void *state, context_t *ctx)
{
    scheduler_t *self = state;
    forget_questions (self);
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
