/*  A search tries ways to one peer, and has one of three purposes:

    - It has the socket of a link: the winner is bridged to it. Better kinds that are still pending go on
      as a review, so a way that was only quicker does not stay.
    - A review tries the kinds that are better than the one in use. If one works, the worse connections
      are closed. Their links dial again, and the proven way is tried first.
    - It has the socket of a further flow: it tries only the way of a first connection, without a probe.
*/
#include "transport/paths/detour_private.h"

#include "transport/handover.h"
#include "transport/connect/proxy.h"
#include "transport/dial/race.h"

#include <sodium.h>
#include <stdio.h>
#include <sys/epoll.h>

enum {
    HOSTS_MAX = 3,  /* of each kind that are tried together */
    TRIES_MAX = 48, /* in one search */
    SEARCH_MS = 25000,
    ASK_MS = 10000,
    WRONG_MS = 60000, /* an endpoint with another key is left out for so long */
    SILENT_MS = 1500, /* then the next master is asked, too */
    PROVEN_MS = 2000  /* the head start of a way that has worked */
};

typedef enum { TRY_ASKS, TRY_OPENS, TRY_AWAITS_CALLEE, TRY_PROBES, TRY_OVER } try_state_t;

typedef struct {
    try_state_t state;
    tunnel_ask_t ask;
    uint64_t request;
    record_key_t master;
    size_t masters_left; /* that may be asked if this one is silent */
    int64_t since_ns;    /* when the present state began */
    detour_way_t way;
    leg_t leg;
} try_t;

struct detour_search {
    detour_peer_t *peer;
    int link_fd;
    bool flow;
    detour_route_t leading; /* with a flow: a copy of the first connection, without its bridge */
    path_kind_t next, end; /* the kinds that are still to start */
    int64_t next_ns, deadline_ns;
    bool failed[PATH_MASTER + 1]; /* by kind */
    size_t count;
    try_t *tries[TRIES_MAX];
    detour_option_t options[TRIES_MAX];
};

/*  ---- one try ------------------------------------------------------------------ */

static void end_try (detours_t *self, detour_search_t *search, size_t i)
{
    leg_close (&search->tries[i]->leg, &self->poll);
    search->tries[i]->state = TRY_OVER;
    search->options[i].outcome = DETOUR_FAILED;
}

/*  The first failure of a kind in this search replaces those of earlier searches. */
static void fail_try (detours_t *self, detour_search_t *search, size_t i, const char *who,
                      const char *reason)
{
    const detour_way_t *way = &search->tries[i]->way;
    char *failures = search->peer->failures[way->kind];
    if (!search->failed[way->kind])
        *failures = 0;
    search->failed[way->kind] = true;
    const char *label = way->kind == PATH_BACK    ? "dialled back"
                        : way->kind == PATH_PROXY ? "through the proxy"
                        : way->kind < PATH_BACK   ? "with small segments"
                        : *way->via               ? "via "
                                                  : "via a worker";
    directory_add_failure (failures, DETOUR_TEXT_SIZE, "%s%s: %s%s%s", label,
                           way->kind > PATH_BACK ? way->via : "", who, *who ? " reports: " : "",
                           reason);
    end_try (self, search, i);
}

static bool is_avoided (const detours_t *self, const detour_peer_t *peer, const record_key_t *host)
{
    return context_now (self->ctx) < peer->avoided_until_ns &&
           record_key_equal (&peer->avoided, host);
}

/*  Returns NULL if the search is full. */
static try_t *add_try (detour_search_t *search, path_kind_t kind, try_state_t state)
{
    if (search->count == TRIES_MAX)
        return NULL;
    try_t *try = memory_new (sizeof *try);
    *try = (try_t){.state = state, .way.kind = kind, .leg = leg_make (NULL)};
    try->leg.flow = search->flow;
    search->options[search->count] = (detour_option_t){.kind = kind};
    return search->tries[search->count++] = try;
}

/*  A review waits longer, because a false success would break a connection that works. */
static bool is_wrong (const detours_t *self, const detour_search_t *search, int64_t wrong_ns)
{
    int64_t pause_ms = search->link_fd == -1 ? 30 * WRONG_MS : WRONG_MS;
    return wrong_ns && context_now (self->ctx) - wrong_ns < MS_TO_NS (pause_ms);
}

static void dial_endpoints (detours_t *self, detour_search_t *search, path_kind_t kind)
{
    const directory_peer_t *entry = directory_find (self->directory, &search->peer->key);
    if (kind == PATH_DIRECT && !entry->small_segments)
        return; /* the link does that itself */
    for (size_t i = 0; i < entry->endpoint_count; i++) {
        host_port_t server;
        if (!leg_parse (entry->endpoints[i], &server) ||
            (search->flow && i != search->leading.way.endpoint) ||
            (kind == PATH_PROXY && !proxy_applies (server.host, server.port)) ||
            is_wrong (self, search, search->peer->wrong_ns[kind == PATH_PROXY][i]))
            continue;
        try_t *try = add_try (search, kind, TRY_OPENS);
        if (!try)
            return;
        try->way.endpoint = i;
        try->since_ns = context_now (self->ctx);
        host_port_text (server.host, server.port, try->way.via);
        leg_connect (&try->leg, &self->poll,
                     &(connect_open_t){.host = server.host,
                                       .port = server.port,
                                       .small_segments = entry->small_segments,
                                       .direct = kind == PATH_DIRECT});
    }
}

static void ask_master (detours_t *self, detour_search_t *search, const record_key_t *master,
                        tunnel_ask_t ask, size_t masters_left)
{
    try_t *try = add_try (search, (path_kind_t)ask.kind, TRY_ASKS);
    const detour_master_t *known = master ? detour_find_master (self, master) : NULL;
    if (!try)
        return;
    if (!known || !known->up) {
        char *failures = search->peer->failures[ask.kind];
        snprintf (failures, DETOUR_TEXT_SIZE, "no tunnel: this worker reaches no master");
        end_try (self, search, search->count - 1);
        return;
    }
    ask.id = context_random (self->ctx);
    ask.callee = search->peer->key;
    ask.flow = search->flow;
    if (is_avoided (self, search->peer, &search->peer->avoided))
        ask.avoid = search->peer->avoided;
    if (ask.kind == PATH_BACK)
        randombytes_buf (ask.ticket.bytes, sizeof ask.ticket.bytes);
    if (ask.kind == PATH_MASTER) {
        snprintf (try->way.via, sizeof try->way.via, "%s", known->name);
        search->options[search->count - 1].avoided = is_avoided (self, search->peer, master);
    }
    address_t broker = address_remote (master, "broker", 0);
    try->ask = ask;
    try->master = *master;
    try->masters_left = masters_left;
    try->since_ns = context_now (self->ctx);
    try->request = context_request (self->ctx, &broker, &tunnel_ask_record, &ask, ASK_MS);
}

static size_t count_masters (const detours_t *self)
{
    size_t count = 0;
    for (size_t i = 0; i < self->masters.count; i++)
        count += self->masters.items[i].up;
    return count;
}

/*  Starts the tries of one kind: only with this host, unless it is NULL. */
static void start_kind (detours_t *self, detour_search_t *search, path_kind_t kind,
                        const record_key_t *host)
{
    if (kind < PATH_BACK) {
        dial_endpoints (self, search, kind);
        return;
    }
    size_t masters = count_masters (self);
    size_t count = kind == PATH_BACK || host || !masters        ? 1
                   : kind == PATH_MASTER && masters < HOSTS_MAX ? masters
                                                                : HOSTS_MAX;
    const record_key_t *master = NULL;
    for (size_t i = 0; i < count; i++) {
        tunnel_ask_t ask = {.kind = (int)kind, .choice = i};
        if (host)
            ask.prefer = *host;
        if (!i || kind == PATH_MASTER) /* the choices among workers come from one list */
            master = kind == PATH_MASTER && host ? host : detours_next_master (self);
        ask_master (self, search, master, ask, kind == PATH_MASTER || !masters ? 0 : masters - 1);
    }
}

static void ask_next_master (detours_t *self, detour_search_t *search, try_t *try)
{
    size_t left = try->masters_left;
    try->masters_left = 0;
    for (size_t i = 0; i < self->masters.count; i++)
        if (record_key_equal (&self->masters.items[i].key, &try->master))
            self->master_next = i;
    if (left)
        ask_master (self, search, detours_next_master (self), try->ask, left - 1);
}

static void take_grant (detours_t *self, detour_search_t *search, size_t i,
                        const tunnel_grant_t *grant)
{
    try_t *try = search->tries[i];
    if (try->way.kind == PATH_BACK) {
        try->state = TRY_AWAITS_CALLEE;
        return;
    }
    try->state = TRY_OPENS;
    try->leg.ticket = grant->ticket;
    if (search->flow && record_key_equal (&grant->host, &search->leading.way.host))
        try->leg.door = search->leading.door;
    try->way.host = grant->host;
    snprintf (try->way.via, sizeof try->way.via, "%s", grant->name);
    search->options[i].leader = grant->leader;
    search->options[i].avoided = is_avoided (self, search->peer, &grant->host);
    detour_connect_host (self, &try->leg, &grant->doors, &try->master);
}

static void take_refusal (detours_t *self, detour_search_t *search, size_t i,
                          const failure_t *failure)
{
    try_t *try = search->tries[i];
    if (failure && failure->code == NEXUS_NOT_FOUND && try->ask.choice)
        end_try (self, search, i); /* there are fewer hosts */
    else if (failure && failure->code != NEXUS_DEADLINE)
        fail_try (self, search, i, "", failure->text);
    else
        fail_try (self, search, i, "", "the master has not answered in time");
    /*  Another master may know more: each finds open workers by itself, and applies the log by itself. */
    if (!try->ask.choice)
        ask_next_master (self, search, try);
}

static void send_probe (detours_t *self, try_t *try)
{
    leg_write (try->leg.fd, &(uint8_t){TUNNEL_PROBE}, 1); /* reading shows a failure */
    try->state = TRY_PROBES;
    try->since_ns = context_now (self->ctx);
}

static void note_works (detours_t *self, detour_search_t *search, size_t i)
{
    try_t *try = search->tries[i];
    int64_t now = context_now (self->ctx);
    leg_poll_forget (&self->poll, try->leg.fd);
    try->state = TRY_OVER;
    /*  A lane's greeting comes two round trips after the start. */
    try->way.round_trip_us =
        (uint64_t)(now - try->since_ns) / (try->way.kind < PATH_BACK ? 2000 : 1000);
    search->options[i].outcome = DETOUR_WORKS;
    search->options[i].works_ms = NS_TO_MS (now);
    search->options[i].round_trip_us = try->way.round_trip_us;
}

static void step_try (detours_t *self, detour_search_t *search, size_t i)
{
    try_t *try = search->tries[i];
    if (try->state == TRY_ASKS) {
        if (try->masters_left && context_now (self->ctx) - try->since_ns >= MS_TO_NS (SILENT_MS))
            ask_next_master (self, search, try);
    } else if (try->state == TRY_OPENS) {
        detour_outcome_t outcome = leg_step (&try->leg, &self->poll);
        if (outcome == DETOUR_FAILED)
            fail_try (self, search, i, "", try->leg.failures);
        else if (outcome == DETOUR_WORKS && (search->flow || try->way.kind < PATH_BACK))
            note_works (self, search, i);
        else if (outcome == DETOUR_WORKS)
            send_probe (self, try);
    } else if (try->state == TRY_PROBES) {
        int byte = leg_read (&self->poll, try->leg.fd, TUNNEL_PROBE);
        if (byte == TUNNEL_PROBE)
            note_works (self, search, i);
        else if (byte != LEG_NOTHING)
            fail_try (self, search, i, "", "the tunnel was closed at once");
    }
}

/*  ---- one search ----------------------------------------------------------------- */

static detour_search_t *add_search (detours_t *self, detour_peer_t *peer, int link_fd)
{
    detour_search_t *search = memory_new (sizeof *search);
    search->peer = peer;
    search->link_fd = link_fd;
    search->next = PATH_DIRECT;
    search->end = PATH_MASTER + 1;
    search->deadline_ns = context_now (self->ctx) + MS_TO_NS (SEARCH_MS);
    return *array_add (&self->searches) = search;
}

static void remove_search (detours_t *self, size_t r)
{
    detour_search_t *search = self->searches.items[r];
    for (size_t i = 0; i < search->count; i++) {
        leg_close (&search->tries[i]->leg, &self->poll);
        free (search->tries[i]);
    }
    leg_poll_close (&self->poll, &search->link_fd);
    self->flow_searches -= search->flow;
    free (search);
    array_remove_unordered (&self->searches, r);
}

static bool has_room (const detours_t *self)
{
    return self->searches.count - self->flow_searches < DETOUR_OPENING_MAX;
}

void search_start (detours_t *self, detour_peer_t *peer, int link_fd)
{
    if (!has_room (self)) {
        leg_poll_close (&self->poll, &link_fd);
        return;
    }
    detour_search_t *search = add_search (self, peer, link_fd);
    leg_poll_watch (&self->poll, link_fd, EPOLLRDHUP);
    if (peer->proven.kind == PATH_NONE)
        return;
    start_kind (self, search, peer->proven.kind, &peer->proven.host);
    search->next_ns = context_now (self->ctx) + MS_TO_NS (PROVEN_MS);
}

void search_follow (detours_t *self, detour_peer_t *peer, int link_fd)
{
    const detour_route_t *leading = route_find_leading (self, &peer->key, true);
    if (!leading || !routes_have_room_for_flow (self, true)) {
        leg_poll_close (&self->poll, &link_fd);
        return;
    }
    detour_search_t *search = add_search (self, peer, link_fd);
    search->flow = true;
    search->leading = *leading;
    search->leading.bridge = NULL;
    search->next = search->end;
    self->flow_searches++;
    leg_poll_watch (&self->poll, link_fd, EPOLLRDHUP);
    start_kind (self, search, leading->way.kind, &leading->way.host);
}

void search_review (detours_t *self, detour_peer_t *peer, path_kind_t kind)
{
    if (has_room (self))
        add_search (self, peer, -1)->end = kind;
}

static bool is_same_way (const detour_way_t *a, const detour_way_t *b)
{
    return a->kind == b->kind && record_key_equal (&a->host, &b->host);
}

static void close_worse_routes (detours_t *self, const record_key_t *peer, path_kind_t kind)
{
    for (size_t i = self->routes.count; i-- > 0;) {
        const detour_route_t *route = self->routes.items[i];
        if (route->caller && record_key_equal (&route->peer, peer) && route->way.kind > kind)
            route_close (self, i);
    }
}

static void bridge_winner (detours_t *self, detour_search_t *search, size_t i)
{
    try_t *try = search->tries[i];
    detour_route_t route = {
        .peer = search->peer->key, .caller = true, .flow = search->flow, .way = try->way};
    nexus_error_t error;
    int link_fd = search->link_fd;
    search->link_fd = -1;
    if (route_open (self, &route, &try->leg, link_fd, &error))
        fail_try (self, search, i, "", error.text);
    else if (!search->flow && !is_same_way (&search->peer->proven, &try->way))
        log_info (context_log (self->ctx), "reached a peer by a detour",
                  LOG_TEXT ("peer", directory_find (self->directory, &route.peer)->name),
                  LOG_TEXT ("kind", record_choice_name (&path_kind_choices, (int)try->way.kind)),
                  LOG_TEXT ("via", try->way.via));
}

static void take_winner (detours_t *self, detour_search_t *search, size_t winner)
{
    detour_way_t way = search->tries[winner]->way;
    *search->peer->failures[way.kind] = 0;
    if (search->link_fd != -1)
        bridge_winner (self, search, winner);
    else
        close_worse_routes (self, &search->peer->key, way.kind);
    search->peer->proven = way;
    search->peer->proven_ns = context_now (self->ctx);
    search->next = search->end;
    for (size_t i = 0; i < search->count; i++)
        if (search->options[i].kind >= way.kind)
            end_try (self, search, i);
}

static bool has_outcome (const detour_search_t *search, detour_outcome_t outcome)
{
    for (size_t i = 0; i < search->count; i++)
        if (search->options[i].outcome == outcome)
            return true;
    return false;
}

/*  Returns false when the search is over. */
static bool step_search (detours_t *self, detour_search_t *search)
{
    int64_t now = context_now (self->ctx);
    if (leg_poll_is_ready (&self->poll, search->link_fd))
        return false; /* the link has found its own way, or has given up */
    for (size_t i = 0; i < search->count; i++)
        if (now < search->deadline_ns)
            step_try (self, search, i);
        else if (search->options[i].outcome == DETOUR_PENDING)
            fail_try (self, search, i, "", "the other end did not come in time");
    int winner = detour_choose (search->options, search->count, NS_TO_MS (now));
    if (winner >= 0 && search->flow) {
        bridge_winner (self, search, (size_t)winner);
        return false;
    }
    if (winner >= 0)
        take_winner (self, search, (size_t)winner);
    if (has_outcome (search, DETOUR_WORKS))
        return true;
    while (search->next < search->end && now < search->deadline_ns &&
           (now >= search->next_ns || !has_outcome (search, DETOUR_PENDING))) {
        start_kind (self, search, search->next++, NULL);
        search->next_ns = now + MS_TO_NS (RACE_DETOUR_MS);
    }
    return has_outcome (search, DETOUR_PENDING);
}

/*  ---- all searches ---------------------------------------------------------------- */

void searches_step (detours_t *self)
{
    for (size_t r = self->searches.count; r-- > 0;)
        if (!step_search (self, self->searches.items[r]))
            remove_search (self, r);
}

void searches_cancel (detours_t *self, const record_key_t *peer)
{
    for (size_t r = self->searches.count; r-- > 0;)
        if (record_key_equal (&self->searches.items[r]->peer->key, peer))
            remove_search (self, r);
}

bool searches_take_reply (detours_t *self, const message_t *reply)
{
    const tunnel_grant_t *grant = message_body (reply, tunnel_grant);
    for (size_t r = 0; r < self->searches.count; r++) {
        detour_search_t *search = self->searches.items[r];
        for (size_t i = 0; i < search->count; i++) {
            try_t *try = search->tries[i];
            if (leg_take_reply (&try->leg, reply))
                return true;
            if (try->state != TRY_ASKS || try->request != reply->correlation)
                continue;
            if (grant)
                take_grant (self, search, i, grant);
            else
                take_refusal (self, search, i, message_body (reply, failure));
            return true;
        }
    }
    return false;
}

/*  The callee may be quicker than the reply of the broker. */
bool searches_take_attach (detours_t *self, const message_t *attach)
{
    const record_key_t *ticket = &((const tunnel_attach_t *)attach->body)->ticket;
    for (size_t r = 0; r < self->searches.count; r++)
        for (size_t i = 0; i < self->searches.items[r]->count; i++) {
            try_t *try = self->searches.items[r]->tries[i];
            if (try->way.kind != PATH_BACK ||
                (try->state != TRY_ASKS && try->state != TRY_AWAITS_CALLEE) ||
                sodium_memcmp (ticket, &try->ask.ticket, sizeof *ticket) != 0)
                continue;
            try->leg.fd = handover_take (attach, &try->leg.origin);
            if (try->leg.fd == -1)
                return true;
            origin_host (&try->leg.origin, try->way.via);
            leg_poll_watch (&self->poll, try->leg.fd, EPOLLIN);
            leg_write (try->leg.fd, &(uint8_t){TUNNEL_JOINED}, 1);
            if (self->searches.items[r]->flow)
                note_works (self, self->searches.items[r], i);
            else
                send_probe (self, try);
            return true;
        }
    return false;
}

void searches_take_failed (detours_t *self, const tunnel_failed_t *failed)
{
    const directory_peer_t *entry = directory_find (self->directory, &failed->peer);
    for (size_t r = 0; entry && r < self->searches.count; r++) {
        detour_search_t *search = self->searches.items[r];
        for (size_t i = 0;
             record_key_equal (&search->peer->key, &failed->peer) && i < search->count; i++)
            if (search->tries[i]->ask.id == failed->id &&
                search->options[i].outcome == DETOUR_PENDING)
                fail_try (self, search, i, entry->name, failed->text);
    }
}
