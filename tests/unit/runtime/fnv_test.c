/*  fnv_test - the values of FNV-1a, which nodes of all releases must agree on */
#include "runtime/fnv.h"

#include "actors/protocol/messages/data.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <cmocka.h>

static void test_known_values (void **state)
{
    (void)state;
    assert_int_equal (fnv_add (FNV_EMPTY, NULL, 0), 0xcbf29ce484222325);
    assert_int_equal (fnv_add (FNV_EMPTY, "foobar", 6), 0x85944171f73967e8);
    assert_int_equal (fnv_add (fnv_add (FNV_EMPTY, "foo", 3), "bar", 3), 0x85944171f73967e8);
    assert_int_equal (fnv_add (FNV_EMPTY, "\xff\0", 2), 0xa99a607b6f60bea);
}

static void test_the_address_of_a_shard (void **state)
{
    (void)state;
    assert_int_equal (shard_instance ("mnist-17", 2049), 0x605e76eff9f414d3);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_known_values),
                                       cmocka_unit_test (test_the_address_of_a_shard)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
