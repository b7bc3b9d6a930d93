/*  release_gap_test - which releases work together */
#include "actors/protocol/rules/release_gap.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static void test_neighbours_fit (void **state)
{
    (void)state;
    for (uint64_t release = 0; release < RELEASE + 4; release++) {
        const bool fits = release + 1 >= RELEASE && release <= RELEASE + 1;
        assert_int_equal (release_fits (release), fits);
        assert_int_equal (!*release_explain ("worker", "w1", release).text, fits);
    }
}

static void test_the_longest_text_has_the_advice (void **state)
{
    (void)state;
    char name[64] = "";
    memset (name, 'w', sizeof (name) - 1);
    assert_non_null (strstr (release_explain ("worker", name, RELEASE_UNSAID).text, RELEASE_ADVICE));
    assert_non_null (strstr (release_explain ("master", name, UINT64_MAX).text, RELEASE_ADVICE));
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_neighbours_fit),
                                       cmocka_unit_test (test_the_longest_text_has_the_advice)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
