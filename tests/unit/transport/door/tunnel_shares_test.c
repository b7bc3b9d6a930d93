/*  tunnel_shares_test - sessions get a fifth beside a busy job, and all beside an idle one */
#include "transport/door/tunnel_shares.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void test_sessions_give_way (void **state)
{
    const int64_t step_ns = 100000000;
    tunnel_shares_t shares = {.bytes_per_s = 10000};
    tunnel_share_t *job = tunnel_shares_join (&shares, "a-1");
    tunnel_share_t *sessions = tunnel_shares_join (&shares, "sessions");
    (void)state;
    sessions->gives_way = true;
    tunnel_shares_fill (&shares, step_ns);
    assert_int_equal (job->allowance, 800);
    assert_int_equal (sessions->allowance, 200);
    for (int step = 2; step <= 3; step++) {
        sessions->allowance = 0;
        tunnel_shares_fill (&shares, step * step_ns);
    }
    assert_int_equal (sessions->allowance, 1000);
    tunnel_shares_leave (&shares, job);
    tunnel_shares_leave (&shares, sessions);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_sessions_give_way)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
