/*  host_sites - which sites serve the parts of a job, and which get their second copies */
#include "actors/scheduler/host_sites.h"

#include "actors/scheduler/shortlist.h"

#include <math.h>
#include <string.h>

/*  The arrays are by site. */
struct host_sites {
    const cluster_state_t *cluster;
    bool prefers_cheap, has_copies;
    bool spans_sites;       /* with its ranks */
    exchange_plan_t plan;   /* with the parts that were added */
    exchange_plan_t trial;  /* scratch */
    size_t *hosts;          /* that need the least tunnelling */
    size_t *shares;         /* host_sites_list_shares */
    shortlist_t candidates; /* those with ranks come first */
    shortlist_t list;
    double *values, *prices, *lags;
    double *distances; /* negative: not known yet */
    bool *is_best;
};

/*  ---- the sites ----------------------------------------------------------------------------- */

static void find_links (host_sites_t *self, const job_t *job, const size_t *ranks)
{
    const cluster_state_t *cluster = self->cluster;
    exchange_site_t *sites = self->plan.sites;
    double uplink = 1, downlink = 1;
    size_t members = 0;
    for (size_t i = 0; i < cluster->site_count; i++) {
        const site_link_t link = site_map_link (&cluster->map, cluster->sites[i].name);
        sites[i] = (exchange_site_t){.uplink = (double)link.uplink,
                                     .downlink = (double)link.downlink,
                                     .sums = exchange_count_sums (job, ranks[i])};
        self->plan.sums += sites[i].sums;
        members += ranks[i] > 0;
        uplink = ranks[i] ? fmax (uplink, sites[i].uplink) : uplink;
        downlink = ranks[i] ? fmax (downlink, sites[i].downlink) : downlink;
    }
    for (size_t i = 0; i < cluster->site_count; i++)
        if (sites[i].uplink <= 0) {
            sites[i].uplink = uplink;
            sites[i].downlink = downlink;
        }
    self->spans_sites = members > 1;
}

static double find_tested_uplink (const host_sites_t *self, size_t site)
{
    return (double)site_map_find (&self->cluster->map, self->cluster->sites[site].name)->uplink;
}

static void find_lags (host_sites_t *self)
{
    size_t count = 0;
    for (size_t site = 0; site < self->plan.site_count && !self->prefers_cheap; site++)
        if (self->plan.sites[site].sums)
            self->values[count++] = find_tested_uplink (self, site);
    const double usual = slow_link_find_usual (self->values, count);
    for (size_t site = 0; site < self->plan.site_count; site++)
        self->lags[site] = slow_link_find_lag (find_tested_uplink (self, site), usual);
}

double host_sites_get_lag (const host_sites_t *self, size_t site)
{
    return self->lags[site];
}

/*  Each sum costs the price of its site, and each result that of the host. */
static void find_prices (host_sites_t *self)
{
    const cluster_state_t *cluster = self->cluster;
    double of_all_sums = 0;
    for (size_t i = 0; i < cluster->site_count; i++) {
        self->prices[i] = site_map_find (&cluster->map, cluster->sites[i].name)->price_gb;
        of_all_sums += (double)self->plan.sites[i].sums * self->prices[i];
    }
    for (size_t i = 0; i < cluster->site_count; i++) {
        const double own = (double)self->plan.sites[i].sums, all = (double)self->plan.sums;
        self->prices[i] = fmax (0, of_all_sums + (all - 2 * own) * self->prices[i]);
        self->distances[i] = -1;
    }
}

static void find_distance (host_sites_t *self, size_t host)
{
    const cluster_state_t *cluster = self->cluster;
    if (self->distances[host] >= 0)
        return;
    self->distances[host] = 0;
    for (size_t site = 0; site < cluster->site_count; site++)
        if (site != host && self->plan.sites[site].sums)
            self->distances[host] =
                fmax (self->distances[host], cluster_round_trip (cluster, cluster->sites[host].name,
                                                                 cluster->sites[site].name));
}

/*  Counts the site's hosts that need the least tunnelling, and returns how much that is. */
static size_t count_hosts (host_sites_t *self, const cluster_job_t *job, size_t site,
                           const size_t *detours)
{
    const cluster_state_t *cluster = self->cluster;
    size_t least = SIZE_MAX;
    for (size_t i = 0; i < cluster->sites[site].worker_count; i++) {
        const size_t worker = cluster->sites[site].workers[i];
        if (detours[worker] > least || !cluster_worker_can_host (&cluster->workers[worker], job))
            continue;
        self->hosts[site] = detours[worker] == least ? self->hosts[site] + 1 : 1;
        least = detours[worker];
    }
    return least;
}

static bool is_tested (const host_sites_t *self, size_t site)
{
    return find_tested_uplink (self, site) > 0;
}

/*  Returns how many of the candidates do not depend on a gain. They come first. */
static size_t list_candidates (host_sites_t *self, const cluster_job_t *job, const size_t *detours)
{
    shortlist_t *nearest = &self->list, *candidates = &self->candidates;
    bool knows_ranks = false;
    double least_lag = INFINITY;
    for (size_t site = 0; site < self->cluster->site_count; site++) {
        self->values[site] = (double)count_hosts (self, job, site, detours);
        if (self->hosts[site] && is_tested (self, site))
            least_lag = fmin (least_lag, self->lags[site]);
        knows_ranks |= self->plan.sites[site].sums && is_tested (self, site);
    }
    for (size_t site = 0; site < self->cluster->site_count; site++)
        if (self->hosts[site] && !slow_link_should_leave (self->lags[site], least_lag))
            nearest->sites[nearest->count++] = site;
    shortlist_narrow (nearest, self->values, &tolerance_of_rounding);
    for (size_t i = 0; i < nearest->count; i++)
        if (self->plan.sites[nearest->sites[i]].sums)
            candidates->sites[candidates->count++] = nearest->sites[i];
    const size_t with_ranks = candidates->count;
    for (size_t i = 0; i < nearest->count; i++) {
        const size_t site = nearest->sites[i];
        if (!self->plan.sites[site].sums &&
            (!with_ranks || (self->spans_sites && knows_ranks && is_tested (self, site))))
            candidates->sites[candidates->count++] = site;
    }
    return with_ranks ? with_ranks : candidates->count;
}

/*  ---- part by part -------------------------------------------------------------------------- */

static exchange_site_t with_parts (const host_sites_t *self, const exchange_plan_t *plan,
                                   size_t site, size_t serves)
{
    exchange_site_t changed = plan->sites[site];
    changed.serves = serves < plan->parts ? serves : plan->parts;
    changed.far_copies = self->has_copies && self->hosts[site] < 2 ? changed.serves : 0;
    return changed;
}

static void add_part (const host_sites_t *self, const exchange_plan_t *plan, size_t site)
{
    plan->sites[site] = with_parts (self, plan, site, plan->sites[site].serves + 1);
}

static double time_with_part (const host_sites_t *self, const exchange_plan_t *plan, size_t site)
{
    const exchange_site_t changed = with_parts (self, plan, site, plan->sites[site].serves + 1);
    return exchange_time_of_site (plan, &changed);
}

/*  Narrows the list by the rules 1 and 2. A part changes only the time of the link of its site. */
static void narrow_by_times (host_sites_t *self, const exchange_plan_t *plan)
{
    shortlist_t *list = &self->list;
    double longest = 0, second = 0;
    size_t slowest = CLUSTER_NO_SITE;
    if (self->prefers_cheap)
        shortlist_narrow (list, self->prices, &tolerance_of_rounding);
    if (list->count < 2)
        return;
    for (size_t site = 0; site < plan->site_count; site++) {
        const double time = exchange_time_of_site (plan, &plan->sites[site]);
        second = fmax (second, fmin (longest, time));
        slowest = time > longest ? site : slowest;
        longest = fmax (longest, time);
    }
    for (const size_t *site = list->sites; site < list->sites + list->count; site++)
        self->values[*site] =
            fmax (*site == slowest ? second : longest, time_with_part (self, plan, *site));
    shortlist_narrow (list, self->values, &tolerance_of_rounding);
    for (const size_t *site = list->sites; site < list->sites + list->count; site++) {
        const double time = time_with_part (self, plan, *site);
        self->values[*site] = time > exchange_time_of_site (plan, &plan->sites[*site]) ? time : 0;
    }
    shortlist_narrow (list, self->values, &tolerance_of_rounding);
}

void host_sites_add (host_sites_t *self, size_t site)
{
    add_part (self, &self->plan, site);
}

void host_sites_add_copy (host_sites_t *self, size_t site)
{
    self->plan.sites[site].guest_copies++;
}

const bool *host_sites_choose (host_sites_t *self, const bool *has_room)
{
    shortlist_t *list = &self->list;
    list->count = 0;
    for (size_t i = 0; i < self->candidates.count; i++)
        if (has_room[self->candidates.sites[i]])
            list->sites[list->count++] = self->candidates.sites[i];
    narrow_by_times (self, &self->plan);
    if (list->count > 1) {
        for (size_t i = 0; i < list->count; i++)
            find_distance (self, list->sites[i]);
        shortlist_narrow (list, self->distances, &tolerance_of_round_trips);
        shortlist_narrow (list, self->prices, &tolerance_of_rounding);
    }
    memset (self->is_best, 0, self->cluster->site_count);
    for (size_t i = 0; i < list->count; i++)
        self->is_best[list->sites[i]] = true;
    return self->is_best;
}

double host_sites_time_copies (const host_sites_t *self, size_t site, size_t more)
{
    exchange_site_t changed = self->plan.sites[site];
    changed.guest_copies += more;
    return self->spans_sites ? exchange_count_received (&self->plan, &changed) / changed.downlink
                             : 0;
}

/*  ---- all parts ----------------------------------------------------------------------------- */

/*  parts may be NULL: none. */
static void begin_trial (const host_sites_t *self, const size_t *parts)
{
    for (size_t site = 0; site < self->plan.site_count; site++) {
        self->trial.sites[site] = with_parts (self, &self->plan, site, parts ? parts[site] : 0);
        self->trial.sites[site].guest_copies = 0;
    }
}

exchange_time_t host_sites_estimate (const host_sites_t *self, const size_t *parts)
{
    begin_trial (self, parts);
    return exchange_time_estimate (&self->trial);
}

/*  Gives the parts to the first so many candidates. Returns false if they have no room for all. Of equal
    sites, the one with the fewest parts for each host wins. */
static bool share_out (host_sites_t *self, size_t count, const size_t *most)
{
    shortlist_t *list = &self->list;
    memset (self->shares, 0, self->plan.site_count * sizeof (*self->shares));
    begin_trial (self, NULL);
    for (size_t part = 0; part < self->plan.parts; part++) {
        list->count = 0;
        for (const size_t *site = self->candidates.sites; site < self->candidates.sites + count;
             site++)
            if (!most || self->shares[*site] < most[*site])
                list->sites[list->count++] = *site;
        if (!list->count)
            return false;
        narrow_by_times (self, &self->trial);
        for (const size_t *site = list->sites; site < list->sites + list->count; site++)
            self->values[*site] = (double)self->shares[*site] / (double)self->hosts[*site];
        shortlist_narrow (list, self->values, &tolerance_of_rounding);
        add_part (self, &self->trial, list->sites[0]);
        self->shares[list->sites[0]]++;
    }
    return true;
}

/*  Sets the shares, and takes the spare sites off the candidates unless they gain enough. */
static void judge_spare_sites (host_sites_t *self, size_t certain, const size_t *most)
{
    const bool is_enough = share_out (self, certain, most);
    if (certain == self->candidates.count)
        return;
    const exchange_time_t without = exchange_time_estimate (&self->trial);
    (void)share_out (self, self->candidates.count, most);
    const exchange_time_t with = exchange_time_estimate (&self->trial);
    if (!is_enough || exchange_time_find_gain (&without, &with) >= HOST_SITES_GAIN)
        return;
    self->candidates.count = certain;
    (void)share_out (self, certain, most);
}

const size_t *host_sites_list_shares (const host_sites_t *self)
{
    return self->shares;
}

host_sites_t *host_sites_new (const cluster_state_t *cluster, const cluster_job_t *job,
                              const size_t *ranks, const size_t *detours, const size_t *most,
                              arena_t *arena)
{
    const size_t count = cluster->site_count + 1;
    host_sites_t *self = arena_alloc (arena, sizeof (*self));
    exchange_site_t *links = arena_alloc (arena, 2 * count * sizeof (*links));
    size_t *numbers = arena_alloc (arena, 4 * count * sizeof (*numbers));
    double *values = arena_alloc (arena, 4 * count * sizeof (*values));
    bool *is_best = arena_alloc (arena, count);
    if (!self || !links || !numbers || !values || !is_best)
        return NULL;
    *self = (host_sites_t){
        .cluster = cluster,
        .prefers_cheap = job->job.spec.prefer == PREFER_CHEAP,
        .has_copies = job->job.spec.aggregation.replicas > 1,
        .plan = {links, cluster->site_count, (size_t)job->job.spec.aggregation.shards, 0},
        .hosts = numbers,
        .shares = numbers + count,
        .candidates.sites = numbers + 2 * count,
        .list.sites = numbers + 3 * count,
        .values = values,
        .distances = values + count,
        .prices = values + 2 * count,
        .lags = values + 3 * count,
        .is_best = is_best};
    find_links (self, &job->job, ranks);
    find_lags (self);
    find_prices (self);
    self->trial = self->plan;
    self->trial.sites = links + count;
    judge_spare_sites (self, list_candidates (self, job, detours), most);
    return self;
}
