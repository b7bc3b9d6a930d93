#include "actors/protocol/messages/assignment_change.h"

#include "runtime/memory.h"

#include <stdlib.h>
#include <string.h>

/* clang-format off */
#define RECORD_SELF assignment_change_t
RECORD_DEFINE (assignment_change, 1090, 0, "An assignment without what the worker knows of its groups.", ASSIGNMENT_CHANGE)
#undef RECORD_SELF
/* clang-format on */

static int compare_key (const void *key, const void *host)
{
    return record_key_compare (key, &(*(const group_host_t *const *)host)->node);
}

static int compare_hosts (const void *a, const void *b)
{
    return compare_key (&(*(const group_host_t *const *)a)->node, b);
}

host_index_t host_index_make (const group_view_t *view)
{
    host_index_t self = {.count = view->hosts.count};
    self.items = (const group_host_t **)memory_new ((self.count + 1) * sizeof (*self.items));
    for (size_t i = 0; i < self.count; i++)
        self.items[i] = &view->hosts.items[i];
    qsort ((void *)self.items, self.count, sizeof (*self.items), compare_hosts);
    return self;
}

const group_host_t *host_index_find (const host_index_t *self, const record_key_t *node)
{
    const group_host_t *const *found = (const group_host_t *const *)bsearch (
        node, (const void *)self->items, self->count, sizeof (*self->items), compare_key);
    return found ? *found : NULL;
}

/*  Lists the hosts in the order of their first ranks, and then of their shards, as the leader does. The
    choice of collectors depends on it. */
static void list_hosts (const group_view_t *old, const group_view_t *news, const bool *is_new,
                        group_view_t *view)
{
    const host_index_t olds = host_index_make (old), news_hosts = host_index_make (news);
    bool *is_listed = memory_new (old->hosts.count + news->hosts.count + 1);
    for (size_t i = 0; i < view->members.count + view->shards.count; i++) {
        const bool is_rank = i < view->members.count;
        const record_key_t *node = is_rank ? &view->members.items[i].node
                                           : &view->shards.items[i - view->members.count].node;
        const group_host_t *fresh = host_index_find (&news_hosts, node);
        const group_host_t *host =
            fresh || !is_rank || is_new[i] ? fresh : host_index_find (&olds, node);
        if (!host)
            continue;
        const size_t number = fresh ? old->hosts.count + (size_t)(host - news->hosts.items)
                                    : (size_t)(host - old->hosts.items);
        if (!is_listed[number])
            view->hosts.items[view->hosts.count++] = *host;
        is_listed[number] = true;
    }
    free (is_listed);
    free ((void *)olds.items);
    free ((void *)news_hosts.items);
}

static bool complete_view (const group_view_t *old, arena_t *arena, group_view_t *view)
{
    const group_view_t news = *view;
    const size_t world = old->members.count;
    if (strcmp (old->job_id, news.job_id) != 0 || news.members.count >= world)
        return strcmp (old->job_id, news.job_id) == 0 && news.members.count == world;
    bool *is_new = arena_alloc (arena, world);
    view->members.items = arena_copy (arena, old->members.items, world * sizeof (group_member_t));
    view->members.count = world;
    view->hosts.items = arena_alloc (arena, (world + news.shards.count) * sizeof (group_host_t));
    view->hosts.count = 0;
    if (arena->failed)
        return false;
    for (size_t i = 0; i < news.members.count; i++) {
        const group_member_t *member = &news.members.items[i];
        if (member->rank >= world)
            return false;
        view->members.items[member->rank] = *member;
        is_new[member->rank] = true;
    }
    list_hosts (old, &news, is_new, view);
    return true;
}

bool assignment_change_apply (const assignment_change_t *self, const assignment_t *old,
                              arena_t *arena, assignment_t *ret_assignment)
{
    assignment_t whole = self->assignment;
    if (old->version < self->base || old->version >= whole.version ||
        old->groups.count != whole.groups.count)
        return false;
    whole.groups.items = arena_alloc (arena, (whole.groups.count + 1) * sizeof (group_view_t));
    if (!whole.groups.items)
        return false;
    for (size_t i = 0; i < whole.groups.count; i++) {
        whole.groups.items[i] = self->assignment.groups.items[i];
        if (!complete_view (&old->groups.items[i], arena, &whole.groups.items[i]))
            return false;
    }
    *ret_assignment = whole;
    return true;
}
