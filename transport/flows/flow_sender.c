#include "transport/flows/flow_sender.h"

#include "runtime/planted.h"

#include <assert.h>

enum {
    HORIZON_SLACK_US = 60000, /* for delayed acknowledgements, and busy machines */
    PIECES_IN_WINDOW = 8,
    PIECE_MAX = 1 << 20,
    FLIGHTS_MAX = 120, /* below half of the socket's high-water mark */
    ENOUGH_FLOWS =
        3, /* with so many further ones, the first flow stays free for acknowledgements */
    REPEAT_PART = 20, /* of new bytes becomes allowance */
    ALLOWANCE_MAX = 1 << 20,
    FULL_FACTOR = 4,
    QUEUE_SLACK_US = 5000,
    FULL_FROM = 3, /* probes that have met a queue, minus later ones without */
    FULLNESS_MAX = 10,
    RATE_US = 500000,       /* over which the rate is smoothed */
    SHARE_BYTES = 8 << 10,  /* in a round trip: one TCP connection carries that despite 5 % of loss */
    LATE_US_MIN = 1000000,
    PATIENCE_US_MAX = 5000000,
    PATIENCE_FADES_US = 30000000,
    DEAD_US = 10000000,
    DEAD_ROUND_TRIPS = 16,
    NO_SLOT = FLOWS_MAX
};

/*  A piece takes one round trip, and its loss one more. */
static int64_t horizon_us (const flow_sender_t *self)
{
    return self->round_trip_us + (self->base_us ? self->base_us : self->round_trip_us) +
           HORIZON_SLACK_US;
}

/*  ---- flows ------------------------------------------------------------------ */

/*  A flow that is much faster than the others will not stay so, and what it holds then keeps all later
    frames waiting. */
static void limit_windows (flow_sender_t *self)
{
    uint64_t sum = 0;
    for (size_t slot = 0; slot < FLOWS_MAX; slot++)
        if (self->flows[slot].open)
            sum += flow_load_window (&self->flows[slot], horizon_us (self));
    self->flow_window_max = 2 * sum / self->open;
}

void flow_sender_open (flow_sender_t *self, size_t slot, int64_t now_us)
{
    assert (!self->flows[slot].open);
    self->flows[slot] = flow_load_make (now_us, horizon_us (self));
    self->open++;
    limit_windows (self);
}

static void distrust (flow_sender_t *self, flow_load_t *flow)
{
    for (size_t i = 0; i < flow->flights.count; i++) {
        flight_t *flight = &flow->flights.items[i];
        if (flight->trusted)
            backlog_remove_carrier (&self->backlog, flight->piece);
        flight->trusted = false;
    }
}

void flow_sender_close (flow_sender_t *self, size_t slot)
{
    flow_load_t *flow = &self->flows[slot];
    assert (flow->open);
    if (!PLANTED (LOST_FLOW_KEEPS_PIECES))
        distrust (self, flow);
    self->in_flight -= flow->bytes;
    self->open--;
    array_free (&flow->flights);
    *flow = (flow_load_t){0};
}

int flow_sender_acknowledge (flow_sender_t *self, size_t slot, uint64_t pieces, int64_t now_us)
{
    flow_load_t *flow = &self->flows[slot];
    if (pieces <= flow->acknowledged)
        return 0;
    if (pieces - flow->acknowledged > flow->flights.count)
        return -1;
    int64_t silence_us = flow_load_silence_us (flow, now_us);
    if (flow->late && silence_us > self->patience_us)
        self->patience_us = silence_us < PATIENCE_US_MAX ? silence_us : PATIENCE_US_MAX;
    flow_load_measure (flow, now_us, horizon_us (self));
    while (flow->acknowledged < pieces) {
        flight_t flight = flow_load_pop (flow, now_us);
        self->in_flight -= flight.size;
        backlog_confirm (&self->backlog, flight.piece);
    }
    return 0;
}

void flow_sender_note_queue (flow_sender_t *self, int64_t us)
{
    if (us > self->base_us / 4 + QUEUE_SLACK_US)
        self->fullness += self->fullness < FULLNESS_MAX;
    else
        self->fullness -= self->fullness > 0;
}

static bool is_late (const flow_sender_t *self, const flow_load_t *flow, int64_t now_us)
{
    int64_t silence_us = flow_load_silence_us (flow, now_us);
    return silence_us > LATE_US_MIN && silence_us > self->patience_us * 5 / 4 &&
           silence_us > 2 * horizon_us (self) + 2 * flow->expected_us;
}

/*  Neither a pause nor a small message says anything about the rate. */
static void measure_rate (flow_sender_t *self, int64_t elapsed_us)
{
    const double bytes = (double)(self->backlog.arrived - self->measured);
    self->measured = self->backlog.arrived;
    if (self->backlog.bytes >= FLOW_UNIT)
        self->rate = (self->rate * RATE_US + bytes * 1e6) / (double)(RATE_US + elapsed_us);
}

/*  The first flow is never late: it is the last resort, and the link replaces it if it stalls. */
void flow_sender_step (flow_sender_t *self, int64_t now_us, int64_t elapsed_us)
{
    measure_rate (self, elapsed_us);
    self->patience_us = self->patience_us * PATIENCE_FADES_US / (PATIENCE_FADES_US + elapsed_us);
    for (size_t slot = 0; slot < FLOWS_MAX; slot++) {
        flow_load_t *flow = &self->flows[slot];
        flow->blocked = false;
        if (!flow->flights.count)
            continue;
        flow_load_measure (flow, now_us, horizon_us (self));
        if (slot && !flow->late && is_late (self, flow, now_us) && !PLANTED (STALL_NOT_NOTICED)) {
            flow->late = true;
            distrust (self, flow);
        }
    }
    limit_windows (self);
    self->reviews = true;
}

bool flow_sender_is_dead (const flow_sender_t *self, size_t slot, int64_t now_us)
{
    int64_t silence_us = flow_load_silence_us (&self->flows[slot], now_us);
    return self->flows[slot].late && silence_us > DEAD_US &&
           silence_us > DEAD_ROUND_TRIPS * self->round_trip_us;
}

/*  ---- choices ---------------------------------------------------------------- */

/*  On a near path all flows are alike, and their buffers keep the I/O threads busy. */
static uint64_t window_of (const flow_sender_t *self, const flow_load_t *flow)
{
    if (!self->far || PLANTED (BUFFERS_SWALLOW_QUEUE))
        return self->window / self->open;
    uint64_t window = flow_load_window (flow, horizon_us (self));
    return window < self->flow_window_max ? window : self->flow_window_max;
}

static size_t piece_size (const flow_sender_t *self, const flow_load_t *flow)
{
    if (!self->far)
        return (size_t)self->window;
    uint64_t size = window_of (self, flow) / PIECES_IN_WINDOW / FLOW_UNIT * FLOW_UNIT;
    return size < FLOW_UNIT ? FLOW_UNIT : size < PIECE_MAX ? (size_t)size : PIECE_MAX;
}

/*  A flow that has ended unnoticed takes nothing, so it never becomes late. */
static bool works (const flow_load_t *flow)
{
    return flow->open && !flow->late && (!flow->blocked || flow->flights.count);
}

/*  On a slow link that is full, more flows gain nothing. Each one begins a burst with ten packets, so
    together they overflow the queue, and each has too few packets to repair a loss quickly. */
static size_t count_useful_flows (const flow_sender_t *self)
{
    const double shares = self->rate * (double)self->base_us / 1e6 / SHARE_BYTES;
    return self->fullness >= FULL_FROM && shares < FLOWS_MAX ? 1 + (size_t)shares : FLOWS_MAX;
}

/*  Returns the slot of the last further flow that is useful, or NO_SLOT if all flows are. */
static size_t find_last_flow (const flow_sender_t *self)
{
    size_t left = count_useful_flows (self);
    for (size_t slot = 1; slot + left <= FLOWS_MAX; slot++)
        if (works (&self->flows[slot]) && --left == 0)
            return slot;
    return NO_SLOT;
}

/*  Returns the slot of the flow that is least full, or NO_SLOT if none may take more. */
static size_t choose_flow (const flow_sender_t *self)
{
    size_t best = NO_SLOT, working = 0;
    double best_fill = 0;
    bool spares_first = false;
    const size_t last = find_last_flow (self);
    for (size_t slot = FLOWS_MAX; slot-- > 0 && self->in_flight < self->window;) {
        const flow_load_t *flow = &self->flows[slot];
        if (!flow->open || flow->late || (slot == 0 && spares_first) ||
            (last != NO_SLOT && (slot == 0 || slot > last)))
            continue;
        working += works (flow);
        spares_first |= flow->preferred || (self->far && working >= ENOUGH_FLOWS);
        uint64_t window = window_of (self, flow);
        double fill = (double)(flow->bytes + FLOW_UNIT) / (double)window;
        if (!flow->blocked && flow->bytes < window && flow->flights.count < FLIGHTS_MAX &&
            (best == NO_SLOT || fill <= best_fill)) {
            best = slot;
            best_fill = fill;
        }
    }
    return best;
}

/*  Returns the oldest piece of a flow that would arrive much sooner on the free one, or 0. */
static uint64_t find_slow_piece (const flow_sender_t *self, const flow_load_t *flow,
                                 const flow_load_t *free_flow, int64_t now_us)
{
    int64_t overdue_us = flow_load_silence_us (flow, now_us) - self->round_trip_us;
    /*  How much longer it must take here. A long queue shows that the path is full. */
    int64_t halves = 2 * self->round_trip_us > 3 * self->base_us ? 5 : self->backlog.uncut ? 2 : 3;
    uint64_t ahead = 0;
    for (size_t i = 0; i < flow->flights.count; i++) {
        const flight_t *flight = &flow->flights.items[i];
        const open_piece_t *piece = backlog_find (&self->backlog, flight->piece);
        ahead += flight->size;
        /*  While new pieces wait, only one that many others have overtaken is worth their time. */
        if (self->backlog.uncut && 2 * (now_us - flight->sent_us) < 3 * horizon_us (self))
            return 0;
        if (!piece || piece->carriers > 1 || !flight->trusted)
            continue;
        int64_t here_us = flow_load_duration_us (flow, ahead) + (overdue_us > 0 ? overdue_us : 0);
        int64_t there_us = self->round_trip_us + HORIZON_SLACK_US / 2 +
                           flow_load_duration_us (free_flow, free_flow->bytes + flight->size);
        if (2 * here_us > halves * there_us)
            return flight->piece;
    }
    return 0;
}

/*  On a link that is simply full, a repetition only costs time. So there is an allowance, and a part
    of it is kept for the end of a burst. If most of many flows are idle, the link is not full,
    unless other connections fill it: then the queue is most of the round trip. */
static bool may_repeat (const flow_sender_t *self)
{
    size_t busy = 0;
    if (!self->far || (self->base_us && self->round_trip_us > FULL_FACTOR * self->base_us) ||
        count_useful_flows (self) == 1)
        return false;
    if (self->backlog.uncut)
        return self->reviews && self->allowance > ALLOWANCE_MAX / 8;
    for (size_t slot = 0; slot < FLOWS_MAX; slot++)
        busy += self->flows[slot].bytes > 0;
    return self->allowance >= FLOW_UNIT || 4 * busy < self->open;
}

static uint64_t choose_repetition (const flow_sender_t *self, size_t free_slot, int64_t now_us)
{
    uint64_t oldest = 0;
    for (size_t slot = 0; slot < FLOWS_MAX; slot++) {
        uint64_t piece = slot == free_slot ? 0
                                           : find_slow_piece (self, &self->flows[slot],
                                                              &self->flows[free_slot], now_us);
        if (piece && (!oldest || piece < oldest))
            oldest = piece;
    }
    return oldest;
}

/*  ---- sending ---------------------------------------------------------------- */

/*  Returns the size of the piece, or 0 if the flow has refused it. */
static size_t send_piece (flow_sender_t *self, size_t slot, uint64_t number, int64_t now_us)
{
    flow_load_t *flow = &self->flows[slot];
    piece_t piece = flow_backlog_bytes (&self->backlog, number);
    flight_t flight = {number, piece.head.size + piece.payload.size, now_us, true};
    flow->blocked = !self->send (self->owner, slot, &piece);
    if (flow->blocked)
        return 0;
    flow_load_measure (flow, now_us, horizon_us (self));
    flow_load_push (flow, &flight, now_us);
    backlog_add_carrier (&self->backlog, number);
    self->in_flight += flight.size;
    return flight.size;
}

/*  Returns false if there is nothing that the flow should send. */
static bool send_next (flow_sender_t *self, size_t slot, int64_t now_us)
{
    uint64_t number = backlog_find_orphan (&self->backlog);
    if (number) {
        self->repeated += send_piece (self, slot, number, now_us);
        return true;
    }
    if (may_repeat (self) && (number = choose_repetition (self, slot, now_us))) {
        size_t size = send_piece (self, slot, number, now_us);
        self->allowance -= size < self->allowance ? size : self->allowance;
        self->repeated += size;
        return true;
    }
    self->reviews = false;
    if ((number = backlog_cut (&self->backlog, piece_size (self, &self->flows[slot])))) {
        self->allowance += send_piece (self, slot, number, now_us) / REPEAT_PART;
        self->allowance = self->allowance < ALLOWANCE_MAX ? self->allowance : ALLOWANCE_MAX;
    }
    return number != 0;
}

void flow_sender_flush (flow_sender_t *self, int64_t now_us)
{
    while (self->backlog.bytes) {
        size_t slot = choose_flow (self);
        if (slot == NO_SLOT || !send_next (self, slot, now_us))
            return;
    }
}

void flow_sender_free (flow_sender_t *self)
{
    for (size_t slot = 0; slot < FLOWS_MAX; slot++)
        array_free (&self->flows[slot].flights);
    backlog_free (&self->backlog);
}
