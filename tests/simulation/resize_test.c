/*  resize_test - jobs with launch: torchrun and a range of ranks, on workers that come and go

    It has the real scheduler and ledger, and checks each command (gang_world.h).

    SEED=n runs only that seed, and SEEDS=n runs that many. */
#include "actors/protocol/rules/resize.h"
#include "actors/protocol/tables/user.h"
#include "actors/scheduler/resizing.h"
#include "find_planted.h"
#include "gang_world.h"

enum { FAULTS_MS = 900000, REST_MS = 8000000, SOON_MS = 15000, SEEDS = 12, RANKS_MAX = 8 };
enum { SIZES_MAX = 256 };

/*  What the test knows of the job, which is the first one. */
static struct {
    unsigned sizes;                        /* changes so far */
    unsigned saved[SIZES_MAX][RANKS_MAX];  /* number of each rank's last copy at each size; 0: none */
    unsigned copies;                       /* so far */
    int64_t save_ms, saved_ms, started_ms; /* between checkpoints; of the last one, and of the last start */
    int64_t short_ms;                      /* since when it should shrink; 0: it should not */
} known;

static struct {
    unsigned grown, shrunk, delayed, waited;
} seen;

static world_t world;
static random_t dice;
static uint64_t seed;
static int64_t back_ms[WORLD_WORKERS_MAX]; /* when a worker returns, or its drain ends */
static bool drained[WORLD_WORKERS_MAX];
static const job_state_t *const now = &world.jobs[0].state;

#define EXPECT(condition, text)                                                            \
    do {                                                                                   \
        if (!(condition))                                                                  \
            fail_msg ("seed %" PRIu64 ", %" PRIi64 " ms (%s): %s", seed, world.now_ms,     \
                      now->job.message, text);                                             \
    } while (0)

/*  ---- what must hold after each command -------------------------------------------------- */

/*  The job has the last copy of each rank at each size. Those of one size have one age, and earlier ones a higher. */
static void check_copies (void)
{
    const former_copy_t *copy = now->job.origin.copies.items;
    size_t left = now->job.origin.copies.count;
    uint64_t age = UINT64_MAX;
    for (unsigned size = 0; size < known.sizes; size++)
        for (size_t rank = 0, found = 0; rank < RANKS_MAX; rank++) {
            const record_key_t bundle = key_of (known.saved[size][rank]);
            if (!known.saved[size][rank])
                continue;
            for (; left && record_key_is_zero (&copy->bundle); copy++) /* it tells the size */
                left--;
            EXPECT (left-- && record_key_equal (&copy->bundle, &bundle),
                    "the checkpoints of a former rank are gone");
            EXPECT (copy->age && (found++ ? copy->age == age : copy->age < age),
                    "the checkpoints of two sizes are mixed");
            age = copy++->age;
        }
    for (size_t rank = 0; rank < now->task_count; rank++)
        EXPECT (!now->tasks[rank].checkpoint.saved_ms == !known.saved[known.sizes][rank],
                "a checkpoint of an earlier size counts as a new one");
}

static void check_command (world_t *self, const world_job_t *job, const job_state_t *before,
                           unsigned kind)
{
    if (job != self->jobs || !before->job.epoch)
        return;
    const size_t size = now->task_count;
    EXPECT (size >= job->spec.gang.min && size <= job->spec.gang.max, "it has left its range");
    if (size != before->task_count) {
        for (size_t i = 0; i < before->task_count; i++)
            EXPECT (!task_is_placed (&before->tasks[i]), "a rank of the former size still runs");
        EXPECT (strstr (now->job.resizing.change, "because"), "it does not say why");
        EXPECT (++known.sizes < SIZES_MAX, "it changes its size all the time");
        *(size > before->task_count ? &seen.grown : &seen.shrunk) += 1;
    }
    check_copies ();
    if (kind == resize_job_record.id && before->job.phase == JOB_RUNNING &&
        now->job.restarts > before->job.restarts) /* at best, it gains all but one rank */
        EXPECT (self->now_ms - known.started_ms >= 2 * self->workers->prepare_ms,
                "it grows although the restart costs more than it gains");
    for (size_t i = 0; i < size; i++) {
        EXPECT (!now->tasks[i].failures, "a rank has used an attempt");
        if (now->tasks[i].phase == TASK_WAITING || task_is_restarting (&now->job, &now->tasks[i]))
            known.started_ms = self->now_ms;
    }
    EXPECT (now->job.phase <= JOB_SUCCEEDED, "it has failed");
    seen.delayed += now->job.resizing.room && !before->job.resizing.room;
}

/*  Returns how many ranks fit beside those of other jobs. */
static size_t count_fitting (void)
{
    double ranks = 0;
    for (size_t i = 0; i < world.worker_count; i++)
        ranks += back_ms[i] ? 0 : world.workers[i].cpu;
    for (size_t i = 1; i < world.job_count; i++)
        ranks -= world_has_ended (&world.jobs[i]) ? 0 : (double)world.jobs[i].spec.gang.min;
    return ranks > 0 ? (size_t)ranks : 0;
}

static void check_time (void)
{
    const bool waits = now->job.phase == JOB_RECOVERING;
    const bool is_due = waits && count_fitting () >= now->job.spec.gang.min;
    if (!is_due || !known.short_ms)
        known.short_ms = is_due ? world.now_ms : 0;
    EXPECT (!is_due || world.now_ms - known.short_ms <= 3 * SOON_MS,
            "it waits although gang.min ranks fit");
    seen.waited += waits && !is_due;
}

/*  ---- the world ------------------------------------------------------------------------------- */

static bool happens_every (int64_t seconds)
{
    return random_below (&dice, (uint64_t)(seconds * 1000 / WORLD_STEP_MS)) == 0;
}

static int64_t draw (int64_t min, int64_t max)
{
    return min + (int64_t)random_below (&dice, (uint64_t)(max - min + 1));
}

static void save (uint64_t unused_age)
{
    known.saved_ms = world.now_ms;
    for (size_t rank = 0; rank < now->task_count; rank++) {
        if (now->tasks[rank].phase != TASK_RUNNING || now->tasks[rank].lost)
            continue;
        known.saved[known.sizes][rank] = ++known.copies;
        const run_files_t files = {.job_id = world.jobs->id,
                                   .rank = rank,
                                   .attempt = now->tasks[rank].attempt,
                                   .bundle = key_of (known.copies),
                                   .checkpoint = true,
                                   .bytes = 1,
                                   .saved_ms = world.now_ms,
                                   .unused_age = unused_age};
        assert_int_equal (WORLD_APPLY (&world, set_run_files, files), NEXUS_OK);
    }
}

static void run (int64_t ms)
{
    for (const int64_t end_ms = world.now_ms + ms; world.now_ms < end_ms;) {
        world_step (&world);
        if (known.save_ms && world.now_ms - known.saved_ms >= known.save_ms)
            save (0);
        check_time ();
    }
}

static void lose (size_t worker, int64_t for_ms)
{
    back_ms[worker] = world.now_ms + for_ms;
    world_hear (&world, &world.workers[worker], WORKER_LOST);
}

static void mend (size_t worker)
{
    world_hear (&world, &world.workers[worker], WORKER_ACTIVE);
    if (drained[worker])
        assert_int_equal (world_drain (&world, &world.workers[worker], false), NEXUS_OK);
    back_ms[worker] = 0;
    drained[worker] = false;
}

/*  All workers take equally long to start a rank. */
static void add_worker (double cpu)
{
    const int64_t prepare_ms = world.worker_count ? world.workers->prepare_ms : draw (2000, 20000);
    world_add_machine (&world, (machine_t){.cpu = cpu,
                                           .features = WORKER_FEATURE_MODELS,
                                           .prepare_ms = prepare_ms,
                                           .stop_ms = draw (0, 9000)});
}

static void disturb (void)
{
    for (size_t i = 0; i < world.worker_count; i++) {
        if (back_ms[i] && world.now_ms >= back_ms[i])
            mend (i);
        if (back_ms[i] || !happens_every (500))
            continue;
        const int64_t for_ms = draw (0, 1) ? draw (1000, 20000) : draw (20000, 300000);
        if (draw (0, 2) == 0) {
            drained[i] = world_drain (&world, &world.workers[i], true) == NEXUS_OK;
            back_ms[i] = drained[i] ? world.now_ms + for_ms : 0;
            continue;
        }
        lose (i, for_ms);
        if (draw (0, 1))
            world_crash (&world.workers[i]);
    }
    if (world.worker_count < 5 && happens_every (200))
        add_worker ((double)draw (1, 2));
    if (world.job_count < WORLD_JOBS_MAX && happens_every (150))
        world_submit (&world, world_spec (1, 0), (double)draw (5, 60));
    if (happens_every (200))
        world_fail_over (&world);
}

static job_spec_t make_spec (uint64_t min, uint64_t max)
{
    job_spec_t spec = world_spec (min, max);
    spec.launch = LAUNCH_TORCHRUN;
    spec.aggregation.shards = 0;
    return spec;
}

static void begin (size_t workers)
{
    random_seed (&dice, seed);
    memset (&known, 0, sizeof known);
    memset (back_ms, 0, sizeof back_ms);
    memset (drained, 0, sizeof drained);
    world_init (&world);
    world.check = check_command;
    while (world.worker_count < workers)
        add_worker (1);
}

/*  ---- the tests -------------------------------------------------------------------------------- */

static void run_seed (void)
{
    begin (3);
    job_spec_t spec = make_spec ((uint64_t)draw (1, 3), (uint64_t)draw (4, RANKS_MAX));
    spec.aggregation.shards = (uint64_t)draw (0, 1);
    spec.restart.attempts = 0;
    known.save_ms = draw (10000, 60000);
    world_job_t *job = world_submit (&world, spec, 1e9);
    for (; world.now_ms < FAULTS_MS; run (WORLD_STEP_MS))
        disturb ();
    for (size_t i = 0; i < world.worker_count; i++)
        mend (i);
    run (200000);
    const size_t size = count_fitting () < spec.gang.max ? count_fitting () : spec.gang.max;
    for (; now->task_count < size; run (WORLD_STEP_MS))
        EXPECT (world.now_ms < REST_MS, "it does not grow after the faults");
    job->work_s = 10;
    run (60000);
    EXPECT (now->job.phase == JOB_SUCCEEDED, "it does not end");
    world_clear (&world);
}

static uint64_t read_number (const char *name, uint64_t otherwise)
{
    const char *text = getenv (name);
    return text ? strtoull (text, NULL, 10) : otherwise;
}

static void a_range_survives_kills_drains_and_new_workers (void **state)
{
    (void)state;
    const uint64_t first = read_number ("SEED", 1);
    const uint64_t count = read_number ("SEEDS", getenv ("SEED") ? 1 : SEEDS);
    for (seed = first; seed < first + count; seed++)
        run_seed ();
    print_message ("%u times grown, %u shrunk, %u delayed\n", seen.grown, seen.shrunk, seen.delayed);
    assert_true (count < SEEDS || (seen.grown && seen.shrunk && seen.delayed && seen.waited));
}

static void it_grows_after_a_checkpoint_and_within_its_quota (void **state)
{
    (void)state;
    user_limits_t limits = user_limits_unset;
    limits.cpu = 3;
    begin (2);
    assert_int_equal (WORLD_APPLY (&world, set_user, USER_DEFAULT, limits), NEXUS_OK);
    world_submit (&world, make_spec (1, 8), 1e9);
    run (30000);
    save (0);
    add_worker (4);
    run (600000);
    assert_int_equal (now->job.restarts, 0);
    assert_non_null (strstr (now->job.resizing.delay, "3 ranks fit, but a restart costs"));
    save (0);
    run (60000);
    assert_string_equal (now->job.resizing.change, "from 2 to 3 ranks, because more fit now");
    world_clear (&world);
}

static void copies_that_nobody_needs_are_dropped (void **state)
{
    (void)state;
    begin (4);
    world_submit (&world, make_spec (1, 4), 1e9);
    for (size_t lost = 0; lost < 2; lost++) {
        run (60000);
        save (0);
        lose (lost, NEVER);
    }
    run (60000);
    assert_string_equal (now->job.resizing.change, "from 3 to 2 ranks, because worker w2 is lost");
    assert_int_equal (now->job.origin.copies.count, 4 + 3);
    memset (known.saved[0], 0, sizeof known.saved[0]);
    save (2);
    assert_int_equal (now->job.origin.copies.count, 3);
    world_clear (&world);
}

static void the_copies_tell_the_size_if_the_last_rank_has_none (void **state)
{
    (void)state;
    begin (3);
    world_submit (&world, make_spec (1, 3), 1e9);
    run (60000);
    size_t last = 0;
    while (!record_key_equal (&world.workers[last].key, &now->tasks[2].worker))
        last++;
    lose (last, NEVER);
    save (0);
    run (60000);
    const former_copy_t *first = now->job.origin.copies.items;
    assert_int_equal (now->job.origin.copies.count, 3);
    assert_true (first->rank == 2 && first->age == 1 && record_key_is_zero (&first->bundle));
    world_clear (&world);
}

static void a_drain_is_the_reason_while_the_ranks_stop (void **state)
{
    (void)state;
    begin (3);
    world_submit (&world, make_spec (1, 3), 1e9);
    run (60000);
    world.workers[0].stop_ms = world.workers[1].stop_ms = 0;
    world.workers[2].stop_ms = 20000;
    assert_int_equal (world_drain (&world, &world.workers[0], true), NEXUS_OK);
    assert_string_equal (now->job.reason, "WorkerGone");
    run (10000);
    assert_int_equal (now->job.phase, JOB_RECOVERING);
    assert_string_equal (world_explain (&world, world.jobs).reason, "WorkerGone");
    world_clear (&world);
}

static void a_job_with_too_many_copies_says_why_it_keeps_its_size (void **state)
{
    (void)state;
    former_copy_t copy = {.age = 1};
    job_t job = {.spec = make_spec (1, 4), .resizing.size = 4};
    job.origin.copies.items = &copy;
    job.origin.copies.count = FORMER_COPIES_MAX - 4;
    assert_string_equal (resize_explain_limit (&job), "");
    job.origin.copies.count++;
    job.phase = JOB_RECOVERING;
    assert_non_null (strstr (resizing_advise (NULL, &(cluster_job_t){.job = job}, NULL),
                             "It cannot change its size"));
}

static bool is_advised (const char *ranks)
{
    const char *advice = arena_printf (
        &world.ledger.arena, "nexus job stop fixed-1 && nexus job resume fixed-1 --ranks %s", ranks);
    return strstr (world_explain (&world, world.jobs).message, advice);
}

static void a_fixed_training_names_the_command_only_if_that_works (void **state)
{
    (void)state;
    begin (4);
    world.check = NULL;
    world_submit (&world, make_spec (4, 0), 1e9);
    world_run (&world, 30);
    lose (3, NEVER);
    world_run (&world, 5);
    assert_false (is_advised ("")); /* it has no checkpoint */
    save (0);
    lose (2, NEVER);
    world_run (&world, 5);
    assert_true (is_advised ("2"));
    world_hear (&world, &world.workers[1], WORKER_UNREACHABLE);
    assert_false (is_advised ("")); /* it would not stop */
    mend (1);
    assert_int_equal (world_drain (&world, &world.workers[1], true), NEXUS_OK);
    world_run (&world, 30);
    assert_true (is_advised ("1"));
    world_clear (&world);
}

static int check_commands (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (a_range_survives_kills_drains_and_new_workers)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (it_grows_after_a_checkpoint_and_within_its_quota),
        cmocka_unit_test (copies_that_nobody_needs_are_dropped),
        cmocka_unit_test (the_copies_tell_the_size_if_the_last_rank_has_none),
        cmocka_unit_test (a_drain_is_the_reason_while_the_ranks_stop),
        cmocka_unit_test (a_job_with_too_many_copies_says_why_it_keeps_its_size),
        cmocka_unit_test (a_fixed_training_names_the_command_only_if_that_works)};
    return cmocka_run_group_tests (tests, NULL, NULL) + check_commands () ||
           find_planted (PLANTED_RESIZE, check_commands);
}
