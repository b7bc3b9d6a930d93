/*  Fills the far connections of a lane for a moment, so that the pacer can measure their rate.

    The filling consists of replies that nobody waits for. So a peer of any release drops them
    silently. */
#include "transport/link/link_dial.h"
#include "transport/link/link_flows.h"
#include "transport/pace/pace_limit.h"

enum {
    CONNECT_MS_MAX = 5000, /* for the first far connection ... */
    STRAGGLER_MS = 1000,   /* ... and for the others */
    FILL_MS = 1200,
    SETTLE_MS = 3 * PACE_STEP_MS, /* until the pacers of the rank and its worker have seen it */
    FRAME_BYTES_MAX = 256 << 10,
    FRAME_PART = 64 /* of the bytes so far: a slow link must not be left with a large frame */
};

static bool is_far (const peer_t *peer)
{
    return peer->route && peer->route->flows.far && peer->route->flows.id;
}

static void send_filling (link_t *self, peer_t *peer, size_t size)
{
    static uint8_t zeros[FRAME_BYTES_MAX];
    const link_envelope_t envelope = {.kind = done_record.id,
                                      .flags = LINK_REPLY | LINK_PAYLOAD,
                                      .to_actor = "pacer",
                                      .from_actor = "pacer",
                                      .correlation = UINT64_MAX};
    payload_t *payload = payload_new (zeros, size, NULL, NULL);
    buffer_clear (&self->frame);
    link_frame_append (&self->frame, &envelope, &done_record, &(done_t){0});
    const uint64_t cost = connection_cost (self, self->frame.size + size);
    if (bundle_send (self, peer, peer->route, payload))
        peer->route->sent += cost;
    payload_release (&payload);
}

/*  Returns false if the flows of the peer take no more now. */
static bool fill_peer (link_t *self, peer_t *peer)
{
    connection_t *route = peer->route;
    if (!is_far (peer) || route->sent - route->acknowledged >= route->window / 2 ||
        (route->bundle && flows_status (route->bundle->flows).waits))
        return false;
    const uint64_t part = self->measure.sent / FRAME_PART / FLOW_UNIT * FLOW_UNIT;
    const size_t size = part < FLOW_UNIT         ? FLOW_UNIT
                        : part < FRAME_BYTES_MAX ? (size_t)part
                                                 : FRAME_BYTES_MAX;
    send_filling (self, peer, size);
    self->measure.sent += size;
    if (route->bundle)
        flows_flush (route->bundle->flows, link_now_us ());
    return true;
}

static bool has_bytes_left (const link_t *self)
{
    return self->measure.sent < ((const link_measure_t *)self->measure.request->body)->bytes;
}

static void fill (link_t *self)
{
    for (bool takes = true; takes && has_bytes_left (self);) {
        takes = false;
        for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
            takes |= fill_peer (self, peer);
    }
}

static bool is_on_its_way (const link_t *self)
{
    for (const peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (is_far (peer) && peer->route->bundle &&
            flows_status (peer->route->bundle->flows).backlog)
            return true;
    return false;
}

static void enter (link_t *self, measure_phase_t phase)
{
    self->measure.phase = phase;
    self->measure.since_ms = link_now_ms (self);
}

static void await_connections (link_t *self, int64_t waited_ms)
{
    bool has_far = false, connects = false;
    for (const peer_t *peer = self->dialled; peer; peer = peer->dial->next) {
        has_far |= is_far (peer);
        connects |= !peer->route;
    }
    if (connects && waited_ms < (has_far ? STRAGGLER_MS : CONNECT_MS_MAX))
        return;
    if (has_far)
        enter (self, MEASURE_FILLS);
    else
        measure_end (self, &(link_load_t){0});
}

void measure_step (link_t *self)
{
    const int64_t elapsed_ms = link_now_ms (self) - self->measure.since_ms;
    const address_t pacer = address_local ("pacer", 0);
    switch (self->measure.phase) {
    case MEASURE_CONNECTS:
        await_connections (self, elapsed_ms);
        break;
    case MEASURE_FILLS:
        if (elapsed_ms < FILL_MS && (has_bytes_left (self) || is_on_its_way (self)))
            fill (self);
        else
            enter (self, MEASURE_SETTLES);
        break;
    case MEASURE_SETTLES:
        if (elapsed_ms < SETTLE_MS)
            break;
        context_send (self->ctx, &pacer, &link_measure_record, self->measure.request->body);
        enter (self, MEASURE_ASKS);
        break;
    case MEASURE_ASKS:
        if (elapsed_ms >= CONNECT_MS_MAX)
            measure_end (self, &(link_load_t){0});
        break;
    case MEASURE_IDLE:
        break;
    }
}

void measure_begin (link_t *self, const message_t *request)
{
    if (self->measure.request || !self->config->data) {
        context_reply (self->ctx, request, &link_load_record, &(link_load_t){0});
        return;
    }
    self->measure.request = message_retain ((message_t *)request);
    self->measure.sent = 0;
    enter (self, MEASURE_CONNECTS);
    measure_step (self);
}

void measure_end (link_t *self, const link_load_t *load)
{
    if (self->measure.request)
        context_reply (self->ctx, self->measure.request, &link_load_record, load);
    message_release (&self->measure.request);
    self->measure.phase = MEASURE_IDLE;
}
