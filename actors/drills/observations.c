#include "actors/drills/observations.h"

#include <stdio.h>

enum {
    PAUSES_MAX = 4096,
    GONE_MS = 5000,      /* a waiting rank that is silent for so long has ended */
    UNRELATED_MS = 30000 /* a wait that begins so long after the cut has another cause */
};

/*  ---- the time without a leader ---------------------------------------------------------- */

void outages_note_change (outages_t *self)
{
    uint64_t from_ms = (uint64_t)self->confirmed_ms;
    if (!self->is_open && self->count < DRILL_OUTAGES_MAX) /* else the last one goes on */
        self->items[self->count++] = (drill_outage_t){from_ms, from_ms};
    self->is_open = true;
}

void outages_update (outages_t *self, int64_t now_ms)
{
    if (self->is_open && now_ms > 0)
        self->items[self->count - 1].to_ms = (uint64_t)now_ms;
}

void outages_note_read (outages_t *self, int64_t now_ms)
{
    outages_update (self, now_ms);
    self->is_open = false;
    self->confirmed_ms = now_ms > 0 ? now_ms : 0;
}

/*  Returns whether the master has an outage at this time. Lowers *until_ms to when that changes. */
static bool is_out (const drill_observation_t *master, uint64_t at_ms, uint64_t *until_ms)
{
    for (size_t i = 0; i < master->outages.count; i++) {
        const drill_outage_t *outage = &master->outages.items[i];
        if (outage->to_ms <= at_ms)
            continue;
        uint64_t next_ms = outage->from_ms > at_ms ? outage->from_ms : outage->to_ms;
        *until_ms = next_ms < *until_ms ? next_ms : *until_ms;
        return outage->from_ms <= at_ms;
    }
    return false;
}

uint64_t outages_common_ms (const drill_observation_t *const *masters, size_t count)
{
    uint64_t sum_ms = 0;
    for (uint64_t at_ms = 0, until_ms; count && at_ms != UINT64_MAX; at_ms = until_ms) {
        size_t out = 0;
        until_ms = UINT64_MAX;
        for (size_t i = 0; i < count; i++)
            out += is_out (masters[i], at_ms, &until_ms);
        sum_ms += out == count ? until_ms - at_ms : 0;
    }
    return sum_ms;
}

/*  ---- the pauses of ranks ---------------------------------------------------------------- */

static rank_pause_t *upsert_pause (pauses_t *self, const char *job_id, uint64_t rank)
{
    for (size_t i = 0; i < self->count; i++)
        if (self->items[i].rank == rank && strcmp (self->items[i].job_id, job_id) == 0)
            return &self->items[i];
    if (self->count == PAUSES_MAX)
        return NULL;
    rank_pause_t *pause = array_add (self);
    snprintf (pause->job_id, sizeof pause->job_id, "%s", job_id);
    pause->rank = rank;
    return pause;
}

void pauses_note (pauses_t *self, const char *job_id, uint64_t rank, uint64_t stalled_ms,
                  int64_t now_ms)
{
    rank_pause_t *pause = upsert_pause (self, job_id, rank);
    if (!pause || now_ms <= 0)
        return;
    pause->waits = stalled_ms > 0;
    if (!pause->waits)
        return;
    pause->since_ms = stalled_ms < (uint64_t)now_ms ? now_ms - (int64_t)stalled_ms : 0;
    pause->pause_ms +=
        now_ms - (pause->since_ms > pause->counted_ms ? pause->since_ms : pause->counted_ms);
    pause->counted_ms = now_ms;
}

bool pause_lasts (const rank_pause_t *pause, int64_t end_ms, int64_t now_ms)
{
    return pause->waits && now_ms - pause->counted_ms < GONE_MS &&
           pause->since_ms < end_ms + UNRELATED_MS;
}
