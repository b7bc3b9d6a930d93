/*  apply_test - how each command changes the ledger */
#include "ledger_fixture.h"

#include "actors/protocol/tables/purge.h"
#include "runtime/random.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

static ledger_fixture_t fixture;
static int64_t clock_ms; /* the clock value of the next reports */

static int setup (void **state)
{
    (void)state;
    ledger_fixture_init (&fixture);
    clock_ms = 20000;
    return 0;
}

static int teardown (void **state)
{
    (void)state;
    ledger_fixture_expect_sound (&fixture);
    ledger_fixture_clear (&fixture);
    return 0;
}

/*  ---- short hands --------------------------------------------------------------- */

static const char *const TRAIN[] = {"train"};
static record_key_t TOKEN_KEY;

static job_spec_t spec_of (uint64_t min, uint64_t max, uint64_t shards)
{
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "mnist";
    spec.command = (record_strings_t){(const char **)(uintptr_t)TRAIN, 1};
    spec.gang = (gang_t){min, max};
    spec.aggregation.shards = shards;
    spec.aggregation.replicas = 1;
    return spec;
}

static const char *submit (const job_spec_t *spec)
{
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = *spec, .time_ms = 1000), NEXUS_OK);
    return arena_strdup (&fixture.arena, fixture.value);
}

static nexus_code_t hear (unsigned n, double cpu, worker_state_t state, uint64_t session,
                          const char *reason)
{
    worker_t worker = {.key = key_of (n),
                       .state = (int)state,
                       .reason = reason,
                       .resources = {.cpu = cpu},
                       .lane = "tcp://10.0.0.1:1",
                       .session = session,
                       .name = "ignored",
                       .site = "ignored"};
    return COMMAND (&fixture, set_worker, .worker = worker, .time_ms = 2000, .heard = true);
}

static nexus_code_t operate (unsigned n, worker_state_t state, const char *reason)
{
    worker_t worker = {.key = key_of (n), .state = (int)state, .reason = reason, .name = "ignored"};
    return COMMAND (&fixture, set_worker, .worker = worker, .time_ms = 3000);
}

static nexus_code_t join_worker (unsigned n, const char *name, const char *site)
{
    worker_t worker = {.key = key_of (n),
                       .name = name,
                       .site = site,
                       .state = WORKER_LOST,
                       .reason = "joined",
                       .joined_ms = 500};
    return COMMAND (&fixture, add_worker, .worker = worker, .token = TOKEN_KEY);
}

/*  Adds workers 1 to count (w1 ...), each with cpu cores, alive in session 100 + n. */
static void add_workers (unsigned count, double cpu)
{
    TOKEN_KEY = key_of (999);
    join_token_entry_t token = {.key = TOKEN_KEY, .uses = 100, .not_after_ms = 1000};
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = token), NEXUS_OK);
    for (unsigned n = 1; n <= count; n++) {
        char name[16];
        snprintf (name, sizeof (name), "w%u", n);
        assert_int_equal (join_worker (n, name, "home"), NEXUS_OK);
        assert_int_equal (hear (n, cpu, WORKER_ACTIVE, 100 + n, ""), NEXUS_OK);
    }
}

/*  ranks lists the worker of each rank, from rank 0 on, and ends with -1; 0: not placed. shards
    does the same for shards. */
static nexus_code_t place (const char *job, uint64_t epoch, const int *ranks, const int *shards)
{
    place_t tasks[16], others[16];
    place_job_t plan = {.job_id = job, .epoch = epoch, .time_ms = 4000};
    plan.tasks.items = tasks;
    plan.shards.items = others;
    for (uint64_t i = 0; ranks && ranks[i] >= 0; i++)
        if (ranks[i])
            tasks[plan.tasks.count++] = (place_t){i, key_of ((unsigned)ranks[i])};
    for (uint64_t i = 0; shards && shards[i] >= 0; i++)
        if (shards[i])
            others[plan.shards.count++] = (place_t){i, key_of ((unsigned)shards[i])};
    return ledger_fixture_apply (&fixture, &place_job_record, &plan);
}

#define ON(...) ((const int[]){__VA_ARGS__, -1})

static void report (unsigned worker, const char *job, uint64_t rank, uint64_t attempt,
                    task_phase_t phase, int64_t exit_code, const char *reason)
{
    task_state_t state = {.job_id = job,
                          .rank = rank,
                          .attempt = attempt,
                          .phase = (int)phase,
                          .exit_code = exit_code,
                          .reason = reason};
    if (phase == TASK_RUNNING)
        state.key = key_of (1000 + (unsigned)rank);
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = key_of (worker),
                               .tasks = {&state, 1}, .time_ms = 10000, .clock_ms = clock_ms),
                      NEXUS_OK);
}

static void report_shard (unsigned worker, const char *job, uint64_t index, uint64_t generation,
                          bool ready)
{
    shard_state_t state = {job, index, generation, ready};
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = key_of (worker),
                               .shards = {&state, 1}, .time_ms = 10000),
                      NEXUS_OK);
}

static void expect_job (const char *id, job_phase_t phase, const char *reason)
{
    job_t job = ledger_fixture_job (&fixture, id);
    assert_string_equal (record_choice_name (&job_phase_choices, job.phase),
                         record_choice_name (&job_phase_choices, (int)phase));
    assert_string_equal (job.reason, reason);
    assert_true (*job.message);
}

static void expect_task (const char *id, uint64_t rank, task_phase_t phase, unsigned worker,
                         uint64_t attempt)
{
    task_t task = ledger_fixture_task (&fixture, id, rank);
    record_key_t none = {{0}}, key = worker ? key_of (worker) : none;
    assert_string_equal (record_choice_name (&task_phase_choices, task.phase),
                         record_choice_name (&task_phase_choices, (int)phase));
    assert_memory_equal (&task.worker, &key, sizeof (key));
    assert_int_equal (task.attempt, attempt);
}

/*  ---- submitting ------------------------------------------------------------------ */

static void test_submit (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (2, 3, 2);
    const char *id = submit (&spec);
    assert_string_equal (id, "mnist-1");
    assert_string_equal (submit (&spec), "mnist-2");
    job_t job = ledger_fixture_job (&fixture, id);
    assert_int_equal (job.number, 1);
    assert_int_equal (job.submitted_ms, 1000);
    assert_int_equal (job.started_ms, 0);
    assert_string_equal (job.spec.command.items[0], "train");
    expect_job (id, JOB_QUEUED, "Queued");
    expect_task (id, 2, TASK_WAITING, 0, 0);
    task_t none;
    assert_false (ledger_fixture_get (&fixture, LEDGER_TASKS, ledger_key_number (id, 3), &none));
    assert_int_equal (ledger_fixture_shard (&fixture, id, 1).phase, SHARD_WAITING);
}

/*  Submits a job as a client_command. The same client and sequence return the same job. */
static nexus_code_t submit_once (uint64_t client, uint64_t sequence, uint64_t after)
{
    submit_job_t command = {.spec = spec_of (1, 0, 0), .time_ms = (int64_t)fixture.index};
    buffer_t bytes = {0};
    command_encode (&submit_job_record, &command, &bytes);
    nexus_code_t code = COMMAND (&fixture, client_command, client, sequence, after,
                                 .command = {bytes.data, bytes.size});
    buffer_free (&bytes);
    return code;
}

static void test_submit_is_idempotent (void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++) {
        assert_int_equal (submit_once (5, 1, 0), NEXUS_OK);
        assert_string_equal (fixture.value, "mnist-1");
        assert_int_equal (fixture.changed != 0, i == 0);
    }
    assert_int_equal (submit_once (5, 2, 0), NEXUS_OK);
    assert_string_equal (fixture.value, "mnist-2");
    assert_int_equal (submit_once (6, 1, 0), NEXUS_OK);
    assert_string_equal (fixture.value, "mnist-3");
}

static void test_submit_refusals (void **state)
{
    (void)state;
    const char *empty[] = {""};
    char *large = calloc (1, 4001);
    memset (large, 'x', 4000);
    const char *much[40];
    for (size_t i = 0; i < 40; i++)
        much[i] = large;
    job_spec_t specs[10];
    for (size_t i = 0; i < 10; i++)
        specs[i] = spec_of (1, 0, 0);
    specs[0].name = "Upper";
    specs[1].gang = (gang_t){3, 2};
    specs[2].resources.cpu = 0;
    specs[3].command = (record_strings_t){empty, 1};
    specs[4].workdir = "somewhere";
    specs[5].checkpoint.dir = "./here";
    specs[6].stop.signal = "SEGV";
    specs[7].command = (record_strings_t){much, 40};
    specs[8].name = "";
    specs[9].workdir = "/home/me";
    specs[9].outputs = (record_strings_t){much, 1};
    static const char *const words[] = {"name",    "gang.max",       "resources.cpu", "command",
                                        "workdir", "checkpoint.dir", "stop.signal",   "takes",
                                        "name",    "remove workdir"};
    for (size_t i = 0; i < 10; i++) {
        assert_int_equal (COMMAND (&fixture, submit_job, .spec = specs[i]), NEXUS_INVALID);
        if (!strstr (fixture.error.text, words[i]))
            fail_msg ("%s", fixture.error.text);
    }
    free (large);
}

/*  ---- lives ------------------------------------------------------------------------ */

/*  A job with two ranks: rank 0 on w1 and rank 1 on w2. A third worker is free. Each rank may
    fail twice. */
typedef enum {
    END,
    RUN,
    SUCCEED,
    FAIL,
    STOPPED,
    LOSE,
    CUT, /* unreachable */
    BACK,
    RESTART,
    DRAIN,
    UNDRAIN,
    REMOVE,
    CANCEL,
    PLACE,
    PLACE_ALL
} act_t;

typedef struct {
    act_t act;
    uint64_t who;     /* a rank or a worker */
    uint64_t attempt; /* for PLACE, PLACE_ALL: the worker */
    job_phase_t phase;
    const char *reason;
} step_t;

#define LIFE_STEPS 16

static const struct {
    const char *what;
    step_t steps[LIFE_STEPS];
    launch_style_t launch;
} lives[] = {
    {"success",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {RUN, 1, 0, JOB_RUNNING, "Placed"},
      {SUCCEED, 0, 0, JOB_RUNNING, "Placed"},
      {SUCCEED, 1, 0, JOB_SUCCEEDED, "Finished"}}},
    {"success without ever having been seen running",
     {{SUCCEED, 0, 0, JOB_RUNNING, "Placed"}, {SUCCEED, 1, 0, JOB_SUCCEEDED, "Finished"}}},
    {"failures are forgiven, twice",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {FAIL, 0, 0, JOB_RESTARTING, "TaskFailed"},
      {RUN, 0, 1, JOB_RUNNING, "Placed"},
      {FAIL, 0, 1, JOB_RESTARTING, "TaskFailed"},
      {RUN, 0, 2, JOB_RUNNING, "Placed"},
      {SUCCEED, 0, 2, JOB_RUNNING, "Placed"},
      {FAIL, 1, 0, JOB_RESTARTING, "TaskFailed"},
      {SUCCEED, 1, 1, JOB_SUCCEEDED, "Finished"}}},
    {"the third failure ends the job, when the others are at rest",
     {{RUN, 1, 0, JOB_RUNNING, "Placed"},
      {FAIL, 0, 0, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 0, 1, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 0, 2, JOB_STOPPING, "TaskFailed"},
      {FAIL, 1, 0, JOB_FAILED, "TaskFailed"}}},
    {"reports of another attempt are void",
     {{RUN, 0, 1, JOB_RUNNING, "Placed"},
      {FAIL, 0, 1, JOB_RUNNING, "Placed"},
      {FAIL, 0, 0, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 0, 0, JOB_RESTARTING, "TaskFailed"},
      {SUCCEED, 0, 0, JOB_RESTARTING, "TaskFailed"},
      {SUCCEED, 0, 1, JOB_RUNNING, "Placed"}}},
    {"a cancelled job waits for its ranks",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {CANCEL, 0, 0, JOB_STOPPING, "Asked"},
      {CANCEL, 0, 0, JOB_STOPPING, "Asked"},
      {RUN, 1, 0, JOB_STOPPING, "Asked"},
      {STOPPED, 0, 0, JOB_STOPPING, "Asked"},
      {SUCCEED, 1, 0, JOB_CANCELLED, "Asked"}}},
    {"a lost worker's rank is placed anew and costs no attempt",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {LOSE, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {PLACE, 0, 3, JOB_RUNNING, "Placed"},
      {BACK, 1, 0, JOB_RUNNING, "Placed"}, /* too late */
      {SUCCEED, 0, 0, JOB_RUNNING, "Placed"},
      {FAIL, 0, 1, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 0, 2, JOB_RESTARTING, "TaskFailed"},
      {RUN, 0, 3, JOB_RUNNING, "Placed"}}},
    {"a lost worker returns, and its rank has run on",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {LOSE, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {BACK, 1, 0, JOB_RUNNING, "Placed"},
      {SUCCEED, 0, 0, JOB_RUNNING, "Placed"},
      {SUCCEED, 1, 0, JOB_SUCCEEDED, "Finished"}}},
    {"a lost worker was restarted: its rank is gone",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {LOSE, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {RESTART, 1, 0, JOB_RECOVERING, "WorkerGone"},
      {PLACE, 0, 1, JOB_RUNNING, "Placed"}}},
    {"a lost worker is drained: its rank need not wait for it",
     {{LOSE, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {DRAIN, 1, 0, JOB_RECOVERING, "WorkerGone"},
      {BACK, 1, 0, JOB_RECOVERING, "WorkerGone"},
      {PLACE, 0, 3, JOB_RUNNING, "Placed"}}},
    {"unreachable workers keep all, and nobody may replace it",
     {{CUT, 1, 0, JOB_RUNNING, "Placed"},
      {CUT, 2, 0, JOB_RUNNING, "Placed"},
      {BACK, 1, 0, JOB_RUNNING, "Placed"},
      {LOSE, 2, 0, JOB_RECOVERING, "WorkerLost"},
      {PLACE, 1, 3, JOB_RUNNING, "Placed"}}},
    {"restarted worker: what it ran is gone, though it is there",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {RESTART, 1, 0, JOB_RECOVERING, "WorkerGone"},
      {PLACE, 0, 1, JOB_RUNNING, "Placed"},
      {SUCCEED, 0, 0, JOB_RUNNING, "Placed"},
      {SUCCEED, 0, 1, JOB_RUNNING, "Placed"},
      {SUCCEED, 1, 0, JOB_SUCCEEDED, "Finished"}}},
    {"a drained worker's ranks move",
     {{DRAIN, 2, 0, JOB_RECOVERING, "WorkerGone"},
      {PLACE, 1, 3, JOB_RUNNING, "Placed"},
      {UNDRAIN, 2, 0, JOB_RUNNING, "Placed"}}},
    {"a removed worker's ranks move",
     {{REMOVE, 2, 0, JOB_RECOVERING, "WorkerGone"}, {PLACE, 1, 3, JOB_RUNNING, "Placed"}}},
    {"both workers lost at once",
     {{LOSE, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {LOSE, 2, 0, JOB_RECOVERING, "WorkerLost"},
      {PLACE, 0, 3, JOB_RECOVERING, "WorkerLost"},
      {BACK, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {PLACE, 1, 1, JOB_RUNNING, "Placed"}}},
    {"a rank that its worker gave up goes elsewhere",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {STOPPED, 0, 0, JOB_RECOVERING, "TaskStopped"},
      {PLACE, 0, 3, JOB_RUNNING, "Placed"}}},
    {"a job that is stopping while its workers die ends",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {CANCEL, 0, 0, JOB_STOPPING, "Asked"},
      {LOSE, 1, 0, JOB_STOPPING, "Asked"},
      {REMOVE, 2, 0, JOB_CANCELLED, "Asked"}}},
    {"cancelled while a rank waits for a place",
     {{LOSE, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {CANCEL, 0, 0, JOB_STOPPING, "Asked"},
      {STOPPED, 1, 0, JOB_CANCELLED, "Asked"}}},
    {"torchrun: a rank fails, all stop, and then all start again",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {RUN, 1, 0, JOB_RUNNING, "Placed"},
      {FAIL, 1, 0, JOB_RESTARTING, "TaskFailed"},
      {RUN, 1, 1, JOB_RESTARTING, "TaskFailed"}, /* not ordered yet: ignored */
      {SUCCEED, 1, 1, JOB_RESTARTING, "TaskFailed"},
      {STOPPED, 0, 0, JOB_RESTARTING, "TaskFailed"},
      {RUN, 1, 1, JOB_RESTARTING, "TaskFailed"},
      {RUN, 0, 1, JOB_RUNNING, "Placed"},
      {SUCCEED, 0, 1, JOB_RUNNING, "Placed"},
      {SUCCEED, 1, 1, JOB_SUCCEEDED, "Finished"}},
     LAUNCH_TORCHRUN},
    {"torchrun: the failures of all ranks count together, but not those of ranks that are stopping",
     {{FAIL, 0, 0, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 1, 0, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 1, 1, JOB_RESTARTING, "TaskFailed"},
      {STOPPED, 0, 1, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 0, 2, JOB_STOPPING, "TaskFailed"},
      {STOPPED, 1, 2, JOB_FAILED, "TaskFailed"}},
     LAUNCH_TORCHRUN},
    {"torchrun: a rank that has succeeded runs again",
     {{SUCCEED, 0, 0, JOB_RUNNING, "Placed"},
      {FAIL, 1, 0, JOB_RECOVERING, "TaskFailed"},
      {PLACE_ALL, 0, 3, JOB_RESTARTING, "TaskFailed"},
      {SUCCEED, 0, 1, JOB_RESTARTING, "TaskFailed"},
      {SUCCEED, 1, 1, JOB_SUCCEEDED, "Finished"}},
     LAUNCH_TORCHRUN},
    {"torchrun: a failure does not count if a lost worker is its cause",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {RUN, 1, 0, JOB_RUNNING, "Placed"},
      {FAIL, 1, 0, JOB_RESTARTING, "TaskFailed"},
      {LOSE, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {PLACE_ALL, 0, 3, JOB_RESTARTING, "WorkerLost"},
      {FAIL, 1, 1, JOB_RESTARTING, "TaskFailed"},
      {STOPPED, 0, 1, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 1, 2, JOB_RESTARTING, "TaskFailed"},
      {STOPPED, 0, 2, JOB_RESTARTING, "TaskFailed"},
      {FAIL, 1, 3, JOB_STOPPING, "TaskFailed"}},
     LAUNCH_TORCHRUN},
    {"torchrun: all ranks stop when one moves from a lost or drained worker",
     {{RUN, 0, 0, JOB_RUNNING, "Placed"},
      {RUN, 1, 0, JOB_RUNNING, "Placed"},
      {LOSE, 1, 0, JOB_RECOVERING, "WorkerLost"},
      {PLACE, 0, 3, JOB_RESTARTING, "WorkerLost"},
      {RUN, 0, 1, JOB_RESTARTING, "WorkerLost"},
      {STOPPED, 1, 0, JOB_RUNNING, "Placed"},
      {DRAIN, 3, 0, JOB_RECOVERING, "WorkerGone"},
      {STOPPED, 1, 1, JOB_RECOVERING, "WorkerGone"},
      {PLACE, 0, 2, JOB_RECOVERING, "WorkerGone"}, /* both need a worker now */
      {PLACE_ALL, 0, 2, JOB_RUNNING, "Placed"},
      {SUCCEED, 0, 2, JOB_RUNNING, "Placed"},
      {SUCCEED, 1, 2, JOB_SUCCEEDED, "Finished"}},
     LAUNCH_TORCHRUN},
};

static void act (const char *job, const step_t *step)
{
    unsigned who = (unsigned)step->who;
    task_t task;
    unsigned worker = who + 1;
    int places[] = {0, 0, -1};
    switch (step->act) {
    case RUN:
    case SUCCEED:
    case FAIL:
    case STOPPED:
        /*  The report comes from the worker that has the rank, or had it at the start. */
        task = ledger_fixture_task (&fixture, job, who);
        for (unsigned n = 1; n <= 3; n++) {
            record_key_t key = key_of (n);
            worker = same_key (&key, &task.worker) ? n : worker;
        }
        report (worker, job, who, step->attempt,
                step->act == RUN       ? TASK_RUNNING
                : step->act == SUCCEED ? TASK_SUCCEEDED
                : step->act == FAIL    ? TASK_FAILED
                                       : TASK_STOPPED,
                step->act == FAIL ? 3 : 0, step->act == FAIL ? "exited with code 3" : "");
        break;
    case LOSE:
        assert_int_equal (hear (who, 4, WORKER_LOST, 100 + who, "it went silent"), NEXUS_OK);
        break;
    case CUT:
        assert_int_equal (hear (who, 4, WORKER_UNREACHABLE, 100 + who, "cut off"), NEXUS_OK);
        break;
    case BACK:
        assert_int_equal (hear (who, 4, WORKER_ACTIVE, 100 + who, ""), NEXUS_OK);
        break;
    case RESTART:
        assert_int_equal (hear (who, 4, WORKER_ACTIVE, 200 + who, ""), NEXUS_OK);
        break;
    case DRAIN:
        assert_int_equal (operate (who, WORKER_DRAINING, "new disks"), NEXUS_OK);
        break;
    case UNDRAIN:
        assert_int_equal (operate (who, WORKER_ACTIVE, ""), NEXUS_OK);
        break;
    case REMOVE:
        assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (who), .time_ms = 7000),
                          NEXUS_OK);
        break;
    case CANCEL:
        assert_int_equal (COMMAND (&fixture, end_job, .job_id = job, .ending = JOB_CANCELLED,
                                   .reason = "Asked", .message = "by hand", .time_ms = 6000),
                          NEXUS_OK);
        break;
    case PLACE:
        places[who] = (int)step->attempt;
        assert_int_equal (place (job, ledger_fixture_job (&fixture, job).epoch, places, NULL),
                          NEXUS_OK);
        break;
    case PLACE_ALL:
        assert_int_equal (place (job, ledger_fixture_job (&fixture, job).epoch,
                                 ON ((int)step->attempt, (int)step->attempt), NULL),
                          NEXUS_OK);
        break;
    case END:
        break;
    }
}

static void test_lives (void **state)
{
    (void)state;
    ledger_fixture_clear (&fixture);
    for (size_t i = 0; i < sizeof (lives) / sizeof (lives[0]); i++) {
        ledger_fixture_init (&fixture);
        add_workers (3, 4);
        job_spec_t spec = spec_of (2, 0, 0);
        spec.restart.attempts = 2;
        spec.launch = (int)lives[i].launch;
        const char *job = submit (&spec);
        assert_int_equal (place (job, 0, ON (1, 2), NULL), NEXUS_OK);
        for (const step_t *step = lives[i].steps; step->act != END; step++) {
            act (job, step);
            job_t now = ledger_fixture_job (&fixture, job);
            if (now.phase != (int)step->phase || strcmp (now.reason, step->reason))
                fail_msg ("%s: step %zu: %s, %s (%s)", lives[i].what, step - lives[i].steps,
                          record_choice_name (&job_phase_choices, now.phase), now.reason,
                          now.message);
            ledger_fixture_expect_sound (&fixture);
        }
        ledger_fixture_clear (&fixture);
    }
    ledger_fixture_init (&fixture);
}

/*  ---- details of lives ---------------------------------------------------------------- */

static void test_each_start_has_a_port_of_its_own (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    spec.launch = LAUNCH_TORCHRUN;
    const char *first = submit (&spec), *second = submit (&spec);
    assert_int_equal (ledger_fixture_job (&fixture, first).rendezvous_port, 0);
    assert_int_equal (place (first, 0, ON (1), NULL), NEXUS_OK);
    assert_int_equal (place (second, 0, ON (1), NULL), NEXUS_OK);
    assert_int_equal (ledger_fixture_job (&fixture, first).rendezvous_port, 22000);
    assert_int_equal (ledger_fixture_job (&fixture, second).rendezvous_port, 22001);
    report (1, first, 0, 0, TASK_FAILED, 1, "");
    assert_int_equal (ledger_fixture_job (&fixture, first).rendezvous_port, 22002);
    assert_int_equal (ledger_fixture_job (&fixture, first).restarts, 1);
    /*  The ports go round, and leave out the one that is in use. */
    tables_txn_t *txn = tables_begin (fixture.tables, true, NULL);
    ledger_put_number (txn, LEDGER_META, ledger_key_text (LEDGER_LAST_PORT), 29999, NULL);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    report (1, first, 0, 1, TASK_FAILED, 1, "");
    assert_int_equal (ledger_fixture_job (&fixture, first).rendezvous_port, 22000);
    report (1, first, 0, 2, TASK_FAILED, 1, "");
    assert_int_equal (ledger_fixture_job (&fixture, first).rendezvous_port, 22002);
    report (1, first, 0, 3, TASK_SUCCEEDED, 0, "");
    assert_int_equal (ledger_fixture_job (&fixture, first).rendezvous_port, 0);
}

/*  Worker 1 gets GPUs 0 to 2. One of them may be broken (-1: none). */
static void hear_gpus (int broken)
{
    gpu_t gpus[] = {{.index = 0}, {.index = 1}, {.index = 2}};
    worker_t worker = {.key = key_of (1),
                       .name = "ignored",
                       .session = 101,
                       .state = WORKER_ACTIVE,
                       .resources = {.cpu = 4, .gpus = broken < 0 ? 3 : 2},
                       .gpus = {gpus, 3}};
    if (broken >= 0)
        gpus[broken].fault = "lost";
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
}

static void expect_gpus (const char *job, uint64_t rank, int64_t first, size_t count)
{
    task_t task = ledger_fixture_task (&fixture, job, rank);
    assert_int_equal (task.gpus.count, count);
    for (size_t i = 0; i < count; i++)
        assert_int_equal (task.gpus.items[i], first + (int64_t)i);
}

static void test_ranks_get_gpus_by_number (void **state)
{
    (void)state;
    add_workers (1, 4);
    hear_gpus (-1);
    job_spec_t spec = spec_of (2, 0, 0);
    spec.resources.gpus = 1;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 1), NULL), NEXUS_OK);
    expect_gpus (job, 0, 0, 1);
    expect_gpus (job, 1, 1, 1);
    spec.gang.min = 1;
    const char *other = submit (&spec);
    assert_int_equal (place (other, 0, ON (1), NULL), NEXUS_OK);
    expect_gpus (other, 0, 2, 1);
    /*  GPU 0 breaks. Its rank fails, and finds no other one on this worker. */
    hear_gpus (0);
    report (1, job, 0, 0, TASK_FAILED, 1, "CUDA error");
    expect_gpus (job, 0, 0, 0);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).phase, TASK_WAITING);
    /*  GPU 2 becomes free. */
    report (1, other, 0, 0, TASK_SUCCEEDED, 0, "");
    assert_int_equal (place (job, 2, ON (1), NULL), NEXUS_OK);
    expect_gpus (job, 0, 2, 1);
}

static void expect_last_event (uint64_t index, const char *state, const char *message)
{
    event_t event;
    ledger_key_t key = ledger_key_event (index, 0);
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    assert_int_equal (ledger_number (txn, LEDGER_LAST_EVENT), index);
    assert_int_equal (ledger_get (txn, LEDGER_EVENTS, key, &fixture.arena, &event, &fixture.error),
                      1);
    tables_abort (&txn);
    assert_string_equal (event.state, state);
    assert_string_equal (event.message, message);
}

static void test_broken_gpus_are_events (void **state)
{
    (void)state;
    add_workers (1, 4);
    hear_gpus (-1);
    hear_gpus (2);
    uint64_t index = fixture.index;
    hear_gpus (2);
    expect_last_event (index, "gpu_failed", "GPU 2: lost");
    hear_gpus (-1);
    expect_last_event (fixture.index, "gpu_recovered", "");
}

static void test_problems_of_masters_are_events (void **state)
{
    (void)state;
    master_t master = {.key = key_of (900), .name = "m1"};
    master_problem_t problem = {.key = master.key, .health = MASTER_DISK_LOW};
    assert_int_equal (COMMAND (&fixture, set_master, .master = master), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, report_masters, .problems = {&problem, 1}), NEXUS_OK);
    uint64_t index = fixture.index;
    assert_int_equal (COMMAND (&fixture, report_masters, .problems = {&problem, 1}), NEXUS_OK);
    expect_last_event (index, "disk_low", "its disk is nearly full; when it is, this master stops");
    assert_int_equal (COMMAND (&fixture, report_masters, .time_ms = 1), NEXUS_OK);
    expect_last_event (fixture.index, "healthy", "");
}

static void test_runs_and_times (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    spec.restart.attempts = 1000;
    spec.restart.delay_ms = 500;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    assert_int_equal (ledger_fixture_job (&fixture, job).started_ms, 4000);
    assert_int_equal (ledger_fixture_job (&fixture, job).epoch, 1);
    report (1, job, 0, 0, TASK_RUNNING, 0, "");
    task_t task = ledger_fixture_task (&fixture, job, 0);
    record_key_t key = key_of (1000);
    assert_memory_equal (&task.key, &key, 32);
    assert_int_equal (task.runs.count, 1);
    assert_string_equal (task.runs.items[0].worker_name, "w1");
    assert_string_equal (task.runs.items[0].ending, "");

    /*  The back-off starts at 500 ms and doubles up to a minute. */
    static const int64_t delays[] = {500, 1000, 2000, 4000, 8000, 16000, 32000, 60000, 60000};
    for (uint64_t i = 0; i < 80; i++) {
        report (1, job, 0, i, TASK_FAILED, 3, "exited with code 3");
        task = ledger_fixture_task (&fixture, job, 0);
        assert_int_equal (task.failures, i + 1);
        assert_int_equal (task.exit_code, 3);
        assert_int_equal (task.not_before_ms, 20000 + delays[i < 8 ? i : 8]);
        assert_int_equal (ledger_fixture_job (&fixture, job).epoch, 2 + i);
        assert_true (record_key_is_zero (&task.key));
    }
    assert_int_equal (task.runs.count, 64);
    assert_int_equal (task.runs.items[63].attempt, 80);
    assert_string_equal (task.runs.items[62].ending, "exited with code 3");
    report (1, job, 0, 80, TASK_SUCCEEDED, 0, "");
    assert_int_equal (ledger_fixture_job (&fixture, job).ended_ms, 10000);
    assert_string_equal (ledger_fixture_task (&fixture, job, 0).runs.items[63].ending, "succeeded");
}

/*  If the job sets no delay, the back-off starts at 100 ms, so that a program that fails at once
    is not started a hundred times a second. After a run of ten minutes it starts at 100 ms
    again. */
/*  A job that succeeds says which files it could not keep. */
static void test_lost_outputs (void **state)
{
    (void)state;
    add_workers (1, 4);
    job_spec_t spec = spec_of (2, 2, 0);
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 1), NULL), NEXUS_OK);
    task_state_t states[] = {
        {.job_id = job, .phase = TASK_SUCCEEDED, .reason = "exited with code 0"},
        {.job_id = job,
         .rank = 1,
         .phase = TASK_SUCCEEDED,
         .reason = "exited with code 0; its outputs are lost: no space",
         .outputs_lost = true}};
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = key_of (1), .tasks = {states, 2},
                               .time_ms = 10000, .clock_ms = clock_ms),
                      NEXUS_OK);
    expect_job (job, JOB_SUCCEEDED, "Finished");
    assert_string_equal (ledger_fixture_job (&fixture, job).message,
                         "all ranks have succeeded; rank 1 exited with code 0; its outputs are "
                         "lost: no space");
}

static void test_backoff_without_delay (void **state)
{
    (void)state;
    add_workers (1, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    spec.restart = (restart_policy_t){.attempts = 100, .delay_ms = 0};
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    static const int64_t delays[] = {100, 200, 400, 800};
    for (uint64_t i = 0; i < 4; i++) {
        report (1, job, 0, i, TASK_FAILED, 3, "");
        assert_int_equal (ledger_fixture_task (&fixture, job, 0).not_before_ms,
                          clock_ms + delays[i]);
    }
    report (1, job, 0, 4, TASK_RUNNING, 0, "");
    clock_ms += 599999;
    report (1, job, 0, 4, TASK_FAILED, 3, "");
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).not_before_ms, clock_ms + 1600);
    report (1, job, 0, 5, TASK_RUNNING, 0, "");
    clock_ms += 600000;
    report (1, job, 0, 5, TASK_FAILED, 3, "");
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).not_before_ms, clock_ms + 100);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).failures, 6);
}

/*  ---- starts that fail ------------------------------------------------------------- */

static void report_no_start (unsigned worker, const char *job, uint64_t attempt, const char *reason)
{
    task_state_t state = {.job_id = job,
                          .attempt = attempt,
                          .phase = TASK_FAILED,
                          .reason = reason,
                          .not_started = true};
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = key_of (worker),
                               .tasks = {&state, 1}, .clock_ms = clock_ms),
                      NEXUS_OK);
}

/*  If a worker cannot start a rank, the rank waits for another worker. This does not count as an
    attempt. */
static void test_start_elsewhere (void **state)
{
    (void)state;
    add_workers (3, 4);
    assert_int_equal (operate (3, WORKER_DRAINING, "away"), NEXUS_OK);
    job_spec_t spec = spec_of (1, 0, 0);
    spec.restart.attempts = 1;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    report_no_start (1, job, 0, "no program \"train\"");
    expect_job (job, JOB_RECOVERING, "StartFailed");
    expect_task (job, 0, TASK_WAITING, 0, 0);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).failures, 0);
    record_key_t first = key_of (1), second = key_of (2);
    task_t task = ledger_fixture_task (&fixture, job, 0);
    assert_true (job_could_not_start (&task, 1, &first));
    assert_false (job_could_not_start (&task, 1, &second));

    /*  The last possible worker also cannot start it. Now it counts as a failure, and the rank
        is tried again on the same worker. */
    assert_int_equal (place (job, 2, ON (2), NULL), NEXUS_OK);
    report_no_start (2, job, 1, "the disk is full");
    expect_job (job, JOB_RESTARTING, "StartFailed");
    expect_task (job, 0, TASK_ASSIGNED, 2, 2);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).failures, 1);
    report_no_start (2, job, 2, "the disk is full");
    expect_job (job, JOB_FAILED, "StartFailed");
    const char *message = ledger_fixture_job (&fixture, job).message;
    assert_non_null (strstr (message, "no program \"train\" (on w1)"));
    assert_non_null (strstr (message, "the disk is full (on w2)"));
}

/*  A worker that is too small, or on another site, does not count as a possible worker. */
static void test_start_nowhere_else (void **state)
{
    (void)state;
    add_workers (2, 4);
    assert_int_equal (hear (2, 1, WORKER_ACTIVE, 102, ""), NEXUS_OK);
    job_spec_t spec = spec_of (1, 0, 0);
    spec.resources.cpu = 2;
    spec.restart.attempts = 0;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    report_no_start (1, job, 0, "no such program");
    expect_job (job, JOB_FAILED, "StartFailed");
}

/*  If the user sets a first delay of more than a minute, it is used. */
static void test_long_backoff (void **state)
{
    (void)state;
    add_workers (1, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    spec.restart.delay_ms = 3600000;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    for (uint64_t i = 0; i < 2; i++) {
        report (1, job, 0, i, TASK_FAILED, 3, "");
        assert_int_equal (ledger_fixture_task (&fixture, job, 0).not_before_ms, 20000 + 3600000);
    }
}

/*  Texts that become longer on their way must still fit, and must stay valid text. */
static void test_long_texts (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (2, 0, 0);
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 2), NULL), NEXUS_OK);
    char reason[201];
    for (size_t i = 0; i < 200; i += 2) {
        reason[i] = (char)0xc3;
        reason[i + 1] = (char)0xa9;
    }
    reason[200] = 0;
    assert_int_equal (operate (1, WORKER_DRAINING, reason), NEXUS_OK);
    expect_job (job, JOB_RECOVERING, "WorkerGone");
    assert_true (strlen (ledger_fixture_task (&fixture, job, 0).reason) >= 198);
    memset (reason, 'x', 200);
    report (2, job, 1, 0, TASK_FAILED, 1, reason);
    expect_job (job, JOB_RECOVERING, "TaskFailed");
}

static void test_end_refusals (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1, 0, 0);
    const char *job = submit (&spec);
    static const job_phase_t wrong[] = {JOB_QUEUED, JOB_RUNNING, JOB_STOPPING, JOB_SUCCEEDED};
    for (size_t i = 0; i < 4; i++)
        assert_int_equal (COMMAND (&fixture, end_job, .job_id = job, .ending = (int)wrong[i]),
                          NEXUS_INVALID);
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = "", .ending = JOB_FAILED),
                      NEXUS_NOT_FOUND);
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = "mnist-2", .ending = JOB_FAILED),
                      NEXUS_NOT_FOUND);
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = job, .ending = JOB_TIMED_OUT,
                               .reason = "R", .message = "m", .time_ms = 5),
                      NEXUS_OK);
    expect_job (job, JOB_TIMED_OUT, "R");
    assert_int_equal (ledger_fixture_job (&fixture, job).ended_ms, 5);
    expect_task (job, 0, TASK_STOPPED, 0, 0);
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = job, .ending = JOB_FAILED),
                      NEXUS_CONFLICT);
}

static void test_explain (void **state)
{
    (void)state;
    add_workers (1, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    const char *job = submit (&spec);
    assert_int_equal (
        COMMAND (&fixture, explain_job, .job_id = job, .reason = "Why", .message = "so"), NEXUS_OK);
    expect_job (job, JOB_QUEUED, "Why");
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    assert_int_equal (
        COMMAND (&fixture, explain_job, .job_id = job, .reason = "Late", .message = "x"),
        NEXUS_OK); /* it no longer waits */
    expect_job (job, JOB_RUNNING, "Placed");
    assert_int_equal (COMMAND (&fixture, explain_job, .job_id = "none", .reason = "Why"),
                      NEXUS_NOT_FOUND);
}

/*  ---- placing ---------------------------------------------------------------------------- */

static void test_place_conflicts (void **state)
{
    (void)state;
    add_workers (3, 2);
    job_spec_t spec = spec_of (2, 4, 1);
    const char *job = submit (&spec);
    assert_int_equal (operate (3, WORKER_DRAINING, ""), NEXUS_OK);
    assert_int_equal (place ("mnist-9", 0, ON (1, 2), ON (1)), NEXUS_NOT_FOUND);
    assert_int_equal (place (job, 1, ON (1, 2), ON (1)), NEXUS_CONFLICT);    /* wrong epoch */
    assert_int_equal (place (job, 0, NULL, NULL), NEXUS_CONFLICT);           /* no ranks */
    assert_int_equal (place (job, 0, ON (1), ON (1)), NEXUS_CONFLICT);       /* below the minimum */
    assert_int_equal (place (job, 0, ON (1, 0, 2), ON (1)), NEXUS_CONFLICT); /* a gap */
    assert_int_equal (place (job, 0, ON (0, 1, 2), ON (1)), NEXUS_CONFLICT); /* rank 0 is missing */
    assert_int_equal (place (job, 0, ON (1, 2), NULL), NEXUS_CONFLICT);      /* no shard */
    assert_int_equal (place (job, 0, ON (1, 3), ON (1)), NEXUS_CONFLICT);    /* draining */
    assert_int_equal (place (job, 0, ON (1, 2), ON (3)), NEXUS_CONFLICT);
    assert_int_equal (place (job, 0, ON (1, 7), ON (1)), NEXUS_CONFLICT);    /* unknown */
    assert_int_equal (place (job, 0, ON (1, 1, 1), ON (1)), NEXUS_CONFLICT); /* too few resources */
    assert_int_equal (place (job, 0, ON (1, 2, 1, 2, 1), ON (1)), NEXUS_CONFLICT); /* too many */
    place_t twice[] = {{0, key_of (1)}, {0, key_of (2)}};
    assert_int_equal (
        COMMAND (&fixture, place_job, .job_id = job, .tasks = {twice, 2}, .shards = {twice, 1}),
        NEXUS_CONFLICT);
    place_t once[] = {{0, key_of (1)}, {1, key_of (2)}};
    assert_int_equal (
        COMMAND (&fixture, place_job, .job_id = job, .tasks = {once, 2}, .shards = {twice, 2}),
        NEXUS_CONFLICT);
    expect_job (job, JOB_QUEUED, "Queued");
    assert_int_equal (place (job, 0, ON (1, 1, 2), ON (2)), NEXUS_OK);
    expect_job (job, JOB_RUNNING, "Placed");
    assert_int_equal (place (job, 0, ON (0, 0, 0, 2), NULL), NEXUS_CONFLICT);
    assert_int_equal (place (job, 1, ON (0, 0, 0, 2), NULL), NEXUS_CONFLICT); /* it has 3 ranks */
    task_t none;
    assert_false (ledger_fixture_get (&fixture, LEDGER_TASKS, ledger_key_number (job, 3), &none));

    /*  Resources that other jobs use are not free. */
    spec = spec_of (1, 0, 0);
    const char *other = submit (&spec);
    assert_int_equal (place (other, 0, ON (1), NULL), NEXUS_CONFLICT);
    assert_non_null (strstr (fixture.error.text, "w1 has no room"));
    assert_int_equal (place (other, 0, ON (2), NULL), NEXUS_OK);
    report (1, job, 1, 0, TASK_SUCCEEDED, 0, ""); /* its resources become free */
    const char *third = submit (&spec);
    assert_int_equal (place (third, 0, ON (2), NULL), NEXUS_CONFLICT);
    assert_int_equal (place (third, 0, ON (1), NULL), NEXUS_OK);
}

/*  Numbers near 2^64 do not overflow. */
static void test_place_huge (void **state)
{
    (void)state;
    add_workers (1, 8);
    worker_t worker = {.key = key_of (1),
                       .name = "x",
                       .session = 101,
                       .resources = {.cpu = 8, .memory = UINT64_MAX, .gpus = 4}};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
    job_spec_t spec = spec_of (2, 0, 0);
    spec.resources.memory = UINT64_C (1) << 63;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 1), NULL), NEXUS_CONFLICT);
    spec.resources.memory = (UINT64_C (1) << 63) - 1;
    job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 1), NULL), NEXUS_OK);
    spec = spec_of (5, 0, 0);
    spec.resources.gpus = 1;
    job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 1, 1, 1, 1), NULL), NEXUS_CONFLICT);
    spec.gang.min = 4;
    job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 1, 1, 1), NULL), NEXUS_OK);
}

static void test_shards (void **state)
{
    (void)state;
    add_workers (3, 4);
    job_spec_t spec = spec_of (1, 0, 2);
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), ON (1, 2)), NEXUS_OK);
    shard_t shard = ledger_fixture_shard (&fixture, job, 1);
    assert_int_equal (shard.phase, SHARD_ASSIGNED);
    assert_int_equal (shard.generation, 1);
    report_shard (1, job, 1, 1, true); /* not its shard */
    report_shard (2, job, 1, 2, true); /* another generation */
    report_shard (2, job, (UINT64_C (1) << 32) + 1, 1, true);
    report_shard (2, "none", 1, 1, true);
    assert_int_equal (ledger_fixture_shard (&fixture, job, 1).phase, SHARD_ASSIGNED);
    report_shard (2, job, 1, 1, false); /* not ready yet */
    report_shard (2, job, 1, 1, true);
    assert_int_equal (ledger_fixture_shard (&fixture, job, 1).phase, SHARD_READY);
    expect_job (job, JOB_RUNNING, "Placed");
    uint64_t epoch = ledger_fixture_job (&fixture, job).epoch;
    report_shard (2, job, 1, 1, false);
    expect_job (job, JOB_RECOVERING, "AggregatorFailed");
    assert_int_equal (ledger_fixture_job (&fixture, job).epoch, epoch + 1);
    assert_int_equal (place (job, epoch + 1, NULL, ON (0, 3)), NEXUS_OK);
    assert_int_equal (ledger_fixture_shard (&fixture, job, 1).generation, 2);
    assert_int_equal (hear (3, 4, WORKER_LOST, 103, "gone"), NEXUS_OK);
    expect_job (job, JOB_RECOVERING, "WorkerLost");
    expect_task (job, 0, TASK_ASSIGNED, 1, 0); /* ranks continue to run */
    report (1, job, 0, 0, TASK_SUCCEEDED, 0, "");
    expect_job (job, JOB_SUCCEEDED, "Finished");
    assert_int_equal (ledger_fixture_shard (&fixture, job, 0).phase, SHARD_WAITING);
}

/*  If no rank runs and an aggregator is lost, a part of the parameters is lost. So the other
    aggregators also restart. */
static void test_shards_without_ranks (void **state)
{
    (void)state;
    add_workers (3, 4);
    job_spec_t spec = spec_of (2, 0, 2);
    for (int survivors = 0; survivors < 2; survivors++) {
        const char *job = submit (&spec);
        assert_int_equal (place (job, 0, ON (1, survivors ? 2 : 1), ON (1, 2)), NEXUS_OK);
        report (1, job, 0, 0, TASK_RUNNING, 0, "");
        report (survivors ? 2 : 1, job, 1, 0, TASK_RUNNING, 0, "");
        report_shard (1, job, 0, 1, true);
        report_shard (2, job, 1, 1, true);
        assert_int_equal (hear (1, 4, WORKER_LOST, 101, "gone"), NEXUS_OK);
        uint64_t epoch = ledger_fixture_job (&fixture, job).epoch;
        assert_int_equal (place (job, epoch, survivors ? ON (3) : ON (3, 3), ON (3)), NEXUS_OK);
        shard_t shard = ledger_fixture_shard (&fixture, job, 1);
        assert_int_equal (shard.phase, survivors ? SHARD_READY : SHARD_ASSIGNED);
        assert_int_equal (shard.generation, survivors ? 1 : 2);
        const record_key_t second = key_of (2);
        assert_memory_equal (&shard.worker, &second, sizeof (second));
        assert_int_equal (hear (1, 4, WORKER_ACTIVE, 101, ""), NEXUS_OK);
    }
}

static void expect_shard (const char *job, uint64_t index, shard_phase_t phase, unsigned worker)
{
    shard_t shard = ledger_fixture_shard (&fixture, job, index);
    record_key_t key = worker ? key_of (worker) : (record_key_t){{0}};
    assert_string_equal (record_choice_name (&shard_phase_choices, shard.phase),
                         record_choice_name (&shard_phase_choices, (int)phase));
    assert_memory_equal (&shard.worker, &key, sizeof (key));
}

static uint64_t epoch_of (const char *job)
{
    return ledger_fixture_job (&fixture, job).epoch;
}

/*  A job needs one copy of each part. The second copies come and go without a word. */
static void test_copies (void **state)
{
    (void)state;
    add_workers (3, 4);
    job_spec_t spec = spec_of (1, 0, 2);
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), ON (1, 0, 2)), NEXUS_CONFLICT); /* not all parts */
    assert_int_equal (place (job, 0, ON (1), ON (1, 2, 1)), NEXUS_CONFLICT); /* two on worker 1 */
    assert_int_equal (place (job, 0, ON (1), ON (1, 1)), NEXUS_OK);
    expect_job (job, JOB_RUNNING, "Placed");
    assert_int_equal (place (job, 1, NULL, ON (0, 0, 1)), NEXUS_CONFLICT);
    assert_int_equal (place (job, 1, NULL, ON (0, 0, 2, 2)), NEXUS_OK);
    report (1, job, 0, 0, TASK_RUNNING, 0, "");
    for (uint64_t i = 0; i < 4; i++)
        report_shard (i < 2 ? 1 : 2, job, i, 1, true);
    expect_job (job, JOB_RUNNING, "Placed");

    assert_int_equal (hear (2, 4, WORKER_LOST, 102, "gone"), NEXUS_OK);
    expect_job (job, JOB_RUNNING, "Placed");
    assert_int_equal (place (job, 2, NULL, ON (0, 0, 3)), NEXUS_OK);
    expect_shard (job, 2, SHARD_ASSIGNED, 3);
    expect_shard (job, 3, SHARD_READY, 2);
    assert_int_equal (hear (2, 4, WORKER_ACTIVE, 202, ""), NEXUS_OK); /* it was restarted */
    expect_shard (job, 3, SHARD_WAITING, 0);
    record_key_t second = key_of (2);
    shard_t shard = ledger_fixture_shard (&fixture, job, 3);
    assert_memory_equal (&shard.last_worker, &second, sizeof (second));
    report_shard (3, job, 2, 2, true);
    report_shard (3, job, 2, 2, false); /* an aggregator fails */
    expect_job (job, JOB_RUNNING, "Placed");

    /*  Without any copy of a part the job has to recover. */
    report_shard (1, job, 0, 1, false);
    expect_job (job, JOB_RECOVERING, "AggregatorFailed");
}

/*  A shard may be taken from a lost worker without a new one only if its part has another copy. */
static void test_copies_of_a_lost_worker (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (2, 0, 1);
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    const place_t nowhere[] = {{.number = 0}, {.number = 1}};
    place_job_t plan = {.job_id = job, .epoch = 1, .shards = {(place_t *)(uintptr_t)nowhere, 1}};
    assert_int_equal (place (job, 0, ON (1, 2), ON (1, 2)), NEXUS_OK);
    report_shard (1, job, 0, 1, true);
    report_shard (2, job, 1, 1, true);
    assert_int_equal (hear (1, 4, WORKER_LOST, 101, "gone"), NEXUS_OK);
    plan.shards.count = 2;
    assert_int_equal (ledger_fixture_apply (&fixture, &place_job_record, &plan), NEXUS_CONFLICT);
    plan.shards.count = 1;
    assert_int_equal (ledger_fixture_apply (&fixture, &place_job_record, &plan), NEXUS_OK);
    expect_shard (job, 0, SHARD_WAITING, 0);
    expect_shard (job, 1, SHARD_READY, 2); /* no rank runs, but the parameters are there */
    assert_int_equal (ledger_fixture_shard (&fixture, job, 1).generation, 1);
}

static void test_too_many_copies (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1, 0, 513);
    spec.aggregation.replicas = 2;
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec), NEXUS_INVALID);
    assert_non_null (strstr (fixture.error.text, "more than 1024"));
    spec.aggregation.shards = 512;
    submit (&spec);
}

/*  One report can contain the states of many tasks of several jobs, in any order. */
static void test_reports_of_many (void **state)
{
    (void)state;
    add_workers (1, 8);
    job_spec_t spec = spec_of (2, 0, 1);
    const char *a = submit (&spec), *b = submit (&spec);
    assert_int_equal (place (a, 0, ON (1, 1), ON (1)), NEXUS_OK);
    assert_int_equal (place (b, 0, ON (1, 1), ON (1)), NEXUS_OK);
    task_state_t tasks[] = {{.job_id = a, .phase = TASK_SUCCEEDED},
                            {.job_id = b, .rank = 1, .phase = TASK_RUNNING, .key = key_of (7)},
                            {.job_id = "", .rank = 1, .phase = TASK_RUNNING},
                            {.job_id = b, .rank = UINT64_MAX, .phase = TASK_SUCCEEDED},
                            {.job_id = a, .rank = 1, .phase = TASK_SUCCEEDED},
                            {.job_id = a, .rank = 1, .phase = TASK_FAILED},
                            {.job_id = b, .rank = 0, .phase = TASK_FAILED}};
    shard_state_t shards[] = {{a, 0, 1, true}, {b, 0, 1, true}};
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = key_of (1), .tasks = {tasks, 7},
                               .shards = {shards, 2}, .time_ms = 77),
                      NEXUS_OK);
    expect_job (a, JOB_SUCCEEDED, "Finished");
    assert_int_equal (ledger_fixture_shard (&fixture, a, 0).phase, SHARD_WAITING);
    expect_job (b, JOB_RESTARTING, "TaskFailed");
    expect_task (b, 0, TASK_ASSIGNED, 1, 1);
    expect_task (b, 1, TASK_RUNNING, 1, 0);
    assert_int_equal (ledger_fixture_shard (&fixture, b, 0).phase, SHARD_READY);
}

/*  ---- workers -------------------------------------------------------------------------------- */

static void test_enrolment (void **state)
{
    (void)state;
    record_key_t none = {{0}};
    TOKEN_KEY = key_of (999);
    assert_int_equal (join_worker (1, "w1", "home"), NEXUS_DENIED); /* unknown token */
    join_token_entry_t token = {.key = TOKEN_KEY, .site = "home", .uses = 2, .not_after_ms = 500};
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = {.key = none, .uses = 1}),
                      NEXUS_INVALID);
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = {.key = TOKEN_KEY}),
                      NEXUS_INVALID);
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = token), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, set_master, .master = {.key = key_of (50), .name = "m1"}),
                      NEXUS_OK); /* the ledger has no list of masters yet */
    assert_int_equal (join_worker (1, "w1", "away"), NEXUS_DENIED);
    assert_int_equal (join_worker (1, "w 1", "home"), NEXUS_INVALID);
    assert_int_equal (join_worker (1, "../w1", "home"), NEXUS_INVALID);
    assert_int_equal (join_worker (50, "w1", "home"), NEXUS_DENIED);  /* a master's key */
    assert_int_equal (join_worker (999, "w1", "home"), NEXUS_DENIED); /* the key of the token */
    assert_int_equal (COMMAND (&fixture, add_worker, .worker = {.name = "w1"}, .token = TOKEN_KEY),
                      NEXUS_DENIED);
    assert_int_equal (join_worker (1, "w1", "home"), NEXUS_OK);
    assert_int_equal (join_worker (1, "w1", "home"), NEXUS_OK); /* repeated: uses no token */
    assert_int_equal (join_worker (1, "other", "home"), NEXUS_EXISTS);
    assert_int_equal (join_worker (1, "w1", "away"), NEXUS_EXISTS);
    assert_int_equal (join_worker (2, "w1", "home"), NEXUS_EXISTS);
    assert_int_equal (join_worker (2, "w2", "home"), NEXUS_OK);
    assert_int_equal (join_worker (3, "w3", "home"), NEXUS_DENIED);
    assert_non_null (strstr (fixture.error.text, "used up"));
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = {.key = key_of (50), .uses = 1}),
                      NEXUS_DENIED);
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = {.key = key_of (1), .uses = 1}),
                      NEXUS_DENIED);
    assert_int_equal (COMMAND (&fixture, set_master, .master = {.key = key_of (1), .name = "m"}),
                      NEXUS_DENIED);

    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (1)), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (1)), NEXUS_NOT_FOUND);
    assert_int_equal (hear (1, 4, WORKER_ACTIVE, 1, ""), NEXUS_NOT_FOUND);
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = token), NEXUS_OK);
    TOKEN_KEY = token.key;
    assert_int_equal (join_worker (4, "w1", "home"), NEXUS_OK); /* the name is free again */

    /*  There are w1 and w2. A worker that is known may always ask again. */
    worker_t third = {.key = key_of (5), .name = "w3", .site = "home"};
    worker_t second = {.key = key_of (2), .name = "w2", .site = "home"};
    assert_int_equal (
        COMMAND (&fixture, add_worker, .worker = third, .token = TOKEN_KEY, .workers_max = 2),
        NEXUS_EXHAUSTED);
    assert_int_equal (
        COMMAND (&fixture, add_worker, .worker = second, .token = TOKEN_KEY, .workers_max = 2),
        NEXUS_OK);
    assert_int_equal (
        COMMAND (&fixture, add_worker, .worker = third, .token = TOKEN_KEY, .workers_max = 3),
        NEXUS_OK);
}

/*  A token expires by the cluster clock. The time of day does not matter. */
static void test_token_expires (void **state)
{
    (void)state;
    TOKEN_KEY = key_of (999);
    join_token_entry_t token = {
        .key = TOKEN_KEY, .uses = 9, .not_after_ms = 1, .not_after_clock_ms = 5000};
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = token), NEXUS_OK);
    assert_int_equal (join_worker (1, "w1", "home"), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, advance_clock, .clock_ms = 5001), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, advance_clock, .clock_ms = 4000), NEXUS_OK); /* ignored */
    assert_int_equal (join_worker (2, "w2", "home"), NEXUS_DENIED);
    assert_non_null (strstr (fixture.error.text, "expired"));

    /*  A day later, the next new token deletes it. */
    assert_int_equal (COMMAND (&fixture, advance_clock, .clock_ms = 5002 + 86400000), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, add_join_token, .token = {.key = key_of (998), .uses = 1}),
                      NEXUS_OK);
    assert_int_equal (join_worker (2, "w2", "home"), NEXUS_DENIED);
    assert_non_null (strstr (fixture.error.text, "not known"));
}

/*  A drain is rejected if it would destroy the parameters of a running job. */
static void test_drain_keeps_trainings (void **state)
{
    (void)state;
    add_workers (3, 4);
    job_spec_t spec = spec_of (2, 0, 2);
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 1), ON (1, 2)), NEXUS_OK);
    assert_int_equal (operate (1, WORKER_DRAINING, ""), NEXUS_OK); /* the job has not started */
    assert_int_equal (operate (1, WORKER_ACTIVE, ""), NEXUS_OK);
    assert_int_equal (place (job, 2, ON (1, 1), ON (1, 0)), NEXUS_OK);
    for (uint64_t i = 0; i < 2; i++)
        report (1, job, i, 1, TASK_RUNNING, 0, "");
    report_shard (1, job, 0, 2, true);
    report_shard (2, job, 1, 1, true);

    assert_int_equal (operate (1, WORKER_DRAINING, ""), NEXUS_CONFLICT);
    assert_non_null (strstr (fixture.error.text, job));
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (1)), NEXUS_CONFLICT);
    assert_int_equal (operate (2, WORKER_DRAINING, ""), NEXUS_OK); /* the ranks have all of it */
    expect_task (job, 0, TASK_RUNNING, 1, 1);
    worker_t worker = {.key = key_of (1), .name = "w1", .state = WORKER_DRAINING};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .force = true), NEXUS_OK);
    expect_job (job, JOB_RECOVERING, "WorkerGone");

    /*  A rank that runs on another worker has all parameters. */
    assert_int_equal (operate (1, WORKER_ACTIVE, ""), NEXUS_OK);
    assert_int_equal (place (job, ledger_fixture_job (&fixture, job).epoch, ON (1, 3), ON (1, 1)),
                      NEXUS_OK);
    report (1, job, 0, 2, TASK_RUNNING, 0, "");
    report_shard (1, job, 0, 3, true);
    report_shard (1, job, 1, 2, true);
    assert_int_equal (operate (1, WORKER_DRAINING, ""), NEXUS_CONFLICT);
    report (3, job, 1, 2, TASK_RUNNING, 0, "");
    assert_int_equal (operate (1, WORKER_DRAINING, ""), NEXUS_OK);
}

/*  A drained worker keeps the last copy of a part until another worker has one. */
static void test_drain_copies_first (void **state)
{
    (void)state;
    add_workers (3, 4);
    job_spec_t spec = spec_of (1, 0, 2);
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), ON (1, 1, 2)), NEXUS_OK);
    report (1, job, 0, 0, TASK_RUNNING, 0, "");
    for (uint64_t i = 0; i < 3; i++)
        report_shard (i < 2 ? 1 : 2, job, i, 1, true);

    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (1)), NEXUS_CONFLICT);
    assert_int_equal (operate (1, WORKER_DRAINING, ""), NEXUS_OK);
    expect_task (job, 0, TASK_WAITING, 0, 0);
    expect_shard (job, 0, SHARD_WAITING, 0); /* worker 2 has a copy */
    expect_shard (job, 1, SHARD_READY, 1);   /* the last one */
    assert_int_equal (place (job, epoch_of (job), ON (2), ON (3, 0, 0, 3)), NEXUS_OK);
    expect_shard (job, 1, SHARD_READY, 1);
    assert_int_equal (ledger_fixture_shard (&fixture, job, 1).generation, 1);
    assert_int_equal (operate (1, WORKER_ACTIVE, ""), NEXUS_OK); /* the drain ends, and begins */
    assert_false (ledger_fixture_shard (&fixture, job, 1).leaving);
    assert_int_equal (operate (1, WORKER_DRAINING, ""), NEXUS_OK);
    expect_shard (job, 1, SHARD_READY, 1);
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (1)), NEXUS_CONFLICT);
    report_shard (3, job, 3, 1, true);
    expect_shard (job, 1, SHARD_WAITING, 0);
    expect_shard (job, 3, SHARD_READY, 3);
    assert_int_equal (COMMAND (&fixture, remove_worker, .key = key_of (1)), NEXUS_OK);

    /*  The only worker keeps its work, unless the drain is forced. */
    report (2, job, 0, 1, TASK_RUNNING, 0, "");
    report_shard (3, job, 0, 2, true);
    assert_int_equal (operate (3, WORKER_DRAINING, ""), NEXUS_OK);
    expect_shard (job, 3, SHARD_READY, 3);
    assert_int_equal (place (job, epoch_of (job), NULL, ON (0, 2)), NEXUS_OK);
    report_shard (2, job, 1, 2, true);
    expect_shard (job, 3, SHARD_WAITING, 0);
    assert_int_equal (operate (2, WORKER_DRAINING, ""), NEXUS_CONFLICT);
    worker_t worker = {.key = key_of (2), .name = "w2", .state = WORKER_DRAINING};
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .force = true), NEXUS_OK);
    expect_shard (job, 1, SHARD_WAITING, 0);
    expect_job (job, JOB_RECOVERING, "WorkerGone");
}

/*  A drained worker also gives up its copy if the other one comes back from a lost worker. */
static void test_drain_while_the_other_copy_is_lost (void **state)
{
    (void)state;
    add_workers (3, 4);
    job_spec_t spec = spec_of (1, 0, 1);
    spec.aggregation.replicas = 2;
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (3), ON (1, 2)), NEXUS_OK);
    report_shard (1, job, 0, 1, true);
    report_shard (2, job, 1, 1, true);
    assert_int_equal (hear (2, 4, WORKER_LOST, 102, "gone"), NEXUS_OK);
    assert_int_equal (operate (1, WORKER_DRAINING, ""), NEXUS_OK);
    expect_shard (job, 0, SHARD_READY, 1);
    assert_int_equal (hear (2, 4, WORKER_ACTIVE, 102, ""), NEXUS_OK);
    expect_shard (job, 0, SHARD_WAITING, 0);
    expect_shard (job, 1, SHARD_READY, 2);
}

static void test_drain_and_loss (void **state)
{
    (void)state;
    add_workers (1, 4);
    worker_t worker = ledger_fixture_worker (&fixture, 1);
    assert_string_equal (worker.name, "w1");
    assert_string_equal (worker.site, "home");
    assert_int_equal (worker.session, 101);
    assert_true (worker.resources.cpu > 3);
    assert_int_equal (worker.joined_ms, 500);
    assert_int_equal (operate (1, WORKER_LOST, ""), NEXUS_INVALID);

    /*  A drain continues after a worker was lost, and after changes by the registry. */
    assert_int_equal (operate (1, WORKER_DRAINING, "new disks"), NEXUS_OK);
    assert_int_equal (hear (1, 6, WORKER_ACTIVE, 101, ""), NEXUS_OK);
    worker = ledger_fixture_worker (&fixture, 1);
    assert_int_equal (worker.state, WORKER_DRAINING);
    assert_string_equal (worker.reason, "new disks");
    assert_true (worker.resources.cpu > 5);
    assert_int_equal (hear (1, 6, WORKER_LOST, 101, "it went silent"), NEXUS_OK);
    assert_int_equal (ledger_fixture_worker (&fixture, 1).state, WORKER_LOST);
    assert_int_equal (hear (1, 6, WORKER_ACTIVE, 101, ""), NEXUS_OK);
    assert_int_equal (ledger_fixture_worker (&fixture, 1).state, WORKER_DRAINING);
    assert_int_equal (operate (1, WORKER_ACTIVE, ""), NEXUS_OK);
    assert_int_equal (ledger_fixture_worker (&fixture, 1).state, WORKER_ACTIVE);

    /*  An operator's command does not make a lost worker active, and does not change what the
        worker has reported. */
    assert_int_equal (hear (1, 6, WORKER_LOST, 101, "it went silent"), NEXUS_OK);
    assert_int_equal (operate (1, WORKER_ACTIVE, ""), NEXUS_OK);
    worker = ledger_fixture_worker (&fixture, 1);
    assert_int_equal (worker.state, WORKER_LOST);
    assert_string_equal (worker.reason, "it went silent");
    assert_int_equal (operate (1, WORKER_DRAINING, "later"), NEXUS_OK);
    assert_int_equal (ledger_fixture_worker (&fixture, 1).state, WORKER_LOST);
    assert_int_equal (hear (1, 6, WORKER_ACTIVE, 101, ""), NEXUS_OK);
    worker = ledger_fixture_worker (&fixture, 1);
    assert_int_equal (worker.state, WORKER_DRAINING);
    assert_int_equal (worker.session, 101);
}

/*  ---- what workers ask for ------------------------------------------------------------------- */

static nexus_code_t ask_as (unsigned worker, const record_t *kind, const void *command)
{
    buffer_t bytes = {0};
    command_encode (kind, command, &bytes);
    nexus_code_t code =
        COMMAND (&fixture, worker_command, key_of (worker), {bytes.data, bytes.size});
    buffer_free (&bytes);
    return code;
}

static nexus_code_t put_as (unsigned worker, const char *key, size_t size)
{
    static const uint8_t value[65536];
    return ask_as (worker, &kv_put_record, &(kv_put_t){.key = key, .value = {value, size}});
}

static void test_workers_write_their_own_keys (void **state)
{
    (void)state;
    char key[100];
    add_workers (3, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    const char *job = submit (&spec);
    snprintf (key, sizeof (key), "jobs/%s/address", job);
    assert_int_equal (put_as (1, key, 1), NEXUS_DENIED);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    assert_int_equal (put_as (1, key, 1), NEXUS_OK);
    assert_int_equal (put_as (2, key, 1), NEXUS_DENIED);
    assert_int_equal (put_as (1, "workers/w1/x", 1), NEXUS_OK);
    static const char *const others[] = {"x",           "workers/w2/x", "workers/w1x/y",
                                         "workers/w1",  "workers//x",   "workers/",
                                         "jobs/none/x", "jobs//x"};
    for (size_t i = 0; i < 8; i++)
        assert_int_equal (put_as (1, others[i], 1), NEXUS_DENIED);
    assert_int_equal (ask_as (2, &kv_delete_record, &(kv_delete_t){.key = key}), NEXUS_DENIED);
    assert_int_equal (ask_as (1, &kv_delete_record, &(kv_delete_t){.key = key}), NEXUS_OK);
    assert_int_equal (put_as (77, "workers/w1/x", 1), NEXUS_DENIED); /* not a worker */
    /*  Only the cluster itself may send the other commands. */
    end_job_t end = {.job_id = job, .ending = JOB_CANCELLED};
    assert_int_equal (ask_as (1, &end_job_record, &end), NEXUS_DENIED);
    assert_int_equal (ask_as (1, &worker_command_record,
                              &(worker_command_t){key_of (2), {(const uint8_t *)"xy", 2}}),
                      NEXUS_INVALID);
}

static void test_a_worker_fills_its_part_only (void **state)
{
    (void)state;
    char key[100];
    add_workers (2, 4);
    for (int i = 0; i < 2047; i++) {
        snprintf (key, sizeof (key), "workers/w1/%d", i);
        assert_int_equal (put_as (1, key, 65536), NEXUS_OK);
    }
    assert_int_equal (put_as (1, "workers/w1/more", 65536), NEXUS_EXHAUSTED);
    assert_int_equal (put_as (2, "workers/w2/more", 65536), NEXUS_OK);
    assert_int_equal (put_as (1, "workers/w1/7", 10), NEXUS_OK);
    assert_int_equal (put_as (1, "workers/w1/more", 1000), NEXUS_OK);
}

/*  ---- files of runs -------------------------------------------------------------------------- */

/*  Only the worker that has run an attempt may say where its outputs and its log are. */
static void test_files_of_runs (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    uint64_t attempt = ledger_fixture_task (&fixture, job, 0).attempt;
    set_run_files_t outputs = {{job, 0, attempt, key_of (70)}};
    assert_int_equal (ask_as (2, &set_run_files_record, &outputs), NEXUS_DENIED);
    assert_int_equal (ask_as (1, &set_run_files_record, &outputs), NEXUS_OK);
    task_t task = ledger_fixture_task (&fixture, job, 0);
    assert_true (record_key_equal (&task.runs.items[0].outputs, &outputs.run.bundle));
    outputs.run.attempt++;
    assert_int_equal (ask_as (1, &set_run_files_record, &outputs), NEXUS_DENIED);
    outputs.run.rank = 1;
    assert_int_equal (ask_as (1, &set_run_files_record, &outputs), NEXUS_NOT_FOUND);
}

/*  Only the worker that runs the present attempt may say what the newest checkpoint is. A lost worker
    may still run an older one. */
static void test_checkpoints (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    uint64_t attempt = ledger_fixture_task (&fixture, job, 0).attempt;
    set_run_files_t copy = {{.job_id = job,
                             .attempt = attempt,
                             .bundle = key_of (70),
                             .checkpoint = true,
                             .bytes = 3000,
                             .saved_ms = 17}};
    assert_int_equal (ask_as (2, &set_run_files_record, &copy), NEXUS_DENIED);
    assert_int_equal (ask_as (1, &set_run_files_record, &copy), NEXUS_OK);
    task_t task = ledger_fixture_task (&fixture, job, 0);
    assert_true (record_key_equal (&task.checkpoint.bundle, &copy.run.bundle));
    assert_int_equal (task.checkpoint.bytes, 3000);
    assert_int_equal (task.checkpoint.saved_ms, 17);
    assert_true (record_key_is_zero (&task.runs.items[0].outputs));
    copy.run.attempt++;
    assert_int_equal (ask_as (1, &set_run_files_record, &copy), NEXUS_DENIED);
}

/*  A rank of a drained worker stops there first, and its last checkpoint is copied. */
static void test_drain_copies_the_last_checkpoint (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (1, 0, 0);
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1), NULL), NEXUS_OK);
    uint64_t attempt = ledger_fixture_task (&fixture, job, 0).attempt;
    report (1, job, 0, attempt, TASK_RUNNING, 0, "");
    set_run_files_t copy = {
        {.job_id = job, .attempt = attempt, .bundle = key_of (70), .checkpoint = true}};
    assert_int_equal (ask_as (1, &set_run_files_record, &copy), NEXUS_OK);
    assert_int_equal (operate (1, WORKER_DRAINING, "new disk"), NEXUS_OK);
    task_t task = ledger_fixture_task (&fixture, job, 0);
    assert_true (task.leaving && task.phase == TASK_RUNNING);
    copy.run.bundle = key_of (71);
    assert_int_equal (ask_as (1, &set_run_files_record, &copy), NEXUS_OK);
    report (1, job, 0, attempt, TASK_STOPPED, 143, "stopped");
    task = ledger_fixture_task (&fixture, job, 0);
    assert_true (!task.leaving && task.phase == TASK_WAITING);
    assert_string_equal (task.runs.items[0].ending, "worker w1: new disk");
    assert_int_equal (task.failures, 0);
    assert_int_equal (place (job, ledger_fixture_job (&fixture, job).epoch, ON (2), NULL),
                      NEXUS_OK);

    /* If the worker is lost meanwhile, the rank does not wait for it. */
    attempt = ledger_fixture_task (&fixture, job, 0).attempt;
    report (2, job, 0, attempt, TASK_RUNNING, 0, "");
    assert_int_equal (operate (2, WORKER_DRAINING, "new disk"), NEXUS_OK);
    assert_true (ledger_fixture_task (&fixture, job, 0).leaving);
    assert_int_equal (hear (2, 4, WORKER_LOST, 102, ""), NEXUS_OK);
    assert_int_equal (ledger_fixture_task (&fixture, job, 0).phase, TASK_WAITING);
}

/*  ---- metrics -------------------------------------------------------------------------------- */

static void add_point (const char *job, const char *name, uint64_t step, double value)
{
    metric_report_t point = {job, {.name = name, .step = step, .value = value, .time_ms = 5}};
    assert_int_equal (COMMAND (&fixture, add_metrics, .points = {&point, 1}), NEXUS_OK);
}

static size_t points (void)
{
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    size_t count = tables_count (txn, LEDGER_METRICS);
    tables_abort (&txn);
    return count;
}

/*  A worker may report metrics only for ranks that it runs or has run. */
static void test_metrics_of_workers (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (2, 0, 0);
    const char *job = submit (&spec);
    assert_int_equal (place (job, 0, ON (1, 2), NULL), NEXUS_OK);
    metric_report_t both[] = {{job, {.name = "loss", .step = 1}, .rank = 0},
                              {job, {.name = "loss", .step = 2}, .rank = 1},
                              {job, {.name = "loss", .step = 3}, .rank = 7},
                              {"none-1", {.name = "loss", .step = 4}, .rank = 0}};
    const add_metrics_t command = {.points = {both, 4}};
    metric_point_t point;
    assert_int_equal (ask_as (1, &add_metrics_record, &command), NEXUS_OK);
    assert_int_equal (points (), 1);
    assert_true (
        ledger_fixture_get (&fixture, LEDGER_METRICS, ledger_key_metric (job, "loss", 1), &point));
    report (2, job, 1, 0, TASK_RUNNING, 0, "");
    report (2, job, 1, 0, TASK_SUCCEEDED, 0, ""); /* its last values arrive later */
    assert_int_equal (ask_as (2, &add_metrics_record, &command), NEXUS_OK);
    assert_int_equal (points (), 2);
}

static void test_metrics (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1, 0, 0);
    const char *job = submit (&spec);
    add_point (job, "loss", 7, 0.5);
    add_point (job, "loss", 7, 0.25); /* repeated: the last value is kept */
    assert_int_equal (points (), 1);
    metric_point_t point;
    assert_true (
        ledger_fixture_get (&fixture, LEDGER_METRICS, ledger_key_metric (job, "loss", 7), &point));
    assert_true (fabs (point.value - 0.25) < 1e-9);
    add_point ("none-1", "loss", 7, 0.5);
    add_point ("", "loss", 7, 0.5);
    add_point (job, "a\nb", 7, 0.5);
    add_point (job, "a\tb", 7, 0.5);
    assert_int_equal (points (), 1);

    /*  The ledger keeps 2,000 points. If there are more, the points with the lowest steps are
        removed first. */
    for (uint64_t step = 8; step < 2010; step++)
        add_point (job, "loss", step, 1);
    assert_int_equal (points (), 2000);
    assert_false (
        ledger_fixture_get (&fixture, LEDGER_METRICS, ledger_key_metric (job, "loss", 9), &point));
    assert_true (
        ledger_fixture_get (&fixture, LEDGER_METRICS, ledger_key_metric (job, "loss", 10), &point));
    add_point (job, "loss", 2009, 3); /* replacing a point removes none */
    assert_true (
        ledger_fixture_get (&fixture, LEDGER_METRICS, ledger_key_metric (job, "loss", 10), &point));
    assert_int_equal (points (), 2000);

    /*  A program that uses a new name in each step does not fill the disk. */
    char name[16];
    for (int i = 0; i < 400; i++) {
        snprintf (name, sizeof (name), "loss_%d", i);
        add_point (job, name, 1, 1);
    }
    assert_int_equal (points (), 2000 + 255);
    add_point (job, "loss_0", 2, 1);
    assert_int_equal (points (), 2000 + 256);
}

/*  ---- hostile and random commands
 * ---------------------------------------------------------------- */

static void test_hostile (void **state)
{
    (void)state;
    add_workers (2, 4);
    job_spec_t spec = spec_of (2, 0, 1);
    const char *job = submit (&spec);
    assert_int_equal (ledger_fixture_apply_bytes (&fixture, NULL, 0), NEXUS_INVALID);
    assert_int_equal (ledger_fixture_apply_bytes (&fixture, (const uint8_t *)"\0", 1),
                      NEXUS_INVALID);
    assert_int_equal (ledger_fixture_apply_bytes (&fixture, (const uint8_t *)"\xff\xff\x90", 3),
                      NEXUS_INVALID);
    random_t random;
    random_seed (&random, 7);
    place_t places[] = {{0, key_of (1)}, {1, key_of (2)}};
    place_job_t plan = {.job_id = job, .tasks = {places, 2}, .shards = {places, 1}};
    buffer_t good = {0};
    command_encode (&place_job_record, &plan, &good);
    for (int i = 0; i < 20000; i++) {
        uint8_t bytes[400];
        size_t size = random_below (&random, sizeof (bytes));
        for (size_t b = 0; b < size; b++)
            bytes[b] = (uint8_t)random_next (&random);
        if (size > 2) {
            bytes[0] = 0;
            bytes[1] = (uint8_t)(198 + random_below (&random, 15));
            bytes[2] = (uint8_t)(0x90 + random_below (&random, 8));
        }
        ledger_fixture_apply_bytes (&fixture, bytes, size);
        /*  Changes one byte of a valid command. */
        uint8_t *copy = malloc (good.size);
        memcpy (copy, good.data, good.size);
        copy[random_below (&random, good.size)] = (uint8_t)random_next (&random);
        ledger_fixture_apply_bytes (&fixture, copy, good.size);
        free (copy);
    }
    buffer_free (&good);
}

static const char *random_job (random_t *random, char text[32])
{
    snprintf (text, 32, "mnist-%u", (unsigned)random_below (random, 12));
    return text;
}

/*  Writes a random command. Its values are often valid. */
static void random_command (random_t *random, ledger_fixture_t *look, buffer_t *out)
{
    char job[32];
    unsigned n = 1 + (unsigned)random_below (random, 4);
    place_t tasks[4], shards[4];
    job_t now = {.epoch = 0};
    random_job (random, job);
    if (random_below (random, 8) &&
        !ledger_fixture_get (look, LEDGER_JOBS, ledger_key_text (job), &now))
        now.epoch = 0;
    /* Jobs are rarely cancelled, so that they can also end in other ways. */
    uint64_t what = random_below (random, 12);
    switch (what == 1 && random_below (random, 20) ? 11 : what) {
    case 0: {
        const uint64_t parts = random_below (random, 3); /* arguments have no fixed order */
        job_spec_t spec = spec_of (1 + random_below (random, 3), 0, parts);
        spec.gang.max = random_below (random, 2) ? spec.gang.min + 1 : 0;
        spec.aggregation.replicas = 1 + random_below (random, 2);
        spec.restart.attempts = random_below (random, 2);
        spec.launch = (int)random_below (random, 2);
        spec.resources.gpus = random_below (random, 5) == 0;
        submit_job_t command = {.spec = spec, .time_ms = 1};
        command_encode (&submit_job_record, &command, out);
        break;
    }
    case 1:
        command_encode (&end_job_record, &(end_job_t){.job_id = job, .ending = JOB_CANCELLED}, out);
        break;
    case 2:
    case 3: {
        place_job_t plan = {
            .job_id = job, .epoch = now.epoch, .tasks = {tasks, 0}, .shards = {shards, 0}};
        for (uint64_t i = 0; i < 4; i++)
            if (random_below (random, 3) || !now.epoch)
                tasks[plan.tasks.count++] =
                    (place_t){i, key_of (1 + (unsigned)random_below (random, 4))};
        plan.tasks.count = random_below (random, plan.tasks.count + 1);
        uint64_t known = now.id ? job_count_shards (&now.spec) : 2;
        uint64_t first = now.epoch ? random_below (random, 4) : 0;
        for (uint64_t i = 0; i < 4; i++)
            shards[i] = (place_t){known ? (first + i) % known : i,
                                  key_of (1 + (unsigned)random_below (random, 4))};
        if (now.epoch && random_below (random, 4) == 0)
            shards[0].worker = (record_key_t){{0}};
        plan.shards.count = random_below (random, now.epoch ? 3 : known + 1);
        command_encode (&place_job_record, &plan, out);
        break;
    }
    case 4: {
        gpu_t gpus[] = {{.index = 0}, {.index = 1}, {.index = 2}};
        gpus[random_below (random, 3)].fault = "broken";
        worker_t worker = {.key = key_of (n),
                           .name = "x",
                           .session = 1 + (random_below (random, 8) == 0),
                           .resources = {.cpu = 3, .gpus = 2},
                           .gpus = {gpus, 3},
                           .lane = "tcp://1.2.3.4:5",
                           .state = random_below (random, 8) ? WORKER_ACTIVE : WORKER_LOST};
        command_encode (&set_worker_record, &(set_worker_t){worker, 4, true}, out);
        break;
    }
    case 5: {
        worker_t worker = {.key = key_of (n),
                           .name = "x",
                           .state = random_below (random, 4) ? WORKER_ACTIVE : WORKER_DRAINING};
        command_encode (&set_worker_record, &(set_worker_t){.worker = worker}, out);
        break;
    }
    default: {
        task_state_t states[3];
        task_t task;
        shard_t shard;
        shard_state_t others[1] = {{job, random_below (random, 4), 1 + random_below (random, 3),
                                    random_below (random, 8) > 0}};
        update_tasks_t command = {
            .worker = key_of (n), .tasks = {states, 3}, .shards = {others, 1}};
        for (size_t i = 0; i < 3; i++) {
            states[i] = (task_state_t){
                .job_id = job,
                .rank = random_below (random, 4),
                .attempt = random_below (random, 4),
                .phase = random_below (random, 2) ? TASK_SUCCEEDED : (int)random_below (random, 6)};
            /* In most cases the report is one that the worker would really send. */
            ledger_key_t key = ledger_key_number (job, states[i].rank);
            if (random_below (random, 4) && ledger_fixture_get (look, LEDGER_TASKS, key, &task)) {
                states[i].attempt = task.attempt;
                command.worker = task.worker;
            }
        }
        if (random_below (random, 3) == 0 &&
            ledger_fixture_get (look, LEDGER_SHARDS, ledger_key_number (job, others[0].index),
                                &shard)) {
            others[0].generation = shard.generation;
            command.worker = shard.worker;
        }
        command_encode (&update_tasks_record, &command, out);
    }
    }
}

enum { RANDOM_JOBS = 12 };

/*  Finds out how many copies of its worst part each job has, on workers that are not lost. */
static void count_copies (size_t copies[RANDOM_JOBS])
{
    for (unsigned n = 1; n < RANDOM_JOBS; n++) {
        char id[32];
        job_t job;
        snprintf (id, sizeof (id), "mnist-%u", n);
        copies[n] = 0;
        if (!ledger_fixture_get (&fixture, LEDGER_JOBS, ledger_key_text (id), &job) ||
            job_phase_ended ((job_phase_t)job.phase))
            continue;
        size_t parts = (size_t)job.spec.aggregation.shards, count = job_count_shards (&job.spec);
        copies[n] = parts ? 2 : 0;
        for (size_t i = 0; i < parts; i++) {
            size_t ready = 0;
            for (size_t s = i; s < count; s += parts) {
                shard_t shard = ledger_fixture_shard (&fixture, id, s);
                ready += shard.phase == SHARD_READY && !shard.lost;
            }
            copies[n] = ready < copies[n] ? ready : copies[n];
        }
    }
}

/*  Checks that one command, which changes one worker at most, never takes both copies of a part
    from a job that has not ended. Returns how many jobs had two copies of each part. */
static size_t check_copies (const size_t before[RANDOM_JOBS])
{
    size_t copies[RANDOM_JOBS], count = 0;
    count_copies (copies);
    for (unsigned n = 1; n < RANDOM_JOBS; n++) {
        char id[32];
        if (before[n] < 2)
            continue;
        count++;
        snprintf (id, sizeof (id), "mnist-%u", n);
        if (!copies[n] && !job_phase_ended ((job_phase_t)ledger_fixture_job (&fixture, id).phase))
            fail_msg ("%s has lost both copies of a part at once", id);
    }
    return count;
}

/*  Two masters that apply the same commands have identical bytes. No invariant is ever violated. */
static void test_determinism (void **state)
{
    (void)state;
    size_t phases[9] = {0}, copied = 0;
    for (uint64_t seed = 1; seed <= 10; seed++) {
        random_t random;
        ledger_fixture_t other;
        ledger_fixture_clear (&fixture);
        ledger_fixture_init (&fixture);
        ledger_fixture_init (&other);
        ledger_fixture_t first = fixture;
        random_seed (&random, seed);
        add_workers (4, 3);
        fixture.tables = other.tables;
        fixture.index = first.index; /* events contain it */
        add_workers (4, 3);
        fixture.tables = first.tables;
        other.index = fixture.index = 100; /* the ledger keeps indexes */
        for (int i = 0; i < 1500; i++) {
            buffer_t command = {0}, a = {0}, b = {0};
            size_t copies[RANDOM_JOBS];
            count_copies (copies);
            random_command (&random, &fixture, &command);
            nexus_code_t code = ledger_fixture_apply_bytes (&fixture, command.data, command.size);
            assert_int_equal (code,
                              ledger_fixture_apply_bytes (&other, command.data, command.size));
            assert_string_equal (fixture.error.text, other.error.text);
            assert_string_equal (fixture.value, other.value);
            ledger_fixture_expect_sound (&fixture);
            copied += check_copies (copies);
            if (i % 50 == 0) {
                ledger_fixture_dump (fixture.tables, &a);
                ledger_fixture_dump (other.tables, &b);
                assert_int_equal (a.size, b.size);
                assert_memory_equal (a.data, b.data, a.size);
                buffer_free (&a);
                buffer_free (&b);
                arena_reset (&fixture.arena);
            }
            buffer_free (&command);
        }
        char id[32];
        job_t job;
        for (int i = 1; i < 12; i++) {
            snprintf (id, sizeof (id), "mnist-%d", i);
            if (ledger_fixture_get (&fixture, LEDGER_JOBS, ledger_key_text (id), &job))
                phases[job.phase]++;
        }
        ledger_fixture_clear (&other);
    }
    if (getenv ("VERBOSE"))
        for (int i = 0; i < 9; i++)
            print_message ("%s %zu\n", record_choice_name (&job_phase_choices, i), phases[i]);
    if (getenv ("VERBOSE"))
        print_message ("jobs with two copies of each part: %zu times\n", copied);
    assert_true (copied > 100);
    /*  The random commands must reach all phases. */
    assert_true (phases[JOB_SUCCEEDED] && phases[JOB_FAILED] && phases[JOB_CANCELLED]);
}

/*  ---- the key-value store --------------------------------------------------------- */

static nexus_code_t put (const char *key, const char *value, bool compare, uint64_t version)
{
    return COMMAND (&fixture, kv_put, key, {(const uint8_t *)value, strlen (value)}, compare,
                    version);
}

static void expect_entry (const char *key, const char *value, uint64_t version, uint64_t created)
{
    kv_entry_t entry;
    assert_true (ledger_fixture_get (&fixture, LEDGER_KV, ledger_key_text (key), &entry));
    assert_string_equal (entry.key, key);
    assert_int_equal (entry.value.size, strlen (value));
    if (*value)
        assert_memory_equal (entry.value.data, value, strlen (value));
    assert_int_equal (entry.version, version);
    assert_int_equal (entry.created, created);
}

static uint64_t kv_bytes (void)
{
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    uint64_t bytes = ledger_number (txn, LEDGER_KV_BYTES);
    tables_abort (&txn);
    return bytes;
}

static void set_kv_bytes (uint64_t bytes)
{
    tables_txn_t *txn = tables_begin (fixture.tables, true, NULL);
    assert_int_equal (
        ledger_put_number (txn, LEDGER_META, ledger_key_text (LEDGER_KV_BYTES), bytes, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
}

static void test_kv (void **state)
{
    (void)state;
    kv_entry_t none;
    assert_int_equal (put ("a", "one", false, 0), NEXUS_OK);
    assert_string_equal (fixture.value, "1");
    assert_int_equal (put ("a/b", "", false, 0), NEXUS_OK);
    assert_int_equal (put ("a", "two!", false, 0), NEXUS_OK);
    assert_string_equal (fixture.value, "3");
    expect_entry ("a", "two!", 3, 1);
    expect_entry ("a/b", "", 2, 2);
    assert_int_equal (kv_bytes (), 1 + 4 + 3);
    /*  A put with compare needs the current version, or 0 if there is no entry. */
    assert_int_equal (put ("a", "x", true, 1), NEXUS_CONFLICT);
    assert_non_null (strstr (fixture.error.text, "\"a\" has version 3, not 1"));
    assert_int_equal (put ("a", "x", true, 0), NEXUS_CONFLICT);
    assert_int_equal (put ("b", "x", true, 3), NEXUS_CONFLICT);
    assert_non_null (strstr (fixture.error.text, "no such key"));
    assert_int_equal (put ("a", "", true, 3), NEXUS_OK);
    assert_int_equal (put ("b", "x", true, 0), NEXUS_OK);
    expect_entry ("a", "", 7, 1);
    expect_entry ("b", "x", 8, 8);
    assert_int_equal (COMMAND (&fixture, kv_delete, "a", true, 3), NEXUS_CONFLICT);
    assert_int_equal (COMMAND (&fixture, kv_delete, "a", true, 7), NEXUS_OK);
    assert_string_equal (fixture.value, "7");
    assert_false (ledger_fixture_get (&fixture, LEDGER_KV, ledger_key_text ("a"), &none));
    assert_int_equal (COMMAND (&fixture, kv_delete, "a", false, 0), NEXUS_OK);
    assert_string_equal (fixture.value, "0");
    assert_int_equal (fixture.changed, 0);
    assert_int_equal (COMMAND (&fixture, kv_delete, "a", true, 1), NEXUS_CONFLICT);
    assert_int_equal (put ("a", "again", true, 0), NEXUS_OK);
    expect_entry ("a", "again", fixture.index, fixture.index);
    assert_int_equal (COMMAND (&fixture, kv_delete, "a"), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, kv_delete, "b"), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, kv_delete, "a/b"), NEXUS_OK);
    assert_int_equal (kv_bytes (), 0);
}

static void test_kv_limits (void **state)
{
    (void)state;
    static char value[65537], key[402];
    memset (value, 'v', 65536);
    memset (key, 'k', 401);
    assert_int_equal (put ("", "x", false, 0), NEXUS_INVALID);
    assert_int_equal (put (key, "x", false, 0), NEXUS_INVALID);
    assert_int_equal (put ("tab\x01", "x", false, 0), NEXUS_INVALID);
    key[400] = 0;
    assert_int_equal (put (key, value, false, 0), NEXUS_OK);
    expect_entry (key, value, fixture.index, fixture.index);
    value[65536] = 'v';
    assert_int_equal (COMMAND (&fixture, kv_put, key, {(const uint8_t *)value, 65537}),
                      NEXUS_INVALID);
    value[65536] = 0;
    /*  A full store accepts only commands that free space. */
    const uint64_t used = kv_bytes (), full = LEDGER_KV_BYTES_MAX - 1;
    set_kv_bytes (full);
    assert_int_equal (put ("ab", "", false, 0), NEXUS_EXHAUSTED);
    assert_int_equal (put ("a", "", false, 0), NEXUS_OK);
    assert_int_equal (put ("b", "", false, 0), NEXUS_EXHAUSTED);
    assert_int_equal (put (key, "less", false, 0), NEXUS_OK);
    assert_int_equal (put ("b", "", false, 0), NEXUS_OK);
    set_kv_bytes (kv_bytes () - (full - used));
}

/*  ---- masters ---------------------------------------------------------------- */

#define MEMBER(n, ...)                 \
    {                                  \
        .key = key_of (n), __VA_ARGS__ \
    }

static const master_t *master (unsigned n)
{
    record_key_t key = key_of (n);
    master_t *value = arena_alloc (&fixture.arena, sizeof (*value));
    if (!ledger_fixture_get (&fixture, LEDGER_MASTERS, ledger_key_node (&key), value))
        return NULL;
    return value;
}

static void test_masters (void **state)
{
    (void)state;
    conf_member_t two[] = {MEMBER (51, .voter = true), MEMBER (52, .voter = true)};
    master_t first[] = {{.key = key_of (51), .name = "m1", .endpoint = "tcp://a:1"},
                        {.key = key_of (52), .name = "m2"}};
    change_masters_t change = {.masters = {first, 2}, .conf = {.cluster = 7, .members = {two, 2}}};
    change.base = 1;
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change),
                      NEXUS_CONFLICT);
    change.base = 0;
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change), NEXUS_OK);
    uint64_t base = fixture.index;
    assert_string_equal (master (51)->endpoint, "tcp://a:1");
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change),
                      NEXUS_CONFLICT); /* repeated */

    /* A master may report its endpoint, but cannot change its name or its role. It can report
       its log only once. */
    assert_int_equal (COMMAND (&fixture, set_master,
                               .master = {.key = key_of (52),
                                          .name = "x",
                                          .endpoint = "tcp://b:1",
                                          .role = MASTER_LEARNER,
                                          .incarnation = 9}),
                      NEXUS_OK);
    assert_string_equal (master (52)->name, "m2");
    assert_string_equal (master (52)->endpoint, "tcp://b:1");
    assert_int_equal (master (52)->role, MASTER_VOTER);
    assert_int_equal (COMMAND (&fixture, set_master,
                               .master = {.key = key_of (52), .name = "m2", .incarnation = 10}),
                      NEXUS_CONFLICT);
    assert_int_equal (master (52)->incarnation, 9);
    assert_int_equal (COMMAND (&fixture, set_master, .master = {.key = key_of (53), .name = "m3"}),
                      NEXUS_NOT_FOUND);

    /* Adds a learner. Then enters a joint configuration that removes master 52. */
    conf_member_t three[] = {two[0], two[1], MEMBER (53, .learner = true)};
    master_t third = {.key = key_of (53), .name = "m2"};
    change = (change_masters_t){
        .base = base, .masters = {&third, 1}, .conf = {.cluster = 7, .members = {three, 3}}};
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change),
                      NEXUS_EXISTS);
    third.key = key_of (52); /* a voter under another name */
    third.name = "m4";
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change),
                      NEXUS_EXISTS);
    third.key = key_of (53);
    third.name = "m 3";
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change),
                      NEXUS_INVALID);
    third.name = "m3";
    change.conf.cluster = 8;
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change),
                      NEXUS_INVALID);
    change.conf.cluster = 7;
    change.masters.count = 0; /* a member without a record */
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change),
                      NEXUS_INVALID);
    change.masters.count = 1;
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change), NEXUS_OK);
    assert_int_equal (master (53)->role, MASTER_LEARNER);
    base = fixture.index;
    conf_member_t joint[] = {MEMBER (51, .voter = true, .outgoing = true),
                             MEMBER (52, .outgoing = true), MEMBER (53, .voter = true)};
    change = (change_masters_t){.base = base,
                                .conf = {.cluster = 7, .auto_leave = true, .members = {joint, 3}}};
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change), NEXUS_OK);
    assert_int_equal (master (52)->role, MASTER_VOTER); /* it is still a voter */
    assert_int_equal (master (53)->role, MASTER_VOTER);
    change.base = fixture.index;
    conf_member_t last[] = {MEMBER (51, .voter = true), MEMBER (53, .voter = true)};
    change.conf = (cluster_conf_t){.cluster = 7, .members = {last, 2}};
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change), NEXUS_OK);
    assert_null (master (52)); /* its key belongs to no master */
    last[0].voter = last[1].voter = false;
    last[0].learner = last[1].learner = true;
    change.base = fixture.index;
    assert_int_equal (ledger_fixture_apply (&fixture, &change_masters_record, &change),
                      NEXUS_INVALID);
}

static void test_purge (void **state)
{
    (void)state;
    const job_spec_t spec = spec_of (1, 1, 0);
    add_workers (1, 4);
    const char *ids[] = {submit (&spec), submit (&spec)};
    const run_files_t files = {.job_id = ids[0], .bundle = key_of (7), .kept.bundle = key_of (8)};
    assert_int_equal (place (ids[0], 0, ON (1), NULL), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, set_run_files, files), NEXUS_OK);
    report (1, ids[0], 0, 0, TASK_SUCCEEDED, 0, "");
    assert_int_equal (COMMAND (&fixture, purge_jobs, {ids, 2}, 5, "alice"), NEXUS_CONFLICT);
    assert_int_equal (COMMAND (&fixture, purge_jobs, {ids, 1}, 5, "alice"), NEXUS_OK);
    assert_string_equal (fixture.value, "1 job: mnist-1");
    assert_int_equal (COMMAND (&fixture, purge_jobs, {ids, 1}, 6, "bob"), NEXUS_OK);
    const job_t job = ledger_fixture_job (&fixture, ids[0]);
    assert_true (job.phase == JOB_SUCCEEDED && job.purged_ms == 5);
    assert_string_equal (job.purged_by, "alice");
    assert_true (
        record_key_is_zero (&ledger_fixture_task (&fixture, ids[0], 0).runs.items[0].kept.bundle));
    assert_int_equal (COMMAND (&fixture, set_run_files, files), NEXUS_DENIED);

    const char *many[PURGE_JOBS_MAX];
    for (size_t i = 0; i < PURGE_JOBS_MAX; i++)
        many[i] = ids[0];
    assert_int_equal (COMMAND (&fixture, purge_jobs, {many, PURGE_JOBS_MAX}, 7, ""), NEXUS_OK);
    assert_non_null (strstr (fixture.value, "mnist-1 ..."));
}

/*  A node with the key n asks for the name of worker 1. */
static nexus_code_t replace_first (unsigned n, const char *site)
{
    const worker_t worker = {.key = key_of (n), .name = "w1", .site = site, .state = WORKER_LOST};
    return COMMAND (&fixture, add_worker, .worker = worker, .token = TOKEN_KEY, .workers_max = 1,
                    .replaces = key_of (1));
}

static void expect_kept_name (const char *site, const char *why)
{
    assert_int_equal (replace_first (2, site), NEXUS_EXISTS);
    assert_non_null (strstr (fixture.error.text, why));
}

static void test_replacing_a_worker (void **state)
{
    (void)state;
    job_spec_t spec = spec_of (1, 1, 0);
    add_workers (1, 4);
    const char *moves = submit (&spec);
    spec.restart.replace_lost = false;
    const char *waits = submit (&spec);
    assert_int_equal (place (moves, 0, ON (1), NULL), NEXUS_OK);
    assert_int_equal (place (waits, 0, ON (1), NULL), NEXUS_OK);
    expect_kept_name ("home", "it is running");
    assert_int_equal (hear (1, 4, WORKER_UNREACHABLE, 101, ""), NEXUS_OK);
    expect_kept_name ("home", "may still run job mnist-1");
    assert_int_equal (hear (1, 4, WORKER_LOST, 101, ""), NEXUS_OK);
    expect_kept_name ("home", "job mnist-2 waits");
    assert_int_equal (COMMAND (&fixture, end_job, waits, JOB_CANCELLED), NEXUS_OK);
    assert_int_equal (COMMAND (&fixture, kv_put, "workers/w1/a"), NEXUS_OK);
    expect_kept_name ("home", "key-value store");
    assert_int_equal (COMMAND (&fixture, kv_delete, "workers/w1/a"), NEXUS_OK);

    const record_key_t token = TOKEN_KEY;
    TOKEN_KEY = key_of (998);
    assert_int_equal (replace_first (2, "home"), NEXUS_DENIED);
    assert_int_equal (COMMAND (&fixture, add_join_token, {TOKEN_KEY, "away", 1}), NEXUS_OK);
    expect_kept_name ("away", "not for its site");
    TOKEN_KEY = token;

    assert_int_equal (replace_first (2, "home"), NEXUS_OK);
    assert_int_equal (ledger_fixture_task (&fixture, moves, 0).phase, TASK_WAITING);
    assert_int_equal (replace_first (2, "home"), NEXUS_OK);     /* a repeated request */
    assert_int_equal (replace_first (3, "home"), NEXUS_EXISTS); /* it came second */
    assert_int_equal (join_worker (1, "w7", "home"), NEXUS_DENIED);
}

static void test_a_drain_outlasts_a_replacement (void **state)
{
    (void)state;
    add_workers (1, 4);
    assert_int_equal (operate (1, WORKER_DRAINING, "bad disk"), NEXUS_OK);
    assert_int_equal (hear (1, 4, WORKER_UNREACHABLE, 101, ""), NEXUS_OK);
    assert_int_equal (replace_first (2, "home"), NEXUS_OK);
    assert_int_equal (hear (2, 4, WORKER_ACTIVE, 102, ""), NEXUS_OK);
    assert_int_equal (ledger_fixture_worker (&fixture, 2).state, WORKER_DRAINING);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_masters, setup, teardown),
        cmocka_unit_test_setup_teardown (test_submit, setup, teardown),
        cmocka_unit_test_setup_teardown (test_submit_is_idempotent, setup, teardown),
        cmocka_unit_test_setup_teardown (test_submit_refusals, setup, teardown),
        cmocka_unit_test_setup_teardown (test_lives, setup, teardown),
        cmocka_unit_test_setup_teardown (test_each_start_has_a_port_of_its_own, setup, teardown),
        cmocka_unit_test_setup_teardown (test_ranks_get_gpus_by_number, setup, teardown),
        cmocka_unit_test_setup_teardown (test_broken_gpus_are_events, setup, teardown),
        cmocka_unit_test_setup_teardown (test_problems_of_masters_are_events, setup, teardown),
        cmocka_unit_test_setup_teardown (test_runs_and_times, setup, teardown),
        cmocka_unit_test_setup_teardown (test_lost_outputs, setup, teardown),
        cmocka_unit_test_setup_teardown (test_checkpoints, setup, teardown),
        cmocka_unit_test_setup_teardown (test_drain_copies_the_last_checkpoint, setup, teardown),
        cmocka_unit_test_setup_teardown (test_backoff_without_delay, setup, teardown),
        cmocka_unit_test_setup_teardown (test_start_elsewhere, setup, teardown),
        cmocka_unit_test_setup_teardown (test_start_nowhere_else, setup, teardown),
        cmocka_unit_test_setup_teardown (test_token_expires, setup, teardown),
        cmocka_unit_test_setup_teardown (test_drain_keeps_trainings, setup, teardown),
        cmocka_unit_test_setup_teardown (test_drain_copies_first, setup, teardown),
        cmocka_unit_test_setup_teardown (test_drain_while_the_other_copy_is_lost, setup, teardown),
        cmocka_unit_test_setup_teardown (test_long_backoff, setup, teardown),
        cmocka_unit_test_setup_teardown (test_long_texts, setup, teardown),
        cmocka_unit_test_setup_teardown (test_end_refusals, setup, teardown),
        cmocka_unit_test_setup_teardown (test_explain, setup, teardown),
        cmocka_unit_test_setup_teardown (test_place_conflicts, setup, teardown),
        cmocka_unit_test_setup_teardown (test_place_huge, setup, teardown),
        cmocka_unit_test_setup_teardown (test_shards, setup, teardown),
        cmocka_unit_test_setup_teardown (test_shards_without_ranks, setup, teardown),
        cmocka_unit_test_setup_teardown (test_copies, setup, teardown),
        cmocka_unit_test_setup_teardown (test_copies_of_a_lost_worker, setup, teardown),
        cmocka_unit_test_setup_teardown (test_too_many_copies, setup, teardown),
        cmocka_unit_test_setup_teardown (test_reports_of_many, setup, teardown),
        cmocka_unit_test_setup_teardown (test_enrolment, setup, teardown),
        cmocka_unit_test_setup_teardown (test_drain_and_loss, setup, teardown),
        cmocka_unit_test_setup_teardown (test_metrics, setup, teardown),
        cmocka_unit_test_setup_teardown (test_metrics_of_workers, setup, teardown),
        cmocka_unit_test_setup_teardown (test_workers_write_their_own_keys, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_worker_fills_its_part_only, setup, teardown),
        cmocka_unit_test_setup_teardown (test_files_of_runs, setup, teardown),
        cmocka_unit_test_setup_teardown (test_purge, setup, teardown),
        cmocka_unit_test_setup_teardown (test_replacing_a_worker, setup, teardown),
        cmocka_unit_test_setup_teardown (test_a_drain_outlasts_a_replacement, setup, teardown),
        cmocka_unit_test_setup_teardown (test_hostile, setup, teardown),
        cmocka_unit_test_setup_teardown (test_determinism, setup, teardown),
        cmocka_unit_test_setup_teardown (test_kv, setup, teardown),
        cmocka_unit_test_setup_teardown (test_kv_limits, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
