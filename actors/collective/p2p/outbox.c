#include "actors/collective/p2p/outbox.h"

#include "actors/collective/p2p/forwarder.h"
#include "actors/collective/p2p/window.h"
#include "runtime/bulk_copy.h"
#include "runtime/key_table.h"
#include "runtime/planted.h"
#include "transport/link.h"

#include <assert.h>

enum {
    PROBE_FIRST_MS = 3 * P2P_TICK_MS, /* a receipt may wait for a tick */
    PROBE_MAX_MS = 2000,
    PARCEL_BYTES = 1024, /* what a parcel costs without its data */
};

typedef struct outgoing outgoing_t;

/*  A parcel for one receiver. The legs that leave in one message have the same first leg, which
    counts in the window until all of them have ended. */
typedef struct leg leg_t;
struct leg {
    leg_t *next;
    outgoing_t *parcel;
    size_t rank;
    bool waits;
    uint64_t number;
    leg_t *first;
    size_t open;          /* of a first leg: how many have not ended */
    p2p_window_t *window; /* of a first leg */
    int64_t left_ns;      /* 0: it was repeated, so its receipt measures nothing */
};

struct outgoing {
    record_bytes_t head;
    const void *data; /* valid until is_sent */
    size_t size;
    void *context;
    bool is_sent;      /* the owner's data is no longer read */
    payload_t *given;  /* has the data, or is NULL; borrowed until is_sent */
    payload_t *copy;   /* for messages */
    payload_t *shared; /* for neighbours */
    uint64_t place;    /* of that */
    size_t waiting;    /* legs that have not left */
    size_t alive;      /* legs that have not ended */
    size_t count;
    leg_t legs[];
};

typedef struct {
    leg_t *first, *last;
} legs_t;

/*  The parcels for one rank. */
typedef struct {
    legs_t waiting, flying;
    uint64_t next; /* number */
    uint64_t pass;
    int64_t probe_ns, probe_ms; /* when the next probe is due, and after how long */
    bool is_listed;
} stream_t;

struct outbox {
    const p2p_args_t *args;
    const group_view_t *view;
    neighbours_t *neighbours;
    bool has_session;
    uint64_t session;
    p2p_peer_t *peers;
    stream_t *streams;
    size_t count;
    ARRAY (size_t) listed; /* ranks for which parcels may wait */
    key_table_t windows;   /* of the workers that were dialled */
    size_t bytes;          /* of the copies for messages */
    size_t parcels;
    ARRAY (void *) sent;
    size_t sent_taken;
    ARRAY (leg_t *) group; /* of the next message */
    ARRAY (parcel_label_t) labels;
};

static void push (legs_t *legs, leg_t *leg)
{
    leg->next = NULL;
    *(legs->first ? &legs->last->next : &legs->first) = leg;
    legs->last = leg;
}

static leg_t *pop (legs_t *legs)
{
    leg_t *leg = legs->first;
    legs->first = leg->next;
    return leg;
}

/*  ---- the life of a parcel ------------------------------------------------------------------- */

void outbox_add (outbox_t *self, const size_t *ranks, size_t count, const record_bytes_t *head,
                 const void *data, size_t size, payload_t *payload, void *context)
{
    assert (count && size <= P2P_DATA_MAX && head->size <= P2P_HEAD_MAX);
    outgoing_t *parcel = memory_new (sizeof (*parcel) + count * sizeof (leg_t) + head->size);
    uint8_t *bytes = (uint8_t *)(parcel->legs + count);
    if (head->size)
        memcpy (bytes, head->data, head->size);
    *parcel = (outgoing_t){.head = {bytes, head->size},
                           .data = data,
                           .size = size,
                           .context = context,
                           .given = payload,
                           .waiting = count,
                           .alive = count,
                           .count = count};
    self->parcels++;
    for (size_t i = 0; i < count; i++) {
        assert (ranks[i] < self->count && ranks[i] != self->args->rank);
        stream_t *stream = &self->streams[ranks[i]];
        parcel->legs[i] = (leg_t){.parcel = parcel, .rank = ranks[i], .waits = true};
        push (&stream->waiting, &parcel->legs[i]);
        if (!stream->is_listed)
            *array_add (&self->listed) = ranks[i];
        stream->is_listed = true;
    }
}

static void make_copy (outbox_t *self, outgoing_t *parcel)
{
    uint8_t *bytes;
    if (parcel->copy || !parcel->size)
        return;
    assert (!parcel->is_sent);
    if (parcel->given) {
        parcel->copy = payload_retain (parcel->given);
    } else {
        parcel->copy = payload_alloc (parcel->size, &bytes);
        bulk_copy (bytes, parcel->data, parcel->size);
    }
    self->bytes += parcel->size;
}

static void mark_sent (outbox_t *self, outgoing_t *parcel)
{
    if (!parcel->is_sent)
        *array_add (&self->sent) = parcel->context;
    parcel->is_sent = true;
}

/*  Takes the next leg out of the queue, and gives it its number. */
static leg_t *take_waiting (outbox_t *self, stream_t *stream)
{
    leg_t *leg = pop (&stream->waiting);
    leg->waits = false;
    leg->number = stream->next++;
    if (--leg->parcel->waiting == 0) {
        payload_release (&leg->parcel->shared);
        mark_sent (self, leg->parcel);
    }
    return leg;
}

static void end_leg (outbox_t *self, leg_t *leg, int64_t took_ns)
{
    outgoing_t *parcel = leg->parcel;
    if (leg->first && --leg->first->open == 0)
        p2p_window_remove (leg->first->window, parcel->size + PARCEL_BYTES, took_ns);
    if (--parcel->alive)
        return;
    self->bytes -= parcel->copy ? parcel->size : 0;
    self->parcels--;
    payload_release (&parcel->copy);
    free (parcel);
}

void outbox_detach (outbox_t *self, const void *context)
{
    for (size_t i = 0; i < self->listed.count; i++)
        for (leg_t *leg = self->streams[self->listed.items[i]].waiting.first; leg; leg = leg->next)
            if (leg->parcel->context == context && !leg->parcel->is_sent) {
                make_copy (self, leg->parcel);
                mark_sent (self, leg->parcel);
            }
}

size_t outbox_count_sent (const outbox_t *self)
{
    return self->sent.count - self->sent_taken;
}

void *outbox_take_sent (outbox_t *self)
{
    void *context = self->sent.items[self->sent_taken++];
    if (self->sent_taken > self->sent.count / 2) {
        self->sent.count -= self->sent_taken;
        memmove (self->sent.items, self->sent.items + self->sent_taken,
                 self->sent.count * sizeof (*self->sent.items));
        self->sent_taken = 0;
    }
    return context;
}

size_t outbox_count_parcels (const outbox_t *self)
{
    return self->parcels;
}

/*  ---- connections ---------------------------------------------------------------------------- */

const group_host_t *p2p_find_host (const group_view_t *view, const record_key_t *node)
{
    for (size_t i = 0; i < view->hosts.count; i++)
        if (record_key_equal (&view->hosts.items[i].node, node))
            return &view->hosts.items[i];
    return NULL;
}

static void tell_lane (context_t *ctx, const record_t *kind, const void *body)
{
    address_t lane = address_local ("lane", 0);
    context_send (ctx, &lane, kind, body);
}

static p2p_window_t *upsert_window (outbox_t *self, context_t *ctx, const record_key_t *node)
{
    p2p_window_t *window = key_table_find (&self->windows, node);
    const group_host_t *host = window ? NULL : p2p_find_host (self->view, node);
    if (!host || !host->endpoint || !*host->endpoint)
        return window;
    const char *endpoints[] = {host->endpoint};
    tell_lane (ctx, &link_dial_record,
               &(link_dial_t){.node = *node,
                              .endpoints = {endpoints, 1},
                              .role = ROLE_WORKER,
                              .name = host->name,
                              .held = true});
    window = memory_new (sizeof (*window));
    *window = p2p_window_make ();
    key_table_add (&self->windows, node, window);
    return window;
}

bool outbox_dial (outbox_t *self, context_t *ctx, const record_key_t *node)
{
    return upsert_window (self, ctx, node) != NULL;
}

void outbox_set_view (outbox_t *self, context_t *ctx, const group_view_t *view)
{
    self->view = view;
    for (size_t i = self->windows.count; i-- > 0;) {
        link_hangup_t hangup = {self->windows.items[i].key};
        const p2p_window_t *window = self->windows.items[i].value;
        if (window->count || p2p_find_host (view, &hangup.node) ||
            record_key_equal (&hangup.node, &self->args->agent))
            continue;
        free (key_table_remove (&self->windows, &hangup.node));
        tell_lane (ctx, &link_hangup_record, &hangup);
    }
}

void outbox_set_session (outbox_t *self, uint64_t session)
{
    self->has_session = true;
    self->session = session;
}

void outbox_set_neighbours (outbox_t *self, neighbours_t *neighbours)
{
    self->neighbours = neighbours;
}

/*  ---- leaving -------------------------------------------------------------------------------- */

static parcel_label_t make_label (outbox_t *self, size_t rank, uint64_t number)
{
    p2p_peer_t *peer = &self->peers[rank];
    peer->owes_receipt = false;
    return (parcel_label_t){.rank = rank,
                            .attempt = peer->attempt,
                            .number = number,
                            .received = peer->received,
                            .pass = self->streams[rank].pass};
}

/*  Sends a parcel, or a probe for NULL, to ranks of one worker. */
static void post (const outbox_t *self, context_t *ctx, const outgoing_t *parcel,
                  parcel_label_t *labels, size_t count, bool urgent)
{
    address_t to = address_remote (&self->peers[labels[0].rank].node, FORWARDER_ACTOR, 0);
    payload_t *data = parcel && parcel->copy ? payload_retain (parcel->copy) : NULL;
    parcel_t body = {.job_id = self->args->job_id,
                     .rank = self->args->rank,
                     .session = self->session,
                     .labels = {labels, count},
                     .head = parcel ? parcel->head : (record_bytes_t){0},
                     .urgent = urgent,
                     .probe = !parcel};
    context_send_payload (ctx, &to, &parcel_record, &body, &data);
}

static void delay_probe (stream_t *stream, context_t *ctx, int64_t ms)
{
    stream->probe_ms = ms < PROBE_MAX_MS ? ms : PROBE_MAX_MS;
    stream->probe_ns = context_now (ctx) + MS_TO_NS (stream->probe_ms);
}

static memory_ring_t *find_ring (const outbox_t *self, size_t rank)
{
    const p2p_peer_t *peer = &self->peers[rank];
    return self->neighbours && record_key_equal (&peer->node, &self->args->agent)
               ? neighbours_connect (self->neighbours, rank, peer->attempt)
               : NULL;
}

/*  Lists the legs of the parcel that go to the same worker in a message. Returns false if one of them
    is not the next for its rank. */
static bool list_group (outbox_t *self, leg_t *first)
{
    const record_key_t *node = &self->peers[first->rank].node;
    self->group.count = 0;
    *array_add (&self->group) = first;
    for (size_t i = 0; i < first->parcel->count; i++) {
        leg_t *leg = &first->parcel->legs[i];
        const p2p_peer_t *peer = &self->peers[leg->rank];
        if (leg == first || !leg->waits || !peer->runs || !record_key_equal (&peer->node, node) ||
            find_ring (self, leg->rank))
            continue;
        if (self->streams[leg->rank].waiting.first != leg)
            return false;
        *array_add (&self->group) = leg;
    }
    return true;
}

/*  A rank with nothing on its way always gets a parcel, so that one that reads nothing cannot stop the
    others. */
static bool leave_as_message (outbox_t *self, context_t *ctx, leg_t *first)
{
    outgoing_t *parcel = first->parcel;
    p2p_window_t *window = upsert_window (self, ctx, &self->peers[first->rank].node);
    if (!window || (self->streams[first->rank].flying.first &&
                    (p2p_window_is_full (window) || self->bytes >= P2P_WINDOW_MAX)))
        return false;
    if (!list_group (self, first))
        return false;
    make_copy (self, parcel);
    p2p_window_add (window, parcel->size + PARCEL_BYTES);
    first->window = window;
    first->open = self->group.count;
    self->labels.count = 0;
    for (size_t i = 0; i < self->group.count; i++) {
        stream_t *stream = &self->streams[self->group.items[i]->rank];
        leg_t *leg = take_waiting (self, stream);
        leg->first = first;
        leg->left_ns = context_now (ctx);
        if (!stream->flying.first)
            delay_probe (stream, ctx, PROBE_FIRST_MS);
        push (&stream->flying, leg);
        *array_add (&self->labels) = make_label (self, leg->rank, leg->number);
    }
    post (self, ctx, parcel, self->labels.items, self->labels.count,
          p2p_window_is_urgent (window) || self->bytes >= P2P_WINDOW_MAX / 4);
    return true;
}

/*  What is in a ring is delivered: the receiver can read it after this process has ended. */
static bool leave_through_ring (outbox_t *self, context_t *ctx, leg_t *leg, memory_ring_t *ring)
{
    outgoing_t *parcel = leg->parcel;
    stream_t *stream = &self->streams[leg->rank];
    const void *data = parcel->copy ? parcel->copy->data : parcel->data;
    bool is_long = parcel->size > MEMORY_RING_SHORT_MAX;
    if (!memory_ring_has_room (ring))
        return false;
    if (is_long && !parcel->shared)
        parcel->shared = neighbours_copy (self->neighbours, data, parcel->size, &parcel->place);
    if (is_long && !parcel->shared)
        return leave_as_message (self, ctx, leg);
    parcel_label_t label = make_label (self, leg->rank, stream->next);
    label.rank = self->args->rank;
    label.attempt = self->args->attempt;
    parcel_note_t note;
    size_t size = parcel_write_note (&(parcel_t){.session = self->session, .head = parcel->head},
                                     &label, &note);
    if (is_long)
        memory_ring_lend (ring, &note, size, parcel->shared, parcel->place);
    else
        memory_ring_put (ring, &note, size, data, parcel->size);
    neighbours_wake (self->neighbours);
    end_leg (self, take_waiting (self, stream), 0);
    return true;
}

static bool leave (outbox_t *self, context_t *ctx, size_t rank)
{
    stream_t *stream = &self->streams[rank];
    if (self->peers[rank].lost) {
        outbox_reset (self, rank);
        return true;
    }
    if (!self->peers[rank].runs || !self->has_session)
        return false;
    memory_ring_t *ring = find_ring (self, rank);
    return ring ? leave_through_ring (self, ctx, stream->waiting.first, ring)
                : leave_as_message (self, ctx, stream->waiting.first);
}

/*  The ranks take turns, so that they share a window evenly. */
bool outbox_pump (outbox_t *self, context_t *ctx)
{
    bool has_left = false;
    for (bool again = true; again; has_left |= again) {
        again = false;
        for (size_t i = 0; i < self->listed.count;) {
            size_t rank = self->listed.items[i];
            stream_t *stream = &self->streams[rank];
            stream->is_listed = stream->waiting.first != NULL;
            if (!stream->is_listed) {
                array_remove_unordered (&self->listed, i);
                continue;
            }
            again |= leave (self, ctx, rank);
            i++;
        }
    }
    return has_left;
}

/*  ---- receipts ------------------------------------------------------------------------------- */

void outbox_acknowledge (outbox_t *self, context_t *ctx, size_t rank, uint64_t received)
{
    stream_t *stream = &self->streams[rank];
    received += PLANTED (RECEIPT_TOO_FAR);
    while (stream->flying.first && stream->flying.first->number < received) {
        leg_t *leg = pop (&stream->flying);
        end_leg (self, leg, leg->left_ns ? context_now (ctx) - leg->left_ns : 0);
        delay_probe (stream, ctx, PROBE_FIRST_MS);
    }
}

void outbox_repeat (outbox_t *self, context_t *ctx, size_t rank, uint64_t pass)
{
    stream_t *stream = &self->streams[rank];
    if (pass != stream->pass) /* the answer to this gap is on its way */
        return;
    stream->pass++;
    for (leg_t *leg = stream->flying.first; leg; leg = leg->next) {
        parcel_label_t label = make_label (self, rank, leg->number);
        leg->left_ns = 0;
        post (self, ctx, leg->parcel, &label, 1, true);
    }
    delay_probe (stream, ctx, PROBE_FIRST_MS);
}

void outbox_probe (outbox_t *self, context_t *ctx, const record_key_t *node)
{
    for (size_t rank = 0; rank < self->count; rank++) {
        stream_t *stream = &self->streams[rank];
        if (!stream->flying.first || !self->peers[rank].runs || PLANTED (NO_PROBE) ||
            !(node ? record_key_equal (node, &self->peers[rank].node)
                   : context_now (ctx) >= stream->probe_ns))
            continue;
        if (PLANTED (REPEAT_BY_TIME))
            outbox_repeat (self, ctx, rank, stream->pass);
        parcel_label_t label = make_label (self, rank, stream->next);
        post (self, ctx, NULL, &label, 1, true);
        delay_probe (stream, ctx, node ? PROBE_FIRST_MS : 2 * stream->probe_ms);
    }
}

void outbox_reset (outbox_t *self, size_t rank)
{
    stream_t *stream = &self->streams[rank];
    while (stream->flying.first)
        end_leg (self, pop (&stream->flying), 0);
    while (stream->waiting.first)
        end_leg (self, take_waiting (self, stream), 0);
    *stream = (stream_t){.is_listed = stream->is_listed};
}

/*  ---- life ----------------------------------------------------------------------------------- */

outbox_t *outbox_new (const p2p_args_t *args, p2p_peer_t *peers, size_t count)
{
    outbox_t *self = memory_new (sizeof (*self));
    *self = (outbox_t){.args = args,
                       .peers = peers,
                       .streams = memory_new (count * sizeof (stream_t)),
                       .count = count};
    return self;
}

void outbox_destroy (outbox_t **self_p)
{
    outbox_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    for (size_t rank = 0; rank < self->count; rank++)
        outbox_reset (self, rank);
    for (size_t i = 0; i < self->windows.count; i++)
        free (self->windows.items[i].value);
    key_table_free (&self->windows);
    array_free (&self->listed);
    array_free (&self->sent);
    array_free (&self->group);
    array_free (&self->labels);
    free (self->streams);
    free (self);
}
