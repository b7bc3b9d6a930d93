/*  pace_limit - finds the rate at which the queue in front of one bottleneck stays short */
#include "transport/pace/pace_limit.h"

#include <math.h>
#include <string.h>

enum {
    HALF = PACE_STEPS / 2,
    BUSY_STEPS = 7,       /* of the last second, before its rate counts */
    FASTEST = 16 << 20,   /* a faster link has no deep queue */
    SPARSE = 256 << 10,   /* below this limit, segments of 64 KB leave most steps empty */
    DRAIN_MS = 1200,      /* a drain may take this long, and twice the length of the queue ... */
    DRAIN_MS_MAX = 10000, /* ... but not longer */
    FOREIGN_MS = 30000,
    /*  Steps of a tolerated queue. A short one is a delay in a busy machine, a lasting one is not ours. */
    EASE_FROM = 2,
    EASE_UNTIL = 2 * PACE_STEPS,
    EASE_AGAIN = 8 * PACE_STEPS
};

/*  ---- rates --------------------------------------------------------------------------------- */

static double mean_of_half (const double *rates)
{
    double sum = 0;
    for (int i = 0; i < HALF; i++)
        sum += rates[i];
    return sum / HALF;
}

double pace_limit_rate (const pace_limit_t *self)
{
    double newer = mean_of_half (self->rates), older = mean_of_half (self->rates + HALF);
    return fmax (newer, (newer + older) / 2);
}

/*  The first busy step after a pause was partly idle. */
static void note_rate (pace_limit_t *self, const pace_step_t *step)
{
    if (step->busy && self->busy & 1) {
        memmove (self->rates + 1, self->rates, sizeof self->rates - sizeof self->rates[0]);
        self->rates[0] = step->rate;
    }
    self->busy = (self->busy << 1 | step->busy) & ((1U << PACE_STEPS) - 1);
}

/*  A rate that still rises is that of TCP's slow start, not that of the link. One that still falls
    is higher than what the link carries now. */
static bool is_steady (const pace_limit_t *self)
{
    double newer = mean_of_half (self->rates), older = mean_of_half (self->rates + HALF);
    return self->busy & 1 && __builtin_popcount (self->busy) >= BUSY_STEPS && newer < 1.5 * older &&
           older < 1.3 * newer;
}

/*  ---- the queue ----------------------------------------------------------------------------- */

static int64_t tolerated_us (const pace_queue_t *queue)
{
    if (queue->of_bursts)
        return PACE_QUEUE_US_MAX;
    return (int64_t)fmin (fmax (2 * (double)queue->base_us, PACE_QUEUE_US), PACE_QUEUE_US_MAX);
}

/*  The queue of other senders varies with their windows, so the margin grows with it. */
static bool is_long (const pace_limit_t *self, const pace_queue_t *queue, int64_t queue_us)
{
    return queue_us > tolerated_us (queue) + self->foreign_us * 3 / 2;
}

static void begin_drain (pace_limit_t *self, const pace_queue_t *queue, int64_t now_ms)
{
    int64_t ours_ms = (queue->now_us - self->foreign_us) / 1000;
    int64_t time_ms = DRAIN_MS + 2 * ours_ms;
    self->limit = self->capacity * (1 - fmin (fmax ((double)ours_ms / 1000, 0.15), 0.5));
    self->drain_until_ms = now_ms + (time_ms < DRAIN_MS_MAX ? time_ms : DRAIN_MS_MAX);
    self->drain_from_us = queue->now_us;
    self->rises = 0;
}

static void end_drain (pace_limit_t *self)
{
    self->limit = 0.95 * self->capacity;
    self->drain_until_ms = 0;
}

/*  The queue is ours if it has shrunk, or if more arrives than we send. */
static bool is_draining (const pace_limit_t *self, const pace_queue_t *queue)
{
    return queue->now_us < self->drain_from_us * 3 / 4 ||
           pace_limit_rate (self) > 1.1 * self->limit;
}

static void drain (pace_limit_t *self, const pace_queue_t *queue, int64_t now_ms)
{
    if (queue->now_us > self->drain_from_us) /* round trips tell of a queue late */
        self->drain_from_us = queue->now_us;
    if (!queue->known || queue->now_us < self->foreign_us + tolerated_us (queue) / 2)
        end_drain (self);
    else if (now_ms < self->drain_until_ms)
        return;
    else if (is_steady (self) && pace_limit_rate (self) < 0.9 * self->limit) {
        self->capacity = pace_limit_rate (self); /* the link has become slower */
        begin_drain (self, queue, now_ms);
    } else if (is_draining (self, queue))
        begin_drain (self, queue, now_ms);
    else {
        self->foreign_us = queue->lowest_us;
        self->foreign_until_ms = now_ms + FOREIGN_MS;
        end_drain (self);
    }
}

/*  By 14 % in the first second, to three times in three seconds, and then six times each second. A
    slump may have been the work of a busy machine, so the way back to the best rate is quicker. So is
    the way up on a long path without a queue: it has room for the excess. */
static void rise (pace_limit_t *self, const pace_queue_t *queue)
{
    bool has_room = queue->now_us < (tolerated_us (queue) - PACE_QUEUE_US) / 4;
    self->rises += self->rises < 5 * PACE_STEPS;
    self->limit *= 1 + fmin ((has_room ? 0.05 : 0.01) + self->rises * self->rises / 10000.0, 0.2);
    self->limit = fmax (self->limit, fmin (1.3 * self->limit, 0.9 * self->best));
}

/*  A low limit leaves too few steps with data to measure the queue. It must still be able to rise. */
static void rise_if_sparse (pace_limit_t *self, const pace_step_t *step)
{
    if (step->pressing && step->clear && self->limit < SPARSE)
        self->limit *= 1.5;
}

static void lift (pace_limit_t *self, const pace_step_t *step)
{
    if (step->pressing)
        self->limit = 0;
}

/*  The best rate is a maximum of measurements, so it lies a little above the true one. */
static void ease (pace_limit_t *self)
{
    double limit = self->limit > 0 ? fmin (self->limit, self->best) : self->best;
    self->limit = fmin (limit, fmax (0.985 * limit, 0.85 * self->best));
    self->rises = 0;
}

void pace_limit_step (pace_limit_t *self, const pace_step_t *step, int64_t now_ms)
{
    const pace_queue_t *queue = &step->queue;
    note_rate (self, step);
    if (is_steady (self))
        self->best = fmax (self->best, pace_limit_rate (self));
    if (now_ms >= self->foreign_until_ms)
        self->foreign_us = 0;
    if (queue->known && queue->lowest_us < self->foreign_us)
        self->foreign_us = queue->lowest_us;

    bool has_queue = queue->known && queue->now_us > PACE_QUEUE_US + self->foreign_us * 3 / 2;
    self->eased = has_queue ? (self->eased + 1) % EASE_AGAIN : 0;

    if (self->drain_until_ms)
        drain (self, queue, now_ms);
    else if (!queue->known && !queue->of_bursts)
        rise_if_sparse (self, step);
    else if (!queue->known)
        lift (self, step);
    else if (is_long (self, queue, queue->lowest_us) && is_steady (self)) {
        self->capacity = pace_limit_rate (self);
        self->best = fmax (self->capacity, 0.8 * self->best);
        begin_drain (self, queue, now_ms);
    } else if (is_long (self, queue, queue->now_us)) {
        /*  This may be only a delay in a busy machine, so the limit stays at what arrives. */
        self->limit = fmin (self->limit, fmax (self->capacity, pace_limit_rate (self)));
        self->rises = 0;
    } else if (queue->of_bursts)
        lift (self, step);
    else if (self->eased >= EASE_FROM && self->eased < EASE_UNTIL)
        ease (self);
    else if (step->pressing)
        rise (self, queue);

    /*  A limit that has only overshot a slower link stays. */
    if (self->limit > 2 * FASTEST || (self->limit > FASTEST && pace_limit_rate (self) > FASTEST))
        self->limit = 0;
    else if (self->limit > 0)
        self->limit = fmax (self->limit, PACE_SLOWEST);
}
