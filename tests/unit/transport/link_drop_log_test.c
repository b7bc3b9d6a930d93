/*  link_drop_log_test - a dropped message is a warning only if somebody may need to act */
#include "tests/unit/link_node.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

/*  Removes the key of a peer while a message waits for it, and then sends another one. */
static int count_warnings (role_t role)
{
    node_t node, peer = {.name = "peer"};
    keypair_generate (&peer.pair);
    node_init (&node, "n", NULL);
    node.log_file = tmpfile ();
    node.link_config.queue_ms = 60000;
    node_trust (&node, &peer, role);
    node_start (&node);
    node_send (&node, &peer, &ping_record, &(ping_t){0}, NULL);
    node_status (&node, "link", node.bound);
    keyring_forget (node.keyring, TEST_DOMAIN, &peer.pair.public_key);
    node_send (&node, &peer, &ping_record, &(ping_t){0}, NULL);
    assert_true (WAIT_FOR (node_dropped (&node, "unknown_peer") == 1, 20000));
    assert_true (node_dropped (&node, "revoked") == 1);
    node_free (&node);

    int drops = 0, warnings = 0;
    char line[1000];
    assert_int_equal (fseek (node.log_file, 0, SEEK_SET), 0);
    while (fgets (line, sizeof line, node.log_file)) {
        drops += strstr (line, "dropped a message") != NULL;
        warnings += strstr (line, "level=warning") != NULL;
    }
    fclose (node.log_file);
    assert_int_equal (drops, 2);
    return warnings;
}

static void a_rank_that_has_ended_is_no_warning (void **state)
{
    (void)state;
    assert_int_equal (count_warnings (ROLE_TASK), 0);
}

static void a_revoked_worker_or_plugin_is_a_warning (void **state)
{
    (void)state;
    assert_int_equal (count_warnings (ROLE_WORKER), 1);
    assert_int_equal (count_warnings (ROLE_PLUGIN), 1);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (a_rank_that_has_ended_is_no_warning),
        cmocka_unit_test (a_revoked_worker_or_plugin_is_a_warning),
    };
    return cmocka_run_group_tests_name ("link_drop_log", tests, NULL, NULL);
}
