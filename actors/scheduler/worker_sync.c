/*  worker_sync - keeps the workers and the ledger in agreement */
#include "actors/scheduler/worker_sync.h"

#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/hang.h"
#include "actors/protocol/rules/job_image.h"
#include "actors/protocol/rules/task_memory.h"
#include "actors/protocol/rules/upgrade.h"
#include "actors/scheduler/assignment.h"
#include "actors/scheduler/choose_workers.h"
#include "runtime/rate_limit.h"

#include <sodium.h>

enum {
    RESEND_MS = 300, /* after this time, a worker that does not follow gets its assignment again */
    /*  If more workers have not confirmed their assignments, the masters or the network are overloaded.
        Then each worker has one on its way at most, and a millisecond more for each of them. */
    UNCONFIRMED_MAX = 256,
    RECENT_MS = 10000, /* only workers that have reported in this time count for that */
    BUSY_MS = 2000,    /* see is_busy */
    NEWS_MAX = 400,    /* task states in a command; the rest follows */
    MEMORY_MAX = 1 << 30,
    /*  Each worker's share of the Raft log: one metric value in 0.1 ms, and one change of its tasks
        in 50 ms. What it did not use is saved up to these times. */
    POINT_US = 100,
    POINTS_SAVED_MS = 500,
    STATES_MS = 50,
    STATES_SAVED_MS = 5000,
    /*  Beyond that share: changes for each rank that the scheduler gives it, and how many are saved. */
    RANK_CREDITS = 3,
    CREDITS_MAX = 3000
};

/*  What is known of a worker and not in the ledger. */
struct peer {
    record_key_t key;
    const message_t *report; /* its last one, retained; or NULL */
    int64_t report_ns;       /* when it came */
    int64_t back_ns;         /* as in stalls_heard_t */
    /*  An earlier report with a failure that has no verdict yet, retained; or NULL. It goes into
        the ledger before later ones, which may have the failures that this one has caused. */
    const message_t *unclear;
    int64_t unclear_ns;
    bool unchecked;        /* the report has not been compared with the ledger */
    bool has_fresh_step;   /* its report has a step that is due if no other report follows */
    bool retry;            /* worker_sync_tick sets unchecked again */
    bool is_due;           /* it is in the list of that name */
    bool is_unconfirmed;   /* its reports have an older assignment */
    bool is_outdated;      /* its assignment must be worked out again */
    int64_t assign_ms;     /* by the cluster clock: when a back-off ends; 0: none does */
    uint64_t states_index; /* of its last changes: until they are visible, they look new */
    worker_gate_t gate;
    /*  The hash of its last assignment, without the version. A copy would grow with the job. */
    uint8_t sent[crypto_generichash_BYTES];
    uint64_t version; /* of that assignment; 0: none was sent */
    uint64_t session; /* of the worker that got it */
    int64_t sent_ns;
    view_pace_t pace;
    uint64_t states_request; /* proposals in flight; 0: none */
    uint64_t metrics_request;
    const message_t *metrics; /* the worker's request for metrics_request, retained; or NULL */
    int64_t metrics_ns;       /* for rate_limit_take */
    int64_t states_ns;
    size_t credits;
};

static void make_due (worker_sync_t *self, peer_t *peer)
{
    if (!peer->is_due)
        *array_add (&self->due) = peer;
    peer->is_due = true;
}

static uint64_t note_request (worker_sync_t *self, peer_t *peer, uint64_t correlation)
{
    *array_add (&self->requests) = (peer_request_t){correlation, peer};
    return correlation;
}

static peer_t *find_or_add_peer (worker_sync_t *self, const record_key_t *key)
{
    peer_t *peer = key_table_find (&self->peers, key);
    if (peer)
        return peer;
    peer = memory_new (sizeof (*peer));
    peer->key = *key;
    key_table_add (&self->peers, key, peer);
    return peer;
}

static stalls_heard_t hear_peer (const void *owner, const record_key_t *key)
{
    const peer_t *peer = key_table_find (&((const worker_sync_t *)owner)->peers, key);
    return peer && peer->report
               ? (stalls_heard_t){peer->report->body, peer->report_ns, peer->back_ns}
               : (stalls_heard_t){.report = NULL};
}

static void forget_unclear (peer_t *peer)
{
    if (peer->unclear)
        message_release ((message_t **)&peer->unclear);
}

/*  ---- metric values --------------------------------------------------------------------- */

void worker_sync_take_metrics (worker_sync_t *self, context_t *ctx, const message_t *message)
{
    const worker_metrics_t *metrics = message->body;
    peer_t *peer = key_table_find (&self->peers, &message->from.node);
    if (!self->term || !peer)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "this master does not lead");
    else if (peer->metrics)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "the worker's last metric values are still being stored: send these "
                               "later");
    else if (!rate_limit_take (&peer->metrics_ns, context_now (ctx),
                               (int64_t)metrics->points.count * POINT_US * 1000,
                               MS_TO_NS (POINTS_SAVED_MS)))
        context_reply_failure (
            ctx, message, NEXUS_EXHAUSTED,
            "a worker may store 10,000 metric values a second: send these later");
    else {
        add_metrics_t command = {.points = {metrics->points.items, metrics->points.count}};
        peer->metrics = message_retain ((message_t *)message);
        peer->metrics_request = note_request (
            self, peer, command_propose_for (ctx, &peer->key, &add_metrics_record, &command));
    }
}

static void take_metrics_reply (context_t *ctx, peer_t *peer, const failure_t *failure)
{
    if (failure)
        context_reply_failure (ctx, peer->metrics, (nexus_code_t)failure->code, "%s",
                               failure->text ? failure->text : "");
    else
        context_reply (ctx, peer->metrics, &done_record, &(done_t){0});
    message_release ((message_t **)&peer->metrics);
    peer->metrics_request = 0;
}

/*  The worker sends them again. */
static void drop_metrics (context_t *ctx, peer_t *peer)
{
    peer->metrics_request = 0;
    if (!peer->metrics)
        return;
    context_reply_failure (ctx, peer->metrics, NEXUS_UNAVAILABLE, "this master does not lead");
    message_release ((message_t **)&peer->metrics);
}

/*  ---- from reports to the ledger -------------------------------------------------------- */

enum { LAST_STEP_MS = 3000 }; /* a step that no other follows for so long may be the last one */

/*  Such a step is recorded at once, because its worker may be lost. */
static bool is_new_step (const job_t *job, const trained_t *report, int64_t clock_ms)
{
    trained_t taken = job->trained;
    trained_take (&taken, report, clock_ms);
    return report->step_ms >= LAST_STEP_MS ? taken.progress != job->trained.progress
                                           : trained_is_due (&job->trained, report, clock_ms);
}

/*  Returns true if the ledger would upgrade the job for this report, because all its workers are newer than the rank. */
static bool asks_for_upgrade (const cluster_state_t *cluster, const cluster_job_t *job, const cluster_worker_t *worker,
                              const task_state_t *state)
{
    if (!upgrade_is_offered (&job->job, state->release, worker->worker.release))
        return false;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++) {
        const cluster_worker_t *other = task_is_placed (task) ? cluster_find_worker (cluster, &task->worker) : worker;
        if (!other || other->worker.release < worker->worker.release)
            return false;
    }
    return true;
}

static bool is_new_task_state (const cluster_state_t *cluster, const cluster_job_t *job, const cluster_worker_t *worker,
                               const task_state_t *state, int64_t clock_ms)
{
    if (!job || state->rank >= job->task_count)
        return false;
    const task_t *task = &job->tasks[state->rank];
    if (!record_key_equal (&task->worker, &worker->worker.key) || task->attempt != state->attempt ||
        !task_is_placed (task))
        return false;
    if (job_image_takes_digest (&job->job, state->image_digest))
        return true;
    bool explained = strcmp (task->reason ? task->reason : "", state->reason ? state->reason : "");
    if (state->phase == TASK_RUNNING)
        return task->phase != TASK_RUNNING || explained || task->finishing != state->finishing ||
               !record_key_equal (&task->key, &state->key) ||
               !task->idle_since_ms != !state->idle_ms || task->blocked != state->blocked ||
               !standstill_equal (&task->standstill, &state->standstill) ||
               (!record_key_is_zero (&task->suspect) && task_has_run_long (task, clock_ms)) ||
               model_size_has_news (&job->job.model, &state->model) ||
               is_new_step (&job->job, &state->trained, clock_ms) ||
               upgrade_is_due (&job->job, state->release) || asks_for_upgrade (cluster, job, worker, state) ||
               (task->runs.count &&
                (state->memory_peak > task_memory_peak (task) ||
                 task_state_has_gpu_news (state, &task->runs.items[task->runs.count - 1])));
    bool has_moved_on = state->phase == TASK_ASSIGNED &&
                        (task->preparing != state->preparing || task->prepared != state->prepared);
    return state->phase > TASK_RUNNING ||
           (task->phase == TASK_ASSIGNED && (has_moved_on || (explained && *state->reason)));
}

static bool is_new_shard_state (const cluster_job_t *job, const peer_t *peer,
                                const shard_state_t *state)
{
    if (!job || state->index >= job->shard_count)
        return false;
    const shard_t *shard = &job->shards[state->index];
    return record_key_equal (&shard->worker, &peer->key) &&
           shard->generation == state->generation && shard->phase != SHARD_WAITING &&
           state->ready != (shard->phase == SHARD_READY);
}

/*  Returns the job with this id if the worker works for it, or NULL. */
static const cluster_job_t *find_job_of (const cluster_worker_t *worker, const char *id)
{
    for (size_t i = 0; i < worker->jobs.count; i++)
        if (!strcmp (worker->jobs.items[i]->job.id, id))
            return worker->jobs.items[i];
    return NULL;
}

/*  Excuses the failures that the network has caused. Returns false if that is not known yet. */
static bool judge_failures (const worker_sync_t *self, const context_t *ctx, peer_t *peer,
                            const cluster_state_t *cluster, update_tasks_t *news)
{
    int64_t failed_ns = peer->unclear ? peer->unclear_ns : peer->report_ns;
    for (size_t i = 0; i < news->tasks.count; i++) {
        task_state_t *state = &news->tasks.items[i];
        if (state->phase != TASK_FAILED || state->excused || state->not_started ||
            state->out_of_memory)
            continue;
        failure_verdict_t verdict =
            stalls_judge_failure (&self->stalls, cluster_find_job (cluster, state->job_id),
                                  (size_t)state->rank, failed_ns, context_now (ctx));
        state->excused = verdict == FAILURE_EXCUSED;
        if (verdict != FAILURE_UNCLEAR)
            continue;
        if (!peer->unclear)
            peer->unclear = message_retain ((message_t *)peer->report);
        peer->unclear_ns = failed_ns;
        return false;
    }
    return true;
}

static bool take_share (const context_t *ctx, peer_t *peer)
{
    if (!peer->credits)
        return rate_limit_take (&peer->states_ns, context_now (ctx), MS_TO_NS (STATES_MS),
                                MS_TO_NS (STATES_SAVED_MS));
    peer->credits--;
    return true;
}

/*  A set-up that works on another worker fails because of this one. An elastic job has only so many ranks, and a
    machine that cannot install must not use up their attempts. */
static bool is_fault_of_worker (const cluster_job_t *job, const peer_t *peer, const task_state_t *state)
{
    if (state->phase != TASK_FAILED || !state->setup_failed || !job_is_elastic (&job->job))
        return false;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++)
        if (task->phase == TASK_RUNNING && !record_key_equal (&task->worker, &peer->key))
            return true;
    return false;
}

/*  Proposes what the worker's report says and the ledger does not. */
static void propose_states (worker_sync_t *self, context_t *ctx, peer_t *peer,
                            const cluster_state_t *cluster, const cluster_worker_t *worker,
                            int64_t clock_ms)
{
    const worker_report_t *report = (peer->unclear ? peer->unclear : peer->report)->body;
    task_state_t *tasks = memory_new ((report->tasks.count + 1) * sizeof (*tasks));
    shard_state_t *shards = memory_new ((report->shards.count + 1) * sizeof (*shards));
    update_tasks_t news = {.worker = peer->key,
                           .time_ms = context_wall_ms (ctx),
                           .clock_ms = clock_ms,
                           .tasks = {tasks, 0},
                           .shards = {shards, 0}};
    const int64_t age_ms = NS_TO_MS (context_now (ctx) - peer->report_ns);
    peer->has_fresh_step = false;
    for (size_t i = 0; i < report->tasks.count && news.tasks.count < NEWS_MAX; i++) {
        task_state_t state = report->tasks.items[i];
        if (!state.trained.progress || (uint64_t)state.trained.step_ms > TRAINED_MAX)
            state.trained = (trained_t){0};
        else
            state.trained.step_ms += age_ms;
        if (cluster->version < CLUSTER_VERSION_0_7)
            state.release = 0; /* a newer rank waits for the last master */
        peer->has_fresh_step |= state.trained.progress && state.trained.step_ms < LAST_STEP_MS;
        const cluster_job_t *job = find_job_of (worker, state.job_id);
        /*  The last report of a lost worker is read again, and must not replace the reason for the loss. */
        if (job && state.rank < job->task_count && job->tasks[state.rank].lost &&
            state.phase == TASK_RUNNING)
            state.reason = job->tasks[state.rank].reason;
        if (!is_new_task_state (cluster, job, worker, &state, clock_ms))
            continue;
        if (state.phase == TASK_FAILED &&
            hang_precedes_failure (&job->job, job->tasks, job->task_count, state.rank)) {
            peer->retry = true;
            continue;
        }
        state.not_started |= is_fault_of_worker (job, peer, &state);
        state.can_move =
            state.phase == TASK_FAILED && choose_has_other_worker (cluster, job, worker);
        tasks[news.tasks.count++] = state;
    }
    for (size_t i = 0; i < report->shards.count && news.shards.count < NEWS_MAX; i++) {
        const shard_state_t *state = &report->shards.items[i];
        if (is_new_shard_state (find_job_of (worker, state->job_id), peer, state))
            shards[news.shards.count++] = *state;
    }
    bool any = news.tasks.count || news.shards.count;
    if (any && judge_failures (self, ctx, peer, cluster, &news) && take_share (ctx, peer))
        peer->states_request =
            note_request (self, peer, command_propose (ctx, &update_tasks_record, &news));
    else
        peer->retry |= any || peer->unclear;
    if (!any || peer->states_request)
        forget_unclear (peer);
    free (tasks);
    free (shards);
}

/*  ---- from the ledger to the workers ---------------------------------------------------- */

/*  Returns true if the worker has had the time to follow its assignment, and reports an older
    one. A large assignment is not repeated for a worker that has been silent since. */
static bool is_behind (const worker_sync_t *self, const context_t *ctx, const peer_t *peer)
{
    const size_t more_ms = self->unconfirmed > UNCONFIRMED_MAX ? self->unconfirmed : 0;
    return peer->is_unconfirmed && (!peer->pace.look_ms || peer->report_ns > peer->sent_ns) &&
           context_now (ctx) - peer->sent_ns > MS_TO_NS (RESEND_MS + (int64_t)more_ms);
}

/*  Gives the assignment a new version and returns true, unless it is the one that was sent last. */
static bool update_sent (worker_sync_t *self, peer_t *peer, const assignment_t *assignment,
                         uint64_t session)
{
    buffer_t bytes = {0};
    uint8_t hash[sizeof (peer->sent)];
    view_pace_encode (&self->paced, assignment, &bytes);
    crypto_generichash (hash, sizeof (hash), bytes.data, bytes.size, NULL, 0);
    buffer_free (&bytes);
    if (peer->version && peer->session == session && !memcmp (hash, peer->sent, sizeof (hash)))
        return false;
    memcpy (peer->sent, hash, sizeof (hash));
    peer->session = session;
    peer->version = self->term << 32 | ++self->counter;
    return true;
}

static bool is_starting_rank (const cluster_worker_t *worker)
{
    for (size_t i = 0; i < worker->jobs.count; i++) {
        const cluster_job_t *job = worker->jobs.items[i];
        for (size_t t = 0; t < job->task_count; t++)
            if (job->tasks[t].phase == TASK_ASSIGNED &&
                record_key_equal (&job->tasks[t].worker, &worker->worker.key))
                return true;
    }
    return false;
}

/*  Returns true if a new assignment waits, and takes later changes along. */
static bool must_wait (const worker_sync_t *self, const context_t *ctx, const peer_t *peer,
                       const cluster_worker_t *worker)
{
    if (!peer->version || is_behind (self, ctx, peer))
        return false;
    if ((peer->is_unconfirmed && self->unconfirmed > UNCONFIRMED_MAX) ||
        NS_TO_MS (context_now (ctx)) < peer->pace.look_ms)
        return true;
    return self->is_busy && context_now (ctx) - peer->sent_ns < MS_TO_NS (BUSY_MS) &&
           !is_starting_rank (worker);
}

static void send_assignment (worker_sync_t *self, context_t *ctx, peer_t *peer,
                             const cluster_state_t *cluster, const cluster_worker_t *worker,
                             int64_t clock_ms)
{
    int64_t next_ms = INT64_MAX;
    arena_t arena;
    assignment_t out;
    bool behind = is_behind (self, ctx, peer);
    const int64_t now_ms = NS_TO_MS (context_now (ctx));
    if (behind || !peer->version || peer->session != worker->worker.session)
        peer->pace = (view_pace_t){0};
    arena_init (&arena, MEMORY_MAX, NULL, 0);
    if (assignment_make (cluster, worker, clock_ms, &arena, &out, &next_ms))
        log_error (context_log (ctx),
                   "not enough memory for the assignment of a worker: it gets no new ranks",
                   LOG_TEXT ("worker", worker->worker.name));
    else if (view_pace_defers (&peer->pace, &self->paced, &out, &peer->key, now_ms)) {
        const int64_t renews_ms = clock_ms + peer->pace.renews_ms - now_ms;
        next_ms = renews_ms < next_ms ? renews_ms : next_ms;
    } else if (update_sent (self, peer, &out, worker->worker.session) || behind) {
        out.version = peer->version;
        for (size_t i = 0; i < out.groups.count; i++)
            out.groups.items[i].version = peer->version;
        address_t agent = address_remote (&peer->key, "agent", 0);
        const uint64_t base =
            view_pace_send (&peer->pace, &self->paced, peer->report->body, &arena, &out);
        if (base)
            context_send (ctx, &agent, &assignment_change_record, &(assignment_change_t){base, out});
        else
            context_send (ctx, &agent, &assignment_record, &out);
        peer->sent_ns = context_now (ctx);
        self->unconfirmed += !peer->is_unconfirmed;
        peer->is_unconfirmed = true;
    }
    peer->is_outdated = false;
    peer->assign_ms = next_ms < INT64_MAX ? next_ms : 0;
    arena_reset (&arena);
}

/*  Returns false if the peer stays due. */
static bool run_peer (worker_sync_t *self, context_t *ctx, peer_t *peer,
                      const cluster_state_t *cluster, uint64_t index, int64_t clock_ms)
{
    const cluster_worker_t *worker =
        peer->report ? cluster_find_worker (cluster, &peer->key) : NULL;
    /*  A worker that has restarted since the ledger's record is about to lose its tasks there. */
    if (!worker || ((const worker_report_t *)peer->report->body)->session != worker->worker.session)
        return true;
    const bool checks = peer->unchecked && index >= peer->states_index;
    if (worker_is_silent (&worker->worker))
        peer->back_ns = peer->report_ns;
    peer->unchecked &= !checks;
    if (checks && !peer->states_request)
        propose_states (self, ctx, peer, cluster, worker, clock_ms);
    if ((peer->is_outdated || !peer->version || (checks && is_behind (self, ctx, peer))) &&
        !must_wait (self, ctx, peer, worker))
        send_assignment (self, ctx, peer, cluster, worker, clock_ms);
    return !peer->unchecked;
}

void worker_sync_run (worker_sync_t *self, context_t *ctx, const cluster_state_t *cluster,
                      uint64_t index, int64_t clock_ms)
{
    size_t kept = 0;
    stalls_check (&self->stalls, ctx, cluster);
    for (size_t i = 0; i < self->due.count; i++) {
        peer_t *peer = self->due.items[i];
        peer->is_due = !run_peer (self, ctx, peer, cluster, index, clock_ms);
        if (peer->is_due)
            self->due.items[kept++] = peer;
    }
    self->due.count = kept;
}

void worker_sync_expect (worker_sync_t *self, const place_job_t *plan)
{
    for (size_t i = 0; i < plan->tasks.count; i++) {
        peer_t *peer = key_table_find (&self->peers, &plan->tasks.items[i].worker);
        if (peer && peer->credits < CREDITS_MAX)
            peer->credits += RANK_CREDITS;
    }
}

/*  ---- messages -------------------------------------------------------------------------- */

void worker_sync_take_report (worker_sync_t *self, const context_t *ctx, const message_t *message)
{
    peer_t *peer = find_or_add_peer (self, &message->from.node);
    if (peer->report && ((const worker_report_t *)peer->report->body)->restart_ms)
        peer->back_ns = context_now (ctx);
    if (peer->report)
        message_release ((message_t **)&peer->report);
    peer->report = message_retain ((message_t *)message);
    peer->report_ns = context_now (ctx);
    peer->unchecked = true;
    if (peer->is_unconfirmed &&
        ((const worker_report_t *)message->body)->assignment >= peer->version)
        self->unconfirmed -= self->unconfirmed > 0;
    peer->is_unconfirmed = ((const worker_report_t *)message->body)->assignment < peer->version;
    make_due (self, peer);
}

const worker_report_t *worker_sync_find_report (const worker_sync_t *self, const record_key_t *key)
{
    return hear_peer (self, key).report;
}

void worker_sync_take_health (worker_sync_t *self, const worker_health_t *health)
{
    peer_t *peer = find_or_add_peer (self, &health->key);
    self->gated -= peer->gate != GATE_OPEN;
    peer->gate = (worker_gate_t)health->gate;
    self->gated += peer->gate != GATE_OPEN;
}

void worker_sync_take_reply (worker_sync_t *self, context_t *ctx, const message_t *reply)
{
    const proposed_t *proposed = message_body (reply, proposed);
    size_t i = 0;
    while (i < self->requests.count && self->requests.items[i].correlation != reply->correlation)
        i++;
    if (i == self->requests.count)
        return;
    peer_t *peer = self->requests.items[i].peer;
    array_remove (&self->requests, i);
    if (reply->correlation == peer->metrics_request) {
        take_metrics_reply (ctx, peer, message_body (reply, failure));
        return;
    }
    peer->states_request = 0;
    peer->states_index = proposed ? proposed->index : 0;
    peer->unchecked |= proposed != NULL;
    peer->retry |= !proposed;
    make_due (self, peer);
}

void worker_sync_tick (worker_sync_t *self, const context_t *ctx, int64_t clock_ms)
{
    const int64_t recent_ns = context_now (ctx) - MS_TO_NS (RECENT_MS);
    self->unconfirmed = 0;
    for (size_t i = 0; i < self->peers.count; i++) {
        peer_t *peer = self->peers.items[i].value;
        const bool has_waited = peer->assign_ms && clock_ms >= peer->assign_ms;
        self->unconfirmed += peer->is_unconfirmed && peer->report_ns > recent_ns;
        peer->retry |= peer->has_fresh_step &&
                       context_now (ctx) - peer->report_ns >= MS_TO_NS (LAST_STEP_MS);
        if (peer->retry || has_waited || (peer->is_outdated && !self->is_busy))
            make_due (self, peer);
        peer->is_outdated |= has_waited;
        peer->unchecked |= peer->retry;
        peer->retry = false;
        peer->states_index = 0; /* a command that changes nothing is not announced */
    }
}

/*  ---- gates ----------------------------------------------------------------------------- */

void worker_sync_apply_gates (const worker_sync_t *self, cluster_state_t *cluster)
{
    for (size_t i = 0; self->gated && i < self->peers.count; i++) {
        const peer_t *peer = self->peers.items[i].value;
        cluster_worker_t *worker =
            peer->gate == GATE_OPEN ? NULL : cluster_find_worker (cluster, &peer->key);
        if (worker)
            worker->gate = is_starting_rank (worker) ? GATE_CLOSED : peer->gate;
    }
}

/*  ---- the list of workers --------------------------------------------------------------- */

static void destroy_peer (worker_sync_t *self, context_t *ctx, peer_t *peer)
{
    for (size_t i = self->due.count; i-- > 0 && peer->is_due;)
        if (self->due.items[i] == peer)
            array_remove (&self->due, i);
    for (size_t i = self->requests.count; i-- > 0;)
        if (self->requests.items[i].peer == peer)
            array_remove (&self->requests, i);
    self->gated -= peer->gate != GATE_OPEN;
    drop_metrics (ctx, peer);
    forget_unclear (peer);
    if (peer->report)
        message_release ((message_t **)&peer->report);
    free (peer);
}

static void forget_removed (worker_sync_t *self, context_t *ctx, const cluster_state_t *cluster)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->peers.count; i++)
        if (cluster_find_worker (cluster, &self->peers.items[i].key))
            self->peers.items[kept++] = self->peers.items[i];
        else
            destroy_peer (self, ctx, self->peers.items[i].value);
    self->peers.count = kept;
}

static void outdate (worker_sync_t *self, peer_t *peer)
{
    if (!peer)
        return;
    peer->is_outdated = true;
    make_due (self, peer);
}

static void share_views (worker_sync_t *self, const cluster_state_t *cluster)
{
    for (size_t i = 0; i < cluster->job_count; i++) {
        cluster_job_t *job = cluster->jobs[i];
        if (!job_is_elastic (&job->job) || job->host_count < LARGE_VIEW_HOSTS)
            continue;
        paced_job_t *paced = paced_jobs_upsert (&self->paced, job->job.id);
        if (!job->view) { /* the job or the workers were read again */
            group_view_t view;
            arena_reset (&paced->arena);
            assignment_make_view (cluster, job, &paced->arena, &view);
            if (paced->arena.failed)
                continue;
            large_view_set (&paced->large, &view, ++self->paced.serial);
            job->view = &paced->large.view;
        }
        paced->is_used = true;
    }
    paced_jobs_sweep (&self->paced);
}

void worker_sync_follow (worker_sync_t *self, context_t *ctx, const cluster_state_t *cluster,
                         bool all)
{
    const cluster_changes_t *changes = &cluster->changes;
    share_views (self, cluster);
    if (changes->of_workers)
        forget_removed (self, ctx, cluster);
    for (size_t i = 0; all && i < self->peers.count; i++)
        outdate (self, self->peers.items[i].value);
    for (size_t i = 0; !all && i < changes->workers.count; i++)
        outdate (self, key_table_find (&self->peers,
                                       &cluster->workers[changes->workers.items[i]].worker.key));
}

void worker_sync_clear (worker_sync_t *self, context_t *ctx)
{
    array_free (&self->due);
    array_free (&self->requests);
    forget_removed (self, ctx, &(cluster_state_t){.worker_count = 0});
    key_table_free (&self->peers);
    paced_jobs_sweep (&self->paced);
    stalls_clear (&self->stalls);
}

void worker_sync_reset (worker_sync_t *self, context_t *ctx, uint64_t term)
{
    self->term = term;
    self->counter = 0;
    self->requests.count = 0;
    self->stalls.hear = hear_peer;
    self->stalls.owner = self;
    stalls_clear (&self->stalls);
    for (size_t i = 0; i < self->peers.count; i++) {
        peer_t *peer = self->peers.items[i].value;
        peer->version = 0;
        peer->is_unconfirmed = false;
        peer->states_request = 0;
        peer->states_index = 0;
        peer->unchecked = peer->report != NULL;
        make_due (self, peer);
        forget_unclear (peer);
        drop_metrics (ctx, peer);
    }
}
