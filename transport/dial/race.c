#include "transport/dial/race.h"

#include "transport/origin.h"
#include "transport/resolve.h"

#include <stdio.h>

enum {
    HOLD_MS_MIN = 1000,
    HOLD_MS_MAX = 10000,
    HOLD_ROUND_TRIPS = 6, /* a handshake takes four */
    PAUSE_MS_MIN = 200,
    PAUSE_MS_MAX = 2000,
    REJECTED_MS_MAX = 5000,
    MINUTE_MS = 60000
};

void endpoints_set (endpoints_t *self, const record_strings_t *endpoints)
{
    char host[256], port[16];
    self->count = 0;
    for (size_t i = 0; i < endpoints->count && self->count < ENDPOINTS_MAX; i++)
        if (resolve_split_dialled (endpoints->items[i], host, port) >= 0)
            snprintf (self->items[self->count++], sizeof self->items[0], "%s", endpoints->items[i]);
}

bool endpoints_have (const endpoints_t *self, const char *endpoint)
{
    for (size_t i = 0; i < self->count; i++)
        if (strcmp (self->items[i], endpoint) == 0)
            return true;
    return false;
}

race_way_t race_way_make (way_kind_t kind, const char *endpoint, const char *address)
{
    race_way_t way = {.name.kind = kind};
    char host[256], port[16];
    origin_t origin;
    snprintf (way.name.endpoint, sizeof way.name.endpoint, "%s", endpoint);
    if (kind == WAY_PROXY || kind == WAY_WEBSOCKET ||
        resolve_split_dialled (address ? address : endpoint, host, port) != 0)
        return way;
    snprintf (way.name.address, sizeof way.name.address,
              strchr (host, ':') ? "tcp://[%.46s]:%s" : "tcp://%.46s:%s", host, port);
    way.is_private = origin_of_host (host, &origin) && origin_is_private (&origin);
    return way;
}

static const char *target_of (const way_name_t *name)
{
    return *name->address ? name->address : name->endpoint;
}

bool way_name_equal (const way_name_t *a, const way_name_t *b)
{
    return a->kind == b->kind && strcmp (target_of (a), target_of (b)) == 0;
}

bool way_is_running (const race_way_t *way)
{
    return way->state == WAY_CONNECTING || way->state == WAY_HANDSHAKE;
}

bool way_needs_lookup (const way_name_t *name)
{
    return name->kind == WAY_DIRECT && !*name->address;
}

race_way_t *race_find (const ways_t *ways, const way_name_t *name)
{
    for (size_t i = 0; i < ways->count; i++)
        if (way_name_equal (&ways->items[i].name, name))
            return &ways->items[i];
    return NULL;
}

bool race_insert (ways_t *ways, size_t index, const race_way_t *way)
{
    if (ways->count == RACE_WAYS_MAX || race_find (ways, &way->name))
        return false;
    *array_insert (ways, index) = *way;
    return true;
}

void race_sweep (ways_t *ways)
{
    for (size_t i = ways->count; i-- > 0;)
        if (!way_is_running (&ways->items[i]))
            array_remove (ways, i);
}

size_t race_count (const ways_t *ways, way_state_t state)
{
    size_t count = 0;
    for (size_t i = 0; i < ways->count; i++)
        count += ways->items[i].state == state;
    return count;
}

static int rank_of (const race_way_t *way)
{
    return way->worked ? 0 : 1 + 2 * (int)way->name.kind + !way->is_private;
}

/*  Returns until when a running way keeps the next one from starting. */
static int64_t held_until_ms (const race_way_t *running, const race_way_t *next)
{
    if (running->state == WAY_CONNECTING)
        return running->started_ms +
               (next->name.kind >= WAY_DETOUR ? RACE_DETOUR_MS : RACE_STEP_MS);
    int64_t hold_ms = HOLD_ROUND_TRIPS * (running->connected_ms - running->started_ms);
    if (hold_ms < HOLD_MS_MIN)
        hold_ms = HOLD_MS_MIN;
    return running->connected_ms + (hold_ms < HOLD_MS_MAX ? hold_ms : HOLD_MS_MAX);
}

race_next_t race_next (const ways_t *ways, int64_t now_ms)
{
    race_next_t next = {NULL, 0};
    for (size_t i = 0; i < ways->count; i++) {
        race_way_t *way = &ways->items[i];
        if (way->state == WAY_WAITING && (!next.way || rank_of (way) < rank_of (next.way)))
            next.way = way;
    }
    for (size_t i = 0; next.way && i < ways->count; i++) {
        const race_way_t *way = &ways->items[i];
        int64_t wait_ms = way_is_running (way) ? held_until_ms (way, next.way) - now_ms : 0;
        if (wait_ms > next.wait_ms)
            next.wait_ms = wait_ms;
    }
    return next;
}

int64_t race_pause_ms (unsigned round, bool rejected, uint64_t random)
{
    int64_t max_ms = rejected ? REJECTED_MS_MAX : PAUSE_MS_MAX;
    int64_t pause_ms = round < 8 ? PAUSE_MS_MIN << round : max_ms;
    if (pause_ms > max_ms)
        pause_ms = max_ms;
    return pause_ms / 2 + (int64_t)(random % (uint64_t)pause_ms);
}

int64_t race_retry_ms (unsigned tries)
{
    return (int64_t)MINUTE_MS * (tries == 0 ? 1 : tries == 1 ? 5 : 30);
}
