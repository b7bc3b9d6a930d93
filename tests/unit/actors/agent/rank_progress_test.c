/*  rank_progress_test - when a rank counts as idle */
#include "actors/agent/rank_progress.h"
#include "actors/protocol/messages/batch_counts.h"
#include "runtime/behaviour.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define SECONDS(count) MS_TO_NS ((int64_t)(count)*1000)

static void report (rank_progress_t *self, int second, const char *name, uint64_t bytes)
{
    metric_point_t point = {.name = name};
    rank_progress_take_metrics (self, &(task_metrics_t){{&point, name != NULL}, bytes, 0},
                                SECONDS (second));
}

static void profile (rank_progress_t *self, int second, uint64_t stalled_ms)
{
    rank_progress_take_profile (self, &(exchange_profile_t){.stalled_ms = stalled_ms},
                                SECONDS (second));
}

static task_state_t look (const rank_progress_t *self, int second)
{
    task_state_t state = {.phase = TASK_RUNNING};
    rank_progress_report (self, SECONDS (second), &state);
    return state;
}

static void test_a_program_that_does_not_train_is_never_idle (void **state)
{
    (void)state;
    rank_progress_t progress = {0};
    report (&progress, 1, "files", 0);
    assert_int_equal (look (&progress, 9000).idle_ms, 0);
}

static void test_a_rank_that_counts_batches_gets_a_minute (void **state)
{
    (void)state;
    rank_progress_t progress = {0};
    report (&progress, 1000, METRIC_BATCHES, 8);
    report (&progress, 1010, METRIC_BATCHES_PER_S, 8);
    assert_int_equal (look (&progress, 1059).idle_ms, 0);
    assert_int_equal (look (&progress, 1060).idle_ms, 60000);
    task_state_t finishing = {.phase = TASK_RUNNING, .finishing = true};
    rank_progress_report (&progress, SECONDS (1060), &finishing);
    assert_int_equal (finishing.idle_ms, 0);
    rank_progress_excuse (&progress, SECONDS (1100));
    assert_int_equal (look (&progress, 1159).idle_ms, 0);
}

static void test_long_pauses_become_usual_up_to_a_limit (void **state)
{
    (void)state;
    rank_progress_t progress = {0};
    report (&progress, 0, NULL, 8);
    assert_int_equal (look (&progress, 299).idle_ms, 0);
    assert_int_equal (look (&progress, 300).idle_ms, 300000);
    report (&progress, 400, "loss", 8);
    assert_int_equal (look (&progress, 1199).idle_ms, 0);
    assert_int_equal (look (&progress, 1200).idle_ms, 800000);
    report (&progress, 9000, NULL, 16);
    assert_int_equal (look (&progress, 10800).idle_ms, 1800000);
}

static void test_a_rank_that_waits_in_a_call_is_blocked (void **state)
{
    (void)state;
    rank_progress_t progress = {0};
    profile (&progress, 0, 0);
    profile (&progress, 20, 3000);
    report (&progress, 30, NULL, 8); /* it repeats its data */
    profile (&progress, 79, 62000);
    assert_false (look (&progress, 79).blocked);
    assert_true (look (&progress, 80).blocked);
    profile (&progress, 81, 0);
    assert_int_equal (look (&progress, 82).idle_ms, 0);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_a_program_that_does_not_train_is_never_idle),
        cmocka_unit_test (test_a_rank_that_counts_batches_gets_a_minute),
        cmocka_unit_test (test_long_pauses_become_usual_up_to_a_limit),
        cmocka_unit_test (test_a_rank_that_waits_in_a_call_is_blocked),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
