/*  diagnosis_test - the sentence that says why a training is slow */
#include "actors/gateway/api/diagnosis.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

static job_t job;
static task_t tasks[4];
static rank_profile_t ranks[4];
static worker_profile_t workers[2];
static job_profile_t profile;

/*  Four ranks on two workers, with rounds of 1 s. */
static int setup (void **state)
{
    (void)state;
    job = (job_t){.phase = JOB_RUNNING, .spec.aggregation.shards = 1};
    workers[0] = (worker_profile_t){.worker = "w1"};
    workers[1] = (worker_profile_t){.worker = "w2"};
    for (size_t i = 0; i < 4; i++) {
        tasks[i] = (task_t){.rank = i, .phase = TASK_RUNNING};
        ranks[i] = (rank_profile_t){.rank = i, .worker = i < 2 ? "w1" : "w2", .round_ms = 1000};
    }
    profile = (job_profile_t){.round_ms = 1000, .ranks = {ranks, 4}, .workers = {workers, 2}};
    return 0;
}

/*  The rest of the round is computing. */
static void spend (size_t rank, double waiting_ms, double transfer_ms)
{
    ranks[rank].waiting_ms = waiting_ms;
    ranks[rank].transfer_ms = transfer_ms;
    ranks[rank].computing_ms = 1000 - waiting_ms - transfer_ms;
}

static void expect (const char *sentence)
{
    char text[DIAGNOSIS_MAX];
    diagnosis_write (&job, tasks, 4, &profile, text);
    assert_string_equal (text, sentence);
    diagnosis_advise_open_worker (text);
    bool blames_network = strstr (sentence, "The link") || strstr (sentence, "The network is");
    assert_int_equal (strstr (text, "add a worker") != NULL, blames_network);
}

static void test_one_rank_computes_longer (void **state)
{
    (void)state;
    for (size_t i = 0; i < 4; i++)
        spend (i, i == 3 ? 2 : 420, 30);
    expect ("Rank 3 is the slowest: the other ranks wait 420 ms of each 1000 ms round.");
    spend (1, 10, 30);
    expect ("Ranks 1 and 3 are the slowest: the other ranks wait 420 ms of each 1000 ms round.");
}

static void test_old_rounds_do_not_explain_the_copy_of_the_results (void **state)
{
    (void)state;
    for (size_t i = 0; i < 4; i++) {
        spend (i, i == 3 ? 2 : 420, 30);
        tasks[i].finishing = i != 3;
    }
    expect ("Rank 3 is the slowest: the other ranks wait 420 ms of each 1000 ms round.");
    tasks[3].phase = TASK_SUCCEEDED;
    expect ("The programs have ended, and the workers send their files to the masters.");
    job.spec.gang.elastic = true;
    expect ("The programs have ended, and the workers send their files to the masters.");
}

static void test_a_whole_worker_is_slow (void **state)
{
    (void)state;
    for (size_t i = 0; i < 4; i++)
        spend (i, i < 2 ? 300 : 5, 30);
    expect ("Worker w2 is the slowest: the other ranks wait 300 ms of each 1000 ms round.");
}

static void test_a_link_is_slow (void **state)
{
    (void)state;
    path_profile_t paths[] = {{"w1", "w2", .transfer_ms = 300},
                              {"w1", "w3", .transfer_ms = 20},
                              {"w2", "w3", .transfer_ms = 290}};
    profile.paths.items = paths;
    profile.paths.count = 3;
    for (size_t i = 0; i < 4; i++)
        spend (i, i < 2 ? 500 : 0, i < 2 ? 20 : 520);
    expect ("The link of worker w2 is the limit: the ranks wait 520 ms of each 1000 ms round for "
            "data.");
    paths[1].transfer_ms = 200;
    expect ("The network is the limit: the ranks wait 520 ms of each 1000 ms round for data.");
    profile.paths.count = 1;
    expect ("The link between workers w1 and w2 is the limit: the ranks wait 520 ms of each 1000 "
            "ms round for data.");
    profile.paths.count = 0;
    for (size_t i = 0; i < 4; i++)
        spend (i, 10, 500);
    expect ("The exchange of tensors takes 500 ms of each 1000 ms round, without a network.");
}

static void test_no_rank_is_the_slowest (void **state)
{
    (void)state;
    for (size_t i = 0; i < 4; i++)
        spend (i, 200 + (double)i, 30);
    expect ("The ranks wait 202 ms of each 1000 ms round for each other: another one is the last "
            "each time.");
    for (size_t i = 0; i < 4; i++)
        spend (i, 10, 10);
    expect ("The ranks compute for 980 ms of each 1000 ms round: the exchange is not the limit.");
    profile.throughput.ranks.count = 4;
    expect ("The ranks hardly wait in a round of 1000 ms.");
    for (size_t i = 0; i < 4; i++)
        spend (i, 8000, 30);
    expect ("The ranks wait 1000 ms of each 1000 ms round for each other: another one is the last "
            "each time.");
}

static void test_no_round_ends (void **state)
{
    (void)state;
    for (size_t i = 0; i < 3; i++)
        ranks[i].stalled_ms = 35000 + i;
    expect ("The other ranks have waited for rank 3 for 35s.");
    profile.ranks.count = 3; /* it has not made a call yet */
    expect ("The other ranks have waited for rank 3 for 35s.");
    profile.ranks.count = 4;
    ranks[3].stalled_ms = 4000;
    expect ("All ranks have waited for the aggregators for 35s.");
    job.spec.launch = LAUNCH_TORCHRUN;
    expect ("All ranks have waited for 35s. Do their calls match?");
    profile.round_ms = 60000; /* not long for such rounds */
    spend (3, 0, 0);
    expect ("The ranks compute for 250 ms of each 60.0 s round: the exchange is not the limit.");
}

static void test_ranks_wait_in_communicators (void **state)
{
    (void)state;
    job.spec.aggregation.shards = 0;
    profile.round_ms = 0;
    ranks[1].stalled_ms = 43000;
    ranks[1].waits_for = "rank 0 in receive";
    expect ("Rank 1 has waited 43s for rank 0 in receive. Ranks 0, 2 and 3 are not waiting.");
    ranks[0].stalled_ms = ranks[2].stalled_ms = ranks[3].stalled_ms = 5000;
    ranks[0].waits_for = "rank 1 in receive";
    expect ("Rank 1 has waited 43s for rank 0 in receive. All ranks wait.");
}

static void test_communicators_have_no_rounds (void **state)
{
    (void)state;
    profile.round_ms = 0;
    for (size_t i = 0; i < 4; i++)
        ranks[i] = (rank_profile_t){.rank = i, .measured_ms = 2000, .blocked_percent = 4};
    expect ("The ranks compute for at least 96 % of the time: the exchange is not the limit.");
    ranks[0].blocked_percent = ranks[1].blocked_percent = ranks[3].blocked_percent = 60;
    expect ("Rank 2 computes most: it waits for calls 4 % of the time, and others up to 60 %.");
    ranks[2].blocked_percent = 50;
    expect ("The ranks wait for data or for each other at least 50 % of the time.");
}

static void test_the_job_does_not_run (void **state)
{
    (void)state;
    profile.round_ms = 0;
    profile.ranks.count = 0;
    expect ("There is no measurement yet: it takes some rounds, and at least 2 seconds.");
    profile.encoding = "Gradients between workers are encoded as int4";
    expect ("The ranks exchange gradients; the times of a round follow after some rounds.");
    tasks[2].preparing = tasks[3].preparing = true;
    tasks[2].reason = "runs its setup";
    tasks[2].runs.items = &(task_run_t){.worker_name = "w2"};
    tasks[2].runs.count = 1;
    expect ("The job is preparing rank 2 on worker w2: runs its setup; 1 more rank is preparing.");
    tasks[3].preparing = false;
    tasks[2].reason = "";
    expect ("The job is preparing rank 2 on worker w2: makes its directory.");
    tasks[2].preparing = false;
    tasks[2].phase = TASK_WAITING;
    expect ("Rank 2 is not running: the others wait.");
    for (size_t i = 0; i < 4; i++)
        tasks[i].phase = TASK_ASSIGNED;
    expect ("The ranks have not started yet.");
    job.spec.aggregation.shards = 0;
    expect ("This job has no aggregators, and has not used a communicator, so it has no rounds "
            "or calls to measure.");
    job.phase = JOB_QUEUED;
    expect ("The job waits for free resources.");
    job.phase = JOB_FAILED;
    expect ("The job has ended.");
}

static void test_encoding (void **state)
{
    (void)state;
    char text[DIAGNOSIS_MAX];
    exchange_profile_t chosen = {
        .codec = CODEC_INT4, .link_bytes_per_s = 2500000, .plain_percent = 95};
    diagnosis_write_encoding (&chosen, text);
    assert_string_equal (text, "Gradients between workers are encoded as int4: without that, "
                               "sending them at 20 Mbit/s would take 95 % of the time.");
}

static void test_a_master_limits_the_tunnels (void **state)
{
    (void)state;
    char text[DIAGNOSIS_MAX] = "unchanged";
    spend (0, 0, 30);
    diagnosis_write_tunnel_limit (&profile, "m1", 12 << 20, text);
    assert_string_equal (text, "unchanged");
    spend (0, 0, 600);
    diagnosis_write_tunnel_limit (&profile, "m1", 12 << 20, text);
    assert_non_null (
        strstr (text, "tunnel.bandwidth of master m1 (12.0 MiB/s for all jobs) is the limit"));
}

static void test_nobody_waits_for_a_rank_of_an_elastic_job (void **state)
{
    (void)state;
    rank_share_t shares[] = {{.rank = 0, .batches_per_s = 30}, {.rank = 1, .batches_per_s = 10}};
    job.spec.gang = (gang_t){.min = 2, .max = 4, .elastic = true};
    tasks[2] = (task_t){.rank = 2, .phase = TASK_ASSIGNED, .preparing = true};
    tasks[3] = (task_t){.rank = 3, .phase = TASK_WAITING, .vacant = true};
    profile.ranks.count = 2;
    expect ("No rank has reported a batch yet.");
    profile.membership = (job_membership_t){.batches_per_s = 40, .shares = {shares, 2}};
    spend (0, 400, 30);
    spend (1, 0, 30);
    ranks[0].stalled_ms = 9000;
    expect ("2 ranks train 40 batches a second, each at its own speed: rank 0 does 75 % of them, "
            "and rank 1 25 %.");
    for (size_t i = 0; i < 2; i++) { /* the data travels in the background */
        spend (i, 0, 600);
        ranks[i].computing_ms = ranks[i].round_ms = profile.round_ms;
    }
    path_profile_t path = {.worker = "a", .other = "b"};
    profile.paths.items = &path;
    profile.paths.count = 1;
    expect ("2 ranks train 40 batches a second, each at its own speed: rank 0 does 75 % of them, "
            "and rank 1 25 %.");
    ranks[1].stalled_ms = 7000;
    expect ("All ranks have waited for the aggregators for 7s.");
    tasks[1] = tasks[2] = tasks[3];
    expect ("The job waits for ranks: it needs 2, and 1 runs.");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup (test_one_rank_computes_longer, setup),
        cmocka_unit_test_setup (test_old_rounds_do_not_explain_the_copy_of_the_results, setup),
        cmocka_unit_test_setup (test_a_whole_worker_is_slow, setup),
        cmocka_unit_test_setup (test_a_link_is_slow, setup),
        cmocka_unit_test_setup (test_no_rank_is_the_slowest, setup),
        cmocka_unit_test_setup (test_no_round_ends, setup),
        cmocka_unit_test_setup (test_ranks_wait_in_communicators, setup),
        cmocka_unit_test_setup (test_communicators_have_no_rounds, setup),
        cmocka_unit_test_setup (test_the_job_does_not_run, setup),
        cmocka_unit_test_setup (test_a_master_limits_the_tunnels, setup),
        cmocka_unit_test_setup (test_nobody_waits_for_a_rank_of_an_elastic_job, setup),
        cmocka_unit_test (test_encoding),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
