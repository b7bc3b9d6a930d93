/*  release_gap_test - which releases work together, and how those without a number are recognized */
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

static void test_released_nodes_are_recognized (void **state)
{
    (void)state;
    /*  What 0.1.0 to 0.4.0 send. */
    static const uint64_t features[] = {0, 0x27f, 0x4767f, 0xc9c767f}, versions[] = {0, 4, 5, 6};
    for (size_t i = 0; i < 4; i++) {
        const worker_report_t report = {.features = features[i], .release = RELEASE_UNSAID};
        const gateway_state_t master = {.version = versions[i], .release = RELEASE_UNSAID};
        assert_int_equal (release_of_worker (&report), i + 1);
        assert_int_equal (release_of_master (&master), i + 1);
    }
    assert_int_equal (WORKER_FEATURES & features[3], features[3]);
    assert_int_equal (release_of_worker (&(worker_report_t){.release = 9}), 9);
    assert_int_equal (release_of_master (&(gateway_state_t){.release = 9}), 9);
}

static void test_the_longest_text_has_the_advice (void **state)
{
    (void)state;
    char name[64] = "";
    memset (name, 'w', sizeof (name) - 1);
    assert_non_null (strstr (release_explain ("worker", name, RELEASE_EARLY).text, RELEASE_ADVICE));
    assert_non_null (strstr (release_explain ("master", name, UINT64_MAX).text, RELEASE_ADVICE));
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_neighbours_fit),
                                       cmocka_unit_test (test_released_nodes_are_recognized),
                                       cmocka_unit_test (test_the_longest_text_has_the_advice)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
