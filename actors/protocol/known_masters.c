/*  known_masters - the masters of the cluster, as this node knows them */
#include "actors/protocol/known_masters.h"

#include "transport/resolve.h"

#include <stdlib.h>
#include <string.h>

static const master_t *find (const master_t *masters, size_t count, const record_key_t *key)
{
    for (size_t i = 0; i < count; i++)
        if (record_key_equal (&masters[i].key, key))
            return &masters[i];
    return NULL;
}

const master_t *known_masters_find (const known_masters_t *self, const record_key_t *key)
{
    return find (self->items, self->count, key);
}

static void copy (known_masters_t *self, uint64_t index, const master_t *masters, size_t count)
{
    self->index = index;
    self->count = 0;
    while (self->count < count && self->count < KNOWN_MASTERS_MAX &&
           record_clone (&master_record, &masters[self->count], &self->arena,
                         &self->items[self->count]) == 0)
        self->count++; /* a clone only fails when the node is stopping: memory.h */
}

void known_masters_init (known_masters_t *self, uint64_t index, const master_t *masters,
                         size_t count)
{
    arena_init (&self->arena, 0, NULL, 0);
    copy (self, index, masters, count);
}

void known_masters_clear (known_masters_t *self)
{
    arena_reset (&self->arena);
    self->count = 0;
}

link_dial_t known_masters_dial (const master_t *master, const char *endpoints[2])
{
    char host[256], port[16];
    bool has_door = master->api && resolve_split_dialled (master->api, host, port) >= 0;
    endpoints[0] = master->endpoint;
    endpoints[1] = master->api;
    return (link_dial_t){.node = master->key,
                         .endpoints = {endpoints, has_door ? 2 : 1},
                         .role = ROLE_MASTER,
                         .name = master->name};
}

static bool same_text (const char *a, const char *b)
{
    return strcmp (a ? a : "", b ? b : "") == 0;
}

/*  Opens a link to a master that is new or has other addresses. */
static void dial (context_t *ctx, const master_t *before, const master_t *master)
{
    const char *endpoints[2];
    address_t link = address_local ("link", 0);
    if (record_key_equal (&master->key, context_node (ctx)) || same_text (master->endpoint, "") ||
        (before && same_text (master->endpoint, before->endpoint) &&
         same_text (master->api, before->api)))
        return;
    link_dial_t body = known_masters_dial (master, endpoints);
    context_send (ctx, &link, &link_dial_record, &body);
}

static bool same (const known_masters_t *self, const master_t *masters, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const master_t *known = known_masters_find (self, &masters[i].key);
        if (!known || !record_equal (&master_record, known, &masters[i]))
            return false;
    }
    return self->count == count;
}

bool known_masters_take (known_masters_t *self, context_t *ctx, uint64_t index,
                         const master_t *masters, size_t count)
{
    if (count == 0 || count > KNOWN_MASTERS_MAX || index < self->index ||
        (index == self->index && same (self, masters, count)))
        return false;
    address_t link = address_local ("link", 0);
    for (size_t i = 0; i < count; i++)
        dial (ctx, known_masters_find (self, &masters[i].key), &masters[i]);
    for (size_t i = 0; i < self->count; i++)
        if (!find (masters, count, &self->items[i].key) &&
            !record_key_equal (&self->items[i].key, context_node (ctx)))
            context_send (ctx, &link, &link_hangup_record,
                          &(link_hangup_t){.node = self->items[i].key});
    arena_t old = self->arena;
    arena_init (&self->arena, 0, NULL, 0);
    copy (self, index, masters, count);
    arena_reset (&old); /* not earlier: masters may point into it */
    return true;
}

int known_masters_check_addresses (const char *endpoint, const char *api, nexus_error_t *error)
{
    if (!resolve_is_reachable (endpoint))
        return nexus_error_set (
            error, NEXUS_INVALID,
            "endpoint: expected tcp://HOST:PORT, where others reach it; found \"%.200s\"",
            endpoint);
    if (api && *api && (strncmp (api, "https://", 8) != 0 || strcspn (api + 8, ":/") == 0))
        return nexus_error_set (error, NEXUS_INVALID,
                                "api: expected https://HOST:PORT, found \"%.200s\"", api);
    return 0;
}
