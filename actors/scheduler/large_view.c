#include "actors/scheduler/large_view.h"

#include "runtime/fnv.h"

#include <string.h>

typedef struct {
    const char *name;
    size_t collectors;
    uint64_t hosts, ranks; /* digests: of the hosts that may collect, and of all ranks */
} site_digest_t;
typedef ARRAY (site_digest_t) site_digests_t;

static uint64_t hash_record (buffer_t *bytes, const record_t *kind, const void *value)
{
    buffer_clear (bytes);
    record_encode (kind, value, bytes);
    return fnv_add (FNV_EMPTY, bytes->data, bytes->size);
}

static uint64_t join (uint64_t digest, uint64_t hash)
{
    const uint64_t both[] = {digest, hash};
    return fnv_add (FNV_EMPTY, both, sizeof (both));
}

static large_host_t *find_host (const large_view_t *self, const record_key_t *node)
{
    const group_host_t *host = host_index_find (&self->index, node);
    return host ? &self->hosts.items[host - self->view.hosts.items] : NULL;
}

static size_t upsert_site (site_digests_t *sites, const char *name)
{
    for (size_t i = 0; i < sites->count; i++)
        if (strcmp (sites->items[i].name, name) == 0)
            return i;
    array_add (sites)->name = name;
    return sites->count - 1;
}

/*  The collectors of a site are on its first workers that have a rank and a lane (aggregator/level.h). Returns
    a digest of the hosts that change their keys, which all must know. */
static uint64_t take_hosts (large_view_t *self, buffer_t *bytes, site_digests_t *sites)
{
    const group_view_t *view = &self->view;
    uint64_t rotating = 0;
    self->hosts.count = 0;
    for (size_t i = 0; i < view->hosts.count; i++)
        *array_add (&self->hosts) =
            (large_host_t){.hash = hash_record (bytes, &group_host_record, &view->hosts.items[i]),
                           .site = upsert_site (sites, view->hosts.items[i].site)};
    for (size_t i = 0; i < view->shards.count; i++) {
        large_host_t *own = find_host (self, &view->shards.items[i].node);
        if (own)
            own->has_shard = true;
    }
    for (size_t i = 0; i < view->hosts.count; i++) {
        const group_host_t *host = &view->hosts.items[i];
        large_host_t *own = &self->hosts.items[i];
        site_digest_t *site = &sites->items[own->site];
        own->urgent = own->hash;
        own->collects = site->collectors < view->aggregation.shards;
        site->collectors += own->collects && *host->endpoint && !own->has_shard;
        if (own->collects)
            site->hosts = join (site->hosts, own->hash);
        if (!record_key_is_zero (&host->next_credential))
            rotating = join (rotating, own->hash);
        self->digest = join (self->digest, own->hash);
    }
    return rotating;
}

static void take_ranks (large_view_t *self, uint64_t serial, buffer_t *bytes, site_digests_t *sites)
{
    if (self->ranks.count != self->view.members.count)
        array_free (&self->ranks);
    array_extend (&self->ranks, self->view.members.count);
    for (size_t i = 0; i < self->ranks.count; i++) {
        const group_member_t *member = &self->view.members.items[i];
        large_host_t *host = find_host (self, &member->node);
        large_rank_t *rank = &self->ranks.items[i];
        const uint64_t own = hash_record (bytes, &group_member_record, member);
        const uint64_t hash = join (own, host ? host->hash : 0);
        if (hash != rank->hash)
            *rank = (large_rank_t){hash, serial};
        self->digest = join (self->digest, own);
        if (!host)
            continue;
        if (rank->serial > host->serial)
            host->serial = rank->serial;
        host->urgent = join (host->urgent, own);
        sites->items[host->site].ranks = join (sites->items[host->site].ranks, own);
    }
}

void large_view_set (large_view_t *self, const group_view_t *view, uint64_t serial)
{
    buffer_t bytes = {0};
    site_digests_t sites = {0};
    group_view_t rest = *view;
    rest.epoch = rest.members.count = rest.hosts.count = 0;
    self->view = *view;
    free ((void *)self->index.items);
    self->index = host_index_make (view);
    uint64_t common = hash_record (&bytes, &group_view_record, &rest);
    self->digest = join (common, view->epoch);
    common = join (common, take_hosts (self, &bytes, &sites));
    take_ranks (self, serial, &bytes, &sites);
    for (size_t i = 0; sites.items && i < self->hosts.count; i++) {
        large_host_t *host = &self->hosts.items[i];
        const site_digest_t *site = &sites.items[host->site];
        /*  A collector waits for the ranks of its site, so it must learn at once that one is lost. */
        const uint64_t near = join (site->hosts, host->collects ? site->ranks : 0);
        host->urgent = host->has_shard ? self->digest : join (join (common, near), host->urgent);
    }
    array_free (&sites);
    buffer_free (&bytes);
}

void large_view_free (large_view_t *self)
{
    array_free (&self->ranks);
    array_free (&self->hosts);
    free ((void *)self->index.items);
    *self = (large_view_t){0};
}

uint64_t large_view_urgent (const large_view_t *self, const record_key_t *worker)
{
    const large_host_t *host = find_host (self, worker);
    return host ? host->urgent : self->digest;
}

void large_view_trim (const large_view_t *self, uint64_t serial, arena_t *arena, group_view_t *copy)
{
    size_t count = 0;
    for (size_t i = 0; i < self->ranks.count; i++)
        count += self->ranks.items[i].serial > serial;
    if (count == self->ranks.count)
        return;
    group_member_t *members = arena_alloc (arena, (count + 1) * sizeof (*members));
    group_host_t *hosts =
        arena_alloc (arena, (count + self->view.shards.count + 1) * sizeof (*hosts));
    if (!members || !hosts)
        return;
    copy->members.items = members;
    copy->hosts.items = hosts;
    copy->members.count = copy->hosts.count = 0;
    for (size_t i = 0; i < self->ranks.count; i++)
        if (self->ranks.items[i].serial > serial)
            members[copy->members.count++] = self->view.members.items[i];
    for (size_t i = 0; i < self->hosts.count; i++)
        if (self->hosts.items[i].serial > serial || self->hosts.items[i].has_shard)
            hosts[copy->hosts.count++] = self->view.hosts.items[i];
}
