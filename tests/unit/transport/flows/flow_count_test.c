/*  flow_count_test - a full path gets no more flows, although its rate and its queue vary */
#include "transport/flows/flow_count.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { BASE_US = 100000 };

static void run_seconds (flow_count_t *count, int seconds, uint64_t rate, int64_t queue_us)
{
    for (int i = 0; i < 10 * seconds; i++)
        flow_count_step (count, &(flow_sample_t){.elapsed_us = BASE_US,
                                                 .arrived = rate / 10,
                                                 .backlog = 32 << 20,
                                                 .open = count->wanted,
                                                 .round_trip_us = BASE_US + queue_us,
                                                 .base_us = BASE_US});
}

static void test_only_a_lasting_lack_of_queue_adds_flows (void **state)
{
    (void)state;
    flow_count_t count = flow_count_make (0);
    for (uint64_t round = 0; round < 100; round++) {
        run_seconds (&count, 8, 6000000, BASE_US);
        run_seconds (&count, 2, 4000000 + round % 3 * 2000000, 0);
    }
    assert_int_equal (count.wanted, FLOWS_FIRST);
    run_seconds (&count, 6, 2000000, 0);
    assert_true (count.wanted > FLOWS_FIRST);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_only_a_lasting_lack_of_queue_adds_flows),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
