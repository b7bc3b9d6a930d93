#include "actors/registry/prober.h"

#include "actors/protocol/tables/ledger.h"
#include "actors/protocol/rules/reach.h"
#include "runtime/key_table.h"
#include "runtime/rate_limit.h"
#include "transport/link.h"
#include "transport/origin.h"
#include "transport/paths/path.h"
#include "transport/paths/probe.h"
#include "transport/resolve.h"

#include <stdio.h>

enum {
    TICK_MS = 1000,
    REPEAT_TICKS = 10,
    TIMEOUT_MS = 5000,
    SECOND_MS = 60000,
    LATER_MS = 300000,
    WORKERS_AT_ONCE = 16,
    /*  While thousands of workers join, the prober reads them all less often than they change. */
    READ_US_EACH = 100,
    READS_SAVED_MS = 1000
};

/*  The tests of one round. */
enum { TEST_PUBLIC = 1, TEST_DOOR = 2, TESTS = 4 };

typedef struct {
    uint64_t request; /* 0: none is open */
    bool answered;
    char endpoint[256];
    uint64_t round_trip_us;
} test_t;

typedef struct {
    record_key_t key;
    const worker_t *worker; /* in the arena; NULL: the ledger does not have it yet */
    bool connected;
    uint32_t network;
    uint64_t version; /* of what was tested */
    int64_t due_ns;
    unsigned rounds;
    test_t tests[TESTS];
} member_t;

typedef struct {
    tables_t *tables;
    arena_t arena;
    key_table_t members;
    bool stale, due;
    unsigned ticks;
    int64_t reads_ns; /* for rate_limit_take */
} prober_t;

static void report (context_t *ctx, const member_t *member)
{
    const test_t *tests = member->tests;
    const test_t *door =
        &tests[TEST_DOOR | (tests[TEST_DOOR | TEST_PUBLIC].answered * TEST_PUBLIC)];
    worker_reach_t reach = {.key = member->key,
                            .open = tests[TEST_PUBLIC].answered,
                            .door = door->answered ? door->endpoint : "",
                            .round_trip_us = door->round_trip_us,
                            .answers = tests[0].answered || tests[TEST_PUBLIC].answered,
                            .network = member->network};
    address_t broker = address_local ("broker", 0), scheduler = address_local ("scheduler", 0);
    context_send (ctx, &broker, &worker_reach_record, &reach);
    context_send (ctx, &scheduler, &worker_reach_record, &reach);
}

/*  ---- tests ---------------------------------------------------------------------- */

/*  Writes the endpoint that a test dials for an address of the worker. Returns false if the address is
    not for this test. A name counts as public. */
static bool endpoint_for (const worker_t *worker, const char *address, unsigned test,
                          char endpoint[256])
{
    char host[256], port[16];
    origin_t origin;
    if (resolve_split (address, host, port) == -1 || ((test & TEST_DOOR) && !worker->door))
        return false;
    bool numeric = origin_of_host (host, &origin);
    if (numeric && origin_is_local (&origin))
        return false;
    if (test & TEST_DOOR)
        snprintf (port, sizeof port, "%u", (unsigned)worker->door);
    snprintf (endpoint, 256, strchr (host, ':') ? "tcp://[%.200s]:%s" : "tcp://%.200s:%s", host,
              port);
    return (numeric && origin_is_private (&origin)) != (test & TEST_PUBLIC);
}

static void start_round (context_t *ctx, member_t *member)
{
    const record_strings_t *addresses = &member->worker->addresses;
    address_t probe = address_local ("probe", 0);
    for (unsigned test = 0; test < TESTS; test++) {
        char texts[PATH_ADDRESSES_MAX][256];
        const char *items[PATH_ADDRESSES_MAX];
        size_t count = 0;
        for (size_t i = 0; i < addresses->count && i < PATH_ADDRESSES_MAX; i++)
            if (endpoint_for (member->worker, addresses->items[i], test, texts[i]))
                items[count++] = texts[i];
        probe_ask_t ask =
            reach_probe (member->worker, (record_strings_t){items, count}, TIMEOUT_MS);
        if (count)
            member->tests[test].request =
                context_request (ctx, &probe, &probe_ask_record, &ask, 2 * TIMEOUT_MS);
    }
    member->due_ns = context_now (ctx) + MS_TO_NS (member->rounds++ ? LATER_MS : SECOND_MS);
}

static bool is_tested (const member_t *member)
{
    for (unsigned test = 0; test < TESTS; test++)
        if (member->tests[test].request)
            return true;
    return false;
}

static void start_rounds (prober_t *self, context_t *ctx)
{
    size_t busy = 0;
    for (size_t i = 0; i < self->members.count; i++)
        busy += is_tested (self->members.items[i].value);
    for (size_t i = 0; i < self->members.count && busy < WORKERS_AT_ONCE; i++) {
        member_t *member = self->members.items[i].value;
        if (!member->worker || !member->connected || context_now (ctx) < member->due_ns)
            continue;
        start_round (ctx, member);
        busy += is_tested (member);
    }
}

static void take_result (prober_t *self, context_t *ctx, const message_t *reply)
{
    const probe_answer_t *answer = message_body (reply, probe_answer);
    for (size_t i = 0; i < self->members.count; i++) {
        member_t *member = self->members.items[i].value;
        for (test_t *test = member->tests; test < member->tests + TESTS; test++) {
            if (test->request != reply->correlation)
                continue;
            *test =
                (test_t){.answered = answer, .round_trip_us = answer ? answer->round_trip_us : 0};
            snprintf (test->endpoint, sizeof test->endpoint, "%s", answer ? answer->endpoint : "");
            report (ctx, member);
            self->due = true;
            return;
        }
    }
}

/*  ---- the workers -------------------------------------------------------------------- */

static member_t *find_or_add (prober_t *self, const record_key_t *key)
{
    member_t *member = key_table_find (&self->members, key);
    if (!member) {
        member = memory_new (sizeof *member);
        member->key = *key;
        key_table_add (&self->members, key, member);
    }
    return member;
}

static void forget_absent (prober_t *self)
{
    for (size_t i = self->members.count; i > 0; i--) {
        member_t *member = self->members.items[i - 1].value;
        if (!member->worker && !member->connected)
            free (key_table_remove (&self->members, &member->key));
    }
}

static void follow_worker (prober_t *self, context_t *ctx, const worker_t *worker)
{
    member_t *member = find_or_add (self, &worker->key);
    member->worker = worker;
    if (member->version == reach_version (worker))
        return;
    member->version = reach_version (worker);
    member->due_ns = member->rounds = 0;
    memset (member->tests, 0, sizeof member->tests);
    report (ctx, member);
}

static int follow_ledger (prober_t *self, context_t *ctx, nexus_error_t *error)
{
    worker_t *workers = NULL;
    size_t count = 0;
    for (size_t i = 0; i < self->members.count; i++)
        ((member_t *)self->members.items[i].value)->worker = NULL;
    arena_reset (&self->arena);
    tables_txn_t *txn = tables_begin (self->tables, false, error);
    int rc = txn ? ledger_list_workers (txn, &self->arena, &workers, &count, error) : -1;
    tables_abort (&txn);
    for (size_t i = 0; rc == 0 && i < count; i++)
        follow_worker (self, ctx, &workers[i]);
    forget_absent (self);
    return rc;
}

static void take_connection (prober_t *self, context_t *ctx, const peer_event_t *event)
{
    member_t *member = find_or_add (self, &event->node);
    origin_t origin;
    member->connected = event->up;
    if (!event->up)
        return;
    bool remote = origin_of_host (event->address, &origin) && !origin_is_local (&origin);
    member->network = remote ? origin_hash (&origin) | 1 : 0;
    report (ctx, member);
    self->due = true;
}

/*  ---- the actor ------------------------------------------------------------------------ */

static void prober_receive (void *state, context_t *ctx, const message_t *message)
{
    prober_t *self = state;
    const peer_event_t *event = message_body (message, peer_event);
    if (message->role != ROLE_LOCAL)
        return;
    if (message->flags & MESSAGE_REPLY)
        take_result (self, ctx, message);
    else if (event && event->role == ROLE_WORKER)
        take_connection (self, ctx, event);
    else if (message_body (message, ledger_changed))
        self->stale = self->due = true;
}

static void prober_end_turn (void *state, context_t *ctx)
{
    prober_t *self = state;
    nexus_error_t error;
    int64_t cost_ns = (int64_t)self->members.count * READ_US_EACH * 1000;
    if (self->stale && !rate_limit_take (&self->reads_ns, context_now (ctx), cost_ns,
                                         cost_ns + MS_TO_NS (READS_SAVED_MS)))
        return; /* until the next tick */
    if (self->stale && follow_ledger (self, ctx, &error))
        context_fail (ctx, &error);
    else if (self->due)
        start_rounds (self, ctx);
    self->stale = self->due = false;
}

/*  Repeats the results for actors that were restarted. */
static void prober_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    prober_t *self = state;
    bool repeats = ++self->ticks % REPEAT_TICKS == 0;
    for (size_t i = 0; repeats && i < self->members.count; i++)
        if (((const member_t *)self->members.items[i].value)->connected)
            report (ctx, self->members.items[i].value);
    self->due = true;
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
}

static int prober_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    prober_t *self = state;
    address_t ledger = address_local ("ledger", 0), link = address_local ("link", 0);
    self->tables = ((const prober_args_t *)args)->tables;
    arena_init (&self->arena, 0, NULL, 0);
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = 1u << LEDGER_WORKERS});
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    context_after (ctx, MS_TO_NS (TICK_MS), 0);
    return 0;
}

static void prober_stop (void *state, context_t *ctx)
{
    (void)ctx;
    prober_t *self = state;
    for (size_t i = 0; i < self->members.count; i++)
        free (self->members.items[i].value);
    key_table_free (&self->members);
    arena_reset (&self->arena);
}

const behaviour_t prober_behaviour = {
    .name = "prober",
    .state_size = sizeof (prober_t),
    .start = prober_start,
    .receive = prober_receive,
    .timer = prober_timer,
    .end_turn = prober_end_turn,
    .stop = prober_stop,
};
