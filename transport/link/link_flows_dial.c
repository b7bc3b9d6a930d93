/*  A flow that cannot open, or that ends, says nothing about the path: only the connection does. */
#include "transport/descriptors.h"
#include "transport/link/link_dial.h"
#include "transport/link/link_flows.h"
#include "transport/origin.h"
#include "transport/tcp_state.h"

#include <sodium.h>

enum {
    NEAR_FLOWS_MAX = 16,
    NEAR_STEP_BYTES = 512 << 10, /* with less in a step, one thread can encrypt it all */
    NEAR_IDLE_MS = 600000,
    FAST_BYTES_PER_MS = 100000, /* over a distance, the cipher begins to count */
    SAMPLE_MS = 1000,
    RETRY_MS = 1000,
    RETRY_DOUBLINGS = 6,
    FORGIVEN_MS = 30000 /* without a failure */
};

static bool is_far (const dial_t *dial)
{
    int fd = dial->connection->fd;
    origin_t origin;
    tcp_state_t wire;
    /*  The kernel sees only the way to a proxy or a tunnel. */
    return dial->dialer.way.kind != WAY_DIRECT ||
           (origin_of (fd, &origin) && tcp_state_read (origin.bridged ? origin.wire : fd, &wire) &&
            wire.base_us >= PACE_FAR_US);
}

void flows_dial_offer (link_t *self, dial_t *dial)
{
    dial->load = (dial_load_t){0};
    if (self->config->data)
        dial->connection->flows =
            (flows_offer_t){.id = context_random (self->ctx) | 1, .far = is_far (dial)};
}

/*  ---- how many --------------------------------------------------------------- */

/*  Returns whether much has moved on the connection lately. An idle one costs no system call. */
static bool is_loaded (link_t *self, dial_t *dial)
{
    const connection_t *connection = dial->connection;
    dial_load_t *load = &dial->load;
    int64_t now_ms = link_now_ms (self);
    uint64_t cost = connection->sent + connection->received;
    tcp_state_t state;
    if ((cost != load->cost || load->moves) && tcp_state_read (connection->fd, &state)) {
        uint64_t bytes = state.received + state.acknowledged +
                         (connection->bundle ? connection->bundle->bytes : 0);
        if (bytes - load->bytes >= NEAR_STEP_BYTES)
            load->until_ms = now_ms + NEAR_IDLE_MS;
        *load = (dial_load_t){cost, bytes, bytes != load->bytes, load->until_ms};
    }
    return now_ms < load->until_ms;
}

static bool wants_tls (link_t *self, const connection_t *connection)
{
    const bundle_t *bundle = connection->bundle;
    return self->tls && (!bundle || link_now_ms (self) >= bundle->tls_retry_ms) &&
           (!connection->flows.far || (bundle && bundle->is_fast));
}

static void measure_rate (bundle_t *bundle, int64_t now_ms)
{
    const uint64_t elapsed_ms = (uint64_t)(now_ms - bundle->sampled_ms);
    if (elapsed_ms < SAMPLE_MS)
        return;
    const uint64_t fast = bundle->link->config->fast_bytes_per_ms;
    bundle->is_fast |=
        (bundle->bytes - bundle->sampled_bytes) / elapsed_ms >= (fast ? fast : FAST_BYTES_PER_MS);
    bundle->sampled_bytes = bundle->bytes;
    bundle->sampled_ms = now_ms;
}

/*  The accepting side cannot choose the thread of a flow, so twice as many spread better there. */
static size_t count_near (link_t *self, dial_t *dial)
{
    size_t own = link_socket_threads (&self->profile), peer = dial->connection->flows.threads;
    size_t threads = own < peer ? own : peer, count = threads > 2 ? 2 * threads : threads;
    if (wants_tls (self, dial->connection)) /* the first flow then has no tensors */
        count = 1 + threads;
    if (count < 2 || !is_loaded (self, dial))
        return 1;
    return count < NEAR_FLOWS_MAX ? count : NEAR_FLOWS_MAX;
}

static size_t count_wanted (link_t *self, dial_t *dial)
{
    const connection_t *connection = dial->connection;
    size_t max = dial->directory.flows_max;
    size_t count = !connection->flows.far ? count_near (self, dial)
                   : connection->bundle   ? flows_wanted (connection->bundle->flows)
                                          : 1;
    if (dial->dialer.way.kind == WAY_DETOUR && !*dial->directory.flow_detour)
        return 1;
    return max && max < count ? max : count;
}

/*  ---- one flow --------------------------------------------------------------- */

/*  Flows that fail together count as one failure. */
static void fail (bundle_t *bundle, size_t slot)
{
    int64_t now_ms = link_now_ms (bundle->link);
    bundle_close_flow (bundle, slot);
    if (now_ms < bundle->retry_ms)
        return;
    if (now_ms - bundle->retry_ms > FORGIVEN_MS + HANDSHAKE_MS)
        bundle->failures = 0;
    bundle->retry_ms = now_ms + ((int64_t)RETRY_MS << bundle->failures);
    bundle->failures += bundle->failures < RETRY_DOUBLINGS;
}

static void use_socket (link_t *self, bundle_t *bundle, size_t slot)
{
    link_socket_t *socket = &bundle->slots[slot].way->socket;
    link_budget_watch (self->budget, socket->fd, &socket->rounds, connection_bytes_max (self));
    link_budget_share (self->budget, socket->fd, bundle->connection->fd);
    context_poll (self->ctx, socket->socket, -1, POLLIN | POLL_DRAINS, self->handlers.flow);
    if (bundle_greet (bundle, slot) == -1)
        fail (bundle, slot);
}

static void read_events (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)ctx, (void)fd, (void)events;
    link_t *self = state;
    size_t slot;
    bundle_t *bundle = flows_dial_find (self, socket, &slot);
    while (bundle && bundle->slots[slot].way) {
        attempt_end_t end = attempt_read_events (self, bundle->slots[slot].way).end;
        if (end == ATTEMPT_RUNS)
            return;
        if (end == ATTEMPT_WON)
            use_socket (self, bundle, slot);
        else
            fail (bundle, slot);
    }
}

static void follow_attempt (link_t *self, bundle_t *bundle, size_t slot, attempt_t attempt)
{
    void *monitor = bundle->slots[slot].way->socket.monitor;
    if (attempt.end != ATTEMPT_RUNS)
        fail (bundle, slot);
    else if (monitor)
        context_poll (self->ctx, monitor, -1, POLLIN | POLL_DRAINS, read_events);
}

static void dial_flow (link_t *self, dial_t *dial, bundle_t *bundle, size_t slot)
{
    way_t *way = memory_new (sizeof *way);
    *way = dial->dialer.way.kind == WAY_DETOUR
               ? way_make (WAY_DETOUR, dial->directory.flow_detour, NULL)
               : (way_t){.name = dial->dialer.way, .socket.fd = -1};
    way->flow = (unsigned)slot;
    bundle->slots[slot] = (link_flow_t){.number = bundle->dials++ * FLOWS_MAX + slot, .way = way};
    bundle->used++;
    if (wants_tls (self, bundle->connection))
        randombytes_buf (&bundle->slots[slot].tls_key, sizeof (record_key_t));
    follow_attempt (self, bundle, slot, attempt_start (self, dial, way));
}

/*  ---- all flows -------------------------------------------------------------- */

/*  Near flows open one after another: only then the peer gives each to another thread. */
static bool may_dial (link_t *self, const dial_t *dial, const bundle_t *bundle)
{
    return link_now_ms (self) >= bundle->retry_ms && !dial->dialer.stalled &&
           (dial->connection->flows.far || wants_tls (self, dial->connection) ||
            bundle_count (dial->connection) > bundle->used) &&
           descriptors_have_spare ();
}

void flows_dial_step (link_t *self, dial_t *dial)
{
    connection_t *connection = dial->connection;
    if (!connection->open || !connection->flows.id)
        return;
    size_t wanted = count_wanted (self, dial);
    if (wanted <= 1 && !(connection->bundle && connection->bundle->used))
        return;
    bundle_t *bundle = bundle_upsert (self, dial->peer, connection);
    if (dial->dialer.way.kind == WAY_DIRECT)
        measure_rate (bundle, link_now_ms (self));
    for (size_t slot = 1; slot < FLOWS_MAX; slot++) {
        const link_flow_t *flow = &bundle->slots[slot];
        /*  TLS replaces one flow after the other. */
        const bool is_outdated = flow->open && !flow->tls && wants_tls (self, connection) &&
                                 bundle_count (connection) >= wanted;
        if (slot >= wanted || is_outdated)
            bundle_close_flow (bundle, slot);
        else if (!flow->number && may_dial (self, dial, bundle))
            dial_flow (self, dial, bundle, slot);
        else if (flow->way && !flow->open &&
                 link_now_ms (self) - flow->way->started_ms > CONNECT_MS + HANDSHAKE_MS)
            fail (bundle, slot);
    }
}

bool flows_dial_take_reply (link_t *self, dial_t *dial, const message_t *reply)
{
    bundle_t *bundle = dial->connection->bundle;
    for (size_t slot = 1; bundle && slot < FLOWS_MAX; slot++) {
        way_t *way = bundle->slots[slot].way;
        if (way && way->query && way->query == reply->correlation) {
            follow_attempt (self, bundle, slot, attempt_take_reply (self, dial, way, reply));
            return true;
        }
    }
    return false;
}

bundle_t *flows_dial_find (link_t *self, const void *socket, size_t *ret_slot)
{
    for (size_t i = 0; i < self->bundles.count; i++) {
        bundle_t *bundle = self->bundles.items[i];
        for (size_t slot = 1; bundle->connection && bundle->used && slot < FLOWS_MAX; slot++) {
            const way_t *way = bundle->slots[slot].way;
            if (way && (way->socket.socket == socket || way->socket.monitor == socket)) {
                *ret_slot = slot;
                return bundle;
            }
        }
    }
    return NULL;
}
