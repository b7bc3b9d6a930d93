/*  scaling - what waits for which resources, and which workers are idle */
#include "actors/protocol/messages/scaling.h"

/* clang-format off */
#define RECORD_SELF demand_t
RECORD_DEFINE (demand, 0, 0, "Waiting jobs that need the same.", DEMAND)
#undef RECORD_SELF
#define RECORD_SELF idle_worker_t
RECORD_DEFINE (idle_worker, 0, 0, "A worker without work.", IDLE_WORKER)
#undef RECORD_SELF
#define RECORD_SELF scaling_t
RECORD_DEFINE (scaling, 881, 0, "What waits for which resources, and which workers are idle.", SCALING)
#undef RECORD_SELF
#define RECORD_SELF scaling_query_t
RECORD_DEFINE (scaling_query, 0, 0, "Read what waits and which workers are idle.", SCALING_QUERY)
#undef RECORD_SELF
#define RECORD_SELF scaling_get_t
RECORD_DEFINE (scaling_get, 880, 0, "Asks the leader's scheduler what waits and which workers are idle. The answer is scaling.", SCALING_GET)
#undef RECORD_SELF
#define RECORD_SELF note_scaling_t
RECORD_DEFINE (note_scaling, 882, 0, "Add an event of the topic scaling.", NOTE_SCALING)
#undef RECORD_SELF
#define RECORD_SELF expire_drain_t
RECORD_DEFINE (expire_drain, 883, 0, "Move the remaining work from a worker whose drain has reached its deadline.", EXPIRE_DRAIN)
#undef RECORD_SELF
/* clang-format on */
