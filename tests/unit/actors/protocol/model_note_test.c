/*  model_note_test - when a model counts as behind its training, and which reason users get */
#include "actors/protocol/tables/model_note.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static arena_t arena;
static task_run_t runs[2];
static task_t task;
static job_state_t job;
static saved_model_t model;
static job_models_t row;

/*  A stopped training at progress 100. Its last exchange was at 96. */
static int setup (void **state)
{
    (void)state;
    job = (job_state_t){.tasks = &task, .task_count = 1};
    record_init (&job_record, &job.job);
    record_init (&task_record, &task);
    job.job.phase = JOB_CANCELLED;
    job.job.started_ms = task.running_clock_ms = 1;
    job.job.keeps_models = true;
    job.job.spec.aggregation.shards = 1;
    job.job.trained = (trained_t){.progress = 100, .common = 92};
    runs[0] = runs[1] = (task_run_t){.ending = "stopped"};
    task.runs.items = runs;
    task.runs.count = 2;
    model = (saved_model_t){.progress = 96};
    row = (job_models_t){.models = {&model, 1}};
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    arena_reset (&arena);
    return 0;
}

static void expect_note (bool is_behind, const char *part)
{
    const model_note_t note = model_note_write (&job, &row, &arena);
    if (*part ? !strstr (note.text, part) : *note.text != 0)
        fail_msg ("expected \"%s\", found \"%s\"", part, note.text);
    assert_int_equal (note.is_behind, is_behind);
}

static void test_usual_gaps_are_no_news (void **state)
{
    (void)state;
    expect_note (false, "");
    model.progress = 32;
    job.job.phase = JOB_RUNNING;
    expect_note (false, "");
    job.job.phase = JOB_SUCCEEDED;
    model.final = true;
    expect_note (false, "");
}

static void test_a_gap_has_its_size_and_its_reason (void **state)
{
    (void)state;
    model.progress = 32;
    expect_note (true, "progress 100, so the model at 32 lacks at least 68 batches; the ranks have ended");
    runs[0].ending = "worker w1 is lost";
    expect_note (true, "the ranks have ended");
    task.running_clock_ms = 0; /* it was stopped before its next start */
    expect_note (true, "rank 0 has ended before its work was on the masters: worker w1 is lost");
    task.reason = "killed: still running after its grace period";
    expect_note (true, "raise stop.grace");
    task.checkpoint.left_out = GROUP_FOLDER;
    expect_note (true, "68 batches; the masters have no room");
    row.models.count = 0;
    expect_note (true, "has reached progress 100; the masters have no room");
}

static void test_a_success_needs_its_final_model (void **state)
{
    (void)state;
    job.job.phase = JOB_SUCCEEDED;
    expect_note (true, "lacks at least 4 batches");
}

static void test_a_request_learns_why_it_waits (void **state)
{
    (void)state;
    job.job.phase = JOB_RECOVERING;
    job.job.message = "worker w1 is paused";
    expect_note (false, "");
    job.job.model_wanted = 7;
    expect_note (false, "it is recovering: worker w1 is paused");
    job.job.phase = JOB_RUNNING;
    expect_note (false, "");
    model.final = true;
    expect_note (false, "its training has ended");
    row.models.count = job.job.trained.progress = job.job.spec.aggregation.shards = 0;
    expect_note (false, "only a training with nexus.torch");
}

static void test_the_newest_step_counts (void **state)
{
    (void)state;
    trained_t known = {0};
    assert_false (trained_is_due (&known, &(trained_t){0}, 1000));
    assert_true (trained_is_due (&known, &(trained_t){100, 92, 0}, 1000));
    trained_take (&known, &(trained_t){100, 92, 0}, 1000);
    assert_false (trained_is_due (&known, &(trained_t){104, 96, 0}, 2000));
    assert_true (trained_is_due (&known, &(trained_t){104, 96, 0}, 1000 + TRAINED_PERIOD_MS));
    trained_take (&known, &(trained_t){50, 40, 1500}, 2000); /* a rank that has hung ends last */
    assert_int_equal (known.progress, 100);
    trained_take (&known, &(trained_t){101, 0, 0}, 3000); /* a restart continues */
    assert_int_equal (known.common, 92);
    trained_take (&known, &(trained_t){33, 0, 0}, 4000); /* a restart goes back */
    assert_int_equal (known.progress, 33);
    assert_int_equal (known.common, 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_usual_gaps_are_no_news),
        TEST (test_a_gap_has_its_size_and_its_reason),
        TEST (test_a_success_needs_its_final_model),
        TEST (test_a_request_learns_why_it_waits),
        TEST (test_the_newest_step_counts),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
