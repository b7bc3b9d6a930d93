/*  gpus - which GPUs of its worker a rank uses

    The rows of "held" have the GPUs of all ranks on a worker. A rank gets the lowest healthy
    numbers that no other rank has, among the GPUs that its job accepts. */
#include "actors/ledger/placement.h"
#include "actors/protocol/rules/constraints.h"

typedef struct {
    bool used[GPUS_MAX];
    arena_t *arena;
} usage_t;

static bool note_claim (void *context, slice_t key, slice_t value)
{
    usage_t *self = context;
    rank_claim_t claim;
    (void)key;
    if (!value.size ||
        record_decode (&rank_claim_record, value.data, value.size, self->arena, &claim, NULL))
        return true; /* an aggregator; a damaged row is found elsewhere */
    for (size_t i = 0; i < claim.devices.count; i++)
        if (claim.devices.items[i] >= 0 && claim.devices.items[i] < GPUS_MAX)
            self->used[claim.devices.items[i]] = true;
    return true;
}

bool application_choose_gpus (application_t *self, const worker_t *worker, const job_spec_t *spec,
                              uint64_t count, record_ints_t *ret_gpus)
{
    usage_t usage = {.arena = &self->arena};
    *ret_gpus = (record_ints_t){NULL, 0};
    if (!count)
        return true;
    ret_gpus->items = arena_alloc (&self->arena, count * sizeof (int64_t));
    tables_each (self->txn, LEDGER_PLACEMENTS,
                 (slice_t){worker->key.bytes, sizeof (worker->key.bytes)}, (slice_t){NULL, 0},
                 note_claim, &usage);
    for (size_t i = 0; ret_gpus->items && i < worker->gpus.count && ret_gpus->count < count; i++) {
        const gpu_t *gpu = &worker->gpus.items[i];
        if (gpu->index >= GPUS_MAX || usage.used[gpu->index] || *gpu->fault ||
            !constraints_accept_gpu (&spec->constraints, gpu->name, gpu->memory))
            continue;
        usage.used[gpu->index] = true;
        ret_gpus->items[ret_gpus->count++] = (int64_t)gpu->index;
    }
    return ret_gpus->count == count || !worker->gpus.count;
}
