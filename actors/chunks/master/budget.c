/*  budget - how much of the store the outputs of one worker may take in a day

    Outputs stay until a purge, so a faulty worker must not be able to take all room at once. Copies from
    other masters count, too: a worker gains nothing by asking all masters.

    Checkpoints have no budget. A healthy training replaces them so often that it sends many times the
    size of the store in a day. */
#include "actors/chunks/master/chunks_private.h"

#include "actors/protocol/tables/ledger.h"
#include "runtime/record/units.h"

#include <stdlib.h>

enum {
    DAY_MS = 86400000,
    BLOCK_BYTES = 4096 /* the least that a chunk takes on a disk */
};

/*  What a worker has stored in the day since its first chunk. */
typedef struct {
    uint64_t bytes;
    int64_t since_ns;
} spent_t;

void budget_refresh (chunks_t *self, context_t *ctx)
{
    key_table_t *workers = &self->budget.workers;
    nexus_error_t error;
    for (size_t i = workers->count; i-- > 0;) {
        const key_table_entry_t entry = workers->items[i];
        if (context_now (ctx) - ((const spent_t *)entry.value)->since_ns >= MS_TO_NS (DAY_MS))
            free (key_table_remove (workers, &entry.key));
    }
    tables_txn_t *txn = tables_begin (self->args->tables, false, &error);
    if (txn)
        self->budget.applies = !self->args->checkpoints && tables_count (txn, LEDGER_WORKERS) > 1;
    tables_abort (&txn);
}

static uint64_t find_daily (const chunks_t *self)
{
    return (chunk_store_bytes (self->store) + room_find (self)) / 2;
}

uint64_t budget_find_left (const chunks_t *self, const record_key_t *worker)
{
    if (!self->budget.applies || !worker)
        return UINT64_MAX;
    const spent_t *spent = key_table_find (&self->budget.workers, worker);
    uint64_t daily = find_daily (self), bytes = spent ? spent->bytes : 0;
    return daily > bytes ? daily - bytes : 0;
}

void budget_spend (chunks_t *self, context_t *ctx, const record_key_t *worker, size_t size)
{
    spent_t *spent = key_table_find (&self->budget.workers, worker);
    if (!spent) {
        spent = memory_new (sizeof (*spent));
        spent->since_ns = context_now (ctx);
        key_table_add (&self->budget.workers, worker, spent);
    }
    spent->bytes += size > BLOCK_BYTES ? size : BLOCK_BYTES;
}

void budget_explain (const chunks_t *self, nexus_error_t *error)
{
    nexus_error_set (error, NEXUS_EXHAUSTED,
                     "one worker may store %s of outputs a day, half of what a master can hold "
                     "(files.size of the masters, or their disks)",
                     figure_bytes (find_daily (self)).text);
}

void budget_stop (chunks_t *self)
{
    for (size_t i = 0; i < self->budget.workers.count; i++)
        free (self->budget.workers.items[i].value);
    key_table_free (&self->budget.workers);
}
