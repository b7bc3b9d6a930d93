/*  sites_test - prices, costs and measurements of sites: the ledger, the survey and the API */
#include "actors/gateway/api/gateway.h"
#include "actors/gateway/api/site_hints.h"
#include "actors/protocol/tables/api_sites.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/messages/link_test.h"
#include "actors/protocol/messages/traffic.h"
#include "actors/survey/round_trips.h"
#include "actors/survey/site_links.h"
#include "actors/survey/survey.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"
#include "transport/paths/probe.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { HOUR_MS = 3600000, TICK_MS = 500, MASTER = 9000, TOKEN = 9001, NODES_MAX = 400 };

static ledger_fixture_t ledger;
static harness_t *actor;

/*  The network that the survey finds. */
static struct {
    uint64_t to_master_us[NODES_MAX]; /* between two workers: the sum; 100 within a site */
    const char *sites[NODES_MAX];
    bool behind_nat[NODES_MAX], needs_proxy[NODES_MAX];
    path_list_t paths_of_first;
    uint64_t noise_us;
    size_t probes, commands;
    bool loses_answer; /* of the next command, after it was applied */
} world;

static int setup (void **state)
{
    (void)state;
    memset (&world, 0, sizeof (world));
    ledger_fixture_init (&ledger);
    master_t master = {key_of (MASTER), "m1", "tcp://198.51.100.1:7400",
                       "https://198.51.100.1:7443", .site = "hq"};
    assert_int_equal (COMMAND (&ledger, set_master, master), NEXUS_OK);
    assert_int_equal (COMMAND (&ledger, add_join_token, {.key = key_of (TOKEN), .uses = 1000}), 0);
    assert_int_equal (COMMAND (&ledger, set_cluster_version, CLUSTER_VERSION), NEXUS_OK);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    harness_destroy (&actor);
    ledger_fixture_expect_sound (&ledger);
    ledger_fixture_clear (&ledger);
    return 0;
}

static void expect_text (const char *text, const char *part)
{
    if (!text || !strstr (text, part))
        fail_msg ("expected \"%s\" in \"%s\"", part, text ? text : "");
}

/*  It has 4 cores, 16 GB and the address 203.0.113.N. */
static void add_worker (unsigned n, const char *site, uint64_t to_master_us)
{
    const char *address = arena_printf (&ledger.arena, "tcp://203.0.113.%u:7500", n % 256);
    worker_t worker = {.key = key_of (n),
                       .name = arena_printf (&ledger.arena, "w%u", n),
                       .site = site,
                       .resources = {4, 16000000000, 0},
                       .addresses = {&address, 1}};
    world.sites[n] = site;
    world.to_master_us[n] = to_master_us;
    assert_int_equal (COMMAND (&ledger, add_worker, worker, key_of (TOKEN)), NEXUS_OK);
}

static site_map_t read_map (void)
{
    site_map_t map;
    tables_txn_t *txn = tables_begin (ledger.tables, false, NULL);
    assert_int_equal (site_map_read (&map, txn, &ledger.arena, NULL), 0);
    tables_abort (&txn);
    return map;
}

static site_path_t read_path (const char *from, const char *to)
{
    site_map_t map = read_map ();
    return site_map_path (&map, from, to);
}

/*  ---- costs ---------------------------------------------------------------------------------- */

static void set_prices (const char *site, double hour, double gb, int64_t clock_ms)
{
    assert_int_equal (COMMAND (&ledger, set_site, site, hour, gb, .clock_ms = clock_ms), NEXUS_OK);
}

/*  job-1 has a rank on the workers 1 and 2. Each claims a quarter of the cores and half of the
    memory. */
static void start_job (int64_t clock_ms)
{
    const char *command[] = {"true"};
    place_t places[] = {{0, key_of (1)}, {1, key_of (2)}};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "job";
    spec.command = (record_strings_t){command, 1};
    spec.gang.min = 2;
    spec.aggregation.shards = 0;
    spec.resources = (resources_t){1, 8000000000, 0};
    assert_int_equal (COMMAND (&ledger, submit_job, .spec = spec), NEXUS_OK);
    assert_int_equal (COMMAND (&ledger, place_job, "job-1", 0, {places, 2}, .clock_ms = clock_ms),
                      0);
}

static void end_rank (unsigned rank, int64_t clock_ms)
{
    task_state_t state = {.job_id = "job-1", .rank = rank, .phase = TASK_SUCCEEDED};
    assert_int_equal (
        COMMAND (&ledger, update_tasks, key_of (rank + 1), {&state, 1}, .clock_ms = clock_ms), 0);
}

static job_cost_t read_cost (void)
{
    job_cost_t cost = {0};
    ledger_fixture_get (&ledger, LEDGER_COSTS, ledger_key_text ("job-1"), &cost);
    return cost;
}

static void expect_cost (int64_t clock_ms, double expected)
{
    job_cost_t cost = read_cost ();
    assert_float_equal (job_cost_of_ranks (&cost, clock_ms), expected, 1e-5);
}

static void test_ranks_cost_the_price_of_each_moment (void **state)
{
    (void)state;
    add_worker (1, "a", 0);
    add_worker (2, "b", 0);
    start_job (HOUR_MS);
    assert_false (read_cost ().priced);
    set_prices ("a", 2, -1, 2 * HOUR_MS);
    expect_cost (2 * HOUR_MS, 0);
    expect_cost (3 * HOUR_MS, 1); /* half of a worker at a */
    set_prices ("b", 10, 0.5, 3 * HOUR_MS);
    set_prices ("b", -1, 0.25, 4 * HOUR_MS);
    expect_cost (4 * HOUR_MS, 1 + 1 + 5);
    end_rank (1, 5 * HOUR_MS);
    assert_int_equal (COMMAND (&ledger, set_site, "b", .clear = true, .clock_ms = 5 * HOUR_MS), 0);
    end_rank (0, 7 * HOUR_MS);
    assert_int_equal (ledger_fixture_job (&ledger, "job-1").phase, JOB_SUCCEEDED);
    set_prices ("a", 100, -1, 8 * HOUR_MS);
    expect_cost (100 * HOUR_MS, 5 * 1 + 2 * 5);
}

static void test_share_is_the_largest (void **state)
{
    (void)state;
    const resources_t worker = {8, 1000, 4};
    assert_float_equal (site_share (&(resources_t){2, 0, 0}, &worker), 0.25, 1e-9);
    assert_float_equal (site_share (&(resources_t){2, 500, 1}, &worker), 0.5, 1e-9);
    assert_float_equal (site_share (&(resources_t){2, 500, 3}, &worker), 0.75, 1e-9);
    assert_float_equal (site_share (&(resources_t){16, 0, 0}, &worker), 1, 1e-9);
    assert_float_equal (site_share (&(resources_t){1, 1, 1}, &(resources_t){0}), 0, 1e-9);
}

/*  ---- the survey ------------------------------------------------------------------------------ */

static unsigned number_of (const record_key_t *key)
{
    return key->bytes[0] * 256U + key->bytes[1];
}

static void answer_probe (const message_t *request, const probe_ask_t *ask)
{
    unsigned from = number_of (&request->to.node), to = number_of (&ask->node);
    bool within = to != MASTER && strcmp (world.sites[from], world.sites[to]) == 0;
    uint64_t us = world.to_master_us[from] + (to == MASTER ? 0 : world.to_master_us[to] / 2);
    world.probes++;
    assert_int_not_equal (from, to);
    if (world.needs_proxy[from] || (to != MASTER && !within && world.behind_nat[to]))
        harness_reply_failure (actor, request, NEXUS_UNAVAILABLE, "no answer in time");
    else
        harness_reply (actor, request, &probe_answer_record,
                       &(probe_answer_t){"", (within ? 100 : us) + world.noise_us});
}

static void apply_proposal (const message_t *request, const propose_t *propose)
{
    client_command_t once = {.client = propose->client,
                             .sequence = propose->sequence,
                             .after = propose->after,
                             .command = propose->command};
    assert_int_equal (ledger_fixture_apply (&ledger, &client_command_record, &once), NEXUS_OK);
    ledger_fixture_mark (&ledger);
    world.commands++;
    if (world.loses_answer)
        harness_reply_failure (actor, request, NEXUS_DEADLINE, "the leader has changed");
    else
        harness_reply (actor, request, &proposed_record, &(proposed_t){ledger.index, ""});
    world.loses_answer = false;
    harness_deliver (actor, NULL, &ledger_changed_record, &(ledger_changed_t){0});
}

static void answer_all (void)
{
    while (harness_count (actor, &probe_ask_record)) {
        const probe_ask_t *ask = harness_find (actor, probe_ask);
        answer_probe (harness_message (actor), ask);
    }
    while (harness_count (actor, &paths_get_record) && harness_find (actor, paths_get)) {
        const message_t *request = harness_message (actor);
        harness_reply (actor, request, &path_list_record,
                       number_of (&request->to.node) == 1 ? &world.paths_of_first
                                                          : &(path_list_t){0});
    }
    while (harness_count (actor, &propose_record)) {
        const propose_t *propose = harness_find (actor, propose);
        apply_proposal (harness_message (actor), propose);
    }
}

/*  Each request is answered half a tick after it was sent. */
static void run (int64_t ms)
{
    for (; ms > 0; ms -= TICK_MS) {
        harness_advance (actor, TICK_MS);
        answer_all ();
    }
}

static void start_survey (bool leading)
{
    static survey_args_t args;
    const record_key_t key = key_of (MASTER);
    args.tables = ledger.tables;
    harness_destroy (&actor);
    actor = harness_new (&survey_behaviour, &args, &key, NULL);
    harness_set_role (actor, ROLE_WORKER);
    harness_deliver (actor, NULL, &leadership_record, &(leadership_t){.leading = leading});
    harness_advance (actor, TICK_MS / 2);
}

static void test_measures_without_jobs (void **state)
{
    (void)state;
    add_worker (1, "a", 10000);
    add_worker (2, "a", 10000);
    add_worker (3, "b", 40000);
    start_survey (false);
    run (5000);
    assert_int_equal (world.probes, 0);
    start_survey (true);
    run (5000);
    site_map_t map = read_map ();
    assert_int_equal (site_map_nearest_master (&map, "b")->round_trip_us, 40000);
    assert_int_equal (read_path ("a", "a").round_trip_us, 100);
    assert_int_equal (read_path ("b", "b").round_trip_us, 0);
    assert_int_equal (read_path ("a", "b").round_trip_us, 30000);
    assert_int_equal (read_path ("b", "a").round_trip_us, 30000);
    assert_false (read_path ("a", "b").estimated);
    assert_int_equal (read_path ("hq", "b").round_trip_us, 40000); /* hq has only a master */

    /*  Neither noise nor a new leader writes anything. A longer way does. */
    world.commands = 0;
    world.noise_us = 400;
    start_survey (true);
    run (3 * ROUND_TRIPS_PERIOD_MS);
    assert_int_equal (world.commands, 0);
    world.to_master_us[3] = 80000;
    run (ROUND_TRIPS_PERIOD_MS + 10000);
    assert_int_equal (read_path ("a", "b").round_trip_us, 50400);

    assert_int_equal (COMMAND (&ledger, remove_worker, key_of (3)), NEXUS_OK);
    harness_deliver (actor, NULL, &ledger_changed_record, &(ledger_changed_t){0});
    run (2000);
    map = read_map ();
    assert_true (map.site_count == 1 && map.path_count == 1);
}

static void test_estimates_between_nats_and_behind_a_proxy (void **state)
{
    (void)state;
    add_worker (1, "a", 10000);
    add_worker (2, "b", 40000);
    add_worker (3, "c", 1);
    world.behind_nat[1] = world.behind_nat[2] = world.behind_nat[3] = world.needs_proxy[3] = true;
    start_survey (true);
    run (10000);
    site_path_t path = read_path ("a", "b");
    assert_true (path.estimated && path.round_trip_us == 50000 && path.kind == PATH_NONE);
    assert_string_equal (path.via, "m1");
    assert_int_equal (read_path ("c", "a").round_trip_us, 10000 + TICK_MS / 2 * 1000);
}

static void test_forgets_a_direct_path_that_has_closed (void **state)
{
    (void)state;
    add_worker (1, "a", 10000);
    add_worker (2, "b", 40000);
    start_survey (true);
    run (5000);
    world.behind_nat[1] = world.behind_nat[2] = true;
    start_survey (true);
    run (5000);
    assert_false (read_path ("a", "b").estimated);
    run (60000);
    assert_true (read_path ("a", "b").estimated);
}

static void test_hundreds_of_homes_stay_cheap (void **state)
{
    (void)state;
    enum { HOMES = 300, ROUTES = HOMES + ROUTES_LARGE_SITES * (ROUTES_LARGE_SITES - 1) };
    for (unsigned n = 1; n <= HOMES; n++)
        add_worker (n, arena_printf (&ledger.arena, "home%03u", n), 10000 + n * 100);
    start_survey (true);
    run (30000);
    assert_int_equal (world.probes, ROUTES * ROUND_TRIPS_SERIES);
    assert_in_range (world.commands, 1, 20);
    assert_int_equal (read_path ("home200", "home300").round_trip_us, 30000 + 40000);
}

/*  ---- tests of links ---------------------------------------------------------------------------- */

enum { HOMES_MAX = 5, STEP_MS = 5, HOME_TRIP_MS = 30 };

typedef struct {
    message_t *request;
    double left; /* bytes */
    int64_t due_ms;
} echo_t;

/*  By worker; 0 is the leader. Rates are in Mbit/s, up and down. */
static struct {
    double rates[HOMES_MAX + 1][2];
    ARRAY (echo_t) queues[HOMES_MAX + 1];
    int64_t now_ms, longest_ms; /* that a message has waited */
    uint64_t bytes;
    bool is_pending;
} links;

static void take_echoes (void)
{
    while (harness_count (actor, &echo_ask_record)) {
        const echo_ask_t *ask = harness_find (actor, echo_ask);
        message_t *request = message_retain ((message_t *)harness_message (actor));
        const unsigned n = number_of (&request->to.node);
        assert_true (world.to_master_us[n] >= SITE_NEAR_US);
        links.bytes += ask->wanted + ask->padding.size;
        *array_add (&links.queues[n]) = (echo_t){request, (double)(ask->wanted + ask->padding.size),
                                                 links.now_ms + HOME_TRIP_MS};
    }
    while (harness_count (actor, &link_tests_record))
        links.is_pending = harness_find (actor, link_tests)->pending;
}

/*  The workers that send or receive share the leader's link equally. */
static void carry (unsigned n, double sharers)
{
    for (double ms = STEP_MS; links.queues[n].count;) {
        echo_t *first = links.queues[n].items;
        const bool is_up = ((const echo_ask_t *)first->request->body)->wanted > 0;
        const double per_ms = 125 * fmin (links.rates[n][!is_up], links.rates[0][is_up] / sharers);
        if (first->due_ms >= links.now_ms)
            return;
        if (per_ms > 0 && (first->left -= per_ms * ms) > 0)
            return;
        echo_t done = *first;
        array_remove (&links.queues[n], 0);
        if (links.now_ms - done.due_ms > links.longest_ms)
            links.longest_ms = links.now_ms - done.due_ms;
        if (per_ms > 0) {
            ms = -done.left / per_ms;
            harness_reply (actor, done.request, &echo_answer_record, &(echo_answer_t){{NULL, 0}});
        } else
            harness_reply_failure (actor, done.request, NEXUS_DEADLINE, "no answer");
        message_release (&done.request);
    }
}

static void run_links (int64_t ms)
{
    for (; ms > 0; ms -= STEP_MS) {
        double sharers = 0;
        harness_advance (actor, STEP_MS);
        links.now_ms += STEP_MS;
        for (unsigned n = 1; n <= HOMES_MAX; n++)
            sharers += links.queues[n].count > 0;
        for (unsigned n = 1; n <= HOMES_MAX; n++)
            carry (n, sharers);
        take_echoes ();
        if (links.now_ms % TICK_MS == 0)
            answer_all ();
    }
}

static void add_home (unsigned n, double up_mbit, double down_mbit)
{
    links.rates[n][0] = up_mbit;
    links.rates[n][1] = down_mbit;
    add_worker (n, arena_printf (&ledger.arena, "home%u", n), HOME_TRIP_MS * UINT64_C (1000));
}

static void begin_links (double up_mbit, double down_mbit)
{
    for (unsigned n = 1; n <= HOMES_MAX; n++)
        array_free (&links.queues[n]);
    memset (&links, 0, sizeof (links));
    links.rates[0][0] = up_mbit;
    links.rates[0][1] = down_mbit;
}

static void expect_uplink (const char *site, uint64_t mbit)
{
    const site_map_t map = read_map ();
    assert_in_range (site_map_link (&map, site).uplink, mbit * 110000, mbit * 130000);
}

static void test_links_are_known_before_the_first_job (void **state)
{
    (void)state;
    begin_links (10000, 10000);
    add_home (1, 20, 100);
    add_home (2, 20, 100);
    add_home (3, 1, 5);
    start_survey (true);
    run_links (1000);
    assert_true (links.is_pending);
    run_links (6000);
    assert_false (links.is_pending);
    expect_uplink ("home1", 20);
    expect_uplink ("home3", 1);
    assert_in_range (links.bytes, 1, 20 << 20);
    assert_in_range (links.longest_ms, 1, 600);

    /*  A worker beside the leader gets what all homes have received together, without a test. */
    links.bytes = 0;
    add_worker (5, "hub", 100);
    harness_deliver (actor, NULL, &ledger_changed_record, &(ledger_changed_t){0});
    run_links (3000);
    expect_uplink ("hub", 200);
    start_survey (true);
    run_links (5000);
    assert_int_equal (links.bytes, 0);

    /*  A link that has changed shows in the next period. */
    links.rates[1][0] = 50;
    harness_destroy (&actor);
    assert_int_equal (COMMAND (&ledger, remove_worker, key_of (3)), NEXUS_OK);
    start_survey (true);
    run_links (3000);
    assert_int_equal (read_map ().site_count, 3);
    run (SITE_LINKS_PERIOD_MS - 5000);
    run_links (15000);
    expect_uplink ("home1", 50);
}

static void test_a_leader_at_home_does_not_make_the_others_look_slow (void **state)
{
    (void)state;
    begin_links (20, 20);
    for (unsigned n = 1; n <= 3; n++)
        add_home (n, 20, 20);
    add_home (4, 0, 0); /* it does not answer */
    add_worker (5, "hub", 100);
    start_survey (true);
    run_links (12000);
    assert_false (links.is_pending);
    expect_uplink ("hub", 20);
    expect_uplink ("home1", 20);
    expect_uplink ("home3", 20);
    expect_uplink ("home4", 0);
    assert_in_range (links.longest_ms, 1, 600);
    links.rates[4][0] = links.rates[4][1] = 10;
    run_links (SITE_LINKS_RETRY_MS + 5000);
    expect_uplink ("home4", 10);
}

/*  The data of home1 waits for the network all the time, and leaves at this rate. */
static void send_from_home (uint64_t mbit, int64_t ms)
{
    const uint64_t bytes = mbit * 125 * TRAFFIC_PERIOD_MS;
    traffic_row_t row = {"home2", .job_id = "", .limited_peers = 1,
                         .counts = {.sent = bytes,
                                    .limited_bytes = bytes,
                                    .limited_us = UINT64_C (1000) * TRAFFIC_PERIOD_MS}};
    for (; ms > 0; ms -= TRAFFIC_PERIOD_MS) {
        harness_deliver (actor, NULL, &site_traffic_record,
                         &(site_traffic_t){key_of (1), "home1", {&row, 1}});
        run_links (TRAFFIC_PERIOD_MS);
    }
}

static void test_a_link_is_checked_beside_a_job (void **state)
{
    (void)state;
    begin_links (10000, 10000);
    add_home (1, 20, 100);
    add_home (2, 20, 100);
    add_worker (5, "hub", 100);
    start_survey (true);
    run_links (7000);
    start_job (1);
    links.bytes = 0;
    send_from_home (20, 40000);
    assert_int_equal (links.bytes, 0);

    /*  Only the peer is slow. */
    send_from_home (1, 20000);
    assert_int_not_equal (links.bytes, 0);
    expect_uplink ("home1", 20);
    links.bytes = 0;
    send_from_home (20, 40000);
    assert_int_equal (links.bytes, 0);

    links.rates[1][0] = 2;
    send_from_home (20, 10000);
    send_from_home (6, 5000); /* the link has changed within this time */
    send_from_home (2, 40000);
    expect_uplink ("home1", 2);
    expect_uplink ("hub", 200);
    links.rates[1][0] = 20;
    run_links (LINK_WATCH_PAUSE_MS);
    expect_uplink ("home1", 20);
    links.bytes = 0;
    run_links (INT64_C (2) * LINK_WATCH_PAUSE_MS);
    assert_int_equal (links.bytes, 0);
}

static void test_workers_of_a_site_share_its_uplink (void **state)
{
    (void)state;
    link_watch_t watch = {0};
    traffic_row_t row = {"b", .limited_peers = 2,
                         .counts = {.sent = 500000, .limited_us = 10000000}};
    for (int64_t period = 1; period <= 2; period++)
        for (unsigned n = 1; n <= 8; n++)
            link_watch_take (&watch, &(site_traffic_t){key_of (n), "a", {&row, 1}},
                             MS_TO_NS (period * TRAFFIC_PERIOD_MS));
    assert_false (link_watch_is_due (&watch, 800000, 0));
    assert_true (link_watch_is_due (&watch, 8000000, 0));
}

static void test_a_pause_does_not_spoil_a_test (void **state)
{
    (void)state;
    for (unsigned pause = 0; pause < BURSTS_MAX; pause++) {
        bursts_t test = bursts_begin (30000);
        while (!test.is_done) /* a byte takes a microsecond */
            (void)bursts_note (&test, 30000 + test.bytes + (test.count == pause ? 2000000 : 0));
        assert_in_range (test.bytes_per_s, 999000, 1001000);
    }
}

static void report_traffic (const char *to, const char *job, byte_counts_t counts)
{
    traffic_row_t row = {.site = to, .job_id = job, .counts = counts, .limited_peers = 2};
    harness_deliver (actor, NULL, &site_traffic_record,
                     &(site_traffic_t){key_of (1), "a", {&row, 1}});
}

static void test_tunnels_and_rates_of_a_job (void **state)
{
    (void)state;
    path_t tunnel = {key_of (2), "w2", PATH_MASTER, "m1", .round_trip_us = 55000};
    add_worker (1, "a", 10000);
    add_worker (2, "b", 40000);
    world.behind_nat[1] = world.behind_nat[2] = true;
    world.paths_of_first = (path_list_t){{&tunnel, 1}};
    start_job (1);
    start_survey (true);
    run (1000);
    report_traffic ("b", "", (byte_counts_t){.burst_bytes = 1000, .burst_us = 1});
    run (1000);
    site_path_t path = read_path ("a", "b");
    assert_true (path.tunnels == 1 && path.kind == PATH_MASTER && !path.estimated);
    assert_true (path.round_trip_us == 55000 && path.bytes_per_s == 0);
    report_traffic ("b", "", (byte_counts_t){.limited_bytes = 4000000, .limited_us = 8000000});
    end_rank (0, 2);
    end_rank (1, 2);
    run (1000);

    /*  The next leader sees a short transfer, which says nothing against that rate. */
    start_survey (true);
    run (1000);
    report_traffic ("b", "", (byte_counts_t){.burst_bytes = 2000000, .burst_us = 9000000});
    run (60000);
    path = read_path ("a", "b");
    assert_true (path.tunnels == 0 && path.kind == PATH_MASTER && path.round_trip_us == 55000);
    assert_int_equal (path.bytes_per_s, 1000000);
    assert_int_equal (read_path ("b", "a").bytes_per_s, 0);

    /*  5 MB a second in all, of which little has waited. Half of the change counts. */
    report_traffic (
        "b", "", (byte_counts_t){.rounds = 25000000, .limited_bytes = 1000, .limited_us = 1000000});
    run (1000);
    assert_int_equal (read_path ("a", "b").bytes_per_s, 3000000);
}

static void test_bytes_are_charged_once (void **state)
{
    (void)state;
    add_worker (1, "a", 10000);
    add_worker (2, "b", 40000);
    set_prices ("a", 0, 0.1, 1);
    set_prices ("b", 0, 7, 1);
    start_job (1);
    start_survey (true);
    run (10000);
    report_traffic ("b", "job-1", (byte_counts_t){.rounds = 2000000000});
    report_traffic ("a", "job-1", (byte_counts_t){.rounds = 5000000000});
    report_traffic ("b", "job-9", (byte_counts_t){.rounds = 5000000000});
    world.loses_answer = true;
    world.commands = 0;
    harness_deliver (actor, NULL, &leadership_record, &(leadership_t){.leading = false});
    run (20000);
    assert_int_equal (world.commands, 2);
    set_prices ("a", -1, 1, 2);
    report_traffic ("b", "job-1", (byte_counts_t){.files = 500000000});
    run (10000);
    assert_int_equal (read_cost ().bytes, 2500000000);
    assert_float_equal (read_cost ().traffic, (0.2 + 0.5), 1e-6);
}

static void test_a_rate_that_swings_is_written_rarely (void **state)
{
    (void)state;
    add_worker (1, "a", 10000);
    add_worker (2, "b", 40000);
    start_survey (true);
    run (10000);
    world.commands = 0;
    for (unsigned i = 0; i < 60000 / TICK_MS; i++) {
        const uint64_t bytes = i % 2 ? 1000000 : 3000000;
        report_traffic ("b", "", (byte_counts_t){.limited_bytes = bytes, .limited_us = 2000000});
        run (TICK_MS);
        assert_int_not_equal (read_path ("a", "b").bytes_per_s, 0);
    }
    assert_in_range (world.commands, 1, 4);
    report_traffic ("b", "", (byte_counts_t){.burst_bytes = 9000000, .burst_us = 1000000});
    run (60000);
    assert_int_equal (read_path ("a", "b").bytes_per_s, 9000000);
}

static void test_more_charges_than_one_command_holds (void **state)
{
    (void)state;
    add_worker (1, "a", 10000);
    add_worker (2, "b", 40000);
    start_job (1);
    start_survey (true);
    for (unsigned i = 0; i < 5000; i++)
        report_traffic ("b", arena_printf (&ledger.arena, "%u-other", i),
                        (byte_counts_t){.files = 100});
    report_traffic ("b", "job-1", (byte_counts_t){.rounds = 2000});
    run (2000);
    assert_int_equal (read_cost ().bytes, 2000);
}

/*  ---- the API -------------------------------------------------------------------------------- */

/*  Returns the answer, or NULL if the call waits for the ledger. */
static const api_answer_t *call_api (const char *operation, const record_t *kind, const void *body)
{
    static gateway_args_t args;
    const record_key_t key = key_of (MASTER);
    buffer_t input = {0};
    args = (gateway_args_t){.tables = ledger.tables, .name = "m1"};
    harness_destroy (&actor);
    actor = harness_new (&gateway_behaviour, &args, &key, NULL);
    record_encode (kind, body, &input);
    api_call_t call = {
        .operation = operation, .input = {input.data, input.size}, .role = API_ADMIN};
    uint64_t asked = harness_ask (actor, NULL, &api_call_record, &call);
    buffer_free (&input);
    if (harness_count (actor, &read_barrier_record) && harness_find (actor, read_barrier))
        harness_reply (actor, harness_message (actor), &done_record, &(done_t){0});
    return harness_count (actor, &api_answer_record)
               ? harness_expect_reply (actor, asked, api_answer)
               : NULL;
}

static void test_refuses_bad_prices (void **state)
{
    (void)state;
    const double keep = SITE_PRICE_UNCHANGED;
    const struct {
        site_request_t request;
        const char *refusal;
    } cases[] = {{{"a", -1, keep}, "price_hour: a price cannot be negative"},
                 {{"a", 1, -0.001}, "price_gb: a price cannot be negative"},
                 {{"a", 1e300, keep}, "above 1e12"},
                 {{"a", keep, keep}, "give price_hour, price_gb or both"},
                 {{"a", 1, keep, true}, "give no price with it"},
                 {{"x", keep, keep, true},
                  "no site \"x\": no worker, master or join token has it. Known sites: a, hq"},
                 {{"", 1, 1}, "name: expected the name of a site"}};
    add_worker (1, "a", 0);
    for (size_t i = 0; i < sizeof (cases) / sizeof (cases[0]); i++) {
        const api_answer_t *answer = call_api ("setSite", &site_request_record, &cases[i].request);
        assert_non_null (answer);
        expect_text (answer->text, cases[i].refusal);
        assert_int_equal (harness_count (actor, &propose_record), 0);
    }
    assert_null (call_api ("setSite", &site_request_record, &(site_request_t){"hq", 0, keep}));
    assert_int_equal (COMMAND (&ledger, set_site, "x", 1, 1), NEXUS_NOT_FOUND);

    static const char *const more[] = {"h", "g", "f", "e", "d", "c", "b", "site-2"};
    for (unsigned i = 0; i < sizeof (more) / sizeof (more[0]); i++)
        add_worker (2 + i, more[i], 0);
    expect_text (
        call_api ("setSite", &site_request_record, &(site_request_t){"Site2", keep, keep, true})
            ->text,
        "Known sites: site-2, a, b, c, d, e, f, g and more");
    assert_null (call_api ("setSite", &site_request_record, &(site_request_t){"New York", 1, 1}));
    assert_int_equal (COMMAND (&ledger, set_site, "New York", 1, 1, .add = true), NEXUS_OK);
}

static site_list_t list_sites (const char *site)
{
    const api_answer_t *answer = call_api ("listSites", &site_query_record, &(site_query_t){site});
    site_list_t list;
    assert_true (answer && !answer->code);
    assert_int_equal (record_decode (&site_list_record, answer->output.data, answer->output.size,
                                     &ledger.arena, &list, NULL),
                      0);
    return list;
}

static void test_lists_sites_and_paths (void **state)
{
    (void)state;
    add_worker (1, "a", 10000);
    add_worker (2, "a", 10000);
    start_job (1);
    start_survey (true);
    run (5000);
    site_list_t list = list_sites ("");
    const site_info_t *a = &list.sites.items[0], *hq = &list.sites.items[1];
    assert_true (list.sites.count == 2 && a->active == 2 && a->master_round_trip_us == 10000);
    assert_true (a->resources.memory == 32000000000 && a->free.memory == 16000000000);
    assert_true (!hq->workers && hq->masters.count == 1 && !hq->priced);
    assert_true (list.paths.count == 3 && list.paths.items[1].round_trip_us == 10000);

    for (unsigned n = 3; n < 43; n++)
        add_worker (n, arena_printf (&ledger.arena, "home%02u", n), 20000);
    start_survey (true);
    run (20000);
    list = list_sites ("");
    assert_int_equal (list.paths.count, read_map ().path_count);
    expect_text (list.note, "nexus site list NAME");
    assert_int_equal (list_sites ("home42").paths.count, 2 * 41);
}

/*  ---- the site of a worker that names none ------------------------------------------------------- */

static site_hint_t make_hint (const char *address)
{
    site_hint_t hint;
    tables_txn_t *txn = tables_begin (ledger.tables, false, NULL);
    assert_int_equal (site_hint_make (&hint, address, txn, &ledger.arena, NULL), 0);
    tables_abort (&txn);
    return hint;
}

static void test_hints (void **state)
{
    (void)state;
    const char *const own_network[] = {"127.0.0.1",  "::1",     "192.168.1.5",
                                       "100.64.0.9", "fd00::1", ""};
    for (unsigned n = 1; n <= 5; n++)
        add_worker (n, n == 5 ? "default" : "a", 0);
    for (size_t i = 0; i < sizeof (own_network) / sizeof (own_network[0]); i++)
        assert_string_equal (make_hint (own_network[i]).site, "");
    site_hint_t hint = make_hint ("203.0.113.5");
    assert_true (strcmp (hint.site, "default") == 0 && !hint.neighbours.count);
    assert_string_equal (make_hint ("2001:db8:0:a1:5::9").site, "net-2001-db8-0-a1");
    hint = make_hint ("203.0.113.77");
    assert_string_equal (hint.site, "net-203-0-113-77");
    assert_int_equal (hint.neighbours.count, 2 + 1 + 1);
    assert_string_equal (hint.neighbours.items[3].site, "hq");
    assert_int_equal (hint.neighbours.items[3].port, 7443);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_ranks_cost_the_price_of_each_moment),
        TEST (test_share_is_the_largest),
        TEST (test_measures_without_jobs),
        TEST (test_estimates_between_nats_and_behind_a_proxy),
        TEST (test_forgets_a_direct_path_that_has_closed),
        TEST (test_hundreds_of_homes_stay_cheap),
        TEST (test_links_are_known_before_the_first_job),
        TEST (test_a_leader_at_home_does_not_make_the_others_look_slow),
        TEST (test_a_link_is_checked_beside_a_job),
        TEST (test_workers_of_a_site_share_its_uplink),
        TEST (test_a_pause_does_not_spoil_a_test),
        TEST (test_tunnels_and_rates_of_a_job),
        TEST (test_bytes_are_charged_once),
        TEST (test_a_rate_that_swings_is_written_rarely),
        TEST (test_more_charges_than_one_command_holds),
        TEST (test_refuses_bad_prices),
        TEST (test_lists_sites_and_paths),
        TEST (test_hints),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
