/*  probe_test - a probe finds the address at which a key answers */
#include "transport/paths/probe.h"

#include "link_node.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static void test_only_the_right_key_counts (void **state)
{
    (void)state;
    node_t asker, wanted, other;
    nexus_error_t error;
    node_init (&asker, "asker", NULL);
    node_init (&wanted, "wanted", "tcp://127.0.0.1:*");
    node_init (&other, "other", "tcp://127.0.0.1:*");
    node_start (&asker);
    node_start (&wanted);
    node_start (&other);
    zactor_t *probe = node_host (&asker, &probe_behaviour, "probe", NULL);
    address_t to = address_local ("probe", 0);
    const char *endpoints[] = {other.bound, "nonsense", wanted.bound};

    probe_ask_t ask = {wanted.pair.public_key, {endpoints, 3}, 20000};
    message_t *reply = runtime_call (asker.runtime, &to, &probe_ask_record, &ask, 30000, &error);
    assert_non_null (reply);
    assert_string_equal (((const probe_answer_t *)reply->body)->endpoint, wanted.bound);
    message_release (&reply);

    ask.endpoints.count = 2;
    assert_null (runtime_call (asker.runtime, &to, &probe_ask_record, &ask, 30000, &error));
    assert_non_null (strstr (error.text, "another key"));

    ask.endpoints.count = 0;
    assert_null (runtime_call (asker.runtime, &to, &probe_ask_record, &ask, 30000, &error));
    assert_int_equal (error.code, NEXUS_INVALID);

    zactor_destroy (&probe);
    node_free (&asker);
    node_free (&wanted);
    node_free (&other);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_only_the_right_key_counts)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
