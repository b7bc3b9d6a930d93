/*  site_metrics - shows the map of sites as gauges */
#include "actors/survey/site_metrics.h"

/*  The texts are valid until the buffer changes. No other metric has just these labels, so
    metrics_forget removes only ours. */
static const char *label_site (buffer_t *labels, const site_t *site)
{
    labels->size = 0;
    metrics_label (labels, "name", site->name);
    return (const char *)labels->data;
}

static const char *label_path (buffer_t *labels, const site_path_t *path)
{
    labels->size = 0;
    metrics_label (labels, "source", path->from);
    metrics_label (labels, "target", path->to);
    return (const char *)labels->data;
}

static void set (metrics_t *metrics, const char *name, const char *help, const char *labels,
                 double value)
{
    metric_set (metrics_gauge (metrics, name, help, labels), value);
}

static void show_site (metrics_t *metrics, const site_map_t *map, const site_t *site,
                       const char *labels)
{
    set (metrics, "nexus_site_price_hour", "Price of one worker for an hour.", labels,
         site->price_hour);
    set (metrics, "nexus_site_price_gb", "Price of 10^9 bytes that leave the site.", labels,
         site->price_gb);
    set (metrics, "nexus_site_master_round_trip_seconds",
         "Round trip to the nearest master; 0: unknown.", labels,
         (double)site_map_nearest_master (map, site->name)->round_trip_us / 1e6);
}

static void show_path (metrics_t *metrics, const site_path_t *path, const char *labels)
{
    set (metrics, "nexus_site_round_trip_seconds", "Round trip between two sites; 0: unknown.",
         labels, (double)path->round_trip_us / 1e6);
    set (metrics, "nexus_site_bytes_per_second",
         "Rate that transfers between two sites have reached; 0: unknown.", labels,
         (double)path->bytes_per_s);
    set (metrics, "nexus_site_tunnels", "Pairs of workers that use a tunnel between two sites.",
         labels, (double)path->tunnels);
}

static size_t count_shown (size_t count)
{
    return count < SITE_METRICS_MAX ? count : SITE_METRICS_MAX;
}

void site_metrics_update (metrics_t *metrics, const site_map_t *before, const site_map_t *map)
{
    const site_map_t shown = {map->sites, count_shown (map->site_count), map->paths,
                              count_shown (map->path_count)};
    buffer_t labels = {0};
    for (size_t i = 0; i < count_shown (before->site_count); i++)
        if (!*site_map_find (&shown, before->sites[i].name)->name)
            metrics_forget (metrics, label_site (&labels, &before->sites[i]));
    for (size_t i = 0; i < count_shown (before->path_count); i++)
        if (!site_map_find_path (&shown, before->paths[i].from, before->paths[i].to))
            metrics_forget (metrics, label_path (&labels, &before->paths[i]));
    for (size_t i = 0; i < shown.site_count; i++)
        show_site (metrics, map, &map->sites[i], label_site (&labels, &map->sites[i]));
    for (size_t i = 0; i < shown.path_count; i++)
        show_path (metrics, &map->paths[i], label_path (&labels, &map->paths[i]));
    buffer_free (&labels);
}
