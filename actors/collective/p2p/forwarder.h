/*  forwarder - the actor that passes parcels on to the ranks of a worker

    Ranks listen on no port, so other ranks send to the worker (p2p.h). The forwarder passes a parcel on
    if its view has sender and receiver as the current processes of one job. It copies large data once
    into shared memory, for all receivers that have some, unless the lane has decrypted it there.

    It keeps nothing that a sender cannot repeat. Parcels wait while their receiver has not attached or
    has no room, up to FORWARDER_QUEUE_MAX bytes for each receiver. Further ones are dropped.

    Takes: parcel, parcel_receipt and parcel_attach from ranks; shard_orders, for its views, from a
    local actor. Sends: parcel, parcel_receipt and parcel_neighbours to ranks.
*/
#pragma once

#include "runtime/adoption.h"
#include "runtime/behaviour.h"
#include "transport/shared_memory.h"

#define FORWARDER_ACTOR "forwarder"

enum { FORWARDER_QUEUE_MAX = 256 << 20 };

typedef struct {
    shared_memory_t *memory; /* borrowed; NULL: none */
    size_t queue_max;        /* 0: FORWARDER_QUEUE_MAX */
    adoption_t *adoption;    /* keeps the sessions through a restart; borrowed; or NULL */
} forwarder_args_t;

extern const behaviour_t forwarder_behaviour;

/*  For the link_targets_t of the lane; the owner is a shared_memory_t. */
payload_t *forwarder_allocate (void *memory, uint16_t kind, record_bytes_t body, size_t size,
                               uint8_t **ret_data);
