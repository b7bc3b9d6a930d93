/*  step_meter - measures the steps of a rank, and the time that its program spends otherwise */
#include "actors/aggregator/contributor/step_meter.h"

#include "runtime/behaviour.h"

#include <math.h>
#include <string.h>

enum {
    MARK_MS = 5000,
    MEASUREMENT_MIN_MS = 3000,
    OVERDUE_MIN_MS = 1000,
    IDLE_MIN_MS = 30000,
    SETTLING_MS = 60000, /* after a change of the group: a rank reaches its wait for others */
};

static bool is_overdue (const step_meter_t *self, int64_t now_ns, int64_t least_ms)
{
    const int64_t since_ns = now_ns - self->stepped_ns;
    return self->gap_ns && since_ns > 2 * self->gap_ns && since_ns >= MS_TO_NS (least_ms);
}

static void remove_oldest_mark (step_meter_t *self)
{
    self->count--;
    memmove (self->marks, self->marks + 1, self->count * sizeof (*self->marks));
}

static void add_mark (step_meter_t *self, const step_mark_t *mark)
{
    if (self->count == STEP_MARKS)
        remove_oldest_mark (self);
    self->marks[self->count++] = *mark;
}

void step_meter_tick (step_meter_t *self, const step_mark_t *now)
{
    const bool has_stepped = now->steps != self->steps;
    const bool is_late = is_overdue (self, now->now_ns, OVERDUE_MIN_MS);
    if (self->count && now->epoch != self->epoch) {
        self->begins_anew = true;
        self->settled_ns = now->now_ns + MS_TO_NS (SETTLING_MS);
    }
    self->epoch = now->epoch;
    if (has_stepped && is_late && !self->begins_anew && self->stepped_ns < self->settled_ns) {
        self->begins_anew = true;
        self->settled_ns = 0;
    }
    if (!has_stepped && !is_late)
        return;
    const bool begins = has_stepped && (self->begins_anew || !self->count);
    if (begins) {
        self->begins_anew = false;
        self->begun_ns = now->now_ns;
    } else if (has_stepped) {
        self->gap_ns = now->now_ns - self->stepped_ns;
    }
    if (has_stepped) {
        self->stepped_ns = now->now_ns;
        self->steps = now->steps;
    }
    self->end = *now;
    if (begins || now->now_ns - self->marks[self->count - 1].now_ns >= MS_TO_NS (MARK_MS))
        add_mark (self, now);
    if (now->now_ns - self->begun_ns >= MS_TO_NS (MEASUREMENT_MIN_MS))
        while (self->marks[0].now_ns < self->begun_ns)
            remove_oldest_mark (self);
}

static double clamp (double value, double most)
{
    return fmax (fmin (value, most), 0);
}

static uint64_t limit_count (uint64_t count)
{
    return count < STEP_COUNT_MAX ? count : STEP_COUNT_MAX;
}

/*  Chunks overlap. So the wait for calls is divided as the chunks spent their time. */
static void divide_time (const step_mark_t *from, const step_mark_t *to, step_figures_t *out)
{
    const double time = (double)(to->now_ns - from->now_ns);
    const double exchange = clamp ((double)(to->exchange_ns - from->exchange_ns), time);
    const double between = clamp ((double)(to->between_ns - from->between_ns), time - exchange);
    const double skipping =
        clamp ((double)(to->skipping_ns - from->skipping_ns), time - exchange - between);
    const double led = clamp ((double)(to->coordinator_ns - from->coordinator_ns), exchange);
    const double blocked = clamp ((double)(to->blocked_ns - from->blocked_ns), exchange - led);
    const double answered = (double)(to->answered_ns - from->answered_ns);
    const double waited = (double)(to->waited_ns - from->waited_ns);
    const double waiting = answered > 0 ? blocked * clamp (waited / answered, 1) : 0;
    out->time_us = (uint64_t)(time / 1000);
    out->between_us = (uint64_t)(between / 1000);
    out->skipping_us = (uint64_t)(skipping / 1000);
    out->waiting_us = (uint64_t)((led + waiting) / 1000);
    out->transfer_us = (uint64_t)((blocked - waiting) / 1000);
    out->work_us = (uint64_t)((exchange - led - blocked) / 1000);
}

static void describe_recent (const step_meter_t *self, step_figures_t *out)
{
    const step_mark_t *from = &self->marks[self->count > 1 ? self->count - 2 : 0];
    const step_mark_t *to = &self->end;
    const double time = (double)(to->now_ns - from->now_ns);
    const double exchange = (double)(to->exchange_ns - from->exchange_ns);
    out->recent_steps_per_s = clamp (1e9 * (double)(to->steps - from->steps) / time, 1e9);
    out->recent_exchange_percent = clamp (100 * exchange / time, 100);
}

/*  While a step is overdue, the rest takes at least as long as that pause. */
static uint64_t estimate_left_ms (const step_meter_t *self)
{
    const step_mark_t *from = &self->marks[0], *to = &self->end;
    if (to->done <= from->done || to->done >= to->total)
        return 0;
    const double each_ms =
        (double)(to->now_ns - from->now_ns) / 1e6 / (double)(to->done - from->done);
    const double rest_ms = each_ms * (double)(to->total - to->done);
    const double pause_ms = (double)(to->now_ns - self->stepped_ns) / 1e6;
    return (uint64_t)clamp (ceil (fmax (rest_ms, pause_ms)), STEP_LEFT_MS_MAX);
}

step_figures_t step_meter_read (const step_meter_t *self)
{
    const step_mark_t *from = &self->marks[0];
    const step_mark_t *to = &self->end;
    step_figures_t out = {.counts = true};
    if (!self->count)
        return out;
    out.done = limit_count (to->done);
    out.total = to->done <= to->total ? limit_count (to->total) : 0;
    if (to->now_ns - from->now_ns < MS_TO_NS (MEASUREMENT_MIN_MS))
        return out;
    out.steps = limit_count (to->steps - from->steps);
    out.left_ms = estimate_left_ms (self);
    if (is_overdue (self, to->now_ns, IDLE_MIN_MS))
        out.idle_ms = (uint64_t)NS_TO_MS (to->now_ns - self->stepped_ns);
    divide_time (from, to, &out);
    describe_recent (self, &out);
    return out;
}
