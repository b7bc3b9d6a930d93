/*  rank_progress - whether the training of a rank has stood still for unusually long */
#include "actors/agent/rank_progress.h"

#include "actors/protocol/messages/batch_counts.h"
#include "runtime/behaviour.h"

enum { SHORT_MS = 60000, LONG_MS = 300000, LIMIT_MAX_MS = 1800000 };
#define IDLE_MAX_MS INT64_C (31536000000) /* that a report can hold */

static void end_pause (rank_progress_t *self, int64_t now_ns)
{
    if (self->trains && now_ns - self->since_ns > self->longest_ns)
        self->longest_ns = now_ns - self->since_ns;
    self->since_ns = now_ns;
}

void rank_progress_take_metrics (rank_progress_t *self, const task_metrics_t *metrics,
                                 int64_t now_ns)
{
    const uint64_t bytes = metrics->bytes_pushed + metrics->bytes_pulled;
    bool has_news = bytes != self->bytes;
    if (has_news)
        self->moved_ns = now_ns;
    for (size_t i = 0; i < metrics->points.count; i++) {
        const char *name = metrics->points.items[i].name;
        /*  A rank also reports that its speed has fallen to 0. */
        has_news |= strcmp (name, METRIC_BATCHES_PER_S) != 0;
        self->counts_batches |= !strcmp (name, METRIC_BATCHES);
    }
    /*  A call that waits may repeat its data. */
    if (has_news && !self->is_blocked)
        end_pause (self, now_ns);
    self->bytes = bytes;
    self->trains |= bytes || self->counts_batches;
}

void rank_progress_take_profile (rank_progress_t *self, const exchange_profile_t *profile,
                                 int64_t now_ns)
{
    if (!profile->stalled_ms || !self->is_blocked)
        end_pause (self, now_ns);
    self->is_blocked = profile->stalled_ms != 0;
    self->heard_ns = now_ns;
    self->trains = true;
}

void rank_progress_excuse (rank_progress_t *self, int64_t now_ns)
{
    self->since_ns = now_ns;
}

void rank_progress_report (const rank_progress_t *self, int64_t now_ns, task_state_t *state)
{
    const int64_t idle_ms = NS_TO_MS (now_ns - self->since_ns);
    const int64_t least_ms = self->counts_batches || self->is_blocked ? SHORT_MS : LONG_MS;
    const bool is_unusual = idle_ms >= 2 * NS_TO_MS (self->longest_ns) || idle_ms >= LIMIT_MAX_MS;
    if (!self->trains || state->phase != TASK_RUNNING || state->finishing || idle_ms < least_ms ||
        !is_unusual)
        return;
    state->idle_ms = (uint64_t)(idle_ms < IDLE_MAX_MS ? idle_ms : IDLE_MAX_MS);
    state->blocked = self->is_blocked;
}
