/*  detour_policy_test - which detour wins */
#include "transport/paths/detour_policy.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define WORKS(of, ...)   ((detour_option_t){.kind = (of), .outcome = DETOUR_WORKS, __VA_ARGS__})
#define PENDING(of, ...) ((detour_option_t){.kind = (of), .outcome = DETOUR_PENDING, __VA_ARGS__})
#define FAILED(of)       ((detour_option_t){.kind = (of), .outcome = DETOUR_FAILED})

static int choose (int64_t now_ms, detour_option_t first, detour_option_t second)
{
    return detour_choose ((detour_option_t[]){first, second}, 2, now_ms);
}

static void test_the_better_kind_wins_but_nobody_waits_for_it (void **state)
{
    (void)state;
    assert_int_equal (choose (0, PENDING (PATH_BACK), FAILED (PATH_MASTER)), -1);
    assert_int_equal (choose (0, PENDING (PATH_BACK), WORKS (PATH_MASTER)), 1);
    for (path_kind_t kind = PATH_DIRECT; kind < PATH_MASTER; kind++)
        assert_int_equal (choose (0, WORKS (kind + 1), WORKS (kind, .round_trip_us = 900000)), 1);
}

static void test_the_nearest_host_wins (void **state)
{
    (void)state;
    detour_option_t far = WORKS (PATH_WORKER, .round_trip_us = 80000);
    assert_int_equal (choose (DETOUR_GRACE_MS - 1, far, PENDING (PATH_WORKER)), -1);
    assert_int_equal (choose (DETOUR_GRACE_MS, far, PENDING (PATH_WORKER)), 0);
    assert_int_equal (choose (0, far, FAILED (PATH_WORKER)), 0);
    assert_int_equal (choose (0, far, WORKS (PATH_WORKER, .round_trip_us = 30000)), 1);
}

static void test_the_leader_and_a_failed_host_come_last (void **state)
{
    (void)state;
    detour_option_t leader = WORKS (PATH_MASTER, .leader = true);
    assert_int_equal (choose (0, leader, WORKS (PATH_MASTER, .round_trip_us = 900000)), 1);
    assert_int_equal (choose (DETOUR_GRACE_MS, leader, PENDING (PATH_MASTER)), -1);
    assert_int_equal (choose (1000, leader, PENDING (PATH_MASTER)), 0);
    assert_int_equal (choose (0, leader, WORKS (PATH_MASTER, .avoided = true)), 0);
    assert_int_equal (choose (0, leader, PENDING (PATH_MASTER, .avoided = true)), 0);
    /*  A worker that works again is still better than a master. */
    assert_int_equal (choose (0, WORKS (PATH_MASTER), WORKS (PATH_WORKER, .avoided = true)), 1);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_the_better_kind_wins_but_nobody_waits_for_it),
        cmocka_unit_test (test_the_nearest_host_wins),
        cmocka_unit_test (test_the_leader_and_a_failed_host_come_last),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
