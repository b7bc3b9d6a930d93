#include "transport/flows/flows.h"

#include "runtime/planted.h"
#include "transport/flows/flow_count.h"
#include "transport/flows/one_way.h"

#include <assert.h>

enum {
    BURST_BYTES = 64 << 10, /* a backlog that is worth further flows */
    IDLE_US = 600000000,    /* they are closed this long after the last one */
    ACKS_IN_ROUND_TRIP = 8,
    PROBE_US = 100000,
    QUIET_US = 500000,
    ROUND_TRIP_US_MAX = 10000000
};

typedef struct {
    uint64_t flow;     /* the highest number that it has had */
    uint64_t received; /* pieces */
    uint64_t reported; /* what an acknowledgement has said of that */
} slot_t;

struct flows {
    flows_config_t config;
    flow_sender_t sender;
    reassembly_t reassembly;
    slot_t slots[FLOWS_MAX];
    int64_t began_us, stepped_us;
    one_way_t one_way;
    bool has_new_queue; /* for flows_take_queue */

    flow_count_t count;
    uint64_t counted; /* bytes that had arrived at the last step */
    int64_t burst_until_us;
    size_t wanted, told, peer_wants;

    bool has_news;  /* pieces have arrived since the last acknowledgement */
    int64_t ack_us; /* when the next one may be sent */
    uint64_t echo;  /* that the peer waits for */

    uint64_t awaited, confirmed; /* positions: see flows_confirm */

    struct {
        uint64_t number;   /* of the last one */
        uint64_t confirms; /* its echo shows that all frames before this position have arrived */
        bool open;
        bool queued; /* it went behind pieces */
        int64_t sent_us;
    } probe;
};

/*  ---- flows ------------------------------------------------------------------ */

static bool send_piece (void *owner, size_t slot, piece_t *piece)
{
    const flows_t *self = owner;
    piece->header.received = self->slots[slot].received;
    return self->config.send_piece (self->config.owner, slot, piece);
}

flows_t *flows_new (const flows_config_t *config, int64_t now_us)
{
    flows_t *self = memory_new (sizeof *self);
    self->config = *config;
    self->sender.far = config->far;
    self->sender.window = config->window;
    self->sender.round_trip_us = config->round_trip_us;
    self->sender.send = send_piece;
    self->sender.owner = self;
    self->reassembly.limits = config->limits;
    self->count = flow_count_make (config->remembered);
    self->wanted = self->told = self->peer_wants = 1;
    self->began_us = self->stepped_us = now_us;
    self->probe.sent_us = now_us - PROBE_US;
    flow_sender_open (&self->sender, 0, now_us);
    return self;
}

void flows_destroy (flows_t **self_p)
{
    flows_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    flow_sender_free (&self->sender);
    reassembly_free (&self->reassembly);
    free (self);
}

bool flows_may_open (const flows_t *self, uint64_t flow)
{
    return flow_slot (flow) && flow > self->slots[flow_slot (flow)].flow;
}

void flows_open (flows_t *self, uint64_t flow, int64_t now_us)
{
    assert (flows_may_open (self, flow));
    self->slots[flow_slot (flow)] = (slot_t){.flow = flow};
    flow_sender_open (&self->sender, flow_slot (flow), now_us);
}

void flows_prefer (flows_t *self, size_t slot)
{
    assert (slot && self->sender.flows[slot].open);
    self->sender.flows[slot].preferred = true;
}

void flows_close (flows_t *self, size_t slot)
{
    assert (slot);
    flow_sender_close (&self->sender, slot);
}

bool flows_is_quiet (const flows_t *self, size_t slot, int64_t now_us)
{
    return self->config.far && flow_load_silence_us (&self->sender.flows[slot], now_us) > QUIET_US;
}

void flows_note_advance (flows_t *self, size_t slot, int64_t now_us)
{
    self->sender.flows[slot].moved_us = now_us;
}

bool flows_is_dead (const flows_t *self, size_t slot, int64_t now_us)
{
    return flow_sender_is_dead (&self->sender, slot, now_us);
}

size_t flows_wanted (const flows_t *self)
{
    return self->wanted > self->peer_wants ? self->wanted : self->peer_wants;
}

size_t flows_learned (const flows_t *self)
{
    return self->count.last_open ? self->count.wanted : 0;
}

flows_status_t flows_status (const flows_t *self)
{
    return (flows_status_t){.open = self->sender.open,
                            .backlog = self->sender.backlog.bytes,
                            .waits = self->sender.backlog.uncut || self->sender.backlog.orphans,
                            .arrived = self->sender.backlog.arrived,
                            .repeated = self->sender.repeated,
                            .held = self->reassembly.bytes};
}

/*  ---- sending ---------------------------------------------------------------- */

/*  Over a distance, even the only flow gets pieces: what its socket has taken can never move to the
    flows that are opening. */
bool flows_takes (const flows_t *self, size_t size)
{
    if (self->sender.backlog.bytes && !PLANTED (PLAIN_FRAME_OVERTAKES))
        return true;
    return self->config.far ? size >= FLOWS_FAR_BYTES
                            : size >= FLOWS_NEAR_BYTES && self->sender.open > 1;
}

static void note_burst (flows_t *self, int64_t now_us)
{
    if (self->config.far && self->sender.backlog.bytes >= BURST_BYTES)
        self->burst_until_us = now_us + IDLE_US;
    self->wanted = now_us < self->burst_until_us ? self->count.wanted : 1;
}

void flows_send (flows_t *self, uint64_t position, const record_bytes_t *head, payload_t *payload,
                 int64_t now_us)
{
    flow_backlog_add (&self->sender.backlog, position, head, payload);
    note_burst (self, now_us);
}

static bool needs_probe (const flows_t *self, int64_t now_us)
{
    if (self->probe.open)
        return false;
    return self->sender.backlog.bytes ? self->config.far && now_us - self->probe.sent_us >= PROBE_US
                                      : self->confirmed < self->awaited;
}

static void acknowledge (flows_t *self, int64_t now_us)
{
    bool probes = needs_probe (self, now_us);
    if (!probes && !self->echo && self->told == self->wanted &&
        !(self->has_news && now_us >= self->ack_us))
        return;
    flow_progress_t progress[FLOWS_MAX];
    flow_ack_t ack = {.flows = {progress, 0},
                      .wanted = self->wanted,
                      .probe = probes ? self->probe.number + 1 : 0,
                      .echo = self->echo,
                      .clock_us = self->echo ? (uint64_t)(now_us - self->began_us) + 1 : 0};
    for (const slot_t *slot = self->slots; slot < self->slots + FLOWS_MAX; slot++)
        if (slot->received != slot->reported)
            progress[ack.flows.count++] = (flow_progress_t){slot->flow, slot->received};
    if (!self->config.send_ack (self->config.owner, &ack))
        return;
    for (size_t i = 0; i < ack.flows.count; i++)
        self->slots[flow_slot (progress[i].flow)].reported = progress[i].received;
    self->has_news = false;
    self->echo = 0;
    self->told = self->wanted;
    self->ack_us = now_us + self->sender.round_trip_us / ACKS_IN_ROUND_TRIP;
    if (probes) {
        self->probe.number++;
        self->probe.confirms = self->sender.backlog.bytes ? self->confirmed : self->awaited;
        self->probe.open = true;
        self->probe.queued = self->sender.flows[0].bytes > 0;
        self->probe.sent_us = now_us;
    }
}

void flows_flush (flows_t *self, int64_t now_us)
{
    acknowledge (self, now_us);
    flow_sender_flush (&self->sender, now_us);
}

void flows_step (flows_t *self, int64_t now_us)
{
    const flow_sender_t *sender = &self->sender;
    flow_sample_t sample = {.elapsed_us = now_us - self->stepped_us,
                            .arrived = sender->backlog.arrived - self->counted,
                            .backlog = sender->backlog.bytes,
                            .open = sender->open,
                            .round_trip_us = sender->round_trip_us,
                            .base_us = self->sender.base_us};
    self->stepped_us = now_us;
    self->counted = sender->backlog.arrived;
    if (sender->in_flight || sender->backlog.bytes)
        flow_sender_step (&self->sender, now_us, sample.elapsed_us);
    if (self->sender.base_us)
        flow_count_step (&self->count, &sample);
    note_burst (self, now_us);
    flows_flush (self, now_us);
}

/*  A probe follows the plain frames on the first flow, so its echo confirms them. */
bool flows_confirm (flows_t *self, uint64_t position)
{
    self->awaited = position;
    return self->confirmed >= position;
}

static bool send_on_first (void *context, piece_t *piece)
{
    return send_piece (context, 0, piece);
}

void flows_finish (flows_t *self)
{
    backlog_each_frame (&self->sender.backlog, send_on_first, self);
}

/*  ---- receiving -------------------------------------------------------------- */

int flows_receive (flows_t *self, size_t slot, const piece_t *piece, uint64_t next, int64_t now_us)
{
    assert (self->sender.flows[slot].open);
    if (reassembly_add (&self->reassembly, piece, next) == -1)
        return -1;
    self->slots[slot].received++;
    self->has_news = true;
    return flow_sender_acknowledge (&self->sender, slot, piece->header.received, now_us);
}

/*  If the queue of the first flow counted, a longer round trip would allow a longer queue, without
    an end. */
static void take_echo (flows_t *self, uint64_t clock_us, int64_t now_us)
{
    int64_t *estimate_us = &self->sender.round_trip_us;
    int64_t us = now_us - self->probe.sent_us;
    us = us < 1 ? 1 : us < ROUND_TRIP_US_MAX ? us : ROUND_TRIP_US_MAX;
    self->probe.open = false;
    self->confirmed = self->probe.confirms;
    if (!self->config.far)
        return;
    if (!self->sender.base_us || us < *estimate_us)
        *estimate_us = us;
    else if (!self->probe.queued)
        *estimate_us += (us - *estimate_us) / 4;
    if (!self->sender.base_us || us < self->sender.base_us)
        self->sender.base_us = us;
    const int64_t queues_us = us - self->sender.base_us;
    if (clock_us)
        one_way_note (&self->one_way, (int64_t)clock_us - self->probe.sent_us, queues_us);
    if (!self->probe.queued)
        flow_sender_note_queue (&self->sender, clock_us ? self->one_way.queue_us : queues_us);
    self->has_new_queue = clock_us != 0;
}

bool flows_take_queue (flows_t *self, int64_t *ret_us)
{
    if (!self->has_new_queue)
        return false;
    self->has_new_queue = false;
    *ret_us = self->one_way.queue_us;
    return true;
}

int flows_receive_ack (flows_t *self, const flow_ack_t *ack, int64_t now_us)
{
    self->peer_wants = (size_t)ack->wanted;
    self->echo = ack->probe ? ack->probe : self->echo;
    if (self->probe.open && ack->echo == self->probe.number)
        take_echo (self, ack->clock_us, now_us);
    for (size_t i = 0; i < ack->flows.count; i++) {
        const flow_progress_t *progress = &ack->flows.items[i];
        size_t slot = flow_slot (progress->flow);
        bool current = self->slots[slot].flow == progress->flow || PLANTED (ACK_OF_OLD_FLOW);
        if (current && self->sender.flows[slot].open &&
            flow_sender_acknowledge (&self->sender, slot, progress->received, now_us) == -1)
            return -1;
    }
    return 0;
}

bool flows_take (flows_t *self, uint64_t next, whole_frame_t *ret_frame)
{
    if (!reassembly_take (&self->reassembly, next, ret_frame))
        return false;
    /*  This may be the end of a burst, and the sender may wait for its payload. */
    if (!self->reassembly.frames.count)
        self->ack_us = 0;
    return true;
}
