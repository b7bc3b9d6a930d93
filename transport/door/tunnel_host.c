/*  tunnel_host - joins the two ends of tunnels */
#include "transport/door/tunnel_host.h"

#include "transport/bridge.h"
#include "transport/connect/websockets.h"
#include "transport/cut.h"
#include "transport/door/door.h"
#include "transport/door/door_waiting.h"
#include "transport/handover.h"
#include "transport/pace/pace_socket.h"
#include "transport/pace/pacer.h"
#include "transport/door/tunnel_shares.h"

#include <sodium.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

/* clang-format off */
#define RECORD_SELF tunnel_client_t
RECORD_DEFINE (tunnel_client, 1001, 0, "The user of a session.", TUNNEL_CLIENT)
#undef RECORD_SELF
#define RECORD_SELF tunnel_expect_t
RECORD_DEFINE (tunnel_expect, 240, 0, "Announces a tunnel to its host.", TUNNEL_EXPECT)
#undef RECORD_SELF
#define RECORD_SELF tunnel_attach_t
RECORD_DEFINE (tunnel_attach, 241, 0, "One end of a tunnel has connected.", TUNNEL_ATTACH)
#undef RECORD_SELF
#define RECORD_SELF tunnel_end_t
RECORD_DEFINE (tunnel_end, 242, 0, "Ends tunnels.", TUNNEL_END)
#undef RECORD_SELF
#define RECORD_SELF tunnel_usage_get_t
RECORD_DEFINE (tunnel_usage_get, 243, 0, "What do the tunnels of a host carry?", TUNNEL_USAGE_GET)
#undef RECORD_SELF
#define RECORD_SELF tunnel_job_t
RECORD_DEFINE (tunnel_job, 0, 0, "The tunnels of a job on one host.", TUNNEL_JOB)
#undef RECORD_SELF
#define RECORD_SELF tunnel_usage_t
RECORD_DEFINE (tunnel_usage, 244, 0, "What the tunnels of a host carry.", TUNNEL_USAGE)
#undef RECORD_SELF
/* clang-format on */

enum { TICK_MS = 1000, FILL_MS = 10, CUT_MS = 100 };

typedef enum { TIMER_TICK, TIMER_FILL, TIMER_CUT } timer_kind_t;

typedef struct {
    record_key_t node, ticket;
    int fd; /* while it waits for the other end; else -1 */
} end_t;

typedef struct {
    char job_id[64];
    end_t ends[2];
    bool flow;
    int64_t expires_ns;    /* unless it is joined by then */
    bridge_t *bridge;      /* NULL: not joined yet */
    tunnel_share_t *share; /* of a joined one */
    uint64_t counted;      /* its bytes that the share and the metric have */
    message_t *session;    /* its tunnel_expect, retained; NULL: it is no session */
    uint64_t check;        /* the request about its token; or 0 */
} tunnel_t;

typedef struct {
    const tunnel_host_args_t *args;
    context_t *ctx;
    ARRAY (tunnel_t *) tunnels;
    door_waiting_t early; /* ends whose tickets are not known */
    bridges_t *bridges;
    tunnel_shares_t shares;
    uint64_t fill; /* the timer; 0: all buckets are full */
    cut_t cut;
    websockets_t websockets;
    struct {
        metric_t *open, *joined, *bytes, *denied, *limited;
    } metrics;
} tunnel_host_t;

static tunnel_host_t *enter (void *state, context_t *ctx)
{
    tunnel_host_t *self = state;
    self->ctx = ctx;
    return self;
}

/*  ---- one tunnel ----------------------------------------------------------------- */

static void count_bytes (tunnel_host_t *self, tunnel_t *tunnel)
{
    uint64_t bytes = bridge_bytes (tunnel->bridge, 0) + bridge_bytes (tunnel->bridge, 1);
    tunnel->share->bytes += bytes - tunnel->counted;
    metric_add (self->metrics.bytes, (double)(bytes - tunnel->counted));
    tunnel->counted = bytes;
}

static void remove_tunnel (tunnel_host_t *self, tunnel_t *tunnel)
{
    size_t i = self->tunnels.count - 1;
    while (self->tunnels.items[i] != tunnel)
        i--;
    array_remove (&self->tunnels, i);
    if (tunnel->bridge) {
        count_bytes (self, tunnel);
        bridge_close (&tunnel->bridge);
        tunnel_shares_leave (&self->shares, tunnel->share);
        metric_add (self->metrics.open, -1);
    }
    for (end_t *end = tunnel->ends; end < tunnel->ends + 2; end++)
        if (end->fd != -1)
            close (end->fd);
    if (tunnel->session)
        message_release (&tunnel->session);
    free (tunnel);
}

static void bridge_ended (void *owner, bridge_t *bridge)
{
    remove_tunnel (owner, bridge_data (bridge));
}

static void fill_soon (tunnel_host_t *self)
{
    if (self->shares.bytes_per_s && !self->fill)
        self->fill = context_after (self->ctx, MS_TO_NS (FILL_MS), TIMER_FILL);
}

static void join_ends (tunnel_host_t *self, tunnel_t *tunnel)
{
    const uint8_t joined = TUNNEL_JOINED;
    int fds[2] = {tunnel->ends[0].fd, tunnel->ends[1].fd};
    for (int i = 0; i < 2; i++) {
        /*  If this fails, the socket has ended, and the bridge notices that. */
        (void)send (fds[i], &joined, 1, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (self->args->paced)
            pacer_watch_hosted (self->ctx, fds[i], &tunnel->ends[i].node, tunnel->job_id);
        else
            pace_socket_use_bbr (fds[i]);
        tunnel->ends[i].fd = -1;
    }
    tunnel->bridge = bridge_join (self->bridges, fds[0], fds[1], tunnel);
    if (!tunnel->bridge) {
        remove_tunnel (self, tunnel);
        return;
    }
    tunnel->share = tunnel_shares_join (&self->shares, tunnel->job_id);
    tunnel->share->gives_way = tunnel->session != NULL;
    if (self->shares.bytes_per_s)
        bridge_limit (tunnel->bridge, &tunnel->share->allowance);
    fill_soon (self);
    metric_add (self->metrics.open, 1);
    metric_add (self->metrics.joined, 1);
}

/*  ---- sessions ------------------------------------------------------------------ */

static const tunnel_expect_t *find_session (const tunnel_t *tunnel)
{
    return tunnel->session ? tunnel->session->body : NULL;
}

/*  Takes over fd. Returns the socket that has its plain bytes, or -1. */
static int secure_end (tunnel_host_t *self, const tunnel_t *tunnel, int fd)
{
    (void)send (fd, &(uint8_t){TUNNEL_JOINED}, 1, MSG_DONTWAIT | MSG_NOSIGNAL);
    pace_socket_use_bbr (fd);
    self->websockets.serves = true;
    return handover_unwrap (
        websockets_secure (&self->websockets, self->ctx, fd, &find_session (tunnel)->secret, NULL));
}

static int check_sessions (const tunnel_host_t *self, const char *user, nexus_error_t *error)
{
    const size_t max = descriptors_share (TUNNEL_SESSIONS_MAX, 48); /* each has six */
    size_t all = 0, of_user = 0;
    for (size_t i = 0; i < self->tunnels.count; i++) {
        const tunnel_expect_t *session = find_session (self->tunnels.items[i]);
        all += session != NULL;
        of_user += session && strcmp (session->client.user, user) == 0;
    }
    if (all < max && of_user < TUNNEL_SESSIONS_PER_USER_MAX)
        return 0;
    return nexus_error_set (error, NEXUS_EXHAUSTED,
                            "this master has at most %zu sessions, and %d for one user: end one",
                            max, TUNNEL_SESSIONS_PER_USER_MAX);
}

static void check_token (tunnel_host_t *self, tunnel_t *tunnel)
{
    const address_t http = address_local ("http", 0);
    if (tunnel->session && !tunnel->check)
        tunnel->check = context_request (self->ctx, &http, &tunnel_client_record,
                                         &find_session (tunnel)->client, TUNNEL_TICKET_MS);
}

static void take_check (tunnel_host_t *self, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    for (size_t i = self->tunnels.count; i-- > 0;) {
        tunnel_t *tunnel = self->tunnels.items[i];
        if (tunnel->check != reply->correlation)
            continue;
        tunnel->check = 0;
        if (failure && failure->code == NEXUS_DENIED)
            remove_tunnel (self, tunnel);
    }
}

/*  ---- tickets ------------------------------------------------------------------- */

static bool tickets_equal (const record_key_t *a, const record_key_t *b)
{
    return sodium_memcmp (a->bytes, b->bytes, sizeof a->bytes) == 0;
}

/*  Finds the end that may still use this ticket. */
static end_t *find_end (const tunnel_host_t *self, const record_key_t *ticket,
                        tunnel_t **ret_tunnel)
{
    for (size_t i = 0; i < self->tunnels.count; i++) {
        tunnel_t *tunnel = self->tunnels.items[i];
        if (tunnel->bridge || context_now (self->ctx) > tunnel->expires_ns)
            continue;
        for (end_t *end = tunnel->ends; end < tunnel->ends + 2; end++)
            if (end->fd == -1 && tickets_equal (&end->ticket, ticket)) {
                *ret_tunnel = tunnel;
                return end;
            }
    }
    return NULL;
}

/*  Returns false if the ticket is not known. */
static bool attach (tunnel_host_t *self, const record_key_t *ticket, int fd)
{
    tunnel_t *tunnel = NULL;
    end_t *end = find_end (self, ticket, &tunnel);
    if (!end)
        return false;
    end->fd = tunnel->session && end == &tunnel->ends[1] ? secure_end (self, tunnel, fd) : fd;
    if (tunnel->ends[0].fd != -1 && tunnel->ends[1].fd != -1)
        join_ends (self, tunnel);
    return true;
}

static void take_end (tunnel_host_t *self, const message_t *message)
{
    const tunnel_attach_t *body = message->body;
    door_waiter_t end = {.since_ns = context_now (self->ctx), .ticket = body->ticket};
    end.fd = handover_take (message, &end.origin);
    if (end.fd != -1 && !attach (self, &end.ticket, end.fd))
        door_waiting_add (&self->early, &end);
}

static void attach_early (tunnel_host_t *self, const record_key_t *ticket)
{
    for (size_t i = 0; i < self->early.list.count; i++)
        if (tickets_equal (&self->early.list.items[i].ticket, ticket)) {
            int fd = door_waiting_take (&self->early, i).fd;
            if (!attach (self, ticket, fd))
                close (fd);
            return;
        }
}

/*  ---- requests ------------------------------------------------------------------ */

static bool has_end (const tunnel_t *tunnel, const record_key_t *node)
{
    return record_key_equal (&tunnel->ends[0].node, node) ||
           record_key_equal (&tunnel->ends[1].node, node);
}

static int check_limits (const tunnel_host_t *self, const tunnel_expect_t *expect,
                         nexus_error_t *error)
{
    size_t wanted = expect->flow ? TUNNEL_FLOWS_MAX : TUNNELS_MAX;
    size_t node_max = expect->flow ? TUNNEL_FLOWS_PER_NODE_MAX : TUNNELS_PER_NODE_MAX;
    size_t max = descriptors_share (wanted, 8), all = 0, of_caller = 0, of_callee = 0;
    for (size_t i = 0; i < self->tunnels.count; i++) {
        const tunnel_t *tunnel = self->tunnels.items[i];
        if (tunnel->flow != expect->flow || tunnel->session)
            continue;
        all++;
        of_caller += has_end (tunnel, &expect->caller);
        of_callee += has_end (tunnel, &expect->callee);
    }
    if (all >= max || (expect->flow && !descriptors_have_spare ()))
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "the host has %zu tunnels, which is its limit; %s", all,
                                all < wanted ? "raise its limit for open files (ulimit -n)"
                                             : "add a worker that others can reach");
    if (of_caller >= node_max || of_callee >= node_max)
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "one of the workers has %zu tunnels on this host, which is the "
                                "limit; open the port of its lane",
                                node_max);
    return 0;
}

/*  A repeated request must not make a used ticket valid again. */
static bool is_announced (const tunnel_host_t *self, const tunnel_expect_t *expect)
{
    for (size_t i = 0; i < self->tunnels.count; i++)
        if (record_key_equal (&self->tunnels.items[i]->ends[0].ticket, &expect->caller_ticket))
            return true;
    return false;
}

static int expect_tunnel (tunnel_host_t *self, const message_t *message, nexus_error_t *error)
{
    const tunnel_expect_t *expect = message->body;
    const bool is_session = !record_key_is_zero (&expect->secret);
    if (record_key_is_zero (&expect->caller_ticket) ||
        record_key_is_zero (&expect->callee_ticket) ||
        record_key_equal (&expect->caller_ticket, &expect->callee_ticket))
        return nexus_error_set (error, NEXUS_INVALID, "a tunnel needs two different tickets");
    if (is_announced (self, expect))
        return 0;
    if (is_session ? check_sessions (self, expect->client.user, error)
                   : check_limits (self, expect, error)) {
        metric_add (self->metrics.denied, 1);
        return -1;
    }
    int64_t valid_ms = self->args->ticket_ms ? self->args->ticket_ms : TUNNEL_TICKET_MS;
    tunnel_t *tunnel = memory_new (sizeof *tunnel);
    *tunnel = (tunnel_t){.ends = {{expect->caller, expect->caller_ticket, -1},
                                  {expect->callee, expect->callee_ticket, -1}},
                         .flow = expect->flow,
                         .session = is_session ? message_retain ((message_t *)message) : NULL,
                         .expires_ns = context_now (self->ctx) + MS_TO_NS (valid_ms)};
    snprintf (tunnel->job_id, sizeof tunnel->job_id, "%s", expect->job_id ? expect->job_id : "");
    *array_add (&self->tunnels) = tunnel;
    attach_early (self, &expect->caller_ticket);
    attach_early (self, &expect->callee_ticket);
    return 0;
}

static void end_tunnels (tunnel_host_t *self, const tunnel_end_t *end)
{
    bool by_job = end->job_id && *end->job_id, by_node = !record_key_is_zero (&end->node);
    for (size_t i = self->tunnels.count; i-- > 0;) {
        tunnel_t *tunnel = self->tunnels.items[i];
        if ((by_job && strcmp (tunnel->job_id, end->job_id) == 0) ||
            (by_node && has_end (tunnel, &end->node)))
            remove_tunnel (self, tunnel);
    }
}

static void tell_usage (const tunnel_host_t *self, const message_t *request)
{
    const char *job_id = ((const tunnel_usage_get_t *)request->body)->job_id;
    tunnel_job_t *jobs = memory_new ((self->shares.jobs.count + 1) * sizeof *jobs);
    tunnel_usage_t usage = {.bytes_per_s_max = self->shares.bytes_per_s, .jobs = {jobs, 0}};
    for (size_t i = 0; i < self->shares.jobs.count; i++) {
        const tunnel_share_t *share = self->shares.jobs.items[i];
        if (!job_id || !*job_id || strcmp (share->job_id, job_id) == 0)
            jobs[usage.jobs.count++] =
                (tunnel_job_t){.job_id = share->job_id,
                               .tunnels = share->tunnels,
                               .bytes_per_s = (uint64_t)share->bytes_per_s,
                               .limited = tunnel_share_is_limited (share, context_now (self->ctx))};
    }
    context_reply (self->ctx, request, &tunnel_usage_record, &usage);
    free (jobs);
}

/*  During a drill, this mutes the legs that lead to the other side. */
static void follow_cut (tunnel_host_t *self)
{
    int64_t now_ns = context_now (self->ctx);
    bool is_cut = cut_update (&self->cut, now_ns);
    for (size_t i = 0; is_cut && i < self->tunnels.count; i++) {
        const tunnel_t *tunnel = self->tunnels.items[i];
        for (int side = 0; tunnel->bridge && side < 2; side++)
            if (cut_blocks (&self->cut, &tunnel->ends[side].node, now_ns))
                cut_mute (&self->cut, bridge_socket (tunnel->bridge, side));
    }
    if (self->cut.end_ns)
        context_after (self->ctx, MS_TO_NS (CUT_MS), TIMER_CUT);
}

static void take_cut (tunnel_host_t *self, const cut_order_t *order)
{
    bool has_timer = self->cut.end_ns != 0;
    cut_take (&self->cut, order);
    if (!has_timer)
        follow_cut (self);
}

static void tunnel_host_receive (void *state, context_t *ctx, const message_t *message)
{
    tunnel_host_t *self = enter (state, ctx);
    nexus_error_t error;
    if (message->flags & MESSAGE_REPLY) {
        take_check (self, message);
        return;
    }
    if (message_body (message, tunnel_usage_get)) {
        tell_usage (self, message);
        return;
    }
    if (message_body (message, tunnel_attach))
        take_end (self, message);
    else if (message_body (message, cut_order))
        take_cut (self, message->body);
    else if (message_body (message, tunnel_end))
        end_tunnels (self, message->body);
    else if (message_body (message, tunnel_expect) && expect_tunnel (self, message, &error)) {
        context_reply_failure (ctx, message, error.code, "%s", error.text);
        return;
    }
    context_reply (ctx, message, &done_record, &(done_t){0}); /* also to a door_flush */
}

/*  ---- time and bytes -------------------------------------------------------------- */

/*  An end that has found a better path closes its socket. Its tunnel must not count until the
    tickets expire. */
static bool is_abandoned (const tunnel_t *tunnel)
{
    struct pollfd ends[2] = {{.fd = tunnel->ends[0].fd, .events = POLLRDHUP},
                             {.fd = tunnel->ends[1].fd, .events = POLLRDHUP}};
    return poll (ends, 2, 0) > 0;
}

static void tick (tunnel_host_t *self, int64_t now_ns)
{
    size_t limited = 0;
    door_waiting_expire (&self->early, now_ns - MS_TO_NS (TUNNEL_EARLY_MS));
    for (size_t i = self->tunnels.count; i-- > 0;) {
        tunnel_t *tunnel = self->tunnels.items[i];
        check_token (self, tunnel);
        if (tunnel->bridge)
            count_bytes (self, tunnel);
        else if (now_ns > tunnel->expires_ns || is_abandoned (tunnel))
            remove_tunnel (self, tunnel);
    }
    tunnel_shares_measure (&self->shares, now_ns);
    for (size_t i = 0; i < self->shares.jobs.count; i++)
        limited += tunnel_share_is_limited (self->shares.jobs.items[i], now_ns);
    metric_set (self->metrics.limited, (double)limited);
    context_after (self->ctx, MS_TO_NS (TICK_MS), TIMER_TICK);
}

static void tunnel_host_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    tunnel_host_t *self = enter (state, ctx);
    if (data == TIMER_TICK) {
        tick (self, context_now (ctx));
        return;
    }
    if (data == TIMER_CUT) {
        follow_cut (self);
        return;
    }
    self->fill = 0;
    if (tunnel_shares_fill (&self->shares, context_now (ctx)))
        fill_soon (self);
    bridges_resume (self->bridges);
}

static void on_bridges (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)fd, (void)events;
    tunnel_host_t *self = enter (state, ctx);
    bridges_serve (self->bridges);
    fill_soon (self);
}

/*  ---- start and stop --------------------------------------------------------------- */

static int tunnel_host_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    tunnel_host_t *self = enter (state, ctx);
    metrics_t *metrics = context_metrics (ctx);
    self->args = args;
    self->bridges = bridges_new (bridge_ended, self, error);
    if (!self->bridges)
        return -1;
    self->shares =
        (tunnel_shares_t){.bytes_per_s = self->args->bytes_per_s, .measured_ns = context_now (ctx)};
    door_waiting_init (&self->early, -1,
                       metrics_counter (metrics, "nexus_tunnel_tickets_refused_total",
                                        "Connections with a wrong, used or expired ticket.", NULL));
    self->metrics.open =
        metrics_gauge (metrics, "nexus_tunnels", "Open tunnels through this node.", NULL);
    self->metrics.joined = metrics_counter (metrics, "nexus_tunnels_total",
                                            "Tunnels that this node has joined.", NULL);
    self->metrics.bytes = metrics_counter (metrics, "nexus_tunnel_bytes_total",
                                           "Bytes that this node has forwarded in tunnels.", NULL);
    self->metrics.denied = metrics_counter (metrics, "nexus_tunnels_denied_total",
                                            "Tunnels that were refused because of a limit.", NULL);
    self->metrics.limited = metrics_gauge (metrics, "nexus_tunnel_jobs_limited",
                                           "Jobs that tunnel.bandwidth slows down.", NULL);
    context_poll (ctx, NULL, bridges_fd (self->bridges), POLLIN, on_bridges);
    context_after (ctx, MS_TO_NS (TICK_MS), TIMER_TICK);
    return 0;
}

static void tunnel_host_stop (void *state, context_t *ctx)
{
    tunnel_host_t *self = enter (state, ctx);
    while (self->tunnels.count)
        remove_tunnel (self, self->tunnels.items[self->tunnels.count - 1]);
    array_free (&self->tunnels);
    cut_free (&self->cut);
    door_waiting_free (&self->early);
    context_poll (ctx, NULL, bridges_fd (self->bridges), 0, NULL);
    bridges_destroy (&self->bridges);
}

const behaviour_t tunnel_host_behaviour = {.name = "tunnels",
                                           .state_size = sizeof (tunnel_host_t),
                                           .start = tunnel_host_start,
                                           .receive = tunnel_host_receive,
                                           .timer = tunnel_host_timer,
                                           .stop = tunnel_host_stop};
