/*  departures - chooses the next step of an ephemeral worker out of the cluster */
#include "actors/scheduler/departures.h"

departure_step_t departures_choose (const departure_facts_t *facts)
{
    const worker_t *worker = facts->worker;
    const int64_t patience_ms = facts->leaving ? DEPARTURE_LOST_LEAVING_MS : DEPARTURE_LOST_MS;
    if (!worker->ephemeral)
        return DEPARTURE_NONE;
    if (worker_is_silent (worker))
        return worker->state == WORKER_LOST && facts->lost_ms >= patience_ms ? DEPARTURE_FORGET
                                                                             : DEPARTURE_NONE;
    if (facts->leaving == LEAVING_READY)
        return !facts->has_work              ? DEPARTURE_RELEASE
               : worker_is_evicting (worker) ? DEPARTURE_NONE
                                             : DEPARTURE_EVICT;
    if (facts->leaving == LEAVING_STOPS)
        return worker->drain ? DEPARTURE_NONE : DEPARTURE_CORDON;
    return worker->idle_timeout_ms && facts->idle_ms >= (int64_t)worker->idle_timeout_ms
               ? DEPARTURE_RELEASE
               : DEPARTURE_NONE;
}
