/*  run_test - an executor with changing orders, whose worker is stopped and restarted in every stage of a run

    The world plays "agent", "process" and "task_files", and knows the executor only by its messages.

        RUN_SEED=N run_test     runs only this seed
*/
#include "actors/executor/executor.h"
#include "actors/executor/resources/memory_watch.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/kept.h"
#include "actors/protocol/messages/restart.h"
#include "find_planted.h"
#include "runtime/random.h"
#include "runtime/simulator/harness.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

enum { SEEDS = 600, STEPS = 150, RANKS = 3, CORES = 2, GRACE_MS = 60000 };

typedef enum { PULLER, PREPARER, PROGRAM } task_kind_t;
typedef enum { FETCH, START, COPY, LAST_COPY, STORE, REQUESTS } request_t;
typedef enum {
    IDLE,
    FETCHING,
    PULLING,
    PREPARING,
    HELD,
    STARTING,
    RUNNING,
    STOPPING,
    KILLING,
    COPYING,
    STORING,
    STAGES
} stage_t;
typedef enum { RESTART_WORKER, STOP_WORKER, STOP_WORKER_NOW, DISTURBANCES } disturbance_t;

typedef struct {
    int64_t id, signalled_ns;
    uint64_t attempt;
    task_kind_t kind;
    bool is_signalled, is_killed, has_first_ended, is_above_limit;
    bool is_disturbed; /* before its first process has ended */
} process_t;

typedef struct {
    task_order_t order;
    bool is_listed;
    message_t *requests[REQUESTS];
    process_t process;
    bool has_image, has_environment;
    bool owes_copy, is_unheard;
    uint64_t started, succeeded, stored; /* the last attempt of which that is true */
    task_state_t reported;               /* without its texts */
} rank_t;

static struct {
    uint64_t seed;
    random_t random;
    harness_t *harness;
    adoption_t *adoption;
    rank_t ranks[RANKS];
    int64_t last_id;
    bool is_paused, ends, ends_now, has_ended;
} world;

static unsigned disturbed[DISTURBANCES][STAGES];

#define CHECK(condition) check (condition, #condition)
#define EACH_RANK()      for (rank_t *rank = world.ranks; rank < world.ranks + RANKS; rank++)
#define DELIVER(record, ...)                                                              \
    (harness_deliver (world.harness, NULL, &record##_record, &(record##_t){__VA_ARGS__}), \
     observe ())

static void check (bool holds, const char *text)
{
    if (!holds)
        fail_msg ("RUN_SEED=%" PRIu64 ": %s", world.seed, text);
}

static uint64_t draw (uint64_t bound)
{
    return random_below (&world.random, bound);
}

/*  ---- what the executor may do ---------------------------------------------------------- */

static bool is_wanted (const rank_t *rank, uint64_t attempt)
{
    return rank->is_listed && !rank->order.stop && rank->order.attempt == attempt && !world.ends;
}

static bool has_outputs (uint64_t attempt)
{
    return attempt % 4 != 0;
}

static bool is_grace_over (const process_t *process)
{
    return process->is_signalled &&
           harness_now (world.harness) >= process->signalled_ns + MS_TO_NS (GRACE_MS);
}

static void hold_request (rank_t *rank, request_t request)
{
    message_release (&rank->requests[request]);
    rank->requests[request] = message_retain ((message_t *)harness_message (world.harness));
}

static void see_start (const process_start_t *start)
{
    int busy = 0;
    EACH_RANK ()
        busy += rank->process.id != 0;
    rank_t *rank = &world.ranks[start->order.rank];
    const job_spec_t *spec = &start->order.spec;
    const task_kind_t kind = *spec->image && !rank->has_image              ? PULLER
                             : spec->setup.count && !rank->has_environment ? PREPARER
                                                                           : PROGRAM;
    CHECK (busy < CORES && !rank->process.id && !world.is_paused);
    CHECK (is_wanted (rank, start->order.attempt));
    CHECK (start->prepare == (kind != PROGRAM));
    CHECK (kind == PULLER || !*spec->image || *rank->order.image_digest);
    if (kind == PROGRAM) {
        CHECK (!rank->order.hold && rank->started != start->order.attempt);
        rank->started = start->order.attempt;
    }
    rank->process = (process_t){.id = ++world.last_id * RANKS + (rank - world.ranks),
                                .attempt = start->order.attempt,
                                .kind = kind};
    hold_request (rank, START);
}

static void see_signal (const process_signal_t *signal)
{
    rank_t *rank = &world.ranks[signal->id % RANKS];
    process_t *process = &rank->process;
    CHECK (process->id == signal->id && !process->is_killed && !world.is_paused);
    process->is_disturbed |= !process->has_first_ended;
    if (!strcmp (signal->signal, "KILL")) {
        CHECK (process->kind != PROGRAM || is_grace_over (process) || process->is_above_limit ||
               world.ends_now);
        process->is_killed = true;
    } else {
        CHECK (!process->is_signalled);
        CHECK (!is_wanted (rank, process->attempt) || process->has_first_ended ||
               (process->kind != PROGRAM && rank->order.spec.setup_timeout_ms));
        process->is_signalled = true;
        process->signalled_ns = harness_now (world.harness);
    }
}

static void see_pack (const bundle_pack_t *pack)
{
    rank_t *rank = &world.ranks[pack->rank];
    const request_t request = !pack->checkpoints ? STORE : pack->ended ? LAST_COPY : COPY;
    CHECK ((request == COPY) == (rank->process.id != 0));
    CHECK (!harness_count (world.harness, &tasks_stopped_record) || rank->is_unheard ||
           world.ends_now);
    hold_request (rank, request);
}

static void see_state (const task_state_t *state)
{
    rank_t *rank = &world.ranks[state->rank];
    rank->reported = *state;
    if (state->phase == TASK_ASSIGNED || state->phase == TASK_RUNNING)
        return;
    CHECK (!rank->process.id || rank->process.attempt != state->attempt);
    CHECK (!rank->owes_copy || world.ends);
    CHECK ((state->phase == TASK_SUCCEEDED) == (rank->succeeded == state->attempt));
    if (state->phase == TASK_SUCCEEDED && has_outputs (state->attempt))
        CHECK (state->outputs_lost != (rank->stored == state->attempt));
}

static void forget_preparation (rank_t *rank)
{
    rank->has_image = rank->has_environment = false;
}

static void observe (void)
{
    harness_t *harness = world.harness;
#define NEXT(record) \
    (harness_count (harness, &record##_record) ? harness_find (harness, record) : NULL)
    for (const preparation_drop_t *drop; (drop = NEXT (preparation_drop));)
        forget_preparation (&world.ranks[drop->rank]);
    for (const bundle_unpack_t *unpack; (unpack = NEXT (bundle_unpack));)
        hold_request (&world.ranks[unpack->rank], FETCH);
    for (const process_start_t *start; (start = NEXT (process_start));)
        see_start (start);
    for (const process_signal_t *signal; (signal = NEXT (process_signal));)
        see_signal (signal);
    for (const bundle_pack_t *pack; (pack = NEXT (bundle_pack));)
        see_pack (pack);
    for (const task_states_t *states; (states = NEXT (task_states));) {
        EACH_RANK ()
            rank->reported = (task_state_t){0};
        for (size_t i = 0; i < states->tasks.count; i++)
            see_state (&states->tasks.items[i]);
    }
    world.has_ended |= NEXT (tasks_stopped) != NULL;
    harness_clear (harness);

    EACH_RANK () {
        const process_t *process = &rank->process;
        if (!process->id || process->is_killed || rank->requests[START] || world.is_paused)
            continue;
        CHECK (!world.has_ended && !world.ends_now && !is_grace_over (process));
        CHECK (process->is_signalled ||
               (is_wanted (rank, process->attempt) && !process->has_first_ended));
    }
}

/*  ---- what the world does --------------------------------------------------------------- */

static void give_orders (void)
{
    task_order_t orders[RANKS];
    size_t count = 0;
    EACH_RANK ()
        if (rank->is_listed)
            orders[count++] = rank->order;
    DELIVER (task_orders, .tasks = {orders, count}, .capacity.cpu = CORES);
}

static void order_attempt (rank_t *chosen)
{
    static const char *word = "x";
    int others = 0;
    EACH_RANK ()
        others += rank != chosen && rank->is_listed && !rank->order.stop;
    if (others == CORES)
        return;
    task_order_t *order = &chosen->order;
    const uint64_t attempt = order->attempt + 1;
    record_init (&task_order_record, order);
    order->job_id = order->spec.name = "job";
    order->rank = (uint64_t)(chosen - world.ranks);
    order->attempt = attempt;
    order->submitted_ms = (int64_t)draw (4);
    order->hold = !draw (3);
    order->restarts = draw (2);
    order->keeps_last = true;
    order->image_digest = "";
    order->spec.aggregation.shards = draw (2);
    order->spec.image = draw (3) ? "" : "base";
    order->spec.setup = (record_strings_t){&word, !draw (3)};
    order->spec.setup_timeout_ms = draw (2) * 20000;
    order->spec.outputs = (record_strings_t){&word, has_outputs (attempt)};
    order->spec.stop.grace_ms = GRACE_MS;
    chosen->is_listed = true;
}

static void release (rank_t *rank)
{
    rank->order.hold = false;
    rank->order.image_digest = "sha256:1";
}

static void answer (rank_t *rank, request_t request, bool fails)
{
    message_t *message = rank->requests[request];
    if (!message)
        return;
    rank->requests[request] = NULL;
    rank->owes_copy &= request != LAST_COPY;
    rank->is_unheard &= request != COPY || fails;
    if (request == STORE && !fails)
        rank->stored = ((const bundle_pack_t *)message->body)->attempt;
    if (request == START && fails) {
        rank->process = (process_t){0};
        forget_preparation (rank);
    }
    if (fails)
        harness_reply_failure (world.harness, message, NEXUS_EXHAUSTED, "no room");
    else if (request == FETCH)
        harness_reply (world.harness, message, &bundle_unpacked_record, &(bundle_unpacked_t){0});
    else if (request == START)
        harness_reply (world.harness, message, &process_started_record,
                       &(process_started_t){.id = rank->process.id});
    else
        harness_reply (world.harness, message, &bundle_packed_record,
                       &(bundle_packed_t){.files = 1});
    message_release (&message);
    observe ();
}

static bool runs (const rank_t *rank)
{
    return rank->process.id && !rank->requests[START];
}

static void end_process (rank_t *rank, int64_t exit_code)
{
    const process_t process = rank->process;
    if (!runs (rank))
        return;
    rank->process = (process_t){0};
    rank->has_image |= process.kind == PULLER;
    rank->has_environment |= process.kind == PREPARER;
    if (process.kind == PROGRAM || exit_code)
        forget_preparation (rank);
    if (process.kind == PROGRAM && !exit_code && !process.is_disturbed)
        rank->succeeded = process.attempt;
    else if (process.kind == PROGRAM)
        rank->owes_copy = rank->is_listed && rank->order.restarts;
    DELIVER (process_ended, .id = process.id, .exit_code = exit_code,
             .image_digest = process.kind == PULLER && !exit_code ? "sha256:1" : "");
}

static void make_progress (rank_t *rank, bool fails)
{
    for (request_t request = FETCH; request < REQUESTS; request++)
        if (rank->requests[request]) {
            answer (rank, request, fails);
            return;
        }
    end_process (rank, fails);
}

static void misbehave (rank_t *rank)
{
    process_t *process = &rank->process;
    if (!runs (rank) || process->kind != PROGRAM)
        return;
    if (draw (2)) {
        process->has_first_ended = true;
        DELIVER (main_process_ended, .id = process->id);
    } else {
        process->is_above_limit = true;
        DELIVER (memory_peak, .id = process->id, .bytes = 1, .must_end = true);
    }
}

/*  No master takes files meanwhile. */
static void pass_time (int64_t ms)
{
    EACH_RANK ()
        answer (rank, START, false);
    harness_advance (world.harness, ms);
    observe ();
    EACH_RANK ()
        for (request_t request = COPY; request < REQUESTS; request++)
            if (rank->requests[request]) {
                rank->is_unheard = true;
                DELIVER (pack_progress, .request = rank->requests[request]->correlation,
                         .text = PACK_WAITS);
            }
}

/*  ---- the worker stops or restarts ------------------------------------------------------ */

static stage_t find_stage (const rank_t *rank)
{
    static const stage_t of_request[] = {
        [START] = STARTING, [LAST_COPY] = COPYING, [STORE] = STORING};
    static const stage_t of_kind[] = {PULLING, PREPARING, RUNNING};
    const process_t *process = &rank->process;
    for (request_t request = START; request < REQUESTS; request++)
        if (rank->requests[request] && request != COPY)
            return of_request[request];
    if (process->id)
        return process->is_killed      ? KILLING
               : process->is_signalled ? STOPPING
                                       : of_kind[process->kind];
    if (!rank->reported.attempt || rank->reported.phase != TASK_ASSIGNED)
        return IDLE;
    return rank->requests[FETCH] ? FETCHING : HELD;
}

static void end_executor (void)
{
    EACH_RANK ()
        for (request_t request = FETCH; request < REQUESTS; request++)
            message_release (&rank->requests[request]);
    harness_stop (world.harness);
    harness_destroy (&world.harness);
}

static void restart_worker (void)
{
    const int64_t until_ns = harness_now (world.harness) + MS_TO_NS (draw (5000));
    adoption_t *former = world.adoption;
    world.is_paused = true;
    DELIVER (restart_pause, .on = true);
    make_progress (&world.ranks[draw (RANKS)], false);
    EACH_RANK ()
        answer (rank, START, false); /* "restarter" waits for that */
    CHECK (!adoption_prepare (former, NULL));
    adoption_begin (former);
    end_executor ();

    world.adoption = adoption_new ();
    CHECK (!adoption_load (world.adoption, adoption_end (former, NULL), adopted_kinds, NULL));
    adoption_destroy (&former);
    world.harness = harness_new (&executor_behaviour, world.adoption, NULL, NULL);
    adoption_finish (world.adoption);
    harness_advance (world.harness, NS_TO_MS (until_ns - harness_now (world.harness)));
    give_orders ();
    world.is_paused = false;
    DELIVER (restart_pause, .on = false);
}

static void disturb (disturbance_t disturbance)
{
    EACH_RANK ()
        disturbed[disturbance][find_stage (rank)]++;
    world.ends = disturbance != RESTART_WORKER;
    world.ends_now = disturbance == STOP_WORKER_NOW;
    if (world.ends)
        DELIVER (tasks_stop, .now = world.ends_now);
    else
        restart_worker ();
}

static void take_random_step (void)
{
    rank_t *rank = &world.ranks[draw (RANKS)];
    /* clang-format off */
    switch (draw (20)) {
    case 0: order_attempt (rank); break;
    case 1: if (draw (2)) rank->order.stop = true; else rank->is_listed = false; break;
    case 2: case 3: case 4: if (find_stage (rank) == IDLE) order_attempt (rank); break;
    case 5: case 6: release (rank); break;
    case 7: case 8: misbehave (rank); return;
    case 9: case 10: pass_time ((int64_t)draw (25000)); return;
    case 11: if (!world.ends) disturb (RESTART_WORKER); return;
    default: make_progress (rank, !draw (8)); return;
    }
    /* clang-format on */
    give_orders ();
}

/*  Without further orders or faults, each run ends and leaves nothing behind. */
static void settle (void)
{
    EACH_RANK ()
        release (rank);
    give_orders ();
    for (int i = 0; i < 30; i++)
        EACH_RANK ()
            make_progress (rank, false);
    CHECK (world.ends == world.has_ended);
    EACH_RANK () {
        CHECK (find_stage (rank) == IDLE && rank->reported.phase != TASK_RUNNING);
        CHECK (!rank->has_image && !rank->has_environment);
        CHECK (world.ends || rank->reported.attempt == (rank->is_listed ? rank->order.attempt : 0));
    }
}

static void run_seed (uint64_t seed)
{
    memset (&world, 0, sizeof (world));
    world.seed = seed;
    random_seed (&world.random, seed);
    world.adoption = adoption_new ();
    world.harness = harness_new (&executor_behaviour, world.adoption, NULL, NULL);
    for (uint64_t steps = draw (STEPS); steps; steps--)
        take_random_step ();
    disturb ((disturbance_t)(seed % DISTURBANCES));
    for (uint64_t waits = draw (2) * 3; waits; waits--)
        pass_time (GRACE_MS / 4);
    for (uint64_t steps = draw (10); steps; steps--)
        take_random_step ();
    if (world.ends && draw (2))
        disturb (STOP_WORKER_NOW);
    settle ();
    end_executor ();
    adoption_destroy (&world.adoption);
}

static void runs_follow_their_orders_through_stops_and_restarts (void **state)
{
    (void)state;
    const char *only = getenv ("RUN_SEED");
    if (only) {
        run_seed (strtoull (only, NULL, 10));
        return;
    }
    for (uint64_t seed = 1; seed <= SEEDS; seed++)
        run_seed (seed);
    for (int disturbance = 0; disturbance < DISTURBANCES; disturbance++)
        for (int stage = 0; stage < STAGES; stage++)
            if (!disturbed[disturbance][stage])
                fail_msg ("no seed has had disturbance %d in stage %d", disturbance, stage);
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (runs_follow_their_orders_through_stops_and_restarts)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_RUN, run_all);
}
