/*  api_tokens_test - tokens for the API: the ledger, the check of requests, the check of running
    calls */
#include "actors/gateway/access/access.h"
#include "actors/gateway/access/token_file.h"
#include "actors/gateway/api/gateway.h"
#include "actors/gateway/api/operations.h"
#include "actors/protocol/messages/consensus.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"
#include "tests/unit/temp_dir.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static ledger_fixture_t ledger;
static int64_t now_ms;

static int64_t now (const context_t *ctx)
{
    (void)ctx;
    return MS_TO_NS (now_ms);
}

static const context_ops_t ops = {.now = now};
static const context_t ctx = {.ops = &ops};

static int setup (void **state)
{
    (void)state;
    now_ms = 1000;
    ledger_fixture_init (&ledger);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    ledger_fixture_clear (&ledger);
    return 0;
}

/*  Adds a token whose secret is key_of (n). Writes its text. */
static nexus_code_t add (const char *name, unsigned n, int64_t end_ms,
                         char text[API_TOKEN_TEXT_MAX])
{
    record_key_t secret = key_of (n);
    api_token_write (name, &secret, text);
    return COMMAND (&ledger, add_api_token,
                    .token = {.name = name,
                              .role = API_SUBMITTER,
                              .valid_ms = (uint64_t)end_ms,
                              .not_after_clock_ms = end_ms,
                              .hash = api_token_hash (text)});
}

static void test_names (void **state)
{
    static const char *const good[] = {
        "a", "alice@example.org", "ci-main_2.x+y", "7",
        "a23456789012345678901234567890123456789012345678901234567890123"};
    static const char *const bad[] = {
        "",
        "-a",
        ".",
        "a b",
        "a/b",
        "a\n",
        "\xd0\xb0lice",
        "a%41",
        "a\"b",
        "a,b",
        "a#",
        "a234567890123456789012345678901234567890123456789012345678901234"};
    char text[API_TOKEN_TEXT_MAX], name[64];
    (void)state;
    for (size_t i = 0; i < sizeof (good) / sizeof (good[0]); i++) {
        record_key_t secret = key_of (1);
        assert_true (api_token_name_valid (good[i]));
        api_token_write (good[i], &secret, text);
        assert_true (api_token_read_name (text, name));
        assert_string_equal (name, good[i]);
    }
    for (size_t i = 0; i < sizeof (bad) / sizeof (bad[0]); i++) {
        assert_false (api_token_name_valid (bad[i]));
        assert_int_equal (add (bad[i], 1, 0, text), NEXUS_INVALID);
    }
    assert_false (api_token_read_name ("nexus-api-", name));
    assert_false (api_token_read_name ("nexus-api-alice", name));
    assert_false (api_token_read_name ("", name));
}

/*  ---- the check of a request --------------------------------------------------------- */

static nexus_code_t check (access_t *access, const char *token, access_caller_t *caller)
{
    nexus_error_t error = {NEXUS_OK, ""};
    return access_check (access, token, NULL, caller, &error) ? error.code : NEXUS_OK;
}

static access_t *new_access (const char *dir)
{
    static api_config_t config;
    record_init (&api_config_record, &config);
    access_t *access = access_new (&config, dir, ledger.tables);
    (void)access_refresh (access, &ctx, NULL);
    return access;
}

static void test_life_of_a_token (void **state)
{
    char dir[64], file[100], alice[API_TOKEN_TEXT_MAX], bob[API_TOKEN_TEXT_MAX], changed[300];
    access_caller_t caller;
    (void)state;
    temp_dir_new (dir);
    snprintf (file, sizeof (file), "%s/api-tokens", dir);
    assert_int_equal (token_file_add (file, "first", "root", API_ADMIN, NULL), 0);
    access_t *access = new_access (dir);
    assert_int_equal (add ("alice", 1, 60000, alice), NEXUS_OK);
    assert_int_equal (check (access, alice, &caller), NEXUS_OK);
    assert_string_equal (caller.name, "alice");
    assert_int_equal (caller.role, API_SUBMITTER);
    assert_int_equal (check (access, "first", &caller), NEXUS_OK);
    assert_int_equal (caller.role, API_ADMIN);
    assert_true (record_key_is_zero (&caller.token));

    /*  The name of one token with the secret of another one, a longer text, no text. */
    assert_int_equal (add ("bob", 2, 0, bob), NEXUS_OK);
    snprintf (changed, sizeof (changed), "nexus-api-alice-%s", strrchr (bob, '-') + 1);
    assert_int_equal (check (access, changed, &caller), NEXUS_DENIED);
    assert_int_equal (caller.role, API_NO_ROLE);
    snprintf (changed, sizeof (changed), "%s0", alice);
    assert_int_equal (check (access, changed, &caller), NEXUS_DENIED);
    memset (changed, 'a', sizeof (changed) - 1);
    changed[sizeof (changed) - 1] = 0;
    assert_int_equal (check (access, changed, &caller), NEXUS_DENIED);
    assert_int_equal (check (access, "", &caller), NEXUS_DENIED);

    /*  It expires by the cluster clock, which another master may have advanced. */
    assert_int_equal (COMMAND (&ledger, advance_clock, .clock_ms = 59000), NEXUS_OK);
    (void)access_refresh (access, &ctx, NULL);
    assert_int_equal (check (access, alice, &caller), NEXUS_OK);
    now_ms += 1500;
    (void)access_refresh (access, &ctx, NULL);
    assert_int_equal (check (access, alice, &caller), NEXUS_DENIED);
    assert_int_equal (check (access, bob, &caller), NEXUS_OK);
    assert_int_equal (COMMAND (&ledger, revoke_api_token, .name = "bob"), NEXUS_OK);
    assert_int_equal (check (access, bob, &caller), NEXUS_DENIED);
    assert_int_equal (COMMAND (&ledger, revoke_api_token, .name = "bob"), NEXUS_NOT_FOUND);
    access_destroy (&access);
    temp_dir_remove (dir);
}

static void test_rotation (void **state)
{
    char dir[64], old[API_TOKEN_TEXT_MAX], text[API_TOKEN_TEXT_MAX], newest[API_TOKEN_TEXT_MAX];
    access_caller_t caller;
    (void)state;
    temp_dir_new (dir);
    access_t *access = new_access (dir);
    assert_int_equal (add ("alice", 1, 100000, old), NEXUS_OK);
    record_key_t secret = key_of (2);
    api_token_write ("alice", &secret, text);
    rotate_api_token_t rotate = {
        .name = "alice", .hash = api_token_hash (text), .clock_ms = 1000, .keep_ms = 5000};
    assert_int_equal (ledger_fixture_apply (&ledger, &rotate_api_token_record, &rotate), NEXUS_OK);
    assert_int_equal (check (access, old, &caller), NEXUS_OK);
    assert_int_equal (check (access, text, &caller), NEXUS_OK);
    assert_int_equal (COMMAND (&ledger, advance_clock, .clock_ms = 6000), NEXUS_OK);
    (void)access_refresh (access, &ctx, NULL);
    assert_int_equal (check (access, old, &caller), NEXUS_DENIED);
    assert_int_equal (check (access, text, &caller), NEXUS_OK);
    /*  With keep 0 the old text ends at once. The time until it expires begins again. */
    secret = key_of (3);
    api_token_write ("alice", &secret, newest);
    rotate =
        (rotate_api_token_t){.name = "alice", .hash = api_token_hash (newest), .clock_ms = 6000};
    assert_int_equal (ledger_fixture_apply (&ledger, &rotate_api_token_record, &rotate), NEXUS_OK);
    assert_int_equal (check (access, text, &caller), NEXUS_DENIED);
    assert_int_equal (COMMAND (&ledger, advance_clock, .clock_ms = 105000), NEXUS_OK);
    (void)access_refresh (access, &ctx, NULL);
    assert_int_equal (check (access, newest, &caller), NEXUS_OK);
    access_destroy (&access);
    temp_dir_remove (dir);
}

/*  A full table makes room for new tokens only by removing expired ones. */
static void test_ten_thousand_tokens (void **state)
{
    char name[64], text[API_TOKEN_TEXT_MAX];
    (void)state;
    for (unsigned i = 0; i < API_TOKENS_MAX; i++) {
        snprintf (name, sizeof (name), "user-%u", i);
        assert_int_equal (add (name, i, i < 100 ? 5000 : 0, text), NEXUS_OK);
    }
    assert_int_equal (add ("more", 1, 0, text), NEXUS_EXHAUSTED);
    assert_int_equal (add ("user-1", 1, 0, text), NEXUS_EXISTS);
    assert_int_equal (COMMAND (&ledger, advance_clock, .clock_ms = 5000), NEXUS_OK);
    assert_int_equal (add ("user-1", 1, 0, text), NEXUS_OK);
    assert_int_equal (add ("more", 1, 0, text), NEXUS_OK);
    tables_txn_t *txn = tables_begin (ledger.tables, false, NULL);
    assert_int_equal (tables_count (txn, LEDGER_API_TOKENS), API_TOKENS_MAX - 99 + 1);
    tables_abort (&txn);
}

/*  ---- running calls ---------------------------------------------------------------------- */

static const master_t masters[] = {{{{1}}, "m1", "tcp://127.0.0.1:1", "https://127.0.0.1:11"}};

static uint64_t call (harness_t *harness, const char *name, const char *token, const void *input)
{
    buffer_t bytes = {0};
    const operation_t *operation = operations_find (name);
    if (operation->input)
        record_encode (operation->input, input, &bytes);
    api_call_t request = {.operation = name,
                          .input = {bytes.data, bytes.size},
                          .user = "alice",
                          .role = API_OPERATOR,
                          .token = api_token_hash (token)};
    uint64_t correlation = harness_ask (harness, NULL, &api_call_record, &request);
    buffer_free (&bytes);
    return correlation;
}

static nexus_code_t code_of (harness_t *harness, uint64_t correlation)
{
    const api_answer_t *answer = harness_expect_reply (harness, correlation, api_answer);
    assert_non_null (answer);
    return (nexus_code_t)answer->code;
}

/*  A call that waits when the token is revoked returns nothing. */
static void test_revoked_while_it_waits (void **state)
{
    char text[API_TOKEN_TEXT_MAX];
    gateway_args_t args = {ledger.tables, "m1", masters, 1};
    harness_t *harness = harness_new (&gateway_behaviour, &args, &masters[0].key, NULL);
    (void)state;
    assert_int_equal (add ("alice", 1, 0, text), NEXUS_OK);
    harness_clear (harness);
    uint64_t first = call (harness, "listMasters", text, NULL);
    uint64_t second = call (harness, "getEntry", text, &(kv_name_t){"k"});
    /*  The first use is recorded, once. */
    assert_int_equal (harness_count (harness, &propose_record), 1);
    assert_int_equal (COMMAND (&ledger, revoke_api_token, .name = "alice"), NEXUS_OK);
    assert_non_null (harness_find (harness, read_barrier));
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    assert_int_equal (code_of (harness, first), NEXUS_DENIED);
    assert_non_null (harness_find (harness, kv_get));
    harness_reply (harness, harness_message (harness), &kv_get_reply_record,
                   &(kv_get_reply_t){.found = true});
    assert_int_equal (code_of (harness, second), NEXUS_DENIED);
    harness_destroy (&harness);
}

static void test_sites (void **state)
{
    const char *command[] = {"true"}, *munich[] = {"munich"}, *both[] = {"munich", "berlin"};
    char text[API_TOKEN_TEXT_MAX];
    gateway_args_t args = {ledger.tables, "m1", masters, 1};
    harness_t *harness = harness_new (&gateway_behaviour, &args, &masters[0].key, NULL);
    record_key_t secret = key_of (1);
    job_spec_t spec;
    (void)state;
    api_token_write ("alice", &secret, text);
    api_token_t token = {.name = "alice",
                         .role = API_OPERATOR,
                         .sites = {munich, 1},
                         .used_ms = INT64_MAX / 2,
                         .hash = api_token_hash (text)};
    assert_int_equal (COMMAND (&ledger, add_api_token, .token = token), NEXUS_OK);
    record_init (&job_spec_record, &spec);
    spec.name = "mnist";
    spec.command = (record_strings_t){command, 1};
    assert_int_equal (code_of (harness, call (harness, "submitJob", text, &spec)), NEXUS_DENIED);
    spec.sites = (record_strings_t){both, 2};
    assert_int_equal (code_of (harness, call (harness, "submitJob", text, &spec)), NEXUS_DENIED);
    /*  An operation that concerns the whole cluster. */
    kv_put_t put = {.key = "k"};
    assert_int_equal (code_of (harness, call (harness, "putEntry", text, &put)), NEXUS_DENIED);
    assert_int_equal (harness_count (harness, &propose_record), 0);
    /*  One that only reads. */
    uint64_t reads = call (harness, "readMetrics", text, &(metrics_request_t){0});
    assert_non_null (harness_find (harness, metrics_request));
    harness_reply_failure (harness, harness_message (harness), NEXUS_DEADLINE, "no usage");
    assert_int_equal (code_of (harness, reads), NEXUS_OK);
    spec.sites = (record_strings_t){munich, 1};
    (void)call (harness, "submitJob", text, &spec);
    assert_int_equal (harness_count (harness, &propose_record), 1);
    harness_destroy (&harness);
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (names),
        TEST (life_of_a_token),
        TEST (rotation),
        TEST (ten_thousand_tokens),
        TEST (revoked_while_it_waits),
        TEST (sites),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
