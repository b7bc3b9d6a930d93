/*  roots_test - the chain of root keys, its files, and the rules of the ledger for it */
#include "actors/roots/root_file.h"
#include "actors/scheduler/job_secrets.h"
#include "tests/unit/ledger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <unistd.h>

#include <cmocka.h>

static cluster_root_t root[6];
static ledger_fixture_t ledger;
static arena_t *const arena = &ledger.arena;
static char dir[64];
static root_files_t files;

static int set_up (void **state)
{
    (void)state;
    ledger_fixture_init (&ledger);
    for (unsigned i = 0; i < sizeof (root) / sizeof (root[0]); i++) {
        const record_key_t seed = key_of (i);
        cluster_root_from_seed (&root[i], &seed);
    }
    (void)snprintf (dir, sizeof (dir), "/tmp/nexus-roots-XXXXXX");
    assert_non_null (mkdtemp (dir));
    files = (root_files_t){arena_printf (arena, "%s/root.key", dir),
                           arena_printf (arena, "%s/" ROOT_FILE_NAME, dir)};
    return 0;
}

static int tear_down (void **state)
{
    (void)state;
    unlink (files.configured);
    unlink (files.own);
    ledger_fixture_clear (&ledger);
    return rmdir (dir);
}

static void expect_error (int rc, const char *text)
{
    assert_int_not_equal (rc, 0);
    if (!strstr (ledger.error.text, text))
        fail_msg ("expected \"%s\" in \"%s\"", text, ledger.error.text);
}

/*  Returns the chain of root 0 to root `last`. */
static root_chain_t chain_to (size_t last)
{
    root_chain_t chain = {0};
    for (size_t i = 1; i <= last; i++)
        chain = root_chain_rotated (&chain, &root[i - 1], &root[i].public_key, 5, arena);
    return chain;
}

static root_chain_t retired_to (size_t last)
{
    const root_chain_t chain = chain_to (last);
    return root_chain_retiring (&chain, 7, arena);
}

static nexus_code_t set_chain (root_chain_t chain)
{
    return COMMAND (&ledger, set_roots, .state.chain = chain);
}

/*  ---- memberships ------------------------------------------------------------------------ */

static record_bytes_t membership (const cluster_root_t *signer, unsigned worker)
{
    const record_key_t key = key_of (worker);
    return root_sign_membership (signer, &key, "w", "", arena);
}

static int renew (record_bytes_t held, root_chain_t chain, record_bytes_t renewed)
{
    return root_check_renewal (&(membership_renewal_t){chain, renewed}, &held, &ledger.error);
}

static void test_a_worker_follows_only_signatures (void **state)
{
    (void)state;
    const record_bytes_t held = membership (&root[1], 1);
    root_chain_t forged = chain_to (2), unsigned_link = chain_to (2);
    forged = root_chain_rotated (&forged, &root[0], &root[5].public_key, 5, arena);
    unsigned_link = root_chain_rotated (&unsigned_link, NULL, &root[5].public_key, 5, arena);
    assert_int_equal (renew (held, retired_to (3), membership (&root[3], 1)), 0);
    expect_error (renew (held, forged, membership (&root[5], 1)), "root key 4 is not signed");
    expect_error (renew (held, unsigned_link, membership (&root[5], 1)), "is not signed");
    expect_error (renew (held, chain_to (3), membership (&root[2], 1)), "another node or root");
    expect_error (renew (held, chain_to (3), membership (&root[3], 2)), "another node or root");
    expect_error (renew (membership (&root[3], 1), chain_to (2), membership (&root[2], 1)),
                  "do not know the root");
    expect_error (renew (held, (root_chain_t){0}, held), "do not know the root");
}

static void test_a_membership_of_a_release_is_renewed (void **state)
{
    (void)state;
    record_bytes_t bytes = membership (&root[0], 1);
    uint8_t *older = arena_copy (arena, bytes.data, bytes.size);
    older[0]--; /* an array without its last field: the root, of 2 + 32 bytes */
    const record_bytes_t held = {older, bytes.size - 34};
    assert_false (root_has_signed_membership (&root[0].public_key, &held));
    assert_int_equal (renew (held, chain_to (2), membership (&root[2], 1)), 0);
}

/*  ---- the ledger ------------------------------------------------------------------------ */

static void test_the_ledger_refuses_wrong_chains (void **state)
{
    (void)state;
    root_chain_t forged = chain_to (1), fork = {0};
    forged = root_chain_rotated (&forged, &root[0], &root[2].public_key, 5, arena);
    fork = root_chain_rotated (&fork, &root[0], &root[5].public_key, 5, arena);
    expect_error ((int)set_chain ((root_chain_t){0}), "at least 2");
    expect_error ((int)set_chain (chain_to (ROOTS_TRUSTED_MAX)), "1 to 4 are trusted");
    expect_error ((int)set_chain (forged), "root key 3 does not follow");
    assert_int_equal (set_chain (retired_to (1)), NEXUS_OK);
    expect_error ((int)set_chain (fork), "in the meantime");
    expect_error ((int)set_chain (chain_to (1)), "in the meantime");
}

static nexus_code_t add_token (unsigned number, record_key_t with)
{
    return COMMAND (&ledger, add_join_token,
                    {.key = key_of (number), .site = "", .uses = 1, .root = with});
}

static bool has_token (unsigned number, const cluster_root_t *with)
{
    const record_key_t key = key_of (number);
    join_token_entry_t token;
    return ledger_fixture_get (&ledger, LEDGER_TOKENS, ledger_key_node (&key), &token) &&
           record_key_equal (&token.root, &with->public_key);
}

static nexus_code_t set_secret (const cluster_root_t *with)
{
    secret_t secret = {.owner = "alice", .name = "TOKEN"};
    assert_int_equal (secret_seal (&secret, with, "value", arena), 0);
    return COMMAND (&ledger, set_secret, secret);
}

static void test_a_retired_root_is_refused (void **state)
{
    (void)state;
    assert_int_equal (add_token (1, (record_key_t){{0}}), NEXUS_OK);
    assert_int_equal (set_chain (chain_to (1)), NEXUS_OK);
    assert_int_equal (add_token (2, root[1].public_key), NEXUS_OK);
    assert_int_equal (set_secret (&root[0]), NEXUS_OK);
    assert_true (has_token (1, &root[0]));
    assert_int_equal (set_chain (retired_to (1)), NEXUS_OK);
    assert_false (has_token (1, &root[0]));
    assert_true (has_token (2, &root[1]));
    expect_error ((int)add_token (3, root[0].public_key), "was retired");
    expect_error ((int)set_secret (&root[0]), "was retired");
}

/*  Returns true if a job with the secret must fail at this time. */
static bool job_fails (job_secrets_t *secrets, int64_t now_ms)
{
    const char *name = "TOKEN";
    task_t task = {.phase = TASK_ASSIGNED};
    cluster_job_t job = {.job = {.id = "job-1",
                                 .owner = "alice",
                                 .number = 1,
                                 .phase = JOB_RUNNING,
                                 .epoch = 1,
                                 .spec.secrets = {&name, 1}},
                         .tasks = &task,
                         .task_count = 1};
    cluster_job_t *jobs[] = {&job};
    cluster_state_t cluster = {.jobs = jobs, .job_count = 1};
    end_job_t end;
    tables_txn_t *txn = tables_begin (ledger.tables, false, NULL);
    assert_int_equal (job_secrets_read (secrets, &cluster, txn, MS_TO_NS (now_ms), &ledger.error),
                      0);
    tables_abort (&txn);
    bool fails = job_secrets_end (secrets, &job, &end);
    assert_int_equal (job.secrets.size > 0, !fails && !secrets->waits);
    arena_reset (&cluster.arena);
    return fails;
}

static void test_a_job_waits_for_the_root_of_its_secret (void **state)
{
    (void)state;
    roots_t *roots = roots_new (&root[0]);
    job_secrets_t secrets = {.roots = roots};
    assert_int_equal (set_chain (chain_to (1)), NEXUS_OK);
    assert_int_equal (set_secret (&root[1]), NEXUS_OK);
    assert_false (job_fails (&secrets, 1000));
    assert_false (job_fails (&secrets, 30000));
    assert_true (job_fails (&secrets, 31000));
    roots_add (roots, &root[1]);
    assert_false (job_fails (&secrets, 32000));
    assert_false (secrets.waits);
    roots_destroy (&roots);
}

/*  ---- files ----------------------------------------------------------------------------- */

/*  Starts a master with its files, and lets it get these roots. Returns its current root, or -1. */
static int run_master (size_t get_to, root_chain_t chain)
{
    const root_store_t store = root_files_store (&files);
    cluster_root_t configured;
    root_vault_t vault;
    assert_int_equal (cluster_root_load (&configured, files.configured, NULL), 0);
    roots_t *roots = roots_new (&configured);
    int current = root_vault_open (&vault, roots, &store, &ledger.error);
    if (current == 0) {
        assert_int_equal (root_vault_follow (&vault, &chain, &ledger.error), 0);
        for (size_t i = 1; i <= get_to; i++) {
            const record_key_t seed = cluster_root_seed (&root[i]);
            assert_non_null (root_vault_add (&vault, &seed, &ledger.error));
        }
        while (!record_key_equal (&root[current].public_key, &roots_current (roots)->public_key))
            current++;
        assert_non_null (roots_find (roots, &root[0].public_key));
        root_vault_close (&vault);
    }
    roots_destroy (&roots);
    return current;
}

static void test_files_keep_all_roots (void **state)
{
    (void)state;
    const root_chain_t none = {0};
    assert_int_equal (cluster_root_save (&root[0], files.configured, NULL), 0);
    assert_int_equal (run_master (0, none), 0);
    assert_int_equal (access (files.own, F_OK), -1);
    assert_int_equal (run_master (2, none), 0); /* the ledger has not taken these */
    assert_int_equal (run_master (0, retired_to (2)), 2);
    assert_int_equal (run_master (0, chain_to (1)), 2); /* an older backup */

    assert_int_equal (rename (files.own, files.configured), 0);
    assert_int_equal (run_master (0, none), 2);
    assert_int_equal (run_master (3, retired_to (3)), 3);
    assert_int_equal (run_master (0, none), 3);
}

static void test_wrong_files_are_refused (void **state)
{
    (void)state;
    char hex[65];
    const record_key_t seed = cluster_root_seed (&root[1]);
    key_to_hex (&seed, hex);
    assert_int_equal (cluster_root_save (&root[0], files.configured, NULL), 0);
    assert_int_equal (run_master (1, chain_to (1)), 1);
    unlink (files.configured);
    assert_int_equal (cluster_root_save (&root[5], files.configured, NULL), 0);
    expect_error (run_master (0, chain_to (1)), "has none of the root keys");

    FILE *file = fopen (files.own, "ae");
    assert_true (fprintf (file, "%s: [\n", hex) > 0 && fclose (file) == 0);
    expect_error (run_master (0, chain_to (1)), "roots.key: the list of root keys");
    assert_null (strstr (ledger.error.text, hex));
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST (a_worker_follows_only_signatures),
        TEST (a_membership_of_a_release_is_renewed),
        TEST (the_ledger_refuses_wrong_chains),
        TEST (a_retired_root_is_refused),
        TEST (a_job_waits_for_the_root_of_its_secret),
        TEST (files_keep_all_roots),
        TEST (wrong_files_are_refused),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
