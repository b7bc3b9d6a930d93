/*  dial_test - a dialer over virtual time, in a network whose ways fail and come back

        DIAL_SEED=N dial_test     runs only this seed of the test with faults
*/
#include "find_planted.h"
#include "runtime/random.h"
#include "transport/dial/dialer.h"

#include <inttypes.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <cmocka.h>

enum { SEEDS = 300, FAULTS = 60, SECOND = 1000, MINUTE = 60 * SECOND, TRIP_MS = 10 };

/*  ---- the network ------------------------------------------------------------------ */

typedef enum { LAN, NAMED, DOOR, PROXY, DETOUR, WEBSOCKET, SHARED, LOOKUP, PLACES } place_t;

static const way_name_t names[PLACES] = {
    [LAN] = {WAY_DIRECT, "tcp://10.0.0.1:1", "tcp://10.0.0.1:1"},
    [NAMED] = {WAY_DIRECT, "tcp://peer.example:1", "tcp://192.0.2.1:1"},
    [DOOR] = {WAY_DIRECT, "https://192.0.2.2:2", "tcp://192.0.2.2:2"},
    [PROXY] = {WAY_PROXY, "https://192.0.2.2:2", ""},
    [DETOUR] = {WAY_DETOUR, "tcp://127.0.0.1:3", "tcp://127.0.0.1:3"},
    [WEBSOCKET] = {WAY_WEBSOCKET, "https://192.0.2.2:2", ""},
    [SHARED] = {WAY_DIRECT, "tcp://192.0.2.4:4", "tcp://192.0.2.4:4"},
    [LOOKUP] = {WAY_DIRECT, "tcp://peer.example:1", ""}};
static const char *own[] = {names[LAN].endpoint, names[NAMED].endpoint, names[DOOR].endpoint};
static const char *balancer[] = {names[SHARED].endpoint}, *addresses[] = {names[NAMED].address};
static const record_strings_t endpoints = {own, 3}, shared = {balancer, 1},
                              resolved = {addresses, 1};

typedef enum {
    REFUSES,
    DROPS,
    HANGS,    /* not even a timeout is reported */
    STRANGER, /* from here on, TCP connects */
    REJECTS,
    MUTE, /* the handshake succeeds, but no hello follows */
    WORKS,
    ANSWERS
} answer_t;

typedef struct {
    int64_t due_ms; /* 0: it does not run */
    answer_t answer;
    bool connected;
} attempt_t;

static struct {
    random_t random;
    dialers_t all;
    dialer_t dialer;
    dial_facts_t facts;
    answer_t answers[PLACES];
    size_t credential; /* that the peer uses */
    bool has_proxy, directory_is_silent;

    attempt_t attempts[PLACES];
    unsigned tries[PLACES], wins, unreachable;
    int64_t tick_ms, found_ms, hello_ms;
    place_t connection; /* PLACES: none */
    bool frozen;
    stall_t stall;
} world;

static uint64_t draw (uint64_t bound)
{
    return random_below (&world.random, bound);
}

static bool has_proxy (const char *host, uint16_t port)
{
    (void)host, (void)port;
    return world.has_proxy;
}

static place_t place_of (const way_name_t *way)
{
    place_t place = LAN;
    while (place < LOOKUP && !way_name_equal (way, &names[place]))
        place++;
    assert_true (way_name_equal (way, &names[place]));
    return place;
}

static void start_attempt (place_t place, size_t credential)
{
    answer_t answer = world.answers[place];
    if (place != LOOKUP && answer > STRANGER && credential != world.credential)
        answer = STRANGER;
    assert_true (world.facts.permitted && credential < world.facts.credentials);
    assert_false (world.attempts[place].due_ms);
    int64_t due_ms = world.facts.now_ms + (answer == DROPS ? CONNECT_MS : TRIP_MS);
    world.attempts[place] = (attempt_t){answer == HANGS ? INT64_MAX : due_ms, answer, false};
    world.tries[place]++;
}

static void close_connection (dial_event_kind_t cause)
{
    /*  An open connection is never closed on a suspicion. */
    assert_true (!world.facts.open || cause == DIAL_WON || cause == DIAL_ENDED ||
                 cause == DIAL_REFUSED || cause == DIAL_RENEW || cause == DIAL_STOP);
    world.connection = PLACES;
    world.facts.open = world.frozen = false;
    world.hello_ms = 0;
    world.stall = (stall_t){0};
}

static void step (const dial_event_t *event)
{
    dial_action_t action;
    world.facts.random = random_next (&world.random);
    dialer_step (&world.dialer, &world.facts, event);
    while (dialer_next (&world.dialer, &action))
        if (action.kind == DIAL_TRY)
            start_attempt (place_of (&action.way), action.credential);
        else if (action.kind == DIAL_CANCEL) {
            assert_true (world.attempts[place_of (&action.way)].due_ms);
            world.attempts[place_of (&action.way)].due_ms = 0;
        } else if (action.kind == DIAL_CLOSE || action.kind == DIAL_ABORT)
            close_connection (event->kind);
        else if (action.kind == DIAL_FIND && !world.directory_is_silent)
            world.found_ms = world.facts.now_ms + 1;
        else
            world.unreachable += action.kind == DIAL_UNREACHABLE;
    for (place_t place = LAN; place < PLACES; place++) { /* no socket leaks */
        const race_way_t *way = race_find (&world.dialer.race.ways, &names[place]);
        assert_int_equal (world.attempts[place].due_ms != 0, way && way_is_running (way));
    }
}
#define STEP(...) step (&(dial_event_t){.kind = __VA_ARGS__})

static void answer_attempt (place_t place)
{
    static const attempt_end_t ends[] = {[REFUSES] = ATTEMPT_NOT_CONNECTED,
                                         [DROPS] = ATTEMPT_FAILED,
                                         [STRANGER] = ATTEMPT_STRANGER,
                                         [REJECTS] = ATTEMPT_REJECTED};
    attempt_t *attempt = &world.attempts[place];
    const way_name_t *way = &names[place];
    if (attempt->answer >= STRANGER && place == LOOKUP)
        STEP (DIAL_RESOLVED, .way = way, .endpoints = &resolved);
    else if (attempt->answer >= STRANGER && !attempt->connected) {
        attempt->connected = true;
        attempt->due_ms += TRIP_MS;
        STEP (DIAL_ATTEMPT, .way = way, .connected = true);
    } else if (attempt->answer < MUTE)
        STEP (DIAL_ATTEMPT, .way = way, .connected = attempt->connected,
              .end = ends[attempt->answer], .text = "failed");
    else {
        STEP (DIAL_WON, .way = way);
        world.connection = place;
        world.hello_ms = attempt->answer == WORKS ? world.facts.now_ms + TRIP_MS : 0;
        world.wins++;
    }
}

static void tick (void)
{
    world.tick_ms += STALL_STEP_MS;
    if (world.facts.open) {
        bool moves = !world.frozen && world.answers[world.connection] == WORKS;
        stall_step (&world.stall, &(stall_sample_t){.received = world.stall.last.received + moves});
        STEP (DIAL_SAMPLE, .stall = &world.stall);
    }
    STEP (DIAL_TICK);
}

static int64_t earlier (int64_t a_ms, int64_t b_ms)
{
    return b_ms && b_ms < a_ms ? b_ms : a_ms;
}

static void run (int duration_ms)
{
    int64_t end_ms = world.facts.now_ms + duration_ms;
    while (world.facts.now_ms < end_ms) {
        int64_t now_ms = earlier (earlier (end_ms, world.tick_ms), world.dialer.due_ms);
        now_ms = earlier (earlier (now_ms, world.found_ms), world.hello_ms);
        for (place_t place = LAN; place < PLACES; place++)
            now_ms = earlier (now_ms, world.attempts[place].due_ms);
        world.facts.now_ms = now_ms;
        for (place_t place = LAN; place < PLACES; place++)
            if (world.attempts[place].due_ms == now_ms)
                answer_attempt (place);
        if (world.found_ms == now_ms) {
            world.found_ms = 0;
            STEP (DIAL_FOUND, .endpoints = &endpoints, .text = names[DETOUR].endpoint);
        }
        if (world.hello_ms == now_ms) {
            world.hello_ms = 0;
            world.facts.open = true;
            STEP (DIAL_HELLO);
        }
        if (world.dialer.due_ms == now_ms)
            STEP (DIAL_TIMER);
        if (world.tick_ms == now_ms)
            tick ();
    }
}

/*  A master is also behind a load balancer. Other peers are in the directory. */
typedef enum { TO_LANE, TO_MASTER } callee_t;

/*  All ways refuse at first. */
static void make_world (callee_t callee, uint64_t seed)
{
    memset (&world, 0, sizeof world);
    random_seed (&world.random, seed);
    world.all = (dialers_t){NULL, &shared, callee == TO_LANE, has_proxy};
    world.facts = (dial_facts_t){
        .now_ms = 1, .credentials = 1, .is_master = callee == TO_MASTER, .permitted = true};
    world.tick_ms = SECOND;
    world.connection = PLACES;
    world.answers[LOOKUP] = WORKS;
    dialer_init (&world.dialer, &world.all, &(record_key_t){{1}});
}

static int end_world (void **state)
{
    (void)state;
    STEP (DIAL_STOP);
    assert_false (world.dialer.due_ms || world.facts.open);
    dialer_free (&world.dialer);
    return 0;
}

static void dial (void)
{
    STEP (DIAL_START, .endpoints = &endpoints);
}

static void expect_connection (place_t place, int after_ms)
{
    run (after_ms);
    assert_int_equal (world.connection, place);
    assert_true (world.facts.open && !world.dialer.stalled);
}

/*  ---- single rules ------------------------------------------------------------------- */

static void wrong_and_silent_addresses_are_passed_over (void **state)
{
    (void)state;
    char text[200];
    make_world (TO_MASTER, 0);
    world.answers[LAN] = STRANGER;
    world.answers[NAMED] = DROPS;
    world.answers[DOOR] = WORKS;
    dial ();
    expect_connection (DOOR, RACE_STEP_MS + 6 * TRIP_MS);
    assert_string_equal (failures_text (&world.dialer.failures, text, sizeof text),
                         "10.0.0.1:1: failed; 192.0.2.1:1: no answer in time");
    assert_int_equal (world.unreachable, 0);
}

static void only_a_door_that_connects_gets_a_websocket (void **state)
{
    (void)state;
    make_world (TO_MASTER, 0);
    world.answers[WEBSOCKET] = WORKS;
    dial ();
    run (MINUTE);
    assert_true (world.unreachable && !world.tries[WEBSOCKET]);
    world.answers[DOOR] = STRANGER;
    expect_connection (WEBSOCKET, 4 * SECOND);
}

static void a_load_balancer_is_asked_quickly_but_not_forever (void **state)
{
    (void)state;
    make_world (TO_MASTER, 0);
    world.answers[SHARED] = STRANGER;
    dial ();
    run (12 * SECOND);
    assert_in_range (world.tries[SHARED], 30, 38);
    world.answers[SHARED] = WORKS;
    expect_connection (SHARED, 4 * SECOND);
}

static void callers_of_a_dead_master_spare_the_shared_endpoint (void **state)
{
    (void)state;
    make_world (TO_MASTER, 0);
    world.answers[LAN] = WORKS;
    world.answers[SHARED] = STRANGER;
    dial ();
    expect_connection (LAN, SECOND);
    world.answers[LAN] = REFUSES;
    STEP (DIAL_ENDED);
    run (3 * SECOND);
    assert_int_equal (world.tries[SHARED], 0);
    run (MINUTE);
    assert_in_range (world.tries[SHARED], 4, 6);
}

static void without_an_answer_the_given_endpoint_is_used (void **state)
{
    (void)state;
    make_world (TO_LANE, 0);
    world.directory_is_silent = true;
    world.answers[LAN] = WORKS;
    dial ();
    run (499);
    assert_int_equal (world.tries[LAN], 0);
    expect_connection (LAN, 1 + 3 * TRIP_MS);
}

static void keys_are_no_reason_for_a_detour (void **state)
{
    (void)state;
    make_world (TO_LANE, 0);
    world.answers[LAN] = REJECTS;
    world.answers[DETOUR] = WORKS;
    world.facts.credentials = 2;
    world.credential = 1;
    dial ();
    run (MINUTE);
    world.answers[LAN] = WORKS;
    expect_connection (LAN, 8 * SECOND);
    assert_int_equal (world.tries[DETOUR], 0);
}

static void a_restarted_peer_is_soon_reached_directly_again (void **state)
{
    (void)state;
    make_world (TO_LANE, 0);
    world.answers[LAN] = world.answers[DETOUR] = WORKS;
    dial ();
    expect_connection (LAN, SECOND);
    world.answers[LAN] = REFUSES;
    STEP (DIAL_ENDED);
    expect_connection (DETOUR, 2 * SECOND);
    world.answers[LAN] = WORKS;
    expect_connection (LAN, 5 * SECOND);
}

static void a_peer_that_is_not_permitted_is_not_dialled (void **state)
{
    (void)state;
    make_world (TO_MASTER, 0);
    world.facts.permitted = false;
    dial ();
    run (MINUTE);
    assert_true (world.unreachable && !world.tries[LAN]);
}

static void a_stalled_connection_stays_until_another_one_works (void **state)
{
    (void)state;
    make_world (TO_LANE, 0);
    world.answers[LAN] = WORKS;
    dial ();
    expect_connection (LAN, SECOND);
    world.answers[LAN] = HANGS;
    run (30 * SECOND);
    assert_true (world.dialer.stalled);
    world.answers[LAN] = WORKS;
    expect_connection (LAN, SECOND);
    assert_int_equal (world.wins, 1);
    world.frozen = true;
    expect_connection (LAN, STALL_PATIENCE_MS + SECOND);
    assert_int_equal (world.wins, 2);
    assert_false (world.dialer.small_segments);

    world.frozen = true; /* a second stall at once suggests a small MTU */
    world.answers[DETOUR] = WORKS;
    expect_connection (DETOUR, STALL_PATIENCE_MS);
    assert_true (world.dialer.has_small_segments);
    assert_false (world.dialer.has_tiny_segments);

    world.frozen = true; /* and a third one an even smaller one */
    expect_connection (DETOUR, STALL_PATIENCE_MS);
    assert_true (world.dialer.has_tiny_segments);
}

/*  ---- random faults -------------------------------------------------------------------- */

static void change_credentials (void)
{
    world.facts.credentials = 1 + draw (3);
    world.credential = draw (world.facts.credentials);
    STEP (DIAL_CREDENTIALS);
}

static void inject_fault (void)
{
    static const dialer_t other = {.facts.is_master = true};
    answer_t *answer = &world.answers[draw (PLACES)];
    /* clang-format off */
    switch (draw (18)) {
    case 0:  STEP (DIAL_ENDED); break;
    case 1:  STEP (DIAL_REFUSED); break;
    case 2:  STEP (DIAL_RENEW); break;
    case 3:  STEP (DIAL_MOVED, .endpoints = &endpoints); break;
    case 4:  STEP (DIAL_SMALL_SEGMENTS, .other = &other); break;
    case 5:  change_credentials (); break;
    case 6:  dial (); break;
    case 7:  world.frozen = !world.frozen; break;
    case 8:  world.directory_is_silent = !world.directory_is_silent; break;
    default: *answer = (answer_t)draw (ANSWERS);
    }
    /* clang-format on */
}

static void run_with_faults (uint64_t seed)
{
    make_world (seed % 2 ? TO_MASTER : TO_LANE, seed);
    world.has_proxy = draw (2);
    dial ();
    for (int i = 0; i < FAULTS; i++) {
        inject_fault ();
        run ((int)draw (1U << draw (17)));
    }

    /*  The faults end, and leave one poor way. Later the best one returns, unannounced. */
    place_t poor = !world.facts.is_master ? DETOUR : world.has_proxy ? PROXY : DOOR;
    for (place_t place = LAN; place < PLACES; place++)
        world.answers[place] = place == poor ? WORKS : draw (2) ? REFUSES : DROPS;
    world.directory_is_silent = false;
    expect_connection (poor, 2 * MINUTE);
    world.answers[LAN] = WORKS;
    /*  Only its worker can dial with small segments for a lane. */
    expect_connection (poor == DETOUR && world.dialer.small_segments ? DETOUR : LAN, 31 * MINUTE);
    end_world (NULL);
}

static char seed_line[40];

static void print_seed (int signal_number)
{
    (void)signal_number;
    (void)!write (STDERR_FILENO, seed_line, strlen (seed_line));
}

static void the_best_way_is_found_when_the_faults_end (void **state)
{
    (void)state;
    const char *only = getenv ("DIAL_SEED");
    uint64_t first = only ? strtoull (only, NULL, 10) : 1;
    setenv ("CMOCKA_TEST_ABORT", "1", 1); /* as a broken invariant does */
    signal (SIGABRT, print_seed);
    for (uint64_t seed = first; seed < first + (only ? 1 : SEEDS); seed++) {
        snprintf (seed_line, sizeof seed_line, "\nDIAL_SEED=%" PRIu64 "\n", seed);
        run_with_faults (seed);
    }
}

static int run_all (void)
{
#define TEST(name) cmocka_unit_test_teardown (name, end_world)
    const struct CMUnitTest tests[] = {
        TEST (wrong_and_silent_addresses_are_passed_over),
        TEST (only_a_door_that_connects_gets_a_websocket),
        TEST (a_load_balancer_is_asked_quickly_but_not_forever),
        TEST (callers_of_a_dead_master_spare_the_shared_endpoint),
        TEST (without_an_answer_the_given_endpoint_is_used),
        TEST (keys_are_no_reason_for_a_detour),
        TEST (a_restarted_peer_is_soon_reached_directly_again),
        TEST (a_peer_that_is_not_permitted_is_not_dialled),
        TEST (a_stalled_connection_stays_until_another_one_works),
        cmocka_unit_test (the_best_way_is_found_when_the_faults_end),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_DIAL, run_all);
}
