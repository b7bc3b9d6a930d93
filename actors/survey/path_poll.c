/*  path_poll - asks the workers with work how they reach other workers */
#include "actors/survey/path_poll.h"

enum { ANSWER_MS = 4000 };

static void finish (routes_t *routes)
{
    for (size_t i = 0; i < routes->list.count; i++) {
        route_t *route = &routes->list.items[i];
        route->use = route->next_use;
        route->next_use = (route_use_t){.kind = PATH_NONE};
    }
    routes->knows_uses = true;
}

bool path_poll_start (path_poll_t *self, context_t *ctx, tables_txn_t *txn,
                      const survey_nodes_t *nodes, routes_t *routes)
{
    if (self->open.count || context_now (ctx) < self->due_ns)
        return false;
    self->due_ns = context_now (ctx) + MS_TO_NS (PATH_POLL_PERIOD_MS);
    for (size_t i = 0; i < nodes->worker_count && self->open.count < PATH_POLL_WORKERS_MAX; i++) {
        const worker_t *worker = &nodes->workers[i];
        address_t to = address_remote (&worker->key, "paths", 0);
        if (worker_is_silent (worker) || !survey_worker_has_work (txn, worker))
            continue;
        uint64_t request =
            context_request (ctx, &to, &paths_get_record, &(paths_get_t){""}, ANSWER_MS);
        *array_add (&self->open) = (path_question_t){request, worker->key};
    }
    if (!self->open.count)
        finish (routes);
    return true;
}

static void add_path (route_use_t *use, const path_t *path)
{
    bool tunnel = path->kind == PATH_WORKER || path->kind == PATH_MASTER;
    use->tunnels += tunnel;
    /*  The first name in the alphabet, so that the order of the answers changes nothing. */
    if (tunnel && strlen (path->via) < sizeof (use->via) &&
        (path->kind > use->kind || (path->kind == use->kind && strcmp (path->via, use->via) < 0)))
        memcpy (use->via, path->via, strlen (path->via) + 1);
    if (path->kind > use->kind)
        use->kind = path->kind;
    if (path->round_trip_us && (!use->round_trip_us || path->round_trip_us < use->round_trip_us))
        use->round_trip_us = path->round_trip_us;
}

static void add_paths (const worker_t *from, const path_list_t *list, const survey_nodes_t *nodes,
                       routes_t *routes)
{
    for (size_t i = 0; i < list->paths.count; i++) {
        const path_t *path = &list->paths.items[i];
        const worker_t *to = survey_nodes_find_worker (nodes, &path->node);
        if (!to || to == from || path->kind == PATH_NONE || !*from->site || !*to->site)
            continue;
        route_t *route = routes_upsert (routes, from->site, to->site);
        if (route)
            add_path (&route->next_use, path);
    }
}

bool path_poll_take_reply (path_poll_t *self, const message_t *reply, const survey_nodes_t *nodes,
                           routes_t *routes)
{
    const path_list_t *list = message_body (reply, path_list);
    size_t i = 0;
    while (i < self->open.count && self->open.items[i].request != reply->correlation)
        i++;
    if (i == self->open.count)
        return false;
    const worker_t *from = survey_nodes_find_worker (nodes, &self->open.items[i].worker);
    if (from && list)
        add_paths (from, list, nodes, routes);
    array_remove_unordered (&self->open, i);
    if (!self->open.count)
        finish (routes);
    return true;
}

void path_poll_clear (path_poll_t *self)
{
    array_free (&self->open);
    self->due_ns = 0;
}
