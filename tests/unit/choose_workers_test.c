/*  choose_workers_test - which workers get ranks and aggregators, and what their assignments
    contain */
#include "actors/scheduler/assignment.h"
#include "actors/scheduler/choose_workers.h"
#include "actors/scheduler/shared_gpus.h"
#include "tests/unit/actors/scheduler/planning.h"

#include "runtime/clock.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static ledger_fixture_t fixture;
static cluster_state_t cluster;
static place_job_t places;
static wait_reason_t reason;
static const char *message;

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    join_token_entry_t token = {.key = key_of (60000), .uses = 10000, .not_after_ms = 10};
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = token), NEXUS_OK);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    ledger_fixture_expect_sound (&fixture);
    cluster_state_clear (&cluster);
    ledger_fixture_clear (&fixture);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

static void add_worker (unsigned n, const char *site, resources_t resources, const char *lane)
{
    char name[16];
    snprintf (name, sizeof (name), "w%u", n);
    worker_t worker = {.key = key_of (n),
                       .name = name,
                       .site = site,
                       .lane = lane,
                       .session = 1,
                       .resources = resources};
    assert_int_equal (COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (60000)),
                      NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
}

static void add_plain (unsigned n, const char *site, double cpu)
{
    add_worker (n, site, (resources_t){.cpu = cpu}, "");
}

static job_spec_t spec_of (uint64_t min, uint64_t max)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){command, 1};
    spec.gang = (gang_t){min, max};
    spec.aggregation.replicas = 1;
    return spec;
}

static const char *submit (const job_spec_t *spec)
{
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = *spec), NEXUS_OK);
    return arena_strdup (&fixture.arena, fixture.value);
}

static void look (void)
{
    planning_read (&fixture, &cluster);
}

/*  Reads the ledger and chooses workers for the job. */
static bool plan_it (const char *id)
{
    look ();
    const cluster_job_t *job = planning_find (&fixture, &cluster, id);
    assert_non_null (job);
    assert_true (job->waits);
    return choose_workers (&cluster, job, &fixture.arena, &places, &reason, &message);
}

static void apply_it (void)
{
    if (ledger_fixture_apply (&fixture, &place_job_record, &places))
        fail_msg ("the ledger refuses the plan: %s", fixture.error.text);
}

static size_t ranks_on (unsigned n)
{
    size_t count = 0;
    record_key_t key = key_of (n);
    for (size_t i = 0; i < places.tasks.count; i++)
        count += same_key (&places.tasks.items[i].worker, &key);
    return count;
}

static size_t shards_on (unsigned n)
{
    size_t count = 0;
    record_key_t key = key_of (n);
    for (size_t i = 0; i < places.shards.count; i++)
        count += same_key (&places.shards.items[i].worker, &key);
    return count;
}

static void set_state (unsigned n, worker_state_t state)
{
    worker_t worker = ledger_fixture_worker (&fixture, n);
    worker.state = (int)state;
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
}

/*  ---- the cluster state ----------------------------------------------------------------- */

static void test_the_cluster_state_follows_the_ledger (void **state)
{
    (void)state;
    job_spec_t low = spec_of (1, 0), high = spec_of (1, 0);
    high.priority = 5;
    add_plain (1, "a", 4);
    add_plain (2, "b", 4);
    add_plain (3, "a", 4);
    const char *first = submit (&low), *second = submit (&high), *third = submit (&low);
    const char *gone = submit (&low);
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = gone, .ending = JOB_CANCELLED),
                      NEXUS_OK);
    look ();
    assert_int_equal (cluster.queue.count, 3);
    assert_non_null (planning_find (&fixture, &cluster, first));
    assert_non_null (planning_find (&fixture, &cluster, second));
    assert_non_null (planning_find (&fixture, &cluster, third));
    assert_null (planning_find (&fixture, &cluster, gone));
    record_key_t none = key_of (77), one = key_of (1);
    assert_null (cluster_find_worker (&cluster, &none));
    assert_string_equal (cluster_find_worker (&cluster, &one)->worker.name, "w1");
    assert_int_equal (cluster.workers[0].site, cluster.workers[2].site);
    assert_int_not_equal (cluster.workers[0].site, cluster.workers[1].site);
    assert_true (plan_it (first));
    apply_it ();
    look ();
    double free = 0;
    size_t jobs = 0;
    for (size_t i = 0; i < 3; i++) {
        free += cluster.workers[i].free.cpu;
        jobs += cluster.workers[i].jobs.count;
    }
    assert_true (free > 10.9 && free < 11.1);
    assert_int_equal (jobs, 1);
    assert_false (planning_find (&fixture, &cluster, first)->waits);
}

/*  ---- ranks ----------------------------------------------------------------------------- */

static void test_a_gang_gets_all_its_workers_or_none (void **state)
{
    (void)state;
    add_plain (1, "", 2);
    add_plain (2, "", 2);
    job_spec_t spec = spec_of (5, 0);
    const char *job = submit (&spec);
    assert_false (plan_it (job));
    assert_int_equal (reason, WAIT_CAPACITY);
    assert_non_null (strstr (message, "needs 5 ranks at the same time, each with 1 core;"));
    assert_non_null (strstr (message, "4 fit now on 2 matching workers"));
    assert_non_null (strstr (message, "most free on one worker: 2 cores"));
    assert_true (cluster.workers[0].free.cpu > 1.9 && cluster.workers[1].free.cpu > 1.9);
    spec.gang.min = 4;
    job = submit (&spec);
    assert_true (plan_it (job));
    assert_int_equal (places.tasks.count, 4);
    assert_int_equal (ranks_on (1), 2);
    assert_true (cluster.workers[0].free.cpu < 0.1);
    apply_it ();
}

static void test_an_elastic_gang_gets_as_many_ranks_as_fit (void **state)
{
    (void)state;
    add_plain (1, "", 3);
    job_spec_t spec = spec_of (2, 8);
    const char *job = submit (&spec);
    assert_true (plan_it (job));
    assert_int_equal (places.tasks.count, 3);
    for (uint64_t i = 0; i < 3; i++)
        assert_int_equal (places.tasks.items[i].number, i);
    apply_it ();
    spec.gang = (gang_t){4, 8};
    job = submit (&spec);
    assert_false (plan_it (job));
}

static void test_a_job_waits_if_no_worker_is_at_its_sites (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1, 0);
    const char *job = submit (&spec);
    assert_false (plan_it (job));
    assert_int_equal (reason, WAIT_NO_WORKER);
    assert_non_null (strstr (message, "no worker is active"));
    add_plain (1, "a", 4);
    add_plain (2, "b", 4);
    const char *sites[] = {"c", "b"};
    spec.sites = (record_strings_t){sites, 1};
    job = submit (&spec);
    assert_false (plan_it (job));
    assert_int_equal (reason, WAIT_NO_WORKER);
    assert_non_null (
        strstr (message, "asks for site c, where no worker is active; active workers are at: "));
    spec.sites.count = 2;
    job = submit (&spec);
    assert_true (plan_it (job));
    assert_int_equal (ranks_on (2), 1);
    set_state (2, WORKER_LOST);
    assert_false (plan_it (job));
}

static void test_all_resources_must_fit (void **state)
{
    (void)state;
    add_worker (1, "", (resources_t){.cpu = 8, .memory = 1000, .gpus = 1}, "");
    add_worker (2, "", (resources_t){.cpu = 1, .memory = 5000, .gpus = 4}, "");
    job_spec_t spec = spec_of (1, 0);
    spec.resources = (resources_t){.cpu = 0.5, .memory = 2000, .gpus = 2};
    assert_true (plan_it (submit (&spec)));
    assert_int_equal (ranks_on (2), 1);
    apply_it ();
    assert_true (plan_it (submit (&spec)));
    apply_it (); /* half a core, 1,000 bytes and no GPU are left */
    assert_false (plan_it (submit (&spec)));
    spec.resources = (resources_t){.cpu = 8.1};
    assert_false (plan_it (submit (&spec)));
    spec.resources = (resources_t){.cpu = 8, .gpus = 2};
    assert_false (plan_it (submit (&spec)));
    assert_int_equal (reason, WAIT_CAPACITY);
    spec.resources = (resources_t){.cpu = 8, .memory = 1000, .gpus = 1};
    assert_true (plan_it (submit (&spec)));
    assert_int_equal (ranks_on (1), 1);
    apply_it ();
}

static void test_spread_and_pack (void **state)
{
    (void)state;
    add_plain (1, "a", 4);
    add_plain (2, "a", 3);
    add_plain (3, "b", 8);
    job_spec_t spec = spec_of (3, 0);
    spec.across_sites = true;
    assert_true (plan_it (submit (&spec)));
    for (unsigned n = 1; n <= 3; n++)
        assert_int_equal (ranks_on (n), 1);
    spec.across_sites = false;
    spec.placement = PLACE_PACK;
    assert_true (plan_it (submit (&spec)));
    assert_int_equal (ranks_on (2), 3); /* the fullest worker with enough resources for all */
    spec.gang.min = 6;
    assert_true (plan_it (submit (&spec)));
    assert_int_equal (ranks_on (3), 0); /* one site */
    spec.gang.min = 15;
    assert_true (plan_it (submit (&spec)));
}

static void test_ranks_of_a_lost_worker_move_and_the_others_stay (void **state)
{
    (void)state;
    add_plain (1, "", 2);
    add_plain (2, "", 2);
    add_plain (3, "", 2);
    job_spec_t spec = spec_of (4, 0);
    spec.placement = PLACE_SPREAD;
    const char *job = submit (&spec);
    assert_true (plan_it (job));
    apply_it ();
    unsigned lost = 1;
    while (ranks_on (lost) != 2)
        lost++;
    set_state (lost, WORKER_LOST);
    assert_true (plan_it (job)); /* the other two have one free core each */
    assert_int_equal (places.tasks.count, 2);
    assert_int_equal (places.epoch, 1); /* nothing has moved yet */
    for (unsigned n = 1; n <= 3; n++)
        assert_int_equal (ranks_on (n), n != lost);
    apply_it ();
    set_state (lost == 1 ? 2 : 1, WORKER_LOST);
    assert_false (plan_it (job)); /* all ranks must fit, or none moves */
    assert_non_null (strstr (message, "needs 2 ranks"));
}

static void test_ranks_wait_for_a_lost_worker_if_replace_lost_is_false (void **state)
{
    (void)state;
    add_plain (1, "", 1);
    add_plain (2, "", 1);
    job_spec_t spec = spec_of (2, 0);
    spec.restart.replace_lost = false;
    const char *job = submit (&spec);
    assert_true (plan_it (job));
    apply_it ();
    set_state (1, WORKER_LOST);
    add_plain (3, "", 4);
    look ();
    assert_false (planning_find (&fixture, &cluster, job)->waits);
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (2)), NEXUS_OK);
    assert_true (plan_it (job));
    assert_int_equal (places.tasks.count, 1);
    assert_int_equal (ranks_on (3), 1);
    apply_it ();
}

/*  ---- aggregators ----------------------------------------------------------------------- */

static void test_aggregators_are_spread_over_workers_with_a_lane (void **state)
{
    (void)state;
    add_plain (1, "", 4);
    add_worker (2, "", (resources_t){.cpu = 4}, "tcp://1.2.3.4:5");
    job_spec_t spec = spec_of (1, 0);
    spec.aggregation.shards = 4;
    const char *job = submit (&spec);
    set_state (2, WORKER_LOST);
    assert_false (plan_it (job));
    assert_int_equal (reason, WAIT_NO_WORKER);
    assert_non_null (strstr (message, "--lane none"));
    assert_true (cluster.workers[0].free.cpu > 3.9); /* its resources are free again */
    set_state (2, WORKER_ACTIVE);
    assert_true (plan_it (job));
    assert_int_equal (shards_on (2), 4);
    add_worker (3, "", (resources_t){.cpu = 4}, "tcp://1.2.3.4:6");
    assert_true (plan_it (job));
    assert_int_equal (shards_on (2), 2);
    assert_int_equal (shards_on (3), 2);
    apply_it ();
    set_state (3, WORKER_LOST);
    assert_true (plan_it (job));
    assert_int_equal (places.shards.count, 2);
    assert_int_equal (shards_on (2), 2);
    apply_it ();
}

static void add_host (unsigned n, const char *site, double cpu)
{
    add_worker (n, site, (resources_t){.cpu = cpu}, "tcp://1.2.3.4:5");
}

/*  Returns the number of the worker that has the shard; 0: none. */
static unsigned host_of (const char *job, uint64_t index)
{
    const record_key_t worker = ledger_fixture_shard (&fixture, job, index).worker;
    return (unsigned)worker.bytes[0] << 8 | worker.bytes[1];
}

/*  Reports that all shards of the job are ready. */
static void report_ready (const char *job, uint64_t count)
{
    for (uint64_t i = 0; i < count; i++) {
        shard_t shard = ledger_fixture_shard (&fixture, job, i);
        shard_state_t ready = {job, i, shard.generation, true};
        if (shard.phase == SHARD_ASSIGNED)
            assert_int_equal (
                COMMAND (&fixture, update_tasks, .worker = shard.worker, .shards = {&ready, 1}),
                NEXUS_OK);
    }
}

/*  The second copy goes to another worker: at the same site if there is one, and of those to one
    with ranks of the job. */
static void test_copies_are_on_different_workers (void **state)
{
    (void)state;
    add_host (1, "a", 1);
    add_host (2, "b", 1);
    add_host (3, "a", 0.5); /* too small for a rank */
    add_host (4, "a", 1);
    job_spec_t spec = spec_of (3, 0);
    spec.aggregation.shards = 4;
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    assert_true (plan_it (job));
    apply_it ();
    assert_int_equal (places.shards.count, 8);
    for (uint64_t i = 0; i < 4; i++) {
        unsigned first = host_of (job, i), second = host_of (job, i + 4);
        assert_true (second != first && (second == 1 || second == 4));
    }
}

/*  A job on a cluster with one worker runs with one copy. The second one comes with the second
    worker. */
static void test_a_second_copy_waits_for_a_second_worker (void **state)
{
    (void)state;
    add_host (1, "", 2);
    add_plain (2, "", 2);
    job_spec_t spec = spec_of (2, 0);
    spec.aggregation.shards = 2;
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    assert_true (plan_it (job));
    apply_it ();
    assert_int_equal (places.shards.count, 2);
    assert_int_equal (ledger_fixture_job (&fixture, job).phase, JOB_RUNNING);
    reason = WAIT_NONE;
    assert_false (plan_it (job));
    assert_int_equal (reason, WAIT_NONE);
    assert_false (planning_find (&fixture, &cluster, job)->lacks_workers);
    add_host (3, "", 1);
    assert_true (plan_it (job));
    assert_int_equal (places.tasks.count, 0);
    assert_int_equal (shards_on (3), 2);
    apply_it ();
    look ();
    assert_false (planning_find (&fixture, &cluster, job)->waits);
}

static void test_the_copies_of_a_lost_worker (void **state)
{
    (void)state;
    add_host (1, "", 1);
    add_host (2, "", 1);
    job_spec_t spec = spec_of (1, 0);
    spec.aggregation.shards = 2;
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    assert_true (plan_it (job));
    apply_it ();
    report_ready (job, 4);
    unsigned ranks = ranks_on (1) ? 1 : 2, other = 3 - ranks;

    /*  There is no third worker: the ranks are told to use the remaining copies. */
    set_state (other, WORKER_LOST);
    assert_true (plan_it (job));
    apply_it ();
    for (uint64_t i = 0; i < 4; i++)
        assert_true (host_of (job, i) == ranks || host_of (job, i) == 0);
    assert_int_equal (ledger_fixture_job (&fixture, job).phase, JOB_RUNNING);
    assert_false (plan_it (job));

    /*  The worker returns, and then moves on to a third one. */
    set_state (other, WORKER_ACTIVE);
    assert_true (plan_it (job));
    assert_int_equal (shards_on (other), 2);
    apply_it ();
    report_ready (job, 4);
    add_host (3, "", 0.5);
    set_state (other, WORKER_LOST);
    assert_true (plan_it (job));
    assert_int_equal (shards_on (3), 2);
    apply_it ();
}

/*  After a restart of the whole cluster, shards return to the workers that have stored their
    state. */
static void test_shards_return_to_their_last_workers (void **state)
{
    (void)state;
    unsigned before[6];
    for (unsigned n = 1; n <= 3; n++)
        add_host (n, "", 1);
    job_spec_t spec = spec_of (1, 0);
    spec.aggregation.shards = 3;
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    assert_true (plan_it (job));
    apply_it ();
    report_ready (job, 6);
    for (uint64_t i = 0; i < 6; i++)
        before[i] = host_of (job, i);
    for (unsigned n = 3; n >= 1; n--) {
        worker_t worker = ledger_fixture_worker (&fixture, n);
        worker.session = 2;
        assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true),
                          NEXUS_OK);
    }
    assert_int_equal (host_of (job, 0), 0);
    assert_true (plan_it (job));
    apply_it ();
    for (uint64_t i = 0; i < 6; i++)
        assert_int_equal (host_of (job, i), before[i]);
}

/*  ---- what workers are told ------------------------------------------------------------- */

static assignment_t assignment;
static bool held_back;

static void told (unsigned n, int64_t clock_ms)
{
    record_key_t key = key_of (n);
    look ();
    int64_t next_ms = INT64_MAX;
    assert_int_equal (assignment_make (&cluster, cluster_find_worker (&cluster, &key), clock_ms,
                                       &fixture.arena, &assignment, &next_ms),
                      0);
    held_back = next_ms < INT64_MAX;
}

static void report (unsigned n, const char *job, uint64_t rank, uint64_t attempt,
                    task_phase_t phase)
{
    task_state_t state = {.job_id = job, .rank = rank, .attempt = attempt, .phase = (int)phase};
    if (phase == TASK_RUNNING)
        state.key = key_of (500 + (unsigned)rank);
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = key_of (n), .tasks = {&state, 1},
                               .time_ms = 77, .clock_ms = 1000),
                      NEXUS_OK);
}

static const char *place_with_label (const char *holder, const char *owner, const char *worker)
{
    job_spec_t spec = spec_of (2, 0);
    spec.labels = (record_map_t){&(record_pair_t){"nexus-gpus-of", holder}, 1};
    spec.constraints.workers = (record_strings_t){&worker, 1};
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec, .owner = owner), NEXUS_OK);
    const char *job = arena_strdup (&fixture.arena, fixture.value);
    assert_true (plan_it (job));
    apply_it ();
    return job;
}

static bool has_lost_gpus (const char *job)
{
    look ();
    return shared_gpus_are_lost (&cluster, planning_find (&fixture, &cluster, job));
}

static void test_ranks_share_only_the_gpus_that_their_owner_holds (void **state)
{
    (void)state;
    add_plain (1, "", 5);
    add_plain (2, "", 2);
    const worker_t with_gpu = {.key = key_of (1),
                               .name = "w1",
                               .session = 1,
                               .resources = {.cpu = 5, .gpus = 1},
                               .gpus = {&(gpu_t){.name = "A100", .fault = ""}, 1}};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = with_gpu, .heard = true), NEXUS_OK);
    job_spec_t spec = spec_of (1, 0);
    spec.resources.gpus = 1;
    const char *holder = submit (&spec);
    assert_true (plan_it (holder));
    apply_it ();
    const char *own = place_with_label (holder, "", "w1");
    const char *foreign = place_with_label (holder, "bob", "w1");
    const char *elsewhere = place_with_label (holder, "", "w2");
    told (1, 0);
    assert_int_equal (assignment.tasks.count, 5);
    for (size_t i = 0; i < assignment.tasks.count; i++) {
        const task_order_t *order = &assignment.tasks.items[i];
        const size_t gpus = strcmp (order->job_id, foreign) != 0;
        assert_int_equal (order->place.gpus.count, gpus);
        assert_int_equal (order->spec.resources.gpus, gpus);
    }
    assert_false (has_lost_gpus (holder) || has_lost_gpus (own));
    assert_true (has_lost_gpus (foreign) && has_lost_gpus (elsewhere));
    report (1, holder, 0, 0, TASK_RUNNING);
    report (1, holder, 0, 0, TASK_SUCCEEDED);
    assert_true (has_lost_gpus (own));
}

static void test_an_assignment_lists_all_that_a_worker_runs (void **state)
{
    (void)state;
    add_worker (1, "", (resources_t){.cpu = 1}, "tcp://1.2.3.4:5");
    add_worker (2, "", (resources_t){.cpu = 1}, "tcp://1.2.3.4:6");
    add_plain (3, "", 1);
    job_spec_t spec = spec_of (3, 0);
    spec.aggregation.shards = 2;
    const char *job = submit (&spec);
    told (1, 0);
    assert_int_equal (assignment.tasks.count + assignment.shards.count + assignment.groups.count,
                      0);
    assert_true (plan_it (job));
    apply_it ();
    uint64_t mine = 0;
    for (unsigned n = 1; n <= 3; n++) {
        told (n, 0);
        assert_int_equal (assignment.tasks.count, 1);
        assert_int_equal (assignment.shards.count, n < 3);
        assert_int_equal (assignment.groups.count, 1);
        const task_order_t *order = &assignment.tasks.items[0];
        assert_int_equal (order->world, 3);
        assert_int_equal (order->epoch, 1);
        assert_false (order->stop);
        assert_string_equal (order->spec.command.items[0], "train");
        mine = n == 1 ? order->rank : mine;
    }
    const group_view_t *group = &assignment.groups.items[0];
    assert_int_equal (group->epoch, 1);
    assert_int_equal (group->members.count, 3);
    assert_int_equal (group->shards.count, 2);
    assert_true (strncmp (group->shards.items[0].endpoint, "tcp://1.2.3.4:", 14) == 0);
    assert_false (group->complete);

    /*  The group is complete when all ranks run and all aggregators are ready. */
    for (unsigned n = 1; n <= 3; n++) {
        told (n, 0);
        report (n, job, assignment.tasks.items[0].rank, 0, TASK_RUNNING);
        for (size_t i = 0; i < assignment.shards.count; i++) {
            shard_state_t shard = {job, assignment.shards.items[i].index, 1, true};
            assert_int_equal (
                COMMAND (&fixture, update_tasks, .worker = key_of (n), .shards = {&shard, 1}),
                NEXUS_OK);
        }
    }
    told (2, 0);
    assert_true (assignment.groups.items[0].complete);
    record_key_t process = key_of (500 + (unsigned)mine);
    assert_memory_equal (&assignment.groups.items[0].members.items[mine].key, &process, 32);

    /*  During its back-off a rank is not assigned, and the group is not complete. */
    report (1, job, mine, 0, TASK_FAILED);
    told (1, 1499);
    assert_true (held_back);
    assert_int_equal (assignment.tasks.count, 0);
    assert_int_equal (assignment.shards.count, 1);
    assert_false (assignment.groups.items[0].complete);
    assert_true (record_key_is_zero (&assignment.groups.items[0].members.items[mine].key));
    told (1, 1500);
    assert_false (held_back);
    assert_int_equal (assignment.tasks.items[0].attempt, 1);

    /*  Ranks that succeeded are done. A stop does not wait for a back-off. */
    report (1, job, mine, 1, TASK_FAILED);
    told (2, 0);
    uint64_t other = assignment.tasks.items[0].rank;
    report (2, job, other, 0, TASK_SUCCEEDED);
    told (2, 0);
    assert_int_equal (assignment.tasks.count, 0);
    assert_true (assignment.groups.items[0].members.items[other].done);
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = job, .ending = JOB_CANCELLED),
                      NEXUS_OK);
    told (1, 0);
    assert_false (held_back);
    assert_true (assignment.tasks.items[0].stop);
}

/*  The group says on which worker each rank is, and is complete with one copy of each part. */
static void test_a_group_names_its_hosts (void **state)
{
    (void)state;
    add_host (1, "a", 1);
    add_host (2, "b", 1);
    add_host (3, "c", 0.5);
    add_host (4, "c", 0.5);
    job_spec_t spec = spec_of (2, 0);
    spec.aggregation.shards = 1;
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    assert_true (plan_it (job));
    apply_it ();
    told (1, 0);
    report (1, job, assignment.tasks.items[0].rank, 0, TASK_SUCCEEDED);
    told (2, 0);
    report (2, job, assignment.tasks.items[0].rank, 0, TASK_RUNNING);
    told (2, 0);
    assert_false (assignment.groups.items[0].complete);
    shard_t second = ledger_fixture_shard (&fixture, job, 1);
    shard_state_t ready = {job, 1, 1, true};
    assert_int_equal (
        COMMAND (&fixture, update_tasks, .worker = second.worker, .shards = {&ready, 1}), NEXUS_OK);
    told (2, 0);
    const group_view_t *group = &assignment.groups.items[0];
    assert_true (group->complete);
    assert_int_equal (group->shards.count, 2);
    assert_int_equal (group->hosts.count, 2);
    for (size_t i = 0; i < 2; i++) {
        const group_member_t *member = &group->members.items[i];
        const record_key_t worker = key_of (member->done ? 1 : 2);
        assert_memory_equal (&member->node, &worker, sizeof (worker));
        const group_host_t *host = &group->hosts.items[i];
        assert_string_equal (host->site,
                             same_key (&host->node, &worker) == member->done ? "a" : "b");
        assert_string_equal (host->endpoint, "tcp://1.2.3.4:5");
    }
}

/*  ---- size ------------------------------------------------------------------------------ */

/*  Places ranks on 1,000 workers. The time must not grow with the square of the cluster's size. */
static void test_placing_two_thousand_ranks_is_fast (void **state)
{
    (void)state;
    enum { WORKERS = 1000, RANKS = 2000 };
    for (unsigned n = 1; n <= WORKERS; n++)
        add_plain (n, n % 2 ? "a" : "b", 4);
    job_spec_t spec = spec_of (RANKS, 0);
    spec.placement = PLACE_PACK;
    const char *job = submit (&spec);
    int64_t begin = clock_now_ns ();
    assert_true (plan_it (job));
    apply_it ();
    look ();
    for (size_t i = 0; i < WORKERS; i++) {
        arena_t arena;
        arena_init (&arena, 0, NULL, 0);
        int64_t next_ms = INT64_MAX;
        assert_int_equal (
            assignment_make (&cluster, &cluster.workers[i], 0, &arena, &assignment, &next_ms), 0);
        assert_true (assignment.tasks.count == 0 || assignment.tasks.count == 4);
        arena_reset (&arena);
    }
    int64_t took_ms = (clock_now_ns () - begin) / 1000000;
    if (getenv ("VERBOSE"))
        print_message ("%lld ms\n", (long long)took_ms);
    assert_true (took_ms < 10000); /* takes about 100 ms; quadratic time would be minutes */
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_the_cluster_state_follows_the_ledger, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_ranks_share_only_the_gpus_that_their_owner_holds,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_gang_gets_all_its_workers_or_none, setup, teardown),
        cmocka_unit_test_setup_teardown (test_an_elastic_gang_gets_as_many_ranks_as_fit, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_a_job_waits_if_no_worker_is_at_its_sites, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_all_resources_must_fit, setup, teardown),
        cmocka_unit_test_setup_teardown (test_spread_and_pack, setup, teardown),
        cmocka_unit_test_setup_teardown (test_ranks_of_a_lost_worker_move_and_the_others_stay,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_ranks_wait_for_a_lost_worker_if_replace_lost_is_false,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_aggregators_are_spread_over_workers_with_a_lane,
                                         setup, teardown),
        cmocka_unit_test_setup_teardown (test_copies_are_on_different_workers, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_second_copy_waits_for_a_second_worker, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_the_copies_of_a_lost_worker, setup, teardown),
        cmocka_unit_test_setup_teardown (test_shards_return_to_their_last_workers, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_group_names_its_hosts, setup, teardown),
        cmocka_unit_test_setup_teardown (test_an_assignment_lists_all_that_a_worker_runs, setup,
                                         teardown),
        cmocka_unit_test_setup_teardown (test_placing_two_thousand_ranks_is_fast, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
