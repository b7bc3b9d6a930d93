/*  routes - what the leader has found out about the way from a site to a site or to a master

    Pure. The ledger gets a value only if it differs noticeably from the one that it has. So noise
    neither fills the Raft log nor changes placements.
*/
#pragma once

#include "actors/survey/survey_nodes.h"
#include "runtime/array.h"

enum {
    ROUTES_LARGE_SITES = 16, /* those with the most workers test each other */
    ROUTES_CHANGES_MAX = 1024
};

/*  A series of tests (round_trips.h). */
typedef struct {
    uint64_t request;     /* 0: none is open */
    int64_t due_ns;       /* of the next test */
    int64_t sent_ns;      /* of the open one */
    uint64_t shortest_us; /* of this series; 0: no answer yet */
    unsigned done;        /* tests of this series */
    unsigned turn;        /* chooses the workers; it grows with each failure */
    unsigned failed;      /* series in a row without an answer */
    bool over_link;       /* the open test is a request over the worker's link */
} route_tests_t;

/*  How jobs use a route. */
typedef struct {
    int kind; /* the worst; PATH_NONE: they do not */
    uint64_t tunnels, round_trip_us;
    char via[64];
} route_use_t;

typedef struct {
    char from[64], to[64];
    bool to_master;         /* `to` is the name of a master */
    uint64_t round_trip_us; /* by tests; 0: unknown */
    uint64_t bytes_per_s;   /* by transfers; 0: unknown */
    route_tests_t tests;
    route_use_t use, next_use; /* next_use: by the answers that have come so far */
} route_t;

/*  All zero: empty. */
typedef struct {
    ARRAY (route_t) list; /* by from, to_master and to */
    bool knows_uses;      /* the workers were asked */
    bool holds_rates;     /* a rate that the ledger has stays for now */
} routes_t;

/*  Returns the route between two sites, which is added if it is new; NULL if there are too many.
    Earlier pointers to routes end. */
route_t *routes_upsert (routes_t *self, const char *from, const char *to);

/*  Returns the route from a site to a master, or NULL. */
const route_t *routes_find_to_master (const routes_t *self, const char *site, const char *master);

/*  Lowers the rates from a site to all others to at most this one. */
void routes_limit_rates (routes_t *self, const survey_nodes_t *nodes, const char *site,
                         uint64_t bytes_per_s);

/*  Removes the routes of sites and masters that are gone. Adds one from each site to each master, within
    each site, between the large sites, and for each path in the ledger. */
void routes_follow (routes_t *self, const survey_nodes_t *nodes);

/*  Returns the command that brings the ledger up to date; it is empty if nothing has changed
    noticeably. Its lists are in the arena; its texts belong to self and nodes. */
measure_sites_t routes_compare (const routes_t *self, const survey_nodes_t *nodes, arena_t *arena);

void routes_clear (routes_t *self);
