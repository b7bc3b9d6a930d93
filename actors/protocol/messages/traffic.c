/*  traffic - what workers send to each site */
#include "actors/protocol/messages/traffic.h"

/* clang-format off */
#define RECORD_SELF traffic_row_t
RECORD_DEFINE (traffic_row, 0, 0, "What a worker has sent to a site.", TRAFFIC_ROW)
#undef RECORD_SELF
#define RECORD_SELF meter_get_t
RECORD_DEFINE (meter_get, 641, 0, "Asks a worker what it has sent.", METER_GET)
#undef RECORD_SELF
#define RECORD_SELF meter_report_t
RECORD_DEFINE (meter_report, 642, 0, "What a worker has sent since its last report.", METER_REPORT)
#undef RECORD_SELF
#define RECORD_SELF site_traffic_t
RECORD_DEFINE (site_traffic, 643, 0, "What a worker has sent to each site.", SITE_TRAFFIC)
#undef RECORD_SELF
/* clang-format on */

double traffic_explained (const byte_counts_t *counts)
{
    return (double)counts->rounds + (double)counts->files + (double)counts->tunnels;
}

double traffic_charged (const byte_counts_t *counts)
{
    return traffic_explained (counts) + (double)counts->repeated;
}
