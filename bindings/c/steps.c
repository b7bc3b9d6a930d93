/*  steps - a program tells how it spends its time, and how far it is */
#include "bindings/c/group_private.h"
#include "runtime/clock.h"

void nexus_set_activity (nexus_group_t *group, nexus_activity_t activity)
{
    step_counters_t *counters = &group->shared.steps;
    const int64_t now_ns = clock_now_ns ();
    stopwatch_set (&counters->exchange_ns, activity == NEXUS_IN_EXCHANGE, now_ns);
    stopwatch_set (&counters->between_ns, activity == NEXUS_BETWEEN_STEPS, now_ns);
}

void nexus_count_steps (nexus_group_t *group, uint64_t steps, uint64_t done, uint64_t total)
{
    step_counters_t *counters = &group->shared.steps;
    atomic_store (&counters->done, done);
    atomic_store (&counters->total, total);
    atomic_fetch_add (&counters->steps, steps);
    atomic_store (&counters->counts, true);
}
