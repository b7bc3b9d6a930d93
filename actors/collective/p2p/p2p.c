/*  p2p - follows the view, receives parcels and sends receipts. outbox.h is the sending half. */
#include "actors/collective/p2p/p2p.h"

#include "actors/collective/p2p/forwarder.h"
#include "actors/collective/p2p/outbox.h"
#include "runtime/array.h"
#include "runtime/planted.h"
#include "transport/link.h"

#include <assert.h>

_Static_assert((int)P2P_DATA_MAX == (int)PARCEL_DATA_MAX &&
                   (int)P2P_HEAD_MAX == (int)PARCEL_HEAD_MAX,
               "the limits of the protocol");
_Static_assert(sizeof (parcel_note_t) <= MEMORY_RING_NOTE_MAX, "room for a note");

/*  Entries of a ring before the lane gets a turn. */
enum { BATCH_MAX = 8 };

#define P2P_WAKE(F) F (BOOL, unused, _, .doc = "Not used.")
RECORD_DECLARE (p2p_wake, P2P_WAKE)
#define RECORD_SELF p2p_wake_t
RECORD_DEFINE (p2p_wake, 0, 0, "p2p needs another turn.", P2P_WAKE)
#undef RECORD_SELF

/*  The parcels from one rank. */
typedef struct {
    bool has_run;  /* a view had a key for this attempt */
    bool has_sent; /* a message, so it has a connection for receipts */
    bool urgent;   /* it gets a receipt at the end of this turn */
    bool missing;
    uint64_t pass; /* in which a parcel is missing */
} source_t;

struct p2p {
    const p2p_args_t *args;
    const p2p_events_t *events;
    void *owner;
    size_t count; /* of ranks; 0 until the first view */
    p2p_peer_t *peers;
    source_t *sources;
    ARRAY (size_t) urgent;
    outbox_t *outbox;
    neighbours_t *neighbours; /* NULL: all parcels are messages */
    int64_t joined_ns;
    uint64_t session;
    bool is_started, may_attach, has_memory, has_session, is_attached, is_woken;
};

/*  ---- receipts ------------------------------------------------------------------------------- */

static void send_to_forwarder (const p2p_t *self, context_t *ctx, const record_t *kind,
                               const void *body)
{
    address_t to = address_remote (&self->args->agent, FORWARDER_ACTOR, 0);
    context_send (ctx, &to, kind, body);
}

static parcel_receipt_t make_receipt (const p2p_t *self, size_t rank)
{
    return (parcel_receipt_t){.job_id = self->args->job_id,
                              .rank = self->args->rank,
                              .session = self->session,
                              .label = {.rank = rank,
                                        .attempt = self->peers[rank].attempt,
                                        .received = self->peers[rank].received,
                                        .pass = self->sources[rank].pass},
                              .missing = self->sources[rank].missing};
}

static void send_receipt (p2p_t *self, context_t *ctx, size_t rank)
{
    parcel_receipt_t receipt = make_receipt (self, rank);
    self->peers[rank].owes_receipt = self->sources[rank].missing = false;
    if (!self->peers[rank].lost)
        send_to_forwarder (self, ctx, &parcel_receipt_record, &receipt);
}

static void send_urgent_receipts (p2p_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->urgent.count; i++) {
        self->sources[self->urgent.items[i]].urgent = false;
        send_receipt (self, ctx, self->urgent.items[i]);
    }
    self->urgent.count = 0;
}

/*  ---- parcels -------------------------------------------------------------------------------- */

/*  Returns the process that a label names, unless it is lost or the view has another one. */
static p2p_peer_t *find_peer (const p2p_t *self, const parcel_label_t *label)
{
    if (label->rank >= self->count || label->rank == self->args->rank)
        return NULL;
    p2p_peer_t *peer = &self->peers[label->rank];
    return (peer->attempt == label->attempt || PLANTED (ANY_ATTEMPT)) && !peer->lost ? peer : NULL;
}

static void deliver (p2p_t *self, context_t *ctx, const parcel_note_t *note, size_t size,
                     payload_t *data)
{
    size_t rank = note->label.rank;
    self->peers[rank].received++;
    self->sources[rank].missing = false;
    self->events->received (self->owner, ctx, rank,
                            &(record_bytes_t){note->head, size - PARCEL_NOTE_MIN},
                            data && data->size ? data : NULL);
}

static const parcel_note_t *peek (memory_ring_t *ring, size_t *ret_size)
{
    const parcel_note_t *note = ring ? memory_ring_peek (ring, ret_size) : NULL;
    return note && *ret_size >= PARCEL_NOTE_MIN && *ret_size <= sizeof (*note) ? note : NULL;
}

static memory_ring_t *find_ring (const p2p_t *self, size_t rank)
{
    return self->neighbours
               ? neighbours_find_ring (self->neighbours, rank, self->peers[rank].attempt)
               : NULL;
}

/*  Receives up to max parcels from the ring of a neighbour. It stops at one that has overtaken a
    message. Returns true if it has received any. */
static bool read_neighbour (p2p_t *self, context_t *ctx, size_t rank, size_t max)
{
    memory_ring_t *ring = find_ring (self, rank);
    size_t count = 0, size = 0;
    for (; count < max; count++) {
        const parcel_note_t *note = peek (ring, &size);
        if (!note || note->label.rank != rank || note->label.number != self->peers[rank].received)
            break;
        payload_t *data = memory_ring_take (ring);
        outbox_acknowledge (self->outbox, ctx, rank, note->label.received);
        deliver (self, ctx, note, size, data);
        payload_release (&data);
    }
    return count > 0;
}

static void refuse_session (const p2p_t *self, context_t *ctx, const parcel_note_t *note)
{
    parcel_receipt_t receipt = make_receipt (self, note->label.rank);
    receipt.session = note->session;
    receipt.label.received = 0;
    receipt.closed = true;
    send_to_forwarder (self, ctx, &parcel_receipt_record, &receipt);
}

/*  Takes a parcel from the forwarder. Those before it may be lost, and it may be a repetition. */
static void take_forwarded (p2p_t *self, context_t *ctx, const parcel_note_t *note, size_t size,
                            payload_t *data)
{
    const parcel_label_t *label = &note->label;
    p2p_peer_t *peer = self->has_session ? find_peer (self, label) : NULL;
    if (peer && note->session < self->session)
        refuse_session (self, ctx, note);
    if (!peer || (note->session != self->session && !PLANTED (ANY_SESSION)))
        return;
    source_t *source = &self->sources[label->rank];
    if (label->number > peer->received)
        read_neighbour (self, ctx, label->rank, MEMORY_RING_ENTRIES_MAX);
    outbox_acknowledge (self->outbox, ctx, label->rank, label->received);
    source->has_sent = peer->owes_receipt = true;
    if (label->number > peer->received && !PLANTED (GAP_IGNORED)) {
        source->pass = source->missing && source->pass > label->pass ? source->pass : label->pass;
        source->missing = true;
    } else if (!note->probe && (label->number >= peer->received || PLANTED (PARCEL_TWICE))) {
        deliver (self, ctx, note, size, data);
    }
    if ((note->urgent || source->missing) && !source->urgent) {
        source->urgent = true;
        *array_add (&self->urgent) = label->rank;
    }
}

static bool read_worker (p2p_t *self, context_t *ctx, size_t max)
{
    memory_ring_t *ring = self->neighbours ? neighbours_worker_ring (self->neighbours) : NULL;
    size_t count = 0, size = 0;
    for (; count < max; count++) {
        const parcel_note_t *note = peek (ring, &size);
        if (!note)
            break;
        payload_t *data = memory_ring_take (ring);
        take_forwarded (self, ctx, note, size, data);
        payload_release (&data);
    }
    return count > 0;
}

static void lose (p2p_t *self, context_t *ctx, size_t rank, const char *why)
{
    p2p_peer_t *peer = &self->peers[rank];
    if (peer->lost)
        return;
    read_worker (self, ctx, MEMORY_RING_ENTRIES_MAX);
    read_neighbour (self, ctx, rank, MEMORY_RING_ENTRIES_MAX);
    if (self->neighbours)
        neighbours_forget (self->neighbours, rank, peer->attempt);
    peer->lost = true;
    peer->runs = peer->owes_receipt = false;
    outbox_reset (self->outbox, rank);
    self->events->lost (self->owner, ctx, rank, why);
}

static bool read_rings (p2p_t *self, context_t *ctx)
{
    bool has_read = read_worker (self, ctx, BATCH_MAX);
    const parcel_neighbour_t *who;
    for (size_t i = 0; self->neighbours && (who = neighbours_at (self->neighbours, i)); i++) {
        size_t rank = who->rank;
        if (!find_peer (self, &(parcel_label_t){.rank = rank, .attempt = who->attempt}))
            continue;
        has_read |= read_neighbour (self, ctx, rank, BATCH_MAX);
        memory_ring_t *ring = find_ring (self, rank);
        memory_ring_state_t state = ring ? memory_ring_state (ring) : MEMORY_RING_NEW;
        if (state < MEMORY_RING_CLOSED)
            continue;
        lose (self, ctx, rank,
              state == MEMORY_RING_CLOSED ? "has left the group" : "has damaged its shared memory");
        has_read = true;
    }
    return has_read;
}

/*  ---- messages ------------------------------------------------------------------------------- */

static parcel_attach_t make_attach (const p2p_t *self)
{
    parcel_attach_t attach = {
        .job_id = self->args->job_id, .rank = self->args->rank, .joined_ns = self->joined_ns};
    if (self->neighbours)
        neighbours_describe (self->neighbours, &attach);
    return attach;
}

static void attach (p2p_t *self, context_t *ctx)
{
    self->is_attached = false;
    if (!self->is_started || !self->may_attach ||
        !outbox_dial (self->outbox, ctx, &self->args->agent))
        return;
    if (self->args->memory && !self->has_memory) {
        self->has_memory = true;
        self->neighbours = neighbours_new (ctx, self->args, self->args->memory);
        outbox_set_neighbours (self->outbox, self->neighbours);
    }
    if (self->neighbours && !neighbours_renew_worker_ring (self->neighbours))
        return;
    parcel_attach_t body = make_attach (self);
    send_to_forwarder (self, ctx, &parcel_attach_record, &body);
}

static void receive_neighbours (p2p_t *self, const parcel_neighbours_t *answer)
{
    if (!self->is_started || answer->joined_ns != self->joined_ns ||
        answer->place != make_attach (self).place)
        return;
    self->is_attached = self->has_session = true;
    self->session = answer->session;
    outbox_set_session (self->outbox, answer->session);
    if (self->neighbours)
        neighbours_update (self->neighbours, answer);
}

static void receive_parcel (p2p_t *self, context_t *ctx, const message_t *message)
{
    const parcel_t *parcel = message->body;
    parcel_note_t note;
    if (parcel->labels.count != 1)
        return;
    size_t size = parcel_write_note (parcel, &parcel->labels.items[0], &note);
    read_worker (self, ctx, MEMORY_RING_ENTRIES_MAX); /* what is there was sent earlier */
    take_forwarded (self, ctx, &note, size, message->payload);
}

static void receive_receipt (p2p_t *self, context_t *ctx, const message_t *message)
{
    const parcel_receipt_t *receipt = message->body;
    const parcel_label_t *label = &receipt->label;
    const p2p_peer_t *peer = find_peer (self, label);
    if (!peer || !self->has_session || receipt->session != self->session ||
        !record_key_equal (&peer->node, &message->from.node))
        return;
    outbox_acknowledge (self->outbox, ctx, label->rank, label->received);
    if (receipt->closed)
        lose (self, ctx, label->rank,
              label->received ? "has left the group"
                              : "has left the group, or has used communicators in more programs");
    else if (receipt->missing)
        outbox_repeat (self->outbox, ctx, label->rank, label->pass);
}

static void receive_peer_event (p2p_t *self, context_t *ctx, const peer_event_t *event)
{
    if (!event->up || !self->outbox)
        return;
    if (record_key_equal (&event->node, &self->args->agent))
        attach (self, ctx);
    outbox_probe (self->outbox, ctx, &event->node);
}

bool p2p_receive (p2p_t *self, context_t *ctx, const message_t *message)
{
    bool is_local = message->role == ROLE_LOCAL, is_worker = message->role == ROLE_WORKER;
    bool is_own = is_worker && record_key_equal (&message->from.node, &self->args->agent);
    if (is_own && message_body (message, parcel))
        receive_parcel (self, ctx, message);
    else if (is_worker && message_body (message, parcel_receipt))
        receive_receipt (self, ctx, message);
    else if (is_own && message_body (message, parcel_neighbours))
        receive_neighbours (self, message->body);
    else if (is_local && message_body (message, peer_event))
        receive_peer_event (self, ctx, message->body);
    else if (is_local && message_body (message, p2p_wake))
        self->is_woken = false;
    else
        return self->neighbours && neighbours_receive (self->neighbours, message);
    return true;
}

/*  ---- the view ------------------------------------------------------------------------------- */

static void follow_member (p2p_t *self, context_t *ctx, size_t rank, const group_member_t *member)
{
    p2p_peer_t *peer = &self->peers[rank];
    source_t *source = &self->sources[rank];
    if (member->attempt != peer->attempt) {
        if (source->has_run || source->has_sent)
            lose (self, ctx, rank, "was restarted");
        if (peer->lost)
            outbox_reset (self->outbox, rank);
        *peer = (p2p_peer_t){.attempt = member->attempt};
        *source = (source_t){.urgent = source->urgent};
    }
    bool has_key = !record_key_is_zero (&member->key);
    source->has_run |= has_key;
    peer->node = member->node;
    peer->runs = has_key && self->may_attach && !peer->lost;
    if (member->done)
        lose (self, ctx, rank, "has ended");
}

void p2p_set_view (p2p_t *self, context_t *ctx, const group_view_t *view)
{
    if (!self->count) {
        assert (self->args->rank < view->members.count);
        self->count = view->members.count;
        self->peers = memory_new (self->count * sizeof (*self->peers));
        self->sources = memory_new (self->count * sizeof (*self->sources));
        self->outbox = outbox_new (self->args, self->peers, self->count);
    }
    assert (view->members.count == self->count);
    outbox_set_view (self->outbox, ctx, view);
    bool could_attach = self->may_attach;
    nexus_error_t error;
    /*  A worker refuses the connection of a process that its view does not have. */
    self->may_attach =
        self->count > 1 &&
        record_key_equal (&view->members.items[self->args->rank].key, context_node (ctx)) &&
        (self->has_session || p2p_check (view, self->args->rank, &error) == 0);
    if (self->may_attach && !could_attach)
        attach (self, ctx);
    for (size_t rank = 0; rank < self->count; rank++)
        if (rank != self->args->rank)
            follow_member (self, ctx, rank, &view->members.items[rank]);
}

int p2p_check (const group_view_t *view, size_t rank, nexus_error_t *error)
{
    const group_host_t *host = p2p_find_host (view, &view->members.items[rank].node);
    if (!host) /* the rank has ended, or waits for a worker */
        return 0;
    const char *name = host->name && *host->name ? host->name : "without a name";
    if (!host->endpoint || !*host->endpoint)
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "rank %zu cannot exchange data with other ranks: its worker %s has "
                                "no data lane; set lane.bind to auto there",
                                rank, name);
    return 0;
}

/*  ---- the owner's calls ---------------------------------------------------------------------- */

p2p_t *p2p_new (context_t *ctx, const p2p_args_t *args, const p2p_events_t *events, void *owner)
{
    p2p_t *self = memory_new (sizeof (*self));
    *self = (p2p_t){.args = args, .events = events, .owner = owner, .joined_ns = context_now (ctx)};
    address_t lane = address_local ("lane", 0);
    context_send (ctx, &lane, &link_subscribe_record, &(link_subscribe_t){0});
    return self;
}

void p2p_start (p2p_t *self, context_t *ctx)
{
    if (self->is_started)
        return;
    self->is_started = true;
    attach (self, ctx);
}

void p2p_destroy (p2p_t **self_p, context_t *ctx)
{
    p2p_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    for (size_t rank = 0; rank < self->count; rank++) {
        parcel_receipt_t receipt = make_receipt (self, rank);
        receipt.closed = true;
        if (self->sources[rank].has_sent && !self->peers[rank].lost)
            send_to_forwarder (self, ctx, &parcel_receipt_record, &receipt);
    }
    outbox_destroy (&self->outbox);
    neighbours_destroy (&self->neighbours, ctx);
    array_free (&self->urgent);
    free (self->peers);
    free (self->sources);
    free (self);
}

void p2p_send (p2p_t *self, context_t *ctx, const size_t *ranks, size_t count,
               const record_bytes_t *head, const void *data, size_t size, void *context)
{
    assert (self->outbox);
    p2p_start (self, ctx);
    outbox_add (self->outbox, ranks, count, head, data, size, NULL, context);
    outbox_pump (self->outbox, ctx);
}

void p2p_send_payload (p2p_t *self, context_t *ctx, const size_t *ranks, size_t count,
                       const record_bytes_t *head, payload_t *data, void *context)
{
    assert (self->outbox);
    p2p_start (self, ctx);
    outbox_add (self->outbox, ranks, count, head, data->data, data->size, data, context);
    outbox_pump (self->outbox, ctx);
}

void p2p_detach (p2p_t *self, context_t *ctx, void *context)
{
    (void)ctx;
    if (self->outbox)
        outbox_detach (self->outbox, context);
}

size_t p2p_count_undelivered (const p2p_t *self)
{
    return self->outbox ? outbox_count_parcels (self->outbox) : 0;
}

bool p2p_is_delivered (const p2p_t *self)
{
    return !p2p_count_undelivered (self) || PLANTED (LEAVE_EARLY);
}

/*  Returns true if it has done something. Then there may be more to do. */
static bool work (p2p_t *self, context_t *ctx, bool asleep)
{
    if (self->neighbours)
        neighbours_set_asleep (self->neighbours, asleep);
    bool has_worked = read_rings (self, ctx);
    has_worked |= outbox_pump (self->outbox, ctx);
    for (size_t count = outbox_count_sent (self->outbox); count > 0; count--) {
        self->events->sent (self->owner, ctx, outbox_take_sent (self->outbox));
        has_worked = true;
    }
    if (self->neighbours)
        neighbours_wake (self->neighbours);
    return has_worked;
}

void p2p_end_turn (p2p_t *self, context_t *ctx)
{
    if (!self->outbox)
        return;
    work (self, ctx, false);
    if (work (self, ctx, true) && !self->is_woken) {
        self->is_woken = true;
        context_send (ctx, context_self (ctx), &p2p_wake_record, &(p2p_wake_t){0});
    }
    if (self->is_woken && self->neighbours)
        neighbours_set_asleep (self->neighbours, false);
    send_urgent_receipts (self, ctx);
}

void p2p_tick (p2p_t *self, context_t *ctx)
{
    if (!self->outbox)
        return;
    if (!self->is_attached || (self->args->memory && !self->has_memory))
        attach (self, ctx);
    if (self->neighbours)
        neighbours_tick (self->neighbours);
    outbox_probe (self->outbox, ctx, NULL);
    for (size_t rank = 0; rank < self->count; rank++)
        if (self->peers[rank].owes_receipt)
            send_receipt (self, ctx, rank);
}
