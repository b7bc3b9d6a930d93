/*  pace_load - finds out which connections are slow, and what they can carry together */
#include "transport/pace/pace_load.h"

#include "transport/pace/pace_limit.h"

#include <math.h>
#include <string.h>

enum {
    SLOW_MAX = 125000000,  /* a faster connection is not slow */
    PROOF_STEPS = 4,       /* of waiting without a pause */
    MUCH_BYTES = 64 << 10, /* in a step: more than the burst of a home router ... */
    FAST_BYTES = 1 << 20,  /* ... and of any router */
    OUTDATED_STEPS = 60 * PACE_STEPS
};
#define WAITING_SECONDS 0.5

static double bytes_of (const pace_sample_t *sample)
{
    return (double)sample->bytes_per_s / PACE_STEPS;
}

/*  The kernel counts in ticks, so a short time may be none. */
static double seconds_of (const pace_sample_t *sample)
{
    return fmax ((double)sample->sending_percent, 1) / 100 / PACE_STEPS;
}

/*  TCP is slower than the network when it begins to send, so the highest rate counts, and is
    forgotten slowly. */
static void follow_peak (double *peak, double rate, double forgetting)
{
    *peak = fmax (rate, *peak - (*peak - rate) * forgetting);
}

static void judge (pace_speed_t *speed, const pace_sample_t *sample)
{
    double bytes = bytes_of (sample);
    bool fast = bytes >= FAST_BYTES && bytes / seconds_of (sample) > SLOW_MAX;
    follow_peak (&speed->peak, (double)sample->delivery_rate, sample->limited ? 1.0 / 16 : 0);
    speed->waits = sample->limited && sample->sending_percent >= 90 ? speed->waits + 1 : 0;
    speed->proven = !fast && (speed->proven || speed->waits >= PROOF_STEPS);
    speed->slow = speed->proven || ((speed->slow || sample->limited) && speed->peak <= SLOW_MAX);
}

/*  Each flow measures its delivery rate over a burst, so their sum would be far too high. */
void pace_load_merge (pace_sample_t *sum, const pace_sample_t *flow)
{
    sum->bytes_per_s += flow->bytes_per_s;
    sum->limited |= flow->limited;
    if (flow->sending_percent > sum->sending_percent)
        sum->sending_percent = flow->sending_percent;
    if (flow->delivery_rate > sum->delivery_rate && (flow->bytes_per_s || flow->limited))
        sum->delivery_rate = flow->delivery_rate;
    if (sum->bytes_per_s > sum->delivery_rate)
        sum->delivery_rate = sum->bytes_per_s;
}

/*  Slow connections share an uplink, and mostly send at the same time. */
void pace_load_add (pace_load_t *self, pace_speed_t *speed, const pace_sample_t *sample)
{
    judge (speed, sample);
    if (!speed->slow)
        return;
    self->step.bytes += bytes_of (sample);
    self->step.seconds = fmax (self->step.seconds, seconds_of (sample));
    self->limited |= sample->limited;
}

byte_counts_t pace_load_rates (const pace_speed_t *speed, const pace_sample_t *sample)
{
    uint64_t bytes = (uint64_t)bytes_of (sample), us = (uint64_t)(seconds_of (sample) * 1e6);
    bool steady = speed->waits >= PROOF_STEPS; /* TCP is slow when it begins */
    bool burst = sample->limited || bytes >= MUCH_BYTES;
    return (byte_counts_t){.burst_bytes = burst ? bytes : 0,
                           .burst_us = burst ? us : 0,
                           .limited_bytes = steady ? bytes : 0,
                           .limited_us = steady ? us : 0};
}

static void extend (pace_span_t *span, const pace_span_t *step)
{
    span->bytes += step->bytes;
    span->seconds += step->seconds;
    span->steps++;
}

static double take_rate (pace_span_t *span)
{
    double rate = span->bytes / span->seconds;
    *span = (pace_span_t){0};
    return rate;
}

/*  TCP is slower than the network when it begins to send, and so is the end of a burst. So the high recent
    estimates count. The highest one alone may come from acknowledgements that a queue has bunched. */
static void add_estimate (pace_load_t *self, double rate)
{
    if (self->age_steps > OUTDATED_STEPS)
        memset (self->estimates, 0, sizeof self->estimates);
    memmove (self->estimates + 1, self->estimates, sizeof self->estimates - sizeof (double));
    self->estimates[0] = rate;
    self->age_steps = 0;
    double highest = 0, second = 0;
    for (int i = 0; i < PACE_ESTIMATES; i++) {
        second = fmax (second, fmin (highest, self->estimates[i]));
        highest = fmax (highest, self->estimates[i]);
    }
    self->carries = self->estimates[PACE_ESTIMATES / 2] > 0 ? (highest + second) / 2 : highest;
}

/*  What has passed without waiting shows only that the link is at least so fast. */
static void raise_to (pace_load_t *self, double rate)
{
    if (rate <= self->carries)
        return;
    add_estimate (self, rate);
    self->carries = fmax (self->carries, rate);
}

double pace_load_step (pace_load_t *self)
{
    pace_span_t step = self->step;
    if (self->limited) {
        extend (&self->waiting, &step);
        self->passing = (pace_span_t){0};
    } else if (self->carries > 0 && step.bytes >= MUCH_BYTES)
        extend (&self->passing, &step);
    if (self->waiting.seconds >= WAITING_SECONDS)
        add_estimate (self, take_rate (&self->waiting));
    if (self->passing.steps == PACE_STEPS)
        raise_to (self, take_rate (&self->passing));
    /*  No router lets so much pass in a burst. An exchange on such a link may end before any other estimate. */
    if (self->carries > 0 && step.bytes >= FAST_BYTES && step.bytes * PACE_STEPS > 2 * self->carries)
        raise_to (self, step.bytes * PACE_STEPS);
    self->age_steps += self->age_steps <= OUTDATED_STEPS;
    self->step = (pace_span_t){0};
    self->limited = false;
    return step.bytes;
}
