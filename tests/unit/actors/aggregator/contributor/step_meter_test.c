/*  step_meter_test - what a rank measures of its steps and of its other time */
#include "actors/aggregator/contributor/step_meter.h"

#include "actors/aggregator/contributor/step_counters.h"
#include "runtime/behaviour.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { TICK_MS = 100 };

typedef struct {
    step_meter_t meter;
    step_mark_t now;
} rank_t;

/*  Lets time pass, which also counts in these counters. They may be NULL. */
static void pass (rank_t *self, int64_t ms, int64_t *one, int64_t *other)
{
    for (; ms > 0; ms -= TICK_MS) {
        step_meter_tick (&self->meter, &self->now);
        self->now.now_ns += MS_TO_NS (TICK_MS);
        if (one)
            *one += MS_TO_NS (TICK_MS);
        if (other)
            *other += MS_TO_NS (TICK_MS);
    }
}

static void step (rank_t *self, int count, int64_t each_ms)
{
    for (int i = 0; i < count; i++) {
        pass (self, each_ms, NULL, NULL);
        self->now.steps++;
        self->now.done++;
        step_meter_tick (&self->meter, &self->now);
    }
}

static void test_the_start_is_not_measured (void **state)
{
    rank_t rank = {0};
    (void)state;
    pass (&rank, 60000, &rank.now.exchange_ns, NULL); /* the first model travels */
    step (&rank, 30, 100);
    assert_true (step_meter_read (&rank.meter).counts);
    assert_int_equal (step_meter_read (&rank.meter).time_us, 0);
    step (&rank, 1, 100);
    const step_figures_t figures = step_meter_read (&rank.meter);
    assert_int_equal (figures.time_us, 3000000);
    assert_int_equal (figures.steps, 30);
    assert_int_equal (figures.work_us, 0);
}

static void test_long_steps_count_whole (void **state)
{
    rank_t rank = {.now.total = 10};
    (void)state;
    step (&rank, 3, 90000);
    pass (&rank, 80000, NULL, NULL);
    const step_figures_t figures = step_meter_read (&rank.meter);
    assert_int_equal (figures.steps, 2);
    assert_int_equal (figures.time_us, 180000000);
    assert_int_equal (figures.idle_ms, 0);
    assert_int_equal (figures.left_ms, 7 * 90000);
}

static void test_the_other_time_is_divided (void **state)
{
    rank_t rank = {0};
    (void)state;
    step (&rank, 11, 100);
    pass (&rank, 4000, &rank.now.exchange_ns, &rank.now.blocked_ns);
    pass (&rank, 2000, &rank.now.exchange_ns, &rank.now.coordinator_ns);
    pass (&rank, 500, &rank.now.exchange_ns, NULL);
    pass (&rank, 1500, &rank.now.between_ns, NULL);
    pass (&rank, 700, &rank.now.skipping_ns, NULL);
    rank.now.answered_ns = 400;
    rank.now.waited_ns = 100;
    step (&rank, 10, 100);
    const step_figures_t figures = step_meter_read (&rank.meter);
    assert_int_equal (figures.time_us, 10700000);
    assert_int_equal (figures.skipping_us, 700000);
    assert_int_equal (figures.waiting_us, 3000000);
    assert_int_equal (figures.transfer_us, 3000000);
    assert_int_equal (figures.work_us, 500000);
    assert_int_equal (figures.between_us, 1500000);
}

static void test_calls_of_the_script_are_part_of_its_steps (void **state)
{
    rank_t rank = {0};
    (void)state;
    step (&rank, 1, 100);
    pass (&rank, 4000, &rank.now.blocked_ns, NULL);
    step (&rank, 1, 100);
    assert_int_equal (step_meter_read (&rank.meter).time_us, 4100000);
    assert_int_equal (step_meter_read (&rank.meter).transfer_us, 0);
}

static void test_old_steps_are_forgotten (void **state)
{
    rank_t rank = {0};
    (void)state;
    step (&rank, 3000, 100);
    step (&rank, 15, 1000);
    assert_float_equal (step_meter_read (&rank.meter).recent_steps_per_s, 1, 1e-6);
    step (&rank, 300, 1000);
    const step_figures_t figures = step_meter_read (&rank.meter);
    assert_in_range (figures.steps, 295, 300);
    assert_int_equal (figures.time_us, figures.steps * 1000000);
}

static void test_a_rank_that_stands_still_loses_its_speed (void **state)
{
    rank_t rank = {.now.total = 1000};
    (void)state;
    step (&rank, 100, 100);
    pass (&rank, 20000, &rank.now.exchange_ns, NULL);
    assert_float_equal (step_meter_read (&rank.meter).recent_steps_per_s, 0, 1e-6);
    assert_float_equal (step_meter_read (&rank.meter).recent_exchange_percent, 100, 1e-6);
    assert_int_equal (step_meter_read (&rank.meter).idle_ms, 0);
    pass (&rank, 300100, NULL, NULL);
    const step_figures_t figures = step_meter_read (&rank.meter);
    assert_int_equal (figures.idle_ms, 320000);
    assert_int_equal (figures.steps, 0);
    assert_int_equal (figures.left_ms, 0);
}

static void test_another_group_gets_another_measurement (void **state)
{
    rank_t rank = {0};
    (void)state;
    step (&rank, 10, 1000);
    rank.now.epoch++;
    pass (&rank, 60000, &rank.now.exchange_ns, NULL);
    assert_int_equal (step_meter_read (&rank.meter).idle_ms, 59900);
    step (&rank, 41, 100);
    assert_int_equal (step_meter_read (&rank.meter).steps, 40);
    assert_int_equal (step_meter_read (&rank.meter).time_us, 4000000);
}

static void test_a_rank_that_has_trained_always_has_figures (void **state)
{
    rank_t rank = {0};
    (void)state;
    step (&rank, 20, 200);
    for (int change = 0; change < 100; change++) {
        rank.now.epoch++;
        for (int i = 0; i < change % 20; i++) {
            step (&rank, 1, 200);
            assert_true (step_meter_read (&rank.meter).time_us >= 3000000);
        }
        pass (&rank, change % 3 * INT64_C (2000), &rank.now.exchange_ns, NULL);
        assert_true (step_meter_read (&rank.meter).time_us >= 3000000);
    }
}

static void test_the_time_that_is_left_ages_while_no_step_comes (void **state)
{
    rank_t rank = {.now.total = 1010};
    (void)state;
    step (&rank, 1000, 100);
    assert_int_equal (step_meter_read (&rank.meter).left_ms, 1000);
    pass (&rank, 20100, &rank.now.exchange_ns, NULL);
    assert_int_equal (step_meter_read (&rank.meter).left_ms, 20000);
}

static void test_the_wait_for_a_restarted_rank_is_not_measured (void **state)
{
    rank_t rank = {0};
    (void)state;
    step (&rank, 10, 1000);
    rank.now.epoch++;
    step (&rank, 20, 100); /* until its next exchange */
    pass (&rank, 20000, &rank.now.exchange_ns, NULL);
    step (&rank, 41, 100);
    assert_int_equal (step_meter_read (&rank.meter).time_us, 4000000);
    pass (&rank, 5000, &rank.now.exchange_ns, NULL);
    step (&rank, 10, 100);
    assert_int_equal (step_meter_read (&rank.meter).work_us, 5000000);
}

static void test_a_training_beyond_its_length_has_none (void **state)
{
    rank_t rank = {.now.total = 50};
    (void)state;
    step (&rank, 50, 100);
    assert_int_equal (step_meter_read (&rank.meter).total, 50);
    step (&rank, 1, 100);
    assert_int_equal (step_meter_read (&rank.meter).total, 0);
    assert_int_equal (step_meter_read (&rank.meter).left_ms, 0);
}

static void test_a_stopwatch_can_be_read_while_it_runs (void **state)
{
    stopwatch_t watch = 0;
    (void)state;
    stopwatch_set (&watch, true, 1000);
    stopwatch_set (&watch, true, 1010);
    assert_int_equal (stopwatch_read (&watch, 1030), 30);
    stopwatch_set (&watch, false, 1050);
    stopwatch_set (&watch, false, 1060);
    assert_int_equal (stopwatch_read (&watch, 2000), 50);
    stopwatch_set (&watch, true, 3000);
    assert_int_equal (stopwatch_read (&watch, 3001), 51);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_the_start_is_not_measured),
        cmocka_unit_test (test_long_steps_count_whole),
        cmocka_unit_test (test_the_other_time_is_divided),
        cmocka_unit_test (test_calls_of_the_script_are_part_of_its_steps),
        cmocka_unit_test (test_old_steps_are_forgotten),
        cmocka_unit_test (test_a_rank_that_stands_still_loses_its_speed),
        cmocka_unit_test (test_another_group_gets_another_measurement),
        cmocka_unit_test (test_a_rank_that_has_trained_always_has_figures),
        cmocka_unit_test (test_the_time_that_is_left_ages_while_no_step_comes),
        cmocka_unit_test (test_the_wait_for_a_restarted_rank_is_not_measured),
        cmocka_unit_test (test_a_training_beyond_its_length_has_none),
        cmocka_unit_test (test_a_stopwatch_can_be_read_while_it_runs),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
