/*  leases - keeps results in shared memory until the ranks have read them

    A shard sends a rank only the place of a result. The rank may read it much later, because it is
    stopped or swapped out while the others go on. So the result is *leased* to the rank: its memory
    is not reused, even if the shard has dropped its step.

    No message ends a lease. The lower half of a ticket is a slot of the rank's uplink, and the rank
    uses a slot again only when it has read the result of the slot's last transfer (uplink.h). So a
    newer ticket with the same slot ends the lease, and so does the end of the process.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/array.h"
#include "transport/shared_memory.h"

typedef struct {
    uint32_t serial;    /* upper half of the ticket */
    payload_t *payload; /* or NULL */
} lease_t;

typedef struct {
    record_key_t key;      /* of the process */
    ARRAY (lease_t) slots; /* by the lower half of the ticket */
    uint64_t bytes;
} lessee_t;

/*  All zero is valid. */
typedef struct {
    ARRAY (lessee_t) ranks;
} leases_t;

/*  Leases a result to the transfer of a rank. Returns false if that is not possible: then the
    result must travel in the message. */
bool leases_grant (leases_t *self, size_t rank, const record_key_t *key, uint64_t ticket,
                   payload_t *payload);
/*  Ends the lease of an older transfer in the slot of this ticket. */
void leases_take_ticket (leases_t *self, size_t rank, uint64_t ticket);
/*  These two leave leased results to the memory, which keeps them until their processes end: those
    of processes that the view does not have, or all. */
void leases_set_view (leases_t *self, shared_memory_t *memory, const group_view_t *view);
void leases_free (leases_t *self, shared_memory_t *memory);
