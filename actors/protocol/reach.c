#include "actors/protocol/reach.h"

/* clang-format off */
#define RECORD_SELF worker_reach_t
RECORD_DEFINE (worker_reach, 330, 0, "Whether a master reaches a worker.", WORKER_REACH)
#undef RECORD_SELF
/* clang-format on */
