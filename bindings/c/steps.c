/*  steps - a program tells how it spends its time, and how far it is */
#include "actors/protocol/messages/step_figures.h"
#include "bindings/c/group_private.h"
#include "runtime/clock.h"

#include <math.h>

void nexus_set_activity (nexus_group_t *group, nexus_activity_t activity)
{
    step_counters_t *counters = &group->shared.steps;
    const int64_t now_ns = clock_now_ns ();
    stopwatch_set (&counters->exchange_ns, activity == NEXUS_IN_EXCHANGE, now_ns);
    stopwatch_set (&counters->between_ns, activity == NEXUS_BETWEEN_STEPS, now_ns);
    stopwatch_set (&counters->skipping_ns, activity == NEXUS_SKIPPING, now_ns);
}

void nexus_count_steps (nexus_group_t *group, uint64_t steps, uint64_t done, uint64_t total)
{
    step_counters_t *counters = &group->shared.steps;
    atomic_store (&counters->done, done);
    atomic_store (&counters->total, total);
    atomic_fetch_add (&counters->steps, steps);
    atomic_store (&counters->counts, true);
}

void nexus_note_position (nexus_group_t *group, uint64_t epoch, uint64_t step)
{
    step_counters_t *counters = &group->shared.steps;
    atomic_store (&counters->epoch, epoch < STEP_COUNT_MAX ? epoch : STEP_COUNT_MAX);
    atomic_store (&counters->step, step < STEP_COUNT_MAX ? step : STEP_COUNT_MAX);
}

void nexus_note_progress (nexus_group_t *group, uint64_t progress, uint64_t common)
{
    step_counters_t *counters = &group->shared.steps;
    atomic_store (&counters->progress, progress < TRAINED_MAX ? progress : TRAINED_MAX);
    atomic_store (&counters->common, common < TRAINED_MAX ? common : TRAINED_MAX);
}

void nexus_note_merged (nexus_group_t *group, double share, uint64_t needed_rate)
{
    step_counters_t *counters = &group->shared.steps;
    atomic_store (&counters->needed_rate,
                  needed_rate < STEP_COUNT_MAX ? needed_rate : STEP_COUNT_MAX);
    atomic_store (&counters->unmerged_percent, 100 * (1 - fmax (fmin (share, 1), 0)));
}

void nexus_note_speed_up (nexus_group_t *group, double speed_up)
{
    atomic_store (&group->shared.steps.speed_up, fmin (fmax (speed_up, 0), STEP_SPEED_UP_MAX));
}

void nexus_deliver_reports (nexus_group_t *group)
{
    nexus_error_t ignored;
    if (!group_check (group, &ignored))
        (void)group_ask (group, "contributor", &contributor_leave_record,
                         &(contributor_leave_t){.stays = true}, NULL, &ignored);
}
