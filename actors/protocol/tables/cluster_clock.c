/*  cluster_clock - a clock that all masters share and that cannot be set */
#include "actors/protocol/tables/cluster_clock.h"

#include <assert.h>

enum { SLEEP_MS = 10000 };

static int64_t clock_ns (const cluster_clock_t *self, const context_t *ctx)
{
    int64_t passed_ns = context_now (ctx) - self->now_ns;
    return self->ns + (passed_ns < MS_TO_NS (SLEEP_MS) ? passed_ns : 0);
}

int64_t cluster_clock_ms (const cluster_clock_t *self, const context_t *ctx)
{
    assert (self->ns);
    return NS_TO_MS (clock_ns (self, ctx));
}

void cluster_clock_follow (cluster_clock_t *self, const context_t *ctx, tables_txn_t *txn)
{
    int64_t ledger_ns = txn ? MS_TO_NS (ledger_number (txn, LEDGER_CLOCK)) : 0;
    self->ns = self->ns ? clock_ns (self, ctx) : MS_TO_NS (1);
    self->now_ns = context_now (ctx);
    if (ledger_ns > self->ns)
        self->ns = ledger_ns;
}
