/*  coordinator_test - an elastic job trains each batch about once, whatever happens to its ranks

    coordinator_world.h checks the invariants "batches" and "no way back" of docs/internals/elastic.md
    all the time. The tests here add faults, and check "no waiting" and "the end".
    NEXUS_SEEDS sets the number of seeds, NEXUS_SEED selects one, and NEXUS_VERBOSE prints the
    figures of each run. */
#include "actors/aggregator/coordinator/machine.h"
#include "coordinator_world.h"
#include "runtime/planted.h"
#include "find_planted.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

typedef struct {
    double seconds, speed,
        repeats; /* speed: distinct batches, as a share of the live ranks' capacity */
    double longest_wait; /* in seconds, for a lease or the end of a pass */
    uint64_t rejected, timelines, cycles;
    bool is_complete; /* the last model of rank 0 contains all batches */
} outcome_t;

static const plan_t usual = {.passes = 2,
                             .batches = 1500,
                             .fragments = 3,
                             .every = 30,
                             .min_ranks = 1,
                             .prefetch = 4,
                             .step_ms = {50, 50, 100, 250},
                             .link_ms = {40, 40, 40, 40},
                             .delay_ms = 20};

/*  Runs the job to its end, and frees the world. */
static outcome_t complete (world_t *world, int64_t limit_s)
{
    const plan_t *plan = &world->plan;
    const double batches = (double)(plan->passes * plan->batches);
    const intervals_t all = {&(interval_t){0, position_place (plan->passes, 0)}, 1, 1};
    run_for (world, SECONDS (limit_s));
    outcome_t outcome = {.seconds = (double)world->end_ns / 1e9,
                         .speed = batches / world->capacity,
                         .repeats = (double)world->trained / batches - 1,
                         .longest_wait = (double)world->longest_wait_ns / 1e9,
                         .rejected = world->rejected,
                         .timelines = world->timelines,
                         .cycles = world->cycles,
                         .is_complete = true};
    for (size_t i = 0; i < plan->fragments; i++)
        outcome.is_complete &= covers (plan, &world->results[i].batches, &all);
    if (getenv ("NEXUS_VERBOSE"))
        printf ("seed %d: %.1f s, speed %.3f, repeats %.3f, %d cycles, %d rejected, %d timelines, "
                "%zu processes, %d checkpoints, longest wait %.1f s\n",
                (int)simulator_seed (world->sim), outcome.seconds, outcome.speed, outcome.repeats,
                (int)outcome.cycles, (int)outcome.rejected, (int)outcome.timelines, world->count,
                (int)world->checkpoints, outcome.longest_wait);
    if (world->fault[0] || !world->is_done[0])
        fail_msg ("seed %d: %s", (int)simulator_seed (world->sim),
                  world->fault[0] ? world->fault : "the job does not end");
    free_world (world);
    return outcome;
}

static outcome_t run_plan (const plan_t *plan, int64_t limit_s)
{
    const outcome_t outcome = complete (new_world (1, plan), limit_s);
    assert_true (outcome.is_complete);
    assert_int_equal (outcome.timelines, 1);
    return outcome;
}

/*  ---- speed and repeats ---------------------------------------------------------------------- */

static void unequal_ranks_reach_their_summed_speed (void **state)
{
    (void)state;
    const outcome_t outcome = run_plan (&usual, 100);
    assert_true (outcome.speed > 0.95 && outcome.repeats < 0.005);
    assert_int_equal (outcome.rejected, 0);
    assert_in_range (outcome.cycles, 36, 42); /* the fastest rank trains 1,111 batches */
}

static void a_kill_every_ten_cycles_costs_few_repeats (void **state)
{
    (void)state;
    plan_t plan = usual;
    plan.passes = 3;
    plan.batches = 3000;
    world_t *world = new_world (1, &plan);
    for (size_t kills = 0; !world->is_done[0] && !world->fault[0] && kills < 20; kills++) {
        run_for (world, MS_TO_NS (12000 + 50 * draw (world, 40)));
        if (world->passes + 1 == plan.passes && world->trained > 8000)
            break;
        vacate (world, kills % RANKS, true);
        run_for (world, SECONDS (2));
        place (world, kills % RANKS);
    }
    assert_true (world->count >= RANKS + 10);
    const outcome_t outcome = complete (world, 100);
    assert_true (outcome.is_complete && outcome.speed > 0.9 && outcome.repeats < 0.05);
}

static void quick_steps_do_not_wait_for_a_far_coordinator (void **state)
{
    (void)state;
    const plan_t plan = {1, 16000, 2, 500, 1, .prefetch = 16, .step_ms = {1, 2}, .delay_ms = 100};
    const outcome_t outcome = run_plan (&plan, 30);
    assert_true (outcome.seconds < 16000 / 1500.0 + 2.5 && outcome.repeats < 0.01);
}

static void steps_of_minutes_are_no_stall (void **state)
{
    (void)state;
    const plan_t plan = {1, 40, 2, 4, 1, .step_ms = {60000, 120000}, .delay_ms = 20};
    const outcome_t outcome = run_plan (&plan, 3000);
    assert_true (outcome.speed > 0.9 && outcome.repeats < 0.03);
}

static void passes_of_three_batches_have_no_repeats (void **state)
{
    (void)state;
    plan_t plan = usual;
    plan.passes = 20;
    plan.batches = 3;
    const outcome_t outcome = run_plan (&plan, 30);
    assert_true (outcome.repeats < 0.05);
}

static void a_first_step_of_a_minute_loses_nothing (void **state)
{
    (void)state;
    plan_t plan = usual;
    plan.first_step_ms = 60000;
    plan.prefetch = 16;
    const outcome_t outcome = run_plan (&plan, 200);
    assert_true (outcome.seconds < 60 + 60 && outcome.repeats < 0.02);
}

/*  ---- slow links and absent ranks ------------------------------------------------------------ */

static void a_slow_link_stretches_the_cycle_and_loses_nothing (void **state)
{
    (void)state;
    plan_t plan = usual;
    plan.passes = 1;
    plan.batches = 6000;
    plan.link_ms[1] = 4000; /* a cycle takes 12 s instead of 1.5 */
    const outcome_t outcome = run_plan (&plan, 200);
    assert_int_equal (outcome.rejected, 0);
    assert_true (outcome.repeats < 0.005 && outcome.seconds < 111 + 2 * 12);
}

static void a_first_merge_of_a_minute_is_not_rejected (void **state)
{
    (void)state;
    const plan_t plan = {
        1, 2000, 1, 10, 1, .step_ms = {100, 100}, .link_ms = {40, 60000}, .delay_ms = 20};
    assert_int_equal (run_plan (&plan, 600).rejected, 0);
}

/*  Its first merge is the closing one, and takes longer than the grace. */
static void a_late_push_after_the_last_pass_reaches_the_model (void **state)
{
    (void)state;
    const plan_t plan = {
        1, 100, 2, 500, 1, .step_ms = {100, 100}, .link_ms = {40, 40000}, .delay_ms = 20};
    world_t *world = new_world (1, &plan);
    run_for (world, SECONDS (600));
    assert_int_equal (world->shards[0].last_weight, world->trained);
    const outcome_t outcome = complete (world, 0);
    assert_true (outcome.is_complete && outcome.cycles == 2);
}

/*  Rank 1 is late in the closing cycle. Before that is repeated, the links get these times. */
static world_t *repeat_closing_cycle (double link_0_ms, double link_1_ms)
{
    const plan_t plan = {
        1, 100, 1, 500, 1, .step_ms = {100, 100}, .link_ms = {40, 40000}, .delay_ms = 20};
    world_t *world = new_world (1, &plan);
    run_for (world, SECONDS (20));
    world->plan.link_ms[0] = link_0_ms;
    world->plan.link_ms[1] = link_1_ms;
    run_for (world, SECONDS (900));
    return world;
}

static void a_repeated_closing_cycle_waits_for_the_ranks_that_were_in_time (void **state)
{
    (void)state;
    world_t *world = repeat_closing_cycle (500, 40);
    assert_int_equal (world->shards[0].last_weight, world->trained);
    const outcome_t outcome = complete (world, 0);
    assert_true (outcome.is_complete && outcome.cycles == 2);
}

/*  Returns whether each rank has ended with the model of the shards. */
static bool has_one_model (const world_t *world)
{
    bool is_same = true;
    for (size_t i = 0; i < world->count; i++)
        for (size_t fragment = 0; fragment < world->plan.fragments; fragment++)
            is_same &= world->processes[i]->bases[fragment].version ==
                       world->shards[fragment].base.version;
    return is_same;
}

/*  The late push of rank 0 stays behind. The cycle that a restarted rank requests must not apply it. */
static void a_late_push_in_a_repeated_closing_cycle_does_not_change_the_final_model (void **state)
{
    (void)state;
    world_t *world = repeat_closing_cycle (300000, 40);
    assert_true (has_one_model (world));
    participant_t *late = participant_of (world->processes[0]);
    participant_train (late, world->timeline, simulator_now (world->sim));
    participant_request_cycle (late, simulator_now (world->sim));
    assert_true (late->stint.wants_round <= world->shards[0].closed);
    assert_true (complete (world, 0).is_complete);
}

static void a_rank_that_stalls_through_the_end_gets_the_final_model (void **state)
{
    (void)state;
    const plan_t plan = {
        1, 100, 2, 20, 1, .step_ms = {100, 100}, .link_ms = {40, 40}, .delay_ms = 20};
    world_t *world = new_world (1, &plan);
    run_for (world, SECONDS (4));
    freeze (world, 0, true);
    run_for (world, SECONDS (60));
    freeze (world, 0, false);
    run_for (world, SECONDS (60));
    assert_true (has_one_model (world));
    assert_true (complete (world, 0).is_complete);
}

/*  A rank that has tested its model before the closing cycle requests a cycle at its end. */
static void a_request_during_the_closing_cycle_adds_no_cycle (void **state)
{
    (void)state;
    const plan_t plan = {
        1, 100, 4, 500, 1, .step_ms = {100, 100}, .link_ms = {1000, 1000}, .delay_ms = 20};
    world_t *world = new_world (1, &plan);
    while (!world->current[1]->seen.passes)
        run_for (world, MS_TO_NS (50));
    participant_request_cycle (participant_of (world->current[1]), simulator_now (world->sim));
    const outcome_t outcome = complete (world, 100);
    assert_true (outcome.is_complete);
    assert_int_equal (outcome.cycles, 1);
}

/*  With quick steps, a rank trains on and opens rounds before it hears of the end of the last pass. */
static void all_ranks_end_with_the_same_model (void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 200; seed++) {
        world_t dice = {.random = seed * 104729};
        plan_t plan = {.passes = 1,
                       .batches = 100 + draw (&dice, 100),
                       .fragments = 1 + draw (&dice, 3),
                       .every = 1 + draw (&dice, 8),
                       .min_ranks = 1,
                       .waits = seed % 4 == 0,
                       .prefetch = draw (&dice, 20),
                       .delay_ms = (double)(1 + draw (&dice, 10))};
        for (size_t rank = 0; rank < 2 + seed % 3; rank++) {
            plan.step_ms[rank] = (double)(2 + draw (&dice, 20));
            plan.link_ms[rank] = (double)draw (&dice, 10);
        }
        world_t *world = new_world (seed, &plan);
        world->outlives_rank_0 = true;
        simulator_set (world->sim, SIMULATOR_JITTER_MS, (double)draw (world, 30));
        run_for (world, SECONDS (60));
        if (!has_one_model (world))
            fail_msg ("seed %d: the ranks end with different models", (int)seed);
        assert_true (complete (world, 0).is_complete);
    }
}

static void ranks_that_wait_for_each_round_do_not_wait_for_slow_ranks (void **state)
{
    (void)state;
    plan_t plan = {1,
                   600,
                   3,
                   1,
                   1,
                   true,
                   .step_ms = {100, 100, 200, 500},
                   .link_ms = {1, 1, 1, 1},
                   .delay_ms = 0.5};
    const outcome_t outcome = run_plan (&plan, 100);
    assert_int_equal (outcome.rejected, 0);
    assert_true (outcome.speed > 0.7 && outcome.cycles > 150);
}

static void one_rank_merges_after_each_step_if_every_is_1 (void **state)
{
    (void)state;
    const plan_t plan = {1, 100, 5, 1, 1, true, .step_ms = {20}, .delay_ms = 1};
    assert_int_equal (run_plan (&plan, 30).cycles, 100);
}

static void a_frozen_or_testing_rank_delays_nobody (void **state)
{
    (void)state;
    for (int is_frozen = 0; is_frozen < 2; is_frozen++) {
        world_t *world = new_world (1, &usual);
        run_for (world, SECONDS (10));
        if (is_frozen)
            freeze (world, 1, true);
        else
            world->current[1]->pause_ns = SECONDS (1000);
        const outcome_t outcome = complete (world, 200);
        /*  540 batches in 10 s, and the others at 34 a second. */
        assert_true (outcome.is_complete && outcome.seconds < 10 + 2460 / 34.0 + 5);
        assert_true (outcome.cycles > 48);
    }
}

static void a_rank_that_tests_between_passes_returns_without_a_loss (void **state)
{
    (void)state;
    plan_t plan = usual;
    plan.test_ms[1] = 20000;
    const outcome_t outcome = run_plan (&plan, 200);
    assert_int_equal (outcome.rejected, 0);
    assert_true (outcome.seconds < (3000 + 20 * 20) / 54.0 + 4 && outcome.repeats < 0.01);
}

static void idle_ranks_take_over_from_a_rank_that_has_become_slow (void **state)
{
    (void)state;
    plan_t plan = usual;
    plan.passes = 1;
    world_t *world = new_world (1, &plan);
    run_for (world, SECONDS (24));
    world->plan.step_ms[1] = 1500;
    assert_true (complete (world, 100).seconds < 24 + 210 / 34.0 + 5);
}

/*  A program reports a batch at the optimizer's step. It may spend nearly all its time after that. */
static void no_rank_waits_for_more_than_three_steps_at_the_end_of_a_pass (void **state)
{
    (void)state;
    static const double tails[] = {0, 0.5, 0.9975};
    for (uint64_t seed = 1; seed <= 12; seed++) {
        const plan_t plan = {.passes = 1,
                             .batches = 200 + 17 * seed,
                             .fragments = 1,
                             .every = seed % 4 < 2 ? 20 : 1,
                             .min_ranks = 1,
                             .waits = seed % 2,
                             .step_ms = {400, 400, 400, 400},
                             .delay_ms = 1,
                             .tail = tails[seed % 3]};
        world_t *world = new_world (seed, &plan);
        for (size_t rank = 1; rank < RANKS; rank++) /* processes do not start together */
            world->current[rank]->pause_ns = MS_TO_NS (draw (world, 8000));
        run_for (world, SECONDS (20));
        for (size_t rank = 0; rank < RANKS; rank++)
            assert_in_range (participant_of (world->current[rank])->timing.steps.unit_ns,
                             MS_TO_NS (360), MS_TO_NS (440));
        const outcome_t outcome = complete (world, 200);
        assert_true (outcome.is_complete && outcome.longest_wait < 3 * 0.4);
        assert_true (outcome.repeats < 0.02);
    }
}

static void batches_are_taken_over_again_if_the_taker_becomes_slow (void **state)
{
    (void)state;
    const plan_t plan = {1, 400, 1, 2000, 1, .step_ms = {100, 100, 100, 100}, .delay_ms = 1};
    world_t *world = new_world (1, &plan);
    run_for (world, SECONDS (1));
    world->plan.step_ms[1] = 1500;
    const machine_t *machine = simulator_state (
        world->sim, 0, COORDINATION_COORDINATOR, shard_instance ("job", 0)); /* its first field */
    const peer_t *const peers = machine->peers.items;
    while (!peers[1].yielded.count && !world->is_done[0])
        run_for (world, MS_TO_NS (50));
    const interval_t taken = peers[1].yielded.items[peers[1].yielded.count - 1];
    size_t taker = 0;
    while (!intervals_size_within (&peers[taker].leased, taken.stop - 1, taken.stop))
        assert_true (++taker < RANKS);
    assert_true (peers[taker].held > 10);
    world->plan.step_ms[taker] = 1500;
    assert_true (complete (world, 100).longest_wait < 4 * 1.5);
}

/*  Returns a job just before the end of its pass. Rank 3 has joined after the last round, so it has never merged. */
static world_t *end_with_newcomer (double link_ms)
{
    const plan_t plan = {
        1, 1100, 1, 100, 1, .step_ms = {100, 100, 100}, .link_ms = {40, 40, 40, link_ms}, .delay_ms = 20};
    world_t *world = new_world (1, &plan);
    run_for (world, SECONDS (32));
    world->plan.step_ms[3] = 100;
    place (world, 3);
    while (world->trained < plan.batches)
        run_for (world, MS_TO_NS (10));
    assert_true (participant_of (world->current[3])->batches > 0);
    assert_int_equal (participant_of (world->current[3])->timing.deliveries.count, 0);
    return world;
}

static void a_newcomer_does_not_lengthen_the_wait_for_a_lost_rank (void **state)
{
    (void)state;
    world_t *world = end_with_newcomer (40);
    while (!world->passes)
        run_for (world, MS_TO_NS (1));
    freeze (world, world->current[1]->seen.passes ? 2 : 1, true);
    run_for (world, SECONDS (4));
    assert_true (world->is_done[0]);
    /*  Nor does that wait count as the time of a merge, and so lengthen the next one. */
    const samples_t *merges = &participant_of (world->processes[0])->timing.deliveries;
    assert_true (world->processes[0]->flights[0].waited_ns > SECONDS (2));
    assert_in_range (merges->ns[merges->count - 1], MS_TO_NS (80), MS_TO_NS (200));
    complete (world, 0);
}

static void a_newcomer_on_a_slow_link_loses_nothing_at_the_end (void **state)
{
    (void)state;
    assert_true (complete (end_with_newcomer (20000), 200).is_complete);
}

/*  With so few unmerged batches, each rank weighs as little as one of a large job. */
static void the_last_batches_of_a_silent_rank_are_leased_again_soon (void **state)
{
    (void)state;
    const plan_t plan = {1, 400, 1, 2, 1, .step_ms = {100, 100, 100, 100}, .delay_ms = 1};
    world_t *world = new_world (1, &plan);
    while (world->trained < plan.batches - 12)
        run_for (world, MS_TO_NS (10));
    freeze (world, 1, true);
    run_for (world, SECONDS (1));
    assert_true (world->trained >= plan.batches);
    assert_true (complete (world, 100).repeats < 0.02);
}

/*  ---- coordinators and timelines ------------------------------------------------------------- */

static void the_loss_of_both_coordinators_costs_no_work (void **state)
{
    (void)state;
    world_t *world = new_world (1, &usual);
    run_for (world, SECONDS (10));
    replace_coordinator (world, 0);
    run_for (world, SECONDS (10));
    make_ready (world);
    run_for (world, SECONDS (15));
    /*  A new rank reports first, and knows nothing. */
    for (size_t rank = 1; rank < RANKS; rank++)
        for (unsigned worker = 0; worker < WORKERS; worker++)
            simulator_clog (world->sim, world->current[rank]->node, worker, SECONDS (3));
    vacate (world, 0, true);
    place (world, 0);
    replace_coordinator (world, 0);
    replace_coordinator (world, 1);
    make_ready (world);
    const outcome_t outcome = complete (world, 100);
    assert_true (outcome.is_complete && outcome.repeats < 0.03);
    assert_int_equal (outcome.timelines, 1);
}

static void the_second_coordinator_keeps_the_position_when_all_ranks_are_lost (void **state)
{
    (void)state;
    world_t *world = new_world (1, &usual);
    run_for (world, SECONDS (40));
    replace_coordinator (world, 0);
    for (size_t rank = 0; rank < RANKS; rank++) {
        vacate (world, rank, true);
        place (world, rank);
    }
    const outcome_t outcome = complete (world, 100);
    assert_true (outcome.is_complete && outcome.repeats < 0.05);
    assert_int_equal (outcome.timelines, 1);
}

static void a_rank_of_a_lost_timeline_changes_nothing (void **state)
{
    (void)state;
    world_t *world = new_world (1, &usual);
    run_for (world, SECONDS (10));
    world->saves_no_more = true;
    run_for (world, SECONDS (10));
    freeze (world, 1, true);
    for (unsigned worker = 0; worker < WORKERS; worker++) /* it reports before it hears the news */
        simulator_clog (world->sim, worker, world->current[1]->node, SECONDS (6));
    lose_parameters (world);
    place (world, 0);
    run_for (world, SECONDS (3));
    freeze (world, 1, false);
    const outcome_t outcome = complete (world, 200);
    assert_true (outcome.is_complete && outcome.repeats < 0.3); /* 10 s and two cycles */
    assert_int_equal (outcome.timelines, 2);
}

static void no_leases_below_min_unless_a_rank_has_finished (void **state)
{
    (void)state;
    plan_t plan = {1, 300, 1, 30, 2, .step_ms = {50, 50}, .test_ms = {10000}, .delay_ms = 1};
    world_t *world = new_world (1, &plan);
    world->saves_no_more = true;
    vacate (world, 1, true);
    run_for (world, SECONDS (5));
    assert_int_equal (world->trained, 0);
    assert_string_equal (world->current[0]->seen.waits_for,
                         "1 of the job's ranks can train, and gang.min is 2");
    place (world, 1);
    run_for (world, SECONDS (10));
    assert_true (world->is_done[1] && !world->is_done[0]);
    lose_parameters (world);
    place (world, 0);
    assert_true (complete (world, 100).is_complete);
}

/*  ---- all faults ----------------------------------------------------------------------------- */

static void cut_off (world_t *world, size_t rank)
{
    const uint64_t workers = 1 + draw (world, 3);
    if (world->current[rank])
        simulator_partition (world->sim, SIMULATOR_NODE (world->current[rank]->node), workers,
                             draw (world, 2));
    run_for (world, MS_TO_NS (draw (world, 8000)));
    simulator_heal (world->sim);
}

static void add_fault (world_t *world)
{
    const size_t rank = draw (world, RANKS);
    process_t *process = world->current[rank];
    switch (draw (world, 14)) {
    case 0:
    case 1:
        vacate (world, rank, draw (world, 3));
        break;
    case 2:
        freeze (world, rank, true);
        break;
    case 3:
        cut_off (world, rank);
        break;
    case 4:
        replace_coordinator (world, (unsigned)draw (world, WORKERS));
        break;
    case 5: /* the old one goes on, and ranks with an old view obey it */
        world->is_ready[0] = false;
        publish (world);
        break;
    case 6:
        if (draw (world, 2))
            lose_parameters (world);
        for (unsigned i = 0; i < WORKERS && draw (world, 4); i++)
            replace_coordinator (world, i);
        break;
    case 7:
        if (process)
            process->pause_ns = MS_TO_NS (draw (world, 10000));
        break;
    case 8:
        if (process)
            process->must_drain = true;
        break;
    case 9:
        make_ready (world);
        break;
    default:
        freeze (world, rank, false);
        place (world, rank);
        place (world, draw (world, RANKS));
    }
}

static void stop_faults (world_t *world)
{
    make_ready (world);
    simulator_set (world->sim, SIMULATOR_LOSS, 0);
    for (size_t rank = 0; rank < RANKS; rank++) {
        if (world->current[rank] && world->current[rank]->must_drain)
            vacate (world, rank, true);
        if (world->current[rank])
            world->current[rank]->pause_ns = 0;
        freeze (world, rank, false);
        place (world, rank);
    }
}

static void run_seed (uint64_t seed)
{
    world_t dice = {.random = seed * 104729};
    plan_t plan = {.passes = 6,
                   .batches = seed % 5 ? 150 + draw (&dice, 200) : 1 + draw (&dice, 20),
                   .fragments = 1 + draw (&dice, 6),
                   .every = 1 + draw (&dice, seed % 3 ? 20 : 3),
                   .min_ranks = 1 + draw (&dice, 2),
                   .waits = seed % 6 == 0,
                   .prefetch = draw (&dice, 10),
                   .delay_ms = (double)(1 + draw (&dice, seed % 2 ? 100 : 10))};
    for (size_t rank = 0; rank < RANKS; rank++) {
        plan.step_ms[rank] = (double)(80 + draw (&dice, 300));
        plan.link_ms[rank] = (double)draw (&dice, draw (&dice, 4) ? 50 : 500);
        plan.test_ms[rank] = draw (&dice, 4) ? 0 : (double)draw (&dice, 5000);
    }
    world_t *world = new_world (seed, &plan);
    world->view_delay_ms = 1000;
    simulator_set (world->sim, SIMULATOR_JITTER_MS, (double)draw (world, 30));
    simulator_set (world->sim, SIMULATOR_LOSS, 0.05 * (double)draw (world, 3));
    simulator_set (world->sim, SIMULATOR_DUPLICATION, 0.05 * (double)draw (world, 2));
    simulator_set (world->sim, SIMULATOR_REORDER, 0.05 * (double)draw (world, 2));
    /*  Batches that a fault frees after the last pass are dropped. */
    const bool spares_end = seed % 5 && seed % 4;
    for (int i = 0; i < 40 && world->count < PROCESSES_MAX - 2 * RANKS; i++) {
        if (spares_end && world->passes >= 3)
            break;
        add_fault (world);
        run_for (world, MS_TO_NS (draw (world, 3000)));
    }
    const bool is_spared = spares_end && world->passes < plan.passes - 1;
    stop_faults (world);
    if (!complete (world, 1000).is_complete && is_spared)
        fail_msg ("seed %d: the parameters lack a batch", (int)seed);
}

static void the_job_ends_when_the_faults_stop (void **state)
{
    (void)state;
    const char *one = getenv ("NEXUS_SEED"), *many = getenv ("NEXUS_SEEDS");
    const uint64_t first = one ? strtoull (one, NULL, 10) : 1;
    const uint64_t count = one ? 1 : many ? strtoull (many, NULL, 10) : 12;
    for (uint64_t seed = first; seed < first + count; seed++)
        run_seed (seed);
}

static const struct CMUnitTest tests[] = {
    cmocka_unit_test (unequal_ranks_reach_their_summed_speed),
    cmocka_unit_test (one_rank_merges_after_each_step_if_every_is_1),
    cmocka_unit_test (no_leases_below_min_unless_a_rank_has_finished),
    cmocka_unit_test (idle_ranks_take_over_from_a_rank_that_has_become_slow),
    cmocka_unit_test (no_rank_waits_for_more_than_three_steps_at_the_end_of_a_pass),
    cmocka_unit_test (batches_are_taken_over_again_if_the_taker_becomes_slow),
    cmocka_unit_test (a_newcomer_does_not_lengthen_the_wait_for_a_lost_rank),
    cmocka_unit_test (a_newcomer_on_a_slow_link_loses_nothing_at_the_end),
    cmocka_unit_test (the_last_batches_of_a_silent_rank_are_leased_again_soon),
    cmocka_unit_test (a_rank_of_a_lost_timeline_changes_nothing),
    cmocka_unit_test (the_loss_of_both_coordinators_costs_no_work),
    cmocka_unit_test (a_frozen_or_testing_rank_delays_nobody),
    cmocka_unit_test (a_rank_that_tests_between_passes_returns_without_a_loss),
    cmocka_unit_test (a_slow_link_stretches_the_cycle_and_loses_nothing),
    cmocka_unit_test (ranks_that_wait_for_each_round_do_not_wait_for_slow_ranks),
    cmocka_unit_test (the_job_ends_when_the_faults_stop),
    cmocka_unit_test (the_second_coordinator_keeps_the_position_when_all_ranks_are_lost),
    cmocka_unit_test (a_kill_every_ten_cycles_costs_few_repeats),
    cmocka_unit_test (quick_steps_do_not_wait_for_a_far_coordinator),
    cmocka_unit_test (a_first_merge_of_a_minute_is_not_rejected),
    cmocka_unit_test (a_late_push_after_the_last_pass_reaches_the_model),
    cmocka_unit_test (a_repeated_closing_cycle_waits_for_the_ranks_that_were_in_time),
    cmocka_unit_test (a_late_push_in_a_repeated_closing_cycle_does_not_change_the_final_model),
    cmocka_unit_test (a_rank_that_stalls_through_the_end_gets_the_final_model),
    cmocka_unit_test (a_request_during_the_closing_cycle_adds_no_cycle),
    cmocka_unit_test (all_ranks_end_with_the_same_model),
    cmocka_unit_test (steps_of_minutes_are_no_stall),
    cmocka_unit_test (passes_of_three_batches_have_no_repeats),
    cmocka_unit_test (a_first_step_of_a_minute_loses_nothing),
};

/*  A planted bug is found with the first test that fails. */
static int run_until_failure (void)
{
    for (size_t i = 0; i < sizeof (tests) / sizeof (*tests); i++)
        if (cmocka_run_group_tests (((const struct CMUnitTest[]){tests[i]}), NULL, NULL))
            return 1;
    return 0;
}

int main (void)
{
    return cmocka_run_group_tests (tests, NULL, NULL) ||
           find_planted (PLANTED_COORDINATOR, run_until_failure);
}
