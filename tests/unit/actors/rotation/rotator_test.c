/*  rotator_test - which rotations the ledger refuses, and which ones the leader begins or holds back

    tests/simulation/rotation_test.c has the steps under faults.
*/
#include "actors/rotation/rotator.h"
#include "actors/protocol/messages/rotation.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define DAY_MS INT64_C (86400000)
enum { TOKEN = 100, PLUGIN = 102, NEW = 200 };

static ledger_fixture_t ledger;
static rotator_args_t args;
static harness_t *harness;

static worker_t describe (unsigned n, worker_state_t state)
{
    return (worker_t){.key = key_of (n),
                      .name = arena_printf (&ledger.arena, "w%u", n),
                      .site = n == 3 ? "home" : "hq",
                      .state = (int)state,
                      .resources = {.cpu = 4},
                      .session = 1,
                      .joined_ms = context_wall_ms (harness_context (harness)) - (10 - n) * DAY_MS};
}

static void hear (unsigned n, worker_state_t state)
{
    assert_int_equal (
        COMMAND (&ledger, set_worker, .worker = describe (n, state), .heard = true), 0);
}

/*  Workers 1 to 3 have keys of 9, 8 and 7 days. */
static int set_up (void **state)
{
    (void)state;
    ledger_fixture_init (&ledger);
    args = (rotator_args_t){.tables = ledger.tables};
    harness = harness_new (&rotator_behaviour, &args, NULL, NULL);
    harness_set_role (harness, ROLE_WORKER);
    harness_deliver (harness, NULL, &leadership_record, &(leadership_t){.leading = true});
    assert_int_equal (
        COMMAND (&ledger, add_join_token, .token = {.key = key_of (TOKEN), .uses = 9}), 0);
    for (unsigned n = 1; n <= 3; n++)
        assert_int_equal (COMMAND (&ledger, add_worker, .token = key_of (TOKEN),
                                   .worker = describe (n, WORKER_ACTIVE)),
                          0);
    return 0;
}

static int tear_down (void **state)
{
    (void)state;
    harness_destroy (&harness);
    ledger_fixture_check (&ledger, ledger_check);
    ledger_fixture_clear (&ledger);
    return 0;
}

/*  Runs a job on workers 1 and 2. */
static void place_job (void)
{
    const char *words[] = {"true"};
    submit_job_t command = {.owner = "ada"};
    record_init (&job_spec_record, &command.spec);
    command.spec.name = "train";
    command.spec.command = (record_strings_t){words, 1};
    command.spec.gang.min = 2;
    assert_int_equal (ledger_fixture_apply (&ledger, &submit_job_record, &command), 0);
    place_t places[] = {{0, key_of (1)}, {1, key_of (2)}};
    assert_int_equal (COMMAND (&ledger, place_job, .job_id = "train-1", .tasks = {places, 2}), 0);
}

/*  Lets a second pass, and applies what the leader proposes. */
static void tick (void)
{
    harness_clear (harness);
    ledger_fixture_mark (&ledger);
    harness_advance (harness, 1000);
    while (harness_count (harness, &propose_record)) {
        const record_bytes_t *command = &harness_find (harness, propose)->command;
        assert_int_equal (ledger_fixture_apply_bytes (&ledger, command->data, command->size), 0);
        harness_reply (harness, harness_message (harness), &proposed_record,
                       &(proposed_t){ledger.index, ""});
    }
}

static bool is_pending (unsigned n)
{
    worker_t worker = ledger_fixture_worker (&ledger, n);
    return rotation_is_pending (&worker);
}

static void ask (unsigned n)
{
    assert_int_equal (COMMAND (&ledger, ask_rotation, .worker = key_of (n)), 0);
}

static nexus_code_t offer (unsigned n, unsigned next, bool vouched)
{
    worker_t worker = ledger_fixture_worker (&ledger, n);
    return COMMAND (&ledger, offer_key, .worker = worker.key,
                    .credential = *rotation_credential (&worker),
                    .replaces = worker.next_credential, .next = key_of (next), .vouched = vouched);
}

static void rotate (unsigned n, unsigned next)
{
    ask (n);
    assert_int_equal (offer (n, next, false), 0);
    assert_int_equal (COMMAND (&ledger, retire_key, .worker = key_of (n), .next = key_of (next)),
                      0);
}

/*  ---- the ledger ---------------------------------------------------------------------- */

static void a_worker_cannot_take_the_key_of_another_node (void **state)
{
    static const unsigned taken[] = {1, 2, 3, TOKEN, PLUGIN, NEW, NEW + 1, NEW + 2};
    (void)state;
    assert_int_equal (
        COMMAND (&ledger, add_plugin, .plugin = {.key = key_of (PLUGIN), .name = "p"}), 0);
    rotate (2, NEW);
    ask (2);
    assert_int_equal (offer (2, NEW + 1, false), 0);
    rotate (3, NEW + 2);
    assert_int_equal (COMMAND (&ledger, remove_worker, .key = key_of (3)), 0);
    assert_int_equal (offer (1, NEW + 3, false), NEXUS_CONFLICT); /* nobody has asked */
    ask (1);
    for (size_t i = 0; i < sizeof (taken) / sizeof (taken[0]); i++)
        assert_int_equal (offer (1, taken[i], false), NEXUS_EXISTS);
    assert_int_equal (offer (1, NEW + 3, false), 0);
}

static void a_new_node_cannot_take_the_key_of_a_worker (void **state)
{
    worker_t joiner = describe (4, WORKER_LOST);
    (void)state;
    rotate (1, NEW);
    joiner.key = key_of (NEW);
    assert_int_equal (COMMAND (&ledger, add_worker, .worker = joiner, .token = key_of (TOKEN)),
                      NEXUS_DENIED);
    assert_int_equal (COMMAND (&ledger, add_join_token, .token = {.key = joiner.key, .uses = 1}),
                      NEXUS_DENIED);
    assert_int_equal (COMMAND (&ledger, add_plugin, .plugin = {.key = joiner.key, .name = "p"}),
                      NEXUS_DENIED);
    assert_int_equal (COMMAND (&ledger, set_master, .master = {.key = joiner.key, .name = "m1"}),
                      NEXUS_DENIED);
}

static void only_an_admin_brings_the_first_key_back_and_it_does_not_stay (void **state)
{
    (void)state;
    rotate (1, NEW);
    assert_int_equal (offer (1, 2, true), NEXUS_EXISTS);
    assert_int_equal (offer (1, 1, true), 0);
    assert_int_equal (COMMAND (&ledger, retire_key, .worker = key_of (1), .next = key_of (1)), 0);
    assert_true (is_pending (1));
}

static void a_request_for_all_keeps_to_its_sites (void **state)
{
    const char *sites[] = {"home"};
    (void)state;
    assert_int_equal (COMMAND (&ledger, ask_rotation, .sites = {sites, 1}), 0);
    assert_true (!is_pending (1) && !is_pending (2) && is_pending (3));
}

/*  ---- the leader ---------------------------------------------------------------------- */

static void old_keys_are_replaced_one_at_a_time (void **state)
{
    (void)state;
    args.lifetime_ms = 8 * DAY_MS;
    tick ();
    assert_true (is_pending (1) && !is_pending (2));
    tick ();
    tick ();
    assert_true (is_pending (2) && !is_pending (3));
}

static void an_old_key_waits_while_a_worker_of_its_job_is_silent (void **state)
{
    (void)state;
    args.lifetime_ms = DAY_MS;
    place_job ();
    hear (2, WORKER_UNREACHABLE);
    tick ();
    tick ();
    assert_true (!is_pending (1) && !is_pending (2) && is_pending (3));
    hear (2, WORKER_ACTIVE);
    tick ();
    assert_true (is_pending (1));
}

static void keys_are_due_in_the_last_tenth_of_their_lifetime (void **state)
{
    worker_t early = {.key = {{255}}, .joined_ms = DAY_MS}, late = early;
    (void)state;
    late.credential = key_of (1);
    late.rotated_ms = 100 * DAY_MS;
    assert_false (rotation_is_due (&early, 30 * DAY_MS, 28 * DAY_MS));
    assert_true (rotation_is_due (&early, 30 * DAY_MS, 29 * DAY_MS));
    assert_false (rotation_is_due (&late, 30 * DAY_MS, 129 * DAY_MS));
    assert_true (rotation_is_due (&late, 30 * DAY_MS, 130 * DAY_MS));
    assert_true (rotation_is_due (&late, 30 * DAY_MS, DAY_MS)); /* dated by a wrong clock */
    assert_false (rotation_is_due (&late, 0, 1000 * DAY_MS));
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST (a_worker_cannot_take_the_key_of_another_node),
        TEST (a_new_node_cannot_take_the_key_of_a_worker),
        TEST (only_an_admin_brings_the_first_key_back_and_it_does_not_stay),
        TEST (a_request_for_all_keeps_to_its_sites),
        TEST (old_keys_are_replaced_one_at_a_time),
        TEST (an_old_key_waits_while_a_worker_of_its_job_is_silent),
        cmocka_unit_test (keys_are_due_in_the_last_tenth_of_their_lifetime)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
