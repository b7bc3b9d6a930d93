/*  restart - the messages of a worker's restart that keeps its ranks */
#include "actors/protocol/messages/restart.h"

/* clang-format off */
#define RECORD_SELF restart_request_t
RECORD_DEFINE (restart_request, 0, 0, "Which worker restarts.", RESTART_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF restart_order_t
RECORD_DEFINE (restart_order, 860, 0, "Restart, and keep the ranks.", RESTART_ORDER)
#undef RECORD_SELF
#define RECORD_SELF restart_result_t
RECORD_DEFINE (restart_result, 861, 0, "The process of a worker, and how it has started.", RESTART_RESULT)
#undef RECORD_SELF
#define RECORD_SELF restart_pause_t
RECORD_DEFINE (restart_pause, 862, 0, "Pause for a restart.", RESTART_PAUSE)
#undef RECORD_SELF
/* clang-format on */
