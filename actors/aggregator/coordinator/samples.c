#include "actors/aggregator/coordinator/samples.h"

#include "actors/aggregator/coordinator/intervals.h"

#define DAY_NS UINT64_C (86400000000000)

void samples_add (samples_t *self, int64_t ns, uint64_t units)
{
    self->ns[self->count % SAMPLES_MAX] = ns > 0 ? least_of ((uint64_t)ns, DAY_NS) : 1;
    self->units[self->count++ % SAMPLES_MAX] = units;
    const size_t count = least_of (self->count, SAMPLES_MAX);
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
