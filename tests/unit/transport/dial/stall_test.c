/*  stall_test - which connections count as stalled, and what that says about the MTU */
#include "transport/dial/stall.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

enum { CREDIT_BYTES = 60, NEVER = 0 };

static stall_t stall;
static stall_sample_t sample;

static int begin (void **state)
{
    (void)state;
    stall = (stall_t){0};
    sample = (stall_sample_t){.received = 5000, .delivered = 5000, .round_trip_us = 50000};
    stall_step (&stall, &sample);
    return 0;
}

/*  Adds this to the counters every so many seconds. Returns after how many it is stalled. */
static int run (int seconds, int every, stall_sample_t more)
{
    for (int second = 1; second <= seconds; second++) {
        if (second % every == 0) {
            sample.received += more.received;
            sample.delivered += more.delivered;
            sample.segments += more.segments;
        }
        stall_step (&stall, &sample);
        if (stall_is_stalled (&stall, STALL_PATIENCE_MS))
            return second;
    }
    return NEVER;
}

static void idle_and_slow_connections_are_healthy (void **state)
{
    (void)state;
    assert_int_equal (run (600, 5, (stall_sample_t){.received = CREDIT_BYTES}), NEVER);
    sample.waiting = true;
    assert_int_equal (run (600, 5, (stall_sample_t){.received = CREDIT_BYTES, .delivered = 1}),
                      NEVER);
    /*  The peer's confirmations wait behind its own slow data. */
    assert_int_equal (run (600, 2, (stall_sample_t){.received = 1400}), NEVER);
}

static void a_cut_is_a_stall_also_if_we_only_wait (void **state)
{
    (void)state;
    sample.gap = true;
    assert_int_equal (run (60, 1, (stall_sample_t){0}), 10);
    assert_true (stall_is_silent (&stall, STALL_PATIENCE_MS));
    assert_false (stall_suggests_mtu (&stall, 0));
}

static void a_kernel_without_counters_shows_no_stall (void **state)
{
    (void)state;
    sample = (stall_sample_t){.waiting = true, .is_blind = true};
    assert_int_equal (run (600, 1, (stall_sample_t){0}), NEVER);
    assert_false (stall_suggests_mtu (&stall, 0));
    assert_false (stall_is_unproven (&stall, 1));
}

static void long_round_trips_get_more_time (void **state)
{
    (void)state;
    sample.round_trip_us = 5000000;
    assert_int_equal (run (60, 1, (stall_sample_t){0}), 40);
}

static void large_packets_are_lost_on_the_way_out (void **state)
{
    (void)state;
    sample.waiting = true;
    assert_int_equal (run (60, 2, (stall_sample_t){.received = CREDIT_BYTES, .segments = 1}), 10);
    assert_false (stall_is_silent (&stall, STALL_PATIENCE_MS));
    assert_true (stall_suggests_mtu (&stall, 0));
}

static void large_packets_are_lost_on_the_way_in (void **state)
{
    (void)state;
    sample.gap = true;
    assert_int_equal (run (60, 2, (stall_sample_t){.segments = 1, .delivered = CREDIT_BYTES}), 10);
    assert_true (stall_suggests_mtu (&stall, 0));
}

static void a_suspended_peer_says_nothing_about_the_mtu (void **state)
{
    (void)state;
    assert_int_equal (run (60, 2, (stall_sample_t){.segments = 1, .delivered = CREDIT_BYTES}), 10);
    assert_false (stall_suggests_mtu (&stall, 0));
}

/*  After a cut, the peer's TCP may send again before ours does. */
static void the_end_of_a_cut_says_nothing_about_the_mtu (void **state)
{
    (void)state;
    sample.waiting = true;
    assert_int_equal (run (7, 1, (stall_sample_t){0}), NEVER);
    assert_int_equal (run (60, 1, (stall_sample_t){.received = CREDIT_BYTES, .segments = 1}), 3);
    assert_false (stall_suggests_mtu (&stall, 0));
}

static void large_packets_are_lost_both_ways (void **state)
{
    (void)state;
    assert_int_equal (run (60, 1, (stall_sample_t){0}), 10);
    assert_true (stall_suggests_mtu (&stall, 1));
}

static void a_second_cut_says_nothing_about_the_mtu (void **state)
{
    (void)state;
    assert_int_equal (run (20, 2, (stall_sample_t){.received = CREDIT_BYTES}), NEVER);
    assert_int_equal (run (60, 1, (stall_sample_t){0}), 10);
    assert_false (stall_suggests_mtu (&stall, 2));
    assert_true (stall_suggests_mtu (&stall, 3));
    stall.age_ms += 60000;
    assert_false (stall_suggests_mtu (&stall, 3));
}

static void a_connection_after_a_stall_must_prove_itself (void **state)
{
    (void)state;
    stall = (stall_t){0};
    sample = (stall_sample_t){.received = 1800, .waiting = true};
    run (7, 2, (stall_sample_t){.received = CREDIT_BYTES});
    assert_true (stall_is_unproven (&stall, 1));
    assert_false (stall_is_unproven (&stall, 0));
    stall = (stall_t){0};
    sample.waiting = false;
    run (4, 2, (stall_sample_t){.received = CREDIT_BYTES});
    assert_true (stall_is_unproven (&stall, 1));
    run (2, 2, (stall_sample_t){.received = CREDIT_BYTES});
    assert_false (stall_is_unproven (&stall, 1));
    stall = (stall_t){0};
    run (1, 1, (stall_sample_t){.received = 100000});
    assert_false (stall_is_unproven (&stall, 1));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup (idle_and_slow_connections_are_healthy, begin),
        cmocka_unit_test_setup (a_cut_is_a_stall_also_if_we_only_wait, begin),
        cmocka_unit_test_setup (a_kernel_without_counters_shows_no_stall, begin),
        cmocka_unit_test_setup (long_round_trips_get_more_time, begin),
        cmocka_unit_test_setup (large_packets_are_lost_on_the_way_out, begin),
        cmocka_unit_test_setup (large_packets_are_lost_on_the_way_in, begin),
        cmocka_unit_test_setup (a_suspended_peer_says_nothing_about_the_mtu, begin),
        cmocka_unit_test_setup (the_end_of_a_cut_says_nothing_about_the_mtu, begin),
        cmocka_unit_test_setup (large_packets_are_lost_both_ways, begin),
        cmocka_unit_test_setup (a_second_cut_says_nothing_about_the_mtu, begin),
        cmocka_unit_test_setup (a_connection_after_a_stall_must_prove_itself, begin),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
