/*  memory_sum_test - which task must go if a worker uses more than it offers */
#include "actors/executor/resources/memory_sum.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { OFFER = 100, NONE = 3 };

static void test_the_task_furthest_above_its_claim_goes (void **state)
{
    static const struct {
        uint64_t own;
        memory_user_t tasks[NONE];
        size_t chosen;
        uint64_t total;
    } cases[] = {
        {10, {{30, 0}, {40, 0}, {20, 0}}, NONE, 100},   /* exactly the offer */
        {11, {{30, 0}, {40, 0}, {20, 0}}, 1, 101},      /* aggregators count */
        {0, {{80, 80}, {10, 0}, {15, 0}}, 2, 105},      /* the largest one is within its claim */
        {0, {{70, 50}, {25, 0}, {10, 0}}, 1, 105},      /* only what is above a claim decides */
        {50, {{50, 50}, {40, 50}, {0, 0}}, NONE, 140}}; /* all are within their claims */
    (void)state;
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        uint64_t total = 0;
        assert_int_equal (memory_sum_choose (OFFER, cases[i].own, cases[i].tasks, NONE, &total),
                          cases[i].chosen);
        assert_int_equal (total, cases[i].total);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_the_task_furthest_above_its_claim_goes)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
