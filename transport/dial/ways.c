#include "transport/dial/dialer_private.h"

bool ways_is_shared (const dialer_t *self, const char *endpoint)
{
    const record_strings_t *shared = self->all->shared_endpoints;
    if (!self->facts.is_master)
        return false;
    if (record_strings_has (shared, endpoint))
        return true;
    for (const dialer_t *other = self->all->first; other; other = other->next)
        if (!record_key_equal (&other->key, &self->key) && endpoints_have (&other->given, endpoint))
            return true;
    return false;
}

bool ways_has_own_endpoint (const dialer_t *self)
{
    return *self->way.endpoint && !ways_is_shared (self, self->way.endpoint);
}

static void add_way (dialer_t *self, way_kind_t kind, const char *endpoint)
{
    ways_t *ways = &self->race.ways;
    if (kind > self->race.worst)
        return;
    if (kind == self->way.kind && strcmp (endpoint, self->way.endpoint) == 0) {
        race_way_t last =
            race_way_make (kind, endpoint, *self->way.address ? self->way.address : NULL);
        last.worked = true;
        race_insert (ways, ways->count, &last);
    }
    race_way_t way = race_way_make (kind, endpoint, NULL);
    race_insert (ways, ways->count, &way);
}

/*  Returns the door that an endpoint stands for, or NULL. A master with one port has the same
    address for both, and only one of them is tried. */
static const char *find_door (const dialer_t *self, const char *endpoint)
{
    char hosts[2][256], ports[2][16];
    if (resolve_is_door (endpoint))
        return endpoint;
    resolve_split (endpoint, hosts[0], ports[0]);
    for (size_t i = 0; i < self->given.count; i++) {
        const char *door = self->given.items[i];
        if (resolve_is_door (door) && resolve_split_dialled (door, hosts[1], ports[1]) >= 0 &&
            strcmp (hosts[0], hosts[1]) == 0 && strcmp (ports[0], ports[1]) == 0)
            return door;
    }
    return NULL;
}

/*  A proxy comes after the direct way, because it is often set only for the internet. */
static void add_endpoint (dialer_t *self, const char *endpoint)
{
    char host[256], port[16];
    bool seeks_better = self->race.once && self->way.kind == WAY_DIRECT;
    if (resolve_split_dialled (endpoint, host, port) < 0 ||
        (seeks_better && find_door (self, endpoint)))
        return;
    add_way (self, WAY_DIRECT, endpoint);
    if (!resolve_is_door (endpoint))
        return;
    bool proxied = self->all->proxy_applies (host, (uint16_t)strtoul (port, NULL, 10));
    if (proxied)
        add_way (self, WAY_PROXY, endpoint);
    if (self->way.kind == WAY_WEBSOCKET ||
        (proxied && self->facts.now_ms >= self->race.websocket_ms))
        add_way (self, WAY_WEBSOCKET, endpoint);
}

void ways_add_all (dialer_t *self)
{
    const endpoints_t *endpoints = self->has_found ? &self->found : &self->given;
    const record_strings_t *shared = self->all->shared_endpoints;
    const char *detour = self->detour;
    self->race.asking_ms = 0;
    for (size_t i = 0; i < endpoints->count && !(self->small_segments && *detour); i++)
        add_endpoint (self, endpoints->items[i]);
    if (*detour)
        add_way (self, WAY_DETOUR, detour);
    if (!self->facts.is_master || self->facts.now_ms < self->race.shared_ms)
        return;
    for (size_t i = 0; i < shared->count; i++)
        add_endpoint (self, shared->items[i]);
    if (ways_has_own_endpoint (self) && !PLANTED (SHARED_NEVER_RESTS))
        self->race.shared_ms = self->facts.now_ms + UNLIKELY_MS;
}

static bool has_same_host (const char *address, const char *other)
{
    size_t size = (size_t)(strrchr (address, ':') - address) + 1;
    return strncmp (address, other, size) == 0;
}

/*  A WebSocket helps only where something accepts connections, but lets only HTTPS pass. */
void ways_add_websocket (dialer_t *self, const way_name_t *connected)
{
    const char *door = connected->kind == WAY_DIRECT ? find_door (self, connected->endpoint) : NULL;
    if (!door || self->facts.now_ms < self->race.websocket_ms)
        return;
    for (const dialer_t *other = self->all->first; other; other = other->next)
        if (!record_key_equal (&other->key, &self->key) && other->facts.open &&
            has_same_host (connected->address, other->way.address))
            return;
    add_way (self, WAY_WEBSOCKET, door);
}
