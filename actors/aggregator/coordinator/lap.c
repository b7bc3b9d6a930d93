/*  lap - a rank fetches all of the model once, and spreads the group's rounds over that time */
#include "actors/aggregator/coordinator/lap.h"

#include "actors/protocol/rules/kept_changes.h"

#include <assert.h>

/*  A lap that is taken for stuck by mistake only makes the next one longer. */
#define STUCK_NS_MIN INT64_C (30000000000)
enum { STUCK_PAUSES = 4 };

void lap_begin (lap_t *self, const group_counters_t *counters, uint64_t behind, uint64_t serial,
                int64_t now_ns)
{
    *self = (lap_t){.rounds = kept_changes_allow_rounds (behind, counters->fragments),
                    .opened = counters->opened,
                    .serial = serial,
                    .advanced_ns = now_ns};
}

void lap_advance (lap_t *self, double share, int64_t now_ns)
{
    assert (self->rounds && share >= 0 && share <= 1);
    if (share <= self->share)
        return;
    if (now_ns - self->advanced_ns > self->longest_pause_ns)
        self->longest_pause_ns = now_ns - self->advanced_ns;
    self->share = share;
    self->advanced_ns = now_ns;
}

double lap_count_merged (const lap_t *self, const sends_t *sends)
{
    uint64_t merged = 0;
    for (uint64_t i = 0; i < sends->count; i++)
        merged += sends->fragments[i].ended.serial > self->serial;
    return (double)merged / (double)sends->count;
}

bool lap_is_stuck (const lap_t *self, int64_t now_ns)
{
    const int64_t pause_ns = now_ns - self->advanced_ns;
    return pause_ns > STUCK_NS_MIN && pause_ns > STUCK_PAUSES * self->longest_pause_ns;
}

uint64_t lap_limit (const lap_t *self, uint64_t fragments)
{
    if (!self->rounds)
        return 0;
    assert (self->rounds >= fragments);
    const uint64_t released = (uint64_t)(self->share * (double)(self->rounds - fragments));
    return least_of (self->opened + fragments + released, COORDINATION_COUNT_MAX);
}
