/*  queue_index_test - the state that follows the changes equals one that is read afresh, a plan that
    skips jobs equals one that tries all, and the work does not depend on the length of the queue

    SEED=n runs one seed, SEEDS=n that many.
*/
#include "actors/protocol/tables/user.h"
#include "actors/scheduler/assignment.h"
#include "actors/scheduler/demand.h"
#include "actors/scheduler/growth.h"
#include "runtime/random.h"
#include "tests/unit/actors/scheduler/planning.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { SEEDS = 12, STEPS = 150, WORKERS = 5, TOKEN = 999 };

static ledger_fixture_t fixture;
static cluster_state_t cluster;
static reservation_t reservation;
static queue_decisions_t decisions;
static int64_t clock_ms;
static size_t reads, tries, writes; /* of jobs, in all plans */

static int setup (void **state)
{
    (void)state;
    clock_ms = 1000;
    ledger_fixture_init (&fixture);
    return COMMAND (&fixture, set_cluster_version, CLUSTER_VERSION) ||
           COMMAND (&fixture, add_join_token, .token = {.key = key_of (TOKEN), .uses = 1000});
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

static worker_t describe_worker (unsigned n, double cpu, worker_state_t state)
{
    static gpu_t gpus[] = {{0, "A100", 80, ""}, {1, "T4", 15, ""}};
    return (worker_t){.key = key_of (n),
                      .name = arena_printf (&fixture.arena, "w%u", n),
                      .site = n % 3 ? "a" : "b",
                      .state = (int)state,
                      .session = 1,
                      .features = WORKER_FEATURE_MERGE,
                      .lane = "tcp://192.0.2.1:7500",
                      .resources = {.cpu = cpu, .memory = 1U << 30U, .gpus = 2},
                      .gpus = {gpus, 2}};
}

static void add_worker (unsigned n, double cpu)
{
    const worker_t worker = describe_worker (n, cpu, WORKER_ACTIVE);
    if (COMMAND (&fixture, add_worker, .worker = worker, .token = key_of (TOKEN)) == NEXUS_OK)
        (void)COMMAND (&fixture, set_worker, .worker = worker, .heard = true);
}

static job_spec_t make_spec (uint64_t ranks, double cpu, int64_t priority)
{
    static const char *command[] = {"train"};
    job_spec_t spec;
    record_init (&job_spec_record, &spec);
    spec.name = "j";
    spec.command = (record_strings_t){command, 1};
    spec.gang.min = ranks;
    spec.resources.cpu = cpu;
    spec.priority = priority;
    return spec;
}

static const char *submit (const char *owner, job_spec_t spec)
{
    if (COMMAND (&fixture, submit_job, .spec = spec, .owner = owner, .clock_ms = clock_ms))
        fail_msg ("%s", fixture.error.text);
    return arena_strdup (&fixture.arena, fixture.value);
}

static const char *id_of (uint64_t number)
{
    return arena_printf (&fixture.arena, "j-%" PRIu64, number);
}

static void set_quota (const char *user, double cpu)
{
    user_limits_t limits = user_limits_unset;
    limits.cpu = cpu;
    assert_int_equal (COMMAND (&fixture, set_user, user, limits), NEXUS_OK);
}

static void report (const task_t *task, task_phase_t phase)
{
    task_state_t state = {.job_id = task->job_id,
                          .rank = task->rank,
                          .attempt = task->attempt,
                          .phase = (int)phase,
                          .key = key_of (2000),
                          .exit_code = phase == TASK_FAILED};
    assert_int_equal (COMMAND (&fixture, update_tasks, .worker = task->worker, .tasks = {&state, 1},
                               .clock_ms = clock_ms),
                      NEXUS_OK);
}

/*  Plans and applies until there is nothing more to decide, and counts the work. */
static void plan (void)
{
    reads = tries = writes = 0;
    do {
        arena_t arena = {.limit = 0};
        planning_read (&fixture, &cluster);
        queue_plan (&cluster, &reservation, clock_ms, SIZE_MAX, &arena, &decisions);
        reads += cluster.changes.reads;
        tries += decisions.waiting;
        writes += decisions.count;
        for (size_t i = 0; i < decisions.count; i++)
            planning_apply (&fixture, &decisions.items[i], clock_ms);
        arena_reset (&arena);
    } while (decisions.count);
}

static job_t show (const char *id)
{
    return planning_show (&fixture, &cluster, &reservation, clock_ms, id);
}

/*  ---- a state and a plan as texts ------------------------------------------------------- */

static void print_workers (const cluster_state_t *state, buffer_t *out)
{
    for (size_t i = 0; i < state->worker_count; i++) {
        const cluster_worker_t *worker = &state->workers[i];
        buffer_printf (out, "%s %d %a %" PRIu64 " %" PRIu64 " %d%d:", worker->worker.name,
                       worker->worker.state, worker->free.cpu, worker->free.memory,
                       worker->free.gpus, worker->devices.used[0], worker->devices.used[1]);
        for (size_t k = 0; k < worker->jobs.count; k++)
            buffer_printf (out, " %s", worker->jobs.items[k]->job.id);
        buffer_printf (out, "\n");
    }
}

static void print_state (const cluster_state_t *state, buffer_t *out)
{
    print_workers (state, out);
    for (size_t i = 0; i < state->loaded.count; i++) {
        const cluster_job_t *job = state->loaded.items[i];
        buffer_printf (out, "%s %" PRIu64 " %d %zu %zu %zu %zu\n", job->job.id, job->changed,
                       job->is_watched, job->needed, job->host_count, job->group_count, job->site);
    }
    for (size_t i = 0; i < state->usages.count; i++) {
        const cluster_usage_t *usage = &state->usages.items[i];
        buffer_printf (out, "%s %a %zu %" PRIi64 "\n", usage->name, usage->used.microcores,
                       usage->starts.count, usage->starts.items[usage->starts.count - 1]);
    }
    for (size_t i = 0; i < state->queue.lines.count; i++) {
        const queue_line_t *line = state->queue.lines.items[i];
        for (const queue_level_t *level = line->levels; level < line->levels + line->level_count;
             level++) {
            buffer_printf (out, "\n%s %zu %zu %" PRIu64 ":", line->owner, line->count, level->count,
                           level->number);
            for (const queue_entry_t *entry = level->first; entry; entry = entry->next)
                buffer_printf (out, " %s", entry->id);
        }
    }
    buffer_printf (out, "\n%zu %zu %zu\n", state->queue.count, state->queue.undated.count,
                   state->job_count);
}

static void print_places (const place_job_t *places, buffer_t *out)
{
    buffer_printf (out, "%s on", places->job_id);
    for (size_t i = 0; i < places->tasks.count; i++)
        buffer_printf (out, " %u", places->tasks.items[i].worker.bytes[1]);
    buffer_printf (out, "\n");
}

static void print_plan (const queue_decisions_t *plan, buffer_t *out)
{
    for (const queue_decision_t *item = plan->items; item < plan->items + plan->count; item++)
        if (item->placed)
            print_places (&item->places, out);
        else
            buffer_printf (out, "%s %zu %d %s\n", item->job->job.id, item->shrink.tasks.count,
                           item->yields_to != NULL, item->message ? item->message : "");
}

/*  ---- the property ---------------------------------------------------------------------- */

static uint64_t seed, submitted;
static random_t random_numbers;
static buffer_t assignments[WORKERS + 1]; /* as they were last */
static size_t skipped, preemptions;

static uint64_t draw (uint64_t count)
{
    return random_below (&random_numbers, count);
}

/*  Ageing lifts a job only up to the highest priority among the jobs that a plan has still to try. So with
    both ageing and several users, skipped jobs may change how ties end. */
static bool has_ageing (void)
{
    return seed % 3 != 1;
}

static bool has_users (void)
{
    return seed % 3 != 2;
}

static void submit_any (void)
{
    static const char *const owners[] = {"ann", "bob", ""};
    static const char *model = "A100";
    job_spec_t spec = make_spec (1 + draw (3), draw (3) ? 1 : 0.3, (int64_t)draw (3));
    const char *other = id_of (1 + draw (submitted + 1));
    const uint64_t kind = draw (12);
    spec.preemptible = kind <= 1;
    if (kind == 2)
        spec.gang = (gang_t){1, 3, true};
    spec.aggregation.shards = kind == 2 || kind == 3;
    spec.launch = kind == 4 ? LAUNCH_TORCHRUN : LAUNCH_PLAIN;
    spec.resources.gpus = kind == 5;
    spec.constraints.gpu_models = (record_strings_t){&model, kind == 5};
    spec.max_runtime_ms = kind == 6 ? 60000 : 0;
    spec.after_any = (record_strings_t){&other, kind == 7};
    if (draw (3) == 0)
        spec.array = draw (2) ? "1-6" : "1-5%2";
    /*  Older masters submit without a clock. */
    if (!COMMAND (&fixture, submit_job, .spec = spec, .owner = owners[draw (has_users () ? 3 : 1)],
                  .clock_ms = draw (8) ? clock_ms : 0))
        submitted++;
}

static void move_rank (void)
{
    if (!cluster.loaded.count)
        return;
    const cluster_job_t *job = cluster.loaded.items[draw (cluster.loaded.count)];
    const task_phase_t ending = draw (6) ? TASK_SUCCEEDED : TASK_FAILED;
    for (const task_t *task = job->tasks; task < job->tasks + job->task_count; task++)
        if (task_is_placed (task) && (task->leaving || job->job.phase == JOB_STOPPING))
            report (task, TASK_STOPPED);
        else if (task_is_placed (task))
            report (task, task->phase == TASK_ASSIGNED ? TASK_RUNNING : ending);
}

/*  The ledger refuses some of these commands. */
static void change_anything (void)
{
    const unsigned n = 1 + (unsigned)draw (WORKERS);
    const uint64_t kind = draw (30);
    if (kind < 7)
        submit_any ();
    else if (kind == 7)
        (void)COMMAND (&fixture, end_job, .job_id = id_of (1 + draw ((2 * submitted) + 1)),
                       .ending = JOB_CANCELLED);
    else if (kind == 8)
        (void)COMMAND (&fixture, set_worker, .heard = true,
                       .worker = describe_worker (n, 3, draw (2) ? WORKER_ACTIVE : WORKER_LOST));
    else if (kind == 9)
        add_worker (n, 3);
    else if (kind == 10)
        set_quota (draw (2) ? "ann" : "bob", draw (3) ? (double)(3 + draw (8)) : -1);
    else if (kind == 11)
        clock_ms += has_ageing () ? 45000 : 0;
    else
        move_rank ();
}

static void expect_same (buffer_t texts[2], const char *what)
{
    buffer_append (&texts[0], "", 1);
    buffer_append (&texts[1], "", 1);
    if (strcmp ((const char *)texts[0].data, (const char *)texts[1].data) != 0)
        fail_msg ("SEED=%" PRIu64 ": %s differ:\n%s\nagainst\n%s", seed, what, texts[0].data,
                  texts[1].data);
    buffer_free (&texts[0]);
    buffer_free (&texts[1]);
}

/*  The scheduler works out only the assignments of the workers that the read names. */
static void expect_changes_named (arena_t *arena)
{
    for (const cluster_worker_t *worker = cluster.workers;
         worker < cluster.workers + cluster.worker_count; worker++) {
        buffer_t *last = &assignments[worker->worker.key.bytes[1]];
        buffer_t bytes = {.size = 0};
        assignment_t assignment;
        int64_t next_ms = INT64_MAX;
        assert_int_equal (
            assignment_make (&cluster, worker, INT64_MAX, arena, &assignment, &next_ms), 0);
        record_encode (&assignment_record, &assignment, &bytes);
        assert_true (worker->is_changed ||
                     (bytes.size == last->size && !memcmp (bytes.data, last->data, bytes.size)));
        buffer_free (last);
        *last = bytes;
    }
}

static int by_job (const void *a, const void *b)
{
    return strcmp (((const place_job_t *)a)->job_id, ((const place_job_t *)b)->job_id);
}

static void print_sorted (place_job_t *plans, size_t count, buffer_t *out)
{
    qsort (plans, count, sizeof (*plans), by_job);
    for (size_t i = 0; i < count; i++)
        if (plans[i].tasks.count) /* an elastic job may take more if it is the last one */
            buffer_printf (out, "%s from %u\n", plans[i].job_id,
                           plans[i].tasks.items[0].worker.bytes[1]);
}

/*  A plan tries each job that has a question. So questions about all jobs show what it would decide if
    it skipped none. */
static void expect_nothing_missed (cluster_state_t *fresh, const reservation_t *before,
                                   arena_t *arena)
{
    const size_t room = fresh->queue.count + fresh->job_count + 1;
    queue_question_t *questions = arena_alloc (arena, room * sizeof (*questions));
    place_job_t *plans = arena_alloc (arena, room * sizeof (*plans));
    buffer_t texts[2] = {{.size = 0}, {.size = 0}};
    size_t count = 0, placed = 0;
    for (size_t i = 0; i < fresh->queue.table.count; i++)
        for (const queue_entry_t *entry = fresh->queue.table.items[i]; entry;
             entry = entry->chained)
            questions[count++].job_id = entry->id;
    skipped += count > decisions.waiting + decisions.count;
    for (size_t i = 0; i < fresh->job_count; i++)
        questions[count++].job_id = fresh->jobs[i]->job.id;
    planning_read (&fixture, fresh);
    queue_explain (fresh, before, clock_ms, questions, count, arena);
    for (size_t i = 0; i < count; i++) {
        const queue_decision_t *answer = &questions[i].answer;
        assert_true (i >= fresh->queue.count || answer->placed ||
                     (answer->reason && answer->message));
        if (answer->placed)
            plans[placed++] = answer->places;
    }
    print_sorted (plans, placed, &texts[0]);
    placed = 0;
    for (size_t i = 0; i < decisions.count; i++)
        if (decisions.items[i].placed)
            plans[placed++] = decisions.items[i].places;
    print_sorted (plans, placed, &texts[1]);
    expect_same (texts, "the plans without and with skipping");
}

static void compare_and_plan (void)
{
    static queue_decisions_t others;
    cluster_state_t fresh = {.workers = NULL};
    reservation_t before = reservation_copy (&reservation), copy = reservation_copy (&reservation);
    buffer_t texts[2] = {{.size = 0}, {.size = 0}};
    arena_t arena = {.limit = 0};
    planning_read (&fixture, &cluster);
    planning_read (&fixture, &fresh);
    print_state (&cluster, &texts[0]);
    print_state (&fresh, &texts[1]);
    expect_same (texts, "the states");
    expect_changes_named (&arena);
    queue_plan (&cluster, &reservation, clock_ms, SIZE_MAX, &arena, &decisions);
    queue_plan (&fresh, &copy, clock_ms, SIZE_MAX, &arena, &others);
    (void)growth_plan (&fresh, clock_ms, &arena, &others);
    print_plan (&others, &texts[1]);
    if (!has_ageing () || !has_users ())
        expect_nothing_missed (&fresh, &before, &arena);
    (void)growth_plan (&cluster, clock_ms, &arena, &decisions);
    print_plan (&decisions, &texts[0]);
    expect_same (texts, "the plans");
    for (size_t i = 0; i < decisions.count; i++) {
        preemptions += decisions.items[i].yields_to != NULL;
        /*  A job that has run may both give up ranks and get some: the ledger takes the first. */
        assert_true (!planning_propose (&fixture, &decisions.items[i], clock_ms) ||
                     decisions.items[i].job->job.epoch);
    }
    arena_reset (&arena);
    reservation_clear (&before);
    reservation_clear (&copy);
    cluster_state_clear (&fresh);
}

static uint64_t read_number (const char *name, uint64_t otherwise)
{
    const char *text = getenv (name);
    return text ? strtoull (text, NULL, 10) : otherwise;
}

static void test_following_the_changes_equals_reading_afresh (void **state)
{
    const uint64_t first = read_number ("SEED", 1);
    const uint64_t count = read_number ("SEEDS", getenv ("SEED") ? 1 : SEEDS);
    for (seed = first; seed < first + count; seed++) {
        random_seed (&random_numbers, seed);
        submitted = 0;
        assert_int_equal (setup (state), 0);
        for (unsigned n = 1; n < WORKERS; n++)
            add_worker (n, 3);
        for (size_t step = 0; step < STEPS; step++, clock_ms += has_ageing () ? 1000 : 100) {
            for (uint64_t changes = draw (5); changes; changes--)
                change_anything ();
            compare_and_plan ();
            assert_true (!step || !cluster.changes.of_all);
        }
        (void)teardown (state);
    }
    for (size_t i = 0; i <= WORKERS; i++)
        buffer_free (&assignments[i]);
    assert_true (count < SEEDS || (skipped > STEPS && preemptions));
}

/*  ---- work ------------------------------------------------------------------------------ */

typedef struct {
    size_t reads, tries, writes;
} work_t;

/*  Queues so many more gangs of each of 2 users, 3 sizes and 2 priorities. */
static void queue_gangs (unsigned each)
{
    for (unsigned i = 0; i < 12; i++) {
        job_spec_t spec = make_spec (2 + (i % 3), 4, i / 6);
        spec.array = arena_printf (&fixture.arena, "1-%u", each);
        submit (i % 2 ? "ann" : "bob", spec);
    }
    plan ();
    assert_int_equal (writes, 0);
}

static work_t run_urgent_job (void)
{
    const char *id = submit ("ann", make_spec (1, 1, 1000));
    plan ();
    work_t work = {reads, tries, writes};
    const task_t task = ledger_fixture_task (&fixture, id, 0);
    report (&task, TASK_SUCCEEDED);
    plan ();
    return (work_t){work.reads + reads, work.tries + tries, work.writes + writes};
}

static void test_an_urgent_job_costs_the_same_behind_any_queue (void **state)
{
    (void)state;
    for (unsigned n = 1; n <= 4; n++)
        add_worker (n, 4);
    submit ("", make_spec (4, 1, 0));
    plan ();
    queue_gangs (2);
    const work_t few = run_urgent_job ();
    queue_gangs (500);
    assert_int_equal (cluster.queue.count, 12 * 502);
    const work_t many = run_urgent_job ();
    assert_int_equal (few.reads, 2);
    assert_int_equal (few.writes, 1);
    assert_memory_equal (&few, &many, sizeof (few));
    assert_int_equal (cluster.loaded.count, 1);
    tables_txn_t *txn = tables_begin (fixture.tables, false, NULL);
    assert_int_equal (tables_count (txn, LEDGER_TASKS), 4 + 2);
    tables_abort (&txn);
    assert_string_equal (show (id_of (6000)).reason, "HigherPriorityAhead");
    assert_int_equal (cluster.changes.reads, 0);
}

static void test_an_array_over_its_quota_costs_no_writes (void **state)
{
    job_spec_t spec = make_spec (1, 1, 0);
    scaling_t scaling;
    (void)state;
    add_worker (1, 8);
    set_quota ("ann", 3);
    spec.array = "1-2000";
    submit ("ann", spec);
    plan ();
    assert_int_equal (writes, 3);
    assert_int_equal (tries, 2);
    assert_string_equal (show ("j-4").message,
                         "needs 1 core; user ann uses 3 cores, and its quota is 3 cores");
    assert_string_equal (show ("j-2000").reason, "QuotaExceeded");
    set_quota ("ann", 20);
    plan ();
    assert_int_equal (writes, 5);
    assert_int_equal (demand_list (&cluster, clock_ms + 5000, 0, &fixture.arena, &scaling), 0);
    assert_int_equal (scaling.demand.items[0].jobs, 20 - 8);
    assert_string_equal (scaling.demand.items[0].oldest_job, "j-9");
}

static void test_jobs_that_preemption_cannot_help_do_not_stop_it (void **state)
{
    job_spec_t spec = make_spec (1, 2, 0);
    (void)state;
    add_worker (1, 4);
    add_worker (2, 4);
    submit ("", make_spec (2, 2, 0));
    plan ();
    spec.preemptible = true;
    spec.array = "1-2";
    submit ("", spec);
    plan ();
    /*  None of these needs as much as another one. */
    for (unsigned i = 0; i < 30; i++) {
        spec = make_spec (1, 3 + (i / 100.0), 9);
        spec.resources.memory = (uint64_t)(100 - i) << 20U;
        submit ("", spec);
    }
    const char *small = submit ("", make_spec (1, 2, 5));
    plan ();
    assert_string_equal (ledger_fixture_job (&fixture, small).reason, "Preempting");
}

static void test_a_cut_plan_keeps_the_reservation (void **state)
{
    (void)state;
    add_worker (1, 4);
    submit ("", make_spec (1, 3, 0));
    const char *next = submit ("", make_spec (1, 4, 0));
    for (uint64_t ranks = 5; ranks < 25; ranks++)
        submit ("", make_spec (ranks, 1, 1));
    plan ();
    planning_read (&fixture, &cluster);
    queue_plan (&cluster, &reservation, clock_ms, 10, &fixture.arena, &decisions);
    assert_true (decisions.is_cut && decisions.waiting == 10);
    assert_string_equal (reservation.job_id, next);
}

/*  The job runs for so long, while the rest of its array waits. Then its worker starts anew. */
static void expect_place_kept (int64_t run_ms, bool has_urgent_job)
{
    job_spec_t spec = make_spec (1, 1, 0);
    spec.array = "1-5";
    add_worker (1, 1);
    submit ("ann", spec);
    const char *first = id_of (1);
    clock_ms += 300;
    plan ();
    assert_int_equal (ledger_fixture_job (&fixture, first).phase, JOB_RUNNING);
    clock_ms += run_ms;
    worker_t worker = describe_worker (1, 1, WORKER_ACTIVE);
    worker.session++;
    assert_int_equal (COMMAND (&fixture, set_worker, .worker = worker, .heard = true), NEXUS_OK);
    assert_int_equal (ledger_fixture_job (&fixture, first).phase, JOB_RECOVERING);
    const char *next = has_urgent_job ? submit ("ann", make_spec (1, 1, 50)) : first;
    plan ();
    assert_int_equal (ledger_fixture_job (&fixture, next).phase, JOB_RUNNING);
}

static void test_a_job_that_loses_its_worker_keeps_its_age (void **state)
{
    (void)state;
    expect_place_kept (1000, false);
}

static void test_younger_jobs_gain_nothing_on_a_running_job (void **state)
{
    (void)state;
    expect_place_kept (1800000, false);
}

static void test_a_higher_priority_passes_a_job_that_has_run (void **state)
{
    (void)state;
    expect_place_kept (1800000, true);
}

/*  ---- the ledger ------------------------------------------------------------------------ */

static void test_a_user_may_queue_only_so_many_jobs (void **state)
{
    job_spec_t spec = make_spec (1, 1, 0);
    (void)state;
    const char *first = submit ("ann", spec);
    /*  As if the user had submitted almost all that it may. */
    const ledger_key_t key = ledger_key_queued ("ann");
    tables_txn_t *txn = tables_begin (fixture.tables, true, NULL);
    assert_int_equal (ledger_put_number (txn, LEDGER_META, key, USER_QUEUED_MAX - 2, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    spec.array = "1-3";
    assert_int_equal (COMMAND (&fixture, submit_job, .spec = spec, .owner = "ann", .clock_ms = 1),
                      NEXUS_DENIED);
    assert_non_null (strstr (fixture.error.text,
                             "user ann has 99998 jobs that have not started, and "
                             "3 more would exceed the limit of 100000"));
    submit ("bob", spec);
    assert_int_equal (COMMAND (&fixture, end_job, .job_id = first, .ending = JOB_CANCELLED), 0);
    submit ("ann", spec);
    txn = tables_begin (fixture.tables, true, NULL);
    assert_int_equal (ledger_check (txn, NULL), -1); /* it notices the wrong count */
    assert_int_equal (ledger_put_number (txn, LEDGER_META, key, 3, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_following_the_changes_equals_reading_afresh),
        TEST (test_an_urgent_job_costs_the_same_behind_any_queue),
        TEST (test_an_array_over_its_quota_costs_no_writes),
        TEST (test_jobs_that_preemption_cannot_help_do_not_stop_it),
        TEST (test_a_cut_plan_keeps_the_reservation),
        TEST (test_a_job_that_loses_its_worker_keeps_its_age),
        TEST (test_younger_jobs_gain_nothing_on_a_running_job),
        TEST (test_a_higher_priority_passes_a_job_that_has_run),
        TEST (test_a_user_may_queue_only_so_many_jobs),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
