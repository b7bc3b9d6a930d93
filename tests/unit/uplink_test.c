/*  uplink_test - what is sent again, and when; which answers count */
#include "actors/aggregator/uplink.h"
#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <cmocka.h>

/*  The owner: counts what the uplink tells it. */
typedef struct {
    uplink_t up;
    unsigned loaded, ended, dropped, replaced, outdated;
    int status; /* of the last transfer that has ended */
} owner_t;

typedef struct {
    harness_t *h;
    owner_t *owner;
    shard_address_t shard;
    uint64_t start;
    uint64_t ticket; /* of the last push */
} fixture_t;

static payload_t *load (void *owner, context_t *ctx, transfer_t *transfer, chunk_push_t *push)
{
    (void)ctx;
    (void)transfer;
    (void)push;
    uint8_t *data;
    ((owner_t *)owner)->loaded++;
    payload_t *payload = payload_alloc (4, &data);
    memset (data, 0, 4);
    return payload;
}

static void ended (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload)
{
    (void)ctx;
    (void)transfer;
    (void)payload;
    ((owner_t *)owner)->ended++;
    ((owner_t *)owner)->status = result->status;
}

static void dropped (void *owner, transfer_t *transfer)
{
    (void)transfer;
    ((owner_t *)owner)->dropped++;
}

static void replaced (void *owner, context_t *ctx, size_t peer)
{
    (void)ctx;
    (void)peer;
    ((owner_t *)owner)->replaced++;
}

static void outdated (void *owner, context_t *ctx)
{
    (void)ctx;
    ((owner_t *)owner)->outdated++;
}

static const uplink_events_t events = {load, ended, dropped, replaced, outdated};

static int owner_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)args;
    (void)error;
    owner_t *self = state;
    self->up.events = &events;
    self->up.owner = self;
    self->up.job_id = "job-1";
    uplink_set_identity (&self->up, ctx, 2, 77);
    context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), 0);
    return 0;
}

static void owner_receive (void *state, context_t *ctx, const message_t *message)
{
    owner_t *self = state;
    uplink_receive (&self->up, ctx, message, message_body (message, chunk_result));
}

static void owner_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    (void)data;
    uplink_tick (&((owner_t *)state)->up, ctx);
    context_after (ctx, MS_TO_NS (UPLINK_TICK_MS), 0);
}

static void owner_stop (void *state, context_t *ctx)
{
    (void)ctx;
    uplink_free (&((owner_t *)state)->up);
}

static const behaviour_t owner_behaviour = {.name = "owner",
                                            .state_size = sizeof (owner_t),
                                            .start = owner_start,
                                            .receive = owner_receive,
                                            .timer = owner_timer,
                                            .stop = owner_stop};

static void set_shard (fixture_t *f)
{
    uplink_set_peer (&f->owner->up, harness_context (f->h), 0, &f->shard);
}

static void set_up (fixture_t *f)
{
    *f = (fixture_t){.start = 9};
    f->h = harness_new (&owner_behaviour, NULL, NULL, NULL);
    assert_non_null (f->h);
    harness_set_role (f->h, ROLE_WORKER);
    f->owner = harness_state (f->h);
    f->shard = (shard_address_t){
        .node = {{8}}, .instance = shard_instance ("job-1", 0), .generation = 1, .ready = true};
    set_shard (f);
}

static void tear_down (fixture_t *f)
{
    harness_destroy (&f->h);
}

static transfer_t *send (fixture_t *f, push_mode_t mode)
{
    chunk_push_t push = {.terms = {.tensor = "w", .step = 1}, .mode = (int)mode};
    return uplink_send (&f->owner->up, harness_context (f->h), 0, &push, NULL, 4);
}

static const chunk_push_t *expect (fixture_t *f, push_mode_t mode)
{
    const chunk_push_t *push = harness_expect (f->h, chunk_push);
    assert_non_null (push);
    assert_int_equal (push->mode, mode);
    assert_memory_equal (&harness_message (f->h)->to.node, &f->shard.node, 32);
    f->ticket = push->ticket;
    assert_true (harness_quiet (f->h));
    return push;
}

static void answer (fixture_t *f, chunk_status_t status)
{
    chunk_result_t result = {.ticket = f->ticket,
                             .shard = f->shard.shard,
                             .generation = f->shard.generation,
                             .start = f->start,
                             .status = (int)status,
                             .text = "rank 1"};
    address_t from = address_remote (&f->shard.node, "shard", f->shard.instance);
    harness_deliver (f->h, &from, &chunk_result_record, &result);
}

/*  ---- tests ---------------------------------------------------------------------------------- */

static void test_lost_messages (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    send (&f, PUSH_CONTRIBUTE);
    const chunk_push_t *push = expect (&f, PUSH_CONTRIBUTE);
    assert_int_equal (push->member, 2);
    assert_int_equal (push->incarnation, 77);
    harness_advance (f.h, 900);
    assert_true (harness_quiet (f.h));
    harness_advance (f.h, 200);
    expect (&f, PUSH_ASK); /* without the data, which may have arrived */
    answer (&f, CHUNK_MISSING);
    expect (&f, PUSH_CONTRIBUTE);
    answer (&f, CHUNK_PENDING);
    assert_string_equal (f.owner->up.peers.items[0].waiting, "rank 1");
    answer (&f, CHUNK_DONE);
    assert_int_equal (f.owner->ended, 1);
    assert_int_equal (f.owner->loaded, 2);
    answer (&f, CHUNK_DONE); /* repeated by the network */
    assert_int_equal (f.owner->ended, 1);
    harness_advance (f.h, 60000);
    assert_true (harness_quiet (f.h));
    assert_int_equal (f.owner->up.bytes, 0);
    tear_down (&f);
}

static void test_new_connection (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    send (&f, PUSH_CONTRIBUTE);
    expect (&f, PUSH_CONTRIBUTE);
    uplink_reconnected (&f.owner->up, harness_context (f.h), &f.shard.node);
    assert_true (expect (&f, PUSH_ASK)->lost); /* a result, too, may be lost */
    record_key_t other = {{99}};
    uplink_reconnected (&f.owner->up, harness_context (f.h), &other);
    assert_true (harness_quiet (f.h));
    tear_down (&f);
}

/*  A shard greets when it starts. What came before that is lost. */
static void test_greeting (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    send (&f, PUSH_RESULT);
    expect (&f, PUSH_RESULT);
    f.ticket = 0;
    answer (&f, CHUNK_SENT);
    expect (&f, PUSH_ASK);
    answer (&f, CHUNK_WANTED);
    expect (&f, PUSH_RESULT);
    f.ticket = 0;
    answer (&f, CHUNK_SENT); /* it greets several times */
    assert_true (harness_quiet (f.h));
    tear_down (&f);
}

static void test_wanted_data_travels_once (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    send (&f, PUSH_RESULT);
    const uint64_t asked = expect (&f, PUSH_RESULT)->ticket;
    answer (&f, CHUNK_WANTED);
    const uint64_t sent = expect (&f, PUSH_RESULT)->ticket;
    f.ticket = asked;
    answer (&f, CHUNK_WANTED); /* to a second question, which has left before the data */
    assert_true (harness_quiet (f.h));
    f.ticket = sent;
    answer (&f, CHUNK_DONE);
    assert_int_equal (f.owner->ended, 1);
    tear_down (&f);
}

/*  A slot that is used again tells the shard that its last result was read. */
static void test_reserved_slot (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    uint64_t ticket = send (&f, PUSH_CONTRIBUTE)->push.ticket;
    expect (&f, PUSH_CONTRIBUTE);
    answer (&f, CHUNK_DONE);
    uplink_reserve (&f.owner->up, ticket);
    assert_true ((uint32_t)send (&f, PUSH_CONTRIBUTE)->push.ticket != (uint32_t)ticket);
    uplink_unreserve (&f.owner->up, ticket);
    assert_true ((uint32_t)send (&f, PUSH_CONTRIBUTE)->push.ticket == (uint32_t)ticket);
    tear_down (&f);
}

/*  Otherwise the first shard would keep its result in shared memory. */
static void test_slot_stays_with_its_shard (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    const chunk_push_t push = send (&f, PUSH_CONTRIBUTE)->push;
    expect (&f, PUSH_CONTRIBUTE);
    answer (&f, CHUNK_DONE);
    const transfer_t *other = uplink_send (&f.owner->up, harness_context (f.h), 1, &push, NULL, 4);
    assert_true ((uint32_t)other->push.ticket != (uint32_t)push.ticket);
    assert_true ((uint32_t)send (&f, PUSH_CONTRIBUTE)->push.ticket == (uint32_t)push.ticket);
    tear_down (&f);
}

static void test_shard_is_not_ready (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.shard.ready = false;
    set_shard (&f);
    send (&f, PUSH_CONTRIBUTE);
    harness_advance (f.h, 5000);
    assert_true (harness_quiet (f.h));
    f.shard.ready = true;
    set_shard (&f);
    expect (&f, PUSH_CONTRIBUTE);
    tear_down (&f);
}

static void test_replaced_shard (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    unsigned before = f.owner->replaced;
    send (&f, PUSH_CONTRIBUTE);
    expect (&f, PUSH_CONTRIBUTE);
    fixture_t former = f;
    f.shard.node = (record_key_t){{9}};
    f.shard.generation = 2;
    set_shard (&f);
    assert_int_equal (f.owner->replaced, before + 1);
    expect (&f, PUSH_CONTRIBUTE);
    answer (&former, CHUNK_DONE); /* the answer of the former one comes too late */
    assert_int_equal (f.owner->ended, 0);
    answer (&f, CHUNK_DONE);
    assert_int_equal (f.owner->ended, 1);
    /*  A shard that was restarted in its place has another start. */
    send (&f, PUSH_CONTRIBUTE);
    expect (&f, PUSH_CONTRIBUTE);
    f.start = 10;
    uint64_t ticket = f.ticket;
    f.ticket = 0;
    answer (&f, CHUNK_SENT);
    assert_int_equal (f.owner->replaced, before + 2);
    expect (&f, PUSH_CONTRIBUTE);
    assert_int_equal (f.ticket, ticket);
    tear_down (&f);
}

/*  The views of a member and of its shard differ for a moment. */
static void test_stale (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    send (&f, PUSH_CONTRIBUTE);
    expect (&f, PUSH_CONTRIBUTE);
    answer (&f, CHUNK_STALE);
    assert_int_equal (f.owner->outdated, 1);
    harness_advance (f.h, 250);
    expect (&f, PUSH_CONTRIBUTE);
    /*  As another incarnation, the owner has contributed nothing yet. */
    uplink_set_identity (&f.owner->up, harness_context (f.h), 2, 78);
    harness_advance (f.h, 150);
    assert_int_equal (expect (&f, PUSH_CONTRIBUTE)->incarnation, 78);
    tear_down (&f);
}

/*  A result is offered until no shard can need it any more. */
static void test_offers (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    send (&f, PUSH_HOLD);
    expect (&f, PUSH_HOLD);
    assert_int_equal (f.owner->loaded, 0);
    answer (&f, CHUNK_WANTED);
    expect (&f, PUSH_RESULT);
    answer (&f, CHUNK_DONE);
    assert_int_equal (f.owner->ended, 1);
    send (&f, PUSH_HOLD);
    harness_advance (f.h, 120000);
    assert_in_range (harness_count (f.h, &chunk_push_record), 2, 10);
    assert_int_equal (f.owner->dropped, 1);
    assert_int_equal (f.owner->up.count, 0);
    /*  No question has reached the shard. So the owner offers again when there is a path. */
    unsigned before = f.owner->replaced;
    for (int i = 0; i < 2; i++)
        uplink_reconnected (&f.owner->up, harness_context (f.h), &f.shard.node);
    assert_int_equal (f.owner->replaced, before + 1);
    tear_down (&f);
}

/*  Answers name a ticket. Those of an earlier uplink of the same actor must not end a transfer of
    this one. */
static void test_tickets (void **state)
{
    (void)state;
    fixture_t first, second;
    set_up (&first);
    send (&first, PUSH_CONTRIBUTE);
    expect (&first, PUSH_CONTRIBUTE);
    uint64_t ticket = first.ticket;
    tear_down (&first);
    set_up (&second);
    context_random (harness_context (second.h)); /* the harness always has the same seed */
    send (&second, PUSH_CONTRIBUTE);
    expect (&second, PUSH_CONTRIBUTE);
    second.ticket = ticket;
    answer (&second, CHUNK_DONE);
    assert_int_equal (second.owner->ended, 0);
    tear_down (&second);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_lost_messages),  cmocka_unit_test (test_new_connection),
        cmocka_unit_test (test_greeting),       cmocka_unit_test (test_slot_stays_with_its_shard),
        cmocka_unit_test (test_reserved_slot),       cmocka_unit_test (test_shard_is_not_ready),
        cmocka_unit_test (test_replaced_shard), cmocka_unit_test (test_stale),
        cmocka_unit_test (test_offers),         cmocka_unit_test (test_tickets),
        cmocka_unit_test (test_wanted_data_travels_once),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
