#include "transport/link/link_flows.h"

#include "transport/connect/proxy.h"

#include <assert.h>
#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

/*  A hangup overtakes the data in the mailbox. So a data lane sends itself this, which does not. */
RECORD_DECLARE (late_hangup, LINK_HANGUP)
#define RECORD_SELF late_hangup_t
RECORD_DEFINE (late_hangup, 0, RECORD_DATA_PLANE, "A hangup behind the data.", LINK_HANGUP)
#undef RECORD_SELF

const record_t *const link_own_records[] = {
    &link_hello_record, &link_credit_record, &link_refusal_record, &link_piece_record,
    &flow_open_record,  &flow_piece_record,  &flow_ack_record};
const size_t link_own_record_count = sizeof link_own_records / sizeof link_own_records[0];

#define TICK_MS     100
#define STEP_MS     FLOWS_STEP_MS
#define WATCH_TICKS (STALL_STEP_MS / TICK_MS)

/*  The data of a timer: a peer_t *, or one of these. */
#define TIMER_TICK 0
#define TIMER_STEP 1

/*  ---- messages from local actors ------------------------------------------- */

static void reply_done (context_t *ctx, const message_t *message)
{
    context_reply (ctx, message, &done_record, &(done_t){0});
}

static const char *bad_endpoint (const link_dial_t *dial)
{
    char host[256], port[16];
    for (size_t i = 0; i < dial->endpoints.count; i++) {
        const char *endpoint = dial->endpoints.items[i];
        if (strlen (endpoint) >= sizeof ((endpoints_t *)0)->items[0] ||
            resolve_split_dialled (endpoint, host, port) == -1)
            return endpoint;
    }
    return NULL;
}

/*  Adds the key to the keyring, which is the only list of permitted keys. */
static int permit (link_t *self, const link_dial_t *dial, nexus_error_t *error)
{
    keyring_entry_t entry;
    if (keyring_find (self->config->keyring, self->config->domain, &dial->node,
                      NS_TO_MS (context_now (self->ctx)), &entry))
        return 0;
    entry = (keyring_entry_t){.key = dial->node, .role = (role_t)dial->role};
    snprintf (entry.name, sizeof entry.name, "%s", dial->name ? dial->name : "");
    return keyring_allow (self->config->keyring, self->config->domain, &entry, error);
}

static void on_dial (link_t *self, const message_t *message, const link_dial_t *dial)
{
    nexus_error_t error;
    const char *bad = bad_endpoint (dial);
    if (bad || dial->endpoints.count == 0 || dial->endpoints.count > ENDPOINTS_MAX ||
        record_key_is_zero (&dial->node)) {
        context_reply_failure (self->ctx, message, NEXUS_INVALID,
                               "link: \"%s\" is not an endpoint: write tcp://HOST:PORT",
                               bad ? bad : "");
        return;
    }
    peer_t *peer = permit (self, dial, &error) == 0 ? peer_find_or_add (self, &dial->node) : NULL;
    if (!peer) {
        context_reply_failure (self->ctx, message, NEXUS_EXHAUSTED, "link: too many peers");
        return;
    }
    DIAL_STEP (self, peer, DIAL_START, .endpoints = &dial->endpoints);
    channels_follow_dial (self, peer);
    holders_add (self, peer, dial->held ? &message->from : NULL);
    reply_done (self->ctx, message);
}

static void try_hang_up (link_t *self, peer_t *peer)
{
    send_flush (self, peer);
    if (!drain_is_done (self, peer, &peer->out))
        return;
    bundle_finish (&peer->out);
    dial_stop (self, peer);
    if (!peer->route)
        send_drop_all (self, peer, DROP_HANGUP);
}

/*  On a data lane, each step repeats this until all frames have arrived. */
static void hang_up (link_t *self, peer_t *peer)
{
    if (self->config->data)
        context_send (self->ctx, context_self (self->ctx), &late_hangup_record,
                      &(late_hangup_t){peer->key});
    else
        try_hang_up (self, peer);
}

static void on_late_hangup (link_t *self, const late_hangup_t *hangup)
{
    peer_t *peer = peer_find (self, &hangup->node);
    if (peer && !(peer->dial && holders_need (peer->dial)))
        try_hang_up (self, peer);
}

static void on_hangup (link_t *self, const message_t *message, const link_hangup_t *hangup)
{
    peer_t *peer = peer_find (self, &hangup->node);
    if (peer && holders_hang_up (peer, &message->from))
        hang_up (self, peer);
    reply_done (self->ctx, message);
}

static void on_subscribe (link_t *self, const message_t *message, const link_subscribe_t *body)
{
    if (body->off) {
        subscribers_remove (&self->subscribers, &message->from);
        reply_done (self->ctx, message);
        return;
    }
    const uint64_t topics = TOPIC_EVENTS | (body->progress ? TOPIC_PROGRESS : 0U);
    if (!subscribers_add (&self->subscribers, &message->from, topics)) {
        context_reply_failure (self->ctx, message, NEXUS_EXHAUSTED,
                               "link: more than %d subscribers", SUBSCRIBERS_MAX);
        return;
    }
    context_watch (self->ctx, &message->from);
    reply_done (self->ctx, message);
    for (peer_t *peer = self->peers; peer; peer = peer->next)
        if (peer->up) {
            peer_event_t event = peer_event_of (peer);
            context_send (self->ctx, &message->from, &peer_event_record, &event);
        }
}

static void on_status (link_t *self, const message_t *message)
{
    const char *items[ENDPOINTS_MAX];
    size_t count = self->config->endpoint_count;
    for (size_t i = 0; i < count; i++)
        items[i] = self->bound[i];
    link_status_t status = {
        .endpoints = {items, count}, .peers = self->up_count, .local = self->bound[count]};
    context_reply (self->ctx, message, &link_status_record, &status);
}

static void on_down (link_t *self, const down_t *down)
{
    address_t address = address_local (down->actor, down->instance);
    /*  A child is started again when it is needed. */
    if (address_equal (&address, &self->resolver))
        self->resolver = (address_t){0};
    if (address_equal (&address, &self->bridge))
        self->bridge = (address_t){0};
    subscribers_remove (&self->subscribers, &address);
    for (peer_t *peer = self->peers; peer; peer = peer->next)
        if (holders_end (peer, &address))
            hang_up (self, peer);
}

static void on_load (link_t *self, const link_load_t *load)
{
    if (load->bytes_per_s)
        subscribers_send (&self->subscribers, self->ctx, TOPIC_EVENTS, &link_load_record, load);
    if (self->measure.phase == MEASURE_ASKS)
        measure_end (self, load);
}

static bool is_from_directory (const link_t *self, const message_t *message)
{
    const address_t *directory = &self->config->directory;
    return *directory->actor && (message->role == ROLE_LOCAL ||
                                 record_key_equal (&message->from.node, &directory->node));
}

static void link_receive (void *state, context_t *ctx, const message_t *message)
{
    link_t *self = state;
    keys_check (self);
    if (!record_key_is_zero (&message->to.node) &&
        !record_key_equal (&message->to.node, context_node (ctx))) {
        peer_t *peer = peer_find_or_add (self, &message->to.node);
        /*  The link does not change the message, only its reference count. */
        send_message (self, peer ? channel_choose (self, peer, message) : NULL,
                      message_retain ((message_t *)message));
        return;
    }
    const link_dial_t *dial;
    const link_hangup_t *hangup;
    const late_hangup_t *late;
    const link_subscribe_t *subscribe;
    const down_t *down;
    const path_changed_t *changed = message_body (message, path_changed);
    bool from_directory = is_from_directory (self, message);
    if (message->flags & MESSAGE_REPLY && (message->role == ROLE_LOCAL || from_directory))
        dial_reply (self, message);
    else if (changed && from_directory)
        dial_path_changed (self, changed);
    else if (message->role != ROLE_LOCAL)
        link_drop (self, peer_find (self, &message->from.node), DROP_ROLE, "for the link itself");
    else if ((dial = message_body (message, link_dial)))
        on_dial (self, message, dial);
    else if ((hangup = message_body (message, link_hangup)))
        on_hangup (self, message, hangup);
    else if ((late = message_body (message, late_hangup)))
        on_late_hangup (self, late);
    else if ((subscribe = message_body (message, link_subscribe)))
        on_subscribe (self, message, subscribe);
    else if (message_body (message, link_load))
        on_load (self, message->body);
    else if (message_body (message, link_measure))
        measure_begin (self, message);
    else if (message_body (message, link_rekey))
        keys_rekey (self, message);
    else if (message_body (message, link_status))
        on_status (self, message);
    else if (message_body (message, cut_order))
        cut_take (&self->cut, message->body);
    else if ((down = message_body (message, down)))
        on_down (self, down);
    else
        context_reply_failure (ctx, message, NEXUS_INVALID, "link: it does not accept %s messages",
                               message->kind->name);
}

/*  ---- turns and timers ------------------------------------------------------ */

static void link_end_turn (void *state, context_t *ctx)
{
    (void)ctx;
    link_t *self = state;
    keys_check (self);
    keys_step (self);
    if (self->config->data) /* an actor that sends has also taken messages */
        deliver_waiting (self);
    peer_t *next;
    for (peer_t *peer = self->waiting; peer; peer = next) {
        next = peer->waiting_next;
        send_flush (self, peer);
    }
    bundles_end_turn (self);
}

static void tick (link_t *self)
{
    /*  Control connections also have heartbeats, and a master has thousands of them. */
    bool probe = ++self->ticks % ((self->config->data ? 2U : 5U) * WATCH_TICKS) == 0;
    accept_read_events (self); /* a descriptor may belong to another connection now */
    link_cut_tick (self);
    pacer_take_tally (self->ctx, &self->tally);
    for (peer_t *peer = self->peers, *next; peer; peer = next) {
        next = peer->next;
        if (peer->permitted && peer->entry.not_after_ms && !peer_is_permitted (self, peer))
            keys_cut_off (self, peer);
        peer->tick_bytes = 0;
        if (peer->waiting)
            send_expire (self, peer);
        if (self->ticks % WATCH_TICKS == peer->key.bytes[2] % WATCH_TICKS)
            watch_peer (self, peer);
        if (peer->first)
            channel_tick (self, peer);
        else
            peer_report_interruption (self, peer);
        /*  Shows the peer that the connection works. Also finds one that has ended, if its event
            came before its hello was handled. */
        if (probe && peer->in.open)
            connection_send_credit (self, peer, &peer->in);
        /*  A NAT router that has forgotten the connection answers with a reset. And heartbeats count
            for the budget until a message follows: see link_budget.h. */
        if (probe && peer->out.open)
            connection_send_credit (self, peer, &peer->out);
        if (peer_is_unused (peer) && !deliver_is_pending (peer))
            peer_forget (self, peer);
    }
}

static void step (link_t *self)
{
    receive_check_budgets (self);
    deliver_waiting (self);
    bundles_step (self);
    measure_step (self);
    for (peer_t *peer = self->dialled; peer && self->config->data; peer = peer->dial->next) {
        flows_dial_step (self, peer->dial);
        if (!holders_need (peer->dial))
            hang_up (self, peer);
    }
}

static void link_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    link_t *self = state;
    peer_t *peer = (peer_t *)(uintptr_t)data;
    if (data == TIMER_STEP) {
        step (self);
        context_after (ctx, MS_TO_NS (STEP_MS), TIMER_STEP);
    } else if (data == TIMER_TICK) {
        tick (self);
        context_after (ctx, MS_TO_NS (TICK_MS), TIMER_TICK);
    } else
        dial_timer (self, peer, timer);
}

/*  ---- start and stop ------------------------------------------------------ */

static metric_t *counter (link_t *self, const char *name, const char *help, const char *label,
                          const char *value)
{
    buffer_t labels = {0};
    metrics_label (&labels, "link", context_self (self->ctx)->actor);
    if (label)
        metrics_label (&labels, label, value);
    buffer_append (&labels, "", 1);
    metric_t *metric =
        metrics_counter (context_metrics (self->ctx), name, help, (const char *)labels.data);
    buffer_free (&labels);
    return metric;
}

static void start_metrics (link_t *self)
{
    static const char messages[] = "nexus_link_messages_total";
    static const char messages_help[] = "Messages to and from other nodes.";
    static const char bytes[] = "nexus_link_bytes_total";
    static const char bytes_help[] = "Bytes of frames to and from other nodes, before encryption.";
    static const char frames[] = "nexus_link_frames_total";
    static const char frames_help[] =
        "Frames to and from other nodes. A frame can contain several messages.";
    static const char failures[] = "nexus_link_handshake_failures_total";
    static const char failures_help[] = "Connections that failed before the first message.";
    static const char exceeded[] = "nexus_link_exceeded_total";
    static const char exceeded_help[] =
        "Connections that were closed because the peer exceeded its budget.";
    self->metrics.messages_in = counter (self, messages, messages_help, "direction", "in");
    self->metrics.messages_out = counter (self, messages, messages_help, "direction", "out");
    self->metrics.bytes_in = counter (self, bytes, bytes_help, "direction", "in");
    self->metrics.bytes_out = counter (self, bytes, bytes_help, "direction", "out");
    self->metrics.frames_in = counter (self, frames, frames_help, "direction", "in");
    self->metrics.frames_out = counter (self, frames, frames_help, "direction", "out");
    self->metrics.refused = counter (self, failures, failures_help, "reason", "refused");
    self->metrics.failed = counter (self, failures, failures_help, "reason", "handshake");
    self->metrics.exceeded = counter (self, exceeded, exceeded_help, NULL, NULL);
    self->metrics.tls_bytes = counter (self, "nexus_link_tls_bytes_total",
                                       "Bytes of tensors that have come on TLS flows.", NULL, NULL);
    self->metrics.repeated =
        counter (self, "nexus_link_repeated_bytes_total",
                 "Bytes that were sent again, because their flow was slow or lost.", NULL, NULL);
    for (int i = 0; i < DROPS; i++)
        self->metrics.dropped[i] =
            counter (self, "nexus_link_dropped_total", "Messages that were dropped, by reason.",
                     "reason", link_drop_reasons[i].name);
    char label[48];
    snprintf (label, sizeof label, "link=\"%s\"", context_self (self->ctx)->actor);
    self->metrics.connections =
        metrics_gauge (context_metrics (self->ctx), "nexus_link_connections",
                       "Connections that peers have opened, with and without a hello.", label);
    self->metrics.flows =
        metrics_gauge (context_metrics (self->ctx), "nexus_link_flows",
                       "Open flows, besides the first connection to each peer.", label);
    self->metrics.peers =
        metrics_gauge (context_metrics (self->ctx), "nexus_link_peers", "Connected peers.", label);
}

/*  If libzmq has several I/O threads, the first one is only for control messages: a heartbeat must
    not wait for the encryption of a tensor. */
static uint64_t affinity (const link_t *self)
{
    int threads = zmq_ctx_get (runtime_zmq (context_runtime (self->ctx)), ZMQ_IO_THREADS);
    if (threads < 2)
        return 0;
    return self->config->data ? (threads < 64 ? ((uint64_t)1 << threads) - 2 : ~(uint64_t)1) : 1;
}

/*  The directory of a rank is on its worker. */
static int start_pacer (link_t *self, nexus_error_t *error)
{
    self->pacer =
        (pacer_args_t){.lane = *context_self (self->ctx), .worker = self->config->directory.node};
    child_t child = {.behaviour = &pacer_behaviour, .name = "pacer", .args = &self->pacer};
    return context_spawn (self->ctx, &child, error);
}

static int link_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    link_t *self = state;
    const link_config_t *config = args;
    assert (config && config->key && config->keyring && config->catalog && config->domain);
    assert (config->endpoint_count <= ENDPOINTS_MAX);
    assert (config->witness_count <= LINK_WITNESSES_MAX);
    self->ctx = ctx;
    self->config = config;
    self->handlers.server = receive_server;
    self->handlers.server_events = receive_server_events;
    self->handlers.client = receive_client;
    self->handlers.client_events = receive_client_events;
    self->handlers.attempt_events = receive_attempt_events;
    self->handlers.flow = receive_flow;
    self->dialers = (dialers_t){.shared_endpoints = &config->shared_endpoints,
                                .has_directory = *config->directory.actor != 0,
                                .proxy_applies = proxy_applies};
    self->claim =
        (claim_t){.incarnation = claim_incarnation (context_wall_ms (ctx), context_random (ctx)),
                  .progress = config->progress};
    if (config->processes)
        self->claim.before = last_processes_own (config->processes);
    self->wait.began_ns = context_now (ctx);
    self->window = (uint64_t)(config->data ? 32 * MIB : 8 * MIB);
    self->profile = (link_profile_t){
        .key = &self->key,
        .domain = config->domain,
        .data = config->data,
        .frame_max = config->data ? 16 * MIB : 4 * MIB,
        .high_water = config->data ? 256 : 1000,
        .affinity = affinity (self),
    };
    /*  The rest is for other messages in the frame, and for CURVE. */
    self->message_max = (size_t)self->profile.frame_max - 2 * COALESCE_SIZE;
    keys_start (self);
    self->budget = link_budget_new ();
    start_metrics (self);
    if ((config->data && start_pacer (self, error) == -1) || accept_start (self, error) == -1) {
        link_budget_destroy (&self->budget);
        keys_stop (self);
        return -1;
    }
    if (config->data && tls_flows_are_enabled ())
        self->tls = tls_pool_new (link_socket_threads (&self->profile));
    if (self->tls)
        context_poll (ctx, NULL, tls_pool_fd (self->tls), POLLIN, pieces_receive_tls);
    context_after (ctx, MS_TO_NS (TICK_MS), TIMER_TICK);
    context_after (ctx, MS_TO_NS (STEP_MS), TIMER_STEP);
    return 0;
}

static void link_stop (void *state, context_t *ctx)
{
    link_t *self = state;
    measure_end (self, &(link_load_t){0});
    link_end_turn (self, ctx);
    drain_all (self);
    while (self->peers) {
        peer_t *peer = self->peers;
        bundle_finish (&peer->out);
        bundle_finish (&peer->in);
        dial_stop (self, peer);
        peer->in.open = false;
        peer_update (self, peer);
        send_drop_all (self, peer, DROP_DEADLINE);
        peer_forget (self, peer);
    }
    bundles_end_turn (self);
    if (self->tls)
        context_poll (ctx, NULL, tls_pool_fd (self->tls), 0, NULL);
    tls_pool_destroy (&self->tls);
    array_free (&self->bundles);
    array_free (&self->due_bundles);
    array_free (&self->subscribers);
    accept_stop (self);
    keys_stop (self);
    cut_free (&self->cut);
    tally_free (&self->tally);
    buffer_free (&self->frame);
    link_budget_destroy (&self->budget);
}

const behaviour_t link_behaviour = {
    .name = "link",
    .state_size = sizeof (link_t),
    .start = link_start,
    .receive = link_receive,
    .timer = link_timer,
    .end_turn = link_end_turn,
    .stop = link_stop,
};
