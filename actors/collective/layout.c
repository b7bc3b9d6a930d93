/*  layout - the members of a communicator, and which of them share a worker */
#include "actors/collective/layout.h"

#include "actors/collective/terms.h"
#include "runtime/key_table.h"

static size_t *make_numbers (size_t count)
{
    return memory_new (count * sizeof (size_t));
}

static void find_hosts (layout_t *self, const group_view_t *view)
{
    key_table_t nodes = {0};
    for (size_t member = 0; member < self->count; member++) {
        const record_key_t *node = &view->members.items[self->ranks[member]].node;
        const size_t *host = key_table_find (&nodes, node);
        if (!host)
            key_table_add (&nodes, node, &self->hosts[member]);
        self->hosts[member] = host ? *host : self->host_count++;
        self->digest = terms_digest (self->digest, self->hosts[member]);
    }
    key_table_free (&nodes);
}

static void sort_by_host (layout_t *self)
{
    size_t *placed = make_numbers (self->host_count + 1);
    self->firsts = make_numbers (self->host_count + 1);
    for (size_t member = 0; member < self->count; member++)
        self->firsts[self->hosts[member] + 1]++;
    for (size_t host = 0; host < self->host_count; host++)
        self->firsts[host + 1] += self->firsts[host];
    for (size_t member = 0; member < self->count; member++) {
        size_t host = self->hosts[member];
        self->by_host[self->firsts[host] + placed[host]++] = member;
    }
    free (placed);
}

void layout_init (layout_t *self, const group_view_t *view, const int64_t *ranks, size_t count,
                  size_t self_rank)
{
    *self = (layout_t){.count = count,
                       .ranks = make_numbers (count),
                       .others = make_numbers (count),
                       .members = make_numbers (view->members.count),
                       .world = view->members.count,
                       .hosts = make_numbers (count),
                       .by_host = make_numbers (count)};
    for (size_t rank = 0; rank < self->world; rank++)
        self->members[rank] = LAYOUT_NONE;
    for (size_t member = 0, other = 0; member < count; member++) {
        size_t rank = (size_t)ranks[member];
        self->ranks[member] = rank;
        self->members[rank] = member;
        if (rank != self_rank)
            self->others[other++] = rank;
    }
    self->self = self->members[self_rank];
    find_hosts (self, view);
    sort_by_host (self);
}

void layout_free (layout_t *self)
{
    free (self->ranks);
    free (self->others);
    free (self->members);
    free (self->hosts);
    free (self->by_host);
    free (self->firsts);
}

static const char *find_site (const group_view_t *view, const record_key_t *node)
{
    for (size_t i = 0; i < view->hosts.count; i++)
        if (record_key_equal (&view->hosts.items[i].node, node) && view->hosts.items[i].site)
            return view->hosts.items[i].site;
    return "";
}

size_t layout_count_sites (const layout_t *self, const group_view_t *view)
{
    const char **sites = memory_new ((self->host_count + 1) * sizeof (*sites));
    size_t count = 0;
    for (size_t host = 0; host < self->host_count; host++) {
        const size_t rank = self->ranks[layout_member_on (self, host, 0)];
        const char *site = sites[count] = find_site (view, &view->members.items[rank].node);
        size_t first = 0;
        while (first < count && strcmp (sites[first], site) != 0)
            first++;
        count += first == count;
    }
    free (sites);
    return count;
}

size_t layout_count_on (const layout_t *self, size_t host)
{
    return self->firsts[host + 1] - self->firsts[host];
}

size_t layout_member_on (const layout_t *self, size_t host, size_t index)
{
    return self->by_host[self->firsts[host] + index % layout_count_on (self, host)];
}
