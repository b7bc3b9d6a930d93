#include "actors/paths/path_table.h"

enum { PATHS_MAX = 8192 }; /* as in a path_list */

path_list_t path_table_list (const directory_t *directory, detours_t *detours,
                             const group_view_t *view, int64_t now_ns, arena_t *arena)
{
    size_t count = view ? view->hosts.count : directory->peers.count;
    path_list_t list = {.paths.items = arena_alloc (arena, (count + 1) * sizeof (path_t))};
    for (size_t i = 0; i < count && list.paths.count < PATHS_MAX; i++) {
        const directory_peer_t *peer = view ? directory_find (directory, &view->hosts.items[i].node)
                                            : directory->peers.items[i].value;
        if (!peer || !peer->users.count || arena->failed)
            continue;
        directory_detour_t detour = detours_describe (detours, &peer->key);
        directory_describe (peer, &detour, now_ns, arena, &list.paths.items[list.paths.count]);
        list.paths.count += !arena->failed;
    }
    return list;
}

static const char *label (const path_t *path, buffer_t *labels)
{
    buffer_clear (labels);
    metrics_label (labels, "peer", path->name);
    metrics_label (labels, "kind", record_choice_name (&path_kind_choices, path->kind));
    return labels->failed ? "" : (const char *)labels->data;
}

static void set_metrics (metrics_t *metrics, const path_t *path, const char *labels)
{
    metric_set (metrics_gauge (metrics, "nexus_path_flows",
                               "Connections of this worker and its ranks to a peer.", labels),
                (double)path->flows);
    metric_set (metrics_gauge (metrics, "nexus_path_round_trip_seconds",
                               "The round trip to a peer.", labels),
                (double)path->round_trip_us / 1e6);
    metric_set (metrics_gauge (metrics, "nexus_path_bytes_per_second",
                               "What the path to a peer has carried lately.", labels),
                (double)path->bytes_per_s);
}

/*  Finds a peer in a list that is ordered by key. *at only moves forward. */
static const path_t *find (const path_list_t *list, size_t *at, const record_key_t *node)
{
    while (*at < list->paths.count && record_key_compare (&list->paths.items[*at].node, node) < 0)
        ++*at;
    return *at < list->paths.count && record_key_equal (&list->paths.items[*at].node, node)
               ? &list->paths.items[*at]
               : NULL;
}

static bool has_same_jobs (const path_t *a, const path_t *b)
{
    bool same = a->jobs.count == b->jobs.count;
    for (size_t i = 0; same && i < a->jobs.count; i++)
        same = strcmp (a->jobs.items[i], b->jobs.items[i]) == 0;
    return same;
}

void path_table_update (path_table_t *self, context_t *ctx, const directory_t *directory,
                        detours_t *detours)
{
    path_table_t next;
    arena_init (&next.arena, 0, NULL, 0);
    next.paths = path_table_list (directory, detours, NULL, context_now (ctx), &next.arena);
    buffer_t labels = {0};
    size_t missed = 0;
    bool changed = false;
    for (size_t i = 0, at = 0; i < self->paths.paths.count; i++) {
        const path_t *old = &self->paths.paths.items[i], *now = find (&next.paths, &at, &old->node);
        bool same = now && now->kind == old->kind && strcmp (now->name, old->name) == 0;
        if (!same)
            metrics_forget (context_metrics (ctx), label (old, &labels));
        if (old->kind != PATH_NONE)
            continue;
        missed++;
        changed |= !same || now->down_ms < old->down_ms ||
                   strcmp (now->failures, old->failures) != 0 || !has_same_jobs (now, old);
    }
    ARRAY (path_t) missing = {0};
    for (size_t i = 0; i < next.paths.paths.count; i++) {
        const path_t *path = &next.paths.paths.items[i];
        set_metrics (context_metrics (ctx), path, label (path, &labels));
        if (path->kind == PATH_NONE)
            *array_add (&missing) = *path;
    }
    address_t agent = address_local ("agent", 0);
    if (changed || missing.count != missed)
        context_send (ctx, &agent, &path_list_record,
                      &(path_list_t){.paths = {missing.items, missing.count}});
    array_free (&missing);
    buffer_free (&labels);
    path_table_clear (self);
    *self = next;
}

void path_table_clear (path_table_t *self)
{
    arena_reset (&self->arena);
    self->paths.paths.count = 0;
}
