/*  activity - decides whether a rank that others wait for does anything */
#include "actors/executor/stacks/activity.h"

#include <assert.h>
#include <stdlib.h>

enum {
    SAMPLE_MIN_MS = 1000,
    BYTES_PER_MS = 4,
    PROCESSOR_PERCENT = 2,
    ROUNDING_MS = 30 /* the kernel counts in ticks, for each thread */
};

activity_t activity_begin (int64_t limit_ms, const activity_sample_t *sample, int64_t now_ms)
{
    assert (limit_ms > 0);
    return (activity_t){.limit_ms = limit_ms,
                        .last = *sample,
                        .sampled_ms = now_ms,
                        .worked_ms = now_ms,
                        .computed_ms = now_ms};
}

bool activity_needs_sample (const activity_t *self, int64_t now_ms)
{
    const int64_t passed_ms = now_ms - self->sampled_ms;
    return passed_ms >= SAMPLE_MIN_MS && passed_ms >= hang_notice_ms (self->limit_ms) / 6;
}

static void note_work (activity_t *self, int64_t now_ms)
{
    self->worked_ms = self->computed_ms = now_ms;
    self->stack_ms = 0;
    self->stack = 0;
}

void activity_take_sample (activity_t *self, const activity_sample_t *sample, int64_t now_ms)
{
    const activity_sample_t *last = &self->last;
    const int64_t passed_ms = now_ms - self->sampled_ms;
    assert (passed_ms >= 0);
    const bool transfers = llabs (sample->bytes - last->bytes) > BYTES_PER_MS * passed_ms;
    const bool computes = (sample->is_runnable && last->is_runnable) ||
                          sample->processor_ms - last->processor_ms >
                              ROUNDING_MS + passed_ms * PROCESSOR_PERCENT / 100;
    if (transfers || sample->is_traced || sample->pids != last->pids ||
        sample->written != last->written)
        note_work (self, now_ms);
    if (transfers)
        self->transfers_until_ms = now_ms + hang_notice_ms (self->limit_ms);
    if (computes) {
        self->computed_ms = now_ms;
        self->computes_until_ms = now_ms + hang_notice_ms (self->limit_ms);
    }
    self->last = *sample;
    self->sampled_ms = now_ms;
}

static int64_t find_spin_limit (const activity_t *self)
{
    const int64_t limit_ms = ACTIVITY_SPIN_FACTOR * self->limit_ms;
    return limit_ms > ACTIVITY_SPIN_MS ? limit_ms : ACTIVITY_SPIN_MS;
}

bool activity_needs_stack (const activity_t *self)
{
    const int64_t notice_ms = hang_notice_ms (self->limit_ms);
    if (self->sampled_ms - self->computed_ms >= notice_ms)
        return self->sampled_ms - self->stack_ms >= notice_ms;
    const int64_t spin_ms = find_spin_limit (self);
    return self->sampled_ms - self->worked_ms >= spin_ms / 4 &&
           self->sampled_ms - self->stack_ms >= spin_ms / 20;
}

void activity_take_stack (activity_t *self, uint64_t stack)
{
    if (self->stack_ms && stack != self->stack) {
        note_work (self, self->sampled_ms);
        return;
    }
    self->stack = stack;
    self->stack_ms = self->sampled_ms;
}

void activity_ignore (activity_t *self, const activity_sample_t *before,
                      const activity_sample_t *after)
{
    self->last.bytes += after->bytes - before->bytes;
    self->last.written += after->written - before->written;
}

standstill_t activity_judge (const activity_t *self)
{
    assert (self->worked_ms <= self->computed_ms && self->computed_ms <= self->sampled_ms);
    const int64_t rest_ms = self->stack_ms ? self->sampled_ms - self->computed_ms : -1;
    const int64_t spin_ms = self->stack ? self->sampled_ms - self->worked_ms : -1;
    const bool inactive = rest_ms >= hang_notice_ms (self->limit_ms) ||
                          spin_ms >= find_spin_limit (self) - self->limit_ms;
    return (standstill_t){.inactive = inactive,
                          .overdue = rest_ms >= self->limit_ms || spin_ms >= find_spin_limit (self),
                          .work = inactive                                      ? ""
                                  : self->sampled_ms < self->transfers_until_ms ? "reads or writes data"
                                  : self->sampled_ms < self->computes_until_ms  ? "computes"
                                                                                : ""};
}
