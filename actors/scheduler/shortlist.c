/*  shortlist - narrows down sites by one rule after another */
#include "actors/scheduler/shortlist.h"

#include "actors/protocol/tables/site.h"

#include <math.h>

const tolerance_t tolerance_of_rounding = {0, 1e-9};
const tolerance_t tolerance_of_round_trips = {SITE_NEAR_US, 0.1};

double tolerance_limit (const tolerance_t *self, double lowest)
{
    return lowest + fmax (self->absolute, self->relative * lowest);
}

void shortlist_narrow (shortlist_t *self, const double *values, const tolerance_t *tolerance)
{
    double lowest = INFINITY;
    size_t kept = 0;
    for (size_t i = 0; i < self->count; i++)
        lowest = fmin (lowest, values[self->sites[i]]);
    const double limit = tolerance_limit (tolerance, lowest);
    for (size_t i = 0; i < self->count; i++)
        if (values[self->sites[i]] <= limit)
            self->sites[kept++] = self->sites[i];
    self->count = kept;
}
