#include "transport/flows/flow_count.h"

#include "transport/flows/flow.h"

enum {
    SETTLE_ROUND_TRIPS = 3,
    MEASURE_ROUND_TRIPS = 8,
    MEASURE_US_MIN = 400000,
    QUEUE_SLACK_US = 5000,
    FULLNESS_MAX = 6,
    /*  Bytes of a flow in one round trip. With fewer than a few segments, TCP cannot repair a loss
        without a timeout, and more flows only fill the queue of a slow link. */
    SHARE_TO_DOUBLE = 6 << 10,
    SHARE_TO_HALVE = 1 << 10
};

static const double GROWTH = 1.15;

/*  Below the limit, the last doubling of that connection gained nothing. It is tried again. */
flow_count_t flow_count_make (size_t remembered)
{
    flow_count_t self = {.wanted = remembered >= FLOWS_MAX ? FLOWS_MAX : FLOWS_FIRST};
    while (4 * self.wanted <= remembered && self.wanted < FLOWS_MAX)
        self.wanted *= 2;
    return self;
}

static bool asks_for_more (flow_count_t *self, double rate)
{
    bool has_more = 2 * self->open >= 3 * self->last_open;
    self->low_rates = rate * GROWTH < self->best ? self->low_rates + 1 : 0;
    if (!has_more && self->low_rates < 2) {
        self->best = rate > self->best ? rate : self->best;
        return false;
    }
    self->best = rate;
    self->low_rates = 0;
    return !has_more || rate >= GROWTH * self->last;
}

static void judge (flow_count_t *self, double rate, int64_t base_us)
{
    double share = rate * (double)base_us / 1e6 / (double)self->open;
    if (share < SHARE_TO_HALVE && self->wanted > FLOWS_FIRST)
        self->wanted /= 2;
    if (2 * self->queued_us > self->time_us)
        self->fullness += self->fullness < FULLNESS_MAX;
    else
        self->fullness -= self->fullness > 0;
    if (self->fullness)
        return;
    if (asks_for_more (self, rate) && share >= SHARE_TO_DOUBLE)
        while (self->wanted < FLOWS_MAX && 2 * self->wanted < 3 * self->open)
            self->wanted *= 2;
    self->last = rate;
    self->last_open = self->open;
}

void flow_count_step (flow_count_t *self, const flow_sample_t *sample)
{
    /*  One flow more or less, among many, does not spoil a measurement. */
    if (8 * sample->open > 9 * self->open || 8 * sample->open < 7 * self->open) {
        self->open = sample->open;
        self->time_us = -SETTLE_ROUND_TRIPS * sample->round_trip_us;
        self->bytes = 0;
        self->queued_us = 0;
    }
    /*  The first round trip of a burst is lost with any number of flows. */
    bool was_moving = self->moves;
    self->moves =
        sample->backlog >= 2 * sample->open * FLOW_UNIT && (was_moving || sample->arrived);
    if (!was_moving || !self->moves || 4 * sample->open < 3 * self->wanted)
        return;
    if (self->time_us >= 0) {
        bool queued = sample->round_trip_us > sample->base_us * 5 / 4 + QUEUE_SLACK_US;
        self->bytes += sample->arrived;
        self->queued_us += queued ? sample->elapsed_us : 0;
    }
    self->time_us = self->time_us < 0 && self->time_us + sample->elapsed_us > 0
                        ? 0
                        : self->time_us + sample->elapsed_us;
    if (self->time_us < MEASURE_US_MIN ||
        self->time_us < MEASURE_ROUND_TRIPS * sample->round_trip_us)
        return;
    if (self->bytes) /* else the path is cut, which says nothing about flows */
        judge (self, (double)self->bytes * 1e6 / (double)self->time_us, sample->base_us);
    self->time_us = self->queued_us = 0;
    self->bytes = 0;
}
