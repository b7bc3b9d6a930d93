/*  cluster_clock_test - the clock that all masters share */
#include "actors/protocol/tables/cluster_clock.h"
#include "ledger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static ledger_fixture_t fixture;
static int64_t now_ms; /* monotonic clock of the current master */

static int64_t now (const context_t *ctx)
{
    (void)ctx;
    return MS_TO_NS (now_ms);
}

static const context_ops_t ops = {.now = now};
static const context_t ctx = {.ops = &ops};

static void follow (cluster_clock_t *clock)
{
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    cluster_clock_follow (clock, &ctx, txn);
    tables_abort (&txn);
}

static void write_clock (int64_t clock_ms)
{
    assert_int_equal (COMMAND (&fixture, advance_clock, .clock_ms = clock_ms), NEXUS_OK);
}

static void test_follows (void **state)
{
    (void)state;
    cluster_clock_t first = {0}, second = {0};
    now_ms = 500000; /* time since its machine was started; has no effect */
    follow (&first);
    assert_int_equal (cluster_clock_ms (&first, &ctx), 1);
    now_ms += 7000;
    assert_int_equal (cluster_clock_ms (&first, &ctx), 7001);
    write_clock (7001);

    now_ms = 30; /* another master on a machine that has just started */
    follow (&second);
    assert_int_equal (cluster_clock_ms (&second, &ctx), 7001);
    now_ms += 1000;
    write_clock (5000); /* from a master whose clock is behind: ignored */
    follow (&second);
    assert_int_equal (cluster_clock_ms (&second, &ctx), 8001);
    write_clock (60000);
    follow (&second);
    assert_int_equal (cluster_clock_ms (&second, &ctx), 60000);
}

/*  The clock does not count the time during which a machine was suspended. */
static void test_sleeps (void **state)
{
    (void)state;
    cluster_clock_t clock = {0};
    follow (&clock);
    int64_t before_ms = cluster_clock_ms (&clock, &ctx);
    now_ms += 2 * 3600000;
    assert_int_equal (cluster_clock_ms (&clock, &ctx), before_ms);
    cluster_clock_follow (&clock, &ctx, NULL);
    now_ms += 100;
    assert_int_equal (cluster_clock_ms (&clock, &ctx), before_ms + 100);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_follows),
        cmocka_unit_test (test_sleeps),
    };
    ledger_fixture_init (&fixture);
    int rc = cmocka_run_group_tests (tests, NULL, NULL);
    ledger_fixture_clear (&fixture);
    return rc;
}
