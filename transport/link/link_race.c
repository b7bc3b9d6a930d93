/*  A round asks the directory, lists the ways, and starts them as race.h says. An attempt may last
    longer than its round, so one that hangs does not keep the others from being tried again. */
#include "transport/link/link_dial.h"
#include "transport/connect/proxy.h"

enum {
    ASKING_MS = 500,     /* a worker of an earlier release has no directory, and does not answer */
    MISSES_MAX = 30,     /* enough to find one of five masters in 999 of 1,000 cases */
    UNLIKELY_MS = 10000, /* between two attempts on a way that will hardly work */
    FAILOVER_MS = 3000,  /* before the first one, while the other masters elect a leader */
    EXPLAIN_MS = 1000,
    ATTEMPT_MS = 2 * HANDSHAKE_MS + CONNECT_MS
};

/*  ---- the ways of a round ----------------------------------------------------- */

/*  Returns whether several masters may answer at this endpoint. */
static bool is_shared (const link_t *self, const dial_t *dial, const char *endpoint)
{
    const record_strings_t *shared = &self->config->shared_endpoints;
    if (dial->peer->entry.role != ROLE_MASTER)
        return false;
    for (size_t i = 0; i < shared->count; i++)
        if (strcmp (shared->items[i], endpoint) == 0)
            return true;
    for (const peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (!record_key_equal (&peer->key, &dial->peer->key) &&
            endpoints_have (&peer->dial->given, endpoint))
            return true;
    return false;
}

/*  Returns whether the peer was last reached at an endpoint of its own. Then it is probably down,
    and all its callers must not flood the other masters at a shared one. */
static bool has_own_endpoint (const link_t *self, const dial_t *dial)
{
    return *dial->way.endpoint && !is_shared (self, dial, dial->way.endpoint);
}

static void add_way (dial_t *dial, way_kind_t kind, const char *endpoint)
{
    ways_t *ways = &dial->race.ways;
    if (kind > dial->race.worst)
        return;
    if (kind == dial->way.kind && strcmp (endpoint, dial->way.endpoint) == 0) {
        way_t last = way_make (kind, endpoint, *dial->way.address ? dial->way.address : NULL);
        last.worked = true;
        race_insert (ways, ways->count, &last);
    }
    way_t way = way_make (kind, endpoint, NULL);
    race_insert (ways, ways->count, &way);
}

/*  Returns the door that an endpoint stands for, or NULL. A master with one port has the same
    address for both, and only one of them is tried. */
static const char *find_door (const dial_t *dial, const char *endpoint)
{
    char hosts[2][256], ports[2][16];
    if (resolve_is_door (endpoint))
        return endpoint;
    resolve_split (endpoint, hosts[0], ports[0]);
    for (size_t i = 0; i < dial->given.count; i++) {
        const char *door = dial->given.items[i];
        if (resolve_is_door (door) && resolve_split_dialled (door, hosts[1], ports[1]) >= 0 &&
            strcmp (hosts[0], hosts[1]) == 0 && strcmp (ports[0], ports[1]) == 0)
            return door;
    }
    return NULL;
}

/*  A proxy comes after the direct way, because it is often set only for the internet. */
static void add_endpoint (const link_t *self, dial_t *dial, const char *endpoint)
{
    char host[256], port[16];
    bool seeks_better = dial->race.once && dial->way.kind == WAY_DIRECT;
    if (resolve_split_dialled (endpoint, host, port) < 0 ||
        (seeks_better && find_door (dial, endpoint)))
        return;
    add_way (dial, WAY_DIRECT, endpoint);
    if (!resolve_is_door (endpoint))
        return;
    bool proxied = proxy_applies (host, (uint16_t)strtoul (port, NULL, 10));
    if (proxied)
        add_way (dial, WAY_PROXY, endpoint);
    if (dial->way.kind == WAY_WEBSOCKET ||
        (proxied && link_now_ms (self) >= dial->race.websocket_ms))
        add_way (dial, WAY_WEBSOCKET, endpoint);
}

static void add_ways (link_t *self, dial_t *dial)
{
    const endpoints_t *endpoints = directory_endpoints (dial);
    const record_strings_t *shared = &self->config->shared_endpoints;
    const char *detour = dial->directory.detour;
    dial->race.asking_ms = 0;
    for (size_t i = 0; i < endpoints->count && !(dial->small_segments && *detour); i++)
        add_endpoint (self, dial, endpoints->items[i]);
    if (*detour)
        add_way (dial, WAY_DETOUR, detour);
    if (dial->peer->entry.role != ROLE_MASTER || link_now_ms (self) < dial->race.shared_ms)
        return;
    for (size_t i = 0; i < shared->count; i++)
        add_endpoint (self, dial, shared->items[i]);
    if (has_own_endpoint (self, dial))
        dial->race.shared_ms = link_now_ms (self) + UNLIKELY_MS;
}

static bool has_same_host (const char *address, const char *other)
{
    size_t size = (size_t)(strrchr (address, ':') - address) + 1;
    return strncmp (address, other, size) == 0;
}

/*  A WebSocket helps only where something accepts connections, but lets only HTTPS pass. */
static void add_websocket (link_t *self, dial_t *dial, const way_name_t *connected)
{
    const char *door = connected->kind == WAY_DIRECT ? find_door (dial, connected->endpoint) : NULL;
    if (!door || link_now_ms (self) < dial->race.websocket_ms)
        return;
    for (const peer_t *peer = self->dialled; peer; peer = peer->dial->next)
        if (!record_key_equal (&peer->key, &dial->peer->key) && peer->dial->connection->open &&
            has_same_host (connected->address, peer->dial->way.address))
            return;
    add_way (dial, WAY_WEBSOCKET, door);
}

static void begin_round (link_t *self, dial_t *dial)
{
    int64_t now_ms = link_now_ms (self);
    dial->race.round_ms = now_ms + race_pause_ms (dial->race.rounds++, dial->race.rejected,
                                                  context_random (self->ctx));
    dial->race.begun = true;
    dial->race.rejected = false;
    race_sweep (&dial->race.ways);
    if (!peer_is_permitted (self, dial->peer))
        service_note_witness (self, dial->peer, WITNESS_UNREACHABLE);
    else if (directory_ask (self, dial))
        dial->race.asking_ms = now_ms + ASKING_MS;
    else
        add_ways (self, dial);
}

/*  ---- attempts that fail --------------------------------------------------------- */

static bool all_have_failed (const dial_t *dial)
{
    for (size_t i = 0; i < dial->race.ways.count; i++)
        if (!failures_have_recent (dial, &dial->race.ways.items[i].name))
            return false;
    return true;
}

static void fail (link_t *self, dial_t *dial, way_t *way, attempt_t attempt)
{
    int64_t now_ms = link_now_ms (self);
    attempt_close (self, way);
    failures_note (self, dial, &way->name, attempt.reason,
                   attempt.end == ATTEMPT_NOT_CONNECTED && way->name.kind == WAY_DIRECT &&
                       now_ms - way->started_ms < EXPLAIN_MS);
    if (attempt.end == ATTEMPT_FAILED && way->name.kind == WAY_WEBSOCKET)
        dial->race.websocket_ms = now_ms + UNLIKELY_MS; /* TLS is expensive for a master */
    if (dial->race.once)
        return;
    if (attempt.end == ATTEMPT_STRANGER && dial->race.misses < MISSES_MAX &&
        !has_own_endpoint (self, dial) && is_shared (self, dial, way->name.endpoint)) {
        /*  A load balancer may choose the right master next time. */
        dial->race.misses++;
        dial->race.round_ms = now_ms + race_pause_ms (0, false, context_random (self->ctx));
        return;
    }
    if (attempt.end == ATTEMPT_REJECTED) {
        /*  The address is right, and other ways would lead to the same answer. A worker may only
            lack the newest view, and a tunnel must not win for that reason. */
        dial->race.rejected = true;
        failures_log_rejection (self, dial, &way->name);
        race_sweep (&dial->race.ways);
    } else if (!dial->race.rejected)
        failures_log (self, dial);
    if (!dial->socket.socket && (dial->race.rejected || all_have_failed (dial)))
        service_note_witness (self, dial->peer, WITNESS_UNREACHABLE);
}

/*  ---- the race -------------------------------------------------------------------- */

static void set_timer (link_t *self, dial_t *dial, int64_t delay_ms)
{
    if (dial->race.timer)
        context_cancel (self->ctx, dial->race.timer);
    dial->race.timer = delay_ms < 0 ? 0
                                    : context_after (self->ctx, MS_TO_NS (delay_ms),
                                                     (uint64_t)(uintptr_t)dial->peer);
}

/*  Does one thing that is due. Returns the time until the next one; -1: wait for an attempt. */
static int64_t advance (link_t *self, dial_t *dial)
{
    const ways_t *ways = &dial->race.ways;
    int64_t now_ms = link_now_ms (self);
    if (dial->race.asking_ms > now_ms)
        return dial->race.asking_ms - now_ms;
    if (dial->race.asking_ms)
        add_ways (self, dial);
    race_next_t next = race_next (ways, now_ms);
    if (next.way && !next.wait_ms) {
        attempt_t attempt = attempt_start (self, dial, next.way);
        if (attempt.end != ATTEMPT_RUNS)
            fail (self, dial, next.way, attempt);
    }
    if (next.way)
        return next.wait_ms;
    size_t failed = race_count (ways, WAY_FAILED);
    if (dial->race.begun && dial->race.once) {
        dial->race.on = failed < ways->count;
        return -1;
    }
    if (dial->race.begun && ways->count && !failed && !dial->race.rejected)
        return -1;
    if (dial->race.round_ms > now_ms)
        return dial->race.round_ms - now_ms;
    begin_round (self, dial);
    return 0;
}

void race_step (link_t *self, dial_t *dial)
{
    int64_t wait_ms = dial->race.on ? 0 : -1;
    while (wait_ms == 0)
        wait_ms = advance (self, dial);
    set_timer (self, dial, wait_ms);
}

static void start (link_t *self, dial_t *dial, bool once, way_kind_t worst, int64_t delay_ms)
{
    dial->race.on = true;
    dial->race.once = once;
    dial->race.worst = worst;
    dial->race.begun = false;
    dial->race.asking_ms = 0;
    dial->race.round_ms = link_now_ms (self) + delay_ms;
    dial->race.shared_ms = has_own_endpoint (self, dial) ? link_now_ms (self) + FAILOVER_MS : 0;
    race_sweep (&dial->race.ways);
    race_step (self, dial);
}

void race_start (link_t *self, dial_t *dial, int64_t delay_ms)
{
    start (self, dial, false, WAY_WEBSOCKET, delay_ms);
}

void race_start_once (link_t *self, dial_t *dial, way_kind_t worst)
{
    if (!dial->race.on || dial->race.once)
        start (self, dial, true, worst, 0);
}

void race_stop (link_t *self, dial_t *dial)
{
    for (size_t i = 0; i < dial->race.ways.count; i++)
        attempt_close (self, &dial->race.ways.items[i]);
    array_free (&dial->race.ways);
    dial->race.on = false;
    dial->race.asking_ms = 0;
    set_timer (self, dial, -1);
}

void race_expire (link_t *self, dial_t *dial)
{
    for (size_t i = 0; i < dial->race.ways.count; i++) {
        way_t *way = &dial->race.ways.items[i];
        if (way_is_running (way) && link_now_ms (self) - way->started_ms >= ATTEMPT_MS) {
            fail (self, dial, way, (attempt_t){ATTEMPT_FAILED, "connection timed out"});
            race_step (self, dial);
            return;
        }
    }
}

bool race_take_reply (link_t *self, dial_t *dial, const message_t *reply)
{
    if (directory_take_reply (dial, reply)) {
        if (dial->race.on && dial->race.begun)
            add_ways (self, dial);
        race_step (self, dial);
        return true;
    }
    for (size_t i = 0; i < dial->race.ways.count; i++) {
        way_t *way = &dial->race.ways.items[i];
        if (way->query != reply->correlation)
            continue;
        attempt_t attempt = attempt_take_reply (self, dial, way, reply);
        if (attempt.end != ATTEMPT_RUNS)
            fail (self, dial, way, attempt);
        race_step (self, dial);
        return true;
    }
    return failures_take_reply (dial, reply);
}

static void win (link_t *self, dial_t *dial, way_t *way, way_t *ret_winner)
{
    *ret_winner = *way;
    way->socket = (link_socket_t){.fd = -1};
    for (size_t i = 0; i < dial->race.ways.count; i++) {
        const way_t *other = &dial->race.ways.items[i];
        if (way_is_running (other) && other->started_ms < way->started_ms &&
            !failures_have_recent (dial, &other->name))
            failures_note (self, dial, &other->name, "no answer in time", false);
    }
    race_stop (self, dial);
}

bool race_read_events (link_t *self, dial_t *dial, way_t *way, way_t *ret_winner)
{
    attempt_t attempt = attempt_read_events (self, way);
    if (attempt.end == ATTEMPT_WON) {
        win (self, dial, way, ret_winner);
        return true;
    }
    if (attempt.end == ATTEMPT_STRANGER && way->candidate + 1 < dial->credentials.count) {
        /*  The peer may not have switched yet. A worse way must not win for that reason. */
        attempt_close (self, way);
        way->candidate++;
        attempt = attempt_start (self, dial, way);
    }
    size_t index = (size_t)(way - dial->race.ways.items);
    way_name_t name = way->name;
    if (way->state == WAY_HANDSHAKE && attempt.end != ATTEMPT_REJECTED)
        add_websocket (self, dial, &name); /* this may move the ways */
    if (attempt.end != ATTEMPT_RUNS)
        fail (self, dial, &dial->race.ways.items[index], attempt);
    race_step (self, dial);
    return false;
}
