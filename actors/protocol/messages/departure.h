/*  departure - how an ephemeral worker leaves the cluster

    The worker only says in its reports that it leaves. The leader takes the steps
    (actors/scheduler/departures.h), and the worker ends when it learns that it is removed.

        worker                                    leader
        stops its ranks, sends outputs and logs   cordon: no new work
        has nothing left but aggregators          evict: they move to other workers
                                                  release: when the ledger has no work on it

    A worker that is idle for too long is released, too. One that is lost for too long is forgotten.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

enum { DEPARTURES_MAX = 256 };

/* clang-format off */
#define DEPARTURE_STEPS(E) \
    E (DEPARTURE_NONE, "none") \
    E (DEPARTURE_CORDON, "cordon")   /* a drain that moves nothing */ \
    E (DEPARTURE_EVICT, "evict")     /* a drain that moves all, even if a training is lost */ \
    E (DEPARTURE_RELEASE, "release") /* a removal, unless it has work */ \
    E (DEPARTURE_FORGET, "forget")   /* a removal, unless it has returned */
RECORD_ENUM (departure_step, DEPARTURE_STEPS)

#define DEPARTURE(F) \
    F (KEY, worker, _, .doc = "An ephemeral worker. Any other one is ignored.") \
    F (ENUM, step, departure_step, .doc = "What happens to it.")
RECORD_DECLARE (departure, DEPARTURE)

#define ADVANCE_DEPARTURES(F) \
    F (RECORDS, departures, departure, .max = 256, .doc = "The steps.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (advance_departures, ADVANCE_DEPARTURES)

/*  Tells "agent" that the ranks of an ephemeral worker have ended, and that their logs are sent. */
#define LEAVE_CLUSTER(F) F (BOOL, unused, _, .doc = "Not used.")
RECORD_DECLARE (leave_cluster, LEAVE_CLUSTER)
/* clang-format on */
