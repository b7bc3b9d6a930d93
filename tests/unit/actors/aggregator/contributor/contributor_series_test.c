/*  contributor_series_test - the limits of what a rank remembers about its tensors */
#include "actors/aggregator/contributor/contributor_series.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <cmocka.h>

enum { LARGE = 16 << 20 }; /* elements: 8 such tensors fill the budget */

/*  Completes a call of the tensor with this number. */
static series_t *call (series_table_t *table, unsigned number, uint64_t count)
{
    char name[16];
    snprintf (name, sizeof (name), "t%u", number);
    round_terms_t terms = {.tensor = name, .step = 1, .count = count};
    series_t *series = series_use (table, &terms);
    series_keep (series, &terms, 0, 1, &(kept_chunk_t){0});
    series->last_step++;
    return series;
}

static void count_offer (void *owner, series_t *series, const chunk_push_t *push)
{
    (void)series, (void)push;
    ++*(size_t *)owner;
}

static size_t count_kept (const series_table_t *table)
{
    size_t count = 0;
    series_list_kept (table, 0, 1, count_offer, &count);
    return count;
}

static void test_names_are_bounded (void **state)
{
    (void)state;
    series_table_t table;
    series_table_init (&table);
    round_terms_t update = {.operation = OPERATION_UPDATE, .tensor = "t0", .count = 1};
    series_use (&table, &update)->version = 7;
    series_t *open = call (&table, 0, 1);
    open->users++;
    for (unsigned i = 1; i < SERIES_MAX + 100; i++)
        call (&table, i, 1);
    assert_int_equal (count_kept (&table), SERIES_MAX);
    assert_int_equal (series_use (&table, &update)->version, 7);
    assert_int_equal (call (&table, 0, 1)->last_step, 2);
    assert_int_equal (call (&table, 1000, 1)->last_step, 2);
    assert_int_equal (call (&table, 1, 1)->last_step, 1);
    series_table_free (&table);
}

static void test_new_names_do_not_pile_up_results (void **state)
{
    (void)state;
    series_table_t table;
    series_table_init (&table);
    for (unsigned i = 0; i < 1000; i++)
        call (&table, i, LARGE);
    assert_int_equal (count_kept (&table), 9);
    series_table_free (&table);
}

static void test_a_large_model_keeps_all_results (void **state)
{
    (void)state;
    series_table_t table;
    series_table_init (&table);
    for (unsigned i = 0; i < 2 * 100; i++)
        assert_int_equal (call (&table, i % 100, LARGE)->last_step, i / 100 + 1);
    assert_int_equal (count_kept (&table), 100);
    series_table_free (&table);
}

static void test_a_small_call_does_not_displace_a_huge_one (void **state)
{
    (void)state;
    series_table_t table;
    series_table_init (&table);
    call (&table, 0, SERIES_BUDGET_BYTES);
    call (&table, 1, 1);
    assert_int_equal (count_kept (&table), 2);
    series_table_free (&table);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_names_are_bounded),
        cmocka_unit_test (test_new_names_do_not_pile_up_results),
        cmocka_unit_test (test_a_large_model_keeps_all_results),
        cmocka_unit_test (test_a_small_call_does_not_displace_a_huge_one),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
