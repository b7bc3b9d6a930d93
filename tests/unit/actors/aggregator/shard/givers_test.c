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

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_a_far_member_waits_for_the_one_beside),
        cmocka_unit_test (test_a_slow_member_holds_back_one_chunk_for_a_while),
        cmocka_unit_test (test_equally_slow_members_send_no_chunk_twice),
        cmocka_unit_test (test_reads_wait_only_while_a_member_offers)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
