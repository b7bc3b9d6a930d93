/*  narration_test - what a terminal says about a worker, a cluster and a log */
#include "cli/local/narration.h"

#include "actors/agent/compiler_probe.h"
#include "runtime/behaviour.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

static narration_t narration;
static activity_t now;
static rank_activity_t ranks[2];
static buffer_t said;

static void collect (void *context, const char *line)
{
    buffer_printf (context, "%s\n", line);
}

static void expect_news (const char *lines)
{
    buffer_append (&said, "", 1);
    assert_string_equal ((const char *)said.data, lines);
    buffer_clear (&said);
}

/*  Lets a second pass, in which the master answers. */
static void expect (const char *lines, const char *status)
{
    now.answered_ns = now.now_ns += MS_TO_NS (1000);
    assert_string_equal (narration_take_activity (&narration, &now).text, status);
    expect_news (lines);
}

static int begin (void **state)
{
    (void)state;
    narration = (narration_t){.say = collect,
                              .context = &said,
                              .name = "pc",
                              .cluster = "https://m1",
                              .command = "~/nexus",
                              .options = " --dir /w",
                              .log_file = "/w/node.log",
                              .has_greeted = true};
    now = (activity_t){.interval_ms = 1000,
                       .is_accepted = true,
                       .knows_gpus = true,
                       .refusal = "",
                       .offer = {.cpu = 4, .memory = 8ULL << 30},
                       .protection = {.gaps = ""},
                       .ranks = ranks};
    ranks[0] = ranks[1] = (rank_activity_t){
        .state = {.job_id = "a-1", .phase = TASK_ASSIGNED, .reason = ""}, .owner = "ann", .waits_for = ""};
    return 0;
}

static int end (void **state)
{
    (void)state;
    narration_free (&narration);
    buffer_free (&said);
    return 0;
}

static void test_greets_once_it_knows_the_gpus (void **state)
{
    (void)state;
    static const char *shares[] = {"/data", "/out:rw"};
    gpu_t gpus[] = {{.name = "RTX 3090", .fault = ""}, {.name = "RTX 3090", .fault = ""}};
    narration.shares = (record_strings_t){shares, 2};
    narration.has_greeted = now.knows_gpus = false;
    narration_take_log (&narration, 0, LOG_LEVEL_WARNING, COMPILER_LACKS, &LOG_TEXT ("reason", "install gcc"), 1);
    expect ("", "Now: looking for GPUs");
    now.knows_gpus = now.protection.isolated = true;
    now.gpus = gpus;
    now.offer.gpus = now.gpu_count = 2;
    expect ("This machine has joined the cluster at https://m1 as the worker pc.\n"
            "It offers 4 cores, 8.00 GiB of memory and 2 GPUs (RTX 3090) to the jobs of that cluster.\n"
            "Jobs are isolated: they see the system and Python, but none of your own files, except /data, /out:rw.\n"
            "Warning: " COMPILER_LACKS ": install gcc\n"
            "  To pause:  ~/nexus worker pause --dir /w\n"
            "  To leave:  press Ctrl-C\n"
            "  Details:   ~/nexus worker status --dir /w\n"
            "  Full log:  /w/node.log\n",
            "Now: waiting for a job");
    gpus[0].fault = "fell off the bus";
    now.offer.gpus = 1;
    expect ("This machine now offers 4 cores, 8.00 GiB of memory and 1 GPU (RTX 3090).\n", "Now: waiting for a job");
}

static void test_follows_a_training_without_a_line_for_its_progress (void **state)
{
    (void)state;
    task_state_t *task = &ranks[0].state;
    now.rank_count = 1;
    task->preparing = true;
    task->reason = "gets its files";
    expect ("Job a-1 of the user ann has arrived.\nJob a-1 downloads its files.\n", "Now: a-1 (1s) gets its files");
    task->reason = "installs its requirements";
    expect ("Job a-1 installs the Python packages that it needs.\n", "Now: a-1 (1s) installs its requirements");
    task->reason = "installs its requirements: 9 packages";
    expect ("", "Now: a-1 (1s) installs its requirements: 9 packages");
    task->phase = TASK_RUNNING;
    expect ("Job a-1 runs.\n", "Now: a-1 (1s) runs");
    now.now_ns += MS_TO_NS (7200000);
    ranks[0].steps = (step_figures_t){.counts = true, .done = 40, .total = 100, .left_ms = 65400};
    ranks[0].has_loss = true;
    ranks[0].loss = 0.25;
    ranks[0].waits_for = "WorkerLost: w2 is lost";
    expect ("", "Now: a-1 (2h00m) trains, 40 % done, 1m05s left, loss 0.25");
    task->standstill.waits = true;
    expect ("", "Now: a-1 (2h00m) waits: w2 is lost");
    task->phase = TASK_SUCCEEDED;
    expect ("Job a-1 has finished here.\n", "Now: waiting for a job");
    expect ("", "Now: waiting for a job");
    now.rank_count = 0;
    expect ("", "Now: waiting for a job");
}

static void test_tells_the_ranks_of_a_job_as_one (void **state)
{
    (void)state;
    now.rank_count = 2;
    ranks[0].state.phase = ranks[1].state.phase = TASK_RUNNING;
    expect ("Job a-1 of the user ann runs.\n", "Now: a-1 (1s) runs");
    ranks[1].state.phase = TASK_FAILED;
    ranks[1].state.reason = "exited with code 3";
    expect ("", "Now: a-1 (1s) runs");
    ranks[0].state.phase = TASK_STOPPED;
    expect ("Job a-1 has failed here: exited with code 3\n", "Now: waiting for a job");
    ranks[0].state.phase = ranks[1].state.phase = TASK_RUNNING;
    ranks[1].state.job_id = "b-2";
    expect ("Job a-1 starts again.\nJob a-1 runs.\nJob b-2 of the user ann runs.\n", "Now: a-1 (1s) runs; 1 more job");
    now.rank_count = 1;
    now.is_closing = true;
    expect ("Job b-2 has left this machine.\n"
            "Stopping: jobs get some time to save their work. Ctrl-C again ends them at once.\n",
            "Now: a-1 (1s) runs");
}

static void test_says_why_the_machine_stands_still (void **state)
{
    (void)state;
    now.protection.paused = true;
    expect ("Paused: jobs stop, and no new ones start. To resume: ~/nexus worker resume --dir /w\n", "Now: paused");
    now.protection.paused = false;
    expect ("Resumed: this machine takes jobs again.\n", "Now: waiting for a job");
    for (int second = 1; second < 3600; second++) {
        now.now_ns += MS_TO_NS (1000);
        assert_string_equal (narration_take_activity (&narration, &now).text,
                             second > 10 ? "Now: waiting for the cluster to answer" : "Now: waiting for a job");
    }
    expect_news ("The cluster at https://m1 does not answer. This machine keeps trying, and its jobs continue.\n");
    expect ("The cluster answers again.\n", "Now: waiting for a job");
}

static void take_log (int64_t second, log_level_t level, const char *message, const char *reason)
{
    const log_field_t fields[] = {LOG_UINT ("gpu", 1), LOG_TEXT ("reason", reason), LOG_UINT ("times", second)};
    narration_take_log (&narration, MS_TO_NS (1000 * second), level, message, fields, 3);
}

static void test_shows_problems_without_a_flood (void **state)
{
    (void)state;
    static const char *const reasons[] = {"a", "a", "b", "c", "d"};
    for (int second = 1; second <= 3600; second++) {
        take_log (second, LOG_LEVEL_WARNING, "it is hot", reasons[(second - 1) % 5]);
        take_log (second, LOG_LEVEL_INFO, "peer connected", "");
        take_log (second, LOG_LEVEL_WARNING, "dropped a message", "");
    }
    expect_news ("Warning: it is hot (gpu: 1): a\nWarning: it is hot (gpu: 1): b\nWarning: it is hot (gpu: 1): c\n");
    take_log (3600, LOG_LEVEL_ERROR, "the disk is full", "");
    take_log (3600, LOG_LEVEL_INFO, "a user runs a command", "");
    take_log (3601, LOG_LEVEL_WARNING, "it is hot", "a");
    expect_news ("Error: the disk is full (gpu: 1).\nA user runs a command (gpu: 1).\n"
                 "Warning: it is hot (gpu: 1): a\n");
}

static void test_tells_changes_of_a_cluster (void **state)
{
    (void)state;
    event_t events[12] = {{.topic = EVENT_JOB, .name = "a-1", .state = "running", .message = "every rank has a worker"},
                          {.topic = EVENT_RANK, .name = "a-1", .state = "running", .message = ""},
                          {.topic = EVENT_JOB, .name = "a-1", .state = "running", .message = "aggregator 0 moves"},
                          {.topic = EVENT_JOB, .name = "a-1", .state = "failed", .message = "code 3"}};
    narration_take_events (&narration, events, 4);
    expect_news ("Job a-1 runs.\nJob a-1 has failed: code 3\n");
    assert_int_equal (narration.jobs.count, 0);
    for (size_t i = 0; i < 12; i++)
        events[i] = (event_t){.topic = EVENT_WORKER, .name = "w", .state = "lost", .message = ""};
    narration_take_events (&narration, events, 12);
    said.size -= 10 * strlen ("Worker w is lost.\n");
    memmove (said.data, said.data + 10 * strlen ("Worker w is lost.\n"), said.size);
    expect_news ("... and 2 more changes. To see all: ~/nexus events\n");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_greets_once_it_knows_the_gpus, begin, end),
        cmocka_unit_test_setup_teardown (test_follows_a_training_without_a_line_for_its_progress, begin, end),
        cmocka_unit_test_setup_teardown (test_tells_the_ranks_of_a_job_as_one, begin, end),
        cmocka_unit_test_setup_teardown (test_says_why_the_machine_stands_still, begin, end),
        cmocka_unit_test_setup_teardown (test_shows_problems_without_a_flood, begin, end),
        cmocka_unit_test_setup_teardown (test_tells_changes_of_a_cluster, begin, end),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
