#include "transport/paths/detour_private.h"

#include "transport/connect/proxy.h"
#include "transport/descriptors.h"
#include "transport/pace/pacer.h"

#include <errno.h>
#include <stdio.h>
#include <sys/socket.h>

enum {
    AVOID_MS = 600000,
    ROUTES_MAX = 4096,
    FLOWS_MAX = TUNNEL_FLOWS_PER_NODE_MAX / 2,
    PROXY_FLOWS_MAX = 32,   /* small proxies serve 100 connections, and a WebSocket needs TLS */
    GREETING_BYTES = 64,    /* all that a lane with another key sends */
    HANDSHAKE_BYTES = 1024, /* a connection that has carried more has worked */
    SILENT_MS = 7000 /* links send something more often, and dial again after 10 s without it */
};

/*  ---- masters ------------------------------------------------------------------ */

const detour_master_t *detour_find_master (const detours_t *self, const record_key_t *key)
{
    for (size_t i = 0; i < self->masters.count; i++)
        if (record_key_equal (&self->masters.items[i].key, key))
            return &self->masters.items[i];
    return NULL;
}

const record_key_t *detours_next_master (detours_t *self)
{
    for (size_t i = 0; i < self->masters.count; i++) {
        self->master_next = (self->master_next + 1) % self->masters.count;
        if (self->masters.items[self->master_next].up)
            return &self->masters.items[self->master_next].key;
    }
    return NULL;
}

static void connect_master (detours_t *self, leg_t *leg, const record_key_t *key)
{
    const detour_master_t *master = detour_find_master (self, key);
    for (size_t i = 0; master && i < master->door_count; i++)
        leg_connect (leg, &self->poll,
                     &(connect_open_t){.host = master->doors[i].host,
                                       .port = master->doors[i].port,
                                       .way = master->websocket ? CONNECT_WEBSOCKET : CONNECT_TCP,
                                       .small_segments = true,
                                       .direct = master->direct});
}

void detour_connect_host (detours_t *self, leg_t *leg, const record_strings_t *doors,
                          const record_key_t *master)
{
    for (int pass = 0; pass < 2 && !leg->sockets.count; pass++) {
        if (doors->count)
            leg_connect_all (leg, &self->poll, doors);
        else
            connect_master (self, leg, master);
        *leg->door.address = 0;
    }
    if (!leg->sockets.count && !doors->count)
        snprintf (leg->failures, sizeof leg->failures,
                  "the address of its API is not known: set api in the list of masters");
}

static bool is_behind_proxy (const detour_master_t *master)
{
    return master->up && master->door_count &&
           (master->websocket ||
            (!master->direct && proxy_applies (master->doors[0].host, master->doors[0].port)));
}

size_t detours_flow_budget (const detours_t *self)
{
    size_t max = FLOWS_MAX;
    for (size_t i = 0; i < self->masters.count; i++)
        if (is_behind_proxy (&self->masters.items[i]))
            max = PROXY_FLOWS_MAX;
    return descriptors_share (max, 16); /* one in each direction take up to nine descriptors */
}

/*  ---- routes ------------------------------------------------------------------- */

static bool is_tunnel (const detour_route_t *route)
{
    return !route->caller || route->way.kind >= PATH_BACK;
}

bool routes_have_room (const detours_t *self, bool tunnel)
{
    size_t routes = 0, tunnels = 0;
    for (size_t i = 0; i < self->routes.count; i++) {
        const detour_route_t *route = self->routes.items[i];
        routes += !route->flow;
        tunnels += !route->flow && is_tunnel (route);
    }
    return routes < ROUTES_MAX && (!tunnel || tunnels < TUNNELS_PER_NODE_MAX);
}

bool routes_have_room_for_flow (const detours_t *self, bool caller)
{
    size_t flows = caller ? self->flow_searches : self->flow_answers;
    for (size_t i = 0; i < self->routes.count; i++)
        flows += self->routes.items[i]->flow && self->routes.items[i]->caller == caller;
    return flows < detours_flow_budget (self) && descriptors_have_spare ();
}

int route_open (detours_t *self, const detour_route_t *model, leg_t *leg, int link_fd,
                nexus_error_t *error)
{
    if (!model->flow && !routes_have_room (self, is_tunnel (model))) {
        leg_close (leg, &self->poll);
        leg_poll_close (&self->poll, &link_fd);
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "a worker can have only %d tunnels, and %d detours in all",
                                TUNNELS_PER_NODE_MAX, ROUTES_MAX);
    }
    int fd = leg->fd;
    leg->fd = -1;
    leg_poll_forget (&self->poll, fd);
    if (link_fd != -1)
        leg_poll_forget (&self->poll, link_fd);
    detour_route_t *route = memory_new (sizeof *route);
    *route = *model;
    route->door = leg->door;
    route->heard_ns = context_now (self->ctx);
    route->bridge = link_fd == -1
                        ? bridge_inward (self->bridges, fd, &leg->origin, self->lane_port, route)
                        : bridge_join (self->bridges, fd, link_fd, route);
    if (!route->bridge) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "cannot open a socket: %s", strerror (errno));
        free (route);
        return -1;
    }
    pacer_watch (self->ctx, leg->origin.wire, &route->peer, PACE_TUNNEL);
    *array_add (&self->routes) = route;
    return 0;
}

void route_close (detours_t *self, size_t i)
{
    bridge_close (&self->routes.items[i]->bridge);
    free (self->routes.items[i]);
    array_remove_unordered (&self->routes, i);
}

static void remember_failure (detours_t *self, const detour_route_t *route, const char *reason)
{
    detour_peer_t *peer = key_table_find (&self->peers, &route->peer);
    const directory_peer_t *entry = directory_find (self->directory, &route->peer);
    if (!peer || !entry)
        return;
    const detour_way_t *way = &route->way;
    char *failures = peer->failures[way->kind];
    *failures = 0;
    directory_add_failure (failures, DETOUR_TEXT_SIZE, "%s: %s", way->via, reason);
    peer->proven.kind = PATH_NONE;
    if (!record_key_is_zero (&way->host)) {
        peer->avoided = way->host;
        peer->avoided_until_ns = context_now (self->ctx) + MS_TO_NS (AVOID_MS);
    }
    log_info (context_log (self->ctx), "a detour has ended", LOG_TEXT ("peer", entry->name),
              LOG_TEXT ("via", way->via), LOG_TEXT ("reason", reason));
}

static bool has_ended (int fd)
{
    char byte;
    ssize_t size = recv (fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT);
    return size == 0 || (size == -1 && errno != EAGAIN);
}

void route_ended (void *owner, bridge_t *bridge)
{
    detours_t *self = owner;
    detour_route_t *route = bridge_data (bridge);
    detour_peer_t *peer = key_table_find (&self->peers, &route->peer);
    uint64_t received = bridge_bytes (bridge, 0);
    bool failed = route->caller && !route->flow && peer && has_ended (bridge_socket (bridge, 0));
    if (failed && route->way.kind < PATH_BACK && received <= GREETING_BYTES) {
        /*  Only the link knows the keys. Homes share private ranges, so this is common. */
        peer->wrong_ns[route->way.kind == PATH_PROXY][route->way.endpoint] =
            context_now (self->ctx);
        remember_failure (self, route, "the node there has another key");
    } else if (failed && received > HANDSHAKE_BYTES)
        remember_failure (self, route, "the connection was closed");
    for (size_t i = 0; i < self->routes.count; i++)
        if (self->routes.items[i] == route)
            array_remove_unordered (&self->routes, i);
    free (route);
}

void routes_check (detours_t *self)
{
    int64_t now = context_now (self->ctx);
    for (size_t i = 0; i < self->routes.count; i++) {
        detour_route_t *route = self->routes.items[i];
        uint64_t received = bridge_bytes (route->bridge, 0);
        if (route->flow)
            continue;
        if (received != route->received)
            route->heard_ns = now;
        route->received = received;
        if (route->caller && route->heard_ns && now - route->heard_ns >= MS_TO_NS (SILENT_MS)) {
            route->heard_ns = 0;
            remember_failure (self, route, "nothing arrives any more");
        }
    }
}

const detour_route_t *route_find_worst (const detours_t *self, const record_key_t *peer)
{
    const detour_route_t *worst = NULL;
    for (size_t i = 0; i < self->routes.count; i++) {
        const detour_route_t *route = self->routes.items[i];
        if (route->caller && !route->flow && record_key_equal (&route->peer, peer) &&
            (!worst || route->way.kind > worst->way.kind))
            worst = route;
    }
    return worst;
}

const detour_route_t *route_find_leading (const detours_t *self, const record_key_t *peer,
                                          bool caller)
{
    const detour_route_t *leading = NULL;
    for (size_t i = 0; i < self->routes.count; i++) {
        const detour_route_t *route = self->routes.items[i];
        if (route->caller == caller && !route->flow && record_key_equal (&route->peer, peer) &&
            (!leading || route->heard_ns > leading->heard_ns))
            leading = route;
    }
    return leading;
}
