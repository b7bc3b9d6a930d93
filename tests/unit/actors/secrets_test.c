/*  secrets_test - secrets on a master: encryption, the ledger, the scheduler and the API */
#include "actors/gateway/api/gateway.h"
#include "actors/gateway/api/operations.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/release_gap.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/tables/secret.h"
#include "actors/scheduler/job_secrets.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"

#include <setjmp.h>
#include <sodium.h>
#include <stdarg.h>

#include <cmocka.h>

static ledger_fixture_t ledger;
static const cluster_root_t root = {{{1}}, {1}}, other_root = {{{2}}, {2}};

/*  Returns a holder of this root, which is valid until the next call. */
static const roots_t *hold (const cluster_root_t *with)
{
    static roots_t *roots;
    roots_destroy (&roots);
    return roots = roots_new (with);
}

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&ledger);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    ledger_fixture_expect_sound (&ledger);
    ledger_fixture_clear (&ledger);
    return 0;
}

static void expect_text (const char *text, const char *part)
{
    if (!text || !strstr (text, part))
        fail_msg ("expected \"%s\" in \"%s\"", part, text ? text : "");
}

static secret_t seal (const char *owner, const char *name, const char *value)
{
    secret_t secret = {.owner = owner, .name = name};
    assert_int_equal (secret_seal (&secret, &root, value, &ledger.arena), 0);
    return secret;
}

static nexus_code_t set (const char *owner, const char *name, const char *value)
{
    return COMMAND (&ledger, set_secret, seal (owner, name, value));
}

static bool has (const char *owner, const char *name)
{
    secret_t secret;
    return ledger_fixture_get (&ledger, LEDGER_SECRETS, secret_key (owner, name), &secret);
}

/*  ---- encryption ------------------------------------------------------------------------ */

static void test_bound_to_root_owner_and_name (void **state)
{
    (void)state;
    const secret_t secret = seal ("alice", "TOKEN", "hf_value");
    arena_t *arena = &ledger.arena;
    nexus_error_t error;
    assert_string_equal (secret_open (&secret, &root, arena, &error), "hf_value");
    assert_null (secret_open (&secret, &other_root, arena, &error));
    expect_text (error.text, "another root key");
    secret_t changed[] = {secret, secret, secret, secret, secret};
    changed[0].owner = "bob";
    changed[1].name = "OTHER";
    changed[2].sealed.size--;
    changed[3].sealed.size = 3;
    changed[4].root = other_root.public_key;
    for (size_t i = 0; i < 5; i++) {
        assert_null (secret_open (&changed[i], i == 4 ? &other_root : &root, arena, &error));
        assert_int_equal (error.code, NEXUS_CORRUPT);
    }
    /*  Another value has the same size, and another nonce. */
    const secret_t other = seal ("alice", "TOKEN", "a value that is much longer");
    assert_int_equal (other.sealed.size, secret.sealed.size);
    assert_memory_not_equal (other.sealed.data, secret.sealed.data, 24);
}

/*  Later releases must open what this one has stored. */
static void test_stored_form (void **state)
{
    (void)state;
    static const char hex[] =
        "000102030405060708090a0b0c0d0e0f10111213141516170ead9a78f98e8b071706e3"
        "c60d89d39fd366f8800447ec4553c21867623a4304572d8023e579d6350e77f15d5311"
        "502c958273af4e104f21f2866f10f7923ee88263ec94539cc8e850938309df580864";
    uint8_t bytes[sizeof (hex) / 2];
    secret_t secret = {"alice", "TOKEN", root.public_key, {bytes, sizeof (bytes)}};
    assert_int_equal (sodium_hex2bin (bytes, sizeof (bytes), hex, strlen (hex), NULL, NULL, NULL),
                      0);
    assert_string_equal (secret_open (&secret, &root, &ledger.arena, NULL), "hf_value");
}

static void test_names (void **state)
{
    (void)state;
    const char *bad[] = {"", "1A", "A-B", "A=hf_value", "A B", "\xc3\x84"};
    nexus_error_t error;
    assert_int_equal (secret_check_name ("_hf_Token2", &error), 0);
    for (size_t i = 0; i < sizeof (bad) / sizeof (bad[0]); i++) {
        assert_int_equal (secret_check_name (bad[i], &error), -1);
        assert_null (strstr (error.text, "hf_value"));
    }
    assert_int_equal (secret_check_name ("NEXUS_RANK", &error), -1);
    expect_text (error.text, "set by Nexus itself");
}

/*  ---- the ledger ------------------------------------------------------------------------ */

static void test_limits (void **state)
{
    (void)state;
    char *large = memset (arena_alloc (&ledger.arena, SECRET_VALUE_MAX + 1), 'x', SECRET_VALUE_MAX);
    for (int i = 0; i < SECRETS_MAX; i++)
        assert_int_equal (set ("al", arena_printf (&ledger.arena, "S%d", i), "value"), NEXUS_OK);
    assert_int_equal (set ("al", "MORE", "value"), NEXUS_EXHAUSTED);
    assert_int_equal (set ("al", "S1", "replaced"), NEXUS_OK);
    for (int i = 0; i < 3; i++)
        assert_int_equal (set ("alice", arena_printf (&ledger.arena, "S%d", i), large), NEXUS_OK);
    assert_int_equal (set ("alice", "S0", large), NEXUS_OK);
    assert_int_equal (set ("alice", "S3", large), NEXUS_EXHAUSTED);
    assert_false (has ("alice", "S3"));
}

static nexus_code_t add_token (const char *name)
{
    return COMMAND (&ledger, add_api_token,
                    {.name = name, .role = API_SUBMITTER, .not_after_clock_ms = 5, .hash = {{1}}});
}

static void test_no_later_holder_inherits (void **state)
{
    (void)state;
    assert_int_equal (add_token ("alice"), NEXUS_OK);
    assert_int_equal (set ("alice", "TOKEN", "value"), NEXUS_OK);
    assert_int_equal (set ("alice2", "TOKEN", "value"), NEXUS_OK); /* its token is in a file */
    assert_int_equal (add_token ("alice2"), NEXUS_EXISTS);
    assert_int_equal (COMMAND (&ledger, advance_clock, 10), NEXUS_OK);
    assert_int_equal (add_token ("alice"), NEXUS_EXISTS);
    expect_text (ledger.error.text, "nexus token rotate alice");
    assert_int_equal (COMMAND (&ledger, rotate_api_token, "alice", {{2}}), NEXUS_OK);
    assert_true (has ("alice", "TOKEN"));
    assert_int_equal (COMMAND (&ledger, revoke_api_token, "alice"), NEXUS_OK);
    assert_false (has ("alice", "TOKEN"));
    assert_true (has ("alice2", "TOKEN"));
    assert_int_equal (add_token ("alice"), NEXUS_OK);
}

/*  ---- jobs ------------------------------------------------------------------------------ */

static nexus_code_t submit (const char *owner)
{
    const char *words[] = {"true"}, *names[] = {"TOKEN"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){words, 1};
    spec.secrets = (record_strings_t){names, 1};
    return COMMAND (&ledger, submit_job, .spec = spec, .owner = owner);
}

/*  Returns what the scheduler finds for job-1 if its rank has this phase: the secrets, or why it
    must end, or "". */
static const char *schedule (task_phase_t phase, const cluster_root_t *with)
{
    task_t task = {.phase = (int)phase};
    cluster_job_t job = {
        .job = ledger_fixture_job (&ledger, "job-1"), .tasks = &task, .task_count = 1};
    cluster_job_t *jobs[] = {&job};
    cluster_state_t cluster = {.jobs = jobs, .job_count = 1};
    job_secrets_t secrets = {.roots = hold (with)};
    end_job_t end;
    if (phase != TASK_WAITING) {
        job.job.phase = JOB_RUNNING;
        job.job.epoch = 1;
    }
    tables_txn_t *txn = tables_begin (ledger.tables, false, NULL);
    assert_int_equal (job_secrets_read (&secrets, &cluster, txn, 0, &ledger.error), 0);
    tables_abort (&txn);
    const char *found = job.secrets.size ? (const char *)job.secrets.data : "";
    found =
        arena_strdup (&ledger.arena, job_secrets_end (&secrets, &job, &end) ? end.message : found);
    arena_reset (&cluster.arena);
    return found;
}

static void test_jobs (void **state)
{
    (void)state;
    assert_int_equal (set ("alice", "TOKEN", "first"), NEXUS_OK);
    assert_int_equal (submit ("admin"), NEXUS_INVALID);
    expect_text (ledger.error.text, "nexus secret set TOKEN");
    assert_int_equal (submit ("alice"), NEXUS_OK);
    assert_string_equal (schedule (TASK_WAITING, &root), "");
    assert_string_equal (schedule (TASK_ASSIGNED, &root), "TOKEN=first");
    expect_text (schedule (TASK_ASSIGNED, &other_root), "another root key");
    assert_int_equal (set ("alice", "TOKEN", "second"), NEXUS_OK);
    assert_string_equal (schedule (TASK_ASSIGNED, &root), "TOKEN=second");

    assert_int_equal (COMMAND (&ledger, remove_secret, "alice", "TOKEN"), NEXUS_OK);
    assert_int_equal (COMMAND (&ledger, remove_secret, "alice", "TOKEN"), NEXUS_NOT_FOUND);
    assert_string_equal (schedule (TASK_RUNNING, &root), "");
    expect_text (schedule (TASK_WAITING, &root), "TOKEN was removed");
    /*  This may be another alice. */
    assert_int_equal (set ("alice", "TOKEN", "third"), NEXUS_OK);
    expect_text (schedule (TASK_ASSIGNED, &root), "TOKEN was removed");
}

/*  ---- the API --------------------------------------------------------------------------- */

static const master_t masters[] = {{{{1}}, "m1", "", ""}, {{{2}}, "m2", "", ""}};

static harness_t *start_gateway (const cluster_root_t *with)
{
    static gateway_args_t args;
    args = (gateway_args_t){ledger.tables, "m1", masters, 2, hold (with)};
    return harness_new (&gateway_behaviour, &args, &masters[0].key, NULL);
}

static void answer_probe (harness_t *gateway, uint64_t version, uint64_t release)
{
    assert_non_null (harness_find (gateway, gateway_probe));
    harness_reply (gateway, harness_message (gateway), &gateway_state_record,
                   &(gateway_state_t){.version = version, .release = release});
}

/*  Returns the refusal, or NULL if the call waits. */
static const api_answer_t *call_api (harness_t *gateway, const char *operation,
                                     const record_t *kind, const void *body)
{
    buffer_t input = {0};
    record_encode (kind, body, &input);
    api_call_t call = {.operation = operation,
                       .input = {input.data, input.size},
                       .user = "alice",
                       .role = API_SUBMITTER,
                       .idempotency_key = "key"};
    uint64_t asked = harness_ask (gateway, NULL, &api_call_record, &call);
    buffer_free (&input);
    if (harness_count (gateway, &read_barrier_record)) {
        assert_non_null (harness_find (gateway, read_barrier));
        harness_reply (gateway, harness_message (gateway), &done_record, &(done_t){0});
    }
    return harness_count (gateway, &api_answer_record)
               ? harness_expect_reply (gateway, asked, api_answer)
               : NULL;
}

static const api_answer_t *call_set (harness_t *gateway)
{
    return call_api (gateway, "setSecret", &secret_request_record,
                     &(secret_request_t){"TOKEN", "hf_value"});
}

/*  Applies the version that the gateway proposes, and returns it. */
static uint64_t record_version (harness_t *gateway)
{
    const propose_t *propose = harness_find (gateway, propose);
    assert_non_null (propose);
    assert_int_equal (
        ledger_fixture_apply_bytes (&ledger, propose->command.data, propose->command.size), NEXUS_OK);
    harness_reply (gateway, harness_message (gateway), &proposed_record, &(proposed_t){0});
    tables_txn_t *txn = tables_begin (ledger.tables, false, NULL);
    const uint64_t version = ledger_number (txn, LEDGER_CLUSTER_VERSION);
    tables_abort (&txn);
    return version;
}

/*  The ledger is of an old release, and the other master is down, too old, and then upgraded. */
static void test_changes_wait_only_until_the_leader_records_a_version (void **state)
{
    (void)state;
    harness_t *gateway = start_gateway (&root);
    expect_text (call_set (gateway)->text, "master m2 has not told its own");
    answer_probe (gateway, CLUSTER_VERSION_0_4, RELEASE_UNSAID);
    expect_text (call_set (gateway)->text, "master m2 has Nexus 0.4 or earlier, which is too old for 0.");
    harness_destroy (&gateway);

    gateway = start_gateway (&root);
    harness_deliver (gateway, NULL, &leadership_record, &(leadership_t){.leading = true});
    assert_int_equal (record_version (gateway), CLUSTER_VERSION_OLDEST);
    answer_probe (gateway, CLUSTER_VERSION, RELEASE);
    assert_int_equal (record_version (gateway), CLUSTER_VERSION);
    harness_destroy (&gateway);

    gateway = start_gateway (&root);
    assert_null (call_set (gateway));
    harness_destroy (&gateway);
}

/*  m2 could lead later, and pass entries on to m3. */
static void test_no_version_is_recorded_among_three_releases (void **state)
{
    (void)state;
    static const master_t three[] = {
        {{{1}}, "m1", "", ""}, {{{2}}, "m2", "", ""}, {{{3}}, "m3", "", ""}};
    const gateway_args_t args = {ledger.tables, "m1", three, 3, hold (&root)};
    harness_t *gateway = harness_new (&gateway_behaviour, &args, &three[0].key, NULL);
    answer_probe (gateway, CLUSTER_VERSION_OLDEST, RELEASE_OLDEST);
    answer_probe (gateway, CLUSTER_VERSION_0_4, RELEASE_UNSAID);
    harness_deliver (gateway, NULL, &leadership_record, &(leadership_t){.leading = true});
    assert_int_equal (harness_count (gateway, &propose_record), 0);
    expect_text (call_set (gateway)->text, "master m3 has Nexus 0.4");
    harness_destroy (&gateway);
}

/*  The number of a request is a hash of its input, which only a holder of the root key can compute. */
static void test_command_tells_nothing (void **state)
{
    (void)state;
    const cluster_root_t *roots[] = {&root, &root, &other_root};
    uint64_t clients[3];
    for (size_t i = 0; i < 3; i++) {
        harness_t *gateway = start_gateway (roots[i]);
        answer_probe (gateway, CLUSTER_VERSION, RELEASE);
        assert_null (call_set (gateway));
        const propose_t *propose = harness_find (gateway, propose);
        assert_non_null (propose);
        assert_null (memmem (propose->command.data, propose->command.size, "hf_value", 8));
        clients[i] = propose->client;
        harness_destroy (&gateway);
    }
    assert_int_equal (clients[0], clients[1]);
    assert_int_not_equal (clients[0], clients[2]);
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (bound_to_root_owner_and_name),
        TEST (stored_form),
        TEST (names),
        TEST (limits),
        TEST (no_later_holder_inherits),
        TEST (jobs),
        TEST (changes_wait_only_until_the_leader_records_a_version),
        TEST (no_version_is_recorded_among_three_releases),
        TEST (command_tells_nothing),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
