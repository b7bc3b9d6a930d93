/*  gang_test - elastic jobs on workers that come and go, beside other jobs

    The first test has the real scheduler and ledger, and checks each command (gang_world.h). The second
    one has whole masters with Raft, and the real agent and executor.

    SEED=n runs only that seed, and SEEDS=n runs that many. */
#include "cli/simulate/simulation.h"
#include "find_planted.h"
#include "gang_world.h"

enum {
    FAULTS_MS = 400000,
    REST_MS = 8000000,
    SOON_MS = 15000, /* in which the masters do what is due, also with changes of the leader */
    SEEDS = 40,      /* enough for each rare event, and for each planted bug */
    RANKS_MAX = 16
};

/*  Since when something has been due; 0: it is not. */
typedef struct {
    int64_t silent_copy_ms, rank_0_ms, idle_ms, ending_ms;
    uint64_t failures[RANKS_MAX]; /* that the test has caused */
} debts_t;

/*  What has happened in all seeds. */
typedef struct {
    unsigned grown, preempted, handed_over, recovered, exhausted, succeeded;
} coverage_t;

static world_t world;
static random_t dice;
static uint64_t seed;
static debts_t debts[WORLD_JOBS_MAX];
static int64_t back_ms[WORLD_WORKERS_MAX]; /* when a worker returns, or its drain ends */
static worker_state_t states[WORLD_WORKERS_MAX];
static bool drained[WORLD_WORKERS_MAX];
static coverage_t seen;

#define EXPECT(condition, of, text)                                                        \
    do {                                                                                   \
        if (!(condition))                                                                  \
            fail_msg ("seed %" PRIu64 ", %" PRIi64 " ms, %s (%s): %s", seed, world.now_ms, \
                      (of)->id, (of)->state.job.message, text);                            \
    } while (0)

/*  ---- what must hold after each command -------------------------------------------------- */

/*  Counted here again, so that a bug in gang_count does not hide itself. */
typedef struct {
    size_t present, staying, running, failed;
    bool is_finished, awaits_rank_0;
} census_t;

static size_t find_worker (const record_key_t *key)
{
    return (size_t)key->bytes[1] - 1;
}

static bool is_active (const record_key_t *key)
{
    return states[find_worker (key)] == WORKER_ACTIVE && !drained[find_worker (key)];
}

static census_t take_census (const job_state_t *state)
{
    census_t census = {0};
    for (const task_t *task = state->tasks; task < state->tasks + state->task_count; task++) {
        bool is_present = task_is_placed (task) && !task->lost;
        census.present += is_present;
        census.staying += is_present && !task->leaving;
        census.running +=
            task->phase == TASK_RUNNING && !task->leaving && is_active (&task->worker);
        census.failed += task->phase == TASK_FAILED;
        census.is_finished |= task->phase == TASK_SUCCEEDED;
        census.awaits_rank_0 |= !strcmp (task->yields_to, state->job.id);
    }
    return census;
}

static void check_rank (const world_job_t *job, const job_state_t *before, size_t rank)
{
    const task_t *task = &job->state.tasks[rank], *old = &before->tasks[rank];
    const task_t *first = job->state.tasks;
    bool is_new = task_is_placed (task) && (!task_is_placed (old) || old->attempt != task->attempt);
    bool yields_to_rank_0 = !strcmp (old->yields_to, job->id);
    EXPECT (!is_new || !rank || !take_census (before).is_finished, job,
            "a rank is placed after another one has succeeded");
    EXPECT (!is_new || !old->runs.count || task->attempt > old->attempt, job,
            "two runs have the same attempt");
    EXPECT (task->failures <= debts[job - world.jobs].failures[rank], job,
            "a rank has used an attempt without a failure");
    EXPECT (first->phase != TASK_SUCCEEDED || task->phase != TASK_ASSIGNED, job,
            "a rank that has not started holds up the end");
    if (*task->yields_to && !*old->yields_to && strcmp (task->yields_to, job->id) != 0) {
        const world_job_t *other = &world.jobs[world_find_job (&world, task->yields_to)];
        EXPECT (rank && other->spec.priority > job->spec.priority, job,
                "rank 0 leaves, or a rank for a job that has no higher priority");
        seen.preempted++;
    }
    if (yields_to_rank_0 && task->phase == TASK_WAITING && is_active (&old->worker) &&
        !strcmp (task->reason, "gives its place to rank 0")) {
        EXPECT (first->phase != TASK_WAITING, job, "rank 0 has not got the place");
        seen.handed_over++;
    }
    seen.grown += is_new && old->vacant && before->job.phase == JOB_RUNNING;
    seen.exhausted += task->phase == TASK_FAILED && old->phase != TASK_FAILED;
}

static bool has_all_parts (const job_state_t *state)
{
    size_t parts = (size_t)state->job.spec.aggregation.shards, found = 0;
    for (size_t i = 0; i < parts; i++)
        found +=
            (state->shards[i].phase != SHARD_WAITING && !state->shards[i].lost) ||
            (state->shards[i + parts].phase != SHARD_WAITING && !state->shards[i + parts].lost);
    return found == parts;
}

static void check_command (world_t *self, const world_job_t *job, const job_state_t *before,
                           unsigned kind)
{
    (void)self;
    const job_state_t *state = &job->state;
    const gang_t *gang = &job->spec.gang;
    const job_phase_t phase = (job_phase_t)state->job.phase;
    if (!gang->elastic)
        return;
    const census_t now = take_census (state), old = take_census (before);
    EXPECT (state->task_count == gang->max, job, "it does not have gang.max ranks");
    for (size_t rank = 0; rank < state->task_count; rank++)
        check_rank (job, before, rank);
    if (kind == shrink_job_record.id && now.staying < old.staying && !now.is_finished)
        EXPECT (now.staying + now.awaits_rank_0 >= gang->min, job, "it was shrunk below gang.min");
    if (phase < JOB_STOPPING && !now.is_finished && !job_is_stalled (&state->job))
        EXPECT ((phase == JOB_RUNNING || phase == JOB_RESTARTING) ==
                    (now.present >= gang->min && has_all_parts (state)),
                job, "its phase does not follow from gang.min");
    EXPECT (phase != JOB_RECOVERING || (strcmp (state->job.reason, "Placed") && *state->job.reason),
            job, "it waits without a reason");
    EXPECT (phase != JOB_SUCCEEDED || (state->tasks[0].phase == TASK_SUCCEEDED && job->work_s <= 0),
            job, "it has succeeded without rank 0");
    EXPECT (phase != JOB_FAILED || state->tasks[0].phase == TASK_FAILED ||
                gang->max - now.failed < gang->min,
            job, "it has failed although it has enough ranks");
    seen.recovered += phase == JOB_RUNNING && before->job.phase == JOB_RECOVERING;
    seen.succeeded += phase == JOB_SUCCEEDED;
}

/*  ---- what must happen in time ------------------------------------------------------------- */

static void check_due (const world_job_t *job, int64_t *since_ms, bool is_due, int64_t limit_ms,
                       const char *text)
{
    *since_ms = !is_due ? 0 : *since_ms ? *since_ms : world.now_ms;
    EXPECT (!is_due || world.now_ms - *since_ms <= limit_ms, job, text);
}

static bool has_silent_copy (const job_state_t *state)
{
    for (size_t i = 0; i < state->shard_count; i++) {
        const shard_t *other = &state->shards[(i + state->shard_count / 2) % state->shard_count];
        if (state->shards[i].phase != SHARD_WAITING && other->phase == SHARD_READY &&
            states[find_worker (&state->shards[i].worker)] != WORKER_ACTIVE &&
            states[find_worker (&other->worker)] == WORKER_ACTIVE)
            return true;
    }
    return false;
}

/*  Returns true if no job waits, and a worker has room for a rank of this one. */
static bool has_idle_worker (const world_job_t *job)
{
    double used[WORLD_WORKERS_MAX] = {0};
    for (const world_job_t *other = world.jobs; other < world.jobs + world.job_count; other++) {
        if (other->state.job.phase == JOB_QUEUED || other->state.job.phase == JOB_RECOVERING)
            return false;
        for (size_t i = 0; i < other->state.task_count; i++)
            if (task_is_placed (&other->state.tasks[i]))
                used[find_worker (&other->state.tasks[i].worker)] += other->spec.resources.cpu;
    }
    for (size_t i = 0; i < world.worker_count; i++)
        if (is_active (&world.workers[i].key) &&
            used[i] + job->spec.resources.cpu <= world.workers[i].cpu)
            return true;
    return false;
}

static void check_time (const world_job_t *job)
{
    const job_state_t *state = &job->state;
    const census_t census = take_census (state);
    debts_t *debt = &debts[job - world.jobs];
    bool trains = state->job.phase == JOB_RUNNING && !census.is_finished, has_vacancy = false;
    if (!job->spec.gang.elastic || state->job.phase >= JOB_STOPPING)
        return;
    for (size_t i = 0; i < state->task_count; i++)
        has_vacancy |= state->tasks[i].phase == TASK_WAITING;
    check_due (job, &debt->silent_copy_ms, has_silent_copy (state), SOON_MS,
               "an aggregator waits for a silent copy");
    check_due (job, &debt->idle_ms,
               trains && has_vacancy && !census.failed && has_idle_worker (job), SOON_MS,
               "a rank is vacant although a worker has room");
    /*  A new leader continues with the cluster clock of the ledger, which is behind. */
    check_due (job, &debt->rank_0_ms,
               trains && state->tasks[0].vacant && census.running >= job->spec.gang.min &&
                   !census.awaits_rank_0,
               GANG_RANK_0_MS + 2 * SOON_MS, "rank 0 stays vacant while others run");
    check_due (job, &debt->ending_ms, state->tasks[0].phase == TASK_SUCCEEDED,
               GANG_ENDING_MS + 2 * SOON_MS, "it continues after rank 0 has succeeded");
}

/*  ---- faults ---------------------------------------------------------------------------------- */

static bool happens_every (int64_t seconds)
{
    return random_below (&dice, (uint64_t)(seconds * 1000 / WORLD_STEP_MS)) == 0;
}

static int64_t draw (int64_t min, int64_t max)
{
    return min + (int64_t)random_below (&dice, (uint64_t)(max - min + 1));
}

static void set_state (size_t worker, worker_state_t state)
{
    states[worker] = state;
    world_hear (&world, &world.workers[worker], state);
}

static void mend_worker (size_t worker)
{
    back_ms[worker] = 0;
    set_state (worker, WORKER_ACTIVE);
    if (drained[worker])
        assert_int_equal (world_drain (&world, &world.workers[worker], false), NEXUS_OK);
    drained[worker] = false;
}

static void disturb_worker (size_t worker)
{
    machine_t *machine = &world.workers[worker];
    if (back_ms[worker] && world.now_ms >= back_ms[worker])
        mend_worker (worker);
    if (states[worker] == WORKER_UNREACHABLE && happens_every (60))
        set_state (worker, WORKER_LOST);
    if (states[worker] != WORKER_ACTIVE || !happens_every (200))
        return;
    back_ms[worker] = world.now_ms + (draw (0, 1) ? draw (1000, 20000) : draw (20000, 250000));
    if (!drained[worker] && draw (0, 2) == 0) {
        drained[worker] = world_drain (&world, machine, true) == NEXUS_OK;
        return;
    }
    set_state (worker, draw (0, 2) ? WORKER_LOST : WORKER_UNREACHABLE);
    if (draw (0, 1))
        world_crash (machine);
}

static void break_rank (machine_t *machine)
{
    size_t count = machine->processes.count;
    process_t *process = count ? &machine->processes.items[random_below (&dice, count)] : NULL;
    if (!process || process->is_shard || process->phase != TASK_RUNNING ||
        !world.jobs[process->job].spec.gang.elastic)
        return;
    process->phase = TASK_FAILED;
    debts[process->job].failures[process->number]++;
}

static void submit_elastic (void)
{
    uint64_t min = (uint64_t)draw (1, 3);
    job_spec_t spec = world_spec (min, min + (uint64_t)draw (0, RANKS_MAX - 3));
    spec.priority = draw (0, 3) == 0;
    spec.restart.attempts = (uint64_t)draw (1, 3);
    spec.placement = (int)draw (PLACE_PACK, PLACE_SPREAD);
    world_submit (&world, spec, (double)draw (200, 2500));
}

static void submit_fixed (void)
{
    job_spec_t spec = world_spec ((uint64_t)draw (1, 3), 0);
    spec.priority = draw (-1, 2);
    spec.resources.cpu = (double)draw (1, 2);
    world_submit (&world, spec, (double)draw (5, 60));
}

static void disturb (void)
{
    for (size_t i = 0; i < world.worker_count; i++) {
        disturb_worker (i);
        if (happens_every (80))
            break_rank (&world.workers[i]);
    }
    if (world.job_count + 3 <= WORLD_JOBS_MAX && happens_every (60))
        for (int64_t count = draw (1, 3); count--;)
            submit_fixed ();
    else if (world.job_count < WORLD_JOBS_MAX && happens_every (400))
        submit_elastic ();
    if (happens_every (100))
        world_fail_over (&world);
}

/*  ---- the tests -------------------------------------------------------------------------------- */

/*  Returns the first job that has not ended, or NULL. */
static const world_job_t *step (void)
{
    const world_job_t *active = NULL;
    world_step (&world);
    for (size_t i = world.job_count; i-- > 0;) {
        check_time (&world.jobs[i]);
        active = world_has_ended (&world.jobs[i]) ? active : &world.jobs[i];
    }
    return active;
}

static void run_seed (void)
{
    random_seed (&dice, seed);
    memset (debts, 0, sizeof debts);
    world_init (&world);
    world.check = check_command;
    for (size_t i = 0, count = (size_t)draw (3, 6); i < count; i++) {
        machine_t *machine = world_add_worker (&world, (double)draw (2, 3));
        machine->prepare_ms = draw (0, 4) ? draw (0, 2000) : draw (20000, 60000);
        machine->save_ms = draw (0, 10000);
        machine->stop_ms = draw (0, 9000);
        machine->keeps_ranks = draw (0, 5) == 0;
        drained[i] = false;
        mend_worker (i);
    }
    submit_elastic ();
    while (world.now_ms < FAULTS_MS) {
        disturb ();
        step ();
    }
    for (size_t i = 0; i < world.worker_count; i++)
        mend_worker (i);
    const world_job_t *active = step ();
    while (active && world.now_ms < FAULTS_MS + REST_MS)
        active = step ();
    for (const world_job_t *job = active; job && job < world.jobs + world.job_count; job++)
        if (!world_has_ended (job))
            print_message ("%s, priority %" PRIi64 ", %zu ranks placed: %s\n", job->id,
                           job->spec.priority, take_census (&job->state).present,
                           job->state.job.message);
    EXPECT (!active, active, "it does not end after the faults");
    world_clear (&world);
}

static uint64_t read_number (const char *name, uint64_t otherwise)
{
    return getenv (name) ? strtoull (getenv (name), NULL, 10) : otherwise;
}

static void jobs_follow_their_workers_and_end (void **state)
{
    (void)state;
    const uint64_t first = read_number ("SEED", 1);
    const uint64_t count = read_number ("SEEDS", getenv ("SEED") ? 1 : SEEDS);
    for (seed = first; seed < first + count; seed++)
        run_seed ();
    print_message ("ranks: %u joined later, %u made room, %u gave way to rank 0, %u had no restart "
                   "left; jobs: %u recovered, %u succeeded\n",
                   seen.grown, seen.preempted, seen.handed_over, seen.exhausted, seen.recovered,
                   seen.succeeded);
    assert_true (count < SEEDS || (seen.grown && seen.preempted && seen.handed_over &&
                                   seen.exhausted && seen.recovered && seen.succeeded));
}

static void whole_masters_and_workers_agree (void **state)
{
    (void)state;
    static const char *const profiles[] = {"swarm", "lan", "wan"};
    const uint64_t first = read_number ("SEED", 1);
    const uint64_t count = read_number ("SEEDS", getenv ("SEED") ? 1 : 3);
    for (seed = first; seed < first + count; seed++) {
        const simulation_options_t options = {.seed = seed,
                                              .profile = profiles[seed % 3],
                                              .workers = 3,
                                              .jobs = 12,
                                              .faults_ms = 30000,
                                              .rest_ms = 600000,
                                              .elastic = true};
        simulation_report_t report;
        nexus_error_t error;
        if (simulation_run (&options, &report, &error))
            fail_msg ("seed %" PRIu64 ", profile %s: %s", seed, options.profile, error.text);
        assert_int_equal (report.jobs_succeeded + report.jobs_cancelled, options.jobs);
    }
}

static int check_commands (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (jobs_follow_their_workers_and_end)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (whole_masters_and_workers_agree)};
    return check_commands () || cmocka_run_group_tests (tests, NULL, NULL) ||
           find_planted (PLANTED_GANG, check_commands);
}
