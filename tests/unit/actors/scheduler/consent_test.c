/*  consent_test - owners' choices, trusted workers and images, with the real queue and ledger */
#include "actors/protocol/messages/departure.h"
#include "actors/protocol/rules/job_image.h"
#include "actors/scheduler/assignment.h"
#include "actors/scheduler/demand.h"
#include "actors/scheduler/growth.h"
#include "tests/unit/actors/scheduler/planning.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define ONLY(name)   ((record_strings_t){(const char *[]){name}, 1})
#define DIGEST(last) "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcde" last
#define ENACT(...)   assert_int_equal (COMMAND (&fixture, __VA_ARGS__), NEXUS_OK)

enum { NOW_MS = 1000, TOKEN = 999 };

static const protection_t open_to_all, one_user = {.one_user = true}, paused = {.paused = true};
static ledger_fixture_t fixture;
static cluster_state_t cluster;
static reservation_t reservation;
static job_spec_t spec; /* of the next job */

static int setup (void **state)
{
    static const char *command[] = {"train"};
    (void)state;
    ledger_fixture_init (&fixture);
    record_init (&job_spec_record, &spec);
    spec.name = "j";
    spec.command = (record_strings_t){command, 1};
    ENACT (set_cluster_version, CLUSTER_VERSION);
    ENACT (add_join_token, .token = {.key = key_of (TOKEN), .uses = 100});
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    cluster_state_clear (&cluster);
    reservation_clear (&reservation);
    ledger_fixture_clear (&fixture);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

/*  Each worker has two cores. */
static void hear (unsigned n, worker_state_t state, protection_t protection)
{
    ENACT (set_worker, .heard = true,
           .worker = {.key = key_of (n),
                      .name = "w",
                      .state = (int)state,
                      .session = 1,
                      .lane = "tcp://192.0.2.1:7500",
                      .resources.cpu = 2,
                      .features = (protection.no_images ? 1U : 2U) * WORKER_FEATURE_IMAGES - 1,
                      .protection = protection});
    ledger_fixture_expect_sound (&fixture);
}

/*  It replaces worker n - 1 if that has the name. */
static void join (unsigned n, const char *name, protection_t protection)
{
    ENACT (add_worker, .worker = {.key = key_of (n), .name = name, .ephemeral = true},
           .token = key_of (TOKEN), .replaces = key_of (n - 1));
    hear (n, WORKER_ACTIVE, protection);
}

static const char *submit (const char *owner)
{
    ENACT (submit_job, .spec = spec, .owner = owner, .clock_ms = NOW_MS);
    return arena_strdup (&fixture.arena, fixture.value);
}

static void plan (void)
{
    static queue_decisions_t decisions;
    do {
        planning_read (&fixture, &cluster);
        queue_plan (&cluster, &reservation, NOW_MS, SIZE_MAX, &fixture.arena, &decisions);
        (void)growth_plan (&cluster, NOW_MS, &fixture.arena, &decisions);
        for (size_t i = 0; i < decisions.count; i++)
            planning_apply (&fixture, &decisions.items[i], NOW_MS);
    } while (decisions.count);
    ledger_fixture_expect_sound (&fixture);
}

/*  Plans, and returns how many ranks and aggregators of the job the worker has. */
static size_t count_on (unsigned n, const char *id)
{
    const record_key_t key = key_of (n);
    size_t count = 0;
    plan ();
    const cluster_job_t *job = planning_find (&fixture, &cluster, id);
    for (size_t i = 0; i < job->task_count; i++)
        count += task_is_placed (&job->tasks[i]) && same_key (&job->tasks[i].worker, &key);
    for (size_t i = 0; i < job->shard_count; i++)
        count += same_key (&job->shards[i].worker, &key);
    return count;
}

static void expect_message (const char *id, const char *text)
{
    plan ();
    const char *message = planning_show (&fixture, &cluster, &reservation, NOW_MS, id).message;
    if (!strstr (message, text))
        fail_msg ("%s: expected \"%s\" in \"%s\"", id, text, message);
}

static void report (const char *id, task_state_t state)
{
    const task_t task = ledger_fixture_task (&fixture, id, state.rank);
    state.job_id = id;
    state.attempt = task.attempt;
    ENACT (update_tasks, .worker = task.worker, .tasks = {&state, 1});
}

static void report_ready (const char *id, uint64_t index)
{
    const shard_t shard = ledger_fixture_shard (&fixture, id, index);
    shard_state_t state = {
        .job_id = id, .index = index, .generation = shard.generation, .ready = true};
    ENACT (update_tasks, .worker = shard.worker, .shards = {&state, 1});
}

static void expect_refused_plan (const char *id, unsigned n)
{
    place_t place = {.worker = key_of (n)};
    assert_int_equal (COMMAND (&fixture, place_job, .job_id = id, .tasks = {&place, 1}),
                      NEXUS_CONFLICT);
}

static scaling_t list_demand (void)
{
    scaling_t scaling;
    planning_read (&fixture, &cluster);
    assert_int_equal (demand_list (&cluster, NOW_MS + DEMAND_AFTER_MS, 0, &fixture.arena, &scaling),
                      0);
    return scaling;
}

/*  ---- users ----------------------------------------------------------------------------- */

static void test_a_refused_user_delays_no_other (void **state)
{
    (void)state;
    join (1, "a", (protection_t){.users = ONLY ("bob")});
    const char *refused = submit ("ann");
    assert_int_equal (count_on (1, submit ("bob")), 1);
    expect_message (refused, "worker a accepts no jobs of user ann");
    expect_refused_plan (refused, 1);
    assert_string_equal (list_demand ().demand.items[0].user, "ann");
    hear (1, WORKER_ACTIVE, open_to_all);
    assert_int_equal (count_on (1, refused), 1);
}

static void test_aggregators_and_growth_follow_the_rules (void **state)
{
    (void)state;
    join (1, "taken", one_user);
    assert_int_equal (count_on (1, submit ("bob")), 1);
    join (2, "private", (protection_t){.users = ONLY ("bob")});
    join (3, "unnamed", open_to_all);
    join (4, "good", open_to_all);
    spec.constraints.workers = (record_strings_t){(const char *[]){"taken", "private", "good"}, 3};
    spec.gang.elastic = true;
    spec.gang.max = 8;
    spec.aggregation.shards = 1;
    const char *job = submit ("ann");
    assert_int_equal (count_on (4, job), 3);
    assert_int_equal (count_on (1, job) + count_on (2, job) + count_on (3, job), 0);
}

static void test_users_take_turns (void **state)
{
    (void)state;
    join (1, "a", one_user);
    spec.resources.cpu = 0.25;
    const char *first = submit ("ann"), *second = submit ("bob");
    expect_message (second, "worker a serves one user at a time");
    expect_refused_plan (second, 1);
    const char *third = submit ("ann");
    expect_message (third, "other jobs are ahead");
    report (first, (task_state_t){.phase = TASK_RUNNING});
    ENACT (end_job, .job_id = first, .ending = JOB_CANCELLED, .reason = "Stopped");
    assert_int_equal (count_on (1, second), 0);
    report (first, (task_state_t){.phase = TASK_STOPPED});
    assert_int_equal (count_on (1, second), 1);
    assert_int_equal (count_on (1, third), 0);
}

static void test_another_user_preempts_all_or_nothing (void **state)
{
    (void)state;
    join (1, "a", one_user);
    spec.resources.cpu = 0.25;
    const char *fixed = submit ("ann");
    spec.preemptible = true;
    spec.priority = -1;
    const char *victims[] = {submit ("ann"), submit ("ann")};
    plan ();
    spec.priority = 0;
    const char *urgent = submit ("bob");
    expect_message (urgent, "one user at a time");
    report (fixed, (task_state_t){.phase = TASK_SUCCEEDED});
    for (size_t i = 0; i < 2; i++) {
        expect_message (urgent, i ? "when 1 rank" : "when 2 ranks");
        report (victims[i], (task_state_t){.phase = TASK_STOPPED});
    }
    assert_int_equal (count_on (1, urgent), 1);
}

static void test_a_job_whose_aggregator_holds_the_worker_goes_first (void **state)
{
    (void)state;
    join (1, "a", one_user);
    spec.aggregation.shards = 1;
    const char *holder = submit ("ann");
    plan ();
    report_ready (holder, 0);
    spec.priority = 1;
    expect_message (submit ("bob"), "reserved");
    report (holder, (task_state_t){.phase = TASK_STOPPED});
    assert_int_equal (count_on (1, holder), 2);
}

/*  ---- trust ----------------------------------------------------------------------------- */

static void test_a_name_does_not_pass_on_trust (void **state)
{
    (void)state;
    join (1, "a", open_to_all);
    join (9, "other", open_to_all);
    hear (1, WORKER_LOST, open_to_all);
    spec.constraints.workers = ONLY ("a");
    const char *job = submit ("ann");
    expect_message (job, "(worker a); no worker that may run it is active");
    assert_int_equal (list_demand ().demand.count, 0);
    join (2, "a", open_to_all);
    expect_message (job, "has taken the name");
    expect_refused_plan (job, 2);
    ENACT (advance_departures, .departures = {&(departure_t){key_of (2), DEPARTURE_RELEASE}, 1});
    join (3, "a", open_to_all);
    expect_message (submit ("ann"), "has taken the name");
    ENACT (remove_worker, .key = key_of (3), .name = "a");
    join (4, "a", open_to_all);
    expect_message (job, "has joined after the submission");
    assert_int_equal (count_on (4, submit ("ann")), 1);
}

/*  ---- pauses ---------------------------------------------------------------------------- */

static void set_state (unsigned n, worker_state_t state)
{
    ENACT (set_worker, .worker = {.key = key_of (n), .name = "w", .state = (int)state});
}

static void test_a_pause_and_a_drain_end_separately (void **state)
{
    (void)state;
    join (1, "a", open_to_all);
    const char *job = submit ("ann");
    plan ();
    hear (1, WORKER_ACTIVE, paused);
    set_state (1, WORKER_ACTIVE);
    expect_message (job, "worker a is paused by its owner");
    set_state (1, WORKER_DRAINING);
    hear (1, WORKER_ACTIVE, open_to_all);
    assert_int_equal (count_on (1, job), 0);
    set_state (1, WORKER_ACTIVE);
    assert_int_equal (count_on (1, job), 1);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).failures, 0);
}

static void test_a_worker_that_returns_paused_hands_over_its_aggregator (void **state)
{
    (void)state;
    join (1, "a", open_to_all);
    spec.aggregation.shards = 1;
    const char *job = submit ("ann");
    plan ();
    report_ready (job, 0);
    report (job, (task_state_t){.phase = TASK_RUNNING});
    hear (1, WORKER_LOST, open_to_all);
    join (2, "b", open_to_all);
    hear (1, WORKER_ACTIVE, paused);
    assert_int_equal (count_on (1, job), 1);
    report_ready (job, 1);
    assert_int_equal (count_on (1, job), 0);
    assert_int_equal (count_on (2, job), 2);
}

/*  ---- images ---------------------------------------------------------------------------- */

static void test_names_of_images (void **state)
{
    static const char *const cases[][2] = {{"debian", NULL},
                                           {"debian:11.2", NULL},
                                           {"docker://a/b__c--d.e:V_1.0-x", NULL},
                                           {"Host.example:5000/a/b:1@" DIGEST ("0"), NULL},
                                           {"[::1]:5000/a@" DIGEST ("0"), NULL},
                                           {"https://host.example/a", "URL"},
                                           {"me:word@host.example/a", "REGISTRY_LOGIN"},
                                           {"host:99999/a", "PORT"},
                                           {"../a", "HOST"},
                                           {"docker://", "lowercase"},
                                           {"Debian", "lowercase"},
                                           {"-a", "lowercase"},
                                           {"a/../b", "lowercase"},
                                           {"a b", "lowercase"},
                                           {"a:", "tag"},
                                           {"a:1:2", "tag"},
                                           {"a@" DIGEST (""), "64"}};
    (void)state;
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        record_faults_t faults = {.count = 0};
        spec.image = cases[i][0];
        job_image_check (&spec, &fixture.arena, &faults);
        const char *message = faults.count ? faults.items[0].message : "";
        if (cases[i][1] ? !strstr (message, cases[i][1]) : faults.count > 0)
            fail_msg ("%s: %s", spec.image, message);
    }
}

static void test_the_first_digest_stays (void **state)
{
    static const char *const digests[] = {DIGEST ("X"), DIGEST ("1"), DIGEST ("2")};
    (void)state;
    join (1, "a", (protection_t){.no_images = "install it"});
    spec.image = "debian";
    const char *job = submit ("ann");
    expect_message (job, "no worker can run it; worker a cannot run images: install it");
    assert_true (list_demand ().demand.items[0].images);
    for (size_t i = 0; i < 3; i++) {
        assignment_t sent;
        int64_t next_ms = INT64_MAX;
        hear (1, WORKER_ACTIVE, open_to_all);
        plan ();
        report (job, (task_state_t){
                         .phase = TASK_ASSIGNED, .preparing = true, .image_digest = digests[i]});
        planning_read (&fixture, &cluster);
        assert_int_equal (cluster.changes.workers.count, 1);
        assert_int_equal (
            assignment_make (&cluster, cluster.workers, NOW_MS, &fixture.arena, &sent, &next_ms),
            0);
        assert_string_equal (sent.tasks.items[0].image_digest, i ? digests[1] : "");
        hear (1, WORKER_ACTIVE, paused);
    }
}

static void test_a_refused_image_fails_a_job_that_has_run (void **state)
{
    (void)state;
    join (1, "a", open_to_all);
    spec.image = "debian";
    const char *job = submit ("ann");
    plan ();
    report (job, (task_state_t){.phase = TASK_FAILED, .exit_code = 1});
    report (job, (task_state_t){.phase = TASK_FAILED,
                                .setup_failed = true,
                                .exit_code = JOB_IMAGE_EXIT_REFUSED,
                                .reason = "manifest unknown"});
    assert_int_equal (ledger_fixture_job (&fixture, job).phase, JOB_FAILED);
    expect_message (job, "manifest unknown");
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_refused_user_delays_no_other),
        TEST (test_aggregators_and_growth_follow_the_rules),
        TEST (test_users_take_turns),
        TEST (test_another_user_preempts_all_or_nothing),
        TEST (test_a_job_whose_aggregator_holds_the_worker_goes_first),
        TEST (test_a_name_does_not_pass_on_trust),
        TEST (test_a_pause_and_a_drain_end_separately),
        TEST (test_a_worker_that_returns_paused_hands_over_its_aggregator),
        TEST (test_names_of_images),
        TEST (test_the_first_digest_stays),
        TEST (test_a_refused_image_fails_a_job_that_has_run),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
