/*  upgrade_ranks_test - ranks of two releases never train together

    The real scheduler and ledger, with models of workers (gang_world.h). A rank has the release that its worker
    had when it started. SEED=n runs only that seed. */
#include "actors/protocol/messages/release.h"
#include "actors/protocol/rules/resize.h"
#include "actors/protocol/rules/upgrade.h"
#include "gang_world.h"

enum { OLD = RELEASE_OLDEST, NEW = RELEASE, SEEDS = 40, FOR_EVER_S = 1000000000 };

static world_t world;
static world_job_t *job;
static uint64_t seed;

static size_t count_running (uint64_t release)
{
    size_t count = 0;
    for (const machine_t *machine = world.workers; machine < world.workers + world.worker_count;
         machine++)
        for (size_t i = 0; i < machine->processes.count; i++) {
            const process_t *process = &machine->processes.items[i];
            count += !process->is_shard && process->phase == TASK_RUNNING &&
                     &world.jobs[process->job] == job && process->release == release;
        }
    return count;
}

static bool admits_new_ranks (void)
{
    if (!job->assignment)
        return false;
    const group_view_t *view = ((const assignment_t *)job->assignment->body)->groups.items;
    return (view->release ? view->release : view->oldest_release) >= NEW;
}

static void run (int64_t seconds)
{
    for (int64_t step = 0; step < seconds * 1000 / WORLD_STEP_MS; step++) {
        const uint64_t before = job->state.job.release;
        world_step (&world);
        assert_true (job->state.job.release >= before);
        if (admits_new_ranks () && count_running (NEW) && count_running (OLD))
            fail_msg ("seed %" PRIu64 ", %" PRIi64 " ms: two releases train", seed, world.now_ms);
    }
}

static void install (machine_t *machine)
{
    machine->release = NEW;
    world_hear (&world, machine, WORKER_ACTIVE);
}

/*  workers has a letter for each one: o is old, and n is new. Each holds one rank. */
static void begin (uint64_t version, const char *workers, job_spec_t spec)
{
    world_init_at (&world, version);
    for (const char *kind = workers; *kind; kind++)
        world_add_machine (&world, (machine_t){.cpu = 1,
                                               .features = WORKER_FEATURE_MERGE,
                                               .stop_ms = 3000,
                                               .release = *kind == 'n' ? NEW : OLD});
    spec.aggregation.shards = 1;
    job = world_submit (&world, spec, FOR_EVER_S);
}

static machine_t *worker_of (size_t rank)
{
    return &world.workers[job->state.tasks[rank].worker.bytes[1] - 1];
}

static void kill_ranks (machine_t *machine)
{
    for (size_t i = 0; i < machine->processes.count; i++)
        if (!machine->processes.items[i].is_shard)
            machine->processes.items[i].phase = TASK_FAILED;
}

static void expect_ranks (size_t old, size_t new, uint64_t failures)
{
    for (size_t i = 0; i < job->state.task_count; i++)
        failures -= job->state.tasks[i].failures;
    assert_int_equal (failures, 0);
    assert_int_equal (count_running (OLD), old);
    assert_int_equal (count_running (NEW), new);
    assert_int_equal (job->state.job.phase, JOB_RUNNING);
    assert_true (!new || admits_new_ranks ());
}

static void expect_wait (const char *part)
{
    const char *message = world_explain (&world, job).message;
    if (!strstr (message, part))
        fail_msg ("expected \"%s\" in \"%s\"", part, message);
}

static void the_ranks_restart_together_when_one_gets_the_new_library (void **state)
{
    (void)state;
    job_spec_t specs[] = {world_spec (3, 0), world_spec (1, 3), world_spec (3, 0)};
    specs[2].launch = LAUNCH_TORCHRUN;
    for (size_t kind = 0; kind < 3; kind++) {
        begin (CLUSTER_VERSION, "ooo", specs[kind]);
        run (10);
        install (worker_of (1));
        install (worker_of (2));
        run (60);
        expect_ranks (3, 0, 0);
        machine_t *first = worker_of (0);
        const uint64_t generation = job->state.shards[0].generation;
        /*  It must not get the places of the ranks that stop. */
        const world_job_t *other = kind == 1 ? NULL : world_submit (&world, world_spec (1, 0), 9);
        kill_ranks (worker_of (1));
        for (int waited = 0; job->state.job.release != NEW; waited++) { /* not for its workers: one is still old */
            assert_true (waited < 60);
            run (1);
        }
        install (first);
        run (60);
        expect_ranks (0, 3, 1);
        assert_ptr_equal (worker_of (0), first);
        assert_int_equal (job->state.shards[0].generation, generation);
        assert_string_equal (job->state.tasks[0].runs.items[0].ending,
                             kind == 2 ? ENDING_WITH_OTHERS : UPGRADE_RANK_RESTARTS);
        assert_true (!other || other->state.job.phase == JOB_QUEUED);
        world_clear (&world);
    }
}

static void the_ranks_restart_together_when_all_their_workers_are_upgraded (void **state)
{
    (void)state;
    job_spec_t specs[] = {world_spec (3, 0), world_spec (1, 3), world_spec (3, 0)};
    specs[2].restart.attempts = 0; /* its program may not survive a restart */
    for (size_t kind = 0; kind < 3; kind++) {
        begin (CLUSTER_VERSION, "oooo", specs[kind]);
        run (10);
        for (size_t rank = 0; rank < 3; rank++) {
            expect_ranks (3, 0, 0);
            install (worker_of (rank));
            run (60);
        }
        expect_ranks (kind == 2 ? 3 : 0, kind == 2 ? 0 : 3, 0);
        for (size_t rank = 0; rank < 3; rank++)
            assert_int_equal (job->state.tasks[rank].attempt, kind != 2);
        world_clear (&world);
    }
}

static void a_fixed_job_names_the_worker_that_it_waits_for (void **state)
{
    (void)state;
    begin (CLUSTER_VERSION, "oo", world_spec (2, 0));
    run (10);
    install (&world.workers[0]);
    kill_ranks (&world.workers[0]);
    run (3600);
    assert_int_equal (job->state.job.phase, JOB_RECOVERING);
    assert_int_equal (job->state.tasks[0].attempt + job->state.tasks[1].attempt, 1);
    expect_wait ("but worker w2 has 0.");
    install (&world.workers[1]);
    run (20);
    expect_ranks (0, 2, 1);
    world_clear (&world);
}

static void an_elastic_job_goes_on_with_most_of_its_workers (void **state)
{
    (void)state;
    begin (CLUSTER_VERSION, "oooo", world_spec (1, 4));
    run (10);
    machine_t *canary = worker_of (3), *second = worker_of (2), *third = worker_of (1);
    install (canary);
    kill_ranks (canary);
    run (600);
    expect_ranks (3, 0, 1);
    install (second);
    install (third);
    run (600);
    expect_ranks (0, 3, 1);
    world_clear (&world);
}

static void a_new_job_gets_workers_of_one_release (void **state)
{
    (void)state;
    const struct {
        const char *workers;
        size_t old, new;
    } rows[] = {{"noo", 2, 0}, {"onn", 0, 2}, {"onon", 0, 2}, {"on", 0, 0}};
    for (size_t i = 0; i < sizeof (rows) / sizeof (*rows); i++) {
        begin (CLUSTER_VERSION, rows[i].workers, world_spec (2, 0));
        run (20);
        if (rows[i].old + rows[i].new)
            expect_ranks (rows[i].old, rows[i].new, 0);
        else
            expect_wait ("but worker w1 has 0.");
        assert_int_equal (job->state.tasks[0].attempt + job->state.tasks[1].attempt, 0);
        world_clear (&world);
    }
}

static void a_newer_rank_waits_for_the_last_master (void **state)
{
    (void)state;
    begin (CLUSTER_VERSION_0_6, "oo", world_spec (2, 0));
    run (10);
    install (&world.workers[0]);
    install (&world.workers[1]);
    kill_ranks (&world.workers[0]);
    run (20);
    const uint64_t applied = world.applied;
    run (20);
    assert_true (count_running (OLD) == 1 && !admits_new_ranks () && !job->state.job.release);
    assert_in_range (world.applied - applied, 0, 2); /* only the clock */
    assert_int_equal (WORLD_APPLY (&world, set_cluster_version, CLUSTER_VERSION), NEXUS_OK);
    run (20);
    expect_ranks (0, 2, 1);
    world_clear (&world);
}

static void a_job_with_its_own_older_library_keeps_it (void **state)
{
    (void)state;
    for (int is_upgraded = 0; is_upgraded < 2; is_upgraded++) {
        begin (CLUSTER_VERSION, is_upgraded ? "nn" : "oo", world_spec (2, 0));
        job->release = OLD;
        run (10);
        install (&world.workers[0]);
        install (&world.workers[1]);
        kill_ranks (worker_of (0));
        run (60);
        expect_ranks (2, 0, 1);
        assert_int_equal (job->state.tasks[1].attempt, !is_upgraded); /* once, for the upgrade of its workers */
        world_clear (&world);
    }
}

/*  That also happens if the release is installed, and the worker has not restarted. */
static void a_newer_library_waits_for_its_workers (void **state)
{
    (void)state;
    begin (CLUSTER_VERSION, "oo", world_spec (2, 0));
    job->release = NEW;
    run (600);
    assert_int_equal (count_running (NEW), 0);
    expect_wait ("upgrade the older workers");
    install (&world.workers[0]);
    install (&world.workers[1]);
    run (20);
    expect_ranks (0, 2, 0);
    world_clear (&world);
}

static void upgrade_with_faults (void)
{
    random_t random;
    random_seed (&random, seed);
    job_spec_t spec = world_spec (seed % 2 ? 3 : 2, seed % 2 ? 0 : 4);
    spec.restart.attempts = 100;
    begin (CLUSTER_VERSION, "oooo", spec);
    for (int i = 0; i < 30; i++) {
        machine_t *machine = &world.workers[random_below (&random, 4)];
        const uint64_t fault = random_below (&random, 6);
        machine->stop_ms = (int64_t)random_below (&random, 8000);
        if (fault == 0)
            world_fail_over (&world);
        else if (fault == 1)
            (void)world_drain (&world, machine, random_below (&random, 2));
        else if (fault == 2)
            install (machine);
        else if (fault == 3)
            kill_ranks (machine);
        run ((int64_t)random_below (&random, 5));
    }
    for (size_t i = 0; i < 4; i++) {
        (void)world_drain (&world, &world.workers[i], false);
        install (&world.workers[i]);
    }
    run (120);
    kill_ranks (worker_of (0));
    run (120);
    if (count_running (NEW) != job->state.task_count || !admits_new_ranks ())
        fail_msg ("seed %" PRIu64 ": the job does not train: %s", seed, job->state.job.message);
    world_clear (&world);
}

static void random_upgrades_end_with_the_new_release (void **state)
{
    (void)state;
    const char *only = getenv ("SEED");
    for (uint64_t i = 0; i < (only ? 1 : SEEDS); i++) {
        seed = only ? strtoull (only, NULL, 10) : i;
        upgrade_with_faults ();
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (the_ranks_restart_together_when_one_gets_the_new_library),
        cmocka_unit_test (the_ranks_restart_together_when_all_their_workers_are_upgraded),
        cmocka_unit_test (a_fixed_job_names_the_worker_that_it_waits_for),
        cmocka_unit_test (an_elastic_job_goes_on_with_most_of_its_workers),
        cmocka_unit_test (a_new_job_gets_workers_of_one_release),
        cmocka_unit_test (a_newer_rank_waits_for_the_last_master),
        cmocka_unit_test (a_job_with_its_own_older_library_keeps_it),
        cmocka_unit_test (a_newer_library_waits_for_its_workers),
        cmocka_unit_test (random_upgrades_end_with_the_new_release)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
