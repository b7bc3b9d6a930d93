/*  sizing_test - the memory, the number and the places of aggregators

    The real scheduler and ledger, with models of workers (gang_world.h). Each command is checked, in the stories
    and under random faults. SEED=n runs only that seed, and SEEDS=n runs that many. */
#include "actors/aggregator/level.h"
#include "actors/protocol/messages/link_test.h"
#include "actors/protocol/rules/sizing.h"
#include "actors/scheduler/spread.h"
#include "find_planted.h"
#include "gang_world.h"

enum { SEEDS = 15, FAULTS_S = 400, FOR_EVER_S = 1000000000 };
#define FEATURES (WORKER_FEATURE_MERGE | WORKER_FEATURE_SIZING)

static const model_size_t model = {3000000000, true}, small_model = {10000000, true};
static world_t world;
static uint64_t seed;
static unsigned moves, restarts;
static unsigned transfers; /* the moves for which state travels */

#define EXPECT(condition, of, text)                                                        \
    do {                                                                                   \
        if (!(condition))                                                                  \
            fail_msg ("seed %" PRIu64 ", %" PRIi64 " ms, %s (%s): %s", seed, world.now_ms, \
                      (of)->id, (of)->state.job.message, text);                            \
    } while (0)

/*  ---- what must hold after each command -------------------------------------------------- */

static size_t count_shards (const world_job_t *job, const machine_t *machine, size_t below)
{
    size_t count = 0;
    for (size_t i = 0; i < job->state.shard_count && i < below; i++)
        count += record_key_equal (&job->state.shards[i].worker, &machine->key);
    return count;
}

static uint64_t sum_claims (const machine_t *machine)
{
    uint64_t bytes = 0;
    for (const world_job_t *job = world.jobs; job < world.jobs + world.job_count; job++) {
        bytes += count_shards (job, machine, SIZE_MAX) * job->state.job.shard_memory;
        for (size_t i = 0; i < job->state.task_count; i++)
            if (task_is_placed (&job->state.tasks[i]) &&
                record_key_equal (&job->state.tasks[i].worker, &machine->key))
                bytes += job->spec.resources.memory;
    }
    return bytes;
}

static bool has_ready_copy (const job_state_t *state, size_t part)
{
    for (size_t i = part; i < state->shard_count; i += state->job.spec.aggregation.shards)
        if (state->shards[i].phase == SHARD_READY)
            return true;
    return false;
}

static void check_command (world_t *self, const world_job_t *job, const job_state_t *before,
                           unsigned kind)
{
    (void)self;
    const job_t *now = &job->state.job;
    const bool is_restarted = sizing_restarts (now) && !sizing_restarts (&before->job);
    const bool is_refused = strcmp (now->reason, REASON_MODEL_TOO_LARGE) == 0;
    EXPECT (!job->worked_ms || !(is_restarted || is_refused), job,
            "a training has ended for the size of its model");
    EXPECT (sizing_may_divide (&job->spec) ||
                now->spec.aggregation.shards == job->spec.aggregation.shards,
            job, "its number of aggregators has changed");
    for (size_t i = 0; i < job->state.shard_count && sizing_restarts (now); i++)
        EXPECT (job->state.shards[i].phase == SHARD_WAITING, job, "it holds memory while it waits");
    for (size_t i = 0; i < job->state.task_count; i++)
        EXPECT (!job->state.tasks[i].failures, job, "a rank has used an attempt");
    if (!is_restarted && (kind == size_shards_record.id || kind == move_shard_record.id))
        for (size_t part = 0; part < now->spec.aggregation.shards; part++)
            EXPECT (has_ready_copy (&job->state, part) || !has_ready_copy (before, part), job,
                    "a part has lost its only ready copy");
    moves += now->moved_clock_ms != before->job.moved_clock_ms;
    for (size_t i = 0; kind == move_shard_record.id && i < job->state.shard_count; i++)
        transfers += job->state.shards[i].generation != before->shards[i].generation;
    restarts += is_restarted;
}

/*  The aggregators of a job with an older worker are counted where they are, so they may not fit. */
static void run (int64_t seconds)
{
    for (int64_t step = 0; step < seconds * 1000 / WORLD_STEP_MS; step++) {
        world_step (&world);
        for (size_t i = 0; i < world.worker_count && world.workers[0].features == FEATURES; i++)
            EXPECT (sum_claims (&world.workers[i]) <= world.workers[i].memory, world.jobs,
                    "a worker has more than its memory holds");
    }
}

/*  ---- clusters and jobs ------------------------------------------------------------------- */

static uint64_t count_bytes (uint64_t parts)
{
    return sizing_count_bytes (&(job_t){.model = model}, parts);
}

/*  The unit of memory: a thousandth of what one copy of the model needs. Each rank claims one. */
static uint64_t per_mille (uint64_t count)
{
    return count_bytes (1) / 1000 * count;
}

static void begin (void)
{
    world_init (&world);
    world.check = check_command;
    moves = restarts = transfers = 0;
}

static machine_t *add_worker (double cpu, uint64_t memory_per_mille, const char *site)
{
    return world_add_machine (&world, (machine_t){.cpu = cpu,
                                                  .memory = per_mille (memory_per_mille),
                                                  .site = site,
                                                  .features = FEATURES});
}

static job_spec_t describe (uint64_t min, uint64_t max, uint64_t parts, bool may_divide)
{
    static record_pair_t label = {SIZING_LABEL, SIZING_LABEL_AUTO};
    job_spec_t spec = world_spec (min, max);
    spec.aggregation.shards = parts;
    spec.resources.memory = per_mille (1);
    spec.labels = (record_map_t){&label, may_divide};
    return spec;
}

static world_job_t *submit (job_spec_t spec, double work_s)
{
    world_job_t *job = world_submit (&world, spec, work_s);
    job->model = model;
    return job;
}

static size_t count_ready (const world_job_t *job)
{
    size_t count = 0;
    for (size_t i = 0; i < job->state.shard_count; i++)
        count += job->state.shards[i].phase == SHARD_READY;
    return count;
}

static void expect_text (const char *text, const char *part)
{
    if (!strstr (text, part))
        fail_msg ("expected \"%s\" in \"%s\"", part, text);
}

static void expect_failure (const world_job_t *job, const char *text)
{
    run (20);
    assert_int_equal (job->state.job.phase, JOB_FAILED);
    assert_string_equal (job->state.job.reason, REASON_MODEL_TOO_LARGE);
    expect_text (job->state.job.message, text);
    assert_int_equal (job->state.tasks[0].runs.count, 1);
}

/*  ---- the start ----------------------------------------------------------------------------- */

static void a_model_that_fits_changes_nothing (void **state)
{
    (void)state;
    begin ();
    add_worker (1, 1200, "a");
    add_worker (1, 1200, "a");
    const world_job_t *job = submit (describe (2, 4, 8, true), FOR_EVER_S);
    run (10);
    assert_true (job->worked_ms);
    assert_int_equal (job->state.job.shard_memory, count_bytes (8));
    assert_int_equal (job->state.job.epoch, 1);
    assert_int_equal (count_ready (job), 16);
    world_clear (&world);
}

static void copies_without_room_leave_while_the_ranks_continue (void **state)
{
    (void)state;
    begin ();
    const machine_t *small = add_worker (1, 20, "a");
    machine_t *large = add_worker (1, 1200, "a");
    const world_job_t *job = submit (describe (2, 4, 8, false), FOR_EVER_S);
    run (10);
    assert_true (job->worked_ms && !restarts);
    assert_int_equal (count_shards (job, small, SIZE_MAX), 0);
    assert_int_equal (count_shards (job, large, SIZE_MAX), 8);
    add_worker (1, 1200, "b");
    run (10);
    assert_int_equal (count_ready (job), 16);
    world_clear (&world);
}

static void a_large_model_gets_more_aggregators (void **state)
{
    (void)state;
    for (uint64_t max = 0; max <= 2; max += 2) {
        begin ();
        for (size_t i = 0; i < 6; i++)
            add_worker (1, 460, "a");
        const world_job_t *job = submit (describe (2, max, 1, true), 100);
        run (20);
        assert_true (job->worked_ms && restarts == 1 && !job->state.job.preemptions);
        assert_in_range (job->state.job.spec.aggregation.shards, 2, 16);
        assert_int_equal (count_ready (job), job->state.shard_count);
        run (60);
        assert_int_equal (job->state.job.phase, JOB_SUCCEEDED);
        world_clear (&world);
    }
}

static void a_job_that_cannot_fit_fails_with_figures (void **state)
{
    (void)state;
    begin ();
    for (size_t i = 0; i < 7; i++)
        add_worker (1, 100, "a");
    expect_failure (submit (describe (2, 4, 2, true), 100),
                    " for 3,000 million parameters, and the workers have ");
    add_worker (1, 480, "a");
    expect_failure (submit (describe (2, 4, 8, false), 100), "raise aggregation.shards");
    assert_int_equal (restarts, 0);
    world_clear (&world);
}

static void ranks_without_a_claim_count_with_their_peak (void **state)
{
    (void)state;
    begin ();
    add_worker (1, 3000, "a");
    job_spec_t spec = describe (1, 1, 8, true);
    spec.resources.memory = 0;
    world_job_t *job = submit (spec, 100);
    job->peak = per_mille (2000);
    expect_failure (job, "add a worker or memory, or train fewer parameters");
    job = submit (spec, 10);
    job->peak = per_mille (1500);
    run (30);
    assert_int_equal (job->state.job.phase, JOB_SUCCEEDED);
    world_clear (&world);
}

static void jobs_wait_for_the_memory_of_aggregators (void **state)
{
    (void)state;
    begin ();
    add_worker (4, 1500, "a");
    world_job_t *first = submit (describe (1, 1, 8, true), FOR_EVER_S);
    const world_job_t *second = submit (describe (1, 1, 8, true), 10);
    run (20);
    job_spec_t spec = world_spec (1, 0);
    spec.resources.memory = per_mille (600);
    const world_job_t *third = world_submit (&world, spec, 10);
    run (20);
    assert_int_equal (second->state.job.phase, JOB_QUEUED);
    assert_string_equal (world_explain (&world, second).reason, "InsufficientCapacity");
    expect_text (world_explain (&world, second).message, "free: it waits for other jobs to end");
    assert_int_equal (third->state.job.phase, JOB_QUEUED);
    first->work_s = 0;
    run (60);
    assert_int_equal (second->state.job.phase, JOB_SUCCEEDED);
    assert_int_equal (third->state.job.phase, JOB_SUCCEEDED);
    world_clear (&world);
}

static void a_training_on_an_older_worker_is_only_counted (void **state)
{
    (void)state;
    begin ();
    world_add_machine (
        &world, (machine_t){.cpu = 1, .memory = per_mille (100), .features = WORKER_FEATURE_MERGE});
    const world_job_t *job = submit (describe (1, 2, 8, true), FOR_EVER_S);
    run (10);
    add_worker (1, 100, NULL);
    run (20);
    assert_int_equal (job->state.job.phase, JOB_RUNNING);
    assert_int_equal (job->state.job.shard_memory, count_bytes (8));
    assert_int_equal (job->worked_ms, world.now_ms);
    world_clear (&world);
}

/*  ---- growth -------------------------------------------------------------------------------- */

static void expect_rest (const world_job_t *job)
{
    const unsigned before = moves;
    run (200);
    EXPECT (moves == before, job, "aggregators move again and again");
}

static void aggregators_spread_when_the_job_grows (void **state)
{
    (void)state;
    static const char *const sites[2][5] = {{"a", "a", "a", "a", "a"}, {"a", "b", "c", "d", "e"}};
    for (size_t k = 0; k < 2; k++) {
        begin ();
        for (size_t i = 0; i < 2; i++)
            add_worker (1, 1200, sites[k][i]);
        const world_job_t *job = submit (describe (2, 8, 8, true), FOR_EVER_S);
        run (100);
        for (size_t i = 2; i < 4; i++)
            add_worker (1, 1200, sites[k][i])->copy_ms = 2 * (int64_t)SPREAD_PAUSE_MS;
        const machine_t *small = add_worker (1, 20, sites[k][4]);
        run (SPREAD_SETTLE_MS / 1000 - 5);
        assert_int_equal (moves, 0);
        for (int seconds = 0; seconds < 600; seconds++) {
            run (1);
            assert_int_equal (job->worked_ms, world.now_ms);
            EXPECT (count_ready (job) >= 15, job, "two copies move at once");
        }
        for (size_t i = 0; i < 4; i++) {
            assert_int_equal (count_shards (job, &world.workers[i], 8), 2);
            assert_in_range (count_shards (job, &world.workers[i], SIZE_MAX), 3, 5);
        }
        assert_int_equal (count_shards (job, small, SIZE_MAX), 0);
        assert_in_range (moves, 8, 12);
        expect_rest (job);
        world_clear (&world);
    }
}

/*  ---- links --------------------------------------------------------------------------------- */

static void set_link (const char *site, uint64_t up_mbit, uint64_t down_mbit)
{
    site_t link = {.name = site, .uplink = up_mbit * 125000, .downlink = down_mbit * 125000};
    assert_int_equal (WORLD_APPLY (&world, measure_sites, .links = {&link, 1}), NEXUS_OK);
}

/*  Returns the parts that a worker serves, by the view that the workers have got. */
static size_t count_served (const world_job_t *job, const machine_t *machine)
{
    const group_view_t *view = ((const assignment_t *)job->assignment->body)->groups.items;
    size_t count = 0;
    for (size_t part = 0; part < view->aggregation.shards; part++)
        count += record_key_equal (&view->shards.items[level_copy_in_use (view, part)].node,
                                   &machine->key);
    return count;
}

static void add_homes (size_t first, size_t end)
{
    static const char *const sites[] = {"a", "b", "c", "d"};
    for (size_t i = first; i < end; i++) {
        add_worker (1, 1200, sites[i])->copy_ms = 5000;
        set_link (sites[i], 200, 1000);
    }
}

static machine_t *add_hub (uint64_t memory_per_mille)
{
    set_link ("hub", 4000, 4000);
    return add_worker (0.5, memory_per_mille, "hub");
}

static void expect_homes_to_serve (const world_job_t *job)
{
    for (size_t i = 0; i < 4; i++)
        assert_int_equal (count_served (job, &world.workers[i]), 2);
    assert_int_equal (count_ready (job), 16);
    expect_rest (job);
}

static void expect_hub_to_serve (const world_job_t *job, const machine_t *hub)
{
    transfers = 0;
    run (SPREAD_STEADY_MS / 1000 - 2);
    assert_int_equal (transfers, 0);
    for (int seconds = 0; seconds < 100; seconds++) {
        run (1);
        EXPECT (count_ready (job) >= 15, job, "two copies move at once");
        EXPECT (job->state.job.phase == JOB_RUNNING, job, "it waits for a move");
    }
    assert_int_equal (count_served (job, hub), 8);
    assert_int_equal (transfers, 8);
    expect_rest (job);
}

static void aggregators_follow_a_fast_worker (void **state)
{
    (void)state;
    for (uint64_t max = 0; max <= 4; max += 4) {
        begin ();
        add_homes (0, 4);
        const world_job_t *job = submit (describe (max ? 2 : 4, max, 8, false), FOR_EVER_S);
        run (10);
        expect_homes_to_serve (job);
        assert_int_equal (moves, 0);
        machine_t *hub = add_hub (1200);
        expect_hub_to_serve (job, hub);
        world_hear (&world, hub, WORKER_LOST);
        run (100);
        expect_homes_to_serve (job);
        world_hear (&world, hub, WORKER_ACTIVE);
        expect_hub_to_serve (job, hub);
        assert_int_equal (world_drain (&world, hub, true), NEXUS_OK);
        run (100);
        expect_homes_to_serve (job);
        world_clear (&world);
    }
}

static void standbys_do_not_cross_slow_uplinks_for_a_balance (void **state)
{
    (void)state;
    static const char *const sites[] = {"a", "b", "c", "d"};
    begin ();
    for (size_t i = 0; i < 4; i++) {
        add_worker (1, 1200, sites[i])->copy_ms = 5000;
        set_link (sites[i], 20, i ? 100 : 30);
    }
    const world_job_t *job = submit (describe (2, 4, 8, false), FOR_EVER_S);
    run (10);
    assert_int_equal (count_shards (job, &world.workers[0], SIZE_MAX), 2);
    set_link ("a", 20, 100);
    run (200);
    assert_int_equal (moves, 0);
    world_clear (&world);
}

static void add_slow_homes (size_t first, size_t end)
{
    add_homes (first, end);
    for (size_t i = first; i < end; i++)
        set_link (world.workers[i].site, i ? 10 : 1, 50);
}

static void copies_leave_a_link_that_has_become_slow (void **state)
{
    (void)state;
    begin ();
    for (size_t i = 0; i < 4; i++) {
        add_homes (i, i + 1);
        set_link (world.workers[i].site, 10, 50);
    }
    world_job_t *job = world_submit (&world, describe (2, 4, 8, false), FOR_EVER_S);
    job->model = small_model;
    run (100);
    expect_homes_to_serve (job);
    const size_t copies = count_shards (job, &world.workers[0], SIZE_MAX);
    set_link ("a", 1, 50);
    for (int seconds = 0; seconds < 20 && !transfers; seconds++)
        run (1);
    assert_int_equal (count_served (job, &world.workers[0]), 0); /* so no state leaves it */
    run (100);
    assert_int_equal (count_shards (job, &world.workers[0], SIZE_MAX), 0);
    assert_in_range (transfers, copies, copies + 2);
    const unsigned before = moves;
    for (uint64_t swing = 0; swing < 6; swing++) {
        set_link ("a", 2 + swing % 2, 50);
        run (60);
    }
    assert_int_equal (moves, before);
    world_clear (&world);
}

static void a_job_grows_from_a_slow_home_and_onto_one (void **state)
{
    (void)state;
    begin ();
    add_slow_homes (0, 1);
    world_job_t *job = world_submit (&world, describe (1, 5, 8, false), FOR_EVER_S);
    job->model = small_model;
    run (20);
    add_slow_homes (1, 2);
    run (20);
    assert_int_equal (count_served (job, &world.workers[1]), 8);
    assert_int_equal (count_ready (job), 16); /* a second copy on a slow link is better than none */
    add_slow_homes (2, 4);
    set_link ("e", 1, 500);
    const machine_t *late = add_worker (1, 1200, "e");
    run (400);
    assert_int_equal (count_shards (job, &world.workers[0], SIZE_MAX), 0);
    assert_int_equal (count_shards (job, late, SIZE_MAX), 0);
    expect_rest (job);
    world_clear (&world);
}

static void a_standby_at_the_fast_worker_only_takes_over (void **state)
{
    (void)state;
    begin ();
    add_homes (0, 1);
    const machine_t *hub = add_hub (1200);
    const world_job_t *job = submit (describe (1, 3, 8, false), FOR_EVER_S);
    run (100);
    assert_int_equal (count_served (job, hub), 0);
    add_homes (1, 3);
    run (20);
    assert_int_equal (count_served (job, hub), 8);
    assert_int_equal (transfers, 0);
    world_clear (&world);
}

static void a_fast_worker_gets_only_what_it_may (void **state)
{
    (void)state;
    static const struct {
        uint64_t max, memory, up_mbit;
        data_codec_t codec;
        size_t served;
        bool is_pinned;
    } cases[] = {{0, 1200, 4000, CODEC_NONE, 8},
                 {0, 1200, 4000, CODEC_AUTO, 0, .is_pinned = true},
                 {0, 1200, 4000, CODEC_INT8, 0}, /* its bits would change */
                 {4, 1200, 4000, CODEC_INT8, 8},
                 {0, 600, 4000, CODEC_AUTO, 4},
                 {0, 1200, 250, CODEC_AUTO, 0}};
    for (size_t i = 0; i < sizeof (cases) / sizeof (cases[0]); i++) {
        begin ();
        add_homes (0, 4);
        job_spec_t spec = describe (4, cases[i].max, 8, false);
        spec.aggregation.codec = (int)cases[i].codec;
        world_job_t *job = submit (spec, FOR_EVER_S);
        run (35);
        job->model.is_pinned = cases[i].is_pinned;
        run (35);
        const machine_t *hub = add_hub (cases[i].memory);
        set_link ("hub", cases[i].up_mbit, cases[i].up_mbit);
        run (100);
        assert_int_equal (count_served (job, hub), cases[i].served);
        world_clear (&world);
    }
}

static void a_new_job_waits_a_moment_for_the_tests_of_links (void **state)
{
    (void)state;
    begin ();
    add_homes (0, 4);
    const machine_t *hub = add_worker (0.5, 1200, "hub");
    world.args.has_survey = true;
    world_fail_over (&world);
    world_job_t *job = submit (describe (4, 0, 8, false), FOR_EVER_S);
    run (2);
    assert_int_equal (job->state.job.phase, JOB_QUEUED); /* the survey has said nothing yet */
    harness_deliver (world.harness, NULL, &link_tests_record, &(link_tests_t){4, false});
    run (3);
    assert_int_equal (job->state.job.phase, JOB_QUEUED);
    set_link ("hub", 4000, 4000);
    harness_deliver (world.harness, NULL, &link_tests_record, &(link_tests_t){5, false});
    run (5);
    assert_int_equal (count_served (job, hub), 8);
    job->work_s = 0;
    run (10);
    harness_deliver (world.harness, NULL, &link_tests_record, &(link_tests_t){5, true});
    job = submit (describe (4, 0, 8, false), FOR_EVER_S);
    run (20);
    assert_int_equal (job->state.job.phase, JOB_RUNNING);
    world_clear (&world);
}

/*  ---- random clusters ------------------------------------------------------------------------ */

static random_t dice;

static uint64_t draw (uint64_t min, uint64_t max)
{
    return min + random_below (&dice, max - min + 1);
}

static void add_any_worker (void)
{
    static const char *const sites[] = {"a", "b", "c"};
    machine_t *machine = add_worker ((double)draw (1, 2), draw (100, 1500), sites[draw (0, 2)]);
    const uint64_t up_mbit = UINT64_C (100) << draw (0, 6);
    if (seed % 3)
        set_link (machine->site, up_mbit, up_mbit * draw (1, 5));
    machine->copy_ms = (int64_t)draw (0, 30000);
    machine->stop_ms = (int64_t)draw (0, 5000);
}

static void disturb (void)
{
    machine_t *machine = &world.workers[draw (0, world.worker_count - 1)];
    if (machine->is_silent && !draw (0, 10))
        world_hear (&world, machine, WORKER_ACTIVE);
    else if (!draw (0, 150)) {
        world_hear (&world, machine, WORKER_LOST);
        if (draw (0, 1))
            world_crash (machine);
    }
    if (world.worker_count < WORLD_WORKERS_MAX && !draw (0, 70))
        add_any_worker ();
    if (!draw (0, 80))
        submit (describe (draw (1, 2), draw (0, 1) * 3, draw (1, 8), draw (0, 3)),
                (double)draw (10, 150));
    if (!draw (0, 100))
        world_fail_over (&world);
}

static void draw_link (const machine_t *machine)
{
    const uint64_t up_mbit = draw (1, 5) * draw (1, 6);
    set_link (machine->site, up_mbit, up_mbit * draw (1, 10));
}

static void moves_cease_when_unequal_links_stay_as_they_are (void **state)
{
    (void)state;
    static const char *const sites[] = {"a", "b", "c", "d", "e", "f"};
    const uint64_t count = getenv ("SEEDS") ? strtoull (getenv ("SEEDS"), NULL, 10) : SEEDS;
    for (seed = 1; seed <= count; seed++) {
        begin ();
        random_seed (&dice, seed);
        for (uint64_t left = draw (2, 8); left > 0; left--)
            draw_link (add_worker (draw (0, 5) || left < 3 ? 1 : 0.5, 1200, sites[draw (0, 5)]));
        world_job_t *job = world_submit (&world, describe (2, 8, 8, false), FOR_EVER_S);
        job->model = small_model;
        for (int change = 0; change < 3; change++) {
            run (40);
            draw_link (&world.workers[draw (0, world.worker_count - 1)]);
        }
        for (unsigned before = moves + 1; before != moves;) {
            EXPECT (moves < 6 * job->state.shard_count, job, "aggregators move again and again");
            before = moves;
            run (70);
        }
        world_clear (&world);
    }
}

static void jobs_end_and_moves_cease (void **state)
{
    (void)state;
    const uint64_t first = getenv ("SEED") ? strtoull (getenv ("SEED"), NULL, 10) : 1;
    const uint64_t count = getenv ("SEEDS")  ? strtoull (getenv ("SEEDS"), NULL, 10)
                           : getenv ("SEED") ? 1
                                             : SEEDS;
    unsigned all_moves = 0, all_restarts = 0;
    for (seed = first; seed < first + count; seed++) {
        begin ();
        random_seed (&dice, seed);
        add_any_worker ();
        add_any_worker ();
        world_job_t *lasting = submit (describe (1, 6, draw (1, 6), true), FOR_EVER_S);
        for (int seconds = 0; seconds < FAULTS_S; seconds++) {
            disturb ();
            run (1);
        }
        for (size_t i = 0; i < world.worker_count; i++)
            world_hear (&world, &world.workers[i], WORKER_ACTIVE);
        for (unsigned before = moves + 1; before != moves;) {
            EXPECT (moves < 4 * lasting->state.shard_count + FAULTS_S / 5, lasting,
                    "aggregators move again and again");
            before = moves;
            run (100);
        }
        lasting->work_s = 1;
        for (const world_job_t *job = world.jobs; job < world.jobs + world.job_count; job++) {
            for (int seconds = 0; seconds < 3000 && !world_has_ended (job); seconds++)
                run (1);
            EXPECT (job->state.job.phase == JOB_SUCCEEDED ||
                        (job->state.job.phase == JOB_FAILED &&
                         strcmp (job->state.job.reason, REASON_MODEL_TOO_LARGE) == 0),
                    job, "it has neither succeeded nor been refused");
        }
        all_moves += moves;
        all_restarts += restarts;
        world_clear (&world);
    }
    print_message ("%u moves, %u restarts\n", all_moves, all_restarts);
    assert_true (count < SEEDS || (all_moves && all_restarts));
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (a_model_that_fits_changes_nothing),
        cmocka_unit_test (copies_without_room_leave_while_the_ranks_continue),
        cmocka_unit_test (a_large_model_gets_more_aggregators),
        cmocka_unit_test (a_job_that_cannot_fit_fails_with_figures),
        cmocka_unit_test (ranks_without_a_claim_count_with_their_peak),
        cmocka_unit_test (jobs_wait_for_the_memory_of_aggregators),
        cmocka_unit_test (a_training_on_an_older_worker_is_only_counted),
        cmocka_unit_test (aggregators_spread_when_the_job_grows),
        cmocka_unit_test (aggregators_follow_a_fast_worker),
        cmocka_unit_test (standbys_do_not_cross_slow_uplinks_for_a_balance),
        cmocka_unit_test (copies_leave_a_link_that_has_become_slow),
        cmocka_unit_test (a_job_grows_from_a_slow_home_and_onto_one),
        cmocka_unit_test (a_standby_at_the_fast_worker_only_takes_over),
        cmocka_unit_test (a_fast_worker_gets_only_what_it_may),
        cmocka_unit_test (a_new_job_waits_a_moment_for_the_tests_of_links),
        cmocka_unit_test (moves_cease_when_unequal_links_stay_as_they_are),
        cmocka_unit_test (jobs_end_and_moves_cease)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_SIZING, run_all);
}
