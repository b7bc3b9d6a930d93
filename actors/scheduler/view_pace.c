#include "actors/scheduler/view_pace.h"

#include "runtime/fnv.h"
#include "runtime/key_table.h"

#include <string.h>

enum {
    SMALL_HOSTS = 32, /* a job on so few workers is not paced */
    /*  For each worker of the job. So what the leader does in a second grows only as the job does. */
    LOOK_MS = 1,
    RENEW_MS = 300,
};

static bool is_paced (const group_view_t *view)
{
    return view->min_ranks && view->hosts.count > SMALL_HOSTS;
}

static bool has_shard (const group_view_t *view, const record_key_t *node)
{
    for (size_t i = 0; i < view->shards.count; i++)
        if (record_key_equal (&view->shards.items[i].node, node))
            return true;
    return false;
}

static uint64_t add_record (uint64_t digest, const record_t *kind, const void *value)
{
    buffer_t bytes = {0};
    record_encode (kind, value, &bytes);
    digest = fnv_add (digest, bytes.data, bytes.size);
    buffer_free (&bytes);
    return digest;
}

static uint64_t add_ranks_of_site (uint64_t digest, const group_view_t *view, const char *site)
{
    key_table_t near = {0};
    for (group_host_t *host = view->hosts.items; host < view->hosts.items + view->hosts.count;
         host++)
        if (strcmp (host->site, site) == 0 && !key_table_find (&near, &host->node))
            key_table_add (&near, &host->node, host);
    for (size_t i = 0; i < view->members.count; i++)
        if (key_table_find (&near, &view->members.items[i].node))
            digest = add_record (digest, &group_member_record, &view->members.items[i]);
    key_table_free (&near);
    return digest;
}

/*  The collectors of a site are on its first workers that have a rank and a lane (aggregator/level.h).
    A collector waits for the ranks of its site, so it must learn at once that one is lost. */
static uint64_t add_hosts (uint64_t digest, const group_view_t *view, const record_key_t *worker)
{
    const group_host_t *const end = view->hosts.items + view->hosts.count;
    const group_host_t *own = view->hosts.items;
    size_t collectors = 0;
    bool collects = false;
    while (own < end && !record_key_equal (&own->node, worker))
        own++;
    for (const group_host_t *host = view->hosts.items; own < end && host < end; host++) {
        const bool is_near = strcmp (host->site, own->site) == 0;
        const bool may_collect = is_near && collectors < view->aggregation.shards;
        collectors += may_collect && *host->endpoint && !has_shard (view, &host->node);
        collects |= may_collect && host == own;
        if (may_collect || host == own || !record_key_is_zero (&host->next_credential))
            digest = add_record (digest, &group_host_record, host);
    }
    return collects ? add_ranks_of_site (digest, view, own->site) : digest;
}

static uint64_t add_view (uint64_t digest, const group_view_t *view, const record_key_t *worker)
{
    if (!is_paced (view) || has_shard (view, worker))
        return add_record (digest, &group_view_record, view);
    group_view_t rest = *view;
    rest.epoch = rest.members.count = rest.hosts.count = 0;
    for (size_t i = 0; i < view->members.count; i++)
        if (record_key_equal (&view->members.items[i].node, worker))
            digest = add_record (digest, &group_member_record, &view->members.items[i]);
    return add_hosts (add_record (digest, &group_view_record, &rest), view, worker);
}

static uint64_t digest_urgent (const assignment_t *assignment, const record_key_t *worker)
{
    uint64_t digest = FNV_EMPTY;
    for (size_t i = 0; i < assignment->tasks.count; i++) {
        task_order_t order = assignment->tasks.items[i];
        order.epoch = 0; /* the view has it, too */
        digest = add_record (digest, &task_order_record, &order);
    }
    for (size_t i = 0; i < assignment->shards.count; i++)
        digest = add_record (digest, &shard_order_record, &assignment->shards.items[i]);
    for (size_t i = 0; i < assignment->groups.count; i++)
        digest = add_view (digest, &assignment->groups.items[i], worker);
    return digest;
}

bool view_pace_defers (view_pace_t *self, const assignment_t *assignment,
                       const record_key_t *worker, int64_t now_ms)
{
    int64_t hosts = 0;
    for (size_t i = 0; i < assignment->groups.count; i++) {
        const group_view_t *view = &assignment->groups.items[i];
        if (is_paced (view) && (int64_t)view->hosts.count > hosts)
            hosts = (int64_t)view->hosts.count;
    }
    if (!hosts) {
        *self = (view_pace_t){0};
        return false;
    }
    const uint64_t digest = digest_urgent (assignment, worker);
    self->look_ms = now_ms + hosts * LOOK_MS;
    if (digest == self->digest && now_ms < self->renews_ms)
        return true;
    /*  From half of the pause to all of it, so that the workers' turns spread. */
    const int64_t half_ms = hosts * RENEW_MS / 2;
    self->digest = digest;
    self->renews_ms = now_ms + half_ms + (int64_t)((digest >> 32) % (uint64_t)half_ms);
    return false;
}
