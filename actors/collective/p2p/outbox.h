/*  outbox - the sending half of p2p

    Parcels wait in a queue for each receiver. A parcel leaves through the ring to a neighbour, or as a
    message when the window of the receiver's worker has room. A message has the owner's payload or a copy
    of the data, which the outbox keeps until the receipt comes.

    Time alone never repeats a parcel. If no receipt comes, a probe follows the parcels on their way,
    and the receiver says whether one is missing.

    No function calls the owner of p2p, so all may be called from its events.
*/
#pragma once

#include "actors/collective/p2p/neighbours.h"

/*  What both halves know of the process of another rank. */
typedef struct {
    uint64_t attempt;
    record_key_t node; /* of its worker */
    bool runs;         /* parcels for it may leave */
    bool lost;         /* parcels for it are dropped */
    uint64_t received; /* parcels from it */
    bool owes_receipt; /* it does not know that number */
} p2p_peer_t;

/*  Returns that worker of the view, or NULL. */
const group_host_t *p2p_find_host (const group_view_t *view, const record_key_t *node);

typedef struct outbox outbox_t;

/*  Borrows args, and the peers by rank. */
outbox_t *outbox_new (const p2p_args_t *args, p2p_peer_t *peers, size_t count);
/*  Accepts NULL. */
void outbox_destroy (outbox_t **self_p);

/*  Borrows the view, and hangs up on workers that it no longer needs. */
void outbox_set_view (outbox_t *self, context_t *ctx, const group_view_t *view);
/*  No parcel leaves before this call. */
void outbox_set_session (outbox_t *self, uint64_t session);
/*  Borrows them. */
void outbox_set_neighbours (outbox_t *self, neighbours_t *neighbours);
/*  Keeps a connection to that worker. Returns false if it has no lane. */
bool outbox_dial (outbox_t *self, context_t *ctx, const record_key_t *node);

/*  As p2p_send and p2p_detach. payload: NULL, or the owner of data as in p2p_send_payload. */
void outbox_add (outbox_t *self, const size_t *ranks, size_t count, const record_bytes_t *head,
                 const void *data, size_t size, payload_t *payload, void *context);
void outbox_detach (outbox_t *self, const void *context);
/*  Sends what can leave. Returns true if something has left. */
bool outbox_pump (outbox_t *self, context_t *ctx);
/*  Returns the number of parcels whose data is no longer read, and the context of the first one, which
    it removes. */
size_t outbox_count_sent (const outbox_t *self);
void *outbox_take_sent (outbox_t *self);
size_t outbox_count_parcels (const outbox_t *self);

/*  The rank has received so many parcels. */
void outbox_acknowledge (outbox_t *self, context_t *ctx, size_t rank, uint64_t received);
/*  The rank has found a gap in this pass. */
void outbox_repeat (outbox_t *self, context_t *ctx, size_t rank, uint64_t pass);
/*  Drops the parcels for the rank. The next one has the number 0. */
void outbox_reset (outbox_t *self, size_t rank);
/*  Sends the probes that are due; with a node, at once those for its ranks. */
void outbox_probe (outbox_t *self, context_t *ctx, const record_key_t *node);
