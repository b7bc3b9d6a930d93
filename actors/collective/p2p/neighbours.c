#include "actors/collective/p2p/neighbours.h"

#include "runtime/array.h"
#include "runtime/bulk_copy.h"
#include "transport/memory_bell.h"
#include "transport/memory_heap.h"

#include <sodium.h>
#include <unistd.h>

enum {
    RING_WINDOW = 4 << 20, /* small, so that the reader finds the data in a cache */
    KNOCKS_MAX = 100,
    TRIM_TICKS = 30000 / P2P_TICK_MS,
};

/*  A datagram to the bell of a neighbour. */
typedef struct {
    record_key_t ticket; /* of the receiver */
    uint64_t rank, attempt;
    uint64_t place; /* of the sender's side, if the file comes with it */
    uint64_t wants; /* the sender lacks the file of the receiver */
} greeting_t;

typedef struct {
    greeting_t greeting;
    int fd;
} arrival_t;

#define BELL_RUNG(F) F (BOOL, unused, _, .doc = "Not used.")
RECORD_DECLARE (bell_rung, BELL_RUNG)
#define RECORD_SELF bell_rung_t
RECORD_DEFINE (bell_rung, 0, 0, "A greeting has arrived; it is the payload.", BELL_RUNG)
#undef RECORD_SELF

typedef struct {
    parcel_neighbour_t who;
    memory_ring_t *ring; /* NULL: neither has sent to the other yet */
    uint64_t place;      /* of this rank's side */
    bool mapped, forgotten;
    unsigned knocks;
} neighbour_t;

struct neighbours {
    const p2p_args_t *args;
    memory_client_t *memory;
    int bell;
    record_key_t name, ticket;
    memory_ring_t *worker;
    uint64_t place; /* of this rank's side of that ring */
    bool has_worker;
    memory_heap_t *heap; /* NULL until a neighbour needs it */
    ARRAY (neighbour_t) list;
    ARRAY (memory_ring_t *) former; /* processes that were replaced may still read their loans */
    unsigned ticks;
};

/*  ---- the bell ------------------------------------------------------------------------------- */

static void free_arrival (void *context)
{
    arrival_t *arrival = context;
    if (arrival->fd >= 0)
        close (arrival->fd);
    free (arrival);
}

/*  It gets only the state of the owner, so a greeting becomes a message. For an empty datagram, it is
    enough that the turn ends. */
static void hear_bell (void *owner, context_t *ctx, void *socket, int fd, short events)
{
    (void)owner, (void)socket, (void)events;
    arrival_t heard;
    if (memory_bell_receive (fd, &heard.greeting, sizeof (heard.greeting), &heard.fd) !=
        sizeof (heard.greeting)) {
        if (heard.fd >= 0)
            close (heard.fd);
        return;
    }
    arrival_t *arrival = memory_new (sizeof (*arrival));
    *arrival = heard;
    payload_t *payload = payload_new (arrival, sizeof (*arrival), free_arrival, arrival);
    context_send_payload (ctx, context_self (ctx), &bell_rung_record, &(bell_rung_t){0}, &payload);
}

/*  ---- life ----------------------------------------------------------------------------------- */

neighbours_t *neighbours_new (context_t *ctx, const p2p_args_t *args, memory_client_t *memory)
{
    neighbours_t *self = memory_new (sizeof (*self));
    payload_t *side = memory_client_new_payload (memory, MEMORY_RING_BYTES);
    self->bell = side ? memory_bell_open (&self->name) : -1;
    if (self->bell < 0) {
        payload_release (&side);
        free (self);
        return NULL;
    }
    self->args = args;
    self->memory = memory;
    self->place = memory_client_place (memory, side->data, side->size);
    self->worker = memory_ring_new (&side, 0);
    randombytes_buf (self->ticket.bytes, sizeof (self->ticket.bytes));
    context_poll (ctx, NULL, self->bell, POLLIN, hear_bell);
    return self;
}

void neighbours_destroy (neighbours_t **self_p, context_t *ctx)
{
    neighbours_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    for (size_t i = 0; i < self->list.count; i++) {
        neighbour_t *neighbour = &self->list.items[i];
        memory_ring_destroy (&neighbour->ring);
        if (neighbour->mapped && !neighbour->forgotten)
            memory_bell_ring (self->bell, &neighbour->who.bell);
    }
    for (size_t i = 0; i < self->former.count; i++)
        memory_ring_destroy (&self->former.items[i]);
    memory_ring_destroy (&self->worker);
    memory_heap_destroy (&self->heap);
    context_poll (ctx, NULL, self->bell, 0, NULL);
    close (self->bell);
    array_free (&self->list);
    array_free (&self->former);
    free (self);
}

bool neighbours_renew_worker_ring (neighbours_t *self)
{
    if (memory_ring_state (self->worker) != MEMORY_RING_CLOSED)
        return true;
    /*  The old side is freed afterwards, so that the new one has another place. */
    payload_t *side = memory_client_new_payload (self->memory, MEMORY_RING_BYTES);
    if (!side)
        return false;
    memory_ring_destroy (&self->worker);
    self->place = memory_client_place (self->memory, side->data, side->size);
    self->worker = memory_ring_new (&side, 0);
    self->has_worker = false;
    return true;
}

void neighbours_describe (const neighbours_t *self, parcel_attach_t *attach)
{
    attach->place = self->place;
    attach->bell = self->name;
    attach->ticket = self->ticket;
}

static neighbour_t *find (const neighbours_t *self, uint64_t rank, uint64_t attempt)
{
    for (size_t i = 0; i < self->list.count; i++)
        if (self->list.items[i].who.rank == rank && self->list.items[i].who.attempt == attempt)
            return &self->list.items[i];
    return NULL;
}

void neighbours_update (neighbours_t *self, const parcel_neighbours_t *answer)
{
    if (answer->ring && !self->has_worker) {
        payload_t *results = memory_client_results (self->memory);
        self->has_worker = memory_ring_open (self->worker, results, answer->ring) == 0;
        payload_release (&results);
    }
    for (size_t i = 0; i < answer->neighbours.count; i++) {
        const parcel_neighbour_t *who = &answer->neighbours.items[i];
        if (!find (self, who->rank, who->attempt))
            array_add (&self->list)->who = *who;
    }
}

void neighbours_forget (neighbours_t *self, uint64_t rank, uint64_t attempt)
{
    neighbour_t *neighbour = find (self, rank, attempt);
    if (!neighbour)
        return;
    if (neighbour->ring) {
        memory_ring_close (neighbour->ring);
        *array_add (&self->former) = neighbour->ring;
    }
    *neighbour = (neighbour_t){.who = neighbour->who, .forgotten = true};
}

/*  ---- greetings ------------------------------------------------------------------------------ */

static bool add_ring (neighbours_t *self, neighbour_t *neighbour)
{
    if (neighbour->ring)
        return true;
    if (!self->heap)
        self->heap = memory_heap_new ();
    uint8_t *bytes;
    payload_t *side =
        self->heap ? memory_heap_alloc (self->heap, MEMORY_RING_BYTES, &bytes, &neighbour->place)
                   : NULL;
    neighbour->ring = side ? memory_ring_new (&side, RING_WINDOW) : NULL;
    return neighbour->ring != NULL;
}

static void greet (const neighbours_t *self, const neighbour_t *neighbour, bool with_file)
{
    greeting_t greeting = {.ticket = neighbour->who.ticket,
                           .rank = self->args->rank,
                           .attempt = self->args->attempt,
                           .place = neighbour->place,
                           .wants = !neighbour->mapped};
    memory_bell_send (self->bell, &neighbour->who.bell, &greeting, sizeof (greeting),
                      with_file ? memory_heap_fd (self->heap) : -1);
}

static void knock (neighbours_t *self, neighbour_t *neighbour)
{
    neighbour->knocks++;
    if (add_ring (self, neighbour))
        greet (self, neighbour, false);
}

bool neighbours_receive (neighbours_t *self, const message_t *message)
{
    if (message->role != ROLE_LOCAL || !message_body (message, bell_rung))
        return false;
    const arrival_t *arrival = (const arrival_t *)message->payload->data;
    const greeting_t *greeting = &arrival->greeting;
    neighbour_t *neighbour = find (self, greeting->rank, greeting->attempt);
    if (sodium_memcmp (&greeting->ticket, &self->ticket, sizeof (self->ticket)) || !neighbour ||
        neighbour->forgotten || !add_ring (self, neighbour))
        return true;
    if (arrival->fd >= 0 && !neighbour->mapped) {
        payload_t *memory = memory_heap_map (arrival->fd);
        neighbour->mapped = memory && !memory_ring_open (neighbour->ring, memory, greeting->place);
        payload_release (&memory);
        if (!neighbour->mapped)
            return true;
    }
    if (greeting->wants)
        greet (self, neighbour, true);
    return true;
}

void neighbours_tick (neighbours_t *self)
{
    for (size_t i = 0; i < self->list.count; i++) {
        neighbour_t *neighbour = &self->list.items[i];
        if (!neighbour->ring)
            continue;
        memory_ring_collect (neighbour->ring);
        if (!neighbour->mapped && neighbour->knocks < KNOCKS_MAX)
            knock (self, neighbour);
    }
    if (self->heap && ++self->ticks % TRIM_TICKS == 0)
        memory_heap_trim (self->heap);
}

/*  ---- rings ---------------------------------------------------------------------------------- */

memory_ring_t *neighbours_worker_ring (const neighbours_t *self)
{
    return self->worker;
}

memory_ring_t *neighbours_find_ring (const neighbours_t *self, uint64_t rank, uint64_t attempt)
{
    const neighbour_t *neighbour = find (self, rank, attempt);
    return neighbour ? neighbour->ring : NULL;
}

memory_ring_t *neighbours_connect (neighbours_t *self, uint64_t rank, uint64_t attempt)
{
    neighbour_t *neighbour = find (self, rank, attempt);
    if (!neighbour || neighbour->forgotten)
        return NULL;
    if (!neighbour->ring && !neighbour->knocks)
        knock (self, neighbour);
    return neighbour->ring && memory_ring_state (neighbour->ring) != MEMORY_RING_NEW
               ? neighbour->ring
               : NULL;
}

const parcel_neighbour_t *neighbours_at (const neighbours_t *self, size_t i)
{
    return i < self->list.count ? &self->list.items[i].who : NULL;
}

payload_t *neighbours_copy (neighbours_t *self, const void *data, size_t size, uint64_t *ret_place)
{
    uint8_t *bytes;
    payload_t *copy = memory_heap_alloc (self->heap, size, &bytes, ret_place);
    if (copy)
        bulk_copy (bytes, data, size);
    return copy;
}

void neighbours_set_asleep (neighbours_t *self, bool asleep)
{
    memory_ring_set_asleep (self->worker, asleep);
    for (size_t i = 0; i < self->list.count; i++)
        if (self->list.items[i].ring)
            memory_ring_set_asleep (self->list.items[i].ring, asleep);
}

void neighbours_wake (neighbours_t *self)
{
    for (size_t i = 0; i < self->list.count; i++) {
        const neighbour_t *neighbour = &self->list.items[i];
        if (neighbour->ring && memory_ring_must_wake (neighbour->ring))
            memory_bell_ring (self->bell, &neighbour->who.bell);
    }
}
