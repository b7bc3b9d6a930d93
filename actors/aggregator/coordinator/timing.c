#include "actors/aggregator/coordinator/timing.h"

#include "runtime/planted.h"

#define DAY_NS              UINT64_C (86400000000000)
#define STALL_NS_MIN        UINT64_C (2000000000)
#define UNKNOWN_DELIVERY_NS UINT64_C (10000000000)
#define PEAK_PERIOD_NS      INT64_C (10000000000)
#define UNKNOWN_BYTE_NS     2000    /* 4 Mbit/s */
#define SAMPLE_NS_MIN       1000000 /* the batches of one step may be reported one by one */

static uint64_t to_duration (int64_t ns)
{
    return ns > 0 ? least_of ((uint64_t)ns, DAY_NS) : 1;
}

static void add_sample (samples_t *self, int64_t ns, uint64_t units)
{
    self->ns[self->count % TIMING_SAMPLES] = to_duration (ns);
    self->units[self->count++ % TIMING_SAMPLES] = units;
    const size_t count = least_of (self->count, TIMING_SAMPLES);
    size_t longest = 0;
    uint64_t sum_ns = 0, sum_units = 0;
    for (size_t i = 1; i < count; i++)
        if (self->ns[i] > self->ns[longest])
            longest = i;
    self->high_ns = 0;
    for (size_t i = 0; i < count; i++)
        if (i != longest || count == 1) {
            sum_ns += self->ns[i];
            sum_units += self->units[i];
            self->high_ns = most_of (self->high_ns, self->ns[i]);
        }
    self->mean_ns = sum_ns / (count > 1 ? count - 1 : 1);
    self->unit_ns = most_of (1, sum_ns / most_of (1, sum_units));
}

uint64_t peak_rate_add (peak_rate_t *self, uint64_t rate, int64_t now_ns)
{
    if (now_ns - self->since_ns >= PEAK_PERIOD_NS)
        *self = (peak_rate_t){{0, self->rates[0]}, now_ns};
    self->rates[0] = most_of (self->rates[0], rate);
    return most_of (self->rates[0], self->rates[1]);
}

void timing_begin_wait (timing_t *self, int64_t now_ns)
{
    self->wait_ns = self->wait_ns ? self->wait_ns : now_ns;
}

void timing_end_wait (timing_t *self, int64_t now_ns)
{
    if (!self->wait_ns)
        return;
    self->step_ns += now_ns - self->wait_ns;
    self->wait_ns = now_ns; /* it may wait for more */
}

void timing_cancel_wait (timing_t *self)
{
    self->wait_ns = 0;
}

void timing_begin_step (timing_t *self, int64_t now_ns)
{
    self->step_ns = now_ns;
    self->wait_ns = 0;
}

void timing_end_step (timing_t *self, uint64_t batches, int64_t now_ns)
{
    self->short_ns += now_ns - self->step_ns;
    self->short_batches += batches;
    timing_begin_step (self, now_ns);
    if (self->short_ns < SAMPLE_NS_MIN)
        return;
    add_sample (&self->steps, self->short_ns, self->short_batches);
    self->short_ns = 0;
    self->short_batches = 0;
}

void timing_end_merge (timing_t *self, const fragment_sends_t *fragment, int64_t waited_ns,
                       int64_t now_ns)
{
    /*  The wait for a lost rank follows these samples, so they must not follow that wait. */
    add_sample (&self->deliveries, now_ns - fragment->begun_ns - waited_ns, 1);
    if (fragment->waits)
        timing_end_wait (self, now_ns);
}

void timing_add_trip (timing_t *self, int64_t ns)
{
    add_sample (&self->trips, ns, 1);
}

uint64_t timing_request_ns (const timing_t *self)
{
    return 2 * self->trips.high_ns + self->deliveries.high_ns;
}

uint64_t timing_silence_ns (const timing_t *self)
{
    const uint64_t guess_ns = most_of (UNKNOWN_DELIVERY_NS, self->fragment_bytes * UNKNOWN_BYTE_NS);
    return 2 * self->trips.high_ns +
           3 * (self->deliveries.count ? self->deliveries.high_ns : guess_ns);
}

uint64_t timing_patience_ns (const timing_t *self, int64_t now_ns)
{
    const uint64_t limit_ns = most_of (STALL_NS_MIN, 3 * self->steps.high_ns);
    const uint64_t quiet_ns =
        PLANTED (STALL_UNNOTICED) ? 0 : to_duration (now_ns - self->active_ns);
    return limit_ns - least_of (limit_ns, quiet_ns);
}

uint64_t timing_overrun_ns (const timing_t *self, int64_t now_ns)
{
    const uint64_t busy_ns = to_duration (now_ns - self->step_ns);
    return busy_ns > (self->steps.count ? 3 * self->steps.high_ns : STALL_NS_MIN) ? busy_ns : 0;
}
