/*  recorder_test - refusals reach the audit, and a flood of them does not fill it */
#include "actors/gateway/api/gateway.h"
#include "actors/protocol/tables/ledger.h"
#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

static const master_t masters[] = {{.key = {{1}}, .name = "m1"}};

typedef struct {
    gateway_args_t args;
    harness_t *harness;
    arena_t arena;
} fixture_t;

static int setup (void **state)
{
    fixture_t *self = calloc (1, sizeof (*self));
    record_key_t node = masters[0].key;
    self->args =
        (gateway_args_t){tables_open_memory (ledger_table_names, LEDGER_TABLES), "m1", masters, 1};
    self->harness = harness_new (&gateway_behaviour, &self->args, &node, NULL);
    assert_non_null (self->harness);
    *state = self;
    return 0;
}

static int teardown (void **state)
{
    fixture_t *self = *state;
    harness_destroy (&self->harness);
    tables_close (&self->args.tables);
    arena_reset (&self->arena);
    free (self);
    return 0;
}

static void refuse (fixture_t *self, unsigned address, const char *user, const char *result)
{
    char text[40];
    snprintf (text, sizeof (text), "10.0.%u.%u", address / 256, address % 256);
    audit_entry_t entry = {.user = user,
                           .address = text,
                           .operation = "listJobs",
                           .result = result,
                           .text = "no",
                           .count = 1};
    harness_deliver (self->harness, NULL, &audit_entry_record, &entry);
}

/*  Returns the batch that is proposed now; count 0: none. */
static add_audit_t next_batch (fixture_t *self, nexus_code_t answer)
{
    add_audit_t command = {0};
    const propose_t *propose = harness_find (self->harness, propose);
    if (!propose)
        return command;
    assert_int_equal (command_kind (propose->command.data, propose->command.size),
                      add_audit_record.id);
    assert_true (propose->client && propose->client >> 63 == 0);
    assert_int_equal (record_decode (&add_audit_record, propose->command.data + 2,
                                     propose->command.size - 2, &self->arena, &command, NULL),
                      0);
    if (answer)
        harness_reply (self->harness, harness_message (self->harness), &failure_record,
                       &(failure_t){.code = (uint64_t)answer, .text = "no leader"});
    else
        harness_reply (self->harness, harness_message (self->harness), &proposed_record,
                       &(proposed_t){.index = 1});
    return command;
}

static void test_equal_ones_are_counted (void **state)
{
    fixture_t *self = *state;
    for (int i = 0; i < 312; i++)
        refuse (self, 7, "", "denied");
    refuse (self, 7, "bob", "denied");
    harness_advance (self->harness, 1000);
    /*  There is no leader yet: the same batch comes again. */
    assert_int_equal (next_batch (self, NEXUS_UNAVAILABLE).entries.count, 2);
    harness_advance (self->harness, 1000);
    add_audit_t batch = next_batch (self, NEXUS_OK);
    assert_int_equal (batch.entries.count, 2);
    assert_int_equal (batch.entries.items[0].count, 312);
    assert_string_equal (batch.entries.items[0].address, "10.0.0.7");
    assert_string_equal (batch.entries.items[1].user, "bob");
    harness_advance (self->harness, 20000);
    assert_int_equal (next_batch (self, NEXUS_OK).entries.count, 0);
}

/*  An attacker with many addresses tries for a day. */
static void test_flood (void **state)
{
    fixture_t *self = *state;
    uint64_t entries = 0, counted = 0, sent = 0;
    for (int second = 0; second < 86400; second++) {
        for (unsigned i = 0; i < 20; i++, sent++)
            refuse (self, (unsigned)sent % 65536, "", "denied");
        harness_advance (self->harness, 1000);
        add_audit_t batch = next_batch (self, NEXUS_OK);
        entries += batch.entries.count;
        for (size_t i = 0; i < batch.entries.count; i++)
            counted += batch.entries.items[i].count;
        assert_true (batch.entries.count <= 17);
        arena_reset (&self->arena);
        harness_clear (self->harness);
    }
    assert_true (entries > 1000 && entries < 3000);
    assert_true (counted > sent - 20 * 600 - 20);
    /*  An admin's backup is still recorded within a minute. */
    refuse (self, 1, "admin", "done");
    uint64_t found = 0;
    for (int second = 0; second < 61; second++) {
        harness_advance (self->harness, 1000);
        add_audit_t batch = next_batch (self, NEXUS_OK);
        for (size_t i = 0; i < batch.entries.count; i++)
            found += strcmp (batch.entries.items[i].result, "done") == 0;
    }
    assert_int_equal (found, 1);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_equal_ones_are_counted, setup, teardown),
        cmocka_unit_test_setup_teardown (test_flood, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
