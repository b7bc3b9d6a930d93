/*  communicator - collectives and messages between any ranks of a job

    An actor "communicator" in the process of a rank. It has all communicators that the program has
    made, and exchanges data directly with the same actor in other ranks, through p2p.h. No aggregator
    takes part. docs/internals/communicators.md describes the protocol.

        communicator   the actor: finds the communicator of a parcel, reports to the contributor
        comm           one communicator: waits, deadlines, its end
        collectives    matches collective calls by their order
        messages       matches sends and receives
        queues         finds them by peer and tag
        exchange       one open call: runs a plan
        plan, layout   who sends what to whom; pure
        combine        the reductions; pure
        post, terms    parcels and their heads

    Sends: exchange_progress to "contributor"; what p2p sends.
    Takes: group_view from "contributor"; from the program the records below; what p2p takes.
*/
#pragma once

#include "actors/aggregator/contributor/contributor.h"
#include "actors/collective/exchange.h"

typedef struct {
    p2p_args_t p2p;
    size_t world;
    int64_t timeout_ms;           /* 0: the default of deadlines.h */
    contributor_shared_t *shared; /* counts the traffic; outlives the actor */
    size_t early_max;             /* bytes of one rank for calls that have not started; 0: 1 GiB */
} communicator_args_t;

extern const behaviour_t communicator_behaviour;

/* clang-format off */

/*  These records never leave the process, so pointers travel as numbers. */

#define COMMUNICATOR_MEMORY(F) F (UINT, memory, _, .doc = "Pointer to a memory_client_t that outlives the actor.")
RECORD_DECLARE (communicator_memory, COMMUNICATOR_MEMORY)

/*  As a request: make a communicator. The reply is a communicator_opened. */
#define COMMUNICATOR_OPEN(F) \
    F (STRING, name, _, .doc = "Its name.") \
    F (INTS, ranks, _, .doc = "Its members: different ranks of the job, with this one.")
RECORD_DECLARE (communicator_open, COMMUNICATOR_OPEN)

#define COMMUNICATOR_OPENED(F) \
    F (UINT, handle, _, .doc = "Names the communicator in the records below.") \
    F (UINT, sites, _, .doc = "At how many sites its members run.") \
    F (UINT, workers, _, .doc = "On how many workers.")
RECORD_DECLARE (communicator_opened, COMMUNICATOR_OPENED)

#define COMMUNICATOR_CALL(F) \
    F (UINT, handle, _, .doc = "Of the communicator.") \
    F (UINT, call, _, .doc = "Pointer to a comm_call_t.")
RECORD_DECLARE (communicator_call, COMMUNICATOR_CALL)

#define COMMUNICATOR_CLOSE(F) F (UINT, handle, _, .doc = "Of the communicator. It is invalid afterwards.")
RECORD_DECLARE (communicator_close, COMMUNICATOR_CLOSE)

/*  As a request: fail open calls, and wait until all that was sent is delivered. The reply is a done. */
#define COMMUNICATOR_LEAVE(F) F (INT, timeout_ms, _, .unit = "ms", .doc = "Without progress; 0: as for calls.")
RECORD_DECLARE (communicator_leave, COMMUNICATOR_LEAVE)

/* clang-format on */
