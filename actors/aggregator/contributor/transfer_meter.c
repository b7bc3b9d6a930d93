/*  transfer_meter - joins the calls that move a rank's model into one transfer, and estimates its end */
#include "actors/aggregator/contributor/transfer_meter.h"

#include <assert.h>
#include <math.h>

#define SECOND_NS INT64_C (1000000000)

void transfer_meter_end (transfer_meter_t *self)
{
    *self = (transfer_meter_t){.has_ended_one = self->has_ended_one || self->begun_ns};
}

static uint64_t estimate_left_ms (const transfer_meter_t *self, int64_t now_ns)
{
    const model_transfer_t *transfer = &self->transfer;
    if (!self->marked_ns || transfer->bytes_done <= self->mark)
        return 0;
    const double byte_ms =
        (double)(now_ns - self->marked_ns) / 1e6 / (double)(transfer->bytes_done - self->mark);
    const double rest_ms = byte_ms * (double)(transfer->bytes_total - transfer->bytes_done);
    const double silent_ms = (double)(now_ns - self->arrived_ns) / 1e6;
    return (uint64_t)fmin (ceil (fmax (rest_ms, silent_ms)), (double)MODEL_TRANSFER_LEFT_MS_MAX);
}

void transfer_meter_take (transfer_meter_t *self, const transfer_sample_t *sample, int64_t now_ns)
{
    model_transfer_t *transfer = &self->transfer;
    assert (now_ns > 0);
    if (!sample->started && !sample->missing) {
        if (now_ns - self->active_ns >= SECOND_NS)
            transfer_meter_end (self);
        return;
    }
    if (!self->begun_ns) {
        self->begun_ns = now_ns;
        /*  A program may start the calls for its model one after the other. */
        self->expected = sample->is_whole || !self->has_ended_one ? sample->model : 0;
    }
    self->active_ns = now_ns;
    self->started += sample->started;
    if (self->started < sample->missing) /* the call has begun in the transfer before */
        self->started = sample->missing;
    transfer->bytes_total = self->started > self->expected ? self->started : self->expected;
    if (transfer->bytes_done < self->started - sample->missing)
        self->arrived_ns = now_ns;
    transfer->bytes_done = self->started - sample->missing;
    if (!self->marked_ns && now_ns - self->begun_ns >= SECOND_NS) {
        self->marked_ns = now_ns;
        self->mark = transfer->bytes_done;
    }
    transfer->left_ms = estimate_left_ms (self, now_ns);
    assert (transfer->bytes_done <= transfer->bytes_total);
}

int64_t transfer_meter_age_ns (const transfer_meter_t *self, int64_t now_ns)
{
    return self->begun_ns ? now_ns - self->begun_ns : 0;
}
