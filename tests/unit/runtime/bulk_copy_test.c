/*  bulk_copy_test - the copy equals that of memcpy, for all ends of a line */
#include "runtime/bulk_copy.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <string.h>
#include <cmocka.h>

static void test_sizes_and_offsets (void **state)
{
    (void)state;
    uint8_t source[5000];
    for (size_t i = 0; i < sizeof source; i++)
        source[i] = (uint8_t)(1 + i % 251);
    for (size_t size = 0; size < 4900; size++) {
        uint8_t found[sizeof source] = {0}, expected[sizeof source] = {0};
        bulk_copy (found + size % 67, source + size % 71, size);
        memcpy (expected + size % 67, source + size % 71, size);
        assert_int_equal (memcmp (found, expected, sizeof found), 0);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_sizes_and_offsets)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
