#include "actors/protocol/reach.h"

/* clang-format off */
#define RECORD_SELF worker_reach_t
RECORD_DEFINE (worker_reach, 330, 0, "Whether a master reaches a worker.", WORKER_REACH)
#undef RECORD_SELF
/* clang-format on */

uint64_t reach_version (const worker_t *worker)
{
    uint64_t version = worker->session + worker->door;
    for (size_t i = 0; i < worker->addresses.count; i++)
        for (const char *at = worker->addresses.items[i]; *at; at++)
            version = version * 31 + (uint8_t)*at;
    return version;
}
