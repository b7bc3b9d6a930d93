/*  addresses_test - which addresses a worker reports */
#include "actors/agent/addresses.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static arena_t arena;
static const char *const interfaces[] = {"10.0.0.1", "192.168.1.10", "2001:db8::1", "10.0.0.4",
                                         "10.0.0.5", "10.0.0.6",     "10.0.0.7",    "10.0.0.8"};

static const char *joined (const record_strings_t *list)
{
    const char *text = "";
    for (size_t i = 0; i < list->count; i++)
        text = arena_printf (&arena, "%s%s%s", text, i ? " " : "", list->items[i]);
    return text;
}

static void test_the_address_towards_the_masters_is_first_while_it_exists (void **state)
{
    (void)state;
    addresses_args_t args = {"tcp://[::]:7500", "", "192.168.1.10", ""};
    lane_addresses_t list = addresses_list (&args, interfaces, 3, &arena);
    assert_string_equal (joined (&list.endpoints),
                         "tcp://192.168.1.10:7500 tcp://10.0.0.1:7500 tcp://[2001:db8::1]:7500");
    assert_string_equal (list.address, "192.168.1.10");
    list = addresses_list (&args, interfaces, 1, &arena);
    assert_string_equal (joined (&list.endpoints), "tcp://10.0.0.1:7500");
    assert_string_equal (list.address, "10.0.0.1");
}

static void test_configured_addresses_count (void **state)
{
    (void)state;
    addresses_args_t args = {"tcp://[::ffff:10.0.0.1]:9", "tcp://home.example:443", "192.168.1.10",
                             ""};
    lane_addresses_t list = addresses_list (&args, interfaces, 3, &arena);
    assert_string_equal (joined (&list.endpoints), "tcp://home.example:443 tcp://10.0.0.1:9");
    assert_string_equal (list.address, "home.example");
    args.bound = "";
    args.address = "node7";
    list = addresses_list (&args, interfaces, 3, &arena);
    assert_int_equal (list.endpoints.count + list.port, 0);
    assert_string_equal (list.address, "node7");
}

static void test_there_is_room_for_what_a_master_sees (void **state)
{
    (void)state;
    addresses_args_t args = {"tcp://0.0.0.0:7500", "", "", ""};
    lane_addresses_t list = addresses_list (&args, interfaces, 8, &arena);
    const char *seen[] = {"127.0.0.1", "::ffff:10.0.0.1", "", "198.51.100.7", "198.51.100.8"};
    for (size_t i = 0; i < sizeof seen / sizeof seen[0]; i++)
        addresses_add_seen (&list.endpoints, seen[i], list.port, &arena);
    assert_int_equal (list.endpoints.count, 8);
    assert_string_equal (list.endpoints.items[7], "tcp://198.51.100.7:7500");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_the_address_towards_the_masters_is_first_while_it_exists),
        cmocka_unit_test (test_configured_addresses_count),
        cmocka_unit_test (test_there_is_room_for_what_a_master_sees),
    };
    arena_init (&arena, 0, NULL, 0);
    int failed = cmocka_run_group_tests (tests, NULL, NULL);
    arena_reset (&arena);
    return failed;
}
