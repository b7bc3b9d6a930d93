/*  host_sites - which sites may get the first copy of an aggregator */
#include "actors/scheduler/host_sites.h"

#include "actors/scheduler/shortlist.h"

#include <math.h>
#include <string.h>

/*  Traffic is counted in parts of the parameters, and is the same in both directions. */
typedef struct {
    double sums; /* that the site sends for each part that another site serves */
    double load; /* of its link, by the parts that have a site */
    double rate; /* of its link */
} site_link_t;

/*  The arrays are by site. */
struct host_sites {
    const cluster_state_t *cluster;
    bool prefers_cheap;
    site_link_t *links;
    double sums;            /* of all sites */
    shortlist_t candidates; /* by the rules that no part changes */
    shortlist_t list;
    double *values, *distances, *prices;
    bool *is_best;
};

/*  ---- rules that no part changes ---------------------------------------------------------- */

/*  Returns how many of the site's hosts need the least tunnelling, and in *ret_detours how much. */
static size_t count_best_hosts (const cluster_state_t *cluster, const cluster_job_t *job,
                                size_t site, const size_t *detours, size_t *ret_detours)
{
    size_t count = 0;
    *ret_detours = SIZE_MAX;
    for (size_t i = 0; i < cluster->sites[site].worker_count; i++) {
        const size_t worker = cluster->sites[site].workers[i];
        if (!cluster_worker_can_host (&cluster->workers[worker], job) ||
            detours[worker] > *ret_detours)
            continue;
        count = detours[worker] == *ret_detours ? count + 1 : 1;
        *ret_detours = detours[worker];
    }
    return count;
}

static void list_candidates (host_sites_t *self, const cluster_job_t *job, const size_t *ranks,
                             const size_t *detours)
{
    const bool has_copies = job->job.spec.aggregation.replicas > 1;
    for (size_t site = 0; site < self->cluster->site_count; site++) {
        size_t least = 0;
        const size_t hosts = count_best_hosts (self->cluster, job, site, detours, &least);
        if (!hosts)
            continue;
        self->candidates.sites[self->candidates.count++] = site;
        /*  The rules 1 to 3 as the digits of one number. */
        self->values[site] =
            (double)(least * 4 + (ranks[site] ? 0 : 2) + (has_copies && hosts < 2 ? 1 : 0));
    }
    shortlist_narrow (&self->candidates, self->values, &tolerance_of_rounding);
}

/*  A site without a measurement counts as the fastest one, so that it gets transfers and one. */
static void find_rates (host_sites_t *self)
{
    const cluster_state_t *cluster = self->cluster;
    double highest = 1;
    for (size_t i = 0; i < cluster->map.path_count; i++) {
        const site_path_t *path = &cluster->map.paths[i];
        const size_t site = cluster_find_site (cluster, path->from);
        if (site == CLUSTER_NO_SITE || strcmp (path->from, path->to) == 0)
            continue;
        self->links[site].rate = fmax (self->links[site].rate, (double)path->bytes_per_s);
        highest = fmax (highest, self->links[site].rate);
    }
    for (size_t site = 0; site < cluster->site_count; site++)
        if (self->links[site].rate <= 0)
            self->links[site].rate = highest;
}

static void find_distance_and_price (host_sites_t *self, size_t host)
{
    const cluster_state_t *cluster = self->cluster;
    const char *name = cluster->sites[host].name;
    const double price_back = site_map_find (&cluster->map, name)->price_gb;
    for (size_t site = 0; site < cluster->site_count; site++) {
        const char *other = cluster->sites[site].name;
        if (site == host || self->links[site].sums <= 0)
            continue;
        self->distances[host] =
            fmax (self->distances[host], cluster_round_trip (cluster, name, other));
        self->prices[host] +=
            self->links[site].sums * (site_map_find (&cluster->map, other)->price_gb + price_back);
    }
}

static bool has_relays (const job_t *job)
{
    return !job->spec.aggregation.exact && (!job->spec.aggregation.quorum || job_is_elastic (job));
}

host_sites_t *host_sites_new (const cluster_state_t *cluster, const cluster_job_t *job,
                              const size_t *ranks, const size_t *detours, arena_t *arena)
{
    const size_t count = cluster->site_count + 1;
    host_sites_t *self = arena_alloc (arena, sizeof (*self));
    site_link_t *links = arena_alloc (arena, count * sizeof (*links));
    size_t *sites = arena_alloc (arena, 2 * count * sizeof (*sites));
    double *values = arena_alloc (arena, 3 * count * sizeof (*values));
    bool *is_best = arena_alloc (arena, count);
    if (!self || !links || !sites || !values || !is_best)
        return NULL;
    *self = (host_sites_t){.cluster = cluster,
                           .prefers_cheap = job->job.spec.prefer == PREFER_CHEAP,
                           .links = links,
                           .candidates.sites = sites,
                           .list.sites = sites + count,
                           .values = values,
                           .distances = values + count,
                           .prices = values + 2 * count,
                           .is_best = is_best};
    for (size_t site = 0; site < cluster->site_count; site++) {
        links[site].sums = (double)(ranks[site] && has_relays (&job->job) ? 1 : ranks[site]);
        self->sums += links[site].sums;
    }
    list_candidates (self, job, ranks, detours);
    if (self->candidates.count < 2)
        return self;
    find_rates (self);
    for (size_t i = 0; i < self->candidates.count; i++)
        find_distance_and_price (self, self->candidates.sites[i]);
    return self;
}

/*  ---- part by part -------------------------------------------------------------------------- */

/*  Returns the load of a site's link with one more part, which it serves itself or not. */
static double load_with_part (const host_sites_t *self, size_t site, bool serves)
{
    const site_link_t *link = &self->links[site];
    return link->load + (serves ? self->sums - link->sums : link->sums);
}

void host_sites_add (host_sites_t *self, size_t site)
{
    for (size_t i = 0; i < self->cluster->site_count; i++)
        self->links[i].load = load_with_part (self, i, i == site);
}

/*  Sets the value of each listed site to the time of the slowest link if it serves the next part. */
static void find_times (host_sites_t *self)
{
    double longest = 0, second = 0;
    size_t slowest = CLUSTER_NO_SITE;
    for (size_t site = 0; site < self->cluster->site_count; site++) {
        const double time = load_with_part (self, site, false) / self->links[site].rate;
        second = fmax (second, fmin (longest, time));
        slowest = time > longest ? site : slowest;
        longest = fmax (longest, time);
    }
    for (size_t i = 0; i < self->list.count; i++) {
        const size_t site = self->list.sites[i];
        self->values[site] = fmax (site == slowest ? second : longest,
                                   load_with_part (self, site, true) / self->links[site].rate);
    }
}

const bool *host_sites_choose (host_sites_t *self)
{
    shortlist_t *list = &self->list;
    list->count = self->candidates.count;
    memcpy (list->sites, self->candidates.sites, list->count * sizeof (*list->sites));
    if (list->count > 1) {
        if (self->prefers_cheap)
            shortlist_narrow (list, self->prices, &tolerance_of_rounding);
        find_times (self);
        shortlist_narrow (list, self->values, &tolerance_of_rounding);
        shortlist_narrow (list, self->distances, &tolerance_of_round_trips);
        shortlist_narrow (list, self->prices, &tolerance_of_rounding);
    }
    memset (self->is_best, 0, self->cluster->site_count);
    for (size_t i = 0; i < list->count; i++)
        self->is_best[list->sites[i]] = true;
    return self->is_best;
}
