/*  points - keeps any number of samples in a fixed number of points */
#include "actors/usage/points.h"

#include <assert.h>
#include <math.h>

/*  An unknown figure does not count as zero. */
static double mix (double a, double b, double part_of_b)
{
    return a < 0 || b < 0 ? fmax (a, b) : a + (b - a) * part_of_b;
}

static void merge (usage_point_t *self, const usage_point_t *next)
{
    const usage_figures_t *a = &self->mean;
    const usage_figures_t *b = &next->mean;
    self->last_ms = next->last_ms;
    self->samples += next->samples;
    const double part = (double)next->samples / (double)self->samples;
    self->mean =
        (usage_figures_t){.cores = mix (a->cores, b->cores, part),
                          .memory = llround (mix ((double)a->memory, (double)b->memory, part)),
                          .busy_percent = mix (a->busy_percent, b->busy_percent, part),
                          .celsius = mix (a->celsius, b->celsius, part),
                          .steps_per_s = mix (a->steps_per_s, b->steps_per_s, part),
                          .exchange_percent = mix (a->exchange_percent, b->exchange_percent, part)};
}

/*  A time without samples counts for the width, so a long one stays a gap. */
static size_t find_narrowest_pair (const points_t *self, int64_t now_ms)
{
    size_t best = 0;
    double least = HUGE_VAL;
    for (size_t i = 0; i + 1 < self->count; i++) {
        const double width = (double)(self->items[i + 1].last_ms - self->items[i].first_ms);
        const double loss = width * width / (double)(now_ms - self->items[i].first_ms);
        best = loss < least ? i : best;
        least = loss < least ? loss : least;
    }
    return best;
}

void points_add (points_t *self, int64_t time_ms, const usage_figures_t *used, size_t count_max)
{
    assert (count_max >= 2 && (!self->count || self->items[self->count - 1].last_ms < time_ms));
    while (self->count >= count_max) {
        const size_t i = find_narrowest_pair (self, time_ms);
        merge (&self->items[i], &self->items[i + 1]);
        array_remove (self, i + 1);
    }
    *array_add (self) = (usage_point_t){time_ms, time_ms, 1, *used};
}

usage_point_t points_merge_all (const points_t *self)
{
    assert (self->count);
    usage_point_t all = self->items[0];
    for (size_t i = 1; i < self->count; i++)
        merge (&all, &self->items[i]);
    return all;
}
