#include "actors/agent/rank_view.h"

#include "runtime/memory.h"

#include <stdlib.h>
#include <string.h>

static void *copy_items (const void *items, size_t count, size_t size)
{
    return count ? memcpy (memory_new (count * size), items, count * size) : NULL;
}

group_view_t rank_view_make (const group_view_t *view, const rank_host_t *own)
{
    const record_key_t name = record_key_is_zero (&own->key) ? own->node : own->key;
    const char *endpoint = NULL;
    group_view_t copy = *view;
    copy.hosts.items = copy_items (view->hosts.items, view->hosts.count, sizeof (group_host_t));
    copy.members.items =
        copy_items (view->members.items, view->members.count, sizeof (group_member_t));
    copy.shards.items = copy_items (view->shards.items, view->shards.count, sizeof (group_shard_t));
    for (size_t i = 0; i < copy.hosts.count; i++) {
        group_host_t *host = &copy.hosts.items[i];
        if (!record_key_equal (&host->node, &own->node))
            continue;
        host->node = name;
        host->credential = host->next_credential = (record_key_t){{0}};
        if (own->endpoint && host->endpoint && *host->endpoint)
            host->endpoint = own->endpoint;
        endpoint = host->endpoint;
    }
    for (size_t i = 0; i < copy.members.count; i++)
        if (record_key_equal (&copy.members.items[i].node, &own->node))
            copy.members.items[i].node = name;
    for (size_t i = 0; i < copy.shards.count; i++) {
        group_shard_t *shard = &copy.shards.items[i];
        if (!record_key_equal (&shard->node, &own->node))
            continue;
        shard->node = name;
        shard->endpoint = endpoint ? endpoint : shard->endpoint;
    }
    return copy;
}

void rank_view_free (group_view_t *self)
{
    free (self->hosts.items);
    free (self->members.items);
    free (self->shards.items);
}
