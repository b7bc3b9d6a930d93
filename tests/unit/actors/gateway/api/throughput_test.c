/*  throughput_test - the words that say whether further machines help */
#include "actors/gateway/api/throughput.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { RANKS = 4, NOW_MS = 5000 };
#define SECOND_US UINT64_C (1000000)
#define SMALLER   " The gain in time is usually smaller."

static job_t job;
static task_t tasks[RANKS];
static rank_steps_t steps[RANKS];
static throughput_report_t reports[RANKS + 1];
static worker_profile_t workers[RANKS + 1] = {{.worker = "home-1"},
                                              {.worker = "home-2"},
                                              {.worker = "home-3"},
                                              {.worker = "home-4"},
                                              {.worker = "hub"}};
static path_profile_t paths[RANKS];
static job_profile_t profile;
static throughput_facts_t facts;
static job_throughput_t out;
static arena_t arena;

/*  Each rank has a machine, and has made 1,000 steps in 100 s. So a second is 1 % of its time. */
static void begin (size_t ranks)
{
    job = (job_t){.phase = JOB_RUNNING};
    for (size_t i = 0; i < RANKS; i++) {
        tasks[i] = (task_t){.rank = i, .phase = TASK_RUNNING};
        steps[i] = (rank_steps_t){
            .rank = i, .figures = {.counts = true, .time_us = 100 * SECOND_US, .steps = 1000}};
        reports[i] = (throughput_report_t){.worker = workers[i].worker, .steps = &steps[i]};
        paths[i] = (path_profile_t){.worker = workers[i].worker, .other = "hub", .transfer_ms = 10};
    }
    profile = (job_profile_t){.workers = {workers, RANKS + 1}, .paths = {paths, ranks}};
    facts = (throughput_facts_t){.job = &job,
                                 .tasks = tasks,
                                 .task_count = ranks,
                                 .reports = reports,
                                 .report_count = ranks,
                                 .profile = &profile,
                                 .now_ms = NOW_MS};
}

static void spend (size_t rank, uint64_t waiting_s, uint64_t transfer_s, uint64_t work_s)
{
    steps[rank].figures.waiting_us = waiting_s * SECOND_US;
    steps[rank].figures.transfer_us = transfer_s * SECOND_US;
    steps[rank].figures.work_us = work_s * SECOND_US;
}

static const char *say (void)
{
    arena_reset (&arena);
    arena_init (&arena, 0, NULL, 0);
    assert_int_equal (throughput_describe (&facts, &arena, &out), 0);
    return out.statement;
}

static void test_a_slow_uplink_is_named (void **state)
{
    (void)state;
    begin (4);
    for (size_t i = 0; i < 4; i++)
        spend (i, i == 1 ? 0 : 6, i == 1 ? 7 : 1, 1);
    assert_string_equal (say (), "4 machines do 3.7 times the steps of the fastest one; "
                                 "7 % of their time goes to waiting for the network." SMALLER);
    paths[1].transfer_ms = 50;
    assert_string_equal (say (), "4 machines do 3.7 times the steps of the fastest one; "
                                 "7 % of their time goes to waiting for the uplink of home-2." SMALLER);
    assert_float_equal (out.factor, 3.68, 1e-6);
    assert_float_equal (out.steps_per_s, 40, 1e-6);
}

static void test_one_path_does_not_tell_the_slow_end (void **state)
{
    (void)state;
    begin (2);
    profile.paths.count = 1;
    paths[0].other = "home-2";
    spend (0, 70, 0, 0);
    spend (1, 0, 70, 0);
    assert_string_equal (say (),
                         "2 machines do 0.6 times the steps of the faster one; 70 % of their "
                         "time goes to waiting for the link between home-1 and home-2.");
}

static void test_a_fixed_job_waits_for_its_slowest_rank (void **state)
{
    (void)state;
    begin (4);
    for (size_t i = 0; i < 4; i++)
        spend (i, i == 2 ? 0 : 40, 0, 10);
    assert_string_equal (say (),
                         "4 machines do 2.0 times the steps of the fastest one; 30 % of their "
                         "time goes to waiting for the slower rank 2 on home-3, and 10 % to "
                         "copying and saving the model." SMALLER);
    spend (2, 39, 0, 10);
    assert_non_null (strstr (say (), "40 % of their time goes to waiting for each other"));
}

static void test_a_slow_rank_of_an_elastic_job_only_adds_less (void **state)
{
    (void)state;
    begin (2);
    job.spec.gang.elastic = true;
    steps[1].figures.steps = 300;
    assert_string_equal (say (), "2 machines do 1.3 times the steps of the faster one; "
                                 "exchanges take hardly any of their time." SMALLER);
}

static void test_only_steps_that_reach_the_model_count (void **state)
{
    (void)state;
    begin (4);
    job.spec.gang.elastic = true;
    steps[3].figures.unmerged_percent = 100;
    steps[3].figures.needed_rate = 420000;
    assert_string_equal (say (), "4 machines do 3.0 times the steps of the fastest one; exchanges "
                                 "take hardly any of their time. The machine home-4 adds nothing, "
                                 "because its link is too slow: it needs an uplink of 3.4 "
                                 "Mbit/s." SMALLER);
    assert_float_equal (out.steps_per_s, 30, 1e-6);
    assert_float_equal (out.ranks.items[3].steps_per_s, 10, 1e-6);
    assert_float_equal (out.ranks.items[3].unmerged_percent, 100, 1e-6);
    assert_int_equal (out.ranks.items[3].needed_rate, 420000);

    steps[3].figures.unmerged_percent = 60;
    steps[3].figures.needed_rate = 12510000;
    steps[1].figures.unmerged_percent = 40;
    assert_non_null (strstr (say (), " 3.0 times "));
    assert_non_null (strstr (say (), ". Only 40 % of the steps of home-4 count, because its link "
                                     "is too slow: it needs an uplink of 101 Mbit/s. 1 more "
                                     "machine has too slow a link."));
    reports[1].worker = "home-4";
    steps[3].figures.needed_rate = 0;
    assert_non_null (strstr (say (), " count, because its link is too slow." SMALLER));

    steps[1].figures.unmerged_percent = steps[3].figures.unmerged_percent = 10;
    assert_null (strstr (say (), "too slow"));
    assert_float_equal (out.steps_per_s, 38, 1e-6);
}

static void test_the_waits_of_a_rank_that_adds_nothing_are_no_cause (void **state)
{
    (void)state;
    begin (4);
    job.spec.gang.elastic = true;
    for (size_t i = 0; i < 4; i++)
        spend (i, i == 1 ? 60 : 0, i == 1 ? 39 : 5, 0);
    paths[1].transfer_ms = 50;
    steps[1].figures.unmerged_percent = 100;
    assert_non_null (strstr (say (), "; 5 % of their time goes to waiting for the network. The machine home-2 adds"));
}

static void test_links_on_which_one_machine_is_sooner_get_advice (void **state)
{
    (void)state;
    begin (4);
    steps[2].figures.speed_up = 0.8;
    assert_non_null (strstr (say (), " time. On these links, one machine would probably be done "
                                     "sooner. What helps: a smaller trained part (LoRA), more "
                                     "accumulation, or a longer training."));
    profile.workers.count = RANKS;
    assert_non_null (strstr (say (), "helps: a worker beside the master on a fast link, a "));
    steps[2].figures.speed_up = 1.4;
    assert_null (strstr (say (), "sooner"));
}

static void test_a_fixed_job_with_unequal_ranks_is_pointed_to_a_range (void **state)
{
    const char *const range = ". With --ranks MIN:MAX, the job is elastic, and no rank waits";
    (void)state;
    for (int is_link = 0; is_link < 2; is_link++) {
        begin (4);
        for (size_t i = 0; i < 4; i++)
            spend (i, i == 2 ? 0 : 40, i == 2 && is_link ? 40 : 0, 0);
        paths[2].transfer_ms = is_link ? 50 : 10;
        assert_null (strstr (say (), range)); /* only a program that merges can be elastic */
        steps[0].figures.merges = true;
        assert_non_null (strstr (say (), range));
        job.spec.gang.elastic = true;
        assert_null (strstr (say (), range));
    }
    job.spec.gang.elastic = false;
    paths[2].transfer_ms = 10; /* all links are slow */
    assert_null (strstr (say (), range));
    for (size_t i = 0; i < 4; i++)
        spend (i, i == 2 ? 0 : 15, 0, 0);
    assert_non_null (strstr (say (), "11 % of their time goes to waiting for the slower rank 2"));
    assert_null (strstr (say (), range));
}

static void test_tests_between_epochs_are_no_gain (void **state)
{
    (void)state;
    begin (4);
    for (size_t i = 0; i < 4; i++)
        steps[i].figures.between_us = 25 * SECOND_US;
    assert_string_equal (say (),
                         "4 machines do 3.0 times the steps of the fastest one; "
                         "25 % of their time goes to what the script does between its steps." SMALLER);
}

static void test_skipping_is_no_gain_and_is_named_above_a_tenth (void **state)
{
    (void)state;
    begin (4);
    for (size_t i = 0; i < 4; i++)
        steps[i].figures.skipping_us = 10 * SECOND_US;
    assert_string_equal (say (), "4 machines do 3.6 times the steps of the fastest one; exchanges "
                                 "take hardly any of their time." SMALLER);
    steps[3].figures.skipping_us = 14 * SECOND_US;
    assert_non_null (strstr (say (), " Skipping the steps of other ranks takes 11 % of the time. "
                                     "It is cheap if diloco has the DataLoader"));
    assert_float_equal (out.ranks.items[3].skipping_percent, 14, 1e-6);
}

static void test_one_machine_has_no_factor (void **state)
{
    (void)state;
    begin (1);
    profile.workers.count = 1;
    spend (0, 1, 1, 1);
    assert_string_equal (say (), "One rank does 10 steps a second; "
                                 "3 % of its time goes to copying and saving the model.");
    steps[0].figures.steps = 4;
    assert_non_null (strstr (say (), " 2.4 steps a minute;"));
    steps[0].figures.steps = 1;
    assert_non_null (strstr (say (), " 36 steps an hour;"));
    begin (2);
    reports[1].worker = "home-1";
    assert_non_null (strstr (say (), "2 ranks on one machine do 20 steps a second;"));
    assert_float_equal (out.factor, 0, 1e-6);
}

static void test_the_ranks_of_a_machine_count_together (void **state)
{
    (void)state;
    begin (3);
    reports[2].worker = "home-1";
    assert_non_null (
        strstr (say (), "2 machines with 3 ranks do 1.5 times the steps of the faster one;"));
}

static void test_only_the_present_run_of_a_rank_counts (void **state)
{
    (void)state;
    for (int change = 0; change < 6; change++) {
        begin (4);
        tasks[3].attempt = change == 0;
        tasks[3].lost = change == 1;
        tasks[3].phase = change == 2 ? TASK_FAILED : TASK_RUNNING;
        memset (&tasks[3].worker, change == 3, sizeof (tasks[3].worker));
        facts.report_count -= change == 4; /* its worker is silent, or has release 0.4.0 */
        steps[3].figures.time_us *= change != 5;
        assert_string_equal (say (), "The steps of only 3 of 4 ranks are measured.");
        assert_float_equal (out.factor, 0, 1e-6);
        job.spec.gang.elastic = true;
        assert_non_null (strstr (say (), "3 machines do 3.0 times"));
        const bool has_left = change == 1 || change == 2;
        assert_int_equal (!strstr (out.statement, ". 1 more rank is not measured."), has_left);
    }
}

static void test_there_are_no_figures_without_steps (void **state)
{
    (void)state;
    begin (2);
    steps[0].figures.time_us = steps[1].figures.time_us = 0;
    assert_string_equal (say (), "Too few steps are measured yet.");
    facts.report_count = 0;
    assert_string_equal (say (), "");
    begin (2);
    steps[0].figures.total = 10;
    job.phase = JOB_SUCCEEDED;
    assert_string_equal (say (), "");
    assert_string_equal (out.progress, "");
    assert_int_equal (out.ranks.count, 0);
}

static void test_a_training_that_stands_still_has_no_end (void **state)
{
    (void)state;
    begin (2);
    for (size_t i = 0; i < 2; i++) {
        spend (i, 0, 45, 0);
        steps[i].figures.total = 10;
        steps[i].figures.left_ms = 1000;
    }
    steps[0].figures.idle_ms = 50000;
    assert_non_null (strstr (say (), "2 machines do 1.1 times"));
    steps[1].figures.idle_ms = 45300;
    assert_string_equal (say (), "No rank has made a step for 45s; "
                                 "45 % of their time goes to waiting for the network.");
    assert_string_equal (out.progress, "0 % done");
    assert_int_equal (out.end_ms, 0);
}

static void test_the_furthest_rank_tells_the_progress (void **state)
{
    static const struct {
        uint64_t left_ms;
        const char *text;
    } cases[] = {{0, "99 % done"},
                 {200, "99 % done, about 1 s left"},
                 {3120000, "99 % done, about 52 min left"},
                 {9000000, "99 % done, about 2.5 h left"},
                 {259200000, "99 % done, about 3.0 days left"}};
    (void)state;
    begin (3);
    say ();
    assert_string_equal (out.progress, "");
    assert_float_equal (out.progress_percent, -1, 1e-6);
    steps[1].figures.total = steps[2].figures.total = 1000;
    steps[1].figures.done = 900;
    steps[2].figures.done = 999;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        steps[2].figures.left_ms = cases[i].left_ms;
        say ();
        assert_string_equal (out.progress, cases[i].text);
        assert_int_equal (out.end_ms, cases[i].left_ms ? NOW_MS + cases[i].left_ms : 0);
    }
}

static void test_a_training_without_a_length_tells_its_position (void **state)
{
    (void)state;
    begin (3);
    steps[0].figures.step = 1200;
    say ();
    assert_string_equal (out.progress, "step 1200; to see the end, loop over range(N) or give the "
                                       "trainer max_steps");
    steps[1].figures.epoch = 3;
    steps[1].figures.step = 1234;
    say ();
    assert_string_equal (out.progress,
                         "epoch 3, step 1234; to see the end, loop over range(N) or run.epochs(N)");
    assert_float_equal (out.progress_percent, -1, 1e-6);
    steps[2].figures.total = 10;
    say ();
    assert_string_equal (out.progress, "0 % done");
}

static void test_wrong_reports_give_valid_figures (void **state)
{
    (void)state;
    begin (4);
    steps[0].figures = (step_figures_t){.counts = true,
                                        .time_us = 1,
                                        .steps = STEP_COUNT_MAX,
                                        .waiting_us = UINT64_MAX,
                                        .work_us = UINT64_MAX,
                                        .done = 9,
                                        .total = 1};
    reports[facts.report_count++] = reports[0];
    say ();
    assert_int_equal (out.ranks.count, 4);
    assert_float_equal (out.ranks.items[0].waiting_percent, 100, 1e-6);
    assert_float_equal (out.ranks.items[0].work_percent, 0, 1e-6);
    assert_float_equal (out.progress_percent, 100, 1e-6);
    steps[3].rank = 4095;
    assert_string_equal (say (), "The steps of only 3 of 4 ranks are measured.");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_a_slow_uplink_is_named),
        cmocka_unit_test (test_one_path_does_not_tell_the_slow_end),
        cmocka_unit_test (test_a_fixed_job_waits_for_its_slowest_rank),
        cmocka_unit_test (test_a_slow_rank_of_an_elastic_job_only_adds_less),
        cmocka_unit_test (test_only_steps_that_reach_the_model_count),
        cmocka_unit_test (test_the_waits_of_a_rank_that_adds_nothing_are_no_cause),
        cmocka_unit_test (test_links_on_which_one_machine_is_sooner_get_advice),
        cmocka_unit_test (test_a_fixed_job_with_unequal_ranks_is_pointed_to_a_range),
        cmocka_unit_test (test_tests_between_epochs_are_no_gain),
        cmocka_unit_test (test_skipping_is_no_gain_and_is_named_above_a_tenth),
        cmocka_unit_test (test_one_machine_has_no_factor),
        cmocka_unit_test (test_the_ranks_of_a_machine_count_together),
        cmocka_unit_test (test_only_the_present_run_of_a_rank_counts),
        cmocka_unit_test (test_there_are_no_figures_without_steps),
        cmocka_unit_test (test_a_training_that_stands_still_has_no_end),
        cmocka_unit_test (test_the_furthest_rank_tells_the_progress),
        cmocka_unit_test (test_a_training_without_a_length_tells_its_position),
        cmocka_unit_test (test_wrong_reports_give_valid_figures),
    };
    arena_init (&arena, 0, NULL, 0);
    const int failed = cmocka_run_group_tests (tests, NULL, NULL);
    arena_reset (&arena);
    return failed;
}
