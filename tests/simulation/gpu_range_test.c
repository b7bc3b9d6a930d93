/*  gpu_range_test - ranks that take a range of GPUs, with the real scheduler and ledger (gang_world.h) */
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/tables/site.h"
#include "actors/protocol/tables/user.h"
#include "gang_world.h"

enum { SEEDS = 6, FAULTS_MS = 120000, REST_MS = 1000000, QUOTA = 9 };

static world_t world;

/*  gpus has a digit for each worker. */
static void add_workers (const char *gpus)
{
    for (; *gpus; gpus++) {
        machine_t *machine = world_add_worker (&world, 16);
        machine->gpus = (uint64_t)(*gpus - '0');
        world_hear (&world, machine, WORKER_ACTIVE);
    }
}

static int setup (void **state)
{
    (void)state;
    world_init (&world);
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    assert_int_equal (world.rejected, 0);
    world_clear (&world);
    return 0;
}

static job_spec_t ranged (uint64_t min, uint64_t max, uint64_t min_gpus, uint64_t max_gpus)
{
    job_spec_t spec = world_spec (min, max);
    spec.resources.gpus = min_gpus;
    spec.max_gpus = max_gpus;
    return spec;
}

static world_job_t *start (job_spec_t spec, double work_s)
{
    world_job_t *job = world_submit (&world, spec, work_s);
    world_run (&world, 5);
    return job;
}

/*  Returns a digit for each placed rank: its GPUs. */
static const char *sizes (const world_job_t *job)
{
    static char text[32];
    size_t count = 0;
    for (size_t i = 0; i < job->state.task_count; i++)
        if (task_is_placed (&job->state.tasks[i]))
            text[count++] = (char)('0' + task_resources (&job->spec, &job->state.tasks[i]).gpus);
    text[count] = 0;
    return text;
}

static void set_quota (int64_t gpus)
{
    user_limits_t limits = user_limits_unset;
    limits.gpus = gpus;
    assert_int_equal (WORLD_APPLY (&world, set_user, USER_DEFAULT, limits), NEXUS_OK);
}

static void ranks_take_what_their_workers_have (void **state)
{
    static const struct {
        const char *workers;
        uint64_t min, max, min_gpus, max_gpus;
        const char *sizes;
    } cases[] = {{"123", 1, 16, 1, 3, "321"}, {"123", 3, 3, 1, 3, "321"}, {"8", 2, 16, 1, 8, "44"},
                 {"8", 3, 16, 1, 8, "332"},   {"28", 2, 16, 1, 8, "82"},  {"28", 1, 1, 1, 8, "8"},
                 {"8", 1, 16, 2, 3, "332"},   {"71", 1, 16, 2, 3, "33"},  {"3", 2, 4, 2, 8, ""}};
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        setup (state);
        add_workers (cases[i].workers);
        const job_spec_t spec =
            ranged (cases[i].min, cases[i].max, cases[i].min_gpus, cases[i].max_gpus);
        assert_string_equal (sizes (start (spec, 1e6)), cases[i].sizes);
        teardown (state);
    }
}

static void a_rank_keeps_its_size_until_it_moves (void **state)
{
    (void)state;
    add_workers ("4");
    start (ranged (1, 0, 1, 0), 10);
    const world_job_t *job = start (ranged (1, 1, 1, 8), 1e6);
    assert_string_equal (sizes (job), "3");
    world_run (&world, 10);
    world.workers[0].breaks_ranks = true;
    while (!job->state.tasks[0].failures)
        world_step (&world);
    world.workers[0].breaks_ranks = false;
    world_run (&world, 5);
    assert_string_equal (sizes (job), "3");

    add_workers ("6");
    world_run (&world, 5);
    assert_int_equal (world_drain (&world, &world.workers[0], true), NEXUS_OK);
    world_run (&world, 10);
    assert_string_equal (sizes (job), "6");
    const assignment_t *assignment = job->assignment->body;
    assert_int_equal (assignment->tasks.items[0].spec.resources.gpus, 6);
}

static void the_quota_counts_all_gpus (void **state)
{
    (void)state;
    add_workers ("888");
    set_quota (5);
    const world_job_t *job = start (ranged (2, 16, 1, 8), 1e6);
    assert_string_equal (sizes (job), "32");
    const world_job_t *next = start (ranged (1, 0, 1, 0), 1e6);
    assert_string_equal (world_explain (&world, next).reason, "QuotaExceeded");
    set_quota (13);
    world_run (&world, 5);
    assert_string_equal (sizes (next), "1");
    assert_string_equal (sizes (job), "327");
}

static void a_rank_from_a_lost_worker_brings_its_quota (void **state)
{
    (void)state;
    add_workers ("88");
    set_quota (6);
    const world_job_t *job = start (ranged (1, 4, 1, 8), 1e6);
    world_crash (&world.workers[0]);
    world_hear (&world, &world.workers[0], WORKER_LOST);
    world_run (&world, 40);
    assert_true (record_key_equal (&job->state.tasks[0].worker, &world.workers[1].key));
    assert_string_equal (sizes (job), "6");
}

static void the_ledger_rejects_gpus_above_a_lowered_quota (void **state)
{
    (void)state;
    add_workers ("8");
    world_run (&world, 2);
    const world_job_t *job = world_submit (&world, ranged (1, 1, 1, 8), 1e6);
    while (!world.proposals.count)
        world_step (&world);
    set_quota (3);
    world_run (&world, 5);
    assert_string_equal (sizes (job), "3");
    assert_int_equal (world.rejected--, 1);
}

static void one_large_rank_makes_room_for_many_small_ones (void **state)
{
    (void)state;
    add_workers ("444");
    const world_job_t *job = start (ranged (1, 3, 1, 4), 1e6);
    job_spec_t spec = ranged (4, 0, 1, 0);
    spec.priority = 1;
    assert_string_equal (sizes (start (spec, 1e6)), "1111");
    assert_string_equal (sizes (job), "44");
}

static void reserved_gpus_stay_free (void **state)
{
    (void)state;
    add_workers ("8");
    job_spec_t first = ranged (1, 0, 3, 0);
    first.max_runtime_ms = 60000;
    start (first, 30);
    const world_job_t *large = start (ranged (1, 0, 6, 0), 1e6);
    const world_job_t *job = start (ranged (1, 1, 1, 8), 1e6);
    assert_string_equal (sizes (job), "2");
    world_run (&world, 30);
    assert_string_equal (sizes (large), "6");
}

static void a_rank_costs_the_share_of_its_gpus (void **state)
{
    (void)state;
    world.site = "lab";
    add_workers ("8");
    assert_int_equal (WORLD_APPLY (&world, set_site, "lab", 16, 0), NEXUS_OK);
    const world_job_t *job = start (ranged (1, 2, 1, 5), 1e6);
    assert_string_equal (sizes (job), "53");
    job_cost_t cost;
    assert_true (ledger_fixture_get (&world.ledger, LEDGER_COSTS, ledger_key_text (job->id), &cost));
    assert_float_equal (cost.per_hour, 16, 1e-9);
}

/*  ---- with faults ------------------------------------------------------------------------ */

/*  A job may replace lost ranks above the quota, but only with the fewest GPUs. */
static void check_quota (world_t *self, const world_job_t *job, const job_state_t *before,
                         unsigned kind)
{
    bool has_extra = false;
    for (size_t i = 0; kind == place_job_record.id && i < before->task_count; i++) {
        const task_t *task = &job->state.tasks[i];
        has_extra |= task->runs.count > before->tasks[i].runs.count &&
                     task_resources (&job->spec, task).gpus > job->spec.resources.gpus;
    }
    if (!has_extra)
        return;
    int gpus = 0;
    for (size_t i = 0; i < self->job_count; i++)
        for (const char *size = sizes (&self->jobs[i]); *size; size++)
            gpus += *size - '0';
    assert_in_range (gpus, 0, QUOTA);
}

static void disturb (random_t *dice, bool may_fail)
{
    for (machine_t *machine = world.workers; machine < world.workers + world.worker_count; machine++)
        if (machine->is_silent && (!may_fail || !random_below (dice, 40)))
            world_hear (&world, machine, WORKER_ACTIVE);
        else if (!machine->is_silent && may_fail && !random_below (dice, 120)) {
            if (random_below (dice, 2))
                world_crash (machine);
            world_hear (&world, machine, WORKER_LOST);
        }
    if (may_fail && !random_below (dice, 20)) {
        const uint64_t ranks = 1 + random_below (dice, 2);
        const uint64_t gpus = 1 + random_below (dice, 2);
        job_spec_t spec =
            random_below (dice, 3) ? ranged (ranks, 4, gpus, 6) : ranged (ranks, 0, gpus, 0);
        spec.priority = (int64_t)random_below (dice, 2);
        world_submit (&world, spec, 30);
    }
}

static void all_jobs_succeed_within_the_quota (void **state)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        random_t dice;
        random_seed (&dice, seed);
        setup (state);
        add_workers ("8421");
        set_quota (QUOTA);
        world.check = check_quota;
        for (size_t ended = 0; world.now_ms < FAULTS_MS || ended < world.job_count;) {
            assert_true (world.now_ms < FAULTS_MS + REST_MS);
            disturb (&dice, world.now_ms < FAULTS_MS);
            world_step (&world);
            while (ended < world.job_count && world.jobs[ended].state.job.phase == JOB_SUCCEEDED)
                ended++;
        }
        assert_in_range (world.rejected, 0, world.applied / 10); /* faults outdate some plans */
        world_clear (&world);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (ranks_take_what_their_workers_have),
                                       TEST (a_rank_keeps_its_size_until_it_moves),
                                       TEST (the_quota_counts_all_gpus),
                                       TEST (a_rank_from_a_lost_worker_brings_its_quota),
                                       TEST (the_ledger_rejects_gpus_above_a_lowered_quota),
                                       TEST (one_large_rank_makes_room_for_many_small_ones),
                                       TEST (reserved_gpus_stay_free),
                                       TEST (a_rank_costs_the_share_of_its_gpus),
                                       cmocka_unit_test (all_jobs_succeed_within_the_quota)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
