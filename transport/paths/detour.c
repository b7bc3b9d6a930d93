#include "transport/paths/detour_private.h"

#include "transport/dial/race.h"

#include <errno.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum { CHECK_MS = 1000, OPENING_STEP_MS = 50, PROVEN_FOR_MS = 10000 };
enum { OFFER_MS = 2000 }; /* until the other masters know a new host, too */

detours_t *detours_new (context_t *ctx, directory_t *directory, uint16_t lane_port,
                        nexus_error_t *error)
{
    detours_t *self = memory_new (sizeof *self);
    self->ctx = ctx;
    self->directory = directory;
    self->lane_port = lane_port;
    self->poll = (leg_poll_t){.ctx = ctx, .epoll_fd = epoll_create1 (EPOLL_CLOEXEC)};
    if (self->poll.epoll_fd == -1)
        nexus_error_set (error, NEXUS_EXHAUSTED, "cannot open a descriptor: %s", strerror (errno));
    else
        self->bridges = bridges_new (route_ended, self, error);
    child_t connector = {.behaviour = &connector_behaviour, .name = LEG_CONNECTOR, .thread = true};
    if (!self->bridges || context_spawn (ctx, &connector, error))
        detours_destroy (&self);
    return self;
}

static void remove_peer (detours_t *self, detour_peer_t *peer)
{
    searches_cancel (self, &peer->key);
    key_table_remove (&self->peers, &peer->key);
    for (int i = 0; i < DETOUR_PORTS; i++)
        leg_poll_close (&self->poll, &peer->ports[i].fd);
    origin_remove (peer->alias);
    free (peer);
}

void detours_destroy (detours_t **self_p)
{
    detours_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    while (self->peers.count)
        remove_peer (self, self->peers.items[0].value);
    while (self->routes.count)
        route_close (self, 0);
    answers_clear (self);
    bridges_destroy (&self->bridges);
    if (self->poll.epoll_fd != -1)
        close (self->poll.epoll_fd);
    key_table_free (&self->peers);
    array_free (&self->routes);
    array_free (&self->searches);
    array_free (&self->masters);
    free (self);
}

void detours_set_masters (detours_t *self, const detour_master_t *masters, size_t count)
{
    self->masters.count = 0;
    for (size_t i = 0; i < count; i++)
        *array_add (&self->masters) = masters[i];
}

/*  ---- peers -------------------------------------------------------------------- */

/*  Returns what logs show as the address of a peer behind its detour. */
static origin_t guess_origin (const directory_peer_t *entry)
{
    origin_t origin = {.wire = -1};
    for (size_t i = 0; i < entry->endpoint_count; i++) {
        host_port_t server;
        if (leg_parse (entry->endpoints[i], &server) && origin_of_host (server.host, &origin))
            origin.port = server.port;
    }
    return origin;
}

static void watch_ports (detours_t *self, const detour_peer_t *peer)
{
    for (int i = 0; i < DETOUR_PORTS; i++)
        leg_poll_watch (&self->poll, peer->ports[i].fd, EPOLLIN);
}

/*  Returns NULL if a port cannot be opened. */
static detour_peer_t *add_peer (detours_t *self, const directory_peer_t *entry)
{
    origin_t origin = guess_origin (entry);
    detour_peer_t *peer = memory_new (sizeof *peer);
    peer->key = entry->key;
    peer->alias = origin_add (&origin);
    for (int i = 0; i < DETOUR_PORTS; i++)
        peer->ports[i].fd = origin_listen (peer->alias, peer->ports[i].endpoint);
    key_table_add (&self->peers, &peer->key, peer);
    if (peer->ports[DETOUR_FIRST].fd == -1 || peer->ports[DETOUR_FLOWS].fd == -1) {
        log_warning (context_log (self->ctx), "cannot open a port for the detour to a peer",
                     LOG_TEXT ("peer", entry->name), LOG_TEXT ("error", strerror (errno)));
        remove_peer (self, peer);
        return NULL;
    }
    watch_ports (self, peer);
    return peer;
}

path_found_t detours_listen (detours_t *self, const record_key_t *key)
{
    const detour_peer_t *peer = key_table_find (&self->peers, key);
    const directory_peer_t *entry = directory_find (self->directory, key);
    if (!peer && entry)
        peer = add_peer (self, entry);
    return (path_found_t){.detour = peer ? peer->ports[DETOUR_FIRST].endpoint : "",
                          .flow_detour = peer ? peer->ports[DETOUR_FLOWS].endpoint : ""};
}

void detours_review (detours_t *self, const record_key_t *key)
{
    detour_peer_t *peer = key_table_find (&self->peers, key);
    const detour_route_t *worst = route_find_worst (self, key);
    if (peer)
        memset (peer->wrong_ns, 0, sizeof peer->wrong_ns);
    if (peer && worst)
        search_review (self, peer, worst->way.kind);
}

void detours_prune (detours_t *self)
{
    for (size_t i = self->peers.count; i-- > 0;)
        if (!directory_find (self->directory, &self->peers.items[i].key))
            remove_peer (self, self->peers.items[i].value);
    for (size_t i = self->routes.count; i-- > 0;)
        if (!directory_find (self->directory, &self->routes.items[i]->peer))
            route_close (self, i);
}

static void accept_links (detours_t *self, detour_peer_t *peer, int port)
{
    int listener = peer->ports[port].fd;
    for (int i = 0; i < PATH_FLOWS_MAX && leg_poll_is_ready (&self->poll, listener); i++) {
        int fd = accept4 (listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
        if (fd == -1) {
            if (errno == EMFILE || errno == ENFILE) /* until the next check, so as not to spin */
                leg_poll_forget (&self->poll, listener);
            return;
        }
        (port == DETOUR_FIRST ? search_start : search_follow) (self, peer, fd);
    }
}

static void check_peer (detours_t *self, detour_peer_t *peer)
{
    int64_t now = context_now (self->ctx);
    const detour_route_t *worst = route_find_worst (self, &peer->key);
    watch_ports (self, peer);
    if (!worst) {
        peer->review_ns = 0;
        if (now - peer->proven_ns > MS_TO_NS (PROVEN_FOR_MS))
            peer->proven.kind = PATH_NONE;
        return;
    }
    peer->proven_ns = now;
    if (peer->review_ns && now < peer->review_ns)
        return;
    peer->reviews = peer->review_ns ? peer->reviews + 1 : 0;
    peer->review_ns = now + MS_TO_NS (race_retry_ms (peer->reviews));
    if (peer->reviews)
        search_review (self, peer, worst->way.kind);
}

static void take_offer (detours_t *self)
{
    int64_t soon_ns = context_now (self->ctx) + MS_TO_NS (OFFER_MS);
    for (size_t i = 0; i < self->peers.count; i++) {
        detour_peer_t *peer = self->peers.items[i].value;
        const detour_route_t *worst = route_find_worst (self, &peer->key);
        if (!worst || worst->way.kind != PATH_MASTER)
            continue;
        peer->reviews = 0;
        if (!peer->review_ns || peer->review_ns > soon_ns)
            peer->review_ns = soon_ns;
    }
}

/*  ---- events ------------------------------------------------------------------- */

bool detours_receive (detours_t *self, const message_t *message)
{
    if (message->flags & MESSAGE_REPLY)
        return searches_take_reply (self, message) || answers_take_reply (self, message);
    if (message->role == ROLE_LOCAL && message_body (message, tunnel_attach))
        return searches_take_attach (self, message);
    if (message->role == ROLE_MASTER && message_body (message, tunnel_order))
        answer_start (self, message);
    else if (message->role == ROLE_LOCAL && message_body (message, tunnel_dial))
        answer_dial (self, message);
    else if (message->role == ROLE_MASTER && message_body (message, tunnel_failed))
        searches_take_failed (self, message->body);
    else if (message->role == ROLE_MASTER && message_body (message, tunnel_offer))
        take_offer (self);
    else
        return false;
    return true;
}

bool detours_are_opening (const detours_t *self)
{
    return self->searches.count || self->answers.count;
}

int detours_copy_fd (const detours_t *self)
{
    return bridges_fd (self->bridges);
}

void detours_copy (detours_t *self)
{
    bridges_serve (self->bridges);
}

int detours_step_fd (const detours_t *self)
{
    return self->poll.epoll_fd;
}

int64_t detours_step (detours_t *self)
{
    int64_t now = context_now (self->ctx);
    if (now >= self->check_ns) {
        self->check_ns = now + MS_TO_NS (CHECK_MS);
        routes_check (self);
        for (size_t i = 0; i < self->peers.count; i++)
            check_peer (self, self->peers.items[i].value);
    }
    leg_poll_update (&self->poll);
    for (size_t i = 0; self->poll.ready_count && i < self->peers.count; i++)
        for (int port = 0; port < DETOUR_PORTS; port++)
            accept_links (self, self->peers.items[i].value, port);
    searches_step (self);
    answers_step (self);
    return detours_are_opening (self) ? OPENING_STEP_MS : NS_TO_MS (self->check_ns - now + 999999);
}

directory_detour_t detours_describe (detours_t *self, const record_key_t *key)
{
    const detour_peer_t *peer = key_table_find (&self->peers, key);
    const detour_route_t *worst = route_find_worst (self, key);
    directory_detour_t detour = {.endpoint = peer ? peer->ports[DETOUR_FIRST].endpoint : "",
                                 .via = "",
                                 .failures = self->failures};
    if (worst) {
        detour.kind = worst->way.kind;
        detour.via = worst->way.via;
        detour.round_trip_us = worst->way.round_trip_us;
    }
    *self->failures = 0;
    for (int kind = PATH_DIRECT; peer && kind < (worst ? (int)detour.kind : PATH_MASTER + 1);
         kind++)
        directory_add_failure (self->failures, sizeof self->failures, "%s", peer->failures[kind]);
    return detour;
}
