#include "actors/collective/p2p/forwarder.h"

#include "actors/collective/p2p/p2p.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/parcel.h"
#include "runtime/bulk_copy.h"
#include "runtime/key_table.h"
#include "runtime/planted.h"
#include "transport/memory_bell.h"
#include "transport/memory_ring.h"

#include <stdio.h>
#include <unistd.h>

enum {
    RING_WINDOW = 64 << 20,
    ITEM_BYTES = 16 << 10, /* a short message can keep a whole buffer of libzmq alive */
    RETRY_MAX_MS = 64,     /* a rank cannot wake the forwarder when it has made room */
    TIDY_MS = 1000,
};

enum { TIMER_RETRY, TIMER_TIDY };

/*  A parcel for one receiver. */
typedef struct item item_t;
struct item {
    item_t *next;
    message_t *message;
    parcel_label_t label; /* it names the sender */
    payload_t *copy;      /* of the data, in shared memory; or NULL */
};

/*  The process of a rank on this worker. */
typedef struct {
    address_t address;
    char job_id[64];
    uint64_t rank, attempt;
    bool attached;
    uint64_t session;
    parcel_attach_t attach; /* without its text */
    memory_ring_t *ring;    /* NULL: it gets messages */
    payload_t *side;        /* of the ring */
    int bell;               /* its own one, so that a rank that reads nothing blocks no other */
    item_t *first, *last;
    size_t bytes; /* of the items */
} receiver_t;

typedef struct {
    const forwarder_args_t *args;
    message_t *orders;     /* the last ones; or NULL */
    key_table_t receivers; /* of receiver_t */
    int64_t retry_ms;
    bool retries, tidies; /* that timer runs */
    ARRAY (adopted_session_t) sessions; /* of ranks that have attached only before a restart */
} forwarder_t;

/*  ---- receivers ------------------------------------------------------------------------------ */

/*  Returns the view of the job if it has this key as the process of that rank. */
static const group_view_t *find_view (const forwarder_t *self, const char *job_id, uint64_t rank,
                                      const record_key_t *key)
{
    const shard_orders_t *orders = self->orders ? self->orders->body : NULL;
    for (size_t i = 0; orders && job_id && i < orders->groups.count; i++) {
        const group_view_t *view = &orders->groups.items[i];
        if (strcmp (view->job_id, job_id) == 0 && rank < view->members.count &&
            (record_key_equal (&view->members.items[rank].key, key) || PLANTED (ANY_SENDER)))
            return view;
    }
    return NULL;
}

/*  Returns the rank that a label names, if that process runs. */
static const group_member_t *find_member (const group_view_t *view, const parcel_label_t *label)
{
    if (label->rank >= view->members.count)
        return NULL;
    const group_member_t *member = &view->members.items[label->rank];
    bool is_meant = member->attempt == label->attempt || PLANTED (ANY_RECEIVER);
    return is_meant && !record_key_is_zero (&member->key) ? member : NULL;
}

static bool is_local (context_t *ctx, const group_member_t *member)
{
    return record_key_equal (&member->node, context_node (ctx));
}

static parcel_label_t name_sender (parcel_label_t label, const group_view_t *view, uint64_t rank)
{
    label.rank = rank;
    label.attempt = view->members.items[rank].attempt;
    return label;
}

static size_t cost_of (const item_t *item)
{
    return item->message->size + ITEM_BYTES;
}

static void remove_first (receiver_t *receiver)
{
    item_t *item = receiver->first;
    receiver->first = item->next;
    receiver->bytes -= cost_of (item);
    message_release (&item->message);
    payload_release (&item->copy);
    free (item);
}

static void remove_ring (receiver_t *receiver)
{
    memory_ring_destroy (&receiver->ring);
    payload_release (&receiver->side);
    if (receiver->bell >= 0)
        close (receiver->bell);
    receiver->bell = -1;
}

static void remove_receiver (forwarder_t *self, receiver_t *receiver)
{
    while (receiver->first)
        remove_first (receiver);
    remove_ring (receiver);
    key_table_remove (&self->receivers, &receiver->address.node);
    free (receiver);
}

static receiver_t *upsert_receiver (forwarder_t *self, const group_view_t *view,
                                    const group_member_t *member)
{
    receiver_t *receiver = key_table_find (&self->receivers, &member->key);
    if (receiver && receiver->attempt == member->attempt)
        return strcmp (receiver->job_id, view->job_id) == 0 ? receiver : NULL;
    if (receiver)
        remove_receiver (self, receiver);
    receiver = memory_new (sizeof (*receiver));
    *receiver = (receiver_t){.address = address_remote (&member->key, P2P_ACTOR, 0),
                             .rank = (uint64_t)(member - view->members.items),
                             .attempt = member->attempt,
                             .bell = -1};
    snprintf (receiver->job_id, sizeof (receiver->job_id), "%s", view->job_id);
    key_table_add (&self->receivers, &member->key, receiver);
    return receiver;
}

static bool is_current (const forwarder_t *self, const receiver_t *receiver)
{
    return find_view (self, receiver->job_id, receiver->rank, &receiver->address.node) != NULL;
}

/*  ---- parcels -------------------------------------------------------------------------------- */

static uint64_t find_place (const forwarder_t *self, const receiver_t *receiver,
                            const payload_t *payload)
{
    return shared_memory_place (self->args->memory, &receiver->address.node, payload);
}

static bool has_room (receiver_t *receiver)
{
    return receiver->attached &&
           (!receiver->ring || (memory_ring_state (receiver->ring) < MEMORY_RING_CLOSED &&
                                memory_ring_has_room (receiver->ring)));
}

payload_t *forwarder_allocate (void *memory, uint16_t kind, record_bytes_t body, size_t size,
                               uint8_t **ret_data)
{
    if (kind != parcel_record.id || size <= MEMORY_RING_SHORT_MAX || size > PARCEL_DATA_MAX)
        return NULL;
    message_t *message = message_decode (&parcel_record, body.data, body.size, NULL);
    const parcel_t *parcel = message ? message->body : NULL;
    payload_t *data = parcel ? shared_memory_alloc (memory, parcel->job_id, size, ret_data) : NULL;
    message_release (&message);
    return data;
}

static void copy_long_data (const forwarder_t *self, const receiver_t *receiver, item_t *item)
{
    const payload_t *data = item->message->payload;
    uint8_t *bytes;
    if (item->copy || !receiver->ring || !data || data->size <= MEMORY_RING_SHORT_MAX)
        return;
    if (find_place (self, receiver, data)) {
        item->copy = payload_retain (item->message->payload);
        return;
    }
    item->copy = shared_memory_alloc (self->args->memory, receiver->job_id, data->size, &bytes);
    if (item->copy)
        bulk_copy (bytes, data->data, data->size);
}

/*  Returns false if there is no shared memory for the data. */
static bool write_item (const forwarder_t *self, const receiver_t *receiver, item_t *item)
{
    const payload_t *data = item->message->payload;
    parcel_note_t note;
    size_t size = parcel_write_note (item->message->body, &item->label, &note);
    copy_long_data (self, receiver, item);
    uint64_t place = item->copy ? find_place (self, receiver, item->copy) : 0;
    if (place)
        memory_ring_lend (receiver->ring, &note, size, item->copy, place);
    else if (!data || data->size <= MEMORY_RING_SHORT_MAX)
        memory_ring_put (receiver->ring, &note, size, data ? data->data : NULL,
                         data ? data->size : 0);
    else
        return false;
    if (memory_ring_must_wake (receiver->ring))
        memory_bell_ring (receiver->bell, &receiver->attach.bell);
    return true;
}

static void pass_on (const forwarder_t *self, context_t *ctx, const receiver_t *receiver,
                     item_t *item)
{
    if (receiver->ring && write_item (self, receiver, item))
        return;
    parcel_t parcel = *(const parcel_t *)item->message->body;
    payload_t *data = item->message->payload ? payload_retain (item->message->payload) : NULL;
    parcel.labels.items = &item->label;
    parcel.labels.count = 1;
    context_send_payload (ctx, &receiver->address, &parcel_record, &parcel, &data);
}

static void flush (forwarder_t *self, context_t *ctx, receiver_t *receiver)
{
    while (receiver->first && has_room (receiver)) {
        pass_on (self, ctx, receiver, receiver->first);
        remove_first (receiver);
        self->retry_ms = 1;
    }
    if (receiver->first && receiver->ring && !self->retries) {
        self->retries = true;
        context_after (ctx, MS_TO_NS (self->retry_ms), TIMER_RETRY);
    }
}

static void enqueue (forwarder_t *self, context_t *ctx, receiver_t *receiver, item_t *item)
{
    size_t max = self->args->queue_max ? self->args->queue_max : FORWARDER_QUEUE_MAX;
    if (receiver->bytes + cost_of (item) > max)
        return;
    item_t *kept = memory_new (sizeof (*kept));
    *kept = (item_t){.message = message_retain (item->message),
                     .label = item->label,
                     .copy = item->copy ? payload_retain (item->copy) : NULL};
    *(receiver->first ? &receiver->last->next : &receiver->first) = kept;
    receiver->last = kept;
    receiver->bytes += cost_of (kept);
    flush (self, ctx, receiver);
}

static void receive_parcel (forwarder_t *self, context_t *ctx, const message_t *message)
{
    const parcel_t *parcel = message->body;
    const group_view_t *view = find_view (self, parcel->job_id, parcel->rank, &message->from.node);
    item_t item = {.message = (message_t *)message};
    if (!view || (message->payload && message->payload->size > PARCEL_DATA_MAX) ||
        parcel->labels.count > view->members.count)
        return;
    for (size_t i = 0; i < parcel->labels.count; i++) {
        const group_member_t *member = find_member (view, &parcel->labels.items[i]);
        receiver_t *receiver =
            member && is_local (ctx, member) ? upsert_receiver (self, view, member) : NULL;
        if (!receiver)
            continue;
        item.label = name_sender (parcel->labels.items[i], view, parcel->rank);
        if (!receiver->first && has_room (receiver))
            pass_on (self, ctx, receiver, &item);
        else
            enqueue (self, ctx, receiver, &item);
    }
    payload_release (&item.copy);
}

/*  A receipt returns on the connection of its parcels, so it does not wait behind the parcels of the
    other direction. */
static void receive_receipt (const forwarder_t *self, context_t *ctx, const message_t *message)
{
    parcel_receipt_t receipt = *(const parcel_receipt_t *)message->body;
    const group_view_t *view = find_view (self, receipt.job_id, receipt.rank, &message->from.node);
    const group_member_t *member = view ? find_member (view, &receipt.label) : NULL;
    if (!member || !is_local (ctx, &view->members.items[receipt.rank]))
        return;
    address_t to = address_remote (&member->key, P2P_ACTOR, 0);
    receipt.label = name_sender (receipt.label, view, receipt.rank);
    context_send (ctx, &to, &parcel_receipt_record, &receipt);
}

/*  ---- attaching ------------------------------------------------------------------------------ */

static void add_ring (const forwarder_t *self, receiver_t *receiver)
{
    uint8_t *bytes;
    payload_t *other = shared_memory_read (self->args->memory, &receiver->address.node,
                                           receiver->attach.place, MEMORY_RING_BYTES);
    payload_t *side = other ? shared_memory_alloc (self->args->memory, receiver->job_id,
                                                   MEMORY_RING_BYTES, &bytes)
                            : NULL;
    if (side) {
        receiver->side = payload_retain (side);
        receiver->ring = memory_ring_new (&side, RING_WINDOW);
        receiver->bell = memory_bell_open (NULL);
        if (receiver->bell < 0 || memory_ring_open (receiver->ring, other, 0))
            remove_ring (receiver);
    }
    payload_release (&other);
}

static bool are_neighbours (const forwarder_t *self, const receiver_t *a, const receiver_t *b)
{
    return a != b && a->ring && b->ring && a->session == b->session &&
           strcmp (a->job_id, b->job_id) == 0 && is_current (self, b);
}

static void send_neighbours (const forwarder_t *self, context_t *ctx, const receiver_t *receiver)
{
    ARRAY (parcel_neighbour_t) list = {0};
    for (size_t i = 0; i < self->receivers.count; i++) {
        const receiver_t *other = self->receivers.items[i].value;
        if (are_neighbours (self, receiver, other))
            *array_add (&list) = (parcel_neighbour_t){other->rank, other->attempt,
                                                      other->attach.bell, other->attach.ticket};
    }
    parcel_neighbours_t answer = {
        .joined_ns = receiver->attach.joined_ns,
        .session = receiver->session,
        .place = receiver->attach.place,
        .ring = receiver->ring ? find_place (self, receiver, receiver->side) : 0,
        .neighbours = {list.items, list.count}};
    context_send (ctx, &receiver->address, &parcel_neighbours_record, &answer);
    array_free (&list);
}

/*  Continues to count the joins of a process where the worker's former process has stopped. */
static void adopt_session (forwarder_t *self, receiver_t *receiver, const parcel_attach_t *attach)
{
    for (size_t i = 0; i < self->sessions.count; i++) {
        const adopted_session_t *former = &self->sessions.items[i];
        if (record_key_equal (&former->key, &receiver->address.node)) {
            receiver->session = former->session + (attach->joined_ns > former->joined_ns);
            array_remove_unordered (&self->sessions, i);
            return;
        }
    }
}

static void receive_attach (forwarder_t *self, context_t *ctx, const message_t *message)
{
    const parcel_attach_t *attach = message->body;
    const group_view_t *view = find_view (self, attach->job_id, attach->rank, &message->from.node);
    const group_member_t *member = view ? &view->members.items[attach->rank] : NULL;
    receiver_t *receiver =
        member && is_local (ctx, member) ? upsert_receiver (self, view, member) : NULL;
    if (!receiver || (receiver->attached && attach->joined_ns < receiver->attach.joined_ns))
        return;
    bool has_rejoined = receiver->attached && attach->joined_ns > receiver->attach.joined_ns;
    bool is_new = !receiver->attached || has_rejoined ||
                  (attach->place && attach->place != receiver->attach.place);
    adopt_session (self, receiver, attach);
    if (is_new) {
        remove_ring (receiver);
        receiver->attached = true;
        receiver->session += has_rejoined;
        receiver->attach = *attach;
        receiver->attach.job_id = NULL;
        if (attach->place && self->args->memory)
            add_ring (self, receiver);
    }
    send_neighbours (self, ctx, receiver);
    for (size_t i = 0; is_new && i < self->receivers.count; i++)
        if (are_neighbours (self, receiver, self->receivers.items[i].value))
            send_neighbours (self, ctx, self->receivers.items[i].value);
    flush (self, ctx, receiver);
    if (receiver->ring && !self->tidies) {
        self->tidies = true;
        context_after (ctx, MS_TO_NS (TIDY_MS), TIMER_TIDY);
    }
}

/*  ---- the behaviour -------------------------------------------------------------------------- */

/*  Frees what ranks no longer use. A process that the view has dropped may still read its loans, so
    they stay until the worker has seen it end. Returns true if a ring is left. */
static bool tidy (forwarder_t *self)
{
    bool has_rings = false;
    for (size_t i = self->receivers.count; i-- > 0;) {
        receiver_t *receiver = self->receivers.items[i].value;
        bool may_read = receiver->ring && find_place (self, receiver, receiver->side);
        if (may_read)
            memory_ring_collect (receiver->ring);
        else if (!is_current (self, receiver))
            remove_receiver (self, receiver);
        has_rings |= may_read;
    }
    return has_rings;
}

static void forwarder_receive (void *state, context_t *ctx, const message_t *message)
{
    forwarder_t *self = state;
    if (message->role == ROLE_LOCAL && message_body (message, shard_orders)) {
        message_release (&self->orders);
        self->orders = message_retain ((message_t *)message);
        tidy (self);
    } else if (message->role != ROLE_TASK) {
        return;
    } else if (message_body (message, parcel)) {
        receive_parcel (self, ctx, message);
    } else if (message_body (message, parcel_receipt)) {
        receive_receipt (self, ctx, message);
    } else if (message_body (message, parcel_attach)) {
        receive_attach (self, ctx, message);
    }
}

static void forwarder_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    forwarder_t *self = state;
    (void)timer;
    if (data == TIMER_TIDY) {
        self->tidies = tidy (self);
        if (self->tidies)
            context_after (ctx, MS_TO_NS (TIDY_MS), TIMER_TIDY);
        return;
    }
    self->retries = false;
    self->retry_ms = self->retry_ms < RETRY_MAX_MS ? 2 * self->retry_ms : RETRY_MAX_MS;
    for (size_t i = 0; i < self->receivers.count; i++)
        flush (self, ctx, self->receivers.items[i].value);
}

static int forwarder_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx, (void)error;
    forwarder_t *self = state;
    *self = (forwarder_t){.args = args, .retry_ms = 1};
    ADOPTION_EACH (item, self->args->adoption, adopted_session, 0)
        *array_add (&self->sessions) = *(const adopted_session_t *)item->body;
    return 0;
}

static bool is_member (const forwarder_t *self, const record_key_t *key)
{
    const shard_orders_t *orders = self->orders ? self->orders->body : NULL;
    for (size_t i = 0; orders && i < orders->groups.count; i++)
        for (size_t k = 0; k < orders->groups.items[i].members.count; k++)
            if (record_key_equal (&orders->groups.items[i].members.items[k].key, key))
                return true;
    return false;
}

static void leave_sessions (const forwarder_t *self)
{
    for (size_t i = 0; i < self->sessions.count; i++)
        if (is_member (self, &self->sessions.items[i].key))
            adoption_put (self->args->adoption, &adopted_session_record, &self->sessions.items[i]);
    for (size_t i = 0; i < self->receivers.count; i++) {
        const receiver_t *receiver = self->receivers.items[i].value;
        if (receiver->attached)
            adoption_put (self->args->adoption, &adopted_session_record,
                          &(adopted_session_t){receiver->address.node, receiver->attach.joined_ns,
                                               receiver->session});
    }
}

static void forwarder_stop (void *state, context_t *ctx)
{
    forwarder_t *self = state;
    (void)ctx;
    if (adoption_has_begun (self->args->adoption))
        leave_sessions (self);
    array_free (&self->sessions);
    while (self->receivers.count)
        remove_receiver (self, self->receivers.items[self->receivers.count - 1].value);
    key_table_free (&self->receivers);
    message_release (&self->orders);
}

const behaviour_t forwarder_behaviour = {
    .name = FORWARDER_ACTOR,
    .state_size = sizeof (forwarder_t),
    .start = forwarder_start,
    .receive = forwarder_receive,
    .timer = forwarder_timer,
    .stop = forwarder_stop,
};
