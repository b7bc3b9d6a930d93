/*  local_ranks_test - what a rank says about the present expires when it falls silent */
#include "actors/agent/local_ranks.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define SECONDS(count) MS_TO_NS ((int64_t)(count) * 1000)

static task_state_t report (const local_rank_t *local, int second)
{
    task_state_t task = {.phase = TASK_RUNNING};
    local_rank_report (local, SECONDS (second), &task);
    return task;
}

static void test_a_transfer_and_steps_expire_but_totals_stay (void **state)
{
    const task_metrics_t metrics = {.bytes_pushed = 7,
                                    .transfer = {.bytes_done = 4, .bytes_total = 8, .left_ms = 5000},
                                    .steps.counts = true};
    local_rank_t local = {0};
    (void)state;
    local_rank_take_metrics (&local, &metrics, SECONDS (100));
    assert_int_equal (report (&local, 104).transfer.left_ms, 5000);
    assert_true (local_rank_has_steps (&local, SECONDS (104)));
    assert_int_equal (report (&local, 105).transfer.bytes_total, 0);
    assert_false (local_rank_has_steps (&local, SECONDS (105)));
    assert_int_equal (report (&local, 105).bytes_pushed, 7);
    local_rank_take_metrics (&local, &metrics, SECONDS (151));
    assert_int_equal (report (&local, 151).transfer.bytes_total, 8);
}

static void test_a_wait_expires_but_measured_rounds_stay (void **state)
{
    exchange_profile_t profile = {.rounds = 3, .stalled_ms = 9000, .waits_for = "rank 1"};
    message_t message = {.body = &profile};
    local_rank_t local = {.profile = &message};
    (void)state;
    rank_progress_take_profile (&local.progress, &profile, SECONDS (100));
    assert_int_equal (local_rank_read_profile (&local, SECONDS (104)).stalled_ms, 9000);
    const exchange_profile_t later = local_rank_read_profile (&local, SECONDS (105));
    assert_int_equal (later.stalled_ms, 0);
    assert_string_equal (later.waits_for, "");
    assert_int_equal (later.rounds, 3);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_a_transfer_and_steps_expire_but_totals_stay),
        cmocka_unit_test (test_a_wait_expires_but_measured_rounds_stay),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
