/*  job_test - which values a job file may have */
#include "actors/protocol/messages/job.h"
#include "actors/protocol/rules/job_check.h"
#include "actors/protocol/rules/task_variables.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <cmocka.h>

/*  Returns the errors for a job that has this variable in env; "" if there are none. */
static const char *check_variable (const char *name, launch_style_t launch, arena_t *arena)
{
    const char *command = "true";
    record_pair_t pair = {name, "9"};
    job_spec_t spec;
    record_faults_t faults = {0};
    record_init (&job_spec_record, &spec);
    spec.name = "test";
    spec.command = (record_strings_t){&command, 1};
    spec.env = (record_map_t){&pair, 1};
    spec.launch = (int)launch;
    int rc = job_spec_check (&spec, arena, &faults);
    assert_int_equal (rc, faults.count ? -1 : 0);
    return faults.count ? record_faults_text (&faults, "job", arena) : "";
}

static void test_variables (void **state)
{
    (void)state;
    static const char *const allowed[] = {"PATH",
                                          "HOME",
                                          "OMP_NUM_THREADS",
                                          "CUDA_VISIBLE_DEVICES",
                                          "MASTER_ADDR",
                                          "LOCAL_RANK",
                                          "RANK",
                                          "WORLD_SIZE",
                                          "NEXUS_RANKS",
                                          "NEXUS_TIMEOUT",
                                          "NEXUS_JOIN_TIMEOUT",
                                          "nexus_rank"};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    for (size_t i = 0; i < sizeof (allowed) / sizeof (allowed[0]); i++)
        assert_string_equal (check_variable (allowed[i], LAUNCH_PLAIN, &arena), "");
    for (size_t i = 0; i < task_variables_count; i++)
        for (launch_style_t launch = LAUNCH_PLAIN; launch <= LAUNCH_TORCHRUN; launch++) {
            const task_variable_t *variable = &task_variables[i];
            const char *text = check_variable (variable->name, launch, &arena);
            bool free = (variable->flags & TASK_VARIABLE_DEFAULT) ||
                        ((variable->flags & TASK_VARIABLE_TORCHRUN) && launch == LAUNCH_PLAIN);
            if (variable->flags &
                (TASK_VARIABLE_PROCESSES | TASK_VARIABLE_DILOCO | TASK_VARIABLE_RESUMED))
                continue;
            if (free ? *text != 0
                     : !strstr (text, variable->name) || !strstr (text, "set by Nexus"))
                fail_msg ("%s: \"%s\"", variable->name, text);
        }
    assert_non_null (strstr (check_variable ("NEXUS_RANK", LAUNCH_PLAIN, &arena), "NEXUS_RANK"));
    assert_non_null (strstr (check_variable ("RANK", LAUNCH_TORCHRUN, &arena), "RANK is set"));
    assert_string_equal (check_variable ("NEXUS_DILOCO", LAUNCH_PLAIN, &arena), "");
    assert_true (task_variable_is_reserved ("NEXUS_DILOCO", &(job_spec_t){.diloco = true}));
    assert_true (task_variable_is_reserved ("NEXUS_RESUMED", &(job_spec_t){.resume = "a-1"}));
    assert_non_null (strstr (check_variable ("", LAUNCH_PLAIN, &arena), "no name"));
    assert_non_null (strstr (check_variable ("A=B", LAUNCH_PLAIN, &arena), "no name"));
    arena_reset (&arena);
}

static record_key_t key_of (uint8_t number)
{
    return (record_key_t){{number}};
}

/*  Describes a rank that runs its attempt 2 on worker 1. The runs before were on these workers. */
static task_t task_of (task_run_t runs[3], uint8_t first, uint8_t second, uint8_t bundle)
{
    runs[0] = (task_run_t){.attempt = 0, .worker = key_of (first)};
    runs[1] = (task_run_t){.attempt = 1, .worker = key_of (second)};
    runs[2] = (task_run_t){.attempt = 2, .worker = key_of (1)};
    return (task_t){.attempt = 2,
                    .worker = key_of (1),
                    .runs = {runs, 3},
                    .checkpoint = {.bundle = key_of (bundle), .saved_ms = 1}};
}

/*  Expects the checkpoint with which a rank starts, and whether it is newer than the files on the
    worker. */
static void expect_checkpoint (const job_t *job, const task_t *tasks, size_t rank, uint8_t bundle,
                               bool replaces)
{
    bool found;
    const checkpoint_copy_t *checkpoint = job_find_checkpoint (job, tasks, 2, rank, &found);
    assert_int_equal (checkpoint ? checkpoint->bundle.bytes[0] : 0, bundle);
    assert_int_equal (found, replaces);
}

static void test_checkpoints (void **state)
{
    (void)state;
    task_run_t runs[2][3];
    job_t job = {.spec.launch = LAUNCH_PLAIN};
    task_t tasks[2] = {task_of (runs[0], 1, 2, 50), task_of (runs[1], 2, 1, 51)};
    expect_checkpoint (&job, tasks, 0, 50, true);  /* it was on another worker */
    expect_checkpoint (&job, tasks, 1, 51, false); /* it finds its own files */
    runs[0][1].not_started = true;                 /* it was on worker 1 before that */
    expect_checkpoint (&job, tasks, 0, 50, false);

    job.spec.launch = LAUNCH_TORCHRUN;
    expect_checkpoint (&job, tasks, 1, 51, false);
    tasks[1].checkpoint = (checkpoint_copy_t){0}; /* only rank 0 saves: rank 1 gets its files */
    expect_checkpoint (&job, tasks, 0, 50, false);
    expect_checkpoint (&job, tasks, 1, 50, true);
    job.spec.launch = LAUNCH_PLAIN;
    expect_checkpoint (&job, tasks, 1, 0, false);
}

/*  By default, the folder for checkpoints is copied, but no snapshots of a job with aggregators. */
static void test_files_of_checkpoints (void **state)
{
    (void)state;
    const char *own = "snapshot.pt";
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    assert_int_equal (job_checkpoint_files (&spec).count, 1);
    assert_string_equal (job_checkpoint_files (&spec).items[0], "checkpoints");
    spec.aggregation.shards = 1;
    assert_true (job_checkpoint_files (&spec).count == 1 && job_skips_snapshots (&spec));
    spec.checkpoint.copy = (record_strings_t){&own, 1};
    assert_false (job_skips_snapshots (&spec));
    assert_string_equal (job_checkpoint_files (&spec).items[0], own);
    spec = (job_spec_t){.checkpoint.dir = "/shared"};
    assert_int_equal (job_checkpoint_files (&spec).count, 0);
}

static void test_quorum (void **state)
{
    (void)state;
    const char *command = "true";
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "test";
    spec.command = (record_strings_t){&command, 1};
    spec.gang.min = spec.aggregation.quorum = 4;
    record_faults_t faults = {0};
    assert_int_equal (job_spec_check (&spec, &arena, &faults), 0);
    spec.aggregation.quorum = 5;
    assert_int_equal (job_spec_check (&spec, &arena, &faults), -1);
    assert_string_equal (faults.items[0].path, "aggregation.quorum");
    assert_string_equal (faults.items[0].message,
                         "5 ranks complete a round, but the job has 4 (gang.min)");
    arena_reset (&arena);
}

static void test_latest_attempt (void **state)
{
    (void)state;
    task_run_t runs[] = {{.attempt = 0}, {.attempt = 1}};
    task_t task = {.phase = TASK_ASSIGNED, .worker = {{1}}, .runs = {runs, 1}};
    assert_int_equal (task_latest_attempt (&task), 0); /* its first start */
    task.phase = TASK_RUNNING;
    assert_int_equal (task_latest_attempt (&task), 0);
    task.attempt = 1;
    task.phase = TASK_ASSIGNED; /* waits for its restart */
    task.runs.count = 2;
    assert_int_equal (task_latest_attempt (&task), 0);
    task.phase = TASK_RUNNING;
    assert_int_equal (task_latest_attempt (&task), 1);
    task.worker = (record_key_t){{0}}; /* waits for a place */
    task.phase = TASK_WAITING;
    task.attempt = 2;
    assert_int_equal (task_latest_attempt (&task), 1);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_variables),      cmocka_unit_test (test_quorum),
        cmocka_unit_test (test_checkpoints),    cmocka_unit_test (test_files_of_checkpoints),
        cmocka_unit_test (test_latest_attempt),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
