/*  departure - how an ephemeral worker leaves the cluster */
#include "actors/protocol/messages/departure.h"

/* clang-format off */
RECORD_ENUM_DEFINE (departure_step, DEPARTURE_STEPS)

#define RECORD_SELF departure_t
RECORD_DEFINE (departure, 0, 0, "A step of an ephemeral worker out of the cluster.", DEPARTURE)
#undef RECORD_SELF
#define RECORD_SELF advance_departures_t
RECORD_DEFINE (advance_departures, 955, 0, "Drain or remove ephemeral workers.", ADVANCE_DEPARTURES)
#undef RECORD_SELF
#define RECORD_SELF leave_cluster_t
RECORD_DEFINE (leave_cluster, 956, 0, "The ranks of an ephemeral worker have ended.", LEAVE_CLUSTER)
#undef RECORD_SELF
/* clang-format on */
