/*  profiler_test - a measurement covers whole rounds, and divides the time of the program */
#include "actors/aggregator/profiler.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

/*  Two tensors are exchanged in each round, 10 ms apart. */
static void test_a_measurement_ends_with_a_round (void **state)
{
    (void)state;
    profiler_t profiler = {0};
    tensor_rounds_t first = {0}, second = {0};
    int64_t now_ms = 5000;
    for (size_t round = 0; round < 4; round++, now_ms += 700) {
        profiler_begin_round (&profiler, &first, MS_TO_NS (now_ms), 0);
        profiler_begin_round (&profiler, &second, MS_TO_NS (now_ms + 10), 0);
        profiler_add_traffic (&profiler, true, CODEC_INT8, 100, 0);
        profiler_add_traffic (&profiler, false, CODEC_NONE, 0, 7);
        assert_int_equal (profiler.result.rounds, round < 3 ? 0 : 3);
    }
    assert_int_equal (profiler.result.time_us, 2100000);
    assert_int_equal (profiler.result.traffic.count, 2);
    assert_int_equal (profiler.result.traffic.items[0].received, 3 * 7);
    assert_int_equal (profiler.result.traffic.items[1].hop, HOP_BETWEEN_WORKERS);
    assert_int_equal (profiler.result.traffic.items[1].codec, CODEC_INT8);
    assert_int_equal (profiler.result.traffic.items[1].sent, 3 * 100);
}

static void test_a_round_can_take_minutes (void **state)
{
    (void)state;
    profiler_t profiler = {0};
    tensor_rounds_t tensors[20] = {{0}};
    for (int64_t round = 0; round < 3; round++)
        for (int64_t i = 0; i < 20; i++)
            profiler_begin_round (&profiler, &tensors[i], MS_TO_NS (120000 * round + 200 * i), 0);
    assert_int_equal (profiler.result.rounds, 1);
    assert_int_equal (profiler.result.time_us, 120000000);
}

/*  Two chunks travel together: one waits for other ranks, the other does not. */
static void test_waiting_is_a_part_of_the_blocked_time (void **state)
{
    (void)state;
    profiler_t profiler = {0};
    tensor_rounds_t tensor = {0};
    profiler_begin_round (&profiler, &tensor, 0, MS_TO_NS (500));
    profiler_add_answer (&profiler, NULL, MS_TO_NS (400), 300000);
    profiler_add_answer (&profiler, NULL, MS_TO_NS (200), 0);
    profiler_begin_round (&profiler, &tensor, MS_TO_NS (3000), MS_TO_NS (900));
    assert_int_equal (profiler.result.blocked_us, 400000);
    assert_int_equal (profiler.result.waiting_us, 200000);
    profiler_add_answer (&profiler, NULL, MS_TO_NS (1), UINT64_MAX); /* an impossible answer */
    profiler_begin_round (&profiler, &tensor, MS_TO_NS (6000), MS_TO_NS (9999));
    assert_int_equal (profiler.result.blocked_us, 3000000);
    assert_int_equal (profiler.result.waiting_us, 3000000);
}

static void test_calls_of_communicators_are_no_rounds (void **state)
{
    (void)state;
    profiler_t profiler = {0};
    tensor_rounds_t tensor = {0};
    int64_t ms = 0;
    profiler_begin_round (&profiler, &tensor, 0, 0); /* a single one, at the start */
    for (; ms <= 12000; ms += 100) {
        profiler_note_calls (&profiler, MS_TO_NS (ms), MS_TO_NS (ms / 4));
        profiler_add_traffic (&profiler, true, CODEC_NONE, 5, 5);
    }
    assert_int_equal (profiler.result.rounds, 0);
    assert_int_equal (profiler.result.time_us, 2000000);
    assert_int_equal (profiler.result.blocked_us, 500000);
    assert_int_equal (profiler.result.traffic.items[0].sent, 100);
    for (; ms <= 20000; ms += 100) { /* now a round each second, among the calls */
        if (ms % 1000 == 0)
            profiler_begin_round (&profiler, &tensor, MS_TO_NS (ms), 0);
        profiler_note_calls (&profiler, MS_TO_NS (ms), 0);
    }
    assert_int_equal (profiler.result.rounds, 2);
    assert_int_equal (profiler.result.time_us, 2000000);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_a_measurement_ends_with_a_round),
        cmocka_unit_test (test_a_round_can_take_minutes),
        cmocka_unit_test (test_waiting_is_a_part_of_the_blocked_time),
        cmocka_unit_test (test_calls_of_communicators_are_no_rounds),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
