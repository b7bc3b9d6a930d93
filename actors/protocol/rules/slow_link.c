/*  slow_link - which uplinks are too slow for work that others wait for */
#include "actors/protocol/rules/slow_link.h"

#include <math.h>
#include <stdlib.h>

static int by_falling_rate (const void *a, const void *b)
{
    const double x = *(const double *)a, y = *(const double *)b;
    return (x < y) - (x > y);
}

double slow_link_find_usual (double *uplinks, size_t count)
{
    double sum = 0, faster = 0;
    qsort (uplinks, count, sizeof (*uplinks), by_falling_rate);
    for (size_t i = 0; i < count; i++)
        sum += fmin (uplinks[i], SLOW_LINK_FAST);
    for (size_t i = 0; i < count; i++) {
        faster += fmin (uplinks[i], SLOW_LINK_FAST);
        if (2 * faster >= sum)
            return uplinks[i];
    }
    return 0;
}

double slow_link_find_lag (double uplink, double usual)
{
    return uplink > 0 ? fmax (1, fmin (usual, SLOW_LINK_FAST) / uplink) : 1;
}

bool slow_link_should_leave (double lag, double other_lag)
{
    return lag >= SLOW_LINK_LAG && lag >= 2 * other_lag;
}

bool slow_link_may_change (double lag, double other_lag)
{
    return other_lag < SLOW_LINK_LAG / 2.0 || other_lag <= 1.25 * lag;
}
