/*  api_test - calls operations with records, like a program that embeds a master */
#include "actors/gateway/api/calls.h"
#include "actors/gateway/api/gateway.h"
#include "actors/gateway/api/operations.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/tables/ledger.h"
#include "runtime/simulator/harness.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define KEY(n) ((record_key_t){{n}})

typedef struct {
    tables_t *tables;
    harness_t *harness;
    gateway_args_t args;
    arena_t arena;
    const api_answer_t *answer; /* the last answer */
} fixture_t;

static const master_t masters[] = {{{{1}}, "m1", "tcp://127.0.0.1:1", "https://127.0.0.1:11"}};

static int setup (void **state)
{
    fixture_t *fixture = calloc (1, sizeof (*fixture));
    fixture->tables = tables_open_memory (ledger_table_names, LEDGER_TABLES);
    fixture->args = (gateway_args_t){fixture->tables, "m1", masters, 1};
    fixture->harness = harness_new (&gateway_behaviour, &fixture->args, &masters[0].key, NULL);
    arena_init (&fixture->arena, 0, NULL, 0);
    harness_clear (fixture->harness);
    *state = fixture;
    return 0;
}

static int teardown (void **state)
{
    fixture_t *fixture = *state;
    harness_destroy (&fixture->harness);
    tables_close (&fixture->tables);
    arena_reset (&fixture->arena);
    free (fixture);
    return 0;
}

static uint64_t call (fixture_t *fixture, const char *name, api_role_t role, const void *input)
{
    buffer_t bytes = {0};
    const operation_t *operation = operations_find (name);
    if (operation && operation->input)
        record_encode (operation->input, input, &bytes);
    api_call_t request = {
        .operation = name, .input = {bytes.data, bytes.size}, .user = "program", .role = (int)role};
    uint64_t correlation = harness_ask (fixture->harness, NULL, &api_call_record, &request);
    buffer_free (&bytes);
    return correlation;
}

/*  Returns the code of the answer, and decodes the output if there is one. */
static nexus_code_t answer (fixture_t *fixture, uint64_t correlation, const char *name,
                            void *output)
{
    fixture->answer = harness_expect_reply (fixture->harness, correlation, api_answer);
    assert_non_null (fixture->answer);
    if (fixture->answer->code == NEXUS_OK && output)
        assert_int_equal (record_decode (operations_find (name)->output,
                                         fixture->answer->output.data, fixture->answer->output.size,
                                         &fixture->arena, output, NULL),
                          0);
    return (nexus_code_t)fixture->answer->code;
}

static void test_a_submitted_job_is_returned (void **state)
{
    fixture_t *fixture = *state;
    static const char *command[] = {"true"};
    job_spec_t spec;
    job_t job;
    record_init (&job_spec_record, &spec);
    spec.name = "mnist";
    spec.command = (record_strings_t){command, 1};
    uint64_t asked = call (fixture, "submitJob", API_ADMIN, &spec);
    assert_non_null (harness_expect (fixture->harness, propose));
    harness_reply (fixture->harness, harness_message (fixture->harness), &proposed_record,
                   &(proposed_t){.index = 7, .value = "mnist-1"});
    const ledger_wait_t *wait = harness_expect (fixture->harness, ledger_wait);
    assert_non_null (wait);
    assert_int_equal (wait->index, 7);
    harness_reply (fixture->harness, harness_message (fixture->harness), &done_record,
                   &(done_t){7});
    assert_int_equal (answer (fixture, asked, "submitJob", &job), NEXUS_OK);
    assert_string_equal (job.id, "mnist-1");
    assert_string_equal (job.spec.name, "mnist");
}

static void test_wrong_calls_are_rejected_before_anything_is_asked (void **state)
{
    fixture_t *fixture = *state;
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    uint64_t asked = call (fixture, "submitJob", API_VIEWER, &spec);
    assert_int_equal (answer (fixture, asked, "submitJob", NULL), NEXUS_DENIED);
    asked = call (fixture, "flyAway", API_ADMIN, NULL);
    assert_int_equal (answer (fixture, asked, "", NULL), NEXUS_NOT_FOUND);
    asked = call (fixture, "submitJob", API_ADMIN, &spec); /* no name, no command */
    assert_int_equal (answer (fixture, asked, "submitJob", NULL), NEXUS_INVALID);
    assert_true (harness_quiet (fixture->harness));
}

static void test_a_read_waits_for_a_read_barrier (void **state)
{
    fixture_t *fixture = *state;
    job_list_query_t query;
    job_list_t list;
    record_init (&job_list_query_record, &query);
    uint64_t asked = call (fixture, "listJobs", API_VIEWER, &query);
    assert_non_null (harness_expect (fixture->harness, read_barrier));
    harness_reply (fixture->harness, harness_message (fixture->harness), &done_record,
                   &(done_t){0});
    assert_int_equal (answer (fixture, asked, "listJobs", &list), NEXUS_OK);
    assert_int_equal (list.jobs.count, 0);
}

/*  Many calls of a viewer run in several turns, so an admin's call runs before most of them. */
static void test_an_admin_does_not_wait_for_viewers (void **state)
{
    fixture_t *fixture = *state;
    harness_t *harness = fixture->harness;
    job_list_query_t query;
    record_init (&job_list_query_record, &query);
    harness_hold (harness);
    for (int i = 0; i < 3 * CALLS_PER_TURN; i++)
        call (fixture, "listJobs", API_VIEWER, &query);
    uint64_t asked = call (fixture, "listJobs", API_ADMIN, &query);
    harness_turn (harness);
    assert_non_null (harness_expect (harness, read_barrier));
    harness_reply (harness, harness_message (harness), &done_record, &(done_t){0});
    size_t earlier = 0;
    while (harness_expect (harness, api_answer) && harness_message (harness)->correlation != asked)
        earlier++;
    assert_int_equal (earlier, CALLS_PER_TURN);
}

enum { VIEWERS = CALLS_WAITING_MAX / 4 * 3 };

/*  A client cannot block the master with calls that wait. A viewer cannot lock admins out. */
static void test_too_many_waiting_calls_are_rejected (void **state)
{
    fixture_t *fixture = *state;
    kv_name_t name = {"k"};
    for (int i = 0; i < VIEWERS; i++)
        call (fixture, "getEntry", API_VIEWER, &name);
    assert_int_equal (harness_count (fixture->harness, &kv_get_record), VIEWERS);
    uint64_t asked = call (fixture, "getEntry", API_VIEWER, &name);
    assert_int_equal (answer (fixture, asked, "getEntry", NULL), NEXUS_UNAVAILABLE);
    asked = call (fixture, "getWorker", API_VIEWER, &(worker_name_t){"w"});
    assert_int_equal (answer (fixture, asked, "getWorker", NULL), NEXUS_UNAVAILABLE);
    asked = call (fixture, "livez", API_NO_ROLE, NULL);
    assert_int_equal (answer (fixture, asked, "livez", NULL), NEXUS_OK);
    for (int i = VIEWERS; i < CALLS_WAITING_MAX; i++)
        call (fixture, "getEntry", API_ADMIN, &name);
    assert_int_equal (harness_count (fixture->harness, &kv_get_record), CALLS_WAITING_MAX);
    asked = call (fixture, "getEntry", API_ADMIN, &name);
    assert_int_equal (answer (fixture, asked, "getEntry", NULL), NEXUS_UNAVAILABLE);
    assert_int_equal (harness_count (fixture->harness, &kv_get_record), CALLS_WAITING_MAX);
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (a_submitted_job_is_returned),
        TEST (wrong_calls_are_rejected_before_anything_is_asked),
        TEST (a_read_waits_for_a_read_barrier),
        TEST (an_admin_does_not_wait_for_viewers),
        TEST (too_many_waiting_calls_are_rejected),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
