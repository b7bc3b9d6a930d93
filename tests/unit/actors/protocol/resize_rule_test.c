/*  resize_rule_test - what a restart costs, and when more ranks pay for it */
#include "actors/protocol/rules/resize.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void a_growth_must_gain_what_it_costs (void **state)
{
    (void)state;
    /* clang-format off */
    static const struct {
        uint64_t from, to;
        int64_t start_s, unsaved_s;
        uint64_t setbacks;
        int64_t due_s;
    } cases[] = {
        {2,   4,   60,  0,   0, 240},
        {2,   4,   60,  600, 0, 840},
        {2,   4,   60,  0,   3, 1920},
        {1,   9,   40,  800, 0, 190},
        {100, 101, 60,  0,   0, 12120},
    };
    /* clang-format on */
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        resize_costs_t costs = {.ranks = cases[i].from,
                                .age_ms = cases[i].due_s * 1000,
                                .start_ms = cases[i].start_s * 1000,
                                .unsaved_ms = cases[i].unsaved_s * 1000,
                                .setbacks = cases[i].setbacks,
                                .room_ms = (cases[i].start_s * 1000) - 1};
        assert_false (resize_pays (&costs, cases[i].to));
        costs.room_ms++;
        assert_true (resize_pays (&costs, cases[i].to));
        assert_false (resize_pays (&costs, cases[i].from));
        costs.age_ms--;
        assert_false (resize_pays (&costs, cases[i].to));
    }
}

static void the_start_ends_one_interval_before_the_first_checkpoint (void **state)
{
    (void)state;
    const task_t tasks[] = {{.running_clock_ms = 12000}, {.running_clock_ms = 15000}};
    job_t job = {.resizing = {.size = 2, .begun_clock_ms = 10000, .grown_from = 1, .setbacks = 2}};
    resize_costs_t costs = resize_measure (&job, tasks, 2, 50000);
    assert_int_equal (costs.age_ms, 40000);
    assert_int_equal (costs.start_ms, 5000);
    assert_int_equal (costs.unsaved_ms, 35000);
    assert_int_equal (costs.setbacks, 0); /* it has got beyond that size */
    job.resizing.grown_from = 2;
    assert_int_equal (resize_measure (&job, tasks, 2, 50000).setbacks, 2);

    job.resizing.first_saved_clock_ms = job.resizing.saved_clock_ms = 100000;
    assert_int_equal (resize_measure (&job, tasks, 2, 110000).start_ms, 90000);
    job.resizing.saved_clock_ms = 160000;
    job.resizing.interval_ms = 60000;
    costs = resize_measure (&job, tasks, 2, 170000);
    assert_int_equal (costs.start_ms, 30000);
    assert_int_equal (costs.unsaved_ms, 10000);
}

static void checkpoints_elsewhere_are_taken_as_recent (void **state)
{
    (void)state;
    const task_t task = {.running_clock_ms = 1};
    job_t job = {.spec.checkpoint.dir = "/shared"};
    assert_int_equal (resize_measure (&job, &task, 1, 86400000).unsaved_ms, RESIZE_UNSEEN_MS);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (a_growth_must_gain_what_it_costs),
        cmocka_unit_test (the_start_ends_one_interval_before_the_first_checkpoint),
        cmocka_unit_test (checkpoints_elsewhere_are_taken_as_recent)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
