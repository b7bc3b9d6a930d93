/*  race_test - the order and the times in which ways are tried */
#include "transport/dial/race.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <cmocka.h>

static ways_t ways;

static int clear (void **state)
{
    (void)state;
    array_free (&ways);
    return 0;
}

static bool add (way_kind_t kind, const char *endpoint)
{
    race_way_t way = {.name.kind = kind, .is_private = strncmp (endpoint, "10.", 3) == 0};
    snprintf (way.name.endpoint, sizeof way.name.endpoint, "%s", endpoint);
    return race_insert (&ways, ways.count, &way);
}

/*  Starts the next way, which must be this one and due exactly then. */
static race_way_t *expect_start (int64_t now_ms, const char *endpoint, int64_t due_ms)
{
    race_next_t next = race_next (&ways, now_ms);
    assert_non_null (next.way);
    assert_string_equal (next.way->name.endpoint, endpoint);
    assert_int_equal (now_ms + next.wait_ms, due_ms);
    next.way->state = WAY_CONNECTING;
    next.way->started_ms = due_ms;
    return next.way;
}

static void private_addresses_come_first_and_detours_last (void **state)
{
    (void)state;
    add (WAY_WEBSOCKET, "door");
    add (WAY_DETOUR, "detour");
    add (WAY_PROXY, "proxy");
    add (WAY_DIRECT, "public-1");
    add (WAY_DIRECT, "10.0.0.1");
    add (WAY_DIRECT, "public-2");
    expect_start (0, "10.0.0.1", 0);
    expect_start (0, "public-1", 250);
    expect_start (250, "public-2", 500);
    expect_start (500, "proxy", 750);
    expect_start (750, "detour", 1250);
    expect_start (1250, "door", 1750);
    assert_null (race_next (&ways, 1750).way);
}

static void a_failure_lets_the_next_way_start_at_once (void **state)
{
    (void)state;
    add (WAY_DIRECT, "a");
    add (WAY_DIRECT, "b");
    add (WAY_DETOUR, "detour");
    expect_start (0, "a", 0)->state = WAY_FAILED;
    expect_start (3, "b", 3)->state = WAY_FAILED;
    expect_start (5, "detour", 5);
}

static void a_handshake_holds_later_ways_back_for_a_while (void **state)
{
    (void)state;
    static const struct {
        int64_t connected_ms, due_ms;
    } cases[] = {{1, 1001}, {400, 2800}, {5000, 15000}};
    add (WAY_DIRECT, "a");
    add (WAY_DETOUR, "detour");
    race_way_t *first = expect_start (0, "a", 0);
    first->state = WAY_HANDSHAKE;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        first->connected_ms = cases[i].connected_ms;
        expect_start (first->connected_ms, "detour", cases[i].due_ms)->state = WAY_WAITING;
    }
}

static void what_has_worked_comes_first (void **state)
{
    (void)state;
    add (WAY_DIRECT, "10.0.0.1");
    add (WAY_WEBSOCKET, "door");
    ways.items[1].worked = true;
    expect_start (0, "door", 0);
    expect_start (0, "10.0.0.1", 250);
}

static void a_way_that_still_runs_is_not_started_twice (void **state)
{
    (void)state;
    add (WAY_DIRECT, "a");
    add (WAY_DIRECT, "b");
    expect_start (0, "a", 0);
    expect_start (0, "b", 250)->state = WAY_FAILED;
    race_sweep (&ways);
    assert_false (add (WAY_DIRECT, "a"));
    assert_true (add (WAY_PROXY, "a"));
    assert_true (add (WAY_DIRECT, "b"));
    expect_start (2000, "b", 2000);
}

static void pauses_grow_but_stay_short (void **state)
{
    (void)state;
    assert_int_equal (race_pause_ms (0, false, 0), 100);
    assert_int_equal (race_pause_ms (0, false, 199), 299);
    for (unsigned round = 4; round < 100; round++) {
        assert_in_range (race_pause_ms (round, false, round * 7919U), 1000, 3000);
        assert_in_range (race_pause_ms (round + 1, true, round * 7919U), 2500, 7500);
    }
    assert_int_equal (race_retry_ms (0), 60000);
    assert_int_equal (race_retry_ms (1), 300000);
    assert_int_equal (race_retry_ms (2), 1800000);
    assert_int_equal (race_retry_ms (50), 1800000);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown (private_addresses_come_first_and_detours_last, clear),
        cmocka_unit_test_teardown (a_failure_lets_the_next_way_start_at_once, clear),
        cmocka_unit_test_teardown (a_handshake_holds_later_ways_back_for_a_while, clear),
        cmocka_unit_test_teardown (what_has_worked_comes_first, clear),
        cmocka_unit_test_teardown (a_way_that_still_runs_is_not_started_twice, clear),
        cmocka_unit_test (pauses_grow_but_stay_short),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
