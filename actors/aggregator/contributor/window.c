/*  window - how many bytes a rank may have on their way to the aggregators */
#include "actors/aggregator/contributor/window.h"

enum { FAR_NS = 10000000 };

static uint64_t find_bytes (const window_t *self, uint64_t near)
{
    uint64_t bytes = 2 * self->product;
    uint64_t least = self->far_parts ? WINDOW_BYTES_FAR : near;
    if (bytes < least)
        return least;
    return bytes < WINDOW_BYTES_MAX ? bytes : WINDOW_BYTES_MAX;
}

uint64_t window_bytes (const window_t *self)
{
    return find_bytes (self, WINDOW_BYTES_NEAR);
}

uint64_t window_merge_bytes (const window_t *self)
{
    return find_bytes (self, WINDOW_BYTES_MERGE);
}

void window_add_sample (window_t *self, const window_sample_t *sample)
{
    self->delivered += sample->bytes;
    if (sample->took_ns <= 0 || sample->waited_us >= (uint64_t)sample->took_ns / 1000)
        return;
    array_extend (&self->round_trip_ns, sample->part + 1);
    int64_t *shortest_ns = &self->round_trip_ns.items[sample->part];
    int64_t round_trip_ns = sample->took_ns - (int64_t)sample->waited_us * 1000;
    if (!*shortest_ns || round_trip_ns < *shortest_ns) {
        self->far_parts -= *shortest_ns >= FAR_NS;
        self->far_parts += round_trip_ns >= FAR_NS;
        *shortest_ns = round_trip_ns;
    }
    double rate = (double)(self->delivered - sample->delivered) / (double)sample->took_ns;
    uint64_t product = (uint64_t)(rate * (double)*shortest_ns);
    if (product > self->product)
        self->product = product;
}

void window_reset (window_t *self)
{
    self->product = self->far_parts = 0;
    array_free (&self->round_trip_ns);
}
