/*  auditor_test - what a worker remembers of the audit, and when it raises an alarm */
#include "actors/auditor/auditor.h"
#include "actors/protocol/messages/audit.h"
#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <cmocka.h>

#define KEY(n) ((record_key_t){{n}})
static const master_t masters[] = {{.key = {{1}}, .name = "m1"}, {.key = {{2}}, .name = "m2"}};

typedef struct {
    char path[64];
    auditor_args_t args;
    harness_t *harness;
} fixture_t;

static void start (fixture_t *self)
{
    record_key_t node = KEY (9);
    self->args = (auditor_args_t){self->path, masters, 2};
    self->harness = harness_new (&auditor_behaviour, &self->args, &node, NULL);
    assert_non_null (self->harness);
    harness_advance (self->harness, 2000);
}

static int setup (void **state)
{
    fixture_t *self = calloc (1, sizeof (*self));
    snprintf (self->path, sizeof (self->path), "/tmp/auditor-test-%d", getpid ());
    start (self);
    *state = self;
    return 0;
}

static int teardown (void **state)
{
    fixture_t *self = *state;
    harness_destroy (&self->harness);
    unlink (self->path);
    free (self);
    return 0;
}

/*  The hash tree of `size` entries; those from `changed` on are other ones. */
static merkle_t make_tree (uint64_t size, uint64_t changed)
{
    merkle_t tree = {.size = 0};
    while (tree.size < size) {
        uint64_t data = tree.size + (tree.size >= changed ? 1000 : 0);
        record_key_t leaf = merkle_leaf (&data, sizeof (data));
        merkle_add (&tree, 0, &leaf, NULL, NULL);
    }
    return tree;
}

/*  Answers the next question as a master with `size` entries. Returns what the question
    reported. */
static const char *answer (fixture_t *self, uint64_t from, uint64_t size, uint64_t changed,
                           uint64_t restored)
{
    static char alarm[501];
    for (int i = 0; i < 5 && !harness_count (self->harness, &audit_proof_get_record); i++)
        harness_advance (self->harness, 1000);
    const audit_proof_get_t *get = harness_expect (self->harness, audit_proof_get);
    assert_non_null (get);
    assert_int_equal (get->known, from);
    snprintf (alarm, sizeof (alarm), "%s", get->alarm);
    /*  The entries are few, so the proof has one hash for each. */
    merkle_t tree = make_tree (size, changed);
    merkle_node_t nodes[MERKLE_COVER_MAX];
    record_key_t hashes[MERKLE_COVER_MAX];
    size_t count = merkle_cover (from, size, nodes);
    for (size_t i = 0; i < count; i++) {
        merkle_t part = {.size = 0};
        for (uint64_t j = 0; j < UINT64_C (1) << nodes[i].level; j++) {
            uint64_t data = (nodes[i].number << nodes[i].level) + j;
            data += data >= changed ? 1000 : 0;
            record_key_t leaf = merkle_leaf (&data, sizeof (data));
            merkle_add (&part, 0, &leaf, NULL, NULL);
        }
        hashes[i] = part.peaks[0];
    }
    audit_proof_t proof = {.known = from,
                           .size = size,
                           .root = merkle_root (&tree),
                           .hashes = {hashes[0].bytes, count * 32},
                           .restored = restored};
    harness_reply (self->harness, harness_message (self->harness), &audit_proof_record, &proof);
    return alarm;
}

static audit_memory_t memory_of (fixture_t *self)
{
    address_t master = address_remote (&KEY (1), "gateway", 0);
    uint64_t asked =
        harness_ask (self->harness, &master, &audit_memory_get_record, &(audit_memory_get_t){true});
    const audit_memory_t *memory = harness_expect_reply (self->harness, asked, audit_memory);
    assert_non_null (memory);
    return *memory;
}

static void test_growth_and_restart (void **state)
{
    fixture_t *self = *state;
    answer (self, 0, 5, 99, 0);
    answer (self, 5, 11, 99, 0);
    assert_int_equal (memory_of (self).size, 11);
    harness_destroy (&self->harness);
    start (self);
    merkle_t tree = make_tree (11, 99);
    record_key_t root = merkle_root (&tree);
    assert_int_equal (memory_of (self).size, 11);
    assert_memory_equal (memory_of (self).root.bytes, root.bytes, 32);
    answer (self, 11, 11, 99, 0);
    assert_string_equal (memory_of (self).fault, "");
}

static void test_changed_entry (void **state)
{
    fixture_t *self = *state;
    answer (self, 0, 5, 99, 0);
    /*  m2 lags, which is no fault. */
    harness_advance (self->harness, 5000);
    const audit_proof_get_t *get = harness_expect (self->harness, audit_proof_get);
    assert_int_equal (get->known, 5);
    merkle_t older = make_tree (3, 99);
    audit_proof_t lagging = {.known = 3, .size = 3, .root = merkle_root (&older)};
    harness_reply (self->harness, harness_message (self->harness), &audit_proof_record, &lagging);
    assert_string_equal (memory_of (self).fault, "");

    /*  m1 has changed an entry. The worker tells both masters, and keeps what it knows. */
    assert_string_equal (answer (self, 5, 7, 2, 0), "");
    assert_non_null (strstr (memory_of (self).fault, "the audit of master m1 does not continue"));
    assert_non_null (strstr (answer (self, 5, 6, 99, 0), "master m1"));
    assert_non_null (strstr (answer (self, 6, 7, 2, 0), "master m1"));
    assert_string_equal (answer (self, 6, 6, 99, 0), "");
    assert_int_equal (memory_of (self).size, 6);
    assert_non_null (strstr (memory_of (self).fault, "m1"));
    /*  m1 was repaired. */
    answer (self, 6, 7, 99, 0);
    assert_string_equal (memory_of (self).fault, "");
    assert_int_equal (memory_of (self).size, 7);
}

static void test_restored (void **state)
{
    fixture_t *self = *state;
    answer (self, 0, 9, 99, 0);
    answer (self, 9, 4, 3, 1000);
    assert_non_null (strstr (answer (self, 0, 4, 3, 1000), "knew 9 entries"));
    assert_int_equal (memory_of (self).size, 4);
    assert_string_equal (memory_of (self).fault, "");
}

/*  A damaged file, and a folder that does not exist: the worker continues from memory. */
static void test_files (void **state)
{
    fixture_t *self = *state;
    answer (self, 0, 5, 99, 0);
    harness_destroy (&self->harness);
    FILE *file = fopen (self->path, "w");
    fputs ("size: 7\nhashes: AAAA\n", file);
    fclose (file);
    start (self);
    assert_int_equal (memory_of (self).size, 0);
    harness_destroy (&self->harness);
    unlink (self->path);
    snprintf (self->path, sizeof (self->path), "/nonexistent/audit");
    start (self);
    answer (self, 0, 5, 99, 0);
    answer (self, 5, 6, 99, 0);
    assert_int_equal (memory_of (self).size, 6);
}

static void test_new_masters_during_a_question (void **state)
{
    fixture_t *self = *state;
    master_t others[] = {{.key = {{3}}, .name = "m3"}};
    assert_int_equal (harness_count (self->harness, &audit_proof_get_record), 1);
    harness_deliver (self->harness, NULL, &master_list_record,
                     &(master_list_t){.masters = {others, 1}});
    answer (self, 0, 5, 99, 0); /* of a former master */
    assert_int_equal (memory_of (self).size, 0);
    answer (self, 0, 6, 99, 0);
    assert_int_equal (memory_of (self).size, 6);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_growth_and_restart, setup, teardown),
        cmocka_unit_test_setup_teardown (test_changed_entry, setup, teardown),
        cmocka_unit_test_setup_teardown (test_restored, setup, teardown),
        cmocka_unit_test_setup_teardown (test_files, setup, teardown),
        cmocka_unit_test_setup_teardown (test_new_masters_during_a_question, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
