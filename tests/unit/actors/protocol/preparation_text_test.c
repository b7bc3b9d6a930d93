/*  preparation_text_test - users see the progress of a shared set-up, whichever rank runs it */
#include "actors/protocol/rules/preparation.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

static void test_the_rank_that_works_is_shown (void **state)
{
    (void)state;
    const task_t tasks[] = {{.rank = 0, .preparing = true, .reason = SETUP_PHASE_FOLLOWS},
                            {.rank = 1, .preparing = true, .reason = "pulls"}};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    assert_string_equal (preparation_describe_work (tasks, 2, &arena),
                         "rank 1 on worker : pulls; 1 more rank is preparing");
    assert_string_equal (preparation_describe_work (tasks, 1, &arena),
                         "rank 0 on worker : " SETUP_PHASE_FOLLOWS);
    arena_reset (&arena);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_the_rank_that_works_is_shown)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
