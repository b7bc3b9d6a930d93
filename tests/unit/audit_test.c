/*  audit_test - the ledger records changes and refusals, and nothing can change them unnoticed */
#include "actors/protocol/tables/audit_tree.h"
#include "tests/unit/ledger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

static audit_entry_t by (const char *user, const char *operation)
{
    return (audit_entry_t){.time_ms = 5,
                           .user = user,
                           .role = "admin",
                           .address = "10.0.0.7",
                           .operation = operation,
                           .target = "a"};
}

/*  Writes the key "a" for a user. */
static nexus_code_t put (ledger_fixture_t *fixture, const char *user, uint64_t version)
{
    buffer_t inner = {0};
    command_encode (&kv_put_record,
                    &(kv_put_t){.key = "a", .compare = version > 0, .version = version}, &inner);
    nexus_code_t code =
        COMMAND (fixture, user_command, by (user, "putEntry"), .command = {inner.data, inner.size});
    buffer_free (&inner);
    return code;
}

static audit_entry_t entry_of (ledger_fixture_t *fixture, uint64_t number)
{
    audit_entry_t entry;
    assert_true (ledger_fixture_get (fixture, LEDGER_AUDIT, ledger_key_audit (number), &entry));
    return entry;
}

static void test_hash (void **state)
{
    (void)state;
    /*  From the rule in docs/internals/disk-format.md, in Python. */
    static const uint8_t expected[] = {0x5f, 0x76, 0xdf, 0x06, 0x50, 0xf7, 0x67, 0xe2};
    audit_entry_t entry = by ("alice", "submitJob");
    entry.number = 1;
    entry.index = 7;
    entry.time_ms = -5;
    entry.target = "mnist";
    entry.result = "done";
    entry.text = "mnist-1";
    entry.count = 1;
    record_key_t hash = audit_hash (&entry);
    assert_memory_equal (hash.bytes, expected, sizeof (expected));
}

static void test_changes (void **state)
{
    (void)state;
    ledger_fixture_t fixture;
    ledger_fixture_init (&fixture);
    assert_int_equal (put (&fixture, "alice", 0), NEXUS_OK);
    assert_string_equal (fixture.value, "1");
    assert_int_equal (put (&fixture, "bob", 77), NEXUS_CONFLICT);
    /*  The cluster's own commands are not in the audit. */
    assert_int_equal (COMMAND (&fixture, kv_put, .key = "b"), NEXUS_OK);
    audit_entry_t done = entry_of (&fixture, 1), refused = entry_of (&fixture, 2);
    assert_string_equal (done.user, "alice");
    assert_string_equal (done.result, "done");
    assert_string_equal (done.text, "1");
    assert_int_equal (done.index, 1);
    assert_string_equal (refused.user, "bob");
    assert_string_equal (refused.result, "conflict");
    assert_int_equal (refused.index, 2);
    assert_int_equal (refused.count, 1);

    audit_entry_t denied = by ("", "stopJob");
    denied.result = "denied";
    denied.count = 312;
    assert_int_equal (COMMAND (&fixture, add_audit, {&denied, 1}), NEXUS_OK);
    assert_int_equal (entry_of (&fixture, 3).count, 312);
    ledger_fixture_expect_sound (&fixture);
    ledger_fixture_clear (&fixture);
}

/*  A user_command inside a user_command, and a worker that pretends to be a user. */
static void test_no_disguise (void **state)
{
    (void)state;
    ledger_fixture_t fixture;
    ledger_fixture_init (&fixture);
    buffer_t inner = {0}, outer = {0};
    command_encode (&kv_put_record, &(kv_put_t){.key = "a"}, &inner);
    user_command_t asked = {by ("alice", "putEntry"), {inner.data, inner.size}};
    command_encode (&user_command_record, &asked, &outer);
    assert_int_equal (COMMAND (&fixture, user_command, by ("bob", "putEntry"),
                               .command = {outer.data, outer.size}),
                      NEXUS_INVALID);
    assert_int_equal (
        COMMAND (&fixture, worker_command, key_of (1), .command = {outer.data, outer.size}),
        NEXUS_INVALID);
    buffer_clear (&inner);
    command_encode (&add_audit_record, &(add_audit_t){0}, &inner);
    assert_int_equal (
        COMMAND (&fixture, worker_command, key_of (1), .command = {inner.data, inner.size}),
        NEXUS_DENIED);
    buffer_free (&inner);
    buffer_free (&outer);
    ledger_fixture_clear (&fixture);
}

static void change_row (ledger_fixture_t *fixture, uint64_t number)
{
    buffer_t bytes = {0};
    audit_entry_t entry = entry_of (fixture, number);
    ledger_key_t key = ledger_key_audit (number);
    entry.user = "mallory";
    record_encode (&audit_entry_record, &entry, &bytes);
    tables_txn_t *txn = tables_begin (fixture->tables, true, NULL);
    assert_int_equal (tables_put (txn, LEDGER_AUDIT, ledger_slice (&key),
                                  (slice_t){bytes.data, bytes.size}, NULL),
                      0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    buffer_free (&bytes);
}

static void expect_changed (ledger_fixture_t *fixture, const char *text)
{
    nexus_error_t error = {NEXUS_OK, ""};
    tables_txn_t *txn = tables_begin (fixture->tables, false, NULL);
    assert_int_equal (ledger_check (txn, &error), -1);
    tables_abort (&txn);
    if (!strstr (error.text, text))
        fail_msg ("%s", error.text);
}

static void add (ledger_fixture_t *fixture, size_t count)
{
    static audit_entry_t entries[256];
    for (size_t i = 0; i < 256; i++)
        entries[i] = by ("", "readEvents");
    for (size_t part; count; count -= part) {
        part = count < 256 ? count : 256;
        assert_int_equal (COMMAND (fixture, add_audit, {entries, part}), NEXUS_OK);
    }
}

static void test_changed_rows (void **state)
{
    (void)state;
    static const uint64_t rows[] = {1, 64, 65, 100, 200};
    static const char *const texts[] = {"entries 1 to 64", "entries 1 to 64", "entries 65 to 128",
                                        "entries 65 to 128", "entries 193 to 200"};
    for (size_t i = 0; i < sizeof (rows) / sizeof (rows[0]); i++) {
        ledger_fixture_t fixture;
        ledger_fixture_init (&fixture);
        add (&fixture, 200);
        ledger_fixture_expect_sound (&fixture);
        change_row (&fixture, rows[i]);
        expect_changed (&fixture, texts[i]);
        ledger_fixture_clear (&fixture);
    }
}

/*  The oldest entries are deleted, and the others can still be checked. */
static void test_retention (void **state)
{
    (void)state;
    ledger_fixture_t fixture;
    audit_entry_t entry;
    ledger_fixture_init (&fixture);
    add (&fixture, AUDIT_MAX + 100);
    assert_false (ledger_fixture_get (&fixture, LEDGER_AUDIT, ledger_key_audit (100), &entry));
    assert_true (ledger_fixture_get (&fixture, LEDGER_AUDIT, ledger_key_audit (101), &entry));
    ledger_fixture_expect_sound (&fixture);
    change_row (&fixture, 129);
    expect_changed (&fixture, "entries 129 to 192");
    ledger_fixture_clear (&fixture);
}

/*  Trees of every age can be continued, also if the entries after them were deleted. */
static void test_proofs (void **state)
{
    (void)state;
    static merkle_t old[AUDIT_MAX / 1000 + 2];
    ledger_fixture_t fixture;
    ledger_fixture_init (&fixture);
    size_t count = 0;
    while (count < sizeof (old) / sizeof (old[0])) {
        add (&fixture, 997 + count % 7);
        tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
        assert_int_equal (audit_read_tree (txn, &old[count++], NULL), 0);
        tables_abort (&txn);
    }
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    uint64_t size = old[count - 1].size, shortened = 0;
    assert_true (size > AUDIT_MAX + 1000);
    for (size_t i = 0; i < count; i++) {
        record_key_t hashes[MERKLE_COVER_MAX];
        audit_proof_t proof;
        merkle_t tree = old[i], other = old[i];
        assert_int_equal (audit_prove (txn, tree.size, 0, hashes, &proof, NULL), 0);
        shortened += proof.known < tree.size;
        assert_true (tree.size - proof.known < 64);
        assert_true (audit_follow (&tree, &proof));
        assert_int_equal (tree.size, size);
        other.peaks[0].bytes[0] ^= 1;
        assert_false (audit_follow (&other, &proof));
    }
    assert_true (shortened > 0 && shortened < 4);
    tables_abort (&txn);
    ledger_fixture_clear (&fixture);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_hash),        cmocka_unit_test (test_changes),
        cmocka_unit_test (test_no_disguise), cmocka_unit_test (test_changed_rows),
        cmocka_unit_test (test_retention),   cmocka_unit_test (test_proofs),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
