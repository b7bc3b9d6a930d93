/*  ledger_test - the ledger's actor: batches, results, subscribers, and a log with a missing
    entry */
#include "actors/ledger/ledger.h"
#include "ledger_fixture.h"

#include "actors/protocol/messages/consensus.h"
#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static ledger_fixture_t fixture;
static ledger_args_t args;
static harness_t *harness;

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    args = (ledger_args_t){fixture.tables};
    harness = harness_new (&ledger_behaviour, &args, NULL, NULL);
    assert_non_null (harness);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&harness);
    ledger_fixture_clear (&fixture);
    return 0;
}

/*  Applies the entries first to last. Every third one is rejected, and every fourth one is a
    no-op. */
static void apply_range (uint64_t first, uint64_t last)
{
    apply_entry_t entries[64];
    apply_t batch = {.entries = {entries, 0}};
    buffer_t good = {0}, bad = {0};
    command_encode (&add_join_token_record, &(add_join_token_t){{.key = key_of (1), .uses = 1}},
                    &good);
    command_encode (&explain_job_record, &(explain_job_t){.job_id = "none"}, &bad);
    for (uint64_t i = first; i <= last; i++) {
        const buffer_t *command = i % 3 ? &good : &bad;
        entries[batch.entries.count++] = (apply_entry_t){
            .index = i, .term = 2, .command = {command->data, i % 4 ? command->size : 0}};
    }
    harness_deliver (harness, NULL, &apply_record, &batch);
    buffer_free (&good);
    buffer_free (&bad);
}

static uint64_t applied_index (void)
{
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    uint64_t index = ledger_number (txn, LEDGER_APPLIED);
    tables_abort (&txn);
    return index;
}

/*  Results are sent before the commit. Another message follows when readers can see the changes. */
static const applied_t *expect_results (uint64_t before, uint64_t index, size_t count)
{
    const applied_t *applied = harness_expect (harness, applied);
    assert_non_null (applied);
    assert_int_equal (applied->index, before);
    assert_int_equal (applied->done, index);
    assert_int_equal (applied->results.count, count);
    return applied;
}

/*  Expects the message for index, while the ledger has already applied more (now). */
static void expect_visible_until (uint64_t index, uint64_t now)
{
    const applied_t *applied = harness_expect (harness, applied);
    assert_non_null (applied);
    assert_int_equal (applied->index, index);
    assert_int_equal (applied->done, index);
    assert_int_equal (applied->results.count, 0);
    assert_int_equal (applied_index (), now);
}

static void expect_visible (uint64_t index)
{
    expect_visible_until (index, index);
}

static void test_batches (void **state)
{
    (void)state;
    harness_deliver (harness, NULL, &apply_record, &(apply_t){{NULL, 0}});
    const applied_t *applied = harness_expect (harness, applied);
    assert_non_null (applied);
    assert_int_equal (applied->index, 0);
    apply_range (1, 12);
    applied = expect_results (0, 12, 12);
    for (uint64_t i = 1; i <= 12; i++) {
        const apply_result_t *result = &applied->results.items[i - 1];
        assert_int_equal (result->index, i);
        bool refused = i % 3 == 0 && i % 4;
        assert_int_equal (result->code, refused ? NEXUS_NOT_FOUND : NEXUS_OK);
        assert_true (refused == (strstr (result->text, "no job") != NULL));
    }
    expect_visible (12);
    /*  All entries that arrive in one turn share one transaction and one answer. */
    harness_hold (harness);
    apply_range (13, 20);
    apply_range (18, 30); /* overlaps with the last batch */
    harness_turn (harness);
    applied = expect_results (12, 30, 18);
    assert_int_equal (applied->results.items[0].index, 13);
    expect_visible (30);
    apply_range (1, 30); /* all entries again */
    expect_visible (30);
    assert_true (harness_quiet (harness));
    /*  After a restart it continues at the same index. */
    harness_destroy (&harness);
    harness = harness_new (&ledger_behaviour, &args, NULL, NULL);
    apply_range (30, 31);
    expect_results (30, 31, 1);
    expect_visible (31);
}

/*  The ledger shares its thread with the election. */
static void test_a_large_array_takes_many_turns (void **state)
{
    enum { MEMBERS = 2000 };
    static const char *command[] = {"train"};
    buffer_t commands[2] = {{0}, {0}};
    ledger_fixture_t at_once;
    job_spec_t spec;
    (void)state;
    record_init (&job_spec_record, &spec);
    spec.name = "j";
    spec.command = (record_strings_t){command, 1};
    spec.array = "1-2000%1000";
    command_encode (&submit_job_record, &(submit_job_t){spec, .time_ms = 5, .clock_ms = 7},
                    &commands[0]);
    command_encode (&end_job_record, &(end_job_t){"j-1-array", JOB_CANCELLED, .time_ms = 6},
                    &commands[1]);
    ledger_fixture_init (&at_once);
    for (uint64_t i = 0; i < 2; i++) {
        ledger_backlog_t backlog = {.first = NULL};
        ledger_writer_t writer = {.txn = tables_begin (fixture.tables, true, NULL),
                                  .backlog = &backlog};
        size_t turns = 1;
        assert_int_equal (ledger_apply (&writer, i + 1,
                                        (slice_t){commands[i].data, commands[i].size},
                                        fixture.value, &fixture.error),
                          0);
        for (; ledger_backlog_is_open (&backlog); turns++)
            assert_int_equal (ledger_continue (&writer, &fixture.error), 0);
        assert_true (turns > MEMBERS / 300);
        assert_int_equal (tables_commit (&writer.txn, NULL), 0);
        assert_int_equal (ledger_fixture_apply_bytes (&at_once, commands[i].data, commands[i].size),
                          0);
        assert_int_equal (tables_memory_hash (fixture.tables), tables_memory_hash (at_once.tables));
    }
    ledger_fixture_clear (&at_once);
    /*  The actor completes a command before it applies the next one, or commits. */
    buffer_clear (&commands[1]);
    command_encode (&end_job_record, &(end_job_t){"j-4000", JOB_CANCELLED}, &commands[1]);
    apply_entry_t entries[] = {{1, 2, {commands[0].data, commands[0].size}},
                               {2, 2, {commands[1].data, commands[1].size}}};
    harness_deliver (harness, NULL, &apply_record, &(apply_t){{entries, 2}});
    assert_string_equal (expect_results (0, 1, 1)->results.items[0].text, "j-2001");
    assert_int_equal (expect_results (0, 2, 1)->results.items[0].code, NEXUS_OK);
    expect_visible (2);
    ledger_fixture_expect_sound (&fixture);
    buffer_free (&commands[0]);
    buffer_free (&commands[1]);
}

/*  Applies no-ops, a hundred for each message. */
static void apply_noops (uint64_t first, uint64_t last)
{
    apply_entry_t entries[100];
    for (uint64_t i = first; i <= last;) {
        apply_t batch = {.entries = {entries, 0}};
        for (; i <= last && batch.entries.count < 100; i++)
            entries[batch.entries.count++] = (apply_entry_t){.index = i, .term = 3};
        harness_deliver (harness, NULL, &apply_record, &batch);
    }
}

/*  The first results do not wait for the last ones. The changes of several turns become visible
    together, but with a limited delay. */
static void test_many (void **state)
{
    (void)state;
    harness_hold (harness);
    apply_noops (1, 600);
    harness_turn (harness);
    expect_results (0, 256, 256);
    expect_results (0, 512, 256);
    const applied_t *applied = expect_results (0, 600, 88);
    assert_int_equal (applied->results.items[0].index, 513);
    expect_visible (600);
    harness_hold (harness);
    apply_noops (601, 2000);
    harness_turn (harness);
    for (uint64_t i = 1; i <= 4; i++)
        expect_results (600, 600 + 256 * i, 256);
    expect_visible_until (1624, 2000);
    expect_results (1624, 1880, 256);
    expect_results (1624, 2000, 120);
    expect_visible (2000);
    assert_true (harness_quiet (harness));
}

static void test_a_request_waits_until_its_index_is_applied (void **state)
{
    (void)state;
    uint64_t second = harness_ask (harness, NULL, &ledger_wait_record, &(ledger_wait_t){2});
    uint64_t ninth = harness_ask (harness, NULL, &ledger_wait_record, &(ledger_wait_t){9});
    apply_range (1, 1);
    expect_results (0, 1, 1);
    expect_visible (1);
    assert_true (harness_quiet (harness));
    apply_range (2, 2);
    const done_t *done = harness_expect_reply (harness, second, done);
    assert_non_null (done);
    assert_int_equal (done->value, 2);
    harness_clear (harness);
    uint64_t first = harness_ask (harness, NULL, &ledger_wait_record, &(ledger_wait_t){1});
    assert_non_null (harness_expect_reply (harness, first, done));
    /*  A request whose deadline has passed is dropped. */
    harness_advance (harness, 11000);
    apply_range (3, 3);
    apply_range (4, 9);
    assert_null (harness_expect_reply (harness, ninth, done));
}

static void apply_command (uint64_t index, const record_t *kind, const void *command)
{
    buffer_t bytes = {0};
    command_encode (kind, command, &bytes);
    apply_entry_t entry = {.index = index, .term = 3, .command = {bytes.data, bytes.size}};
    harness_deliver (harness, NULL, &apply_record, &(apply_t){.entries = {&entry, 1}});
    buffer_free (&bytes);
}

/*  Changes of other jobs wake nobody. */
static void test_a_request_waits_until_its_job_changes (void **state)
{
    (void)state;
    static const char *program[] = {"true"};
    submit_job_t submit;
    record_init (&submit_job_record, &submit);
    submit.spec.name = "train";
    submit.spec.command = (record_strings_t){program, 1};
    uint64_t none = harness_ask (harness, NULL, &job_wait_record, &(job_wait_t){"train-1", 0});
    assert_non_null (harness_expect_reply (harness, none, done));
    apply_command (1, &submit_job_record, &submit);
    harness_clear (harness);
    uint64_t old = harness_ask (harness, NULL, &job_wait_record, &(job_wait_t){"train-1", 0});
    assert_non_null (harness_expect_reply (harness, old, done));
    uint64_t next = harness_ask (harness, NULL, &job_wait_record, &(job_wait_t){"train-1", 1});
    apply_command (2, &submit_job_record, &submit);
    assert_null (harness_expect_reply (harness, next, done));
    end_job_t end = {.job_id = "train-1", .ending = JOB_CANCELLED, .reason = "", .message = ""};
    apply_command (3, &end_job_record, &end);
    assert_non_null (harness_expect_reply (harness, next, done));
}

static void test_subscribers (void **state)
{
    (void)state;
    address_t one = address_local ("one", 0), two = address_local ("two", 0);
    harness_deliver (harness, &one, &ledger_subscribe_record, &(ledger_subscribe_t){true});
    const ledger_changed_t *changed = harness_expect (harness, ledger_changed);
    assert_non_null (changed); /* at once, because all content may be new for the subscriber */
    assert_true (changed->tables & 1u << LEDGER_JOBS);
    harness_deliver (harness, &one, &ledger_subscribe_record, &(ledger_subscribe_t){true});
    harness_deliver (harness, &two, &ledger_subscribe_record, &(ledger_subscribe_t){true});
    harness_clear (harness);
    apply_range (1, 1);
    expect_results (0, 1, 1);
    expect_visible (1);
    changed = harness_expect (harness, ledger_changed);
    assert_int_equal (changed->index, 1);
    assert_int_equal (changed->tables, 1u << LEDGER_TOKENS);
    assert_non_null (harness_expect (harness, ledger_changed));
    assert_true (address_equal (&harness_message (harness)->to, &two));
    assert_true (harness_quiet (harness));
    apply_range (2, 4); /* 3 is rejected and 4 is a no-op */
    harness_clear (harness);
    harness_deliver (harness, &one, &ledger_subscribe_record, &(ledger_subscribe_t){false});
    harness_deliver (harness, &one, &ledger_subscribe_record, &(ledger_subscribe_t){false});
    apply_range (5, 5);
    expect_results (4, 5, 1);
    expect_visible (5);
    assert_non_null (harness_expect (harness, ledger_changed));
    assert_true (address_equal (&harness_message (harness)->to, &two));
    assert_true (harness_quiet (harness));
    /*  Many subscribers, and a message from another node. */
    for (uint64_t i = 0; i < 40; i++) {
        address_t many = address_local ("many", i);
        harness_deliver (harness, &many, &ledger_subscribe_record, &(ledger_subscribe_t){true});
    }
    assert_int_equal (harness_count (harness, &ledger_changed_record), 15);
    harness_clear (harness);
    record_key_t node = key_of (5);
    address_t stranger = address_remote (&node, "one", 0);
    harness_deliver (harness, &stranger, &apply_record, &(apply_t){{NULL, 0}});
    assert_true (harness_quiet (harness));
}

static void test_hole (void **state)
{
    (void)state;
    apply_range (1, 2);
    expect_results (0, 2, 2);
    expect_visible (2);
    apply_range (4, 5);
    nexus_error_t error;
    assert_true (harness_ended (harness, &error));
    assert_int_equal (error.code, NEXUS_CORRUPT);
    assert_int_equal (applied_index (), 2);
}

/*  Puts an entry at the next index, and drops the answer. */
static void put (const char *key, const char *value)
{
    static uint64_t client = 100;
    kv_put_t command = {.key = key, .value = {(const uint8_t *)value, strlen (value)}};
    buffer_t inner = {0}, outer = {0};
    command_encode (&kv_put_record, &command, &inner);
    client_command_t once = {.client = client++, .command = {inner.data, inner.size}};
    command_encode (&client_command_record, &once, &outer);
    apply_entry_t entry = {
        .index = applied_index () + 1, .term = 1, .command = {outer.data, outer.size}};
    harness_deliver (harness, NULL, &apply_record, &(apply_t){{&entry, 1}});
    const applied_t *applied = harness_expect (harness, applied);
    assert_non_null (applied);
    assert_int_equal (strtoull (applied->results.items[0].text, NULL, 10), entry.index);
    expect_visible (entry.index);
    buffer_free (&inner);
    buffer_free (&outer);
}

static uint64_t ask (role_t role, kv_get_t get)
{
    record_key_t node = key_of (77);
    address_t other = address_remote (&node, "kv", 0);
    harness_set_role (harness, role);
    uint64_t asked =
        harness_ask (harness, role == ROLE_LOCAL ? NULL : &other, &kv_get_record, &get);
    harness_set_role (harness, ROLE_LOCAL);
    return asked;
}

static void expect_got (uint64_t asked, const char *value, uint64_t version, uint64_t index)
{
    const kv_get_reply_t *got = harness_expect_reply (harness, asked, kv_get_reply);
    assert_non_null (got);
    assert_int_equal (got->found, version != 0);
    assert_int_equal (got->version, version);
    assert_int_equal (got->index, index);
    assert_int_equal (got->value.size, strlen (value));
    if (*value)
        assert_memory_equal (got->value.data, value, strlen (value));
}

/*  The reads of one turn share one barrier. Reads that arrive later wait for the next one. */
static void test_reads (void **state)
{
    (void)state;
    put ("a", "1");
    harness_hold (harness);
    uint64_t one = ask (ROLE_LOCAL, (kv_get_t){.key = "a"});
    uint64_t two = ask (ROLE_MASTER, (kv_get_t){.key = "b"});
    uint64_t stale = ask (ROLE_MASTER, (kv_get_t){.key = "a", .stale = true});
    harness_turn (harness);
    expect_got (stale, "1", 1, 1);
    assert_non_null (harness_expect (harness, read_barrier));
    message_t *barrier = message_retain ((message_t *)harness_message (harness));
    assert_string_equal (barrier->to.actor, "election");
    assert_true (harness_quiet (harness));
    uint64_t three = ask (ROLE_LOCAL, (kv_get_t){.key = "a"});
    assert_true (harness_quiet (harness));
    put ("a", "22");
    put ("b", "3");
    harness_reply (harness, barrier, &done_record, &(done_t){.value = 3});
    message_release (&barrier);
    expect_got (one, "22", 2, 3);
    expect_got (two, "3", 3, 3);
    assert_non_null (harness_expect (harness, read_barrier));
    barrier = message_retain ((message_t *)harness_message (harness));
    assert_true (harness_quiet (harness));
    /*  Without a majority the only answer is this failure, even if the tables have data. */
    harness_reply_failure (harness, barrier, NEXUS_UNAVAILABLE, "no leader");
    message_release (&barrier);
    const failure_t *failure = harness_expect_reply (harness, three, failure);
    assert_non_null (failure);
    assert_int_equal (failure->code, NEXUS_UNAVAILABLE);
    assert_true (harness_quiet (harness));
    /*  A worker may read its own entries. Apart from that, it may only read the ledger's index. */
    uint64_t other = ask (ROLE_WORKER, (kv_get_t){.key = "a", .stale = true});
    failure = harness_expect_reply (harness, other, failure);
    assert_int_equal (failure->code, NEXUS_DENIED);
    other = ask (ROLE_WORKER, (kv_get_t){.prefix = true, .stale = true});
    failure = harness_expect_reply (harness, other, failure);
    assert_int_equal (failure->code, NEXUS_DENIED);
    expect_got (ask (ROLE_WORKER, (kv_get_t){.stale = true}), "", 0, 3);
    /*  Only masters and workers may read. */
    uint64_t task = ask (ROLE_TASK, (kv_get_t){.key = "a", .stale = true});
    failure = harness_expect_reply (harness, task, failure);
    assert_int_equal (failure->code, NEXUS_DENIED);
    /*  When the ledger stops, it answers all waiting reads. */
    uint64_t last = ask (ROLE_LOCAL, (kv_get_t){.key = "a"});
    assert_non_null (harness_expect (harness, read_barrier));
    harness_stop (harness);
    assert_non_null (harness_expect_reply (harness, last, failure));
}

static size_t list (kv_get_t get, const char *first, bool more)
{
    get.prefix = get.stale = true;
    const kv_get_reply_t *got = harness_expect_reply (harness, ask (ROLE_LOCAL, get), kv_get_reply);
    assert_non_null (got);
    assert_int_equal (got->found, got->entries.count > 0);
    assert_int_equal (got->more, more);
    if (got->entries.count)
        assert_string_equal (got->entries.items[0].key, first);
    return got->entries.count;
}

static void test_lists (void **state)
{
    (void)state;
    static char large[60001];
    memset (large, 'x', 60000);
    const char *keys[] = {"a", "a/1", "a/2", "a/3", "ab", "b"};
    for (size_t i = 0; i < 6; i++)
        put (keys[i], "v");
    assert_int_equal (list ((kv_get_t){.key = ""}, "a", false), 6);
    assert_int_equal (list ((kv_get_t){.key = "a/"}, "a/1", false), 3);
    assert_int_equal (list ((kv_get_t){.key = "a/", .limit = 3}, "a/1", false), 3);
    assert_int_equal (list ((kv_get_t){.key = "a/", .limit = 2}, "a/1", true), 2);
    assert_int_equal (list ((kv_get_t){.key = "a/", .after = "a/2"}, "a/3", false), 1);
    assert_int_equal (list ((kv_get_t){.key = "a/", .after = "a/25"}, "a/3", false), 1);
    assert_int_equal (list ((kv_get_t){.key = "a/", .after = "a"}, "a/1", false), 3);
    assert_int_equal (list ((kv_get_t){.key = "a/", .after = "b"}, "", false), 0);
    assert_int_equal (list ((kv_get_t){.key = "c"}, "", false), 0);
    for (size_t i = 0; i < 10; i++) {
        char key[16];
        snprintf (key, sizeof (key), "large/%zu", i);
        put (key, large);
    }
    assert_int_equal (list ((kv_get_t){.key = "large/"}, "large/0", true), 8);
    assert_int_equal (list ((kv_get_t){.key = "large/", .after = "large/7"}, "large/8", false), 2);
}

/*  The results of client commands are still known after a restart of the actor. */
static void test_once_restart (void **state)
{
    (void)state;
    kv_put_t command = {.key = "k"};
    buffer_t inner = {0}, outer = {0};
    command_encode (&kv_put_record, &command, &inner);
    client_command_t once = {.client = 5, .sequence = 1, .command = {inner.data, inner.size}};
    command_encode (&client_command_record, &once, &outer);
    for (uint64_t index = 1; index <= 3; index++) {
        apply_entry_t entry = {.index = index, .term = 1, .command = {outer.data, outer.size}};
        harness_deliver (harness, NULL, &apply_record, &(apply_t){{&entry, 1}});
        const applied_t *applied = harness_expect (harness, applied);
        assert_non_null (applied);
        assert_string_equal (applied->results.items[0].text, "1");
        harness_destroy (&harness);
        harness = harness_new (&ledger_behaviour, &args, NULL, NULL);
    }
    buffer_free (&inner);
    buffer_free (&outer);
}

/*  If the tables are damaged, the actor ends, and nothing of the batch is stored. */
static void test_corrupt_tables (void **state)
{
    (void)state;
    tables_txn_t *txn = tables_begin (fixture.tables, true, NULL);
    assert_int_equal (tables_put (txn, LEDGER_JOBS, SLICE ("none"), SLICE ("rubbish"), NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    apply_range (1, 5);
    nexus_error_t error;
    assert_true (harness_ended (harness, &error));
    assert_int_equal (error.code, NEXUS_CORRUPT);
    assert_non_null (strstr (error.text, "jobs"));
    assert_int_equal (applied_index (), 0);
    assert_int_equal (harness_count (harness, &applied_record), 0);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_batches, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_large_array_takes_many_turns, setup, teardown),
        cmocka_unit_test_setup_teardown (test_many, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_request_waits_until_its_index_is_applied, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_request_waits_until_its_job_changes, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_subscribers, setup, teardown),
        cmocka_unit_test_setup_teardown (test_hole, setup, teardown),
        cmocka_unit_test_setup_teardown (test_reads, setup, teardown),
        cmocka_unit_test_setup_teardown (test_lists, setup, teardown),
        cmocka_unit_test_setup_teardown (test_once_restart, setup, teardown),
        cmocka_unit_test_setup_teardown (test_corrupt_tables, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
