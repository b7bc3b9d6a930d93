/*  sharing_test - users with shares and quotas, and jobs that preempt others

    It has the real scheduler and ledger, and checks each command (gang_world.h). The last test adds crashes,
    drains, changes of the leader and of quotas. SEED=n runs only that seed, and SEEDS=n runs that many. */
#include "actors/protocol/tables/user.h"
#include "find_planted.h"
#include "gang_world.h"

enum { FAULTS_MS = 200000, REST_MS = 4000000, SEEDS = 8, USERS = 3, JOBS = 36 };

static const char *const names[USERS] = {"ann", "bob", "cy"};
static world_t world;
static random_t dice;
static uint64_t seed;
static double quotas[USERS]; /* of cores; negative: none */
static bool peers_exit;      /* a rank exits with 0 when its job is preempted */
static struct {
    unsigned preempted, resumed, over_quota;
} seen;

#define EXPECT(condition, of, text)                                                        \
    do {                                                                                   \
        if (!(condition))                                                                  \
            fail_msg ("seed %" PRIu64 ", %" PRIi64 " ms, %s (%s): %s", seed, world.now_ms, \
                      (of)->id, (of)->state.job.message, text);                            \
    } while (0)

/*  ---- what must hold after each command -------------------------------------------------- */

static size_t count_placed (const job_state_t *state)
{
    size_t placed = 0;
    for (size_t i = 0; i < state->task_count; i++)
        placed += task_is_placed (&state->tasks[i]);
    return placed;
}

/*  Counted here again, so that a bug in user_count_ranks does not hide itself. */
static size_t count_ready (const job_state_t *state, const machine_t *machine)
{
    size_t count = 0;
    for (size_t i = 0; i < state->shard_count; i++)
        count += state->shards[i].phase == SHARD_READY &&
                 record_key_equal (&state->shards[i].worker, &machine->key);
    return count;
}

static double count_cores (const char *owner)
{
    double cores = 0;
    for (const world_job_t *job = world.jobs; job < world.jobs + world.job_count; job++) {
        const job_state_t *state = &job->state;
        size_t ranks = count_placed (state);
        if (world_has_ended (job) || strcmp (state->job.owner, owner) != 0)
            continue;
        if (state->job.epoch && !*state->job.yields_to && !job->spec.gang.elastic)
            for (size_t i = 0; i < state->task_count; i++)
                ranks += state->tasks[i].phase == TASK_WAITING;
        cores += job->spec.resources.cpu * (double)ranks;
    }
    return cores;
}

static void check_quota (const world_job_t *job, const job_state_t *before)
{
    const size_t placed = count_placed (&job->state);
    const bool grows =
        job->spec.gang.elastic &&
        gang_count (&job->state.job, job->state.tasks, job->state.task_count).placed >
            job->spec.gang.min;
    if (placed <= count_placed (before) || (before->job.phase != JOB_QUEUED && !grows))
        return;
    for (size_t user = 0; user < USERS; user++)
        if (strcmp (names[user], job->state.job.owner) == 0 && quotas[user] >= 0)
            EXPECT (count_cores (names[user]) <= quotas[user], job, "it exceeds the quota");
}

static void exit_with_peers (const world_job_t *job)
{
    for (machine_t *machine = world.workers; machine < world.workers + world.worker_count;
         machine++)
        for (size_t i = 0; i < machine->processes.count; i++) {
            process_t *process = &machine->processes.items[i];
            if (&world.jobs[process->job] == job && !process->is_shard &&
                process->phase == TASK_RUNNING)
                process->phase = TASK_SUCCEEDED;
        }
}

static void check_command (world_t *self, const world_job_t *job, const job_state_t *before,
                           unsigned kind)
{
    const job_t *now = &job->state.job;
    if (kind == place_job_record.id)
        check_quota (job, before);
    if (now->preemptions > before->job.preemptions) {
        const world_job_t *urgent = &self->jobs[world_find_job (self, now->yields_to)];
        EXPECT (job->spec.preemptible, job, "it is preempted, but not preemptible");
        EXPECT (urgent->spec.priority > job->spec.priority, job, "its priority is not lower");
        seen.preempted++;
        if (peers_exit && job->state.task_count > 1)
            exit_with_peers (job);
    }
    if (before->job.phase == JOB_QUEUED && now->phase != JOB_QUEUED && !world_has_ended (job) &&
        now->preemptions) {
        EXPECT (now->phase != JOB_RECOVERING, job, "it resumes in part");
        seen.resumed++;
    }
    for (const task_t *task = job->state.tasks; task < job->state.tasks + job->state.task_count;
         task++) {
        EXPECT (!task->failures, job, "it has lost an attempt");
        EXPECT (task->phase != TASK_SUCCEEDED || job->work_s <= 0, job, "it succeeds too early");
    }
}

/*  ---- tools ------------------------------------------------------------------------------ */

static void begin (size_t workers, double cpu)
{
    world_init (&world);
    world.check = check_command;
    peers_exit = false;
    for (size_t i = 0; i < USERS; i++)
        quotas[i] = -1;
    for (size_t i = 0; i < workers; i++)
        world_add_worker (&world, cpu)->stop_ms = 2000;
}

static void set_user (const char *name, user_limits_t limits)
{
    assert_int_equal (WORLD_APPLY (&world, set_user, name, limits), NEXUS_OK);
}

static void set_quota (size_t user, double cpu)
{
    user_limits_t limits = user_limits_unset;
    limits.cpu = quotas[user] = cpu;
    set_user (names[user], limits);
}

static world_job_t *submit (size_t user, job_spec_t spec, double work_s)
{
    assert_int_equal (WORLD_APPLY (&world, submit_job, .spec = spec, .owner = names[user]),
                      NEXUS_OK);
    world_job_t *job = &world.jobs[world.job_count++];
    *job = (world_job_t){.spec = spec, .work_s = work_s};
    snprintf (job->id, sizeof job->id, "%.63s", world.ledger.value);
    world_read_job (&world, job, submit_job_record.id);
    return job;
}

static job_spec_t ranked (uint64_t ranks, int64_t priority, bool preemptible)
{
    job_spec_t spec = world_spec (ranks, 0);
    spec.priority = priority;
    spec.preemptible = preemptible;
    return spec;
}

static void expect_phase (const world_job_t *job, job_phase_t phase)
{
    EXPECT (job->state.job.phase == (int)phase, job, "it has another phase");
}

static void expect_cores (size_t user, int cores)
{
    assert_int_equal ((int)count_cores (names[user]), cores);
}

/*  ---- shares ----------------------------------------------------------------------------- */

static void a_newcomer_gets_its_share_despite_an_old_backlog (void **state)
{
    (void)state;
    user_limits_t twice = user_limits_unset;
    twice.share = 2;
    begin (2, 3);
    set_user ("bob", twice);
    for (size_t i = 0; i < 18; i++)
        submit (0, world_spec (1, 0), i < 6 ? 130 : 1000);
    world_run (&world, 125);
    expect_cores (0, 6);
    for (size_t i = 0; i < 6; i++)
        submit (1, world_spec (1, 0), 1000);
    world_run (&world, 20);
    expect_cores (0, 2);
    expect_cores (1, 4);
    world_clear (&world);
}

static void priority_goes_before_the_share (void **state)
{
    (void)state;
    begin (1, 2);
    submit (0, world_spec (1, 0), 1000);
    submit (0, world_spec (1, 0), 5);
    world_run (&world, 2);
    const world_job_t *normal = submit (1, world_spec (1, 0), 100);
    const world_job_t *urgent = submit (0, ranked (1, 1, false), 100);
    world_run (&world, 10);
    expect_phase (urgent, JOB_RUNNING);
    expect_phase (normal, JOB_QUEUED);
    world_clear (&world);
}

static void a_user_with_a_large_share_does_not_wait_for_ever (void **state)
{
    (void)state;
    begin (1, 4);
    submit (0, world_spec (3, 0), 1e9);
    world_run (&world, 2);
    for (size_t i = 0; i < 2; i++)
        submit (1, world_spec (1, 0), 3100);
    const world_job_t *small = submit (0, world_spec (1, 0), 1000);
    const world_job_t *later = submit (1, world_spec (1, 0), 1000);
    world_run (&world, 6100);
    expect_phase (small, JOB_QUEUED);
    world_run (&world, 150);
    expect_phase (small, JOB_RUNNING);
    expect_phase (later, JOB_QUEUED);
    world_clear (&world);
}

/*  ---- quotas ----------------------------------------------------------------------------- */

static void what_can_never_run_is_refused (void **state)
{
    (void)state;
    user_limits_t limits = user_limits_unset;
    begin (1, 8);
    limits.max_priority = 5;
    limits.cpu = 2;
    set_user (USER_DEFAULT, limits);
    set_quota (1, -1);
    assert_int_equal (WORLD_APPLY (&world, submit_job, ranked (1, 6, false), .owner = "bob"),
                      NEXUS_DENIED);
    assert_int_equal (WORLD_APPLY (&world, submit_job, ranked (3, 5, false), .owner = "ann"),
                      NEXUS_DENIED);
    assert_non_null (strstr (world.ledger.error.text,
                             "needs 3 cores at once, and the quota of user ann is 2 cores"));
    submit (1, ranked (3, 5, false), 10);
    limits.share = 0;
    assert_int_equal (WORLD_APPLY (&world, set_user, "ann", limits), NEXUS_INVALID);
    world_clear (&world);
}

static void a_job_over_quota_holds_up_only_its_owner (void **state)
{
    (void)state;
    begin (2, 2);
    submit (0, world_spec (1, 0), 20);
    world_run (&world, 2);
    set_quota (0, 3);
    const world_job_t *large = submit (0, world_spec (3, 0), 1000);
    const world_job_t *small = submit (0, world_spec (1, 0), 1000);
    const world_job_t *other = submit (1, world_spec (3, 0), 15);
    world_run (&world, 4);
    expect_phase (other, JOB_RUNNING);
    assert_string_equal (world_explain (&world, large).reason, "QuotaExceeded");
    assert_string_equal (world_explain (&world, large).message,
                         "needs 3 cores; user ann uses 1 core, and its quota is 3 cores");
    const uint64_t applied = world.applied;
    world_run (&world, 2);
    assert_in_range (world.applied - applied, 0, 3); /* the end of the other job; no messages */
    world_run (&world, 20);
    expect_phase (large, JOB_RUNNING);
    assert_string_equal (world_explain (&world, small).reason, "QuotaExceeded");
    world_clear (&world);
}

static void jobs_of_any_size_stay_within_the_quota (void **state)
{
    (void)state;
    job_spec_t flexible = world_spec (1, 0);
    flexible.gang.max = 6;
    begin (2, 4);
    set_quota (0, 3);
    set_quota (1, 2);
    submit (0, world_spec (1, 6), 1e6);
    submit (1, flexible, 1e6);
    world_run (&world, 10);
    expect_cores (0, 3);
    expect_cores (1, 2);
    set_quota (0, 5);
    world_run (&world, 10);
    expect_cores (0, 5);
    assert_int_equal (world.rejected, 0);
    world_clear (&world);
}

static void the_ledger_rejects_a_plan_from_before_a_lower_quota (void **state)
{
    (void)state;
    begin (1, 4);
    world_run (&world, 2);
    const world_job_t *job = submit (0, world_spec (2, 0), 10);
    while (!world.proposals.count)
        world_step (&world);
    set_quota (0, 1);
    world_run (&world, 3);
    assert_int_equal (world.rejected, 1);
    assert_non_null (
        strstr (world_explain (&world, job).message, "until an administrator raises the quota"));
    world_clear (&world);
}

static void a_job_replaces_its_ranks_whatever_the_quota (void **state)
{
    (void)state;
    job_spec_t wide = world_spec (1, 0);
    wide.resources.cpu = 2;
    begin (1, 2);
    set_quota (0, 2);
    const world_job_t *job = submit (0, wide, 1000);
    const world_job_t *next = submit (0, world_spec (1, 0), 1000);
    world_run (&world, 3);
    world_add_worker (&world, 1);
    assert_int_equal (world_drain (&world, &world.workers[0], true), NEXUS_OK);
    world_run (&world, 5);
    expect_phase (job, JOB_RECOVERING);
    expect_phase (next, JOB_QUEUED);
    set_quota (0, 1);
    world_add_worker (&world, 2);
    world_run (&world, 5);
    expect_phase (job, JOB_RUNNING);
    world_clear (&world);
}

/*  ---- preemption ------------------------------------------------------------------------- */

static void elastic_jobs_shrink_before_the_youngest_job_stops (void **state)
{
    (void)state;
    begin (1, 8);
    const world_job_t *fixed = submit (0, ranked (1, -5, false), 1e6);
    const world_job_t *old = submit (0, ranked (2, 0, true), 1e6);
    world_run (&world, 3);
    const world_job_t *young = submit (0, ranked (2, 0, true), 1e6);
    const world_job_t *elastic = submit (0, world_spec (1, 3), 1e6);
    world_run (&world, 8);
    const world_job_t *first = submit (1, ranked (2, 1, false), 1e6);
    world_run (&world, 8);
    expect_phase (first, JOB_RUNNING);
    assert_int_equal (count_placed (&elastic->state), 1);
    assert_int_equal (young->state.job.preemptions, 0);

    const world_job_t *huge = submit (1, ranked (5, 1, false), 1);
    world_run (&world, 8);
    assert_int_equal (old->state.job.preemptions + young->state.job.preemptions, 0);
    WORLD_APPLY (&world, end_job, huge->id, JOB_CANCELLED, "", "");

    const world_job_t *second = submit (1, ranked (1, 1, false), 10);
    const world_job_t *third = submit (1, ranked (1, 1, false), 10);
    world_run (&world, 8);
    expect_phase (second, JOB_RUNNING);
    expect_phase (third, JOB_RUNNING);
    expect_phase (young, JOB_QUEUED);
    assert_non_null (strstr (young->state.job.message, "preempted for job"));
    world_run (&world, 15);
    expect_phase (young, JOB_RUNNING);
    assert_int_equal (old->state.job.preemptions + fixed->state.job.preemptions, 0);
    world_clear (&world);
}

static void no_job_stops_in_vain (void **state)
{
    (void)state;
    begin (1, 4);
    const world_job_t *large = submit (0, ranked (3, 0, true), 1e6);
    world_run (&world, 3);
    const world_job_t *young = submit (0, ranked (1, 0, true), 1e6);
    world_run (&world, 3);
    const world_job_t *urgent = submit (1, ranked (3, 1, false), 100);
    world_run (&world, 8);
    expect_phase (urgent, JOB_RUNNING);
    expect_phase (large, JOB_QUEUED);
    assert_int_equal (young->state.job.preemptions, 0);
    assert_int_equal (WORLD_APPLY (&world, end_job, large->id, JOB_CANCELLED, "", ""), NEXUS_OK);
    expect_phase (large, JOB_CANCELLED);
    world_clear (&world);
}

static void a_preempted_job_keeps_its_aggregators_and_its_time (void **state)
{
    (void)state;
    for (int kind = 0; kind < 3; kind++) {
        job_spec_t spec = world_spec (2, kind == 2 ? 2 : 0);
        spec.preemptible = true;
        spec.aggregation.shards = 1;
        spec.launch = kind == 1 ? LAUNCH_TORCHRUN : LAUNCH_PLAIN;
        spec.max_runtime_ms = 45000;
        begin (2, 1);
        peers_exit = true;
        const world_job_t *job = submit (0, spec, 50);
        world_run (&world, 10);
        const uint64_t generation = job->state.shards[0].generation;
        submit (1, ranked (2, 1, false), 120);
        world_run (&world, 55);
        expect_phase (job, JOB_QUEUED);
        assert_int_equal (job->state.shards[0].phase, SHARD_READY);
        world_run (&world, 15);
        expect_phase (job, JOB_RUNNING);
        assert_int_equal (job->state.shards[0].generation, generation);
        world_run (&world, 20);
        expect_phase (job, JOB_SUCCEEDED);
        world_clear (&world);
    }
}

/*  Aggregators of an older release could not follow, so there they stay. */
static void single_copies_of_a_preempted_job_leave_a_drained_worker (void **state)
{
    (void)state;
    for (int is_old = 0; is_old < 2; is_old++) {
        job_spec_t spec = ranked (1, 0, true);
        spec.aggregation.shards = 2;
        spec.aggregation.replicas = 1;
        begin (1, 1);
        machine_t *first = &world.workers[0];
        first->features = is_old ? 0 : first->features;
        world_hear (&world, first, WORKER_ACTIVE);
        const world_job_t *job = submit (0, spec, 50);
        world_run (&world, 10);
        submit (1, ranked (1, 1, false), 20);
        set_quota (0, 0);
        world_run (&world, 10);
        expect_phase (job, JOB_QUEUED);
        assert_int_equal (WORLD_APPLY (&world, set_worker, .wait = true,
                                       .worker = world_describe (first, WORKER_DRAINING)),
                          NEXUS_OK);
        world_run (&world, 20);
        assert_int_equal (count_ready (&job->state, first), 2);
        const machine_t *second = world_add_worker (&world, 1);
        world_run (&world, 10);
        assert_int_equal (count_ready (&job->state, first), is_old ? 2 : 0);
        assert_int_equal (count_ready (&job->state, second), is_old ? 0 : 2);
        set_quota (0, 1);
        world_run (&world, 60);
        expect_phase (job, JOB_SUCCEEDED);
        world_clear (&world);
    }
}

/*  ---- all at once, with faults ----------------------------------------------------------- */

static uint64_t draw (uint64_t low, uint64_t high)
{
    return low + random_below (&dice, high - low + 1);
}

static void submit_any (void)
{
    const uint64_t ranks = draw (1, 3);
    const uint64_t kind = draw (0, 5);
    job_spec_t spec = world_spec (ranks, kind == 0 ? ranks + draw (0, 3) : 0);
    spec.launch = kind == 1 ? LAUNCH_TORCHRUN : LAUNCH_PLAIN;
    spec.aggregation.shards += kind == 2;
    spec.priority = (int64_t)draw (0, 2) * 2;
    spec.preemptible = draw (0, 2) > 0;
    submit (draw (0, USERS - 1), spec, (double)(ranks * draw (5, 40)));
}

static void disturb_worker (machine_t *machine, int64_t *back_ms, bool may_fail)
{
    if (*back_ms && (world.now_ms >= *back_ms || !may_fail)) {
        *back_ms = 0;
        if (machine->is_silent)
            world_hear (&world, machine, WORKER_ACTIVE);
        else
            assert_int_equal (world_drain (&world, machine, false), NEXUS_OK);
    }
    if (*back_ms || !may_fail || draw (0, 150))
        return;
    const uint64_t fault = draw (0, 2);
    if (fault == 0)
        world_crash (machine);
    if (fault < 2)
        world_hear (&world, machine, WORKER_LOST);
    if (fault < 2 || world_drain (&world, machine, true) == NEXUS_OK)
        *back_ms = world.now_ms + (int64_t)draw (1000, 30000);
}

static const world_job_t *find_active (void)
{
    for (size_t i = 0; i < world.job_count; i++)
        if (!world_has_ended (&world.jobs[i]))
            return &world.jobs[i];
    return NULL;
}

static void ask_why (const world_job_t *job)
{
    const job_wait_cause_t cause = world_explain (&world, job);
    EXPECT (*cause.reason && *cause.message, job, "it has no reason");
    seen.over_quota += strcmp (cause.reason, "QuotaExceeded") == 0;
}

static void run_seed (void)
{
    int64_t back_ms[WORLD_WORKERS_MAX] = {0};
    random_seed (&dice, seed);
    begin (draw (3, 4), 2);
    peers_exit = seed % 2;
    for (size_t i = 0; i < world.worker_count; i++) {
        world.workers[i].prepare_ms = (int64_t)draw (0, 3000);
        world.workers[i].stop_ms = (int64_t)draw (0, 6000);
    }
    do {
        const bool has_faults = world.now_ms < FAULTS_MS;
        for (size_t i = 0; i < world.worker_count; i++)
            disturb_worker (&world.workers[i], &back_ms[i], has_faults);
        if (has_faults && world.job_count < JOBS && !draw (0, 14))
            submit_any ();
        if (has_faults && !draw (0, 40))
            set_quota (draw (0, USERS - 1), draw (0, 3) ? (double)draw (3, 4) : -1);
        if (has_faults && !draw (0, 80))
            world_fail_over (&world);
        if (world.job_count && world.now_ms % 5000 == 0)
            ask_why (&world.jobs[(size_t)(world.now_ms / 5000) % world.job_count]);
        world_step (&world);
    } while (world.now_ms <= FAULTS_MS || (find_active () && world.now_ms < FAULTS_MS + REST_MS));
    for (size_t i = 0; i < world.job_count; i++)
        expect_phase (&world.jobs[i], JOB_SUCCEEDED);
    world_clear (&world);
}

static uint64_t read_number (const char *name, uint64_t otherwise)
{
    const char *text = getenv (name);
    return text ? strtoull (text, NULL, 10) : otherwise;
}

static void every_job_succeeds_under_faults (void **state)
{
    (void)state;
    const uint64_t first = read_number ("SEED", 1);
    const uint64_t count = read_number ("SEEDS", getenv ("SEED") ? 1 : SEEDS);
    memset (&seen, 0, sizeof seen);
    for (seed = first; seed < first + count; seed++)
        run_seed ();
    print_message ("jobs: %u preempted, %u resumed\n", seen.preempted, seen.resumed);
    assert_true (count < SEEDS || (seen.preempted && seen.resumed && seen.over_quota));
}

static int run_short (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (a_newcomer_gets_its_share_despite_an_old_backlog),
        cmocka_unit_test (priority_goes_before_the_share),
        cmocka_unit_test (what_can_never_run_is_refused),
        cmocka_unit_test (a_job_over_quota_holds_up_only_its_owner),
        cmocka_unit_test (jobs_of_any_size_stay_within_the_quota),
        cmocka_unit_test (the_ledger_rejects_a_plan_from_before_a_lower_quota),
        cmocka_unit_test (a_job_replaces_its_ranks_whatever_the_quota),
        cmocka_unit_test (elastic_jobs_shrink_before_the_youngest_job_stops),
        cmocka_unit_test (no_job_stops_in_vain),
        cmocka_unit_test (a_preempted_job_keeps_its_aggregators_and_its_time)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (a_user_with_a_large_share_does_not_wait_for_ever),
        cmocka_unit_test (single_copies_of_a_preempted_job_leave_a_drained_worker),
        cmocka_unit_test (every_job_succeeds_under_faults)};
    const int failures = run_short () + cmocka_run_group_tests (tests, NULL, NULL);
    return failures || find_planted (PLANTED_SHARING, run_short);
}
