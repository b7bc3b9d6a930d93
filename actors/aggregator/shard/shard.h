/*  shard - computes rounds over a part of a job's tensors

    An actor "shard" with the instance shard_instance (job, index). Its members send contributions
    to chunks (actors/protocol/messages/data.h). When all of them have contributed to a chunk, the shard
    reduces the contributions in the order of ranks and sends every member the result.

    The same behaviour has four roles:

    - A *shard* that is in use computes the results. Of an update it keeps the parameters and the optimizer's
      state.
    - Its *copy* on another worker holds the same parameters and state. The shard in use sends it the mean
      gradient of each round, and answers the members after the copy has applied it. So the loss of one worker
      loses nothing. A new copy gets the whole state first; then the aggregator reports it as ready.
    - A *relay* forwards the sum of a worker's or a site's ranks to the shard (level.h), and hands the result back.
    - A *collector* does that for the merges of a site in an elastic job.

    Only the processes that the group's view names may speak, recognised by the key of their
    connection; all others get the answer "stale". A contribution counts once. If a rank is
    replaced, its open contributions are dropped.

    If both copies of a part fail together, the members send the new shard the results that they
    still have: the newest parameters, and the last results of other rounds. Then the optimizer's
    state begins at zero.

    A shard saves its state when it stops, and the next one continues from there if the whole
    cluster was restarted (recovery.h).

    Elastic jobs merge their parameters in rounds that wait for no rank for long. The files merge*
    have them; docs/internals/aggregation.md explains them.

    Memory is limited by bytes_max, and by what the worker can spare. What exceeds that or is malformed
    is refused, and counted in nexus_aggregator_refused_total{reason}.

    Sends: chunk_result to "contributor" or "shard"; sum_order to "contributor"; chunk_push and
           replica_* to "shard"; shard_ready to "aggregator"; exchange_profile to "agent";
           part_chunk_fetch to "task_files".
    Takes: chunk_push, chunk_result, replica_*; sum_offer; group_view from the local "aggregator";
           peer_event from "lane".

    A file uses only files in the lines below its own, as shard_layers_test checks:

        shard                              the actor
        invariants
        copy  relay  collector               the roles
        role  merge_intake                 pushes with a timeline
        primary  merges                    the copy in use: its rounds; its elastic rounds
        merge_copy                         keeps merged chunks equal on both copies
        recovery                           how a copy becomes ready
        saved  carry_over                  its state on disk; through a restart of the worker
        merge_state                        a merged chunk as bytes
        merge_math                         its sums, and the steps that change it
        merge_store                        merged chunks by name, and their memory
        standby  intake  replication       the second copy; pushes of members; messages to the other copy
        admission  lates                   whether a contribution counts; gradients that came too late
        momentum  first_model              lets a rank read that of the outer optimizer; version 0 from offers
        answers  compute  first_saved      the last one: version 0 of a resumed job from the masters
        spilling                           arrays that wait in a file
        part                               what all roles have
        store  leases  rendezvous          rounds by name; results that ranks have yet to read; NCCL
        round  merge_round  givers         pure: decide what happens to one chunk
        roster                             pure: the members of a group
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/data.h"
#include "runtime/adoption.h"
#include "runtime/behaviour.h"
#include "storage/state_store.h"
#include "transport/shared_memory.h"

/*  What the worker offers to all its shards. */
typedef struct {
    const char *dir;         /* for arrays that are seldom read (spilling.h); NULL: none */
    uint64_t resident_bytes; /* a shard that holds more uses dir */
    /*  Returns the bytes of memory that may be taken now. Thread-safe; NULL: not known. */
    uint64_t (*find_spare) (void);
} shard_host_t;

typedef struct {
    const char *job_id;
    uint64_t index;           /* in the view; of a relay: its part */
    uint64_t generation;      /* of a relay: 0 */
    relay_kind_t relay;       /* RELAY_NONE: a shard or its copy */
    const group_view_t *view; /* the first one */
    uint64_t bytes_max;       /* 0: 16 GiB */
    const shard_host_t *host; /* NULL: it has only memory, and that is not checked */
    shared_memory_t *memory;  /* NULL: none */
    state_store_t *store;     /* where states are saved; NULL: nowhere */
    adoption_t *adoption;     /* gets its state if the worker restarts; or NULL */
    bool adopts;              /* that has the state of this shard from the former process */
} shard_args_t;

extern const behaviour_t shard_behaviour;

/*  To "aggregator": this shard has the state of its part, and can serve. */
#define SHARD_READY_NOTE(F) F (UINT, instance, _, .doc = "Of the actor.")
RECORD_DECLARE (shard_ready_note, SHARD_READY_NOTE)
