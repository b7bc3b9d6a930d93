/*  slow_links_test - on any links, an elastic job starts, each newcomer trains, and the job ends

    All bounds follow from the bytes of the model and the rates of the links.

    Virtual time costs processor time, so a seed draws only models that the slowest uplink carries in
    NEXUS_UPLOAD_S seconds. With 32000, that is a billion parameters at 1 Mbit/s. NEXUS_SEEDS sets the number
    of seeds, NEXUS_SEED selects one, and NEXUS_VERBOSE prints the figures of each run. */
#include "links_world.h"
#include "runtime/planted.h"
#include "find_planted.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

#define MBIT 125000.0 /* bytes */
#define INT2 (2.25 / 32)
#define INT4 (4.25 / 32)
#define INT8 (8.125 / 32)

/*  For views and reports, in seconds. */
#define SLACK 10.0

static double now_s (const world_t *world)
{
    return (double)simulator_now (world->sim) / 1e9;
}

static uint64_t read_setting (const char *name, uint64_t otherwise)
{
    const char *text = getenv (name);
    return text ? strtoull (text, NULL, 10) : otherwise;
}

/*  ---- the bounds ----------------------------------------------------------------------------- */

/*  Returns the seconds in which a rank moves the model in float32, while all ranks use their links. */
static double model_s (const wiring_t *wiring, size_t rank, direction_t direction)
{
    return wiring->model_bytes / fmin (wiring->rates[rank][direction], wiring->shard_rate / RANKS);
}

static double slowest_model_s (const wiring_t *wiring, direction_t direction)
{
    double seconds = 0;
    for (size_t rank = 0; rank < RANKS; rank++)
        seconds = fmax (seconds, model_s (wiring, rank, direction));
    return seconds;
}

/*  Returns the seconds in which the slowest rank merges each fragment once. It may be two cycles behind. */
static double cycle_s (const world_t *world)
{
    const wiring_t *wiring = wiring_of (world);
    return wiring->encoded_share *
               (slowest_model_s (wiring, UP) + 3 * slowest_model_s (wiring, DOWN)) +
           (double)world->plan.fragments * world->plan.step_ms[0] / 1000;
}

/*  Returns how often a newcomer may pull the bytes of the model: once, and the changes of two laps. */
static double count_pulls (const wiring_t *wiring)
{
    return 1 + fmin (1, 6 * wiring->encoded_share) + 2 * wiring->encoded_share;
}

/*  Its merges may wait for the rounds of the others, and for the end of a pass. */
static double join_s (const world_t *world, size_t rank)
{
    const wiring_t *wiring = wiring_of (world);
    return count_pulls (wiring) * model_s (wiring, rank, DOWN) + 3 * cycle_s (world) + SLACK;
}

static void check_newcomers (world_t *world)
{
    const plan_t *plan = &world->plan;
    const wiring_t *wiring = wiring_of (world);
    for (size_t rank = 0; rank < RANKS; rank++) {
        const process_t *process = world->current[rank];
        const home_t *home = process ? home_of (process) : NULL;
        if (!home || process->has_stepped || !process->seen.timeline || home->model_bytes <= 0 ||
            process->seen.progress + 200 >= plan->passes * plan->batches)
            continue;
        expect (process, home->pulled <= count_pulls (wiring) * wiring->model_bytes,
                "a newcomer pulls too many bytes");
        expect (process,
                home->pulled <= 0 ||
                    now_s (world) - (double)home->reading_ns / 1e9 <= join_s (world, rank),
                "a newcomer does not train in time");
    }
}

static void run_checked (world_t *world, double seconds)
{
    const double end_s = now_s (world) + seconds;
    while (now_s (world) < end_s && !world->is_done[0] && !world->fault[0]) {
        run_for (world, SECONDS (1));
        check_newcomers (world);
    }
    if (world->fault[0])
        fail_msg ("seed %d: %s", (int)simulator_seed (world->sim), world->fault);
}

/*  Runs until the aggregators have the first model. */
static void start (world_t *world, double limit_s)
{
    bool has_started = false;
    while (!has_started && now_s (world) < limit_s) {
        run_checked (world, 1);
        for (size_t rank = 0; rank < RANKS; rank++)
            has_started |= world->current[rank] && world->current[rank]->timeline;
    }
    if (!has_started)
        fail_msg ("seed %d: the job does not start in %.0f s, with %d founders",
                  (int)simulator_seed (world->sim), limit_s, (int)world->timelines);
}

static void start_with_one_upload (world_t *world)
{
    const network_t *network = world->network;
    start (world, model_s (&network->wiring, 0, UP) + SLACK);
    assert_int_equal (world->timelines, 1);
    assert_true (network->given < 1.001 * network->wiring.model_bytes);
}

/*  Each founder may be silent for twice as long as the one before, until that is enough for a window. */
static void start_despite_silence (world_t *world)
{
    const wiring_t *wiring = wiring_of (world);
    const double upload_s = slowest_model_s (wiring, UP);
    start (world, upload_s * (1 + 2 * MODEL_WINDOW_BYTES / wiring->model_bytes) + SLACK);
}

/*  Runs the job to its end, and frees the world. One rank alone could train the rest. */
static void finish_job (world_t *world)
{
    const plan_t *plan = &world->plan;
    const intervals_t all = {&(interval_t){0, position_place (plan->passes, 0)}, 1, 1};
    const double steps_s = 1.1 * (double)(plan->passes * plan->batches) * plan->step_ms[0] / 1000;
    double joins_s = 0;
    for (size_t rank = 0; rank < RANKS; rank++)
        joins_s = fmax (joins_s, join_s (world, rank));
    run_checked (world, joins_s + steps_s + (double)plan->passes * (4 * cycle_s (world) + SLACK));
    if (getenv ("NEXUS_VERBOSE"))
        printf ("seed %d: %.0f MB, %.0f s, %d cycles, %d rejected, %zu processes, %d trained\n",
                (int)simulator_seed (world->sim), wiring_of (world)->model_bytes / 1e6,
                now_s (world), (int)world->cycles, (int)world->rejected, world->count,
                (int)world->trained);
    if (!world->is_done[0])
        fail_msg ("seed %d: the job does not end", (int)simulator_seed (world->sim));
    for (size_t i = 0; i < plan->fragments; i++)
        assert_true (covers (plan, &world->results[i].batches, &all));
    free_wired_world (world);
}

/*  ---- cases ---------------------------------------------------------------------------------- */

/*  Downlinks are five times as fast as uplinks. */
static wiring_t wire (double parameters, const double uplinks_mbit[RANKS])
{
    wiring_t wiring = {4 * parameters, INT2, .shard_rate = 4000 * MBIT};
    for (size_t rank = 0; rank < RANKS; rank++) {
        wiring.rates[rank][UP] = uplinks_mbit[rank] * MBIT;
        wiring.rates[rank][DOWN] = 5 * uplinks_mbit[rank] * MBIT;
    }
    return wiring;
}

static const plan_t short_job = {1, 200, 1, 20, 2, .step_ms = {1000, 1000, 1000, 1000},
                                 .delay_ms = 15};

static void a_founder_on_a_slow_uplink_sends_its_model_once (void **state)
{
    (void)state;
    const wiring_t wiring = wire (4e6, (double[]){1, 1, 1, 1});
    world_t *world = new_wired_world (1, &short_job, &wiring);
    run_checked (world, 56);
    assert_string_equal (world->current[1]->seen.waits_for,
                         "rank 0 sets the parameters: 6.00 MiB of 15.3 MiB");
    start_with_one_upload (world);
    finish_job (world);
}

static void a_job_starts_although_reports_wait_behind_the_model (void **state)
{
    (void)state;
    wiring_t wiring = wire (4e6, (double[]){1, 1, 1, 1});
    wiring.is_in_order = true;
    world_t *world = new_wired_world (1, &short_job, &wiring);
    start_despite_silence (world);
    finish_job (world);
}

/*  Without it, the others would make 30 cycles while the newcomer reads. */
static void the_others_go_on_exchanging_while_a_newcomer_reads (void **state)
{
    (void)state;
    const wiring_t wiring = wire (25e6, (double[]){200, 200, 200, 2});
    plan_t plan = {1, 3000, 6, 10, 2, .step_ms = {250, 250, 250}, .delay_ms = 15};
    world_t *world = new_wired_world (1, &plan, &wiring);
    start_with_one_upload (world);
    run_checked (world, 20);
    world->plan.step_ms[3] = 250;
    place (world, 3);
    const process_t *newcomer = world->current[3];
    const double begun_s = now_s (world), read_s = model_s (&wiring, 3, DOWN);
    const uint64_t trained = world->trained;
    while (!newcomer->has_stepped) {
        const uint64_t opened = participant_of (world->current[0])->position.counters.opened;
        run_checked (world, read_s / 8);
        assert_true (participant_of (world->current[0])->position.counters.opened > opened);
    }
    assert_true ((double)(world->trained - trained) > 0.95 * 12 * (now_s (world) - begun_s));
    assert_true (home_of (newcomer)->pulled < 1.4 * wiring.model_bytes);
    assert_int_equal (world->rejected, 0);
    finish_job (world);
}

static void a_rank_that_returns_from_a_long_test_catches_up (void **state)
{
    (void)state;
    const wiring_t wiring = wire (25e6, (double[]){200, 200, 200, 4});
    const plan_t plan = {1, 4000, 6, 10, 2, .step_ms = {250, 250, 250, 250}, .delay_ms = 15};
    world_t *world = new_wired_world (1, &plan, &wiring);
    start_with_one_upload (world);
    run_checked (world, join_s (world, 3));
    const participant_t *slow = participant_of (world->current[3]);
    world->current[3]->pause_ns = SECONDS (60);
    run_checked (world, 61);
    const uint64_t batches = slow->batches, cycles = world->cycles;
    assert_true (participant_catches_up (slow));
    run_checked (world, model_s (&wiring, 3, DOWN));
    assert_true (world->cycles >= cycles + 2);
    run_checked (world, join_s (world, 3) - model_s (&wiring, 3, DOWN));
    assert_true (slow->batches > batches);
    finish_job (world);
}

static void a_reader_without_progress_does_not_stop_the_rounds (void **state)
{
    (void)state;
    wiring_t wiring = wire (25e6, (double[]){200, 200, 200, 200});
    const plan_t plan = {1, 1500, 6, 10, 2, .step_ms = {250, 250, 250, 250}, .delay_ms = 15};
    wiring.rates[3][DOWN] = 1000;
    world_t *world = new_wired_world (1, &plan, &wiring);
    run_for (world, SECONDS (40));
    const uint64_t cycles = world->cycles;
    run_for (world, SECONDS (25));
    assert_true (world->cycles >= cycles + 8);
    finish_job (world);
}

static void the_others_keep_their_cycle_beside_a_late_rank (void **state)
{
    (void)state;
    const wiring_t wiring = wire (25e6, (double[]){200, 200, 200, 8});
    const plan_t plan = {1, 3000, 6, 10, 2, .step_ms = {250, 250, 250, 250}, .delay_ms = 15};
    world_t *world = new_wired_world (1, &plan, &wiring);
    start_with_one_upload (world);
    run_checked (world, join_s (world, 3));
    for (size_t rank = 0; rank < RANKS; rank++) {
        world->current[rank]->counters.link_rate = (uint64_t)wiring.rates[rank][UP];
        participant_propose_roles (participant_of (world->current[rank]), &(link_class_t){0},
                                   (uint64_t)(50 * MBIT), 1);
    }
    const uint64_t cycles = world->cycles, batches = participant_of (world->current[3])->batches;
    run_checked (world, 50);
    assert_true (world->cycles >= cycles + 19);
    assert_true (participant_of (world->current[3])->batches > batches);
    finish_job (world);
}

/*  ---- seeds ---------------------------------------------------------------------------------- */

/*  Returns a number between the two, each power of ten with the same chance. */
static double draw_between (world_t *dice, double low, double high)
{
    return low * pow (high / low, (double)draw (dice, 1001) / 1000);
}

/*  Odd seeds have the largest model that the time allows. */
static wiring_t draw_wiring (world_t *dice, uint64_t seed)
{
    const double slowest = seed % 4 == 1 ? 1 : draw_between (dice, 1, 1000);
    double uplinks[RANKS];
    for (size_t rank = 0; rank < RANKS; rank++)
        uplinks[rank] = seed % 3 ? draw_between (dice, slowest, 1000) : slowest;
    uplinks[draw (dice, RANKS)] = slowest;
    const double upload_s = (double)read_setting ("NEXUS_UPLOAD_S", 300);
    const double most = fmin (1e9, upload_s * slowest * MBIT / 4);
    wiring_t wiring = wire (seed % 2 ? most : draw_between (dice, 1e6, most), uplinks);
    wiring.encoded_share = (const double[]){INT2, INT2, INT4, INT8}[draw (dice, 4)];
    wiring.is_in_order = seed % 4 == 1;
    if (draw (dice, 2)) /* the aggregators are in the homes */
        wiring.shard_rate = (uplinks[0] + uplinks[1] + uplinks[2] + uplinks[3]) * MBIT;
    return wiring;
}

static void run_seed (uint64_t seed)
{
    world_t *dice = memory_new (sizeof (*dice));
    dice->random = seed * 104729;
    const wiring_t wiring = draw_wiring (dice, seed);
    plan_t plan = {.passes = 1 + draw (dice, 2),
                   .fragments = (uint64_t)fmin (FRAGMENTS_MAX, ceil (wiring.model_bytes / (16 << 20))),
                   .every = 2 + draw (dice, 20),
                   .min_ranks = 1,
                   .prefetch = draw (dice, 5),
                   .delay_ms = (double)(1 + draw (dice, 100))};
    free (dice);
    /*  The training lasts for some reads of the model. */
    const double read_s = slowest_model_s (&wiring, DOWN), step_ms = fmax (200, 10 * read_s);
    plan.batches = 2400 / plan.passes;
    plan.step_ms[0] = plan.step_ms[1] = step_ms;
    world_t *world = new_wired_world (seed, &plan, &wiring);
    world->view_delay_ms = 1000;
    world->plan.step_ms[2] = world->plan.step_ms[3] = step_ms;
    (wiring.is_in_order ? start_despite_silence : start_with_one_upload) (world);
    ((network_t *)world->network)->wiring.is_in_order = false; /* the bounds do not allow for that */
    while (world->trained < 1200 && world->count < 12) {
        const size_t rank = 1 + draw (world, RANKS - 1);
        run_checked (world, (double)draw (world, 100) * step_ms / 1000);
        vacate (world, rank, true);
        if (draw (world, 4))
            place (world, rank);
    }
    finish_job (world);
}

static void each_job_starts_and_ends_and_each_newcomer_trains (void **state)
{
    (void)state;
    const uint64_t first = read_setting ("NEXUS_SEED", 1);
    const uint64_t count = getenv ("NEXUS_SEED") ? 1 : read_setting ("NEXUS_SEEDS", 12);
    for (uint64_t seed = first; seed < first + count; seed++)
        run_seed (seed);
}

static const struct CMUnitTest tests[] = {
    cmocka_unit_test (a_founder_on_a_slow_uplink_sends_its_model_once),
    cmocka_unit_test (a_job_starts_although_reports_wait_behind_the_model),
    cmocka_unit_test (the_others_go_on_exchanging_while_a_newcomer_reads),
    cmocka_unit_test (a_rank_that_returns_from_a_long_test_catches_up),
    cmocka_unit_test (a_reader_without_progress_does_not_stop_the_rounds),
    cmocka_unit_test (the_others_keep_their_cycle_beside_a_late_rank),
    cmocka_unit_test (each_job_starts_and_ends_and_each_newcomer_trains),
};

static int run_all (void)
{
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_LINKS, run_all);
}
