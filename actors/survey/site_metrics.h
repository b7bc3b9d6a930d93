/*  site_metrics - shows the map of sites as gauges */
#pragma once

#include "actors/protocol/tables/site_map.h"

/*  A node shows a limited number of series, so only this many sites and paths get some. */
enum { SITE_METRICS_MAX = 128 };

/*  Sets the gauges of a map, and removes those that only the map before it had. */
void site_metrics_update (metrics_t *metrics, const site_map_t *before, const site_map_t *map);
