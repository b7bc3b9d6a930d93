/*  plugins_test - the calls of plugins on a master, and the part of a plugin's own process */
#include "actors/gateway/plugins/plugins.h"
#include "actors/gateway/plugins/process.h"
#include "actors/protocol/catalog.h"
#include "ledger_fixture.h"
#include "runtime/simulator/harness.h"
#include "transport/link.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

#define SHOP_DOCUMENT                                                                    \
    "{\"paths\": {\"/api/v1/custom/shop/{id}\": {\"get\": {\"operationId\": \"item\"}, " \
    "\"post\": {\"operationId\": \"list_jobs\"}}}}"

static ledger_fixture_t fixture;
static plugins_args_t args;
static harness_t *harness;
static const record_key_t first = {{1}}, second = {{2}}, other = {{3}};

/*  ---- helpers --------------------------------------------------------------------------- */

static void add_key (const record_key_t *key, const char *name)
{
    assert_int_equal (COMMAND (&fixture, add_plugin, .plugin = {.key = *key, .name = name}),
                      NEXUS_OK);
}

static void changed (void)
{
    harness_deliver (harness, NULL, &ledger_changed_record,
                     &(ledger_changed_t){1, 1u << LEDGER_PLUGINS});
}

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    add_key (&first, "shop");
    add_key (&second, "shop");
    add_key (&other, "other");
    args = (plugins_args_t){.tables = fixture.tables};
    harness = harness_new (&plugins_behaviour, &args, NULL, NULL);
    assert_non_null (harness);
    harness_clear (harness);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    ledger_fixture_expect_sound (&fixture);
    ledger_fixture_clear (&fixture);
    return 0;
}

static void connect (const record_key_t *key, bool up)
{
    harness_deliver (harness, NULL, &peer_event_record,
                     &(peer_event_t){.node = *key, .role = ROLE_PLUGIN, .up = up});
}

/*  Registers a document, and returns the reply: done, or a failure. */
static const message_t *register_document (const record_key_t *key, const char *document)
{
    address_t from = address_remote (key, "plugin", 0);
    plugin_register_t registration = {{(const uint8_t *)document, strlen (document)}};
    harness_advance (harness, 1001);
    harness_set_role (harness, ROLE_PLUGIN);
    uint64_t asked = harness_ask (harness, &from, &plugin_register_record, &registration);
    harness_set_role (harness, ROLE_MASTER);
    if (!harness_expect_reply_kind (harness, asked, &done_record))
        assert_non_null (harness_expect_reply_kind (harness, asked, &failure_record));
    return harness_message (harness);
}

static void serve (const record_key_t *key)
{
    connect (key, true);
    assert_non_null (harness_expect (harness, plugin_ask));
    assert_ptr_equal (register_document (key, SHOP_DOCUMENT)->kind, &done_record);
}

static uint64_t call_as (api_role_t role, const char *method, const char *path)
{
    plugin_call_t call = {
        .method = method, .path = path, .user = "ann", .role = (int)role, .address = "10.0.0.1"};
    return harness_ask (harness, NULL, &plugin_call_record, &call);
}

static uint64_t call (const char *method, const char *path)
{
    return call_as (API_ADMIN, method, path);
}

/*  Checks the status of the answer, and a part of its problem ("": it has none). */
static void expect_answer (uint64_t asked, uint64_t status, const char *problem)
{
    const plugin_answer_t *answer = harness_expect_reply (harness, asked, plugin_answer);
    assert_non_null (answer);
    assert_int_equal (answer->status, status);
    if (!*problem)
        assert_string_equal (answer->problem, "");
    else if (!strstr (answer->problem, problem))
        fail_msg ("the problem is \"%s\"", answer->problem);
}

/*  Returns the call that was sent to a process. */
static const message_t *expect_call (const record_key_t *key)
{
    assert_non_null (harness_expect (harness, plugin_call));
    const message_t *sent = harness_message (harness);
    assert_true (record_key_equal (&sent->to.node, key));
    return sent;
}

/*  ---- calls ---------------------------------------------------------------------------------- */

static void test_a_call (void **state)
{
    (void)state;
    serve (&first);
    uint64_t asked = call ("GET", "/api/v1/custom/shop/7");
    const message_t *sent = expect_call (&first);
    assert_string_equal (((const plugin_call_t *)sent->body)->operation, "item");
    assert_string_equal (((const plugin_call_t *)sent->body)->user, "ann");
    harness_reply (harness, sent, &plugin_answer_record, &(plugin_answer_t){.status = 201});
    expect_answer (asked, 201, "");
    assert_true (harness_quiet (harness));
}

static void test_wrong_calls (void **state)
{
    (void)state;
    expect_answer (call ("GET", "/api/v1/custom/shop/7"), 503, "its plugins are connecting");
    harness_advance (harness, 10001);
    expect_answer (call ("GET", "/api/v1/custom/shop/7"), 404, "no plugin that is known");
    serve (&first);
    expect_answer (call ("GET", "/api/v1/custom/shop"), 404, "nexus plugin list");
    expect_answer (call ("PUT", "/api/v1/custom/shop/7"), 405, "does not take PUT");
    expect_answer (call_as (API_VIEWER, "POST", "/api/v1/custom/shop/7"), 403, "ann");
    expect_answer (call_as (API_NO_ROLE, "GET", "/api/v1/custom/shop/7"), 403, "ann");
    assert_int_equal (harness_count (harness, &audit_entry_record), 2);
    harness_clear (harness);
    assert_true (harness_quiet (harness));
}

static void test_calls_end_with_their_process (void **state)
{
    (void)state;
    serve (&first);
    uint64_t asked = call ("GET", "/api/v1/custom/shop/7");
    expect_call (&first);
    connect (&first, false);
    expect_answer (asked, 502, "not known whether the call was done");
    expect_answer (call ("GET", "/api/v1/custom/shop/7"), 503, "not connected to this master");
}

static void test_a_slow_plugin (void **state)
{
    (void)state;
    uint64_t asked[PLUGIN_CALLS_MAX];
    serve (&first);
    for (size_t i = 0; i < PLUGIN_CALLS_MAX; i++)
        asked[i] = call ("GET", "/api/v1/custom/shop/7");
    expect_answer (call ("GET", "/api/v1/custom/shop/7"), 503, "64 calls already");
    harness_clear (harness);
    harness_advance (harness, PLUGIN_ANSWER_MS + 1000);
    for (size_t i = 0; i < PLUGIN_CALLS_MAX; i++)
        expect_answer (asked[i], 504, "did not answer within 30 s");
    call ("GET", "/api/v1/custom/shop/7");
    expect_call (&first);
}

static void test_several_processes (void **state)
{
    (void)state;
    serve (&first);
    serve (&second);
    call ("GET", "/api/v1/custom/shop/7");
    expect_call (&first);
    call ("GET", "/api/v1/custom/shop/7");
    expect_call (&second);
    connect (&second, false);
    harness_clear (harness);
    call ("GET", "/api/v1/custom/shop/7");
    expect_call (&first);
}

/*  Returns the next entry for the audit. */
static const audit_entry_t *expect_entry (void)
{
    const audit_entry_t *entry = harness_expect (harness, audit_entry);
    assert_non_null (entry);
    assert_string_equal (entry->user, "ann");
    assert_string_equal (entry->target, "/api/v1/custom/shop/7");
    assert_string_equal (entry->operation, "list_jobs");
    return entry;
}

static void test_audit (void **state)
{
    (void)state;
    serve (&first);
    uint64_t asked = call ("POST", "/api/v1/custom/shop/7");
    harness_reply (harness, expect_call (&first), &plugin_answer_record,
                   &(plugin_answer_t){.status = 200});
    expect_answer (asked, 200, "");
    assert_string_equal (expect_entry ()->result, "done");
    asked = call ("POST", "/api/v1/custom/shop/7");
    harness_reply (harness, expect_call (&first), &plugin_answer_record,
                   &(plugin_answer_t){.status = 409, .problem = "sold"});
    expect_answer (asked, 409, "sold");
    const audit_entry_t *entry = expect_entry ();
    assert_string_equal (entry->result, "exists");
    assert_string_equal (entry->text, "sold");
    asked = call_as (API_VIEWER, "POST", "/api/v1/custom/shop/7");
    expect_answer (asked, 403, "submitter");
    assert_string_equal (expect_entry ()->result, "denied");
    asked = call ("GET", "/api/v1/custom/shop/7");
    harness_reply (harness, expect_call (&first), &plugin_answer_record,
                   &(plugin_answer_t){.status = 200});
    expect_answer (asked, 200, "");
    assert_true (harness_quiet (harness));
}

/*  A process that stops answers its calls, and gets no more. */
static void test_a_process_leaves (void **state)
{
    (void)state;
    address_t from = address_remote (&first, "plugin", 0);
    serve (&first);
    uint64_t asked = call ("GET", "/api/v1/custom/shop/7");
    message_t *sent = message_retain ((message_t *)(uintptr_t)expect_call (&first));
    harness_set_role (harness, ROLE_PLUGIN);
    harness_deliver (harness, &from, &plugin_register_record, &(plugin_register_t){{NULL, 0}});
    expect_answer (call ("GET", "/api/v1/custom/shop/7"), 503, "not connected");
    harness_reply (harness, sent, &plugin_answer_record, &(plugin_answer_t){.status = 200});
    expect_answer (asked, 200, "");
    message_release (&sent);
}

/*  ---- registration --------------------------------------------------------------------------- */

static const char *refusal (const record_key_t *key, const char *document)
{
    const message_t *reply = register_document (key, document);
    const failure_t *failure = message_body (reply, failure);
    assert_non_null (failure);
    return failure->text;
}

static void test_paths_belong_to_one_plugin (void **state)
{
    (void)state;
    assert_non_null (strstr (refusal (&other, SHOP_DOCUMENT),
                             "/api/v1/custom/shop belongs to the plugin with this name"));
    const char *free_path = "{\"paths\": {\"/api/v1/custom/free/x\": {\"get\": {}}}}";
    assert_ptr_equal (register_document (&other, free_path)->kind, &done_record);
    assert_non_null (strstr (refusal (&first, free_path), "belongs to the plugin other"));
    /*  The reason is in the list of plugins. */
    uint64_t asked = harness_ask (harness, NULL, &plugin_list_get_record, &(plugin_list_get_t){0});
    const plugin_list_t *list = harness_expect_reply (harness, asked, plugin_list);
    assert_int_equal (list->plugins.count, 3);
    assert_string_equal (list->plugins.items[0].name, "other");
    assert_true (list->plugins.items[0].connected);
    assert_non_null (strstr (list->plugins.items[1].problem, "belongs to the plugin other"));
}

static void test_too_many_registrations (void **state)
{
    (void)state;
    serve (&first);
    address_t from = address_remote (&first, "plugin", 0);
    harness_set_role (harness, ROLE_PLUGIN);
    plugin_register_t registration = {{(const uint8_t *)"{}", 2}};
    uint64_t asked = harness_ask (harness, &from, &plugin_register_record, &registration);
    const failure_t *failure = harness_expect_reply (harness, asked, failure);
    assert_int_equal (failure->code, NEXUS_UNAVAILABLE);
    /*  The same document costs nothing. */
    registration.document =
        (record_bytes_t){(const uint8_t *)SHOP_DOCUMENT, strlen (SHOP_DOCUMENT)};
    asked = harness_ask (harness, &from, &plugin_register_record, &registration);
    assert_non_null (harness_expect_reply (harness, asked, done));
}

/*  A worker or a task cannot register, and a plugin cannot call others. */
static void test_roles_of_senders (void **state)
{
    (void)state;
    address_t from = address_remote (&first, "plugin", 0);
    plugin_register_t registration = {{(const uint8_t *)SHOP_DOCUMENT, strlen (SHOP_DOCUMENT)}};
    harness_set_role (harness, ROLE_WORKER);
    harness_deliver (harness, &from, &plugin_register_record, &registration);
    harness_set_role (harness, ROLE_PLUGIN);
    serve (&first);
    harness_set_role (harness, ROLE_PLUGIN);
    harness_deliver (harness, &from, &plugin_call_record,
                     &(plugin_call_t){.method = "GET", .path = "/api/v1/custom/shop/7"});
    assert_true (harness_quiet (harness));
}

/*  The links drop everything else that has the key of a plugin. */
static void test_what_the_key_permits (void **state)
{
    (void)state;
    size_t count = 0;
    for (size_t i = 0; i < protocol_catalog.count; i++) {
        const catalog_entry_t *entry = &protocol_catalog.entries[i];
        bool expected =
            entry->kind == &plugin_register_record || entry->kind == &plugin_answer_record;
        assert_int_equal ((entry->senders & ROLE_BIT (ROLE_PLUGIN)) != 0, expected);
        count += expected;
    }
    assert_int_equal (count, 2);
}

static void test_removed_key (void **state)
{
    (void)state;
    serve (&first);
    uint64_t asked = call ("GET", "/api/v1/custom/shop/7");
    expect_call (&first);
    assert_int_equal (COMMAND (&fixture, remove_plugin, .name = "shop", .key = first), NEXUS_OK);
    changed ();
    harness_advance (harness, 10001);
    expect_answer (asked, 502, "ended during the call");
    expect_answer (call ("GET", "/api/v1/custom/shop/7"), 404, "no plugin");
}

/*  An operation with the name of one of Nexus gets the name of its plugin in front. */
static void test_document_of_all_plugins (void **state)
{
    (void)state;
    serve (&first);
    serve (&second);
    uint64_t asked =
        harness_ask (harness, NULL, &plugin_document_get_record, &(plugin_document_get_t){0});
    const plugin_document_t *answer = harness_expect_reply (harness, asked, plugin_document);
    json_t *json = json_loadb ((const char *)answer->document.data, answer->document.size, 0, NULL);
    const json_t *methods =
        json_object_get (json_object_get (json, "paths"), "/api/v1/custom/shop/{id}");
    assert_string_equal (
        json_string_value (json_object_get (json_object_get (methods, "post"), "operationId")),
        "shopListJobs");
    assert_string_equal (
        json_string_value (json_object_get (json_object_get (methods, "get"), "operationId")),
        "item");
    json_decref (json);
}

/*  ---- the ledger ----------------------------------------------------------------------------- */

static void test_keys_in_the_ledger (void **state)
{
    (void)state;
    const plugin_key_t wrong[] = {{.key = {{9}}, .name = ""},      {.key = {{9}}, .name = "Shop"},
                                  {.key = {{9}}, .name = "1shop"}, {.key = {{9}}, .name = "a/b"},
                                  {.key = {{0}}, .name = "shop"},  {.key = {{1}}, .name = "other"}};
    for (size_t i = 0; i < sizeof (wrong) / sizeof (wrong[0]); i++)
        assert_int_not_equal (COMMAND (&fixture, add_plugin, .plugin = wrong[i]), NEXUS_OK);
    add_key (&first, "shop"); /* again */
    /*  A key has one role. */
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = {.key = first, .uses = 1}),
                      NEXUS_DENIED);
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = {.key = {{8}}, .uses = 1}),
                      NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, add_plugin, .plugin = {.key = {{8}}, .name = "shop"}),
                      NEXUS_DENIED);
    for (uint8_t i = 0; i < PLUGIN_KEYS_MAX - 3; i++)
        add_key (&(record_key_t){{100, i}}, "many");
    assert_int_equal (COMMAND (&fixture, add_plugin, .plugin = {.key = {{99}}, .name = "many"}),
                      NEXUS_EXHAUSTED);
    assert_int_equal (COMMAND (&fixture, remove_plugin, .name = "many"), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, remove_plugin, .name = "many"), NEXUS_NOT_FOUND);
    assert_int_equal (COMMAND (&fixture, remove_plugin, .name = "shop", .key = other),
                      NEXUS_NOT_FOUND);
}

/*  ---- the process of a plugin ---------------------------------------------------------------- */

static struct {
    size_t taken;
    bool full, ended;
    bool has_left;
    nexus_error_t error;
    record_key_t master;
    uint64_t correlation;
} program;

static bool take (void *owner, const message_t *message)
{
    (void)owner;
    program.taken++;
    program.master = message->from.node;
    program.correlation = message->correlation;
    return !program.full;
}

static void end (void *owner, const nexus_error_t *error)
{
    (void)owner;
    program.ended = true;
    if (error)
        program.error = *error;
}

static void has_left (void *owner)
{
    (void)owner;
    program.has_left = true;
}

static const master_t masters[] = {{.key = {{7}}, .name = "m1", .endpoint = "tcp://m1:1"}};
static const plugin_process_args_t process_args = {.masters = masters,
                                                   .master_count = 1,
                                                   .document = {(const uint8_t *)"{}", 2},
                                                   .take = take,
                                                   .end = end,
                                                   .left = has_left};

static int setup_process (void **state)
{
    (void)state;
    memset (&program, 0, sizeof (program));
    harness = harness_new (&plugin_process_behaviour, &process_args, NULL, NULL);
    return harness ? 0 : -1;
}

static int teardown_process (void **state)
{
    (void)state;
    harness_destroy (&harness);
    return 0;
}

static void test_process_registers (void **state)
{
    (void)state;
    address_t master = address_remote (&masters[0].key, "plugins", 0);
    harness_deliver (harness, &master, &plugin_ask_record, &(plugin_ask_t){0});
    assert_non_null (harness_expect (harness, plugin_register));
    /*  The master restarts before it answers. */
    harness_deliver (harness, &master, &plugin_ask_record, &(plugin_ask_t){0});
    assert_non_null (harness_expect (harness, plugin_register));
    harness_reply_failure (harness, harness_message (harness), NEXUS_UNAVAILABLE, "later");
    assert_true (harness_quiet (harness));
    harness_advance (harness, 2000);
    assert_non_null (harness_expect (harness, plugin_register));
    harness_reply_failure (harness, harness_message (harness), NEXUS_EXISTS, "the path is taken");
    assert_int_equal (program.error.code, NEXUS_EXISTS);
    assert_string_equal (program.error.text, "m1 refuses the plugin: the path is taken");
}

static void test_process_answers (void **state)
{
    (void)state;
    address_t master = address_remote (&masters[0].key, "plugins", 0);
    plugin_call_t request = {.method = "GET", .path = "/api/v1/custom/a"};
    uint64_t asked = harness_ask (harness, &master, &plugin_call_record, &request);
    assert_int_equal (program.taken, 1);
    plugin_reply_t reply = {.master = program.master,
                            .correlation = program.correlation + 1,
                            .answer = {.status = 200}};
    harness_deliver (harness, NULL, &plugin_reply_record, &reply); /* of no call */
    assert_true (harness_quiet (harness));
    reply.correlation--;
    harness_deliver (harness, NULL, &plugin_reply_record, &reply);
    expect_answer (asked, 200, "");
    harness_deliver (harness, NULL, &plugin_reply_record, &reply); /* a second time */
    assert_true (harness_quiet (harness));
    program.full = true;
    expect_answer (harness_ask (harness, &master, &plugin_call_record, &request), 503,
                   "too many open calls");
    harness_set_role (harness, ROLE_PLUGIN);
    harness_ask (harness, &master, &plugin_call_record, &request);
    assert_int_equal (program.taken, 2);
}

static void test_process_stops (void **state)
{
    (void)state;
    address_t master = address_remote (&masters[0].key, "plugins", 0);
    harness_deliver (harness, &master, &plugin_ask_record, &(plugin_ask_t){0});
    assert_non_null (harness_expect (harness, plugin_register));
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    harness_deliver (harness, NULL, &plugin_stop_record, &(plugin_stop_t){0});
    const plugin_register_t *left = harness_expect (harness, plugin_register);
    assert_non_null (left);
    assert_int_equal (left->document.size, 0);
    /*  This call was on its way. */
    plugin_call_t request = {.method = "GET", .path = "/api/v1/custom/a"};
    harness_ask (harness, &master, &plugin_call_record, &request);
    assert_int_equal (program.taken, 1);
    assert_false (program.has_left);
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    assert_true (program.has_left);
    expect_answer (harness_ask (harness, &master, &plugin_call_record, &request), 503,
                   "shutting down");
    harness_deliver (harness, &master, &plugin_ask_record, &(plugin_ask_t){0});
    assert_true (harness_quiet (harness));
}

static void test_process_learns_masters (void **state)
{
    (void)state;
    address_t master = address_remote (&masters[0].key, "registry", 0);
    master_t now[] = {masters[0], {.key = {{8}}, .name = "m2", .endpoint = "tcp://m2:1"}};
    harness_deliver (harness, &master, &master_list_record,
                     &(master_list_t){.index = 5, .masters = {now, 2}});
    const link_dial_t *dial = harness_expect (harness, link_dial);
    assert_non_null (dial);
    assert_string_equal (dial->name, "m2");
    harness_stop (harness);
    assert_true (program.ended);
}

#define TEST(name)         cmocka_unit_test_setup_teardown (name, setup, teardown)
#define TEST_PROCESS(name) cmocka_unit_test_setup_teardown (name, setup_process, teardown_process)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_call),
        TEST (test_wrong_calls),
        TEST (test_calls_end_with_their_process),
        TEST (test_a_slow_plugin),
        TEST (test_several_processes),
        TEST (test_a_process_leaves),
        TEST (test_audit),
        TEST (test_paths_belong_to_one_plugin),
        TEST (test_too_many_registrations),
        TEST (test_roles_of_senders),
        TEST (test_what_the_key_permits),
        TEST (test_removed_key),
        TEST (test_document_of_all_plugins),
        TEST (test_keys_in_the_ledger),
        TEST_PROCESS (test_process_registers),
        TEST_PROCESS (test_process_answers),
        TEST_PROCESS (test_process_stops),
        TEST_PROCESS (test_process_learns_masters),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
