/*  sharing_chains_test - jobs that wait for other jobs, and arrays with a limit

    It has the real scheduler and ledger (gang_world.h). Users submit and stop jobs and arrays, while workers
    crash, jobs are preempted and the leader changes. After each step, the test works out from the phases alone
    which jobs may run. SEED=n runs only that seed, and SEEDS=n runs that many. */
#include "actors/protocol/rules/job_array.h"
#include "find_planted.h"
#include "gang_world.h"

enum { FAULTS_MS = 120000, REST_MS = 1000000, SEEDS = 30, MEMBERS_MAX = 6, NEEDS_MAX = 2 };

typedef enum { AFTER, AFTER_ANY, AFTER_FAILURE, CONDITIONS } condition_t;
typedef enum { MET, OPEN, IMPOSSIBLE } verdict_t; /* of several, the highest counts */

/*  A job or an array. */
typedef struct submission submission_t;
struct submission {
    char id[64];
    world_job_t *members;
    size_t count, limit;
    const submission_t *needs[NEEDS_MAX]; /* NULL: none */
    condition_t conditions[NEEDS_MAX];
    const char *ids[CONDITIONS][NEEDS_MAX];
    char indexes[32];
};

static world_t world;
static random_t dice;
static uint64_t seed;
static submission_t submissions[WORLD_JOBS_MAX];
static size_t submission_count;
static bool stopped[WORLD_JOBS_MAX]; /* by a user */
static struct {
    unsigned released, cancelled, limited, preempted;
} seen;

static void expect (bool holds, const world_job_t *job, const char *text)
{
    if (!holds)
        fail_msg ("seed %" PRIu64 ", %" PRIi64 " ms, %s (%s: %s): %s", seed, world.now_ms, job->id,
                  job->state.job.reason, job->state.job.message, text);
}

/*  ---- what must hold after each step ----------------------------------------------------- */

static size_t count_phase (const submission_t *self, job_phase_t phase)
{
    size_t count = 0;
    for (size_t i = 0; i < self->count; i++)
        count += self->members[i].state.job.phase == (int)phase;
    return count;
}

static verdict_t judge_condition (const submission_t *other, condition_t condition)
{
    const size_t failed = count_phase (other, JOB_FAILED) + count_phase (other, JOB_TIMED_OUT);
    const size_t lost = failed + count_phase (other, JOB_CANCELLED);
    if (condition == AFTER && lost)
        return IMPOSSIBLE;
    if (lost + count_phase (other, JOB_SUCCEEDED) < other->count)
        return OPEN;
    return condition == AFTER_FAILURE && !failed ? IMPOSSIBLE : MET;
}

static verdict_t judge (const submission_t *self)
{
    verdict_t worst = MET;
    for (size_t i = 0; i < NEEDS_MAX && self->needs[i]; i++) {
        const verdict_t verdict = judge_condition (self->needs[i], self->conditions[i]);
        worst = verdict > worst ? verdict : worst;
    }
    return worst;
}

static void check_submission (const submission_t *self)
{
    const verdict_t verdict = judge (self);
    size_t unfinished = 0; /* of the earlier members */
    for (const world_job_t *job = self->members; job < self->members + self->count; job++) {
        const job_t *state = &job->state.job;
        const bool has_turn = verdict == MET && (!self->limit || unfinished < self->limit);
        expect (verdict == MET || !state->epoch, job, "it has started without its conditions");
        expect (state->phase != JOB_CANCELLED || verdict == IMPOSSIBLE || stopped[job - world.jobs],
                job, "it was cancelled without a cause");
        if (world_has_ended (job))
            continue;
        expect (verdict != IMPOSSIBLE, job, "it waits for something that cannot happen");
        expect (has_turn || !state->epoch, job, "it exceeds the limit of its array");
        expect (has_turn != state->blocked, job, has_turn ? "it is held back" : "it is let go");
        expect (has_turn || strcmp (state->reason,
                                    verdict == MET ? "ArrayLimit" : "WaitingForDependency") == 0,
                job, "it gives a wrong reason");
        seen.limited += verdict == MET && !has_turn;
        unfinished++;
    }
}

static void check_outcome (const submission_t *self, const world_job_t *job)
{
    const job_t *state = &job->state.job;
    const bool is_impossible = judge (self) == IMPOSSIBLE;
    const job_phase_t wanted = is_impossible              ? JOB_CANCELLED
                               : job->spec.max_runtime_ms ? JOB_TIMED_OUT
                                                          : JOB_SUCCEEDED;
    expect (world_has_ended (job), job, "it starves");
    if (stopped[job - world.jobs])
        return;
    expect (state->phase == (int)wanted, job, "it has another outcome");
    expect (!is_impossible || strcmp (state->reason, "DependencyFailed") == 0, job,
            "it gives a wrong reason");
    seen.released += self->needs[0] && !is_impossible;
    seen.cancelled += is_impossible;
    seen.preempted += job->spec.array && *job->spec.array && state->preemptions;
}

/*  ---- users and faults ------------------------------------------------------------------- */

static uint64_t draw (uint64_t low, uint64_t high)
{
    return low + random_below (&dice, high - low + 1);
}

/*  Names recent submissions, which may not have ended yet. */
static void draw_needs (submission_t *self, job_spec_t *spec)
{
    static const condition_t likely[] = {AFTER, AFTER, AFTER_ANY, AFTER_ANY, AFTER_FAILURE};
    record_strings_t *lists[CONDITIONS] = {&spec->after, &spec->after_any, &spec->after_failure};
    size_t before = (size_t)(self - submissions);
    for (size_t i = 0; i < NEEDS_MAX && before && draw (0, 1 + !i); i++) {
        const condition_t condition = self->conditions[i] = likely[draw (0, 4)];
        before -= draw (1, before < 3 ? before : 3);
        self->needs[i] = &submissions[before];
        self->ids[condition][lists[condition]->count++] = self->needs[i]->id;
        lists[condition]->items = self->ids[condition];
    }
}

static void submit_any (void)
{
    submission_t *self = &submissions[submission_count++];
    job_spec_t spec = world_spec (draw (1, 2), 0);
    const bool is_array = !draw (0, 2);
    *self = (submission_t){.members = &world.jobs[world.job_count],
                           .count = is_array ? draw (1, MEMBERS_MAX) : 1,
                           .limit = is_array ? draw (0, 2) : 0};
    (void)snprintf (self->indexes, sizeof (self->indexes), self->limit ? "1-%zu%%%zu" : "1-%zu",
                    self->count, self->limit);
    spec.array = is_array ? self->indexes : "";
    spec.priority = (int64_t)draw (0, 1) * 5;
    spec.preemptible = true;
    spec.max_runtime_ms = draw (0, 5) ? 0 : 4000;
    draw_needs (self, &spec);
    assert_int_equal (WORLD_APPLY (&world, submit_job, .spec = spec,
                                   .clock_ms = world_clock (&world),
                                   .owner = draw (0, 1) ? "ann" : "bob"),
                      NEXUS_OK);
    (void)snprintf (self->id, sizeof (self->id), "%.50s%s", world.ledger.value,
                    is_array ? JOB_ARRAY_SUFFIX : "");
    for (world_job_t *job = self->members; job < self->members + self->count; job++) {
        *job =
            (world_job_t){.spec = spec, .work_s = spec.max_runtime_ms ? 1e9 : (double)draw (2, 20)};
        (void)snprintf (job->id, sizeof (job->id), "%s-%zu", spec.name, ++world.job_count);
        world_read_job (&world, job, submit_job_record.id);
    }
}

/*  Stops one of the latest jobs, or all of its array. */
static void stop_any (void)
{
    const submission_t *self =
        &submissions[submission_count - draw (1, submission_count < 4 ? submission_count : 4)];
    const world_job_t *one = draw (0, 3) ? &self->members[draw (0, self->count - 1)] : NULL;
    for (const world_job_t *job = self->members; job < self->members + self->count; job++)
        stopped[job - world.jobs] |= (!one || job == one) && !world_has_ended (job);
    (void)WORLD_APPLY (&world, end_job, one ? one->id : self->id, JOB_CANCELLED, "Stopped", "");
}

static void disturb (bool has_faults)
{
    for (machine_t *machine = world.workers; machine < world.workers + world.worker_count;
         machine++)
        if (machine->is_silent && !draw (0, 20))
            world_hear (&world, machine, WORKER_ACTIVE);
        else if (has_faults && !machine->is_silent && !draw (0, 150)) {
            world_crash (machine);
            world_hear (&world, machine, WORKER_LOST);
        }
    if (has_faults && world.job_count + MEMBERS_MAX <= WORLD_JOBS_MAX && !draw (0, 9))
        submit_any ();
    if (has_faults && submission_count && !draw (0, 30))
        stop_any ();
    if (has_faults && !draw (0, 60))
        world_fail_over (&world);
}

static bool has_active_jobs (void)
{
    for (size_t i = 0; i < world.job_count; i++)
        if (!world_has_ended (&world.jobs[i]))
            return true;
    return false;
}

static void run_seed (void)
{
    random_seed (&dice, seed);
    world_init (&world);
    submission_count = 0;
    memset (stopped, 0, sizeof (stopped));
    for (size_t i = 0; i < 3; i++)
        world_add_worker (&world, 2)->stop_ms = (int64_t)draw (0, 3000);
    while (world.now_ms < FAULTS_MS || (has_active_jobs () && world.now_ms < REST_MS)) {
        disturb (world.now_ms < FAULTS_MS);
        world_step (&world);
        for (size_t i = 0; i < submission_count; i++)
            check_submission (&submissions[i]);
    }
    for (const submission_t *self = submissions; self < submissions + submission_count; self++)
        for (size_t i = 0; i < self->count; i++)
            check_outcome (self, &self->members[i]);
    world_clear (&world);
}

static uint64_t read_number (const char *name, uint64_t otherwise)
{
    const char *text = getenv (name);
    return text ? strtoull (text, NULL, 10) : otherwise;
}

static void jobs_run_when_their_conditions_and_limits_allow (void **state)
{
    (void)state;
    const uint64_t first = read_number ("SEED", 1);
    const uint64_t count = read_number ("SEEDS", getenv ("SEED") ? 1 : SEEDS);
    memset (&seen, 0, sizeof (seen));
    for (seed = first; seed < first + count; seed++)
        run_seed ();
    print_message ("jobs: %u ran after others, %u were cancelled, %u members were preempted\n",
                   seen.released, seen.cancelled, seen.preempted);
    assert_true (count < SEEDS ||
                 (seen.released && seen.cancelled && seen.limited && seen.preempted));
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (jobs_run_when_their_conditions_and_limits_allow)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_CHAINS, run_all);
}
