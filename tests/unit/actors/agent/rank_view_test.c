/*  rank_view_test - each rank gets names of workers that it can dial */
#include "actors/agent/rank_view.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

/*  Worker 1 has started with the key 11, and has 12 now. Worker 2 goes from 21 to 22. Worker 3 has its
    first key. The last rank waits for a worker. */
static const rank_host_t own = {{{1}}, {{11}}, "tcp://127.0.0.1:9"};
static group_host_t hosts[] = {
    {.node = {{1}}, .endpoint = "tcp://a:1", .credential = {{12}}},
    {.node = {{2}}, .endpoint = "tcp://b:1", .credential = {{21}}, .next_credential = {{22}}},
    {.node = {{3}}, .endpoint = "tcp://c:1"}};
static group_member_t members[] = {{.node = {{1}}}, {.node = {{2}}}, {.node = {{3}}}, {.rank = 3}};
static group_shard_t shards[] = {{.node = {{1}}, .endpoint = "tcp://a:1"},
                                 {.node = {{2}}, .endpoint = "tcp://b:1"}};
static const group_view_t view = {
    .members = {members, 4}, .shards = {shards, 2}, .hosts = {hosts, 3}};

static void test_only_the_own_worker_gets_another_name (void **state)
{
    (void)state;
    const uint8_t names[] = {11, 2, 3};
    group_view_t made = rank_view_make (&view, &own);
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal (made.hosts.items[i].node.bytes[0], names[i]);
        assert_int_equal (made.members.items[i].node.bytes[0], names[i]);
    }
    assert_true (record_key_is_zero (&made.members.items[3].node));
    assert_int_equal (made.shards.items[0].node.bytes[0], names[0]);
    assert_int_equal (made.shards.items[1].node.bytes[0], names[1]);
    assert_string_equal (made.hosts.items[0].endpoint, own.endpoint);
    assert_string_equal (made.shards.items[0].endpoint, own.endpoint);
    assert_string_equal (made.shards.items[1].endpoint, "tcp://b:1");
    assert_true (record_key_is_zero (&made.hosts.items[0].credential));
    assert_int_equal (made.hosts.items[1].credential.bytes[0], 21);
    rank_view_free (&made);
    assert_int_equal (hosts[0].node.bytes[0], 1);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_only_the_own_worker_gets_another_name)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
