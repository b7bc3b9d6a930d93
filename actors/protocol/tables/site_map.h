/*  site_map - looks up prices and paths by the names of sites

    The scheduler and the gateway read it from the same tables, so a user can calculate a placement
    from `nexus site list`. Lookups are pure, and take the logarithm of the number of rows.
*/
#pragma once

#include "actors/protocol/tables/site.h"

/*  For ledger_subscribe: a map is outdated after a change of these tables. */
#define SITE_MAP_TABLES (1U << LEDGER_SITES | 1U << LEDGER_SITE_PATHS)

/*  All zero: nothing is known. */
typedef struct {
    const site_t *sites; /* sorted by name, as by strcmp */
    size_t site_count;
    const site_path_t *paths; /* sorted by from, then by to */
    size_t path_count;
} site_map_t;

/*  Reads the map into the arena. Returns -1 if a row is damaged. */
int site_map_read (site_map_t *self, tables_txn_t *txn, arena_t *arena, nexus_error_t *error);

/*  Returns a site; never NULL. One without a row has the name "", no prices and no round trips. */
const site_t *site_map_find (const site_map_t *self, const char *name);

/*  Returns the row of a path, or NULL. */
const site_path_t *site_map_find_path (const site_map_t *self, const char *from, const char *to);

/*  Returns what is known of a path; its texts belong to the map or to the caller. The round trip is the
    same in both directions. If it was not measured between two sites, it is estimated through the
    master with the lowest sum. A site without workers is as far as its nearest master. Within a site it is never estimated: 0 also means a single worker. */
site_path_t site_map_path (const site_map_t *self, const char *from, const char *to);

/*  The link of a site to all others, in bytes a second. The link may carry more. */
typedef struct {
    uint64_t uplink, downlink; /* both are 0 if nothing is known */
    bool is_tested;            /* else only transfers of jobs tell */
} site_link_t;

/*  Returns the highest rates that a test or a job has reached. A downlink counts as at least as fast as the
    uplink. It also takes a step for each path from the site. */
site_link_t site_map_link (const site_map_t *self, const char *name);

/*  Returns the round trip of a site to its nearest master; never NULL. 0 and "": unknown. */
const master_trip_t *site_map_nearest_master (const site_map_t *self, const char *name);
