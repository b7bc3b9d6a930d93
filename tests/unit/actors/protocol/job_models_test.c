/*  job_models_test - which models a job keeps, and which give way */
#include "actors/protocol/tables/job_models.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static arena_t arena;

static saved_model_t make_model (uint64_t progress)
{
    saved_model_t model = {
        .progress = progress,
        .saved_ms = (int64_t)progress,
        .stored_bytes = 10,
        .from_job = "",
        .path = arena_printf (&arena, GROUP_FOLDER "/%" PRIu64 "-0.state", progress)};
    memcpy (model.bundle.bytes, &progress, sizeof (progress));
    return model;
}

static void add (job_models_t *row, uint64_t progress, int64_t clock_ms)
{
    const saved_model_t model = make_model (progress);
    job_models_add (row, &model, clock_ms, &arena);
}

static const char *list (const job_models_t *row)
{
    const char *text = "";
    for (size_t i = 0; i < row->models.count; i++)
        text = arena_printf (&arena, "%s %" PRIu64, text, row->models.items[i].progress);
    return text + (*text != 0);
}

/*  At any moment of a long training, a user can go back a little, and a long way. */
static void test_earlier_models_cover_the_training (void **state)
{
    (void)state;
    job_models_t row = {.job_id = "a"};
    double newest_gaps = 0;
    double oldest_gaps = 0;
    for (uint64_t progress = 1; progress <= 20000; progress++) {
        add (&row, progress, 0);
        const saved_model_t *models = row.models.items;
        assert_int_equal (row.models.count, progress < MODELS_KEPT ? progress : MODELS_KEPT);
        assert_int_equal (models[row.models.count - 1].progress, progress);
        if (progress < 100)
            continue;
        assert_true (models[0].progress <= progress * 6 / 10);
        assert_true (models[MODELS_KEPT - 2].progress >= progress * 7 / 10);
        newest_gaps += (double)(progress - models[MODELS_KEPT - 2].progress);
        oldest_gaps += (double)(models[1].progress - models[0].progress);
    }
    assert_true (oldest_gaps > 2 * newest_gaps);
}

static void test_order (void **state)
{
    (void)state;
    job_models_t row = {.job_id = "a"};
    saved_model_t model = make_model (900);
    model.progress = 10;
    model.from_job = "former";
    job_models_add (&row, &model, 0, &arena);
    job_models_add (&row, &model, 0, &arena);
    add (&row, 30, 0);
    add (&row, 20, 0); /* the copy of another rank was slower */
    assert_string_equal (list (&row), "10 20 30");
    model = make_model (30);
    model.saved_ms++;
    model.final = true;
    job_models_add (&row, &model, 0, &arena);
    assert_string_equal (list (&row), "10 20 30");
    assert_true (job_models_find (row.models.items, row.models.count, -1)->final);
    assert_null (job_models_find (row.models.items, row.models.count, 25));
}

static void test_a_download_holds_its_model (void **state)
{
    (void)state;
    job_models_t row = {.job_id = "a"};
    add (&row, 1, 0);
    row.models.items[0].held_clock_ms = 100;
    for (uint64_t progress = 2; progress < 99; progress++)
        add (&row, progress, 99);
    assert_int_equal (row.models.count, MODELS_KEPT + 1);
    assert_int_equal (row.models.items[0].progress, 1);
    add (&row, 99, 100);
    assert_int_equal (row.models.count, MODELS_KEPT);
    for (uint64_t progress = 100; progress < 200; progress++) {
        row.models.items[row.models.count - 1].held_clock_ms = 1000;
        add (&row, progress, 100);
    }
    assert_int_equal (row.models.count, MODELS_MAX);
}

/*  Returns "JOB:PROGRESS" of each drop; 0 stands for the rest of a job. */
static const char *choose (const job_models_t *rows, size_t count, uint64_t bytes)
{
    model_drop_t drops[MODEL_DROPS_MAX];
    const char *text = "";
    const size_t chosen = job_models_choose_drops (rows, count, 50, bytes, drops, &bytes);
    for (size_t i = 0; i < chosen; i++)
        text = arena_printf (&arena, "%s %s:%d", text, drops[i].job_id, drops[i].bundle.bytes[0]);
    return text + (*text != 0);
}

static void test_what_gives_way (void **state)
{
    (void)state;
    job_models_t rows[] = {{.job_id = "runs"},
                           {.job_id = "ended", .ended_clock_ms = 20},
                           {.job_id = "own", .ended_clock_ms = 10, .own_bytes = 7}};
    for (uint64_t i = 1; i <= 3; i++) {
        add (&rows[0], i, 0);
        add (&rows[1], 10 + i, 0);
    }
    assert_int_equal (job_models_count_spare (rows, 3), 40);
    assert_string_equal (choose (rows, 3, 0), "ended:11");
    assert_string_equal (choose (rows, 3, 21), "ended:11 ended:12 runs:1");
    assert_string_equal (choose (rows, 3, 1000), "ended:11 ended:12 runs:1 runs:2");
    rows[1].models.items[0].held_clock_ms = 51;
    assert_string_equal (choose (rows, 3, 1000), "ended:12 runs:1 runs:2");
    job_models_drop (&rows[1], 1, &arena);
    assert_int_equal (rows[1].dropped.items[0].progress, 12);
    assert_string_equal (choose (&rows[1], 1, 1000), "ended:11");
    job_models_drop (&rows[0], 0, &arena);
    job_models_drop (&rows[0], 0, &arena);
    job_models_drop (&rows[1], 0, &arena);
    assert_string_equal (choose (rows, 3, 1000), "");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_earlier_models_cover_the_training),
        cmocka_unit_test (test_order),
        cmocka_unit_test (test_a_download_holds_its_model),
        cmocka_unit_test (test_what_gives_way),
    };
    arena_init (&arena, 0, NULL, 0);
    const int failed = cmocka_run_group_tests (tests, NULL, NULL);
    arena_reset (&arena);
    return failed;
}
