/*  givers_test - which member is asked for a chunk of the first model */
#include "actors/aggregator/shard/givers.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define SECOND_NS INT64_C (1000000000)
enum { NOBODY = 99 };

static chunk_push_t make_push (size_t member, uint64_t chunk, push_mode_t mode)
{
    return (chunk_push_t){.terms = {.tensor = "model", .timeline = 1},
                          .chunk = chunk,
                          .mode = (int)mode,
                          .member = member,
                          .ticket = chunk + 1};
}

static givers_verdict_t add (givers_t *self, size_t member, uint64_t chunk, push_mode_t mode,
                             int64_t now_s)
{
    const chunk_push_t push = make_push (member, chunk, mode);
    return givers_add (self, &push, now_s * SECOND_NS);
}

static size_t ask (givers_t *self, int64_t now_s)
{
    const waiter_t *offer = givers_next_request (self, now_s * SECOND_NS);
    assert_null (givers_check (self));
    return offer ? offer->member : NOBODY;
}

static void deliver (givers_t *self, size_t member, uint64_t chunk, int64_t now_s)
{
    const chunk_push_t push = make_push (member, chunk, PUSH_RESULT);
    waiters_t waiters = givers_remove (self, &push, now_s * SECOND_NS);
    array_free (&waiters);
}

static void test_a_far_member_waits_for_the_one_beside (void **state)
{
    (void)state;
    givers_t self = {0};
    givers_set_member (&self, 0, 1, DISTANCE_FAR);
    givers_set_member (&self, 1, 1, DISTANCE_WORKER);
    for (uint64_t chunk = 0; chunk < 3; chunk++)
        assert_int_equal (add (&self, 0, chunk, PUSH_HOLD, 1), GIVERS_PENDING);
    assert_int_equal (ask (&self, 3), NOBODY);
    add (&self, 1, 0, PUSH_HOLD, 3);
    assert_int_equal (ask (&self, 3), 1);
    add (&self, 1, 1, PUSH_READ, 3); /* it lacks this one */
    assert_int_equal (ask (&self, 3), 0);
    deliver (&self, 0, 1, 4);
    assert_int_equal (ask (&self, 7), NOBODY);
    assert_int_equal (ask (&self, 8), 0); /* it has been silent about the last one */
    givers_free (&self);
}

static void test_a_slow_member_holds_back_one_chunk_for_a_while (void **state)
{
    (void)state;
    givers_t self = {0};
    for (size_t member = 0; member < 2; member++) {
        givers_set_member (&self, member, 1, DISTANCE_FAR);
        for (uint64_t chunk = 0; chunk < 3; chunk++)
            add (&self, member, chunk, PUSH_HOLD, 1);
    }
    assert_int_equal (ask (&self, 1), 0);
    assert_int_equal (ask (&self, 1), 1);
    assert_int_equal (ask (&self, 1), NOBODY);
    assert_int_equal (add (&self, 0, 0, PUSH_HOLD, 2), GIVERS_ASKED);
    deliver (&self, 1, 1, 2);
    assert_int_equal (ask (&self, 2), 1);
    deliver (&self, 1, 2, 3);
    assert_int_equal (ask (&self, 26), NOBODY);
    assert_int_equal (ask (&self, 27), 1);
    assert_int_equal (ask (&self, 34), NOBODY);
    givers_free (&self);
}

/*  Each member also sends chunks to seven other shards, one after another. */
static void test_equally_slow_members_send_no_chunk_twice (void **state)
{
    (void)state;
    givers_t self = {0};
    for (size_t member = 0; member < 3; member++) {
        givers_set_member (&self, member, 1, DISTANCE_FAR);
        for (uint64_t chunk = 0; chunk < 2; chunk++)
            add (&self, member, chunk, PUSH_HOLD, 1);
    }
    assert_int_equal (ask (&self, 1), 0);
    assert_int_equal (ask (&self, 1), 1);
    assert_int_equal (ask (&self, 20), NOBODY);
    deliver (&self, 0, 0, 21);
    assert_int_equal (ask (&self, 41), NOBODY);
    givers_free (&self);
}

static void test_reads_wait_only_while_a_member_offers (void **state)
{
    (void)state;
    givers_t self = {0};
    givers_set_member (&self, 0, 1, DISTANCE_FAR);
    givers_set_member (&self, 1, 1, DISTANCE_FAR);
    assert_int_equal (add (&self, 1, 5, PUSH_READ, 1), GIVERS_IGNORED);
    add (&self, 0, 0, PUSH_HOLD, 1);
    assert_int_equal (add (&self, 1, 5, PUSH_READ, 1), GIVERS_PENDING);
    givers_set_member (&self, 0, 2, DISTANCE_NONE);
    assert_int_equal (add (&self, 1, 5, PUSH_READ, 2), GIVERS_IGNORED);
    assert_int_equal (ask (&self, 2), NOBODY);
    givers_expire (&self, 60 * SECOND_NS);
    assert_int_equal (self.missing.count, 0);
    givers_free (&self);
}

/*  Member 0 has an uplink of 1 Mbit/s, and the others 10. Each gives to eight shards. */
static void add_homes (givers_t *self, size_t count)
{
    for (size_t member = 0; member < count; member++) {
        givers_set_member (self, member, 1, DISTANCE_FAR);
        givers_set_link (self, member, (member ? 17 : 170) * SECOND_NS / 10);
    }
}

static void offer (givers_t *self, size_t member, uint64_t chunks, int64_t now_s)
{
    for (uint64_t chunk = 0; chunk < chunks; chunk++)
        add (self, member, chunk, PUSH_HOLD, now_s);
}

static void test_a_slow_founder_gives_nothing_that_others_have (void **state)
{
    (void)state;
    givers_t self = {0};
    add_homes (&self, 3);
    offer (&self, 0, 3, 1);
    assert_int_equal (ask (&self, 9), NOBODY);
    offer (&self, 1, 3, 10);
    offer (&self, 2, 3, 10);
    assert_int_equal (ask (&self, 10), 1);
    assert_int_equal (ask (&self, 10), 2);
    assert_int_equal (ask (&self, 30), NOBODY);
    deliver (&self, 1, 0, 30);
    assert_int_equal (ask (&self, 30), 1);
    givers_free (&self);
}

static void test_a_slow_member_helps_only_while_much_is_missing (void **state)
{
    (void)state;
    for (uint64_t chunks = 10; chunks <= 12; chunks += 2) {
        givers_t self = {0};
        add_homes (&self, 2);
        offer (&self, 0, chunks, 1);
        offer (&self, 1, chunks, 1);
        assert_int_equal (ask (&self, 1), chunks == 12 ? 0 : 1);
        assert_int_equal (ask (&self, 1), chunks == 12 ? 1 : NOBODY);
        givers_free (&self);
    }
}

static void test_a_slow_founder_gives_at_once_what_others_lack (void **state)
{
    (void)state;
    givers_t self = {0};
    add_homes (&self, 3);
    offer (&self, 0, 1, 1);
    add (&self, 1, 0, PUSH_READ, 1);
    assert_int_equal (ask (&self, 1), 0);
    givers_free (&self);
}

static void test_a_late_fast_member_overtakes_a_slow_one (void **state)
{
    (void)state;
    givers_t self = {0};
    add_homes (&self, 3);
    offer (&self, 0, 1, 1);
    assert_int_equal (ask (&self, 17), NOBODY);
    assert_int_equal (ask (&self, 18), 0);
    offer (&self, 1, 1, 20);
    offer (&self, 2, 1, 20);
    assert_int_equal (ask (&self, 20), 1);
    assert_int_equal (ask (&self, 20), NOBODY);
    givers_free (&self);
}

static void test_a_slow_member_steps_in_for_a_silent_one (void **state)
{
    (void)state;
    givers_t self = {0};
    add_homes (&self, 2);
    offer (&self, 0, 2, 1);
    offer (&self, 1, 2, 1);
    assert_int_equal (ask (&self, 1), 1);
    offer (&self, 0, 2, 30);
    assert_int_equal (ask (&self, 30), NOBODY);
    assert_int_equal (ask (&self, 36), 0);
    givers_free (&self);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_a_far_member_waits_for_the_one_beside),
        cmocka_unit_test (test_a_slow_member_holds_back_one_chunk_for_a_while),
        cmocka_unit_test (test_equally_slow_members_send_no_chunk_twice),
        cmocka_unit_test (test_a_slow_founder_gives_nothing_that_others_have),
        cmocka_unit_test (test_a_slow_member_helps_only_while_much_is_missing),
        cmocka_unit_test (test_a_slow_founder_gives_at_once_what_others_lack),
        cmocka_unit_test (test_a_late_fast_member_overtakes_a_slow_one),
        cmocka_unit_test (test_a_slow_member_steps_in_for_a_silent_one),
        cmocka_unit_test (test_reads_wait_only_while_a_member_offers)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
