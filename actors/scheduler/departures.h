/*  departures - chooses the next step of an ephemeral worker out of the cluster (actors/protocol/messages/departure.h)

    Pure: no context, clock or socket.
*/
#pragma once

#include "actors/protocol/messages/departure.h"

enum {
    DEPARTURE_LOST_MS = 600000,       /* for which a lost worker may return ... */
    DEPARTURE_LOST_LEAVING_MS = 30000 /* ... and one that has said that it leaves */
};

/*  What the leader knows of a worker. */
typedef struct {
    const worker_t *worker;
    leaving_t leaving; /* as in its last report */
    bool has_work;     /* ranks or aggregators, in the ledger */
    int64_t idle_ms;   /* negative: it is not idle (idleness.h) */
    int64_t lost_ms;   /* if it is lost */
} departure_facts_t;

departure_step_t departures_choose (const departure_facts_t *facts);
