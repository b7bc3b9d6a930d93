/*  aggregator - the actor that runs a worker's shards and relays

    Starts the shards that the agent's shard_orders name, and the relays that follow from the
    groups' views (level.h). In an elastic job it starts a coordinator beside each copy of part 0.
    Stops all others. Replaces a shard whose generation has grown by an
    empty one. Passes each new view on to the shards of its group, and lets the members of all
    groups connect to the data lane. After each change it sends shard_states to the agent: a shard
    is ready when it has the state of its part.

    A shard that has failed is started again after 2 s. What a shard has saved is deleted when the
    shard is not wanted here any more: its job has ended, or another worker has the shard now.

    Up to threads_max shards run in threads of their own; the others share the aggregator's.

    Takes: shard_orders from the local "agent", shard_ready_note from "shard", part_holders_get from
           "task_files".
    Sends: shard_states to "agent", group_view to "shard" and "coordinator", shard_orders to the forwarder.
*/
#pragma once

#include "actors/aggregator/shard/shard.h"
#include "actors/protocol/messages/cluster.h"
#include "runtime/adoption.h"
#include "runtime/behaviour.h"
#include "storage/state_store.h"
#include "transport/keyring.h"
#include "transport/shared_memory.h"

typedef struct {
    keyring_t *keyring;       /* of the data lane; borrowed; NULL: none */
    const char *domain;       /* a domain of it that belongs to the aggregator alone */
    const char *forwarder;    /* an actor that gets the orders first; NULL: none */
    unsigned threads_max;     /* 0: as many as there are processors */
    uint64_t shard_bytes_max; /* 0: see shard.h */
    shard_host_t host;        /* all zero: shards have only memory, and that is not checked */
    state_store_t *store;     /* where shards save their state; borrowed; NULL: nowhere */
    shared_memory_t *memory;  /* shared with the tasks of this worker; borrowed; NULL: none */
    adoption_t *adoption;     /* borrowed; NULL: the worker never restarts itself */
} aggregator_args_t;

extern const behaviour_t aggregator_behaviour;
