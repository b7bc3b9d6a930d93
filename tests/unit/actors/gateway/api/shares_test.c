/*  The shares of the ranks of an elastic job. */
#include "actors/gateway/api/membership.h"
#include "actors/protocol/messages/batch_counts.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static metric_point_t point (uint64_t rank, uint64_t attempt, double value)
{
    return (metric_point_t){.step = batch_count_step (rank, attempt), .value = value};
}

static void test_ranks_keep_their_shares_and_only_running_ones_have_a_speed (void **state)
{
    (void)state;
    job_t job = {.spec.gang = {.min = 2, .max = 5, .elastic = true}};
    task_run_t runs[] = {{.worker_name = "old"}, {.worker_name = "new"}};
    task_t tasks[] = {{.phase = TASK_RUNNING, .attempt = 1, .runs = {runs, 2}},
                      {.phase = TASK_RUNNING, .lost = true},
                      {.vacant = true, .attempt = 1, .runs = {runs, 1}},
                      {.vacant = true},
                      {.phase = TASK_RUNNING}};
    metric_point_t batches[] = {point (0, 0, 100), point (1, 0, 60), point (2, 0, 40),
                                point (3, 0, NAN), point (4, 0, -5), point (4, 1, 1e300),
                                point (9, 0, 7),   point (0, 1, 200)};
    metric_point_t speeds[] = {point (0, 1, 8), point (0, 0, 1), point (1, 0, 2), point (2, 0, 4)};
    job_membership_t out;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    assert_int_equal (
        membership_count (&job, tasks, 5, &(batch_points_t){batches, speeds, 8, 4}, &arena, &out),
        0);
    assert_true (out.running == 2 && out.min == 2 && out.max == 5 && out.batches == 400);
    assert_float_equal (out.batches_per_s, 8, 0);
    static const struct {
        uint64_t rank;
        const char *worker;
        float percent;
    } expected[] = {{0, "new", 75}, {1, "", 15}, {2, "old", 10}, {4, "", 0}};
    assert_int_equal (out.shares.count, 4);
    for (size_t i = 0; i < 4; i++) {
        assert_int_equal (out.shares.items[i].rank, expected[i].rank);
        assert_string_equal (out.shares.items[i].worker, expected[i].worker);
        assert_float_equal (out.shares.items[i].percent, expected[i].percent, 0.001);
    }
    tasks[0].finishing = true; /* its program has ended, and could not report that it is idle */
    assert_int_equal (
        membership_count (&job, tasks, 5, &(batch_points_t){batches, speeds, 8, 4}, &arena, &out),
        0);
    assert_float_equal (out.batches_per_s, 0, 0);
    arena_reset (&arena);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_ranks_keep_their_shares_and_only_running_ones_have_a_speed)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
