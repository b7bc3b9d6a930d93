/*  scaling - the operation that says what waits and which workers are idle */
#include "actors/gateway/api/scaling.h"

#include "actors/protocol/messages/scaling.h"

enum { ANSWER_MS = 5000 };

typedef struct {
    int64_t until_ns; /* end of the wait */
    uint64_t index;   /* read before the leader is asked, so that the caller misses no change */
} waiting_t;

static int show_scaling (call_t *call)
{
    const scaling_t *document = call_reply (call, scaling);
    scaling_t *out = call->output;
    if (!document)
        return call_reply_failed (call);
    if (record_clone (&scaling_record, document, &call->arena, out))
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the list does not fit into memory");
    out->index = ((const waiting_t *)call->state)->index;
    return 0;
}

static int await_change (call_t *call)
{
    const scaling_query_t *query = call->input;
    const leadership_t *leadership = &call->masters->leadership;
    waiting_t *waiting = call->state;
    const int64_t left_ms = (waiting->until_ns - context_now (call->ctx)) / MS_TO_NS (1);
    waiting->index = ledger_number (call->txn, LEDGER_LAST_SCALING);
    if (waiting->index <= query->index && left_ms > 0)
        return call_ask_change (call, "", ledger_number (call->txn, LEDGER_LAST_EVENT), left_ms,
                                await_change);
    if (record_key_is_zero (&leadership->leader))
        return master_states_no_leader (call->masters, call->ctx, &call->error);
    address_t to = leadership->leading ? address_local ("scheduler", 0)
                                       : address_remote (&leadership->leader, "scheduler", 0);
    return call_ask (call, &to, &scaling_get_record, &(scaling_get_t){false}, ANSWER_MS,
                     show_scaling);
}

int api_get_scaling (call_t *call)
{
    const scaling_query_t *query = call->input;
    waiting_t *waiting = call->state = arena_alloc (&call->arena, sizeof (*waiting));
    if (!waiting)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the list does not fit into memory");
    waiting->until_ns = context_now (call->ctx) + MS_TO_NS ((int64_t)query->wait_ms);
    return await_change (call);
}
