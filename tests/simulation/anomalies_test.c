/*  Each rule raises its anomaly through the real actor and the real ledger, and a healthy day raises
    none. */
#include "tests/simulation/anomaly_world.h"

#include "runtime/random.h"

enum { HQ = 0, LAB = 2, HOME = 4, CLOUD = 5 }; /* the first worker of each site */

static void expect_newest (world_t *world, size_t count, const char *rule, const char *subject,
                           const char *text)
{
    event_t newest;
    expect_count (world, count);
    list_raised (world, &newest);
    assert_string_equal (newest.state, rule);
    assert_string_equal (newest.name, subject);
    if (!strstr (newest.message, text))
        fail_msg ("\"%s\" lacks \"%s\"", newest.message, text);
}

static void expect_metric (world_t *world, const char *labels, uint64_t value)
{
    for (size_t m = 0; m < MASTERS; m++) {
        metrics_t *metrics = context_metrics (harness_context (world->masters[m]));
        assert_int_equal (
            (uint64_t)metric_value (metrics_counter (metrics, "nexus_anomalies_total", "", labels)),
            value);
    }
}

static int set_up (void **state)
{
    *state = world_new ();
    return 0;
}

static int tear_down (void **state)
{
    world_destroy (*state);
    return 0;
}

/*  ---- unexplained_traffic ---------------------------------------------------------------- */

static void test_traffic (void **state)
{
    world_t *world = *state;
    /*  In 10 minutes: 240 MiB more than twice the 1,200 MiB that are explained. */
    world->workers[LAB].rows[0] = (traffic_row_t){
        "hq", .counts = {.sent = 22 * MIB, .rounds = 6 * MIB, .files = MIB, .tunnels = 3 * MIB}};
    world->workers[LAB].rows[1] = (traffic_row_t){"lab", .counts.sent = 1000 * MIB};
    pass_minutes (world, 30);
    expect_count (world, 0);
    assert_true (world->charged > 0);

    /*  The other worker of the site adds 60 MiB, for a master. */
    world->workers[LAB + 1].rows[0] =
        (traffic_row_t){.node = key_of (MASTER_KEY), .counts.sent = MIB / 2};
    pass_minutes (world, 4);
    expect_newest (world, 1, "unexplained_traffic", "lab", "explain only 1.17 GiB");
    expect_metric (world, "rule=\"unexplained_traffic\"", 1);
}

static void test_once_an_hour (void **state)
{
    world_t *world = *state;
    world->workers[HOME].rows[0] =
        (traffic_row_t){"hq", .counts = {.sent = 50 * MIB, .repeated = 49 * MIB}};
    pass_minutes (world, 2);
    expect_newest (world, 1, "unexplained_traffic", "home", "sent again and again");
    pass_minutes (world, 20);
    restart_master (world, world->leader);
    pass_minutes (world, 37);
    expect_count (world, 1);
    pass_minutes (world, 8);
    expect_count (world, 2);
    expect_metric (world, "rule=\"unexplained_traffic\"", 2);
}

/*  ---- guessing --------------------------------------------------------------------------- */

/*  The masters take turns, so none of them sees enough alone. */
static void guess (world_t *world, unsigned minutes, const char *format, unsigned keys,
                   unsigned tokens)
{
    char address[64];
    for (unsigned minute = 0; minute < minutes; minute++) {
        for (unsigned i = 0; i < keys + tokens; i++) {
            snprintf (address, sizeof address, "%s", format);
            if (address[strlen (address) - 1] == ':')
                snprintf (address, sizeof address, "%s%x", format, i + 1);
            refuse (world, i % MASTERS, address, i < keys, i >= keys);
        }
        pass_minutes (world, 1);
    }
}

static void test_guessing (void **state)
{
    world_t *world = *state;
    guess (world, 10, "203.0.113.9", 29, 9);
    guess (world, 4, "203.0.113.9", 30, 0);
    pass_minutes (world, 1);
    guess (world, 3, "203.0.113.9", 30, 0);
    elect (world, 1);
    guess (world, 1, "203.0.113.9", 30, 0);
    event_t newest;
    assert_int_equal (list_raised (world, &newest), 0);
    guess (world, 1, "203.0.113.9", 30, 0);
    expect_newest (world, 1, "guessing", "203.0.113.9", "150 handshakes with unknown keys and 0");

    guess (world, 6, "2001:db8:1:2::", 0, 10);
    expect_newest (world, 2, "guessing", "2001:db8:1:2::/64", "50 tokens");
    expect_metric (world, "rule=\"guessing\"", 2);
}

static void test_limit_for_each_rule (void **state)
{
    world_t *world = *state;
    char address[32];
    for (unsigned minute = 0; minute < 7; minute++) {
        for (unsigned i = 0; i < 300; i++) {
            snprintf (address, sizeof address, "10.1.%u.%u", i / 256, i % 256);
            refuse (world, 0, address, 100, 0);
        }
        pass_minutes (world, 1);
    }
    event_t newest;
    assert_int_equal (list_raised (world, &newest), ANOMALIES_PER_RULE_MAX);
    assert_non_null (strstr (newest.message, "has reached its limit"));
    snprintf (world->workers[HOME].address, 48, "203.0.113.1");
    reconnect_worker (world, HOME);
    expect_newest (world, ANOMALIES_PER_RULE_MAX + 1, "new_place", "w4", "203.0.0.0/16");
}

static void test_oldest_are_removed (void **state)
{
    world_t *world = *state;
    finding_t finding = {.anomaly = {.rule = "guessing", .subject = "x", .message = "m"}};
    for (int64_t hour = 1; hour <= ANOMALIES_MAX + 3; hour++)
        assert_int_equal (COMMAND (&world->ledger, raise_anomalies, {&finding, 1},
                                   .clock_ms = hour * ANOMALY_REPEAT_MS),
                          NEXUS_OK);
    expect_count (world, ANOMALIES_MAX + 3);
}

/*  ---- new_place -------------------------------------------------------------------------- */

static void move (world_t *world, size_t w, const char *address)
{
    snprintf (world->workers[w].address, sizeof world->workers[w].address, "%s", address);
    reconnect_worker (world, w);
    pass_minutes (world, 15);
}

static void test_new_place (void **state)
{
    world_t *world = *state;
    step (world);
    size_t proposals = world->proposals;
    move (world, HOME, "198.51.7.7");
    move (world, HOME, "127.0.0.1");
    for (size_t m = 0; m < MASTERS; m++)
        restart_master (world, m);
    expect_count (world, 0);
    assert_int_equal (world->proposals, proposals);

    world->no_majority = true;
    move (world, HOME, "198.52.0.1");
    world->no_majority = false;
    expect_newest (world, 1, "new_place", "w4", "from 198.52.0.1, in the network 198.52.0.0/16");
    move (world, HOME, "2001:db8:1::1");
    expect_newest (world, 2, "new_place", "w4",
                   "2001:db8::/32, which is new for it; before: 198.52");
    pass_minutes (world, 60);
    move (world, HOME, "2001:db8:2::1");
    move (world, HOME, "198.51.100.5");
    expect_count (world, 2);
    expect_metric (world, "rule=\"new_place\"", 2);
}

/*  A master in the worker's own site sees its private address, and the others see that of its NAT. */
static void test_masters_see_different_addresses (void **state)
{
    world_t *world = *state;
    model_t *worker = &world->workers[HQ];
    worker->record.key = key_of (50);
    worker->record.name = "new";
    put_worker (world, HQ);
    for (size_t m = 0; m < MASTERS; m++) {
        snprintf (worker->address, sizeof worker->address, m ? "203.0.113.1" : "10.0.0.5");
        tell_worker (world, m, HQ, true);
        expect_count (world, 0);
    }
}

/*  ---- worse_path ------------------------------------------------------------------------- */

static void use_path (world_t *world, size_t w, path_kind_t kind, unsigned minutes)
{
    world->workers[w].path = (path_t){.node = key_of (HQ), .kind = (int)kind, .via = "m2"};
    pass_minutes (world, minutes);
}

static void test_tunnel (void **state)
{
    world_t *world = *state;
    use_path (world, HOME, PATH_MASTER, 30); /* it never had a direct path */
    use_path (world, LAB, PATH_DIRECT, 2);
    use_path (world, LAB, PATH_MASTER, 9);
    use_path (world, LAB, PATH_DIRECT, 1);
    use_path (world, LAB, PATH_MASTER, 9);
    set_drill (world, DRILL_CUTTING);
    pass_minutes (world, 15);
    set_drill (world, DRILL_RECOVERED);
    pass_minutes (world, 8);
    expect_count (world, 0);
    pass_minutes (world, 3);
    expect_newest (world, 1, "worse_path", "lab",
                   "w2 had a direct path to w0 in site hq. For 10 minutes it has used a tunnel "
                   "through m2");
    expect_metric (world, "rule=\"worse_path\"", 1);
}

/*  The worker's tensors wait for two seconds in each report. */
static void send_at (world_t *world, size_t w, const char *site, uint64_t rate, uint64_t peers)
{
    world->workers[w].rows[0] = (traffic_row_t){site, .limited_peers = peers,
                                                .counts = {.sent = 2 * rate * peers,
                                                           .rounds = 2 * rate * peers,
                                                           .limited_bytes = 2 * rate * peers,
                                                           .limited_us = 2000000 * peers}};
}

static void test_rate (void **state)
{
    world_t *world = *state;
    send_at (world, LAB, "hq", 10 * MIB, 1);
    pass_minutes (world, 90);
    send_at (world, LAB, "hq", 6 * MIB, 1);
    pass_minutes (world, 11);
    send_at (world, LAB, "hq", 4 * MIB, 1);
    pass_minutes (world, 9);
    send_at (world, LAB, "hq", 10 * MIB, 1);
    pass_minutes (world, 1);
    send_at (world, LAB, "hq", 4 * MIB, 1);
    pass_minutes (world, 9);
    expect_count (world, 0);
    pass_minutes (world, 1);
    expect_newest (world, 1, "worse_path", "lab",
                   "w2 has sent to site hq at under half of its usual rate: now 4.00 MiB/s");
}

static void test_shared_link_is_not_worse (void **state)
{
    world_t *world = *state;
    send_at (world, LAB, "hq", 12 * MIB, 1);
    pass_minutes (world, 60);
    send_at (world, LAB, "hq", 3 * MIB, 4); /* more peers */
    pass_minutes (world, 12);
    send_at (world, LAB, "hq", 3 * MIB, 1); /* a neighbour on the uplink */
    send_at (world, LAB + 1, "cloud", 3 * MIB, 3);
    pass_minutes (world, 12);
    send_at (world, LAB + 1, "cloud", 0, 0); /* another site on the downlink */
    send_at (world, HOME, "hq", 3 * MIB, 3);
    pass_minutes (world, 12);
    expect_count (world, 0);
}

/*  ---- flapping --------------------------------------------------------------------------- */

static void test_flapping (void **state)
{
    world_t *world = *state;
    for (int i = 0; i < 12; i++) { /* five times an hour */
        reconnect_worker (world, HOME);
        tell_worker (world, 0, HOME, true); /* the same break */
        pass_minutes (world, 12);
    }
    expect_count (world, 0);
    for (int i = 0; i < 2; i++) {
        reconnect_worker (world, HOME);
        pass_minutes (world, 1);
    }
    expect_newest (world, 1, "flapping", "w4", "6 times within 50 minutes. Check the network");

    for (int i = 0; i < 6; i++) {
        reconnect_master (world, 2);
        pass_minutes (world, 1);
    }
    expect_newest (world, 2, "flapping", "m3", "m3 has reconnected to master m1");
    expect_metric (world, "rule=\"flapping\"", 2);
}

/*  The worker reconnects before the ledger has retired its old key, or after that. */
static void rotate (world_t *world, size_t w, bool early)
{
    worker_t *record = &world->workers[w].record;
    record->next_credential = key_of (1000 + (unsigned)record->rotations);
    put_worker (world, w);
    if (early)
        reconnect_worker (world, w);
    record->credential = record->next_credential;
    record->next_credential = (record_key_t){{0}};
    record->rotations++;
    put_worker (world, w);
    if (!early)
        reconnect_worker (world, w);
}

static void drill (world_t *world, size_t w)
{
    set_drill (world, DRILL_CUTTING);
    step (world);
    set_drill (world, DRILL_RECOVERING);
    reconnect_worker (world, w);
    reconnect_master (world, 2);
    set_drill (world, DRILL_RECOVERED);
}

static void test_operators_cause_no_flapping (void **state)
{
    world_t *world = *state;
    for (int i = 0; i < 8; i++) {
        rotate (world, HQ, true);
        rotate (world, LAB, false);
        drill (world, HOME);
        restart_master (world, 1);
        pass_minutes (world, 1);
    }
    expect_count (world, 0);
}

/*  ---- all rules -------------------------------------------------------------------------- */

typedef struct {
    random_t random;
    uint64_t peers[WORKERS];  /* of its job; 0: it has none */
    uint64_t period[WORKERS]; /* steps between two rounds */
    uint64_t detour[WORKERS]; /* steps until it finds its direct path again */
} day_t;

static bool happens (day_t *day, uint64_t every_minutes)
{
    return random_below (&day->random, every_minutes * STEPS_PER_MINUTE) == 0;
}

static double between (day_t *day, double low, double high)
{
    return low + (high - low) * random_real (&day->random);
}

/*  The workers of a site share its uplink. Its rate varies, and up to a fifth is lost or repeated. */
static void train (world_t *world, day_t *day, size_t w, uint64_t now)
{
    static const double uplinks[WORKERS] = {100e6, 100e6, 12e6, 12e6, 2e6, 50e6};
    model_t *worker = &world->workers[w];
    uint64_t sharing = 0;
    for (size_t other = 0; other < WORKERS; other++)
        if (strcmp (worker_sites[other], worker_sites[w]) == 0 && day->peers[other] &&
            now % day->period[other] == 0)
            sharing += day->peers[other];
    worker->rows[0] = (traffic_row_t){.node = key_of (MASTER_KEY), .counts.sent = 5000};
    worker->rows[1] = (traffic_row_t){.site = NULL};
    if (day->peers[w] && happens (day, 15)) { /* a checkpoint */
        worker->rows[0].counts.files = (uint64_t)between (day, 1e8, 4e9);
        worker->rows[0].counts.sent += (uint64_t)((double)worker->rows[0].counts.files * 1.1);
    }
    if (!day->peers[w] || now % day->period[w])
        return;
    double seconds = between (day, 1, 4) * (double)day->peers[w];
    double bytes = uplinks[w] * between (day, 0.6, 1) / (double)sharing * seconds;
    worker->rows[1] =
        (traffic_row_t){w < LAB ? "cloud" : "hq", .limited_peers = day->peers[w],
                        .counts = {.sent = (uint64_t)(bytes * between (day, 1.02, 1.25)),
                                   .rounds = w == CLOUD ? 0 : (uint64_t)bytes,
                                   .tunnels = w == CLOUD ? (uint64_t)bytes : 0,
                                   .limited_bytes = (uint64_t)bytes,
                                   .limited_us = (uint64_t)(seconds * 1e6)}};
}

static void live (world_t *world, day_t *day, size_t w)
{
    model_t *worker = &world->workers[w];
    if (happens (day, 90)) { /* another job, or none */
        day->peers[w] = random_below (&day->random, 5);
        day->period[w] = random_below (&day->random, 2) ? 1 : 60;
    }
    if (happens (day, 240)) { /* a restart or a break, with a new address of its provider */
        worker->incarnation += random_below (&day->random, 2);
        snprintf (worker->address, sizeof worker->address, "198.51.%u.9",
                  (unsigned)random_below (&day->random, 256));
        reconnect_worker (world, w);
        day->detour[w] = random_below (&day->random, 7 * STEPS_PER_MINUTE);
    }
    if (happens (day, 180))
        rotate (world, w, random_below (&day->random, 2));
    if (happens (day, 720))
        drill (world, w);
    day->detour[w] -= day->detour[w] > 0;
    worker->path =
        (path_t){.via = "w5", .kind = w == HOME || day->detour[w] ? PATH_WORKER : PATH_DIRECT};
    if (day->peers[w])
        worker->path.node = key_of (w < LAB ? CLOUD : HQ);
}

static void test_healthy_day (void **state)
{
    (void)state;
    const char *first = getenv ("NEXUS_SEED");
    uint64_t seed = first ? strtoull (first, NULL, 10) : 1;
    world_t *world = world_new ();
    day_t day = {.period = {1, 1, 1, 1, 1, 1}, .peers = {1, 2, 1, 0, 1, 3}};
    random_seed (&day.random, seed);
    for (uint64_t now = 0; now < 24 * 60 * STEPS_PER_MINUTE; now++) {
        size_t m = random_below (&day.random, MASTERS);
        for (size_t w = 0; w < WORKERS; w++)
            live (world, &day, w);
        for (size_t w = 0; w < WORKERS; w++)
            train (world, &day, w, now);
        if (happens (&day, 240))
            restart_master (world, m);
        if (happens (&day, 120))
            elect (world, m);
        if (now % 3 == 0) /* Prometheus with an expired token */
            refuse (world, m, "192.0.2.50", 0, 1);
        if (happens (&day, 30)) /* a scan of the port */
            refuse (world, m, "203.0.113.66", 200, 50);
        step (world);
    }
    expect_count (world, 0);
    assert_true (world->charged > 24 * 60 * STEPS_PER_MINUTE);
    assert_true (world->proposals <=
                 MASTERS); /* a healthy cluster writes nothing but its networks */
    world_destroy (world);
}

#define IN_WORLD(test) cmocka_unit_test_setup_teardown (test, set_up, tear_down)

int main (void)
{
    const struct CMUnitTest tests[] = {
        IN_WORLD (test_traffic),
        IN_WORLD (test_once_an_hour),
        IN_WORLD (test_guessing),
        IN_WORLD (test_limit_for_each_rule),
        IN_WORLD (test_oldest_are_removed),
        IN_WORLD (test_new_place),
        IN_WORLD (test_masters_see_different_addresses),
        IN_WORLD (test_tunnel),
        IN_WORLD (test_rate),
        IN_WORLD (test_shared_link_is_not_worse),
        IN_WORLD (test_flapping),
        IN_WORLD (test_operators_cause_no_flapping),
        cmocka_unit_test (test_healthy_day),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
