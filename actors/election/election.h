/*  election - the actor that runs Raft between the masters

    It takes commands from any actor on any master (propose) and agrees on their order with the
    other masters (consensus). The log's actor writes them (log_append). The ledger applies
    committed entries (apply), and then this actor answers. It reports the leader to its
    subscribers.

    Takes: propose, read_barrier, master_change, leadership_transfer, leadership_subscribe,
    consensus (masters only), applied, log_durable, peer_event.

    The ledger knows the members. Until it does, the arguments count. Messages from a master of
    another cluster (one with other initial masters) are ignored.

    A follower forwards requests to the leader. It repeats a forwarded proposal, unchanged, if the
    leader can't answer or another master leads. Forwarded proposals are numbered, so each is
    applied only once.

    Workers may propose only numbered kv_put and kv_delete of their own keys, within their quota
    (quotas.h). The answers mean:
    - proposed, or the command's own failure: a majority has it on disk, and it is applied;
    - NEXUS_UNAVAILABLE: it is not in the Raft log and never will be; retry;
    - NEXUS_DEADLINE: the result is unknown: it may or may not be applied.

    The core (raft.h) and this actor do no I/O and read no clock: they use the actor's context. So
    the same code runs in production and in the simulator.

    If a write of the Raft log fails, this actor fails, and the node must stop.
*/
#pragma once

#include "actors/election/raft/types.h"
#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/consensus.h"
#include "runtime/behaviour.h"

/*  The Raft log as it was when the actor started, for reading. It adds to raft_storage_t what is
    stored beside the entries. log_reader.h makes one from a raft_log_t. */
typedef struct {
    raft_storage_t entries;
    /*  Loads the hard state. Returns -1 and sets error if this log can't be trusted. */
    int (*load) (void *self, raft_hard_state_t *ret_hard, nexus_error_t *error);
    /*  Returns the random number that this log got when it was created, never 0. NULL: the log has
        none, and incarnations are not checked. */
    uint64_t (*incarnation) (void *self);
    const char *actor; /* name of the actor that takes log_append */
} election_log_t;

typedef struct {
    /* The initial masters of the cluster, this one included, as configured at this node's first
       start; at most QUORUM_MEMBERS_MAX. They are used until the ledger has a configuration. */
    const record_key_t *masters;
    size_t masters_count;
    /* The same masters as records. The first leader writes them to the ledger. NULL: not
       written. */
    const master_t *records;
    /* This master joins an existing cluster. It knows no initial masters (masters_count is 0) and
       waits until a leader sends it the configuration. */
    bool join;
    /* A master campaigns after one to two election timeouts without a leader. election_ms is the
       first timeout; the leader adapts it to the network and its disk within min and max. 0 for min
       or max: election_ms. */
    int64_t election_ms;
    int64_t election_ms_min;
    int64_t election_ms_max;
    size_t message_bytes_max; /* of entries in one message; 0: the core's default */
    election_log_t log;
} election_args_t;

/*  The behaviour "election". Its arguments are an election_args_t. */
extern const behaviour_t election_behaviour;

/*  Returns a master's number in Raft: the first 8 bytes of its key. */
uint64_t election_id (const record_key_t *key);
