#include "actors/protocol/tunnel_leases.h"

static void remove_lease (tunnel_lease_list_t *self, size_t i)
{
    free ((void *)(uintptr_t)self->items[i].job_id);
    array_remove (self, i);
}

void tunnel_leases_add (tunnel_lease_list_t *self, const tunnel_lease_t *lease)
{
    for (size_t i = 0; i < self->count; i++)
        if (record_key_equal (&self->items[i].node, &lease->node) &&
            strcmp (self->items[i].job_id, lease->job_id) == 0)
            return;
    if (self->count == TUNNEL_LEASES_MAX)
        remove_lease (self, 0);
    *array_add (self) = (tunnel_lease_t){
        .job_id = memory_copy_text (lease->job_id), .node = lease->node, .index = lease->index};
}

void tunnel_leases_end (tunnel_lease_list_t *self, context_t *ctx, const tunnel_ends_t *ends)
{
    address_t tunnels = address_local ("tunnels", 0);
    for (size_t e = 0; e < ends->ends.count; e++) {
        const tunnel_end_t *end = &ends->ends.items[e];
        size_t before = self->count;
        for (size_t i = self->count; i-- > 0;)
            if (strcmp (self->items[i].job_id, end->job_id) == 0 ||
                record_key_equal (&self->items[i].node, &end->node))
                remove_lease (self, i);
        if (self->count < before)
            context_send (ctx, &tunnels, &tunnel_end_record, end);
    }
}

void tunnel_leases_free (tunnel_lease_list_t *self)
{
    while (self->count)
        remove_lease (self, self->count - 1);
    array_free (self);
}
