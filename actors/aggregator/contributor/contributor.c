/*  contributor - its life: the view, joining, leaving */
#include "actors/aggregator/contributor/contributor.h"

#include "actors/aggregator/contributor/contributor_calls.h"
#include "actors/aggregator/contributor/contributor_first.h"
#include "actors/aggregator/contributor/contributor_gpu.h"
#include "actors/aggregator/contributor/contributor_metrics.h"
#include "actors/aggregator/contributor/contributor_sum.h"
#include "actors/aggregator/level.h"
#include "actors/protocol/messages/coordination.h"
#include "actors/protocol/messages/release.h"
#include "actors/protocol/rules/upgrade.h"
#include "actors/protocol/rules/reach.h"
#include "transport/link.h"

#include <stdio.h>

/* clang-format off */
#define RECORD_SELF call_start_t
RECORD_DEFINE (call_start, 0, 0, "Start a call.", CALL_START)
#undef RECORD_SELF
#define RECORD_SELF contributor_join_t
RECORD_DEFINE (contributor_join, 0, 0, "Wait for the group.", CONTRIBUTOR_JOIN)
#undef RECORD_SELF
#define RECORD_SELF contributor_leave_t
RECORD_DEFINE (contributor_leave, 0, 0, "Leave the group.", CONTRIBUTOR_LEAVE)
#undef RECORD_SELF
#define RECORD_SELF contributor_report_t
RECORD_DEFINE (contributor_report, 0, 0, "A metric value.", CONTRIBUTOR_REPORT)
#undef RECORD_SELF
#define RECORD_SELF exchange_progress_t
RECORD_DEFINE (exchange_progress, 0, 0, "What the communicator has done.", EXCHANGE_PROGRESS)
#undef RECORD_SELF
#define RECORD_SELF contributor_loan_t
RECORD_DEFINE (contributor_loan, 0, 0, "Lend a tensor, or take it back.", CONTRIBUTOR_LOAN)
#undef RECORD_SELF
#define RECORD_SELF gpus_done_t
RECORD_DEFINE (gpus_done, 0, 0, "GPUs have done work.", GPUS_DONE)
#undef RECORD_SELF
/* clang-format on */

typedef struct {
    exchange_t exchange;
    rank_metrics_t metrics;
    arena_t arena;         /* of the view */
    record_key_t *dialled; /* by peer of the uplink */
    int64_t load_ns;       /* when the link has last said that it is slow */

    message_t *join;
    int64_t join_since_ns, join_ms;
    message_t *leave;
    contributor_call_t leaving; /* the barrier */
    bool leave_flushes;
    int64_t leave_until;
} contributor_t;

/*  ---- connections ---------------------------------------------------------------------------- */

static const group_host_t *find_host (const contributor_t *self, const record_key_t *node)
{
    for (size_t i = 0; i < self->exchange.view.hosts.count; i++)
        if (record_key_equal (&self->exchange.view.hosts.items[i].node, node))
            return &self->exchange.view.hosts.items[i];
    return NULL;
}

static uint64_t find_site_rate (const contributor_t *self)
{
    const group_view_t *view = &self->exchange.view;
    const group_host_t *own = find_host (self, &self->exchange.args->agent);
    for (size_t part = 0; own && own->site && part < view->aggregation.shards; part++) {
        const group_shard_t *shard = &view->shards.items[level_copy_in_use (view, part)];
        const group_host_t *host = find_host (self, &shard->node);
        if (host && host->site && strcmp (host->site, own->site) != 0)
            return own->uplink;
    }
    return 0;
}

static double find_served_share (const contributor_t *self)
{
    const group_view_t *view = &self->exchange.view;
    size_t served = 0;
    for (size_t part = 0; part < view->aggregation.shards; part++)
        served += record_key_equal (&view->shards.items[level_copy_in_use (view, part)].node,
                                    &self->exchange.args->agent);
    return served ? (double)served / (double)view->aggregation.shards : 0;
}

static bool is_used (const contributor_t *self, const record_key_t *node)
{
    for (size_t i = 0; i < self->exchange.up.peers.count; i++)
        if (record_key_equal (&self->exchange.up.peers.items[i].address.node, node))
            return true;
    return false;
}

/*  The lane must know the credentials of a worker before an actor dials it. */
static void permit_hosts (const contributor_t *self)
{
    const contributor_args_t *args = self->exchange.args;
    for (size_t i = 0; args->keyring && i < self->exchange.view.hosts.count; i++) {
        keyring_entry_t entry = reach_keyring_entry (&self->exchange.view.hosts.items[i]);
        keyring_allow (args->keyring, args->domain, &entry, NULL);
    }
}

/*  Connects to the node of a part, and closes the connection to the one before if nothing is left
    there. */
static void dial (contributor_t *self, context_t *ctx, size_t part)
{
    record_key_t before = self->dialled[part],
                 node = self->exchange.up.peers.items[part].address.node;
    address_t lane = address_local ("lane", 0);
    const group_host_t *host = find_host (self, &node);
    const char *endpoints[1] = {host ? host->endpoint : NULL};
    link_dial_t with = {.node = node, .endpoints = {endpoints, 1}, .role = ROLE_WORKER};
    if (record_key_equal (&before, &node))
        return;
    if (!record_key_is_zero (&before) && !is_used (self, &before))
        context_send (ctx, &lane, &link_hangup_record, &(link_hangup_t){.node = before});
    self->dialled[part] = (record_key_t){{0}};
    if (record_key_is_zero (&node) || !endpoints[0] || !*endpoints[0])
        return;
    self->dialled[part] = node;
    context_send (ctx, &lane, &link_dial_record, &with);
}

/*  ---- the view ------------------------------------------------------------------------------- */

static bool is_usable (const contributor_t *self, const group_view_t *view)
{
    if (strcmp (view->job_id ? view->job_id : "", self->exchange.args->job_id) != 0 ||
        (!self->exchange.has_view && self->exchange.args->rank >= view->members.count) ||
        view->shards.count < view->aggregation.shards ||
        (view->aggregation.shards && view->aggregation.chunk_bytes < sizeof (float)))
        return false;
    return !self->exchange.has_view ||
           (view->aggregation.shards == self->exchange.view.aggregation.shards &&
            (view->epoch > self->exchange.view.epoch ||
             (view->epoch == self->exchange.view.epoch &&
              view->version > self->exchange.view.version)));
}

static bool is_in_view (const contributor_t *self)
{
    return self->exchange.args->rank < self->exchange.view.members.count;
}

/*  Ends all calls if the view has no place for this process. */
static void check_membership (contributor_t *self, context_t *ctx)
{
    exchange_t *exchange = &self->exchange;
    if (exchange->dismissal)
        return;
    if (!is_in_view (self))
        exchange->dismissal =
            "the job has fewer ranks now, and this one is not among them: this process must end";
    else if (exchange->view.members.items[exchange->args->rank].attempt > exchange->args->attempt)
        exchange->dismissal = "another attempt of this rank runs: this process must end";
    if (exchange->dismissal)
        open_calls_fail_all (exchange, ctx, NEXUS_CANCELLED, exchange->dismissal);
}

#define AWAITS_UPGRADE                                                                             \
    REASON_UPGRADE ": this rank has a newer Nexus than its job. The job restarts with it as soon " \
                   "as all masters have that release"

/*  Step 2 of upgrade.h. */
static bool awaits_upgrade (const group_view_t *view)
{
    const uint64_t release = view->release ? view->release : view->oldest_release;
    return view->aggregation.shards && view->members.count > 1 && release && release < RELEASE;
}

static void check_join (contributor_t *self, context_t *ctx)
{
    if (!self->join)
        return;
    const bool announces = self->exchange.model.parameters > 0;
    if (announces && atomic_load (&self->exchange.args->shared->stopping)) {
        context_reply_failure (ctx, self->join, NEXUS_CANCELLED,
                               "this rank must stop before it trains: nexus job show %s says why",
                               self->exchange.args->job_id);
        message_release (&self->join);
    } else if (self->exchange.has_view && self->exchange.view.complete && is_in_view (self) &&
               !(announces && self->exchange.view.awaits_model) &&
               !awaits_upgrade (&self->exchange.view) &&
               record_key_equal (&self->exchange.view.members.items[self->exchange.args->rank].key,
                                 context_node (ctx))) {
        context_reply (ctx, self->join, &done_record, &(done_t){0});
        message_release (&self->join);
    } else if (deadlines_is_over (&self->exchange.deadlines, context_now (ctx), self->join_since_ns,
                                  self->join_ms)) {
        char text[300], limit[DEADLINES_TEXT_MAX];
        deadlines_explain (&self->exchange.deadlines, "NEXUS_JOIN_TIMEOUT", limit);
        exchange_describe_wait (&self->exchange, NULL, text);
        if (announces && self->exchange.view.complete)
            snprintf (text, sizeof (text), "the masters to plan the memory of its aggregators");
        context_reply_failure (ctx, self->join, NEXUS_DEADLINE,
                               "the group of job %s did not come together in time: waited for %s%s",
                               self->exchange.args->job_id, text, limit);
        message_release (&self->join);
    }
}

/*  A rank contributes as this process until the view names another one. */
static void use_view (contributor_t *self, context_t *ctx)
{
    level_t *level = level_new (&self->exchange.view);
    member_t *members = memory_new (self->exchange.view.members.count * sizeof (*members));
    self->exchange.up.epoch = self->exchange.view.epoch;
    for (size_t part = 0; part < self->exchange.view.aggregation.shards; part++) {
        relay_t above = level_above_rank (level, part, self->exchange.args->rank);
        shard_address_t address = uplink_find_address (&self->exchange.view, part, &above);
        level_list_members (level, part, &above, members);
        uplink_set_identity (&self->exchange.up, ctx, self->exchange.args->rank,
                             members[self->exchange.args->rank].incarnation);
        uplink_set_peer (&self->exchange.up, ctx, part, &address);
        const relay_t collector = level_find_collector (level, part, self->exchange.args->rank);
        address = collector.kind ? uplink_find_address (&self->exchange.view, part, &collector)
                                 : (shard_address_t){0};
        if (self->exchange.view.min_ranks)
            uplink_set_peer (&self->exchange.up, ctx, self->exchange.view.aggregation.shards + part,
                             &address);
    }
    first_set_view (&self->exchange, ctx);
    for (size_t peer = 0; peer < self->exchange.up.peers.count; peer++)
        dial (self, ctx, peer);
    sums_set_view (&self->exchange, ctx, level);
    free (members);
    level_destroy (&level);
}

static void pass_view_on (const contributor_t *self, context_t *ctx)
{
    if (!self->exchange.args->communicator || !self->exchange.has_view)
        return;
    group_view_t view = self->exchange.view;
    view.waits_for = self->exchange.deadlines.cause;
    address_t communicator = address_local (self->exchange.args->communicator, 0);
    context_send (ctx, &communicator, &group_view_record, &view);
    address_t participant = address_local (COORDINATION_PARTICIPANT, 0);
    if (view.min_ranks)
        context_send (ctx, &participant, &group_view_record, &view);
}

static void receive_view (contributor_t *self, context_t *ctx, const group_view_t *view)
{
    arena_t arena;
    group_view_t copy;
    /*  The worker changes the cause within a version. */
    const char *cause = awaits_upgrade (view) ? AWAITS_UPGRADE : view->waits_for;
    bool has_new_cause = strcmp (self->exchange.deadlines.cause, cause ? cause : "") != 0;
    deadlines_set_cause (&self->exchange.deadlines, context_now (ctx), cause);
    if (!is_usable (self, view)) {
        if (has_new_cause)
            pass_view_on (self, ctx);
        return;
    }
    arena_init (&arena, 0, NULL, 0);
    if (record_clone (&group_view_record, view, &arena, &copy) < 0) {
        arena_reset (&arena);
        return;
    }
    bool new_epoch = self->exchange.has_view && view->epoch > self->exchange.view.epoch;
    arena_reset (&self->arena);
    self->arena = arena;
    self->exchange.view = copy;
    permit_hosts (self);
    if (!self->exchange.has_view)
        self->dialled = memory_new ((3 * copy.aggregation.shards + 1) * sizeof (*self->dialled));
    self->exchange.has_view = true;
    atomic_store (&self->exchange.args->shared->epoch, copy.epoch);
    atomic_store (&self->exchange.args->shared->quorum, (int)copy.aggregation.quorum);
    atomic_store (&self->exchange.args->shared->codec,
                  copy.aggregation.int2 ? (int)CODEC_INT2 : copy.aggregation.codec);
    atomic_store (&self->exchange.args->shared->min_ranks, (int)copy.min_ranks);
    atomic_store (&self->exchange.args->shared->oldest_release, (int)copy.oldest_release);
    atomic_store (&self->exchange.args->shared->has_aggregators, copy.aggregation.shards > 0);
    atomic_store (&self->exchange.args->shared->site_rate, find_site_rate (self));
    atomic_store (&self->exchange.args->shared->served_share, find_served_share (self));
    for (size_t i = 0; new_epoch && i < self->exchange.open.count; i++)
        self->exchange.open.items[i]->progress_ns = context_now (ctx);
    if (is_in_view (self))
        use_view (self, ctx);
    pass_view_on (self, ctx);
    check_membership (self, ctx);
    open_calls_pump (&self->exchange, ctx);
    check_join (self, ctx);
}

/*  ---- what the group waits for --------------------------------------------------------------- */

/*  Names the cause of a long wait in the rank's output. */
static void report_wait (contributor_t *self, context_t *ctx)
{
    const open_t *latest = NULL;
    int64_t since_ns = self->join ? self->join_since_ns : -1;
    for (size_t i = 0; i < self->exchange.open.count; i++) {
        const open_t *open = self->exchange.open.items[i];
        if (first_only_gives (open) && !strncmp (self->exchange.deadlines.cause, "Transfer:", 9))
            continue; /* the line of the transfer says that */
        if (!exchange_is_leaving (open->call) && open->progress_ns > since_ns) {
            since_ns = open->progress_ns;
            latest = open;
        }
    }
    const communicator_state_t *communicator = &self->metrics.communicator;
    bool is_communicator = communicator->waits_for[0] && communicator->progress_ns > since_ns;
    if (is_communicator)
        since_ns = communicator->progress_ns;
    if (since_ns < 0 ||
        !deadlines_is_line_due (&self->exchange.deadlines, context_now (ctx), since_ns))
        return;
    char whom[300];
    exchange_describe_wait (&self->exchange, latest, whom);
    deadlines_log_wait (&self->exchange.deadlines, exchange_notices (&self->exchange, ctx),
                        context_now (ctx), since_ns,
                        is_communicator ? communicator->waits_for : whom);
}

/*  ---- leaving -------------------------------------------------------------------------------- */

static void check_leave (contributor_t *self, context_t *ctx)
{
    if (!self->leave || !self->leave_flushes)
        return;
    rank_metrics_count_batches (&self->metrics, ctx, true);
    if (!rank_metrics_delivered (&self->metrics) && context_now (ctx) < self->leave_until) {
        rank_metrics_flush (&self->metrics, ctx);
        return;
    }
    context_reply (ctx, self->leave, &done_record, &(done_t){0});
    message_release (&self->leave);
    self->leave_flushes = false;
}

/*  Called when the final barrier has ended, with or without success. */
static void flush (contributor_call_t *call, context_t *ctx)
{
    contributor_t *self = call->context;
    self->leave_flushes = true;
    self->leave_until = context_now (ctx) + MS_TO_NS (5000);
}

/*  A rank that leaves may have the only copy of a result that a shard has lost before the other
    ranks had it. So after a success, it waits for them, unless the job is elastic. */
static void receive_leave (contributor_t *self, context_t *ctx, const message_t *message,
                           const contributor_leave_t *with)
{
    if (self->leave || (self->exchange.open.count && !with->stays)) {
        context_reply_failure (ctx, message, NEXUS_INVALID, "a call is open: wait for it first");
        return;
    }
    self->leave = message_retain ((message_t *)message);
    if (with->stays) {
        self->leave_flushes = true;
        self->leave_until = context_now (ctx) + MS_TO_NS (1000);
        return;
    }
    self->leaving = (contributor_call_t){
        .terms = {.operation = OPERATION_BARRIER, .tensor = "", .step = LEAVE_STEP},
        .ended = flush,
        .context = self};
    if (with->at_once || self->exchange.failed || !self->exchange.succeeded ||
        self->exchange.dismissal || !self->exchange.view.aggregation.shards ||
        self->exchange.view.min_ranks)
        flush (&self->leaving, ctx);
    else
        open_calls_start (&self->exchange, ctx, &self->leaving);
    check_leave (self, ctx);
}

/*  ---- the behaviour -------------------------------------------------------------------------- */

static void receive_local (contributor_t *self, context_t *ctx, const message_t *message)
{
    const call_start_t *start = message_body (message, call_start);
    const contributor_join_t *join = message_body (message, contributor_join);
    const contributor_leave_t *leave = message_body (message, contributor_leave);
    const contributor_report_t *report = message_body (message, contributor_report);
    const exchange_progress_t *progress = message_body (message, exchange_progress);
    const contributor_loan_t *loan = message_body (message, contributor_loan);
    const peer_event_t *event = message_body (message, peer_event);
    const link_load_t *load = message_body (message, link_load);
    if (event && event->up) {
        uplink_reconnected (&self->exchange.up, ctx, &event->node);
    } else if (load) {
        codec_auto_report (&self->exchange.encoding, load);
        atomic_store (&self->exchange.args->shared->link_rate, load->bytes_per_s);
        self->load_ns = context_now (ctx);
    } else if (start) {
        open_calls_start (&self->exchange, ctx, (contributor_call_t *)(uintptr_t)start->call);
    } else if (join && !self->join) {
        self->join = message_retain ((message_t *)message);
        self->join_since_ns = context_now (ctx);
        self->join_ms = join->timeout_ms;
        if (model_size_has_news (&self->exchange.model, &join->model)) {
            self->exchange.model = model_size_combine (&self->exchange.model, &join->model);
            self->exchange.asked_at = 0;
            exchange_ask_view (&self->exchange, ctx);
        }
        check_join (self, ctx);
    } else if (join) {
        context_reply_failure (ctx, message, NEXUS_INVALID, "another thread announces a model");
    } else if (leave) {
        receive_leave (self, ctx, message, leave);
    } else if (report) {
        rank_metrics_report (&self->metrics, ctx, report);
    } else if (loan && loan->ends) {
        exchange_reclaim (&self->exchange, (const void *)(uintptr_t)loan->data);
        context_reply (ctx, message, &done_record, &(done_t){0});
    } else if (loan) {
        series_lend (&self->exchange.series, (const void *)(uintptr_t)loan->data);
    } else if (progress) {
        rank_metrics_take_progress (&self->metrics, ctx, progress);
    } else if (message_body (message, gpus_done)) {
        open_calls_take_gpu_work (&self->exchange, ctx);
    }
}

static void contributor_receive (void *state, context_t *ctx, const message_t *message)
{
    contributor_t *self = state;
    const chunk_result_t *result = message_body (message, chunk_result);
    const group_view_t *view = message_body (message, group_view);
    const sum_order_t *order = message_body (message, sum_order);
    bool agent = message->role == ROLE_WORKER &&
                 record_key_equal (&message->from.node, &self->exchange.args->agent);
    if (result && message->role == ROLE_WORKER) {
        if (message->payload)
            atomic_fetch_add (&self->exchange.args->shared->pulled, message->payload->size);
        if (!uplink_receive (&self->exchange.up, ctx, message, result) && result->ticket)
            exchange_ask_view (&self->exchange, ctx);
    } else if (view && agent) {
        receive_view (self, ctx, view);
    } else if (order && agent) {
        sums_take_order (&self->exchange, ctx, order);
        open_calls_pump (&self->exchange, ctx);
    } else if (message_body (message, task_stop) && agent) {
        atomic_store (&self->exchange.args->shared->stopping, 1);
        rank_metrics_count_batches (&self->metrics, ctx, true); /* it may be killed soon */
        rank_metrics_flush (&self->metrics, ctx);
    } else if (message->flags & MESSAGE_REPLY) {
        rank_metrics_answer (&self->metrics, message);
    } else if (message->role == ROLE_LOCAL) {
        receive_local (self, ctx, message);
    }
    check_leave (self, ctx);
}

static void contributor_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    (void)data;
    contributor_t *self = state;
    int64_t now = context_now (ctx);
    bool whole = self->exchange.has_view && self->exchange.view.complete && !self->join;
    /*  The answer grows with the ranks, so a large job asks less often. */
    const int64_t again_ms = 10000 * (1 + (int64_t)self->exchange.view.members.count / 128);
    if (now - self->exchange.asked_at >= MS_TO_NS (whole ? again_ms : 1000))
        exchange_ask_view (&self->exchange, ctx);
    if (now - self->load_ns >= MS_TO_NS (30000))
        atomic_store (&self->exchange.args->shared->link_rate, 0);
    report_wait (self, ctx);
    check_join (self, ctx);
    sums_tick (&self->exchange, ctx);
    open_calls_take_gpu_work (&self->exchange, ctx);
    uplink_tick (&self->exchange.up, ctx);
    open_calls_check (&self->exchange, ctx);
    transfer_watch_tick (&self->metrics.transfer, &self->exchange, ctx);
    rank_metrics_count_batches (&self->metrics, ctx, false);
    rank_metrics_measure_steps (&self->metrics, ctx);
    if (now - self->metrics.metrics_at >= MS_TO_NS (1000))
        rank_metrics_flush (&self->metrics, ctx);
    if (now - self->metrics.profile_at >= MS_TO_NS (1000))
        rank_metrics_send_profile (&self->metrics, ctx);
    check_leave (self, ctx);
    context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), 0);
}

static int contributor_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    contributor_t *self = state;
    self->exchange.args = args;
    self->exchange.agent = address_remote (&self->exchange.args->agent, "agent", 0);
    self->exchange.up.events = &open_calls_events;
    self->exchange.up.owner = &self->exchange;
    self->metrics.exchange = &self->exchange;
    series_table_init (&self->exchange.series);
    self->exchange.up.job_id = self->exchange.args->job_id;
    self->exchange.up.release = RELEASE;
    profiler_init (&self->exchange.profiler, ctx);
    sums_start (&self->exchange, ctx);
    address_t lane = address_local ("lane", 0);
    context_send (ctx, &lane, &link_subscribe_record, &(link_subscribe_t){0});
    arena_init (&self->arena, 0, NULL, 0);
    exchange_ask_view (&self->exchange, ctx);
    context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), 0);
    return 0;
}

static void contributor_stop (void *state, context_t *ctx)
{
    contributor_t *self = state;
    open_calls_fail_all (&self->exchange, ctx, NEXUS_CANCELLED, "this process leaves the group");
    sums_stop (&self->exchange, ctx);
    gpus_stop (&self->exchange, ctx);
    uplink_free (&self->exchange.up);
    series_table_free (&self->exchange.series);
    window_reset (&self->exchange.window);
    array_free (&self->exchange.open);
    array_free (&self->exchange.ended);
    profiler_free (&self->exchange.profiler);
    free (self->dialled);
    message_release (&self->join);
    message_release (&self->leave);
    arena_reset (&self->arena);
}

const behaviour_t contributor_behaviour = {
    .name = "contributor",
    .state_size = sizeof (contributor_t),
    .start = contributor_start,
    .receive = contributor_receive,
    .timer = contributor_timer,
    .stop = contributor_stop,
};
