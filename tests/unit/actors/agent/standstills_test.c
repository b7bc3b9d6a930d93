/*  standstills_test - which ranks a worker reports as waiting, and which ones it watches */
#include "actors/agent/standstills.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static const char *judge (const standstill_facts_t *facts, task_state_t task, int64_t now_s)
{
    standstills_t self = {0};
    standstills_report (&self, facts, MS_TO_NS (1000 * now_s), &task);
    const bool is_watched = self.next.count > 0;
    standstills_free (&self);
    if (!strcmp (standstill_get_work (&task.standstill), STANDSTILL_TENSORS))
        return "transfers";
    return is_watched ? "watched" : task.standstill.waits ? "waits" : "works";
}

static void test_only_a_rank_without_an_excuse_is_watched (void **state)
{
    task_order_t order = {.job_id = "a-1",
                          .spec.hang_timeout_ms = HANG_TIMEOUT_MS,
                          .place.gpus = {(int64_t[]){1}, 1}};
    task_state_t task = {.job_id = "a-1", .phase = TASK_RUNNING};
    gpu_sample_t gpu = {.index = 0, .used.busy_percent = 90};
    group_view_t view = {.job_id = "a-1"};
    rank_progress_t progress = {0};
    const standstill_facts_t facts = {.waits = &(waits_t){0},
                                      .assignment = &(assignment_t){.tasks = {&order, 1}},
                                      .view = &view,
                                      .progress = &progress,
                                      .usage = &(usage_sample_t){.gpus = {&gpu, 1}}};
    (void)state;
    assert_string_equal (judge (&facts, task, 0), "works");
    task.transfer.bytes_total = 1;
    assert_string_equal (judge (&facts, task, 0), "transfers"); /* before anybody waits for it */
    assert_string_equal (judge (&facts, task, 10), "works");    /* it has been silent */
    task.transfer.bytes_total = 0;
    view.awaited = "BusyRank: ...";
    assert_string_equal (judge (&facts, task, 0), "watched");

    for (int64_t s = 0; s <= 30; s++) {
        rank_progress_take_profile (&progress, &(exchange_profile_t){.stalled_ms = 3000},
                                    MS_TO_NS (1000 * s));
        assert_string_equal (judge (&facts, task, s), s < 30 ? "works" : "waits");
    }
    assert_string_equal (judge (&facts, task, 40), "watched"); /* it was stopped in its call */

    view.waits_for = "NoPath: ...";
    assert_string_equal (judge (&facts, task, 40), "works");
    view.waits_for = "";
    task.sends_files = true;
    assert_string_equal (judge (&facts, task, 40), "works");
    task.sends_files = false;
    gpu.index = 1;
    assert_string_equal (judge (&facts, task, 40), "works");

    gpu.index = 0;
    rank_progress_take_metrics (&progress, &(task_metrics_t){.bytes_pulled = 1}, MS_TO_NS (50000));
    assert_string_equal (judge (&facts, task, 59), "transfers");
    assert_string_equal (judge (&facts, task, 60), "watched");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_only_a_rank_without_an_excuse_is_watched)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
