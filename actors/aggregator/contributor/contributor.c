/*  contributor - its life: the view, joining, leaving */
#include "actors/aggregator/contributor/contributor_private.h"

#include "actors/aggregator/level.h"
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
#define RECORD_SELF gpus_done_t
RECORD_DEFINE (gpus_done, 0, 0, "GPUs have done work.", GPUS_DONE)
#undef RECORD_SELF
/* clang-format on */

/*  ---- connections ---------------------------------------------------------------------------- */

static const char *find_endpoint (const contributor_t *self, const record_key_t *node)
{
    for (size_t i = 0; i < self->view.hosts.count; i++)
        if (record_key_equal (&self->view.hosts.items[i].node, node))
            return self->view.hosts.items[i].endpoint;
    return NULL;
}

static bool is_used (const contributor_t *self, const record_key_t *node)
{
    for (size_t i = 0; i < self->view.aggregation.shards; i++)
        if (record_key_equal (&self->up.peers.items[i].address.node, node))
            return true;
    return false;
}

/*  Connects to the node of a part, and closes the connection to the one before if nothing is left
    there. */
static void dial (contributor_t *self, context_t *ctx, size_t part)
{
    record_key_t before = self->dialled[part], node = self->up.peers.items[part].address.node;
    address_t lane = address_local ("lane", 0);
    const char *endpoints[1] = {find_endpoint (self, &node)};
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

void contributor_ask_view (contributor_t *self, context_t *ctx)
{
    int64_t now = context_now (ctx);
    if (self->asked_at && now - self->asked_at < MS_TO_NS (300))
        return;
    task_join_t join = {
        .job_id = self->args->job_id, .rank = self->args->rank, .attempt = self->args->attempt};
    self->asked_at = now;
    context_send (ctx, &self->agent, &task_join_record, &join);
}

static bool is_usable (const contributor_t *self, const group_view_t *view)
{
    if (strcmp (view->job_id ? view->job_id : "", self->args->job_id) != 0 ||
        view->members.count != self->args->world || self->args->rank >= self->args->world ||
        view->shards.count < view->aggregation.shards ||
        (view->aggregation.shards && view->aggregation.chunk_bytes < sizeof (float)))
        return false;
    return !self->has_view ||
           (view->aggregation.shards == self->view.aggregation.shards &&
            (view->epoch > self->view.epoch ||
             (view->epoch == self->view.epoch && view->version > self->view.version)));
}

static void check_join (contributor_t *self, context_t *ctx)
{
    if (!self->join)
        return;
    if (self->has_view && self->view.complete &&
        record_key_equal (&self->view.members.items[self->args->rank].key, context_node (ctx))) {
        context_reply (ctx, self->join, &done_record, &(done_t){0});
        message_release (&self->join);
    } else if (deadlines_is_over (&self->deadlines, context_now (ctx), self->join_since_ns,
                                  self->join_ms)) {
        char text[300], limit[DEADLINES_TEXT_MAX];
        deadlines_explain (&self->deadlines, "NEXUS_JOIN_TIMEOUT", limit);
        contributor_waits_for (self, NULL, text);
        context_reply_failure (ctx, self->join, NEXUS_DEADLINE,
                               "the group of job %s did not come together in time: waited for %s%s",
                               self->args->job_id, text, limit);
        message_release (&self->join);
    }
}

/*  A rank contributes as this process until the view names another one. */
static void use_view (contributor_t *self, context_t *ctx)
{
    level_t *level = level_new (&self->view);
    member_t *members = memory_new (self->args->world * sizeof (*members));
    self->up.epoch = self->view.epoch;
    for (size_t part = 0; part < self->view.aggregation.shards; part++) {
        relay_t above = level_above_rank (level, part, self->args->rank);
        shard_address_t address = uplink_find_address (&self->view, part, &above);
        level_list_members (level, part, &above, members);
        uplink_set_identity (&self->up, ctx, self->args->rank,
                             members[self->args->rank].incarnation);
        uplink_set_peer (&self->up, ctx, part, &address);
    }
    for (size_t part = 0; part < self->view.aggregation.shards; part++)
        dial (self, ctx, part);
    sums_set_view (self, ctx, level);
    free (members);
    level_destroy (&level);
}

static void pass_view_on (const contributor_t *self, context_t *ctx)
{
    if (!self->args->communicator || !self->has_view)
        return;
    group_view_t view = self->view;
    view.waits_for = self->deadlines.cause;
    address_t communicator = address_local (self->args->communicator, 0);
    context_send (ctx, &communicator, &group_view_record, &view);
}

static void receive_view (contributor_t *self, context_t *ctx, const group_view_t *view)
{
    arena_t arena;
    group_view_t copy;
    /*  The worker changes the cause within a version. */
    bool has_new_cause =
        strcmp (self->deadlines.cause, view->waits_for ? view->waits_for : "") != 0;
    deadlines_set_cause (&self->deadlines, context_now (ctx), view->waits_for);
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
    bool new_epoch = self->has_view && view->epoch > self->view.epoch;
    arena_reset (&self->arena);
    self->arena = arena;
    self->view = copy;
    if (!self->has_view)
        self->dialled = memory_new ((copy.aggregation.shards + 1) * sizeof (*self->dialled));
    self->has_view = true;
    atomic_store (&self->args->shared->epoch, copy.epoch);
    atomic_store (&self->args->shared->quorum, (int)copy.aggregation.quorum);
    for (size_t i = 0; new_epoch && i < self->open.count; i++)
        self->open.items[i]->progress_ns = context_now (ctx);
    use_view (self, ctx);
    pass_view_on (self, ctx);
    if (copy.members.items[self->args->rank].attempt > self->args->attempt && !self->replaced) {
        self->replaced = true;
        contributor_fail_calls (self, ctx, NEXUS_CANCELLED,
                                "another attempt of this rank runs: this process must end");
    }
    contributor_pump_calls (self, ctx);
    check_join (self, ctx);
}

/*  ---- what the group waits for --------------------------------------------------------------- */

static size_t append (char text[300], size_t length, const char *format, size_t number,
                      const char *why)
{
    if (length < 250)
        length +=
            (size_t)snprintf (text + length, 300 - length, format, length ? ", " : "", number, why);
    return length;
}

void contributor_waits_for (const contributor_t *self, const open_t *open, char text[300])
{
    size_t length = 0;
    text[0] = '\0';
    if (!self->has_view) {
        snprintf (text, 300, "the worker's agent");
        return;
    }
    for (size_t rank = 0; rank < self->view.members.count; rank++) {
        const group_member_t *member = &self->view.members.items[rank];
        if (!member->done && record_key_is_zero (&member->key))
            length = append (text, length, "%srank %zu (%s)", rank, "not running");
    }
    for (size_t part = 0; part < self->view.aggregation.shards; part++)
        if (!self->view.shards.items[level_copy_in_use (&self->view, part)].ready)
            length = append (text, length, "%saggregator %zu (%s)", part, "not serving");
    if (!length && open && open->awaits_input)
        length = (size_t)snprintf (text, 300, "the program's own work on the GPU");
    for (size_t part = 0; !length && open && part < self->up.peers.count; part++)
        if (self->up.peers.items[part].waiting[0])
            length = (size_t)snprintf (text, 300, "%s", self->up.peers.items[part].waiting);
    if (!length && open && open->on_gpu)
        length =
            (size_t)snprintf (text, 300, "GPU %d (it is busy with other work)", open->call->gpu);
    if (!length)
        snprintf (text, 300, open ? "the aggregators (no answer)" : "the group");
}

log_t *contributor_notices (const contributor_t *self, const context_t *ctx)
{
    return self->args->notices ? self->args->notices : context_log (ctx);
}

/*  Names the cause of a long wait in the rank's output. */
static void report_wait (contributor_t *self, context_t *ctx)
{
    const open_t *latest = NULL;
    int64_t since_ns = self->join ? self->join_since_ns : -1;
    for (size_t i = 0; i < self->open.count; i++) {
        const open_t *open = self->open.items[i];
        if (open->call != &self->leaving && open->progress_ns > since_ns) {
            since_ns = open->progress_ns;
            latest = open;
        }
    }
    const communicator_state_t *communicator = &self->communicator;
    bool is_communicator = communicator->waits_for[0] && communicator->progress_ns > since_ns;
    if (is_communicator)
        since_ns = communicator->progress_ns;
    if (since_ns < 0 || !deadlines_is_line_due (&self->deadlines, context_now (ctx), since_ns))
        return;
    char whom[300];
    contributor_waits_for (self, latest, whom);
    deadlines_log_wait (&self->deadlines, contributor_notices (self, ctx), context_now (ctx),
                        since_ns, is_communicator ? communicator->waits_for : whom);
}

/*  ---- leaving -------------------------------------------------------------------------------- */

static void check_leave (contributor_t *self, context_t *ctx)
{
    if (!self->leave || !self->leave_flushes)
        return;
    if (!metrics_delivered (self) && context_now (ctx) < self->leave_until) {
        metrics_flush (self, ctx);
        return;
    }
    context_reply (ctx, self->leave, &done_record, &(done_t){0});
    message_release (&self->leave);
}

/*  Called when the final barrier has ended, with or without success. */
static void flush (contributor_call_t *call, context_t *ctx)
{
    contributor_t *self = call->context;
    self->leave_flushes = true;
    self->leave_until = context_now (ctx) + MS_TO_NS (5000);
}

/*  A rank that leaves may have the only copy of a result that a shard has lost before the other
    ranks had it. So after a success, it waits for them. */
static void receive_leave (contributor_t *self, context_t *ctx, const message_t *message,
                           const contributor_leave_t *with)
{
    if (self->leave || self->open.count) {
        context_reply_failure (ctx, message, NEXUS_INVALID, "a call is open: wait for it first");
        return;
    }
    self->leave = message_retain ((message_t *)message);
    self->leaving = (contributor_call_t){
        .terms = {.operation = OPERATION_BARRIER, .tensor = "", .step = LEAVE_STEP},
        .ended = flush,
        .context = self};
    if (with->at_once || self->failed || !self->succeeded || self->replaced ||
        !self->view.aggregation.shards)
        flush (&self->leaving, ctx);
    else
        contributor_start_call (self, ctx, &self->leaving);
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
    const peer_event_t *event = message_body (message, peer_event);
    const link_load_t *load = message_body (message, link_load);
    if (event && event->up) {
        uplink_reconnected (&self->up, ctx, &event->node);
    } else if (load) {
        codec_auto_report (&self->encoding, load);
    } else if (start) {
        contributor_start_call (self, ctx, (contributor_call_t *)(uintptr_t)start->call);
    } else if (join && !self->join) {
        self->join = message_retain ((message_t *)message);
        self->join_since_ns = context_now (ctx);
        self->join_ms = join->timeout_ms;
        check_join (self, ctx);
    } else if (leave) {
        receive_leave (self, ctx, message, leave);
    } else if (report) {
        metrics_report (self, ctx, report);
    } else if (progress) {
        metrics_take_progress (self, ctx, progress);
    } else if (message_body (message, gpus_done)) {
        gpus_take_done (self, ctx);
        sums_take_done (self, ctx);
    }
}

static void contributor_receive (void *state, context_t *ctx, const message_t *message)
{
    contributor_t *self = state;
    const chunk_result_t *result = message_body (message, chunk_result);
    const group_view_t *view = message_body (message, group_view);
    const sum_order_t *order = message_body (message, sum_order);
    bool agent =
        message->role == ROLE_WORKER && record_key_equal (&message->from.node, &self->args->agent);
    if (result && message->role == ROLE_WORKER) {
        if (message->payload)
            atomic_fetch_add (&self->args->shared->pulled, message->payload->size);
        if (!uplink_receive (&self->up, ctx, message, result) && result->ticket)
            contributor_ask_view (self, ctx);
    } else if (view && agent) {
        receive_view (self, ctx, view);
    } else if (order && agent) {
        sums_take_order (self, ctx, order);
    } else if (message_body (message, task_stop) && agent) {
        atomic_store (&self->args->shared->stopping, 1);
    } else if (message->flags & MESSAGE_REPLY) {
        metrics_answer (self, message);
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
    bool whole = self->has_view && self->view.complete;
    if (now - self->asked_at >= MS_TO_NS (whole ? 10000 : 1000))
        contributor_ask_view (self, ctx);
    report_wait (self, ctx);
    check_join (self, ctx);
    gpus_take_done (self, ctx);
    sums_tick (self, ctx);
    uplink_tick (&self->up, ctx);
    contributor_check_calls (self, ctx);
    if (now - self->metrics_at >= MS_TO_NS (1000))
        metrics_flush (self, ctx);
    if (now - self->profile_at >= MS_TO_NS (1000))
        metrics_send_profile (self, ctx);
    check_leave (self, ctx);
    context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), 0);
}

static int contributor_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    contributor_t *self = state;
    self->args = args;
    self->agent = address_remote (&self->args->agent, "agent", 0);
    self->up.events = &contributor_events;
    self->up.owner = self;
    self->up.job_id = self->args->job_id;
    profiler_init (&self->profiler, ctx);
    sums_start (self, ctx);
    address_t lane = address_local ("lane", 0);
    context_send (ctx, &lane, &link_subscribe_record, &(link_subscribe_t){0});
    arena_init (&self->arena, 0, NULL, 0);
    contributor_ask_view (self, ctx);
    context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), 0);
    return 0;
}

static void contributor_stop (void *state, context_t *ctx)
{
    contributor_t *self = state;
    contributor_fail_calls (self, ctx, NEXUS_CANCELLED, "this process leaves the group");
    sums_stop (self, ctx);
    gpus_stop (self, ctx);
    uplink_free (&self->up);
    series_free_all (self);
    array_free (&self->open);
    array_free (&self->ended);
    profiler_free (&self->profiler);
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
