/*  gauges - writes the present figures of series for Prometheus

    They do not pass runtime/metrics.h, because they would fill its 4,096 series. */
#pragma once

#include "actors/protocol/messages/usage.h"

/*  Appends text that is valid in the formats of Prometheus and of OpenMetrics. Leaves out what is unknown. */
void gauges_render (const usage_report_t *all, buffer_t *out);
