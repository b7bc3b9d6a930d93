#include "actors/broker/broker.h"

#include "actors/broker/broker_rules.h"
#include "actors/protocol/rules/reach.h"
#include "actors/protocol/tunnel_leases.h"
#include "runtime/key_table.h"
#include "runtime/rate_limit.h"

#include <sodium.h>
#include <stdio.h>

enum {
    EXPECT_MS = 8000, /* for the reply of a host; less than the caller waits */
    GRANTS_MAX = 4096,
    TIDY_MS = 1000 /* between two looks at the leases */
};

/*  A tunnel whose host has not replied yet. */
typedef struct {
    uint64_t request;
    message_t *ask;   /* retained */
    message_t *grant; /* for the caller */
    record_key_t callee_ticket;
} pending_t;

/*  The states of rate_limit for a worker. */
typedef struct {
    int64_t first_ns, flows_ns;
} rates_t;

typedef struct {
    const broker_args_t *args;
    bool leading;
    ARRAY (broker_host_t) hosts;
    key_table_t rates; /* rates_t, for each worker that has asked lately */
    ARRAY (pending_t) pending;
    tunnel_lease_list_t leases; /* of the tunnels that this master hosts */
    uint64_t timer;
} broker_t;

/*  A message of a worker, while it is handled. */
typedef struct {
    context_t *ctx;
    const message_t *message;
    tables_txn_t *txn;
    arena_t arena;
} call_t;

static void tidy_soon (broker_t *self, context_t *ctx)
{
    if (!self->timer)
        self->timer = context_after (ctx, MS_TO_NS (TIDY_MS), 0);
}

/*  ---- tunnels -------------------------------------------------------------------- */

static void send_grant (context_t *ctx, const message_t *request, const tunnel_grant_t *grant,
                        const record_key_t *callee_ticket)
{
    const tunnel_ask_t *ask = request->body;
    address_t callee = address_remote (&ask->callee, "paths", 0);
    context_send (ctx, &callee, &tunnel_order_record,
                  &(tunnel_order_t){.id = ask->id,
                                    .caller = request->from.node,
                                    .doors = grant->doors,
                                    .ticket = *callee_ticket,
                                    .flow = ask->flow});
    context_reply (ctx, request, &tunnel_grant_record, grant);
}

static int grant_dialling_back (call_t *call, const broker_pair_t *pair, nexus_error_t *error)
{
    const tunnel_ask_t *ask = call->message->body;
    tunnel_grant_t grant = {.host = pair->caller.key,
                            .name = pair->caller.name,
                            .doors = broker_list_doors_back (pair, &call->arena)};
    if (!pair->caller.door)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "%s has no lane", pair->caller.name);
    if (!grant.doors.count)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "both workers have the same addresses");
    send_grant (call->ctx, call->message, &grant, &ask->ticket);
    return 0;
}

/*  Asks the host first: it has limits of its own. */
static void ask_host (broker_t *self, call_t *call, const broker_pair_t *pair, tunnel_grant_t grant)
{
    const tunnel_ask_t *ask = call->message->body;
    bool is_own = record_key_equal (&grant.host, context_node (call->ctx));
    address_t paths = address_remote (&grant.host, "paths", 0);
    address_t tunnels =
        is_own ? address_local ("tunnels", 0) : address_remote (&grant.host, "tunnels", 0);
    for (int end = 0; end < 2; end++) {
        tunnel_lease_t lease = {.job_id = pair->job_id,
                                .node = end ? pair->callee.key : pair->caller.key,
                                .index = ledger_number (call->txn, LEDGER_APPLIED)};
        if (is_own)
            tunnel_leases_add (&self->leases, &lease);
        else
            context_send (call->ctx, &paths, &tunnel_lease_record, &lease);
    }
    /*  Not context_random: tickets must be secret. */
    tunnel_expect_t expect = {.job_id = pair->job_id,
                              .caller = pair->caller.key,
                              .callee = pair->callee.key,
                              .flow = ask->flow};
    randombytes_buf (&expect.caller_ticket, sizeof expect.caller_ticket);
    randombytes_buf (&expect.callee_ticket, sizeof expect.callee_ticket);
    grant.ticket = expect.caller_ticket;
    *array_add (&self->pending) = (pending_t){
        .request = context_request (call->ctx, &tunnels, &tunnel_expect_record, &expect, EXPECT_MS),
        .ask = message_retain ((message_t *)call->message),
        .grant = message_new (&tunnel_grant_record, &grant, NULL, &tunnels, &tunnels),
        .callee_ticket = expect.callee_ticket};
}

static int take_ask (broker_t *self, call_t *call, nexus_error_t *error)
{
    const tunnel_ask_t *ask = call->message->body;
    broker_pair_t pair;
    if (broker_find_pair (call->txn, &call->message->from.node, &ask->callee, &call->arena, &pair,
                          error))
        return -1;
    if (!pair.callee.addresses.count)
        return nexus_error_set (error, NEXUS_INVALID, "%s has no lane", pair.callee.name);
    if (ask->kind == PATH_BACK)
        return grant_dialling_back (call, &pair, error);
    if (ask->kind != PATH_WORKER && ask->kind != PATH_MASTER)
        return nexus_error_set (error, NEXUS_INVALID, "this kind of path is not a tunnel");
    if (self->pending.count >= (ask->flow ? GRANTS_MAX / 2 : GRANTS_MAX))
        return nexus_error_set (error, NEXUS_EXHAUSTED, "%s is opening too many tunnels",
                                self->args->name);
    tunnel_grant_t grant = {
        .host = *context_node (call->ctx), .name = self->args->name, .leader = self->leading};
    if (ask->kind == PATH_WORKER) {
        worker_t worker;
        const broker_host_t *host = broker_choose_host (
            call->txn, self->hosts.items, self->hosts.count, &pair, ask, &call->arena, &worker);
        if (!host)
            return nexus_error_set (error, NEXUS_NOT_FOUND, "no other worker is open");
        grant = (tunnel_grant_t){.host = host->key,
                                 .name = worker.name,
                                 .doors = broker_list_doors (&worker, host->door, &call->arena)};
    }
    ask_host (self, call, &pair, grant);
    return 0;
}

static void remove_pending (broker_t *self, size_t i)
{
    message_release (&self->pending.items[i].ask);
    message_release (&self->pending.items[i].grant);
    array_remove_unordered (&self->pending, i);
}

static void take_reply (broker_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->pending.count; i++) {
        const pending_t *pending = &self->pending.items[i];
        if (pending->request != reply->correlation)
            continue;
        const tunnel_grant_t *grant = pending->grant->body;
        const failure_t *failure = message_body (reply, failure);
        if (message_body (reply, done))
            send_grant (ctx, pending->ask, grant, &pending->callee_ticket);
        else
            context_reply_failure (ctx, pending->ask, NEXUS_UNAVAILABLE, "%s: %s", grant->name,
                                   failure && failure->code != NEXUS_DEADLINE
                                       ? failure->text
                                       : "it does not answer the master");
        remove_pending (self, i);
        return;
    }
}

static int pass_on_failure (call_t *call, nexus_error_t *error)
{
    tunnel_failed_t failed = *(const tunnel_failed_t *)call->message->body;
    address_t caller = address_remote (&failed.peer, "paths", 0);
    broker_pair_t pair;
    if (broker_find_pair (call->txn, &failed.peer, &call->message->from.node, &call->arena, &pair,
                          error))
        return -1;
    failed.peer = call->message->from.node;
    context_send (call->ctx, &caller, &tunnel_failed_record, &failed);
    return 0;
}

static void answer_leases (call_t *call)
{
    const tunnel_leases_t *leases = call->message->body;
    tunnel_ends_t ends =
        broker_find_ends (call->txn, leases->leases.items, leases->leases.count, &call->arena);
    context_reply (call->ctx, call->message, &tunnel_ends_record, &ends);
}

/*  ---- workers -------------------------------------------------------------------- */

static const int64_t request_ns = MS_TO_NS (1000) / BROKER_REQUESTS_PER_S;

static bool is_within_rate (broker_t *self, context_t *ctx, const message_t *message)
{
    rates_t *rates = key_table_find (&self->rates, &message->from.node);
    if (!rates) {
        rates = memory_new (sizeof *rates);
        *rates = (rates_t){INT64_MIN, INT64_MIN};
        key_table_add (&self->rates, &message->from.node, rates);
        tidy_soon (self, ctx);
    }
    const tunnel_ask_t *ask = message_body (message, tunnel_ask);
    const tunnel_failed_t *failed = message_body (message, tunnel_failed);
    bool flow = (ask && ask->flow) || (failed && failed->flow);
    int64_t *next_ns = flow ? &rates->flows_ns : &rates->first_ns;
    const tunnel_leases_t *leases = message_body (message, tunnel_leases);
    int64_t cost = 1 + (leases ? (int64_t)leases->leases.count / 128 : 0);
    return rate_limit_take (next_ns, context_now (ctx), cost * request_ns,
                            (BROKER_BURST - 1) * request_ns);
}

static void take_from_worker (broker_t *self, context_t *ctx, const message_t *message)
{
    call_t call = {.ctx = ctx, .message = message};
    nexus_error_t error;
    int rc = 0;
    arena_init (&call.arena, 0, NULL, 0);
    if (!is_within_rate (self, ctx, message))
        rc = nexus_error_set (&error, NEXUS_EXHAUSTED,
                              "this worker asks for more than %d tunnels a second",
                              BROKER_REQUESTS_PER_S);
    else if (!(call.txn = tables_begin (self->args->tables, false, &error)))
        rc = -1;
    else if (message_body (message, tunnel_ask))
        rc = take_ask (self, &call, &error);
    else if (message_body (message, tunnel_failed))
        rc = pass_on_failure (&call, &error);
    else if (message_body (message, tunnel_leases))
        answer_leases (&call);
    if (rc)
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    if (call.txn)
        tables_abort (&call.txn);
    arena_reset (&call.arena);
}

static void take_reach (broker_t *self, context_t *ctx, const worker_reach_t *reach)
{
    bool offered = false;
    for (size_t i = self->hosts.count; i-- > 0;)
        if (record_key_equal (&self->hosts.items[i].key, &reach->key)) {
            offered = self->hosts.items[i].offered && self->hosts.items[i].open == reach->open;
            array_remove_unordered (&self->hosts, i);
        }
    if (!reach->door || !*reach->door)
        return;
    broker_host_t *host = array_add (&self->hosts);
    *host = (broker_host_t){.key = reach->key,
                            .open = reach->open,
                            .round_trip_us = reach->round_trip_us,
                            .offered = offered};
    snprintf (host->door, sizeof host->door, "%s", reach->door);
    if (!offered)
        tidy_soon (self, ctx);
}

/*  Without an offer, the tunnels of this master would move only at their next review. */
static void offer_new_hosts (broker_t *self, context_t *ctx, tables_txn_t *txn, arena_t *arena)
{
    const broker_host_t *newest = NULL;
    for (size_t i = 0; i < self->hosts.count; i++) {
        broker_host_t *host = &self->hosts.items[i];
        worker_t worker;
        bool may_host = broker_may_host (txn, &host->key, arena, &worker);
        if (may_host && !host->offered)
            newest = host;
        host->offered = may_host;
    }
    for (size_t i = 0; newest && i < self->leases.count; i++) {
        address_t paths = address_remote (&self->leases.items[i].node, "paths", 0);
        context_send (ctx, &paths, &tunnel_offer_record, &(tunnel_offer_t){newest->key});
    }
}

/*  ---- the actor -------------------------------------------------------------------- */

static void follow_ledger (broker_t *self, context_t *ctx)
{
    tables_txn_t *txn = tables_begin (self->args->tables, false, NULL);
    if (!txn)
        return;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    tunnel_ends_t ends = broker_find_ends (txn, self->leases.items, self->leases.count, &arena);
    tunnel_leases_end (&self->leases, ctx, &ends);
    for (size_t i = self->hosts.count; i-- > 0;) {
        ledger_key_t key = ledger_key_node (&self->hosts.items[i].key);
        if (!tables_get (txn, LEDGER_WORKERS, ledger_slice (&key), &(slice_t){NULL, 0}))
            array_remove_unordered (&self->hosts, i);
    }
    offer_new_hosts (self, ctx, txn, &arena);
    tables_abort (&txn);
    arena_reset (&arena);
}

static void broker_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    broker_t *self = state;
    self->timer = 0;
    follow_ledger (self, ctx);
    for (size_t i = self->rates.count; i-- > 0;) {
        const key_table_entry_t entry = self->rates.items[i];
        const rates_t *rates = entry.value;
        int64_t before_ns = context_now (ctx) - BROKER_BURST * request_ns;
        if (rates->first_ns < before_ns && rates->flows_ns < before_ns)
            free (key_table_remove (&self->rates, &entry.key));
    }
    if (self->rates.count)
        tidy_soon (self, ctx);
}

static void broker_receive (void *state, context_t *ctx, const message_t *message)
{
    broker_t *self = state;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message->role == ROLE_WORKER)
        take_from_worker (self, ctx, message);
    else if (message->role != ROLE_LOCAL)
        return;
    else if (message_body (message, worker_reach))
        take_reach (self, ctx, message->body);
    else if (message_body (message, leadership))
        self->leading = ((const leadership_t *)message->body)->leading;
    else if (message_body (message, ledger_changed) && (self->leases.count || self->hosts.count))
        tidy_soon (self, ctx);
}

static int broker_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    broker_t *self = state;
    self->args = args;
    address_t ledger = address_local ("ledger", 0), election = address_local ("election", 0);
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true,
                                        .tables = UINT64_C (1) << LEDGER_WORKERS |
                                                  UINT64_C (1) << LEDGER_JOBS |
                                                  UINT64_C (1) << LEDGER_ACTIVE});
    context_send (ctx, &election, &leadership_subscribe_record,
                  &(leadership_subscribe_t){.on = true});
    return 0;
}

static void broker_stop (void *state, context_t *ctx)
{
    (void)ctx;
    broker_t *self = state;
    while (self->pending.count)
        remove_pending (self, 0);
    for (size_t i = 0; i < self->rates.count; i++)
        free (self->rates.items[i].value);
    key_table_free (&self->rates);
    array_free (&self->pending);
    array_free (&self->hosts);
    tunnel_leases_free (&self->leases);
}

const behaviour_t broker_behaviour = {
    .name = "broker",
    .state_size = sizeof (broker_t),
    .start = broker_start,
    .receive = broker_receive,
    .timer = broker_timer,
    .stop = broker_stop,
};
