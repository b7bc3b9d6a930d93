/*  site - prices of sites, the measured paths between them, and what jobs have cost

    All of it is in the ledger, so every master gives the same answers, and a new leader continues
    with them. The actor "survey" of the leader writes a measurement only if it has changed
    noticeably. Ids: 600-619.
*/
#pragma once

#include "actors/protocol/messages/accounting.h"
#include "actors/protocol/tables/ledger.h"
#include "transport/paths/path.h"

enum {
    SITE_NAME_MAX = 63,
    SITE_NEAR_US = 2000,  /* nodes with a shorter round trip count as neighbours */
    SITE_PATHS_MAX = 4096 /* in the ledger */
};

/*  In the table meta: 1 once an operator has set a price. Until then, jobs are not priced. */
#define LEDGER_PRICES "prices"

/* clang-format off */

#define MASTER_TRIP(F) \
    F (STRING, master, _, .max = 63, .doc = "Name of the master.") \
    F (UINT, round_trip_us, _, .unit = "us", .doc = "Between it and a worker of the site.") \
    F (STRING, site, _, .max = 63, .doc = "The master's own site.")
RECORD_DECLARE (master_trip, MASTER_TRIP)

/*  A row of LEDGER_SITES. A site without prices and measurements has none. */
#define SITE(F) \
    F (STRING, name, _, .max = 63, .doc = "The site.") \
    F (BOOL, priced, _, .doc = "An operator has set a price.") \
    F (REAL, price_hour, _, .doc = "Of one worker for an hour.") \
    F (REAL, price_gb, _, .doc = "Of 10^9 bytes that leave the site.") \
    F (RECORDS, trips, master_trip, .max = 96, .doc = "Its round trips to the masters.") \
    F (UINT, uplink, _, .since = 5, .unit = "bytes", .doc = "What it has sent in a second of a test; 0: not tested.") \
    F (UINT, downlink, _, .since = 5, .unit = "bytes", .doc = "The same for what it has received.")
RECORD_DECLARE (site, SITE)

/*  A row of LEDGER_SITE_PATHS. With from equal to to, it is the path within a site. */
#define SITE_PATH(F) \
    F (STRING, from, _, .name = "source", .flags = RECORD_COLUMN, .max = 63, .doc = "The site that sends.") \
    F (STRING, to, _, .name = "target", .flags = RECORD_COLUMN, .max = 63, .doc = "The site that receives; the same one for the path between its own workers.") \
    F (UINT, round_trip_us, _, .unit = "us", .doc = "There and back; 0: unknown.") \
    F (BOOL, estimated, _, .doc = "The round trip is not measured: it is the sum of both sites' round trips to a master.") \
    F (UINT, bytes_per_s, _, .unit = "bytes", .doc = "The rate that transfers of jobs have reached in this direction; 0: unknown.") \
    F (ENUM, kind, path_kind, .doc = "The worst way that the last job or test has used; none: unknown.") \
    F (UINT, tunnels, _, .doc = "Pairs of workers that use a tunnel now.") \
    F (STRING, via, _, .max = 63, .doc = "The host of such a tunnel, or the master of an estimate.")
RECORD_DECLARE (site_path, SITE_PATH)

/*  A row of LEDGER_COSTS. A job that has claimed nothing has none. */
#define JOB_COST(F) \
    F (REAL, ranks, _, .doc = "The cost of the time of its ranks, until clock_ms.") \
    F (REAL, per_hour, _, .doc = "What its ranks cost since then.") \
    F (INT, clock_ms, _, .unit = "ms of the cluster clock", .doc = "When per_hour last changed.") \
    F (REAL, traffic, _, .doc = "The cost of its bytes between sites.") \
    F (UINT, bytes, _, .unit = "bytes", .doc = "What it has sent between sites.") \
    F (BOOL, priced, _, .doc = "It has used a site with a price.") \
    F (RECORD, account, job_account, .since = 3, .doc = "Its hours and its cost over time.")
RECORD_DECLARE (job_cost, JOB_COST)

/*  ---- commands of the ledger ------------------------------------------------------------ */

#define SET_SITE(F) \
    F (STRING, name, _, .max = 63, .doc = "The site.") \
    F (REAL, price_hour, _, .doc = "As of a site; negative: unchanged.") \
    F (REAL, price_gb, _, .doc = "As of a site; negative: unchanged.") \
    F (BOOL, clear, _, .doc = "Remove both prices instead.") \
    F (INT, clock_ms, _, .unit = "ms of the cluster clock", .doc = "From when the prices apply.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "The same, for the event.") \
    F (BOOL, add, _, .since = 3, .doc = "The site need not be known yet.")
RECORD_DECLARE (set_site, SET_SITE)

#define MEASURE_SITES(F) \
    F (RECORDS, sites, site, .max = 1024, .doc = "New round trips to the masters; they replace all earlier ones of the site. Prices stay as they are.") \
    F (RECORDS, paths, site_path, .max = 1024, .doc = "New paths. One of which nothing is known is removed.") \
    F (RECORDS, links, site, .since = 5, .max = 1024, .doc = "New uplinks and downlinks. The rest of these sites stays as it is.")
RECORD_DECLARE (measure_sites, MEASURE_SITES)

#define TRAFFIC_CHARGE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (STRING, site, _, .max = 63, .doc = "The site that the bytes have left.") \
    F (UINT, bytes, _, .unit = "bytes", .doc = "Since the last charge.")
RECORD_DECLARE (traffic_charge, TRAFFIC_CHARGE)
#define CHARGE_TRAFFIC(F) F (RECORDS, charges, traffic_charge, .max = 4096, .doc = "Those of unknown jobs are ignored.")
RECORD_DECLARE (charge_traffic, CHARGE_TRAFFIC)

/* clang-format on */

/*  Returns the cost of the time of a job's ranks until this time of the cluster clock. */
double job_cost_of_ranks (const job_cost_t *cost, int64_t clock_ms);

/*  Returns true if nothing is known of a path, so that it has no row. */
bool site_path_is_empty (const site_path_t *path);

/*  Returns the key of a row in LEDGER_SITE_PATHS. Such keys sort by from, then by to. */
ledger_key_t site_path_key (const char *from, const char *to);

/*  Returns -1 with NEXUS_INVALID unless this can be the name of a site: any text of 1 to SITE_NAME_MAX
    bytes. The error begins with what, the field or option that has the name. */
int site_name_check (const char *name, const char *what, nexus_error_t *error);
/*  Does the same for each name of a list. */
int site_names_check (const record_strings_t *names, const char *what, nexus_error_t *error);

/*  Returns 0 if a worker, a master, a join token or a price names the site. Otherwise returns -1 with
    NEXUS_NOT_FOUND and a text that lists known sites, or with NEXUS_CORRUPT. Reads all workers. */
int site_check_known (tables_txn_t *txn, const char *name, nexus_error_t *error);

/*  Returns false for "default", and for a name that was made from an address (site_hints.c). */
bool site_is_named (const char *name);

/*  Returns the share of a worker that a rank claims, 0 to 1: the largest of its shares of the cores, the
    memory and the GPUs. The rank costs this share of the site's price_hour. */
double site_share (const resources_t *claim, const resources_t *worker);
