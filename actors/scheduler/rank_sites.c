/*  rank_sites - which sites get the ranks of a job, and in which order */
#include "actors/scheduler/rank_sites.h"

#include "actors/protocol/rules/slow_link.h"
#include "actors/scheduler/shortlist.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

enum { STEPS = SITE_RULES - 1 }; /* all rules but the room */

/* clang-format off */
static const site_rule_t steps[][STEPS] = {
    [PREFER_FAST]  = {SITE_BY_HOME, SITE_BY_NEAR, SITE_BY_UPLINK, SITE_BY_DISTANCE, SITE_BY_INSIDE,
                      SITE_BY_MASTER, SITE_BY_COST, SITE_BY_LOAD, SITE_BY_NAME},
    [PREFER_CHEAP] = {SITE_BY_HOME, SITE_BY_NEAR, SITE_BY_COST, SITE_BY_UPLINK, SITE_BY_DISTANCE,
                      SITE_BY_INSIDE, SITE_BY_MASTER, SITE_BY_LOAD, SITE_BY_NAME},
};
/* clang-format on */

typedef struct {
    size_t site, room;
} open_site_t;

typedef struct {
    rank_sites_t *result;
    const cluster_state_t *cluster;
    const cluster_job_t *job;
    open_site_t *open; /* sites that have room and are not chosen, the largest first */
    size_t open_count;
    size_t missing; /* ranks for which the chosen sites have no room */
    size_t chosen;  /* sites */
    shortlist_t list;
} choosing_t;

rank_sites_t *rank_sites_new (const cluster_state_t *cluster, arena_t *arena)
{
    const size_t count = cluster->site_count + 1;
    rank_sites_t *self = arena_alloc (arena, sizeof (*self));
    site_offer_t *offers = arena_alloc (arena, count * sizeof (*offers));
    double *values = arena_alloc (arena, SITE_RULES * count * sizeof (*values));
    if (!self || !offers || !values)
        return NULL;
    *self = (rank_sites_t){.offers = offers, .last = CLUSTER_NO_SITE};
    for (size_t rule = 0; rule < SITE_RULES; rule++)
        self->values[rule] = values + rule * count;
    for (size_t site = 0; site < count; site++)
        offers[site].order = SITE_UNCHOSEN;
    return self;
}

/*  ---- the values of the rules ----------------------------------------------------------- */

static double measure_near (const choosing_t *self, const char *site)
{
    const char *near = self->job->job.spec.near;
    if (!near || !*near)
        return 0;
    /*  The site itself also wins against one that is as good as equal. */
    return strcmp (site, near) == 0 ? -INFINITY : cluster_round_trip (self->cluster, site, near);
}

static void measure (const choosing_t *self, size_t site)
{
    const site_map_t *map = &self->cluster->map;
    const site_offer_t *offer = &self->result->offers[site];
    const char *name = self->cluster->sites[site].name;
    const uint64_t master_us = site_map_nearest_master (map, name)->round_trip_us;
    const bool packs = self->job->job.spec.placement == PLACE_PACK;
    double *const *values = self->result->values;
    values[SITE_BY_HOME][site] = offer->is_home ? 0 : 1;
    values[SITE_BY_NEAR][site] = measure_near (self, name);
    if (self->job->task_count > 1)
        values[SITE_BY_INSIDE][site] = (double)site_map_path (map, name, name).round_trip_us;
    values[SITE_BY_MASTER][site] = master_us ? (double)master_us : (double)INFINITY;
    values[SITE_BY_COST][site] = offer->cost;
    values[SITE_BY_LOAD][site] = packs ? (double)offer->room : -(double)offer->room;
    values[SITE_BY_NAME][site] = (double)site;
}

static double measure_distance (const choosing_t *self, size_t a, size_t b)
{
    const cluster_site_t *sites = self->cluster->sites;
    return cluster_round_trip (self->cluster, sites[a].name, sites[b].name);
}

/*  The first of several sites has no others yet. Its distance is that to its nearest competitor. */
static void measure_first_distances (const choosing_t *self)
{
    const shortlist_t *list = &self->list;
    double *distances = self->result->values[SITE_BY_DISTANCE];
    for (size_t i = 0; i < list->count; i++)
        distances[list->sites[i]] = INFINITY;
    for (size_t i = 0; i < list->count; i++)
        for (size_t k = 0; k < i; k++) {
            const size_t a = list->sites[i], b = list->sites[k];
            const double distance = measure_distance (self, a, b);
            distances[a] = fmin (distances[a], distance);
            distances[b] = fmin (distances[b], distance);
        }
}

static double find_uplink (const choosing_t *self, size_t site)
{
    return (double)site_map_find (&self->cluster->map, self->cluster->sites[site].name)->uplink;
}

/*  So a slow site gets the highest ranks, or none. Rank 0 gives the first model, and saves the last one. */
static void measure_lags (const choosing_t *self, bool spans_sites)
{
    const shortlist_t *list = &self->list;
    double fastest = 0;
    for (size_t i = 0; spans_sites && self->job->shard_count && i < list->count; i++)
        fastest = fmax (fastest, find_uplink (self, list->sites[i]));
    for (size_t i = 0; i < list->count; i++)
        self->result->values[SITE_BY_UPLINK][list->sites[i]] =
            slow_link_find_lag (find_uplink (self, list->sites[i]), fastest);
}

/*  ---- choosing -------------------------------------------------------------------------- */

static void take (choosing_t *self, size_t site, size_t order)
{
    site_offer_t *offer = &self->result->offers[site];
    double *distances = self->result->values[SITE_BY_DISTANCE];
    /*  A job that is spread over sites takes one for each rank. */
    const size_t ranks = cluster_spreads_over_sites (self->job) ? 1 : offer->room;
    size_t kept = 0;
    offer->order = order;
    self->missing -= ranks < self->missing ? ranks : self->missing;
    for (size_t i = 0; i < self->open_count; i++) {
        const size_t other = self->open[i].site;
        if (other == site)
            continue;
        self->open[kept++] = self->open[i];
        if (self->missing)
            distances[other] =
                fmax (self->chosen ? distances[other] : 0, measure_distance (self, site, other));
    }
    self->open_count = kept;
    self->chosen++;
}

/*  Lists the sites with which the job still needs no more sites than with the largest ones. Returns
    whether it needs more than one. */
static bool list_large_enough (choosing_t *self)
{
    size_t others = 0; /* the room of all sites that it needs but the last */
    size_t needed = 1;
    while (needed < self->open_count && others + self->open[needed - 1].room < self->missing)
        others += self->open[needed++ - 1].room;
    self->list.count = 0;
    for (size_t i = 0; i < self->open_count; i++) {
        self->result->offers[self->open[i].site].lost_by = SITE_BY_ROOM;
        if (i < needed || others + self->open[i].room >= self->missing ||
            cluster_spreads_over_sites (self->job))
            self->list.sites[self->list.count++] = self->open[i].site;
    }
    return needed > 1;
}

static const tolerance_t *find_tolerance (site_rule_t rule)
{
    static const tolerance_t of_lags = {.relative = SLOW_LINK_LAG - 1};
    if (rule == SITE_BY_UPLINK)
        return &of_lags;
    return rule >= SITE_BY_NEAR && rule <= SITE_BY_MASTER ? &tolerance_of_round_trips
                                                          : &tolerance_of_rounding;
}

static void take_best (choosing_t *self)
{
    shortlist_t *list = &self->list;
    const bool needs_several = list_large_enough (self);
    measure_lags (self, needs_several || self->chosen);
    if (needs_several && !self->chosen)
        measure_first_distances (self);
    for (size_t step = 0; step < STEPS && list->count > 1; step++) {
        const site_rule_t rule = steps[self->job->job.spec.prefer][step];
        for (size_t i = 0; i < list->count; i++)
            self->result->offers[list->sites[i]].lost_by = rule;
        shortlist_narrow (list, self->result->values[rule], find_tolerance (rule));
    }
    self->result->last = list->sites[0];
    take (self, list->sites[0], self->chosen);
}

static int by_room (const void *a, const void *b)
{
    const open_site_t *x = a, *y = b;
    if (x->room != y->room)
        return x->room > y->room ? -1 : 1;
    return x->site < y->site ? -1 : x->site > y->site;
}

bool rank_sites_choose (rank_sites_t *self, const cluster_state_t *cluster,
                        const cluster_job_t *job, size_t ranks, arena_t *arena)
{
    const size_t count = cluster->site_count;
    choosing_t choosing = {.result = self,
                           .cluster = cluster,
                           .job = job,
                           .open = arena_alloc (arena, (count + 1) * sizeof (open_site_t)),
                           .list.sites = arena_alloc (arena, (count + 1) * sizeof (size_t))};
    size_t room = 0;
    if (!choosing.open || !choosing.list.sites)
        return false;
    for (size_t site = 0; site < count; site++) {
        if (!self->offers[site].room)
            continue;
        choosing.open[choosing.open_count++] = (open_site_t){site, self->offers[site].room};
        room += self->offers[site].room;
        measure (&choosing, site);
    }
    qsort (choosing.open, choosing.open_count, sizeof (open_site_t), by_room);
    room = job->one_site ? choosing.open[0].room : room;
    choosing.missing = ranks < room ? ranks : room;
    for (size_t site = 0; site < count && !job->one_site; site++)
        if (self->offers[site].is_home)
            take (&choosing, site, 0);
    while (choosing.missing && choosing.open_count)
        take_best (&choosing);
    return true;
}
