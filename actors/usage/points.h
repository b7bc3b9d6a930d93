/*  points - keeps any number of samples in a fixed number of points

    When there is no room, two neighbours become one. The width of a point grows with the square root of
    its age. After a week in 128 points, the oldest has some hours, and the last hour has about ten.

    No I/O, no clock.
*/
#pragma once

#include "actors/protocol/messages/usage.h"
#include "runtime/array.h"

typedef ARRAY (usage_point_t) points_t; /* oldest first */

/*  Adds a sample that is later than all points. Then there are at most count_max, which is at least 2. */
void points_add (points_t *self, int64_t time_ms, const usage_figures_t *used, size_t count_max);
/*  Returns one point for all, of which there is at least one. */
usage_point_t points_merge_all (const points_t *self);
