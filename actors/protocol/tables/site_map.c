/*  site_map - looks up prices and paths by the names of sites */
#include "actors/protocol/tables/site_map.h"

#include <stdlib.h>

int site_map_read (site_map_t *self, tables_txn_t *txn, arena_t *arena, nexus_error_t *error)
{
    void *sites = NULL, *paths = NULL;
    size_t site_count = 0, path_count = 0;
    if (ledger_list (txn, LEDGER_SITES, NULL, NULL, 0, arena, &sites, &site_count, error) ||
        ledger_list (txn, LEDGER_SITE_PATHS, NULL, NULL, 0, arena, &paths, &path_count, error))
        return -1;
    *self = (site_map_t){sites, site_count, paths, path_count};
    return 0;
}

static int compare_site (const void *name, const void *site)
{
    return strcmp (name, ((const site_t *)site)->name);
}

const site_t *site_map_find (const site_map_t *self, const char *name)
{
    static const site_t unknown = {.name = ""};
    const site_t *site = self->site_count ? bsearch (name, self->sites, self->site_count,
                                                     sizeof (*self->sites), compare_site)
                                          : NULL;
    return site ? site : &unknown;
}

static int compare_path (const void *wanted, const void *row)
{
    const site_path_t *a = wanted, *b = row;
    int order = strcmp (a->from, b->from);
    return order ? order : strcmp (a->to, b->to);
}

const site_path_t *site_map_find_path (const site_map_t *self, const char *from, const char *to)
{
    const site_path_t wanted = {.from = from, .to = to};
    return self->path_count
               ? bsearch (&wanted, self->paths, self->path_count, sizeof (wanted), compare_path)
               : NULL;
}

static void estimate (const site_t *from, const site_t *to, site_path_t *path)
{
    for (size_t i = 0; i < from->trips.count; i++)
        for (size_t k = 0; k < to->trips.count; k++) {
            const master_trip_t *a = &from->trips.items[i], *b = &to->trips.items[k];
            uint64_t sum = a->round_trip_us + b->round_trip_us;
            if (strcmp (a->master, b->master) != 0 ||
                (path->estimated && sum >= path->round_trip_us))
                continue;
            path->round_trip_us = sum;
            path->estimated = true;
            path->via = path->tunnels ? path->via : a->master;
        }
}

/*  A site that has only masters is as far from another site as the nearest of them. */
static void reach_masters (const site_t *from, const char *to, site_path_t *path)
{
    for (size_t i = 0; i < from->trips.count; i++) {
        const master_trip_t *trip = &from->trips.items[i];
        if (trip->site && strcmp (trip->site, to) == 0 &&
            (!path->round_trip_us || trip->round_trip_us < path->round_trip_us))
            path->round_trip_us = trip->round_trip_us;
    }
}

site_path_t site_map_path (const site_map_t *self, const char *from, const char *to)
{
    const site_path_t *row = site_map_find_path (self, from, to);
    const site_path_t *back = site_map_find_path (self, to, from);
    site_path_t path = row ? *row : (site_path_t){.from = from, .to = to, .via = ""};
    if (back && back->round_trip_us &&
        (!path.round_trip_us || back->round_trip_us < path.round_trip_us))
        path.round_trip_us = back->round_trip_us;
    if (back && path.kind == PATH_NONE)
        path.kind = back->kind;
    if (path.round_trip_us || strcmp (from, to) == 0)
        return path;
    const site_t *a = site_map_find (self, from), *b = site_map_find (self, to);
    if (!a->trips.count)
        reach_masters (b, from, &path);
    else if (!b->trips.count)
        reach_masters (a, to, &path);
    else
        estimate (a, b, &path);
    return path;
}

site_link_t site_map_link (const site_map_t *self, const char *name)
{
    const site_t *site = site_map_find (self, name);
    uint64_t uplink = site->uplink;
    size_t first = 0;
    for (size_t end = self->path_count; first < end;) {
        const size_t middle = first + (end - first) / 2;
        if (strcmp (self->paths[middle].from, name) < 0)
            first = middle + 1;
        else
            end = middle;
    }
    for (size_t i = first; i < self->path_count && strcmp (self->paths[i].from, name) == 0; i++)
        if (self->paths[i].bytes_per_s > uplink && strcmp (self->paths[i].to, name) != 0)
            uplink = self->paths[i].bytes_per_s;
    const uint64_t downlink = uplink && site->downlink > uplink ? site->downlink : uplink;
    return (site_link_t){uplink, downlink, site->uplink > 0};
}

const master_trip_t *site_map_nearest_master (const site_map_t *self, const char *name)
{
    static const master_trip_t unknown = {.master = ""};
    const site_t *site = site_map_find (self, name);
    const master_trip_t *nearest = &unknown;
    for (size_t i = 0; i < site->trips.count; i++)
        if (i == 0 || site->trips.items[i].round_trip_us < nearest->round_trip_us)
            nearest = &site->trips.items[i];
    return nearest;
}
