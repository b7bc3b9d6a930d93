/*  site_links - decides when the links of sites are tested, and keeps the results */
#include "actors/survey/site_links.h"


#include <assert.h>
#include <stdio.h>

enum { DOUBLINGS_MAX = 9, CHANGES_MAX = 1024 };

void site_links_follow (site_links_t *self, const survey_nodes_t *nodes, int64_t now_ns)
{
    size_t at = 0;
    for (; at < nodes->site_count; at++) {
        const char *name = nodes->sites[at].name;
        while (at < self->sites.count && strcmp (self->sites.items[at].name, name) < 0)
            array_remove (&self->sites, at);
        if (at < self->sites.count && strcmp (self->sites.items[at].name, name) == 0)
            continue;
        tested_site_t *site = array_insert (&self->sites, at);
        (void)snprintf (site->name, sizeof (site->name), "%s", name);
        if (site_map_find (&nodes->map, name)->uplink)
            site->due_ns = now_ns + MS_TO_NS (SITE_LINKS_PERIOD_MS);
    }
    self->sites.count = at;
}

static tested_site_t *find_site (const site_links_t *self, const char *name)
{
    for (size_t i = 0; i < self->sites.count; i++)
        if (strcmp (self->sites.items[i].name, name) == 0)
            return &self->sites.items[i];
    return NULL;
}

void site_links_take_traffic (site_links_t *self, const site_traffic_t *traffic, int64_t now_ns)
{
    tested_site_t *site = find_site (self, traffic->site);
    if (site)
        link_watch_take (&site->watch, traffic, now_ns);
}

/*  ---- when tests begin ------------------------------------------------------------------------ */

/*  A look at all sites, and what it has found. */
typedef struct {
    tables_txn_t *txn;
    const survey_nodes_t *nodes;
    const routes_t *routes;
    master_t leader;
    int64_t now_ns;
    link_member_t helpers[LINK_SERIES_SITES_MAX]; /* sites that are not due */
    size_t helper_count;
    link_member_t check; /* of one site, if is_due */
    bool awaits_leader;  /* a site near the leader has no rates */
    bool has_news;
} review_t;

static master_t find_leader (const context_t *ctx, const survey_nodes_t *nodes)
{
    for (size_t i = 0; i < nodes->master_count; i++)
        if (record_key_equal (&nodes->masters[i].key, context_node (ctx)))
            return nodes->masters[i];
    return (master_t){.name = "", .site = ""};
}

/*  Returns another worker of the site in each turn, or NULL if it has none. */
static const worker_t *find_worker (const survey_site_t *site, unsigned turn)
{
    return site->count ? site->workers[turn % site->count] : NULL;
}

static bool is_busy (tables_txn_t *txn, const survey_site_t *site)
{
    for (size_t i = 0; i < site->count; i++)
        if (survey_worker_has_work (txn, site->workers[i]))
            return true;
    return false;
}

static void share_own_link (const site_links_t *self, tested_site_t *site, review_t *review)
{
    const tested_site_t *own = &self->leader;
    review->awaits_leader |= !own->uplink && !site->due_ns;
    review->has_news |= site->uplink != own->uplink || site->downlink != own->downlink;
    site->uplink = own->uplink;
    site->downlink = own->downlink;
}

static void add_member (site_links_t *self, const tested_site_t *site, link_member_t member,
                        review_t *review)
{
    link_series_t *series = &self->series;
    const uint64_t uplink = site_map_find (&review->nodes->map, site->name)->uplink;
    (void)snprintf (member.site, sizeof (member.site), "%s", site->name);
    if (uplink && link_watch_is_due (&site->watch, uplink, review->now_ns)) {
        review->check = member;
        review->check.is_due = true;
    }
    if (member.is_due && series->count < LINK_SERIES_SITES_MAX)
        series->members[series->count++] = member;
    else if (!site->failures && review->helper_count < LINK_SERIES_SITES_MAX)
        review->helpers[review->helper_count++] = member;
}

/*  Other sites take part while more of them can show that the leader's link carries more. */
static void add_helpers (site_links_t *self, const review_t *review)
{
    const int64_t now_ns = review->now_ns;
    link_series_t *series = &self->series;
    if (!series->count && (!review->awaits_leader || now_ns < self->leader.due_ns))
        return;
    if (now_ns >= self->leader.due_ns)
        self->width = 0;
    series->uplink = self->width ? self->leader.uplink : 0;
    series->downlink = self->width ? self->leader.downlink : 0;
    if (self->width == LINK_SERIES_SITES_MAX || series->count + review->helper_count <= self->width)
        return;
    for (size_t i = 0; i < review->helper_count && series->count < LINK_SERIES_SITES_MAX; i++)
        series->members[series->count++] = review->helpers[i];
}

static void review_site (site_links_t *self, size_t index, review_t *review)
{
    tested_site_t *site = &self->sites.items[index];
    const survey_site_t *workers = &review->nodes->sites[index];
    const worker_t *worker = find_worker (workers, site->failures);
    const route_t *route = routes_find_to_master (review->routes, site->name, review->leader.name);
    if (!route)
        return;
    const uint64_t trip_us = route->round_trip_us ? route->round_trip_us : route->tests.shortest_us;
    if (strcmp (site->name, review->leader.site) == 0 || (trip_us && trip_us < SITE_NEAR_US)) {
        share_own_link (self, site, review);
        return;
    }
    if (!worker || trip_us > SITE_LINKS_TRIP_MAX_US)
        return;
    self->is_pending |= !site->due_ns && route->tests.failed < 2;
    if (!trip_us)
        return;
    const bool is_time = review->now_ns >= site->due_ns;
    const bool is_first = !site->uplink && !site_map_find (&review->nodes->map, site->name)->uplink;
    site->is_busy = is_time && is_busy (review->txn, workers);
    add_member (self, site,
                (link_member_t){.worker = worker->key,
                                .round_trip_us = trip_us,
                                .is_due = is_time && (is_first || !site->is_busy)},
                review);
}

bool site_links_test (site_links_t *self, context_t *ctx, tables_txn_t *txn,
                      const survey_nodes_t *nodes, const routes_t *routes)
{
    review_t review = {.txn = txn,
                       .nodes = nodes,
                       .routes = routes,
                       .leader = find_leader (ctx, nodes),
                       .now_ns = context_now (ctx)};
    assert (self->sites.count == nodes->site_count);
    if (self->series.step != SERIES_IDLE)
        return false;
    self->is_pending = false;
    if (nodes->site_count < 2)
        return false;
    for (size_t i = 0; i < nodes->site_count; i++)
        review_site (self, i, &review);
    add_helpers (self, &review);
    self->is_pending |= review.awaits_leader && self->series.count;
    self->is_check = !self->series.count && review.check.is_due;
    if (self->is_check)
        self->series.members[self->series.count++] = review.check;
    if (self->series.count)
        link_series_start (&self->series, ctx);
    return review.has_news;
}

/*  ---- results --------------------------------------------------------------------------------- */

static void take_result (tested_site_t *site, const link_member_t *member, int64_t now_ns)
{
    int64_t pause_ms = site->is_busy ? SITE_LINKS_RETRY_MS : SITE_LINKS_PERIOD_MS;
    if (member->has_failed) {
        pause_ms = (int64_t)SITE_LINKS_RETRY_MS
                   << (site->failures < DOUBLINGS_MAX ? site->failures : DOUBLINGS_MAX);
        site->failures++;
    } else {
        site->uplink = member->uplink;
        site->downlink = member->downlink;
        site->failures = 0;
        site->watch = (link_watch_t){.rate = 0};
    }
    site->due_ns = now_ns + MS_TO_NS (pause_ms);
}

static void end_series (site_links_t *self, int64_t now_ns)
{
    link_series_t *series = &self->series;
    size_t width = 0;
    for (const link_member_t *member = series->members; member < series->members + series->count;
         member++) {
        width += member->downlink > 0;
        tested_site_t *site = member->is_due ? find_site (self, member->site) : NULL;
        if (site)
            take_result (site, member, now_ns);
    }
    if (!self->width)
        self->leader.due_ns = now_ns + MS_TO_NS (width ? SITE_LINKS_PERIOD_MS : SITE_LINKS_RETRY_MS);
    if (width) {
        self->leader.uplink = series->uplink;
        self->leader.downlink = series->downlink;
    }
    self->width = width > self->width ? width : self->width;
}

/*  One site says nothing about the leader's link. */
static void end_check (site_links_t *self, const survey_nodes_t *nodes, routes_t *routes,
                       int64_t now_ns)
{
    const link_member_t *member = &self->series.members[0];
    const uint64_t before = site_map_find (&nodes->map, member->site)->uplink;
    tested_site_t *site = find_site (self, member->site);
    if (!site)
        return;
    const uint64_t found = member->has_failed ? 0 : member->uplink;
    const uint64_t uplink = link_watch_end_check (&site->watch, before, found, now_ns);
    if (uplink == before)
        return;
    site->uplink = uplink;
    site->downlink = member->downlink;
    site->due_ns = now_ns + MS_TO_NS (SITE_LINKS_RETRY_MS);
    if (uplink < before)
        routes_limit_rates (routes, nodes, site->name, uplink);
}

bool site_links_take_reply (site_links_t *self, context_t *ctx, const message_t *reply,
                            const survey_nodes_t *nodes, routes_t *routes)
{
    if (!link_series_take_reply (&self->series, ctx, reply))
        return false;
    if (self->series.step != SERIES_IDLE)
        return true;
    if (self->is_check)
        end_check (self, nodes, routes, context_now (ctx));
    else
        end_series (self, context_now (ctx));
    link_series_clear (&self->series);
    return true;
}

static bool differs (uint64_t stored, uint64_t found)
{
    return (stored > found ? stored - found : found - stored) > stored / 10;
}

void site_links_compare (const site_links_t *self, const survey_nodes_t *nodes, arena_t *arena,
                         measure_sites_t *out)
{
    site_t *links = arena_alloc (arena, CHANGES_MAX * sizeof (*links));
    size_t count = 0;
    for (size_t i = 0; links && i < nodes->map.site_count && count < CHANGES_MAX; i++) {
        const site_t *row = &nodes->map.sites[i];
        if (row->uplink && !survey_nodes_find_site (nodes, row->name))
            links[count++] = (site_t){.name = row->name};
    }
    for (size_t i = 0; links && i < self->sites.count && count < CHANGES_MAX; i++) {
        const tested_site_t *site = &self->sites.items[i];
        const site_t *row = site_map_find (&nodes->map, site->name);
        if (site->uplink &&
            (differs (row->uplink, site->uplink) || differs (row->downlink, site->downlink)))
            links[count++] =
                (site_t){.name = site->name, .uplink = site->uplink, .downlink = site->downlink};
    }
    out->links.items = links;
    out->links.count = count;
}

void site_links_clear (site_links_t *self)
{
    link_series_clear (&self->series);
    array_free (&self->sites);
    *self = (site_links_t){.width = 0};
}
