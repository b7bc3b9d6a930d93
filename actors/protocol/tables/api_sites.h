/*  api_sites - the records of the operations on sites */
#pragma once

#include "actors/protocol/messages/api.h"
#include "actors/protocol/tables/site.h"

enum { SITE_LIST_PAIRS_MAX = 32 }; /* with more sites, a list of all has only measured paths */

/*  The default of a price in a site_request. It is not -1, which a user may give by mistake. */
#define SITE_PRICE_UNCHANGED (-1e18)
#define SITE_PRICE_MAX       1e12

/* clang-format off */

#define SITE_REQUEST(F) \
    F (STRING, name, _, .max = 511, .doc = "The site.") \
    F (REAL, price_hour, _, .def = "-1e18", .doc = "Of one worker for an hour, 0 or more, in any currency. The default keeps the present price.") \
    F (REAL, price_gb, _, .def = "-1e18", .doc = "Of 10^9 bytes that leave the site, 0 or more. The default keeps the present price.") \
    F (BOOL, clear, _, .doc = "Remove both prices.")
RECORD_DECLARE (site_request, SITE_REQUEST)

#define SITE_QUERY(F) F (STRING, site, _, .max = 511, .doc = "Only the paths from, to and within this site.")
RECORD_DECLARE (site_query, SITE_QUERY)

#define SITE_INFO(F) \
    F (STRING, name, _, .max = 63, .doc = "The site.") \
    F (BOOL, priced, _, .doc = "It has prices. Without them, it costs 0.") \
    F (REAL, price_hour, _, .doc = "Of one worker for an hour. A rank costs its largest share of the worker's cores, memory and GPUs.") \
    F (REAL, price_gb, _, .doc = "Of 10^9 bytes that leave the site.") \
    F (UINT, workers, _, .doc = "Its workers, in any state.") \
    F (UINT, active, _, .doc = "Those that can get ranks.") \
    F (STRINGS, masters, _, .max = 96, .doc = "Names of its masters.") \
    F (RECORD, resources, site_resources, .doc = "What its active workers offer.") \
    F (RECORD, free, site_resources, .doc = "What no rank claims of that.") \
    F (STRING, nearest_master, _, .max = 63, .doc = "The master with the shortest round trip; empty: unknown.") \
    F (UINT, master_round_trip_us, _, .unit = "us", .doc = "That round trip; 0: unknown.") \
    F (STRING, warning, _, .since = 3, .max = 600, .doc = "Of setSite: the site was not known before, so its name may be misspelt. Else empty.") \
    F (UINT, uplink, _, .since = 5, .unit = "bytes", .doc = "What it can send to other sites in a second, at least; 0: unknown.") \
    F (UINT, downlink, _, .since = 5, .unit = "bytes", .doc = "The same for what it can receive.")
RECORD_DECLARE (site_info, SITE_INFO)

#define SITE_LIST(F) \
    F (RECORDS, sites, site_info, .max = 131072, .doc = "Each site that a worker, a master, a join token or a price names, by name.") \
    F (RECORDS, paths, site_path, .max = 262144, .doc = "Each path of which something is known, in both directions, by source and target.") \
    F (STRING, note, _, .max = 300, .doc = "Why paths are missing; else empty.")
RECORD_DECLARE (site_list, SITE_LIST)

/* clang-format on */
