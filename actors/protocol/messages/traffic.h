/*  traffic - what workers send to each site

        "meter" on a worker <--meter_get-- "anomalies" on the leader --site_traffic--> "survey"

    The leader asks each worker every TRAFFIC_PERIOD_MS. A report has only what is new. A worker keeps
    its counts until a leader asks, so a partition or an election loses none. Ids: 641-643.
*/
#pragma once

#include "transport/pace/tally.h"

enum { TRAFFIC_PERIOD_MS = 5000, TRAFFIC_ROWS_MAX = 2048 };

/* clang-format off */

#define TRAFFIC_ROW(F) \
    F (STRING, site, _, .max = 63, .doc = "The site that has received it; it may be the worker's own.") \
    F (KEY, node, _, .doc = "If the worker does not know that site: the master or worker that has received it.") \
    F (STRING, job_id, _, .max = 63, .doc = "The job; empty: none, or not known.") \
    F (RECORD, counts, byte_counts, .doc = "Since the last report. Times are sums over the peers.") \
    F (UINT, limited_peers, _, .max = 65536, .doc = "How many peers have a part in limited_us.")
RECORD_DECLARE (traffic_row, TRAFFIC_ROW)

/*  A request to "meter" on a worker. The reply is a meter_report. */
#define METER_GET(F) \
    F (UINT, received, _, .doc = "The number of the last report that the sender has got; 0: none. If one more was sent, its counts are sent again.")
RECORD_DECLARE (meter_get, METER_GET)

#define METER_REPORT(F) \
    F (UINT, number, _, .doc = "Of this report.") \
    F (RECORDS, rows, traffic_row, .max = TRAFFIC_ROWS_MAX, .doc = "By site and job.")
RECORD_DECLARE (meter_report, METER_REPORT)

/*  A report that is not empty, for the local "survey". Each row has a site. */
#define SITE_TRAFFIC(F) \
    F (KEY, worker, _, .doc = "The worker that has sent the bytes.") \
    F (STRING, site, _, .max = 63, .doc = "Its site.") \
    F (RECORDS, rows, traffic_row, .max = TRAFFIC_ROWS_MAX, .doc = "A site and a job may have several.")
RECORD_DECLARE (site_traffic, SITE_TRAFFIC)

/* clang-format on */

/*  Returns the bytes that rounds, files and tunnels explain. */
double traffic_explained (const byte_counts_t *counts);
/*  Returns the bytes for which the job of a row pays: the explained ones and the repeated ones. TCP's
    own count is not known by job, because jobs share connections. */
double traffic_charged (const byte_counts_t *counts);
