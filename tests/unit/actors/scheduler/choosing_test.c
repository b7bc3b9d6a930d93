/*  choosing_test - constraints, dependencies and arrays, with the real queue and ledger */
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/tables/user.h"
#include "tests/unit/actors/scheduler/planning.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define GIB(n)     ((uint64_t)(n) << 30)
#define LIST(...)  ((record_strings_t){(const char *[]){__VA_ARGS__}, COUNT (__VA_ARGS__)})
#define COUNT(...) (sizeof ((const char *[]){__VA_ARGS__}) / sizeof (char *))

static ledger_fixture_t fixture;
static cluster_state_t cluster;
static reservation_t reservation;
static size_t commands; /* that the scheduler has made */
static int64_t clock_ms;

static int setup (void **state)
{
    (void)state;
    clock_ms = 1000;
    ledger_fixture_init (&fixture);
    assert_int_equal (COMMAND (&fixture, set_cluster_version, CLUSTER_VERSION), NEXUS_OK);
    return (int)COMMAND (&fixture, add_join_token, .token = {.key = key_of (999), .uses = 100});
}

static int teardown (void **state)
{
    (void)state;
    ledger_fixture_expect_sound (&fixture);
    cluster_state_clear (&cluster);
    reservation_clear (&reservation);
    ledger_fixture_clear (&fixture);
    return 0;
}

/*  ---- helpers --------------------------------------------------------------------------- */

/*  gpus has a letter for each GPU: A for an A100, T for a T4. */
static void add_worker (unsigned n, double cpu, const char *gpus, const char *disk)
{
    gpu_t items[8];
    record_pair_t label = {"disk", disk};
    const size_t count = strlen (gpus);
    for (size_t i = 0; i < count; i++)
        items[i] = gpus[i] == 'A' ? (gpu_t){i, "NVIDIA A100-SXM4-80GB", GIB (80)}
                                  : (gpu_t){i, "Tesla T4", GIB (15)};
    const worker_t worker = {.key = key_of (n),
                             .name = arena_printf (&fixture.arena, "w%u", n),
                             .session = 1,
                             .lane = "tcp://192.0.2.1:7500",
                             .resources = {.cpu = cpu, .gpus = count},
                             .labels = {&label, disk != NULL},
                             .gpus = {items, count}};
    assert_int_equal (COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (999)), 0);
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), 0);
}

static job_spec_t make_spec (void)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "j";
    spec.command = (record_strings_t){command, 1};
    spec.restart.attempts = 0;
    return spec;
}

static const char *submit (job_spec_t spec)
{
    if (COMMAND (&fixture, submit_job, .spec = spec, .clock_ms = clock_ms))
        fail_msg ("%s", fixture.error.text);
    return arena_strdup (&fixture.arena, fixture.value);
}

#define SUBMIT_WITH(field, value)       \
    do {                                \
        job_spec_t with = make_spec (); \
        with.field = value;             \
        submit (with);                  \
    } while (0)

/*  model NULL: any. */
static const char *submit_gpus (uint64_t ranks, uint64_t gpus, const char *model)
{
    job_spec_t spec = make_spec ();
    spec.gang.min = ranks;
    spec.resources.gpus = gpus;
    spec.constraints.gpu_models = (record_strings_t){&model, model != NULL};
    return submit (spec);
}

/*  Plans and applies until there is nothing more to decide, as the scheduler does. */
static void plan (void)
{
    static queue_decisions_t decisions;
    do {
        arena_t arena = {.limit = 0};
        tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
        assert_int_equal (cluster_state_read (&cluster, txn, NULL), 0);
        tables_abort (&txn);
        queue_plan (&cluster, &reservation, clock_ms, SIZE_MAX, &arena, &decisions);
        for (size_t i = 0; i < decisions.count; i++, commands++)
            planning_apply (&fixture, &decisions.items[i], clock_ms);
        arena_reset (&arena);
    } while (decisions.count);
}

static job_t get (const char *id)
{
    return planning_show (&fixture, &cluster, &reservation, clock_ms, id);
}

static const char *id_of (uint64_t number)
{
    return arena_printf (&fixture.arena, "j-%" PRIu64, number);
}

static void end_rank (const char *id, task_phase_t phase)
{
    const task_t task = ledger_fixture_task (&fixture, id, 0);
    task_state_t state = {.job_id = id, .attempt = task.attempt, .phase = (int)phase};
    state.exit_code = phase == TASK_FAILED;
    assert_true (task_is_placed (&task));
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = task.worker, .tasks = {&state, 1}),
                      0);
}

static void stop (const char *id)
{
    assert_int_equal (
        COMMAND (&fixture, end_job, .job_id = id, .ending = JOB_CANCELLED, .reason = "Stopped"), 0);
}

/*  Plans, and returns a letter for each of the first jobs: blocked, queued, running, x for stopping,
    succeeded, failed, cancelled. */
static const char *phases (size_t count)
{
    char *text = arena_alloc (&fixture.arena, count + 1);
    plan ();
    ledger_fixture_expect_sound (&fixture);
    for (size_t i = 0; i < count; i++) {
        const job_t job = get (id_of (i + 1));
        text[i] = (char)(job.blocked ? 'b' : "qr??xsfct"[job.phase]);
    }
    return text;
}

/*  Returns the numbers of the rank's GPUs as digits. */
static const char *gpus_of (const char *id, uint64_t rank)
{
    const task_t task = ledger_fixture_task (&fixture, id, rank);
    char *text = arena_alloc (&fixture.arena, task.gpus.count + 1);
    for (size_t i = 0; i < task.gpus.count; i++)
        text[i] = (char)('0' + task.gpus.items[i]);
    return text;
}

/*  ---- constraints ----------------------------------------------------------------------- */

static void test_a_model_is_a_part_of_the_name_with_whole_numbers (void **state)
{
    static const struct {
        const char *wanted, *name;
        bool accepted;
    } cases[] = {{"a100", "NVIDIA A100-SXM4-80GB", true},
                 {"A100 SXM4", "NVIDIA A100-SXM4-80GB", true},
                 {"A10", "NVIDIA A100-SXM4-80GB", false},
                 {"A10", "NVIDIA A10G", true},
                 {"L4", "NVIDIA L40S", false},
                 {"rtx4090", "NVIDIA GeForce RTX 4090", true},
                 {"090", "NVIDIA GeForce RTX 4090", false},
                 {"T4", "", false}};
    (void)state;
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        const constraints_t constraints = {.gpu_models = LIST ("H100", cases[i].wanted)};
        if (constraints_accept_gpu (&constraints, cases[i].name, 0) != cases[i].accepted)
            fail_msg ("%s and %s", cases[i].wanted, cases[i].name);
    }
}

static void test_labels_hold_for_ranks_and_aggregators (void **state)
{
    job_spec_t spec = make_spec ();
    (void)state;
    add_worker (1, 8, "", "hdd");
    add_worker (2, 8, "", NULL);
    spec.constraints.labels = (record_map_t){&(record_pair_t){"disk", "ssd"}, 1};
    spec.aggregation.shards = 1;
    submit (spec);
    submit (make_spec ());
    assert_string_equal (phases (2), "qr");
    assert_string_equal (get ("j-1").reason, "NoMatchingWorker");
    assert_string_equal (
        get ("j-1").message,
        "no active worker has label disk=ssd; workers have: disk=hdd, no label disk");
    add_worker (3, 1, "", "ssd");
    assert_string_equal (phases (2), "rr");
    assert_int_equal (ledger_fixture_task (&fixture, "j-1", 0).worker.bytes[1], 3);
    assert_int_equal (ledger_fixture_shard (&fixture, "j-1", 0).worker.bytes[1], 3);
    assert_int_equal (ledger_fixture_shard (&fixture, "j-1", 1).phase, SHARD_WAITING);
}

static void test_the_reason_names_the_gpus_that_workers_have (void **state)
{
    (void)state;
    add_worker (1, 8, "TAT", NULL);
    submit_gpus (1, 2, "A100");
    assert_string_equal (phases (1), "q");
    assert_string_equal (
        get ("j-1").message,
        "no active worker has 2 GPUs with: GPU model A100; workers have: 2 x Tesla T4 "
        "(15.0 GiB), 1 x NVIDIA A100-SXM4-80GB (80.0 GiB)");
}

static void test_ranks_get_the_right_gpus_of_a_mixed_worker (void **state)
{
    job_spec_t large = make_spec ();
    (void)state;
    add_worker (1, 8, "TATAA", NULL);
    large.resources.gpus = 1;
    large.constraints.gpu_memory = GIB (40);
    submit_gpus (2, 1, "A100");
    submit (large);
    submit (large);
    submit_gpus (1, 2, "t4"); /* the reservation of j-3 keeps no T4 */
    assert_string_equal (phases (4), "rrqr");
    assert_string_equal (gpus_of ("j-1", 0), "1");
    assert_string_equal (gpus_of ("j-1", 1), "3");
    assert_string_equal (gpus_of ("j-2", 0), "4");
    assert_string_equal (gpus_of ("j-4", 0), "02");
    end_rank ("j-4", TASK_SUCCEEDED);
    assert_string_equal (phases (4), "rrqs");
    assert_string_equal (get ("j-3").reason, "InsufficientCapacity");
    place_t place = {0, key_of (1)};
    assert_int_equal (COMMAND (&fixture, place_job, .job_id = "j-3", .tasks = {&place, 1}),
                      NEXUS_CONFLICT);
    end_rank ("j-2", TASK_SUCCEEDED);
    assert_string_equal (phases (4), "rsrs");
    assert_string_equal (gpus_of ("j-3", 0), "4");
}

static void test_later_jobs_do_not_take_a_reserved_gpu (void **state)
{
    (void)state;
    add_worker (1, 8, "AATT", NULL);
    submit_gpus (1, 1, "A100");
    assert_string_equal (phases (1), "r");
    submit_gpus (1, 2, "A100");
    submit_gpus (1, 1, "A100");
    submit_gpus (1, 1, NULL); /* the ledger would give it the free A100 */
    submit_gpus (1, 1, "T4");
    assert_string_equal (phases (5), "rqqqr");
    end_rank ("j-1", TASK_SUCCEEDED);
    assert_string_equal (phases (5), "srqrr");
    assert_string_equal (gpus_of ("j-2", 0), "01");
}

/*  ---- dependencies ---------------------------------------------------------------------- */

static void test_each_condition_follows_the_outcome (void **state)
{
    static const char *const expected[] = {"srrc", "fcrr", "ccrc"};
    add_worker (1, 8, "", NULL);
    (void)state;
    for (size_t i = 0; i < 3; i++) {
        const char *first = submit (make_spec ());
        SUBMIT_WITH (after, LIST (first));
        SUBMIT_WITH (after_any, LIST (first));
        SUBMIT_WITH (after_failure, LIST (first));
        assert_string_equal (phases (4 * i + 4) + 4 * i, "rbbb");
        if (i == 2)
            stop (first);
        end_rank (first, (task_phase_t[]){TASK_SUCCEEDED, TASK_FAILED, TASK_STOPPED}[i]);
        assert_string_equal (phases (4 * i + 4) + 4 * i, expected[i]);
    }
    assert_string_equal (get ("j-6").reason, "DependencyFailed");
    assert_string_equal (get ("j-6").message, "it needs j-5 to succeed, but it has failed");
    SUBMIT_WITH (after, LIST ("j-5"));
    SUBMIT_WITH (after, LIST ("j-1"));
    assert_string_equal (phases (14) + 12, "cr");
}

static void test_a_blocked_job_reserves_nothing_and_names_what_is_left (void **state)
{
    job_spec_t large = make_spec ();
    (void)state;
    add_worker (1, 3, "", NULL);
    large.resources.cpu = 3;
    large.priority = 9;
    large.after = LIST ("j-1", "j-2");
    submit (make_spec ());
    submit (make_spec ());
    plan ();
    submit (large);
    submit (make_spec ());
    assert_string_equal (phases (4), "rrbr");
    end_rank ("j-1", TASK_SUCCEEDED);
    assert_string_equal (get ("j-3").reason, "WaitingForDependency");
    assert_string_equal (get ("j-3").message, "waits for j-2 to succeed");
    end_rank ("j-2", TASK_SUCCEEDED);
    assert_string_equal (phases (4), "ssqr");
}

static void test_a_failure_ends_a_long_chain (void **state)
{
    enum { LENGTH = 2000 };
    (void)state;
    submit (make_spec ());
    for (uint64_t i = 1; i < LENGTH; i++)
        SUBMIT_WITH (after, LIST (id_of (i)));
    SUBMIT_WITH (after_any, LIST (id_of (LENGTH)));
    stop ("j-1");
    const char *text = phases (LENGTH + 1);
    assert_string_equal (text + strspn (text, "c"), "q");
}

static void test_unknown_ids_are_refused_without_a_trace (void **state)
{
    job_spec_t spec = make_spec ();
    (void)state;
    spec.array = "0-9";
    spec.after_any = LIST ("j-1"); /* its own first member */
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec), NEXUS_INVALID);
    assert_non_null (strstr (fixture.error.text, "after_any: there is no job or array \"j-1\""));
}

/*  ---- arrays ---------------------------------------------------------------------------- */

static void test_indexes_are_read_or_refused (void **state)
{
    static const char *const bad[] = {"",      "a",     "-1", "1-",      "5-1",
                                      "0-9:0", "0-9%0", "1,", "1:2",     "1 2",
                                      "1,1",   "0-5,3", "%2", "0-20000", "9999999999"};
    array_indexes_t indexes;
    (void)state;
    assert_int_equal (job_array_parse ("7, 0-5:2 ,9-10 %3", &fixture.arena, &indexes, NULL), 0);
    assert_int_equal (indexes.count, 6);
    assert_int_equal (indexes.limit, 3);
    assert_memory_equal (indexes.items, ((uint32_t[]){7, 0, 2, 4, 9, 10}), 6 * sizeof (uint32_t));
    for (size_t i = 0; i < sizeof (bad) / sizeof (*bad); i++)
        if (!job_array_parse (bad[i], &fixture.arena, &indexes, NULL))
            fail_msg ("\"%s\" is accepted", bad[i]);
}

static void test_an_array_keeps_its_limit_and_has_one_outcome (void **state)
{
    (void)state;
    add_worker (1, 8, "", NULL);
    SUBMIT_WITH (array, "10-50:10%2");
    SUBMIT_WITH (after, LIST ("j-1-array"));
    SUBMIT_WITH (after_failure, LIST ("j-1-array"));
    assert_string_equal (phases (7), "rrbbbbb");
    assert_string_equal (get ("j-3").reason, "ArrayLimit");
    assert_int_equal (get ("j-3").array_index, 30);
    end_rank ("j-2", TASK_SUCCEEDED);
    assert_string_equal (phases (7), "rsrbbbb");
    stop ("j-4"); /* frees no place, but the array can no longer succeed */
    assert_string_equal (phases (7), "rsrcbcb");
    end_rank ("j-1", TASK_FAILED);
    assert_string_equal (phases (7), "fsrcrcb");
    stop ("j-1-array");
    assert_string_equal (phases (7), "fsxcxcb");
    end_rank ("j-3", TASK_STOPPED);
    end_rank ("j-5", TASK_STOPPED);
    assert_string_equal (phases (7), "fsccccr");
}

static void test_a_large_array_costs_few_commands (void **state)
{
    job_array_t array;
    (void)state;
    add_worker (1, 2, "", NULL);
    SUBMIT_WITH (array, "1-10000");
    commands = 0;
    plan ();
    assert_int_equal (get ("j-2").phase, JOB_RUNNING);
    assert_in_range (commands, 2, 5);
    stop ("j-1-array");
    assert_true (
        ledger_fixture_get (&fixture, LEDGER_ARRAYS, ledger_key_text ("j-1-array"), &array));
    assert_int_equal (array.cancelled, 9998);
}

static void test_an_array_that_cannot_run_says_why_without_a_command (void **state)
{
    job_spec_t spec = make_spec ();
    (void)state;
    add_worker (1, 2, "", NULL);
    spec.array = "1-100";
    spec.constraints.labels = (record_map_t){&(record_pair_t){"disk", "ssd"}, 1};
    submit (spec);
    commands = 0;
    plan ();
    assert_int_equal (commands, 0);
    assert_string_equal (get ("j-100").reason, "NoMatchingWorker");
    stop ("j-1");
    plan ();
    assert_string_equal (get ("j-2").reason, "NoMatchingWorker");
    add_worker (2, 2, "", "ssd");
    assert_string_equal (phases (4), "crrq");
}

static void test_members_age_like_other_jobs (void **state)
{
    (void)state;
    add_worker (1, 1, "", NULL);
    SUBMIT_WITH (array, "1-3");
    submit (make_spec ());
    assert_string_equal (phases (4), "rqqq");
    clock_ms += 600000;
    end_rank ("j-1", TASK_SUCCEEDED);
    assert_string_equal (phases (4), "srqq");
    end_rank ("j-2", TASK_SUCCEEDED);
    assert_string_equal (phases (4), "ssrq");
}

/*  Returns the index of the last command that has written the job. */
static uint64_t find_last_write (const char *id)
{
    const ledger_key_t key = ledger_key_text (id);
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    slice_t value;
    assert_true (tables_get (txn, LEDGER_ACTIVE, ledger_slice (&key), &value));
    const uint64_t index = ledger_read_number (value);
    tables_abort (&txn);
    return index;
}

static void test_an_array_that_still_waits_is_not_written_again (void **state)
{
    job_spec_t spec = make_spec ();
    (void)state;
    spec.array = "1-100";
    spec.after_any = LIST ("j-1", "j-2");
    submit (make_spec ());
    submit (make_spec ());
    submit (spec);
    const uint64_t submitted = fixture.index;
    stop ("j-1");
    assert_string_equal (get ("j-3").message, "waits for j-2 to end");
    assert_string_equal (get ("j-102").message,
                         "waits for the same jobs as the first members of its array");
    assert_int_equal (find_last_write ("j-102"), submitted);
    stop ("j-2");
    assert_false (get ("j-102").blocked);
}

/*  ---- preemption ------------------------------------------------------------------------ */

static void start_preemptible (job_spec_t spec)
{
    spec.preemptible = true;
    submit (spec);
    assert_string_equal (phases (1), "r");
}

static void test_an_array_without_room_does_not_prevent_preemption (void **state)
{
    job_spec_t spec = make_spec ();
    (void)state;
    add_worker (1, 1, "", NULL);
    start_preemptible (spec);
    spec.array = "1-20";
    spec.priority = 5;
    spec.resources.gpus = 1;
    submit (spec);
    SUBMIT_WITH (priority, 5);
    plan ();
    assert_string_equal (get ("j-1").yields_to, "j-22");
}

static void test_a_higher_priority_passes_a_job_that_preempts (void **state)
{
    (void)state;
    add_worker (1, 1, "", NULL);
    start_preemptible (make_spec ());
    SUBMIT_WITH (priority, 5);
    plan ();
    SUBMIT_WITH (priority, 50);
    plan ();
    end_rank ("j-1", TASK_STOPPED);
    assert_string_equal (phases (3), "qqr");
}

static void test_an_old_job_does_not_take_the_room_of_a_job_that_preempts (void **state)
{
    (void)state;
    add_worker (1, 1, "", NULL);
    start_preemptible (make_spec ());
    submit (make_spec ());
    plan ();
    clock_ms += 30000;
    SUBMIT_WITH (priority, 1);
    plan ();
    clock_ms += 40000; /* j-2 has gained a point, and j-3 has not */
    end_rank ("j-1", TASK_STOPPED);
    assert_string_equal (phases (3), "qqr");
}

static void test_a_drain_does_not_lose_a_preempted_training (void **state)
{
    job_spec_t spec = make_spec ();
    (void)state;
    add_worker (1, 1, "", NULL);
    spec.aggregation.shards = 1;
    start_preemptible (spec);
    shard_state_t ready = {"j-1", 0, ledger_fixture_shard (&fixture, "j-1", 0).generation, true};
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = key_of (1), .shards = {&ready, 1}),
                      0);
    end_rank ("j-1", TASK_RUNNING);
    SUBMIT_WITH (priority, 5);
    plan ();
    end_rank ("j-1", TASK_STOPPED);
    assert_string_equal (phases (2), "qr");
    worker_t worker = ledger_fixture_worker (&fixture, 1);
    worker.state = WORKER_DRAINING;
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker), NEXUS_CONFLICT);
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .force = true), 0);
}

static void test_a_drain_lets_a_preempted_rank_save_its_first_checkpoint (void **state)
{
    (void)state;
    add_worker (1, 1, "", NULL);
    start_preemptible (make_spec ());
    end_rank ("j-1", TASK_RUNNING);
    SUBMIT_WITH (priority, 5);
    plan ();
    const run_files_t saved = {.job_id = "j-1",
                               .attempt = ledger_fixture_task (&fixture, "j-1", 0).attempt,
                               .bundle = key_of (7),
                               .checkpoint = true};
    worker_t worker = ledger_fixture_worker (&fixture, 1);
    worker.state = WORKER_DRAINING;
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker), 0);
    assert_int_equal (COMMAND (&fixture, set_run_files, .run = saved), 0);
    end_rank ("j-1", TASK_STOPPED);
    assert_string_equal (phases (2), "qq");
    const task_t task = ledger_fixture_task (&fixture, "j-1", 0);
    assert_true (record_key_equal (&task.checkpoint.bundle, &saved.bundle));
}

static void test_jobs_that_never_fit_do_not_prevent_preemption (void **state)
{
    job_spec_t spec = make_spec ();
    (void)state;
    add_worker (1, 1, "", NULL);
    start_preemptible (spec);
    spec.priority = 5;
    for (uint64_t i = 0; i < 20; i++) {
        spec.resources.gpus = i % 2;
        spec.gang.min = 2 - i % 2;
        submit (spec);
    }
    SUBMIT_WITH (priority, 5);
    plan ();
    assert_string_equal (get ("j-1").yields_to, "j-22");
}

/*  ---- all together ---------------------------------------------------------------------- */

static uint64_t draw (uint64_t *seed, uint64_t count)
{
    *seed = *seed * UINT64_C (6364136223846793005) + 1442695040888963407;
    return (*seed >> 33) % count;
}

/*  Returns how many jobs it has added. */
static uint64_t submit_random (uint64_t *seed, uint64_t count)
{
    job_spec_t spec = make_spec ();
    record_strings_t *lists[] = {&spec.after, &spec.after_any, &spec.after_any,
                                 &spec.after_failure};
    const char *model = draw (seed, 2) ? "A100" : "T4", *id = NULL;
    spec.array = (const char *[]){"", "", "1-3", "1-3%1"}[draw (seed, 4)];
    spec.resources.gpus = draw (seed, 3);
    spec.constraints.gpu_models = (record_strings_t){&model, spec.resources.gpus && draw (seed, 3)};
    if (count && draw (seed, 3)) {
        const job_t other = get (id_of (count - draw (seed, count < 6 ? count : 6)));
        id = *other.array_id && draw (seed, 2) ? other.array_id : other.id;
        *lists[draw (seed, 4)] = (record_strings_t){&id, 1};
    }
    submit (spec);
    return *spec.array ? 3 : 1;
}

/*  phases checks after each step that the limits hold and that each blocked job has a cause. */
static void test_random_chains_on_mixed_gpus_always_end (void **state)
{
    uint64_t seed = 27, count = 0;
    (void)state;
    add_worker (1, 4, "TAAT", NULL);
    add_worker (2, 2, "AT", NULL);
    for (int step = 0;; step++) {
        if (step < 120 && draw (&seed, 3) == 0)
            count += submit_random (&seed, count);
        const char *text = phases (count), *running = strpbrk (text, "rx");
        if (!running && strpbrk (text, "bq"))
            fail_msg ("jobs wait on an idle cluster: %s", text);
        if (!running && step >= 120)
            break;
        if (!running)
            continue;
        const job_t job = get (id_of ((uint64_t)(running - text) + 1));
        if (draw (&seed, 12) == 0)
            stop (*job.array_id ? job.array_id : job.id);
        else if (draw (&seed, 2))
            end_rank (job.id, draw (&seed, 6) ? TASK_SUCCEEDED : TASK_FAILED);
    }
    assert_in_range (count, 50, 200);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        TEST (test_a_model_is_a_part_of_the_name_with_whole_numbers),
        TEST (test_labels_hold_for_ranks_and_aggregators),
        TEST (test_the_reason_names_the_gpus_that_workers_have),
        TEST (test_ranks_get_the_right_gpus_of_a_mixed_worker),
        TEST (test_later_jobs_do_not_take_a_reserved_gpu),
        TEST (test_each_condition_follows_the_outcome),
        TEST (test_a_blocked_job_reserves_nothing_and_names_what_is_left),
        TEST (test_a_failure_ends_a_long_chain),
        TEST (test_unknown_ids_are_refused_without_a_trace),
        TEST (test_indexes_are_read_or_refused),
        TEST (test_an_array_keeps_its_limit_and_has_one_outcome),
        TEST (test_a_large_array_costs_few_commands),
        TEST (test_an_array_that_cannot_run_says_why_without_a_command),
        TEST (test_members_age_like_other_jobs),
        TEST (test_an_array_that_still_waits_is_not_written_again),
        TEST (test_an_array_without_room_does_not_prevent_preemption),
        TEST (test_a_higher_priority_passes_a_job_that_preempts),
        TEST (test_an_old_job_does_not_take_the_room_of_a_job_that_preempts),
        TEST (test_a_drain_does_not_lose_a_preempted_training),
        TEST (test_a_drain_lets_a_preempted_rank_save_its_first_checkpoint),
        TEST (test_jobs_that_never_fit_do_not_prevent_preemption),
        TEST (test_random_chains_on_mixed_gpus_always_end),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
