/*  neighbours - the rings of a rank: one from its worker, and one to each rank on that worker

    A rank writes for its neighbours into a memory file of its own, which they map for reading. The
    worker only tells them each other's bell and ticket, and never touches these files. Two ranks exchange
    descriptors when one of them first sends to the other:

    1. A knocks at B's bell, with B's ticket.
    2. B answers with its file, the place of its side of the ring, and A's ticket.
    3. A answers in the same way.

    A knock has no file, because another process may have taken the name of a bell that is gone.

    It makes its owner an I/O actor.
*/
#pragma once

#include "actors/collective/p2p/p2p.h"
#include "actors/protocol/messages/parcel.h"
#include "transport/memory_ring.h"

typedef struct neighbours neighbours_t;

/*  Returns NULL if the system refuses something. Then parcels are messages. */
neighbours_t *neighbours_new (context_t *ctx, const p2p_args_t *args, memory_client_t *memory);
/*  Replaces the ring from the worker if a restart of the worker has closed it. Senders repeat what was
    left in it. Returns false if there is no memory for that. */
bool neighbours_renew_worker_ring (neighbours_t *self);
/*  Accepts NULL. */
void neighbours_destroy (neighbours_t **self_p, context_t *ctx);

/*  Sets place, bell and ticket. */
void neighbours_describe (const neighbours_t *self, parcel_attach_t *attach);
/*  Takes the answer of the forwarder. */
void neighbours_update (neighbours_t *self, const parcel_neighbours_t *answer);
/*  Returns false if the message is not from the bell. */
bool neighbours_receive (neighbours_t *self, const message_t *message);
/*  Call it every P2P_TICK_MS. */
void neighbours_tick (neighbours_t *self);

memory_ring_t *neighbours_worker_ring (const neighbours_t *self);
/*  Returns the ring with that process, in any state; NULL if there is none. */
memory_ring_t *neighbours_find_ring (const neighbours_t *self, uint64_t rank, uint64_t attempt);
/*  Returns the same if it is open. Otherwise begins to open one, and returns NULL. */
memory_ring_t *neighbours_connect (neighbours_t *self, uint64_t rank, uint64_t attempt);
/*  Closes that ring. */
void neighbours_forget (neighbours_t *self, uint64_t rank, uint64_t attempt);
/*  Returns the neighbour with this index, from 0; NULL after the last one. */
const parcel_neighbour_t *neighbours_at (const neighbours_t *self, size_t i);

/*  Returns a copy of data that neighbours can read at *ret_place; NULL if there is no memory. */
payload_t *neighbours_copy (neighbours_t *self, const void *data, size_t size, uint64_t *ret_place);

/*  As the functions of memory_ring.h, for all rings. */
void neighbours_set_asleep (neighbours_t *self, bool asleep);
void neighbours_wake (neighbours_t *self);
