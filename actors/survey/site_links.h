/*  site_links - decides when the links of sites are tested (link_series.h), and keeps the results

    A site is tested as soon as its round trip to the leader is known, so before its first job. It is tested again
    only while its workers have no work, because a job would take a part of the link. Beside a job, it gets only the
    checks that link_watch.h asks for.

    The leader's own site, and any within SITE_NEAR_US, has the leader's link. A test would not pass that link, so it
    gets what the leader has reached with all other sites together. A cluster with one site needs no test.
*/
#pragma once

#include "actors/survey/link_series.h"
#include "actors/survey/link_watch.h"
#include "actors/survey/routes.h"

enum {
    SITE_LINKS_PERIOD_MS = 6 * 3600000,
    SITE_LINKS_RETRY_MS = 30000, /* after a failure, doubling; also after a test beside a job */
    SITE_LINKS_TRIP_MAX_US = 1000000 /* over a longer way, a burst would hold up heartbeats */
};

typedef struct {
    char name[64];
    uint64_t uplink, downlink; /* that the ledger should have; 0: what it has */
    int64_t due_ns;            /* of the next test; 0: it has never had one */
    unsigned failures;         /* in a row; they also choose the worker */
    bool is_busy;              /* at the beginning of its last test */
    link_watch_t watch;
} tested_site_t;

/*  All zero: it knows nothing. */
typedef struct {
    ARRAY (tested_site_t) sites; /* as those of the nodes */
    tested_site_t leader;        /* its own link */
    size_t width;                /* the most sites that have measured that together */
    link_series_t series;
    bool is_check;   /* the series is one, of a single site */
    bool is_pending; /* the first rates of a site will come soon */
} site_links_t;

/*  Call it whenever the nodes have been read. */
void site_links_follow (site_links_t *self, const survey_nodes_t *nodes, int64_t now_ns);
/*  Starts a series if one is due, and sets is_pending. Returns true if there may be new rates. */
bool site_links_test (site_links_t *self, context_t *ctx, tables_txn_t *txn,
                      const survey_nodes_t *nodes, const routes_t *routes);
/*  Returns false if the reply does not belong to a test. Lowers the rates of the routes of a site that has become
    slow. */
bool site_links_take_reply (site_links_t *self, context_t *ctx, const message_t *reply,
                            const survey_nodes_t *nodes, routes_t *routes);
void site_links_take_traffic (site_links_t *self, const site_traffic_t *traffic, int64_t now_ns);
/*  Sets out->links to what the ledger lacks. The list is in the arena; its texts belong to self and nodes. */
void site_links_compare (const site_links_t *self, const survey_nodes_t *nodes, arena_t *arena,
                         measure_sites_t *out);
void site_links_clear (site_links_t *self);
