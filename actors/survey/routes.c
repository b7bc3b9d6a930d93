/*  routes - what the leader has found out about the way from a site to a site or to a master */
#include "actors/survey/routes.h"

#include <stdio.h>

enum {
    ROUTES_MAX = 32768,
    FAILED_MAX = 3, /* series of tests, before a direct path is forgotten */
    NOISE_US = 500, /* of a round trip; or a tenth of it */
    TRIPS_MAX = 96  /* of a site, as in its record */
};

/*  ---- the list ------------------------------------------------------------------------------- */

static int compare_route (const route_t *route, const char *from, bool to_master, const char *to)
{
    int order = strcmp (route->from, from);
    order = order ? order : route->to_master - to_master;
    return order ? order : strcmp (route->to, to);
}

/*  Returns whether the route exists. *ret_index is where it is, or where it belongs. */
static bool search (const routes_t *self, const char *from, bool to_master, const char *to,
                    size_t *ret_index)
{
    size_t first = 0, end = self->list.count;
    while (first < end) {
        size_t middle = first + (end - first) / 2;
        if (compare_route (&self->list.items[middle], from, to_master, to) < 0)
            first = middle + 1;
        else
            end = middle;
    }
    *ret_index = first;
    return first < self->list.count &&
           compare_route (&self->list.items[first], from, to_master, to) == 0;
}

static route_t *upsert (routes_t *self, const char *from, bool to_master, const char *to)
{
    size_t i = 0;
    if (search (self, from, to_master, to, &i))
        return &self->list.items[i];
    if (self->list.count >= ROUTES_MAX)
        return NULL;
    route_t *route = array_insert (&self->list, i);
    snprintf (route->from, sizeof (route->from), "%s", from);
    snprintf (route->to, sizeof (route->to), "%s", to);
    route->to_master = to_master;
    return route;
}

route_t *routes_upsert (routes_t *self, const char *from, const char *to)
{
    return upsert (self, from, false, to);
}

const route_t *routes_find_to_master (const routes_t *self, const char *site, const char *master)
{
    size_t i = 0;
    return search (self, site, true, master, &i) ? &self->list.items[i] : NULL;
}

void routes_limit_rates (routes_t *self, const survey_nodes_t *nodes, const char *site,
                         uint64_t bytes_per_s)
{
    for (size_t i = 0; i < self->list.count; i++) {
        route_t *route = &self->list.items[i];
        if (route->to_master || strcmp (route->from, site) != 0 || strcmp (route->to, site) == 0)
            continue;
        const site_path_t *row = site_map_find_path (&nodes->map, site, route->to);
        if (route->bytes_per_s > bytes_per_s || (row && row->bytes_per_s > bytes_per_s))
            route->bytes_per_s = bytes_per_s;
    }
}

void routes_clear (routes_t *self)
{
    array_free (&self->list);
    self->knows_uses = false;
}

/*  ---- which routes there are ------------------------------------------------------------------ */

static bool has_ends (const survey_nodes_t *nodes, const char *from, bool to_master, const char *to)
{
    return survey_nodes_find_site (nodes, from) &&
           (to_master ? survey_nodes_find_master (nodes, to) != NULL
                      : survey_nodes_find_site (nodes, to) != NULL);
}

/*  Returns how many there are. Of equal sites, the first by name wins. */
static size_t find_large_sites (const survey_nodes_t *nodes,
                                const survey_site_t *large[ROUTES_LARGE_SITES + 1])
{
    size_t count = 0;
    for (size_t i = 0; i < nodes->site_count; i++) {
        size_t at = count;
        for (; at > 0 && large[at - 1]->count < nodes->sites[i].count; at--)
            large[at] = large[at - 1];
        large[at] = &nodes->sites[i];
        count += count < ROUTES_LARGE_SITES;
    }
    return count;
}

void routes_follow (routes_t *self, const survey_nodes_t *nodes)
{
    const survey_site_t *large[ROUTES_LARGE_SITES + 1];
    size_t kept = 0, count = find_large_sites (nodes, large);
    for (size_t i = 0; i < self->list.count; i++) {
        const route_t *route = &self->list.items[i];
        if (has_ends (nodes, route->from, route->to_master, route->to))
            self->list.items[kept++] = *route;
    }
    self->list.count = kept;
    for (size_t i = 0; i < count; i++)
        for (size_t k = 0; k < count; k++)
            upsert (self, large[i]->name, false, large[k]->name);
    for (size_t i = 0; i < nodes->site_count; i++) {
        upsert (self, nodes->sites[i].name, false, nodes->sites[i].name);
        for (size_t k = 0; k < nodes->master_count; k++)
            upsert (self, nodes->sites[i].name, true, nodes->masters[k].name);
    }
    for (size_t i = 0; i < nodes->map.path_count; i++) {
        const site_path_t *path = &nodes->map.paths[i];
        if (has_ends (nodes, path->from, false, path->to))
            upsert (self, path->from, false, path->to);
    }
}

/*  ---- what the ledger lacks ------------------------------------------------------------------- */

static uint64_t distance (uint64_t a, uint64_t b)
{
    return a > b ? a - b : b - a;
}

/*  Returns the round trip that the ledger should have. found: 0 if there is no new one. */
static uint64_t settle_round_trip (uint64_t stored, uint64_t found)
{
    uint64_t change = distance (stored, found);
    return found && (!stored || (change > NOISE_US && change > stored / 10)) ? found : stored;
}

static uint64_t settle_rate (uint64_t stored, uint64_t found)
{
    return found && distance (stored, found) > stored / 10 ? found : stored;
}

static void merge_use (const route_t *route, site_path_t *path)
{
    const route_use_t *use = &route->use;
    path->tunnels = use->tunnels;
    path->via = use->via;
    if (use->kind == PATH_NONE)
        return;
    /*  The round trip of a busy connection includes its queue, so only a shorter one counts. */
    if (!route->round_trip_us && (use->kind != path->kind || !path->round_trip_us ||
                                  use->round_trip_us < path->round_trip_us))
        path->round_trip_us = settle_round_trip (path->round_trip_us, use->round_trip_us);
    path->kind = use->kind;
}

static site_path_t merge_route (const routes_t *self, const route_t *route, const site_path_t *row)
{
    site_path_t path = row ? *row : (site_path_t){.from = route->from, .to = route->to, .via = ""};
    path.round_trip_us = settle_round_trip (path.round_trip_us, route->round_trip_us);
    if (!self->holds_rates || !path.bytes_per_s)
        path.bytes_per_s = settle_rate (path.bytes_per_s, route->bytes_per_s);
    if (route->round_trip_us && path.kind == PATH_NONE)
        path.kind = PATH_DIRECT;
    if (route->tests.failed >= FAILED_MAX && route->use.kind == PATH_NONE &&
        path.kind == PATH_DIRECT) {
        path.kind = PATH_NONE;
        path.round_trip_us = 0;
    }
    if (self->knows_uses)
        merge_use (route, &path);
    return path;
}

static void compare_paths (const routes_t *self, const survey_nodes_t *nodes, measure_sites_t *out)
{
    size_t rows = nodes->map.path_count;
    for (size_t i = 0; i < nodes->map.path_count && out->paths.count < ROUTES_CHANGES_MAX; i++) {
        const site_path_t *row = &nodes->map.paths[i];
        if (!has_ends (nodes, row->from, false, row->to))
            out->paths.items[out->paths.count++] = (site_path_t){.from = row->from, .to = row->to};
    }
    for (size_t i = 0; i < self->list.count && out->paths.count < ROUTES_CHANGES_MAX; i++) {
        const route_t *route = &self->list.items[i];
        if (route->to_master)
            continue;
        const site_path_t *row = site_map_find_path (&nodes->map, route->from, route->to);
        site_path_t path = merge_route (self, route, row);
        if (row ? record_equal (&site_path_record, row, &path)
                : site_path_is_empty (&path) || rows >= SITE_PATHS_MAX)
            continue;
        rows += !row;
        out->paths.items[out->paths.count++] = path;
    }
}

static master_trip_t find_stored_trip (const site_t *row, const char *master)
{
    for (size_t i = 0; i < row->trips.count; i++)
        if (strcmp (row->trips.items[i].master, master) == 0)
            return row->trips.items[i];
    return (master_trip_t){.master = master};
}

static void compare_trips (const routes_t *self, const survey_nodes_t *nodes, const char *name,
                           arena_t *arena, measure_sites_t *out)
{
    const site_t *row = site_map_find (&nodes->map, name);
    master_trip_t trips[TRIPS_MAX];
    size_t count = 0, at = 0;
    bool changed = false;
    for (size_t i = 0; i < nodes->master_count && count < TRIPS_MAX; i++) {
        const char *master = nodes->masters[i].name;
        const master_trip_t stored = find_stored_trip (row, master);
        uint64_t found =
            search (self, name, true, master, &at) ? self->list.items[at].round_trip_us : 0;
        trips[count] = (master_trip_t){master, settle_round_trip (stored.round_trip_us, found),
                                       nodes->masters[i].site};
        if (trips[count].round_trip_us)
            changed |= !record_equal (&master_trip_record, &trips[count++], &stored);
    }
    if (!changed && count == row->trips.count)
        return;
    master_trip_t *copy = count ? arena_copy (arena, trips, count * sizeof (*trips)) : NULL;
    out->sites.items[out->sites.count++] =
        (site_t){.name = name, .trips = {copy, copy ? count : 0}};
}

measure_sites_t routes_compare (const routes_t *self, const survey_nodes_t *nodes, arena_t *arena)
{
    /*  A site may name 96 masters, and a command has at most 1 MiB. */
    enum { SITES_MAX = 64 };
    measure_sites_t out = {.sites.items = arena_alloc (arena, SITES_MAX * sizeof (site_t)),
                           .paths.items =
                               arena_alloc (arena, ROUTES_CHANGES_MAX * sizeof (site_path_t))};
    if (!out.sites.items || !out.paths.items)
        return out;
    for (size_t i = 0; i < nodes->map.site_count && out.sites.count < SITES_MAX; i++) {
        const site_t *row = &nodes->map.sites[i];
        if (row->trips.count && !survey_nodes_find_site (nodes, row->name))
            out.sites.items[out.sites.count++] = (site_t){.name = row->name};
    }
    for (size_t i = 0; i < nodes->site_count && out.sites.count < SITES_MAX; i++)
        compare_trips (self, nodes, nodes->sites[i].name, arena, &out);
    compare_paths (self, nodes, &out);
    return out;
}
