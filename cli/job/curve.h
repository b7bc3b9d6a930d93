/*  curve - draws metric values over steps as an SVG image

    The image has two y axes, one for each series, and labelled ticks and a legend. Its colours
    follow the reader's light or dark preference (CSS prefers-color-scheme).
*/
#pragma once

#include "actors/protocol/messages/job.h"

/*  The points of one metric, in ascending order of steps. */
typedef struct {
    const char *name;
    const metric_point_t *points;
    size_t count;
} curve_t;

/*  Appends the image. If right has no points, the image has no right axis. */
void curve_draw (const char *title, const curve_t *left, const curve_t *right, buffer_t *out);

/*  Chooses round values for the ticks of an axis from low to high: the first one, and the step
    between them. The range has about count steps. */
void curve_ticks (double low, double high, int count, double *ret_first, double *ret_step);
