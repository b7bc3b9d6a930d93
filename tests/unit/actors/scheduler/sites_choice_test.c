/*  sites_choice_test - which sites get the ranks and aggregators of a job, and what a dry run says */
#include "actors/protocol/rules/exchange_time.h"
#include "actors/scheduler/growth.h"
#include "actors/scheduler/preview.h"
#include "tests/unit/actors/scheduler/planning.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <time.h>

#include <cmocka.h>

enum { SITES = 8, TOKEN = 60000 };

static ledger_fixture_t fixture;
static cluster_state_t cluster;
static reservation_t reservation;
static unsigned worker_count;
static int64_t clock_ms;

/*  The sites are "a" to "h". The map has a row for each, and one for each pair. */
static const char *const names[SITES] = {"a", "b", "c", "d", "e", "f", "g", "h"};
static site_t sites[SITES];
static master_trip_t trips[SITES];
static site_path_t paths[SITES * SITES];

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    worker_count = 0;
    clock_ms = 1000;
    for (size_t i = 0; i < SITES; i++) {
        sites[i] = (site_t){.name = names[i]};
        for (size_t k = 0; k < SITES; k++)
            paths[i * SITES + k] = (site_path_t){.from = names[i], .to = names[k], .via = ""};
    }
    assert_int_equal (
        COMMAND (&fixture, add_join_token, .token = {.key = key_of (TOKEN), .uses = 10000}),
        NEXUS_OK);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    ledger_fixture_expect_sound (&fixture);
    cluster_state_clear (&cluster);
    reservation_clear (&reservation);
    ledger_fixture_clear (&fixture);
    return 0;
}

/*  ---- the cluster ----------------------------------------------------------------------- */

/*  Returns the number of the first new worker. */
static unsigned add_workers (const char *site, unsigned count, double cpu)
{
    for (unsigned i = 0; i < count; i++) {
        const unsigned n = ++worker_count;
        worker_t worker = {.key = key_of (n),
                           .name = arena_printf (&fixture.arena, "w%u", n),
                           .site = site,
                           .lane = "tcp://192.0.2.1:7500",
                           .session = 1,
                           .features = WORKER_FEATURES,
                           .resources = {.cpu = cpu}};
        assert_int_equal (COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (TOKEN)),
                          NEXUS_OK);
        assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true),
                          NEXUS_OK);
    }
    return worker_count - count + 1;
}

static void lose (unsigned n)
{
    worker_t worker = ledger_fixture_worker (&fixture, n);
    worker.state = WORKER_LOST;
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
}

static void set_prices (char site, double hour, double gb)
{
    sites[site - 'a'].priced = true;
    sites[site - 'a'].price_hour = hour;
    sites[site - 'a'].price_gb = gb;
}

static void set_master_trip (char site, double ms)
{
    trips[site - 'a'] = (master_trip_t){"m1", (uint64_t)(ms * 1000)};
    sites[site - 'a'].trips.items = &trips[site - 'a'];
    sites[site - 'a'].trips.count = 1;
}

static site_path_t *path_of (const char *pair)
{
    return &paths[(pair[0] - 'a') * SITES + pair[1] - 'a'];
}

static void set_trip (const char *pair, double ms)
{
    path_of (pair)->round_trip_us = (uint64_t)(ms * 1000);
}

static void look (void)
{
    nexus_error_t error;
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    if (cluster_state_read (&cluster, txn, &error))
        fail_msg ("%s", error.text);
    tables_abort (&txn);
    cluster.map = (site_map_t){sites, SITES, paths, (size_t)SITES * SITES};
}

/*  Plans and applies until there is nothing more to decide, like the scheduler. */
static void plan (void)
{
    queue_decisions_t decisions;
    do {
        look ();
        queue_plan (&cluster, &reservation, clock_ms, SIZE_MAX, &fixture.arena, &decisions);
        (void)growth_plan (&cluster, clock_ms, &fixture.arena, &decisions);
        for (size_t i = 0; i < decisions.count; i++)
            planning_apply (&fixture, &decisions.items[i], clock_ms);
    } while (decisions.count);
}

/*  ---- jobs ------------------------------------------------------------------------------ */

static job_spec_t gang_of (uint64_t ranks)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){command, 1};
    spec.gang.min = ranks;
    return spec;
}

static job_spec_t cheap_gang_of (uint64_t ranks)
{
    job_spec_t spec = gang_of (ranks);
    spec.prefer = PREFER_CHEAP;
    return spec;
}

static job_spec_t gang_at (const char *site, uint64_t ranks)
{
    job_spec_t spec = gang_of (ranks);
    spec.sites = (record_strings_t){arena_copy (&fixture.arena, &site, sizeof (site)), 1};
    return spec;
}

static job_spec_t training_of (uint64_t ranks, uint64_t parts)
{
    job_spec_t spec = gang_of (ranks);
    spec.aggregation.shards = parts;
    return spec;
}

static const char *submit (job_spec_t spec)
{
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec), NEXUS_OK);
    return arena_strdup (&fixture.arena, fixture.value);
}

static const char *start (job_spec_t spec)
{
    const char *id = submit (spec);
    plan ();
    return id;
}

static int by_letter (const void *a, const void *b)
{
    return *(const char *)a - *(const char *)b;
}

/*  Returns the sites of the ranks that have a worker, sorted: "aab". */
static const char *rank_sites (const char *id)
{
    look ();
    const cluster_job_t *job = planning_find (&fixture, &cluster, id);
    char *text = arena_alloc (&fixture.arena, job->task_count + 1);
    for (size_t i = 0; i < job->task_count; i++) {
        const cluster_worker_t *worker = cluster_worker_of_task (&cluster, &job->tasks[i]);
        if (worker)
            text[strlen (text)] = *worker->worker.site;
    }
    qsort (text, strlen (text), 1, by_letter);
    return text;
}

/*  Returns the sites of both copies of each part, sorted: "aa bb". */
static const char *host_sites (const char *id)
{
    look ();
    const cluster_job_t *job = planning_find (&fixture, &cluster, id);
    const size_t parts = job->job.spec.aggregation.shards;
    char *text = arena_alloc (&fixture.arena, 3 * parts);
    memset (text, ' ', 3 * parts);
    for (size_t i = 0; i < job->shard_count; i++) {
        const cluster_worker_t *worker = cluster_worker_of_shard (&cluster, &job->shards[i]);
        text[i % parts * 3 + i / parts] = (char)(worker ? *worker->worker.site : '-');
    }
    qsort (text, parts, 3, by_letter);
    text[3 * parts - 1] = 0;
    return text;
}

static void end_rank (const char *id, uint64_t rank, task_phase_t phase)
{
    const task_t task = ledger_fixture_task (&fixture, id, rank);
    task_state_t state = {.job_id = id, .rank = rank, .attempt = task.attempt, .phase = (int)phase};
    if (task_is_placed (&task))
        assert_int_equal (COMMAND (&fixture, update_tasks, .worker = task.worker,
                                   .tasks = {&state, 1}, .clock_ms = clock_ms),
                          NEXUS_OK);
}

static void finish (const char *id)
{
    for (uint64_t rank = 0; !job_phase_ended ((job_phase_t)ledger_fixture_job (&fixture, id).phase);
         rank++)
        end_rank (id, rank, TASK_SUCCEEDED);
}

static job_plan_t preview (job_spec_t spec)
{
    job_plan_t made, copy;
    record_faults_t faults = {.count = 0};
    look ();
    assert_int_equal (preview_job (&cluster, &reservation, clock_ms, &spec, &fixture.arena, &made),
                      0);
    assert_int_equal (record_clone (&job_plan_record, &made, &fixture.arena, &copy), 0);
    assert_int_equal (record_check (&job_plan_record, &copy, &fixture.arena, &faults), 0);
    return copy;
}

/*  Runs the job, checks that the dry run has named the same sites, and ends it. Returns its sites. */
static const char *run (job_spec_t spec)
{
    const job_plan_t planned = preview (spec);
    const char *id = start (spec), *found = rank_sites (id);
    assert_true (planned.starts);
    assert_int_equal (planned.ranks, strlen (found));
    for (size_t i = 0; i < planned.sites.count; i++) {
        size_t ranks = 0;
        for (const char *site = found; *site; site++)
            ranks += *site == *planned.sites.items[i].name;
        assert_int_equal (planned.sites.items[i].ranks, ranks);
    }
    finish (id);
    return found;
}

/*  Returns "REASON: MESSAGE" of a site in the dry run. */
static const char *why_not (job_spec_t spec, const char *site)
{
    const job_plan_t planned = preview (spec);
    const planned_site_t *found = planned.sites.items;
    while (strcmp (found->name, site) != 0)
        found++;
    return arena_printf (&fixture.arena, "%s: %s", found->reason, found->message);
}

/*  ---- one site -------------------------------------------------------------------------- */

static void test_fast_goes_by_round_trips_and_then_by_price (void **state)
{
    (void)state;
    for (size_t i = 0; i < 3; i++)
        add_workers (names[i], 2, 1);
    set_trip ("aa", 9);
    set_trip ("bb", 0.2);
    set_trip ("cc", 1.9);
    set_master_trip ('a', 1);
    set_master_trip ('b', 80);
    set_master_trip ('c', 40);
    assert_string_equal (run (gang_of (2)), "cc");
    assert_string_equal (
        why_not (gang_of (2), "a"),
        "Inside: longer round trip between its workers: 9.0 ms, against 1.9 ms at c");
    assert_string_equal (why_not (gang_of (2), "b"),
                         "Master: farther from a master: 80.0 ms, against 40.0 ms at c");
    assert_string_equal (run (gang_of (1)), "a"); /* one rank has no round */
    set_master_trip ('b', 43.9);
    set_prices ('c', 2, 0);
    assert_string_equal (run (gang_of (2)), "bb");
    assert_string_equal (why_not (gang_of (2), "c"),
                         "Cost: costs more an hour: 4.00, against no price at b");
    set_master_trip ('b', 44.1);
    assert_string_equal (run (gang_of (2)), "cc");
    sites[2].trips.count = 0;
    assert_string_equal (why_not (gang_of (2), "c"),
                         "Master: farther from a master: not measured, against 44.1 ms at b");
}

static void test_cheap_counts_the_share_of_each_worker (void **state)
{
    (void)state;
    add_workers ("a", 2, 1);
    add_workers ("b", 1, 8);
    add_workers ("c", 1, 8);
    add_workers ("c", 1, 1);
    set_prices ('a', 1, 0); /* 1 + 1 */
    set_prices ('b', 6, 0); /* 6/8 + 6/8 */
    assert_int_equal (preview (gang_of (2)).warnings.count, 0);
    assert_int_equal (preview (cheap_gang_of (2)).warnings.count, 1);
    assert_non_null (strstr (preview (cheap_gang_of (2)).warnings.items[0], "site c has no price"));
    set_prices ('c', 2, 0); /* 2/8 + 2, because the ranks spread */
    assert_int_equal (preview (cheap_gang_of (2)).warnings.count, 0);
    assert_string_equal (run (cheap_gang_of (2)), "bb");
    assert_float_equal (preview (cheap_gang_of (2)).cost_hour, 1.5, 1e-9);
    assert_string_equal (why_not (cheap_gang_of (2), "c"),
                         "Cost: costs more an hour: 2.25, against 1.50 at b");
    assert_string_equal (run (cheap_gang_of (1)), "c");

    /*  A running job stays, and a new one does not wait for the cheapest site. */
    const char *running = start (cheap_gang_of (7));
    assert_string_equal (rank_sites (running), "ccccccc");
    set_prices ('c', 100, 0);
    set_prices ('b', 200, 0);
    assert_string_equal (run (cheap_gang_of (3)), "bbb");
    assert_string_equal (why_not (cheap_gang_of (3), "c"),
                         "Busy: other jobs leave room for 2 of 3 ranks");
    assert_string_equal (why_not (cheap_gang_of (3), "a"),
                         "TooSmall: its workers can hold 2 of 3 ranks");
    assert_string_equal (rank_sites (running), "ccccccc");
}

static void test_near_takes_that_site_or_the_nearest_one (void **state)
{
    (void)state;
    add_workers ("a", 1, 2);
    add_workers ("b", 1, 4);
    add_workers ("c", 1, 8);
    set_trip ("ab", 30);
    set_trip ("ca", 0.5);
    set_prices ('a', 9, 0);
    set_prices ('c', 9, 0);
    job_spec_t spec = cheap_gang_of (2);
    spec.near = "a";
    assert_string_equal (run (spec), "aa");
    assert_string_equal (why_not (spec, "c"), "Near: a itself has room");
    spec.gang.min = 3;
    assert_string_equal (run (spec), "ccc");
    assert_string_equal (why_not (spec, "b"), "Near: farther from a: 30.0 ms, against 0.5 ms at c");
    spec.near = "h"; /* it has no workers */
    set_trip ("hb", 50);
    set_trip ("hc", 20);
    assert_string_equal (run (spec), "ccc");
    spec.sites = gang_at ("b", 1).sites;
    assert_string_equal (run (spec), "bbb");
    assert_string_equal (why_not (spec, "c"), "NotAllowed: the job's sites do not include it");
}

static void test_a_gang_waits_for_the_first_site_with_room (void **state)
{
    (void)state;
    add_workers ("a", 4, 1);
    add_workers ("b", 4, 1);
    job_spec_t brief = gang_at ("b", 2);
    brief.max_runtime_ms = 1000;
    const char *endless = start (gang_at ("a", 1)), *ending = start (brief);
    const job_plan_t planned = preview (gang_of (4));
    const char *gang = start (gang_of (4));
    const job_t waiting = ledger_fixture_job (&fixture, gang);
    assert_false (planned.starts);
    assert_string_equal (planned.reason, "InsufficientCapacity");
    assert_string_equal (planned.message, waiting.message);
    assert_non_null (strstr (waiting.message, "at one site, each with 1 core; 3 fit now"));
    assert_non_null (strstr (waiting.message, "placement: spread"));

    /*  Site b is reserved, although a has more room now. */
    assert_string_equal (preview (gang_at ("b", 1)).reason, "HigherPriorityAhead");
    assert_string_equal (run (gang_of (3)), "aaa");
    finish (ending);
    plan ();
    assert_string_equal (rank_sites (gang), "bbbb");
    finish (endless);
}

static void test_a_failure_at_one_site_does_not_stop_a_job_that_spreads (void **state)
{
    (void)state;
    add_workers ("a", 3, 1);
    add_workers ("b", 3, 1);
    add_workers ("c", 2, 1);
    add_workers ("d", 2, 1);
    start (gang_at ("a", 1));
    start (gang_at ("b", 1));
    job_spec_t spread = gang_of (3);
    spread.across_sites = true;
    const char *first = submit (gang_of (3)), *second = submit (gang_of (3));
    assert_string_equal (rank_sites (start (spread)), "bcd");
    assert_string_equal (rank_sites (first), "");
    assert_string_equal (rank_sites (second), "");
}

static void test_only_the_ranks_of_one_site_make_room (void **state)
{
    (void)state;
    add_workers ("a", 3, 1);
    add_workers ("b", 3, 1);
    job_spec_t elastic = gang_of (1), urgent = gang_of (2);
    elastic.gang = (gang_t){1, 6, true};
    elastic.across_sites = true; /* so its highest ranks are at both sites */
    urgent.priority = 10;
    const char *donor = start (elastic);
    assert_string_equal (preview (urgent).reason, "Preempting");
    const char *id = start (urgent);
    size_t leaving = 0;
    for (uint64_t rank = 0; rank < 6; rank++)
        if (ledger_fixture_task (&fixture, donor, rank).leaving) {
            end_rank (donor, rank, TASK_STOPPED);
            leaving++;
        }
    assert_int_equal (leaving, 2);
    plan ();
    assert_string_equal (rank_sites (id), "bb");
}

static job_spec_t gloo_gang_of (uint64_t ranks)
{
    job_spec_t spec = gang_of (ranks);
    spec.launch = LAUNCH_TORCHRUN;
    return spec;
}

static void test_gloo_may_use_all_sites_that_nobody_has_named (void **state)
{
    (void)state;
    add_workers ("a", 1, 1);
    add_workers ("default", 1, 1);
    const unsigned remote = add_workers ("net-203-0-113-7", 1, 1);
    add_workers ("net-work", 1, 1);
    assert_true (preview (gloo_gang_of (2)).starts);
    assert_false (preview (gloo_gang_of (3)).starts);
    const char *id = start (gloo_gang_of (2));
    assert_string_equal (rank_sites (id), "dn");
    add_workers ("net-2001-db8-0-a1", 1, 1);
    lose (remote);
    clock_ms += 3600000;
    plan ();
    assert_string_equal (rank_sites (id), "dn");
    assert_false (planning_find (&fixture, &cluster, id)->waits);
    add_workers ("b", 2, 1);
    assert_string_equal (rank_sites (start (gloo_gang_of (2))), "bb");
}

static void test_a_gang_does_not_wait_for_a_worker_on_probation (void **state)
{
    (void)state;
    const record_key_t doubted = key_of (add_workers ("a", 1, 2));
    queue_decisions_t decisions;
    add_workers ("b", 1, 1);
    submit (gang_of (2));
    look ();
    cluster_find_worker (&cluster, &doubted)->gate = GATE_PROBE; /* so it gets one rank */
    queue_plan (&cluster, &reservation, clock_ms, SIZE_MAX, &fixture.arena, &decisions);
    assert_true (decisions.count == 1 && decisions.items[0].placed);
}

/*  ---- several sites --------------------------------------------------------------------- */

static void test_a_large_gang_takes_the_fewest_and_best_sites (void **state)
{
    (void)state;
    const unsigned sizes[] = {1, 3, 3, 4};
    for (size_t i = 0; i < 4; i++) {
        add_workers (names[i], sizes[i], 1);
        set_prices (*names[i], (double)i + 1, 0);
        set_master_trip (*names[i], 50);
    }
    assert_string_equal (run (cheap_gang_of (5)), "adddd");
    assert_string_equal (run (cheap_gang_of (6)), "bbbccc"); /* with a, it would need three */
    assert_string_equal (
        why_not (cheap_gang_of (6), "a"),
        "TooSmall: its workers can hold 1 of 6 ranks, so the job would need one more site");
    assert_string_equal (run (cheap_gang_of (9)), "bbbcccddd");
    assert_float_equal (preview (cheap_gang_of (9)).cost_hour, 6 + 9 + 12, 1e-9);
    set_master_trip ('b', 30);
    set_trip ("cd", 5); /* b is nearer to the master, but c and d are neighbours */
    assert_string_equal (run (gang_of (6)), "cccddd");
    assert_string_equal (
        why_not (gang_of (6), "b"),
        "Distance: farther from the job's other sites: 80.0 ms, against 5.0 ms at d");
    job_spec_t growing = gang_of (2);
    growing.gang.max = 20;
    assert_int_equal (strlen (run (growing)), 11);
    growing.gang.max = 4;
    assert_string_equal (run (growing), "dddd");
}

static void test_spread_uses_the_best_sites_evenly (void **state)
{
    (void)state;
    for (size_t i = 0; i < 3; i++) {
        add_workers (names[i], 2, 4);
        set_prices (*names[i], 3 - (double)i, 0);
    }
    job_spec_t spec = cheap_gang_of (2);
    spec.across_sites = true;
    assert_string_equal (run (spec), "bc");
    spec.gang.min = 4;
    assert_string_equal (run (spec), "abcc");
    spec.launch = LAUNCH_TORCHRUN; /* its ranks connect by themselves */
    assert_string_equal (run (spec), "cccc");
}

static void test_replacements_stay_at_the_site_or_near_it (void **state)
{
    (void)state;
    const unsigned first = add_workers ("a", 2, 1);
    const char *id = start (gang_of (2));
    add_workers ("a", 1, 1);
    add_workers ("b", 2, 8);
    add_workers ("c", 1, 1);
    set_prices ('a', 10, 0);
    set_trip ("ab", 90);
    set_trip ("ac", 20);
    lose (first);
    plan ();
    assert_string_equal (rank_sites (id), "aa");
    lose (first + 1);
    plan ();
    assert_string_equal (rank_sites (id), "ac");
}

static void test_an_elastic_job_grows_at_its_own_site_first (void **state)
{
    (void)state;
    add_workers ("b", 1, 1);
    job_spec_t spec = gang_of (1);
    spec.gang = (gang_t){1, 4, true};
    const char *id = start (spec);
    add_workers ("a", 4, 8);
    add_workers ("b", 2, 1);
    plan ();
    assert_string_equal (rank_sites (id), "abbb");
}

/*  ---- aggregators ----------------------------------------------------------------------- */

static void test_aggregators_stay_with_a_gang_in_one_site (void **state)
{
    (void)state;
    add_workers ("a", 1, 4);
    add_workers ("b", 2, 1);
    add_workers ("c", 3, 1);
    set_trip ("ab", 20);
    set_trip ("ac", 90);
    assert_int_equal (preview (training_of (3, 2)).warnings.count, 1);
    assert_non_null (strstr (preview (training_of (4, 2)).warnings.items[0], "at another site"));
    assert_string_equal (host_sites (start (training_of (4, 2))), "ab ab");
    assert_int_equal (preview (training_of (3, 4)).warnings.count, 0);
    assert_string_equal (host_sites (start (training_of (3, 4))), "cc cc cc cc");
}

static void test_both_copies_go_to_a_site_with_two_hosts (void **state)
{
    (void)state;
    add_workers ("a", 1, 1);
    assert_non_null (strstr (preview (training_of (1, 1)).warnings.items[0], "no second copy"));
    add_workers ("b", 3, 1);
    assert_string_equal (host_sites (start (training_of (4, 4))), "bb bb bb bb");
}

static const char *run_training (job_spec_t spec)
{
    const char *id = start (spec), *found = host_sites (id);
    finish (id);
    return found;
}

static void test_aggregators_go_where_a_round_is_fastest (void **state)
{
    (void)state;
    for (size_t i = 0; i < 3; i++)
        add_workers (names[i], 2, 1);
    set_trip ("ab", 20);
    set_trip ("bc", 20);
    set_trip ("ac", 100);
    assert_string_equal (run_training (training_of (6, 1)), "bb");
    assert_string_equal (run_training (training_of (6, 3)), "aa bb cc");
    /*  A host sends two results for each part, and the others one sum. */
    path_of ("ab")->bytes_per_s = path_of ("ba")->bytes_per_s = 1000000;
    path_of ("ca")->bytes_per_s = 50000000;
    assert_string_equal (run_training (training_of (6, 3)), "cc cc cc");
    job_spec_t spec = training_of (6, 3);
    set_prices ('b', 0, 0.05);
    set_prices ('c', 0, 0.09);
    assert_string_equal (run_training (spec), "cc cc cc");
    spec.prefer = PREFER_CHEAP;
    assert_string_equal (run_training (spec), "aa aa aa");
}

static void test_without_relays_aggregators_go_to_the_most_ranks (void **state)
{
    (void)state;
    add_workers ("a", 2, 1);
    add_workers ("b", 2, 3);
    job_spec_t spec = training_of (8, 4);
    assert_string_equal (run_training (spec), "aa aa bb bb");
    spec.aggregation.exact = true;
    assert_string_equal (run_training (spec), "bb bb bb bb");
}

static void set_link (char site, uint64_t up_mbit, uint64_t down_mbit)
{
    sites[site - 'a'].uplink = up_mbit * 125000;
    sites[site - 'a'].downlink = down_mbit * 125000;
}

/*  Four homes with a worker each. The worker at h is too small for a rank. */
static void add_homes_and_hub (void)
{
    for (size_t i = 0; i < 4; i++) {
        add_workers (names[i], 1, 1);
        set_link (*names[i], 20, 100);
    }
    add_workers ("h", 1, 0.5);
}

/*  Returns the sites of the copies in use, or of the second ones, sorted: "aabb". */
static const char *list_copies (const char *pairs, size_t copy)
{
    const size_t parts = (strlen (pairs) + 1) / 3;
    char *text = arena_alloc (&fixture.arena, parts + 1);
    for (size_t i = 0; i < parts; i++)
        text[i] = pairs[3 * i + copy];
    qsort (text, parts, 1, by_letter);
    return text;
}

static void test_a_fast_link_serves_and_homes_keep_the_copies (void **state)
{
    (void)state;
    add_homes_and_hub ();
    job_spec_t spec = training_of (4, 4);
    assert_string_equal (list_copies (run_training (spec), 0), "abcd"); /* h is not tested */
    set_link ('h', 20, 100);
    assert_string_equal (list_copies (run_training (spec), 0), "abcd");
    set_link ('h', 400, 400);
    assert_string_equal (run_training (spec), "ha hb hc hd");
    assert_non_null (strstr (preview (spec).warnings.items[1], "makes an exchange faster"));
    spec.gang = (gang_t){2, 4, true};
    assert_string_equal (host_sites (start (spec)), "ha hb hc hd");
}

static void test_a_fast_link_serves_only_if_the_job_may_use_it (void **state)
{
    (void)state;
    add_homes_and_hub ();
    set_link ('h', 400, 400);
    job_spec_t spec = training_of (4, 4);
    spec.sites = (record_strings_t){(const char **)names, 4};
    assert_null (strchr (run_training (spec), 'h'));
    spec = training_of (4, 4);
    set_prices ('h', 0, 0.09);
    assert_string_equal (list_copies (run_training (spec), 0), "hhhh");
    spec.prefer = PREFER_CHEAP;
    assert_null (strchr (run_training (spec), 'h'));
    add_workers ("e", 2, 4); /* a job in one site sends nothing to others */
    set_link ('e', 20, 20);
    assert_string_equal (run_training (training_of (8, 2)), "ee ee");
}

static void test_homes_serve_what_their_uplinks_carry (void **state)
{
    (void)state;
    add_homes_and_hub ();
    const char *found = run_training (training_of (4, 8));
    assert_string_equal (list_copies (found, 0), "aabbccdd");
    assert_string_equal (list_copies (found, 1), "aabbccdd");
    set_link ('a', 40, 100); /* it sends 23/8 models, and the others 11/8 */
    assert_string_equal (list_copies (run_training (training_of (4, 8)), 0), "aaaaabcd");
    set_link ('a', 1, 5);
    found = run_training (training_of (4, 6));
    assert_string_equal (list_copies (found, 0), "bbccdd");
    assert_null (strchr (found, 'a'));
    set_link ('h', 400, 400); /* the others gain, although a stays as slow */
    assert_string_equal (run_training (training_of (4, 3)), "hb hc hd");
}

static void test_a_slow_uplink_gets_no_copy_if_another_place_exists (void **state)
{
    (void)state;
    add_workers ("a", 2, 1); /* it could keep both copies, and its downlink is the best */
    add_workers ("b", 1, 1);
    set_link ('a', 1, 500);
    set_link ('b', 10, 50);
    assert_string_equal (run_training (training_of (3, 2)), "ba ba");
    add_workers ("h", 1, 0.5);
    set_link ('h', 10, 50);
    assert_null (strchr (run_training (training_of (3, 2)), 'a'));
    job_spec_t spec = training_of (3, 2);
    spec.prefer = PREFER_CHEAP;
    set_prices ('h', 0, 0.09);
    assert_null (strchr (run_training (spec), 'h'));
}

static void test_second_copies_take_the_better_ones_of_slow_uplinks (void **state)
{
    (void)state;
    const uint64_t uplinks[] = {3, 90, 15, 15};
    for (size_t i = 0; i < 4; i++) {
        add_workers (names[i], 1, 1);
        set_link (*names[i], uplinks[i], 100);
    }
    assert_string_equal (run_training (training_of (4, 4)), "bc bd bc bd");
}

static void test_a_slow_home_gets_the_last_rank_or_none (void **state)
{
    (void)state;
    add_homes_and_hub ();
    set_link ('a', 2, 10);
    assert_string_equal (run (training_of (3, 3)), "bcd");
    assert_string_equal (why_not (training_of (3, 3), "a"),
                         "Uplink: much slower uplink: 244 KiB/s, against 2.38 MiB/s at d");
    assert_string_equal (run (training_of (1, 1)), "a"); /* nothing crosses its link */
    assert_string_equal (run (gang_of (3)), "abc");
    const task_t last = ledger_fixture_task (&fixture, start (training_of (4, 4)), 3);
    const record_key_t slow = key_of (1);
    assert_true (record_key_equal (&last.worker, &slow));
}

static void test_the_estimate_counts_each_model (void **state)
{
    (void)state;
    exchange_site_t links[5] = {[4] = {100, 100}};
    const exchange_plan_t plan = {links, 5, 4, 4};
    for (size_t i = 0; i < 4; i++)
        links[i] = (exchange_site_t){2, 10, 1, .serves = 1, .far_copies = 1, .guest_copies = 1};
    const exchange_time_t before = exchange_time_estimate (&plan);
    assert_float_equal (exchange_count_sent (&plan, links), 1.75, 1e-6);
    assert_float_equal (before.slowest, 0.875, 1e-6);
    for (size_t i = 0; i < 4; i++)
        links[i].serves = links[i].far_copies = 0;
    links[4].serves = links[4].far_copies = 4;
    exchange_time_t after = exchange_time_estimate (&plan);
    assert_float_equal (exchange_count_sent (&plan, links), 1, 1e-6);
    assert_float_equal (exchange_count_received (&plan, links), 1.25, 1e-6);
    assert_float_equal (exchange_count_sent (&plan, links + 4), 5, 1e-6);
    assert_float_equal (exchange_time_find_gain (&before, &after), 1.75, 1e-6);
    links[4].downlink = 4;
    after = exchange_time_estimate (&plan);
    assert_int_equal (after.bottleneck, 4);
    assert_float_equal (exchange_time_find_gain (&before, &after), 0.875, 1e-6);
}

/*  ---- size ------------------------------------------------------------------------------ */

static void test_thousands_of_jobs_wait_for_hundreds_of_sites (void **state)
{
    (void)state;
    enum { HOMES = 300, JOBS = 3000 };
    queue_decisions_t decisions;
    for (unsigned i = 0; i < HOMES; i++)
        add_workers (arena_printf (&fixture.arena, "home%u", i), 1, 4);
    job_spec_t all = training_of ((uint64_t)HOMES * 4 - 1, 16);
    assert_int_equal (preview (all).workers.count, HOMES);
    start (all);
    for (unsigned i = 0; i < JOBS; i++)
        submit (gang_of (2 + i % 7));
    look ();
    queue_plan (&cluster, &reservation, clock_ms, SIZE_MAX, &fixture.arena, &decisions);
    assert_in_range (decisions.waiting, 7, 50); /* one of each size, and those that get a date */
}

static void test_a_job_that_is_too_large_learns_how_much_fits (void **state)
{
    (void)state;
    enum { HOMES = 300, JOBS = 2 };
    queue_decisions_t decisions;
    for (unsigned i = 0; i < HOMES; i++)
        add_workers (arena_printf (&fixture.arena, "home%u", i), 1, 1);
    for (unsigned i = 0; i < JOBS; i++)
        submit (gang_of (HOMES + 1));
    look ();
    queue_plan (&cluster, &reservation, clock_ms, SIZE_MAX, &fixture.arena, &decisions);
    assert_int_equal (decisions.count, JOBS);
    assert_non_null (strstr (decisions.items[0].message, "300 fit now on 300 matching workers"));
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (test_fast_goes_by_round_trips_and_then_by_price),
        TEST (test_cheap_counts_the_share_of_each_worker),
        TEST (test_near_takes_that_site_or_the_nearest_one),
        TEST (test_a_gang_waits_for_the_first_site_with_room),
        TEST (test_a_failure_at_one_site_does_not_stop_a_job_that_spreads),
        TEST (test_only_the_ranks_of_one_site_make_room),
        TEST (test_gloo_may_use_all_sites_that_nobody_has_named),
        TEST (test_a_gang_does_not_wait_for_a_worker_on_probation),
        TEST (test_a_large_gang_takes_the_fewest_and_best_sites),
        TEST (test_spread_uses_the_best_sites_evenly),
        TEST (test_replacements_stay_at_the_site_or_near_it),
        TEST (test_an_elastic_job_grows_at_its_own_site_first),
        TEST (test_aggregators_stay_with_a_gang_in_one_site),
        TEST (test_both_copies_go_to_a_site_with_two_hosts),
        TEST (test_aggregators_go_where_a_round_is_fastest),
        TEST (test_without_relays_aggregators_go_to_the_most_ranks),
        TEST (test_a_fast_link_serves_and_homes_keep_the_copies),
        TEST (test_a_fast_link_serves_only_if_the_job_may_use_it),
        TEST (test_homes_serve_what_their_uplinks_carry),
        TEST (test_a_slow_uplink_gets_no_copy_if_another_place_exists),
        TEST (test_second_copies_take_the_better_ones_of_slow_uplinks),
        TEST (test_a_slow_home_gets_the_last_rank_or_none),
        TEST (test_the_estimate_counts_each_model),
        TEST (test_thousands_of_jobs_wait_for_hundreds_of_sites),
        TEST (test_a_job_that_is_too_large_learns_how_much_fits),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
