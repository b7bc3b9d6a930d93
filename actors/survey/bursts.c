/*  bursts - finds the rate of one direction of a link from a few bursts of bytes */
#include "actors/survey/bursts.h"

#include <assert.h>

enum { TARGET_US_MIN = 300000, TARGET_US_MAX = 600000, CLOCK_NOISE_US = 5000, GROWTH_MAX = 4 };

static uint64_t clamp (uint64_t value, uint64_t least, uint64_t most)
{
    const uint64_t raised = value < least ? least : value;
    return raised > most ? most : raised;
}

bursts_t bursts_begin (uint64_t round_trip_us)
{
    return (bursts_t){.bytes = BURSTS_BYTES_MIN, .round_trip_us = round_trip_us};
}

uint64_t bursts_find_rate (uint64_t bytes, uint64_t elapsed_us, uint64_t round_trip_us)
{
    const uint64_t us =
        elapsed_us > round_trip_us + CLOCK_NOISE_US ? elapsed_us - round_trip_us : CLOCK_NOISE_US;
    return bytes * 1000000 / us + 1;
}

bool bursts_note (bursts_t *self, uint64_t elapsed_us)
{
    assert (!self->is_done);
    const uint64_t target_us = clamp (4 * self->round_trip_us, TARGET_US_MIN, TARGET_US_MAX);
    const uint64_t rate = bursts_find_rate (self->bytes, elapsed_us, self->round_trip_us);
    const bool is_largest = self->bytes == BURSTS_BYTES_MAX, is_last = ++self->count == BURSTS_MAX;
    const bool is_full = is_largest || is_last || elapsed_us >= self->round_trip_us + target_us / 2;
    const bool is_faster = rate > self->bytes_per_s + self->bytes_per_s / 4;
    if (!is_full)
        self->alike = 0;
    else
        self->alike = is_faster ? 1 : self->alike + 1;
    if (is_full && rate > self->bytes_per_s)
        self->bytes_per_s = rate;
    self->is_done = is_last || self->alike >= (is_largest ? 2 : 3);
    const uint64_t known = rate > self->bytes_per_s ? rate : self->bytes_per_s;
    self->bytes = clamp (known * target_us / 1000000, BURSTS_BYTES_MIN,
                         clamp (GROWTH_MAX * self->bytes, 0, BURSTS_BYTES_MAX));
    return is_full;
}
