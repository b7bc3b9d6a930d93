#include "actors/agent/rank_view.h"

#include "runtime/key_table.h"
#include "runtime/memory.h"

#include <stdlib.h>
#include <string.h>

static void *copy_items (const void *items, size_t count, size_t size)
{
    return count ? memcpy (memory_new (count * size), items, count * size) : NULL;
}

static void rename_host (group_host_t *host, const rank_host_t *own, bool follows_keys)
{
    bool is_own = record_key_equal (&host->node, &own->node);
    if (!is_own && follows_keys)
        return;
    const record_key_t *name = is_own ? &own->key : &host->credential;
    if (!record_key_is_zero (name))
        host->node = *name;
    host->credential = host->next_credential = (record_key_t){{0}};
    if (is_own && own->endpoint && host->endpoint && *host->endpoint)
        host->endpoint = own->endpoint;
}

group_view_t rank_view_make (const group_view_t *view, const rank_host_t *own, bool follows_keys)
{
    group_view_t copy = *view;
    key_table_t hosts = {0}; /* of the copy, by ID */
    copy.hosts.items = copy_items (view->hosts.items, view->hosts.count, sizeof (group_host_t));
    copy.members.items =
        copy_items (view->members.items, view->members.count, sizeof (group_member_t));
    copy.shards.items = copy_items (view->shards.items, view->shards.count, sizeof (group_shard_t));
    for (size_t i = 0; i < copy.hosts.count; i++) {
        group_host_t *host = &copy.hosts.items[i];
        if (!key_table_find (&hosts, &host->node))
            key_table_add (&hosts, &host->node, host);
        rename_host (host, own, follows_keys);
    }
    for (size_t i = 0; i < copy.members.count; i++) {
        const group_host_t *host = key_table_find (&hosts, &copy.members.items[i].node);
        if (host)
            copy.members.items[i].node = host->node;
    }
    for (size_t i = 0; i < copy.shards.count; i++) {
        group_shard_t *shard = &copy.shards.items[i];
        const group_host_t *host = key_table_find (&hosts, &shard->node);
        if (host && record_key_equal (&shard->node, &own->node))
            shard->endpoint = host->endpoint;
        if (host)
            shard->node = host->node;
    }
    key_table_free (&hosts);
    return copy;
}

void rank_view_free (group_view_t *self)
{
    free (self->hosts.items);
    free (self->members.items);
    free (self->shards.items);
}
