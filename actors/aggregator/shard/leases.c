/*  leases - keeps results in shared memory until the ranks have read them */
#include "actors/aggregator/shard/leases.h"

/*  Of one rank. Both are far above what a rank has on its way. */
enum { SLOTS_MAX = 1 << 16 };
#define BYTES_MAX (UINT64_C (4) << 30)
/*  A push that was delayed is at most so many transfers behind. Further behind is the first ticket of
    a process that has joined again, which is random. */
enum { BEHIND_MAX = 1 << 20 };

static void end_lease (lessee_t *lessee, lease_t *lease)
{
    lessee->bytes -= lease->payload ? lease->payload->size : 0;
    payload_release (&lease->payload);
}

static void hand_over (lessee_t *lessee, shared_memory_t *memory)
{
    for (size_t i = 0; i < lessee->slots.count; i++) {
        lease_t *lease = &lessee->slots.items[i];
        if (lease->payload)
            shared_memory_keep (memory, &lessee->key, lease->payload);
        end_lease (lessee, lease);
    }
    array_free (&lessee->slots);
}

void leases_take_ticket (leases_t *self, size_t rank, uint64_t ticket)
{
    size_t slot = (size_t)(ticket & UINT32_MAX);
    lessee_t *lessee = rank < self->ranks.count ? &self->ranks.items[rank] : NULL;
    if (!lessee || slot >= lessee->slots.count)
        return;
    lease_t *lease = &lessee->slots.items[slot];
    uint32_t behind = lease->serial - (uint32_t)(ticket >> 32); /* wraps around if it is ahead */
    if (behind > BEHIND_MAX)
        end_lease (lessee, lease);
}

bool leases_grant (leases_t *self, size_t rank, const record_key_t *key, uint64_t ticket,
                   payload_t *payload)
{
    size_t slot = (size_t)(ticket & UINT32_MAX);
    uint32_t serial = (uint32_t)(ticket >> 32);
    if (slot >= SLOTS_MAX)
        return false;
    array_extend (&self->ranks, rank + 1);
    lessee_t *lessee = &self->ranks.items[rank];
    array_extend (&lessee->slots, slot + 1);
    lease_t *lease = &lessee->slots.items[slot];
    if (lease->payload) /* the rank may still read the first answer */
        return lease->payload == payload && lease->serial == serial;
    if (lessee->bytes + payload->size > BYTES_MAX)
        return false;
    lessee->key = *key;
    lessee->bytes += payload->size;
    *lease = (lease_t){serial, payload_retain (payload)};
    return true;
}

void leases_set_view (leases_t *self, shared_memory_t *memory, const group_view_t *view)
{
    for (size_t rank = 0; rank < self->ranks.count; rank++)
        if (rank >= view->members.count ||
            !record_key_equal (&self->ranks.items[rank].key, &view->members.items[rank].key))
            hand_over (&self->ranks.items[rank], memory);
}

void leases_free (leases_t *self, shared_memory_t *memory)
{
    for (size_t rank = 0; rank < self->ranks.count; rank++)
        hand_over (&self->ranks.items[rank], memory);
    array_free (&self->ranks);
}
