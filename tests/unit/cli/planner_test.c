/*  planner_test - which machines the autoscaler adds and removes, also when everything fails */
#include "cli/autoscale/planner.h"
#include "runtime/random.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define COMMANDS \
    "add: a, remove: r, idle: 20s, command_timeout: 10s, join_timeout: 20s, lost_timeout: 15s"

static const char pools_text[] =
    "pools:\n"
    "- {name: dear, site: b, machine: {cpu: 2, memory: 8GiB}, max: 4, price_hour: 3, " COMMANDS
    "}\n"
    "- {name: cheap, site: a, machine: {cpu: 2, memory: 8GiB}, max: 3, price_hour: 1, " COMMANDS
    "}\n"
    "- {name: gpu, site: c, max: 2, grow_elastic: false, " COMMANDS ", machine:\n"
    "   {cpu: 16, memory: 64GiB, gpus: 2, gpu_model: NVIDIA A100, gpu_memory: 40GiB, labels: "
    "{disk: ssd}}}\n";

enum { DEAR, CHEAP, GPU_POOL, SECOND = 1000 };

static arena_t arena;
static autoscale_file_t file;
static site_info_t gpu_site = {.name = "c", .price_hour = 20};
static planner_input_t input;
static planner_output_t plan;

static int setup (void **state)
{
    (void)state;
    arena_init (&arena, 0, NULL, 0);
    input = (planner_input_t){.file = &file, .sites.sites = {&gpu_site, 1}, .now_ms = SECOND};
    return pools_parse (pools_text, strlen (pools_text), "f", &arena, &file, NULL);
}

static int teardown (void **state)
{
    (void)state;
    planner_output_free (&plan);
    arena_reset (&arena);
    return 0;
}

/*  ---- single plans ----------------------------------------------------------------------- */

static demand_t gangs (uint64_t jobs, uint64_t ranks, double cpu)
{
    return (demand_t){.resources.cpu = cpu,
                      .gang = ranks,
                      .jobs = jobs,
                      .ranks = jobs * ranks,
                      .oldest_job = "j"};
}

/*  Returns the pools of the machines that a plan for this demand adds. */
static const char *added_for (demand_t demand)
{
    const char *text = "";
    input.scaling.demand.items = arena_copy (&arena, &demand, sizeof (demand));
    input.scaling.demand.count = 1;
    planner_output_free (&plan);
    planner_plan (&input, &arena, &plan);
    for (size_t i = 0; i < plan.actions.count; i++)
        if (plan.actions.items[i].kind == ACTION_ADD)
            text = arena_printf (&arena, "%s%s%s", text, *text ? " " : "",
                                 plan.actions.items[i].pool->name);
    return text;
}

static void test_the_lowest_price_for_each_rank_wins (void **state)
{
    (void)state;
    assert_string_equal (added_for (gangs (3, 1, 1)), "cheap cheap");
    assert_string_equal (added_for (gangs (4, 1, 2)), "cheap cheap cheap dear");
    assert_string_equal (added_for (gangs (11, 1, 2)), "cheap cheap cheap gpu");
    gpu_site.price_hour = 0.5;
    assert_string_equal (added_for (gangs (1, 1, 1)), "gpu");
    gpu_site.price_hour = 20;
}

static void test_machines_on_their_way_count (void **state)
{
    (void)state;
    assert_string_equal (added_for (gangs (3, 1, 1)), "cheap cheap");
    input.fleet = plan.fleet;
    assert_string_equal (added_for (gangs (4, 1, 1)), "");
    assert_string_equal (added_for (gangs (5, 1, 1)), "cheap");
}

static void test_a_machine_that_came_and_went_is_replaced (void **state)
{
    (void)state;
    file.pools.items[DEAR].max = file.pools.items[GPU_POOL].max = 0;
    assert_string_equal (added_for (gangs (1, 1, 2)), "cheap");
    input.fleet = plan.fleet;
    input.fleet.machines.items[0].phase = MACHINE_JOINING;
    event_t event = {.name = "other"};
    input.events.events.items = &event;
    input.events.events.count = 1;
    assert_string_equal (added_for (gangs (1, 1, 2)), "");
    assert_int_equal (plan.fleet.machines.items[0].phase, MACHINE_JOINING);
    event.name = input.fleet.machines.items[0].name;
    assert_string_equal (added_for (gangs (1, 1, 2)), ""); /* the pool pauses */
    assert_int_equal (plan.fleet.machines.items[0].phase, MACHINE_REMOVING);
    input.fleet = plan.fleet;
    input.now_ms += 10 * (int64_t)SECOND;
    assert_string_equal (added_for (gangs (1, 1, 2)), "cheap");
}

static void test_a_gang_gets_all_machines_or_none (void **state)
{
    (void)state;
    file.pools.items[GPU_POOL].max = 0;
    assert_string_equal (added_for (gangs (1, 4, 2)), "dear dear dear dear"); /* one site */
    assert_string_equal (added_for (gangs (1, 5, 2)), "cheap cheap cheap dear dear");
    demand_t together = gangs (1, 5, 2);
    together.one_site = true;
    assert_string_equal (added_for (together), "");
    assert_string_equal (added_for (gangs (1, 8, 2)), "");
    assert_non_null (strstr (plan.unserved.items[0], "exceed their max"));
    assert_string_equal (added_for (gangs (1, 1, 17)), "");
    assert_non_null (strstr (plan.unserved.items[0], "no pool has"));

    worker_status_t other = {.worker = {.name = "w", .site = "a"}, .suspended = "", .free.cpu = 6};
    input.workers.workers.items = &other;
    input.workers.workers.count = 1;
    assert_string_equal (added_for (gangs (1, 4, 2)), "cheap");
    demand_t training = gangs (1, 3, 2);
    assert_string_equal (added_for (training), "");
    training.aggregators = true; /* the other worker hosts none */
    assert_string_equal (added_for (training), "cheap");
    other.worker.state = WORKER_LOST;
    assert_string_equal (added_for (gangs (1, 4, 2)), "dear dear dear dear");
}

static void test_requirements_choose_the_pool (void **state)
{
    (void)state;
    const char *word = "b";
    record_pair_t label = {"disk", "ssd"};
    demand_t demand = gangs (1, 1, 1);
    demand.sites = (record_strings_t){&word, 1};
    assert_string_equal (added_for (demand), "dear");
    demand = gangs (1, 1, 1);
    demand.labels = (record_map_t){&label, 1};
    assert_string_equal (added_for (demand), "gpu");
    demand = gangs (3, 1, 1);
    demand.resources.gpus = 1;
    demand.gpu_models = (record_strings_t){&word, 1};
    word = "A10";
    assert_string_equal (added_for (demand), "");
    word = "a100";
    assert_string_equal (added_for (demand), "gpu gpu");
    demand.optional = true;
    assert_string_equal (added_for (demand), "");
    demand.optional = false;
    demand.gpu_memory = UINT64_C (80) << 30;
    assert_string_equal (added_for (demand), "");
}

static void test_the_next_pool_follows_a_failure (void **state)
{
    (void)state;
    assert_string_equal (added_for (gangs (1, 1, 1)), "cheap");
    pool_command_t command = {.kind = ACTION_ADD, .ended = true, .failure = "has timed out"};
    snprintf (command.machine, sizeof (command.machine), "%s", plan.actions.items[0].machine);
    input.fleet = plan.fleet;
    input.commands = &command;
    input.command_count = 1;
    assert_string_equal (added_for (gangs (1, 1, 1)), "dear");
    input.now_ms += 10 * SECOND;
    input.fleet = plan.fleet;
    assert_string_equal (added_for (gangs (3, 1, 1)), "cheap");
}

/*  Makes the input a fleet of one machine of the pool cheap, and returns its worker. */
static worker_status_t *have_machine (machine_phase_t phase)
{
    const machine_t machine = {"cheap-1", "cheap", (int)phase,
                               .due_ms = phase == MACHINE_JOINING ? 100 * SECOND : 0};
    const worker_status_t status = {.worker = {.name = "cheap-1", .site = "a", .lane = "tcp://a:1"},
                                    .suspended = ""};
    input.fleet.machines.items = arena_copy (&arena, &machine, sizeof (machine));
    input.workers.workers.items = arena_copy (&arena, &status, sizeof (status));
    input.fleet.machines.count = input.workers.workers.count = 1;
    return input.workers.workers.items;
}

/*  Plans at this time, stores the fleet, and returns the last line for the log. */
static const char *said_at (int64_t second)
{
    input.now_ms = second * SECOND;
    planner_output_free (&plan);
    planner_plan (&input, &arena, &plan);
    input.fleet = plan.fleet;
    if (plan.unserved.count)
        return plan.unserved.items[plan.unserved.count - 1];
    return plan.changes.count ? plan.changes.items[plan.changes.count - 1] : "";
}

static void test_a_size_is_judged_when_the_worker_has_reported_it (void **state)
{
    (void)state;
    worker_status_t *status = have_machine (MACHINE_JOINING);
    assert_string_equal (said_at (1), "");
    status->worker.resources = pool_resources (&file.pools.items[CHEAP]);
    assert_string_equal (said_at (2), "cheap-1 running: it has joined");
    have_machine (MACHINE_JOINING)->worker.resources.cpu = 1;
    assert_non_null (strstr (said_at (3), "warning: it offers 1 core"));
}

static void test_a_machine_counts_between_its_admission_and_its_report (void **state)
{
    (void)state;
    have_machine (MACHINE_JOINING)->worker.state = WORKER_LOST;
    assert_string_equal (added_for (gangs (1, 1, 2)), "");
    assert_string_equal (added_for (gangs (2, 1, 2)), "cheap");
}

static void test_every_difference_from_the_file_is_named (void **state)
{
    (void)state;
    const machine_pool_t *pool = &file.pools.items[GPU_POOL];
    gpu_t gpus[] = {{.name = "NVIDIA A100-PCIE", .memory = UINT64_C (40) << 30},
                    {.name = "NVIDIA A100", .memory = UINT64_C (80) << 30}};
    record_pair_t labels[] = {{"more", "x"}, {"disk", "ssd"}};
    worker_t worker = {
        .resources = pool_resources (pool), .gpus = {gpus, 2}, .labels = {labels, 2}};
    assert_string_equal (pool_compare (pool, &worker, &arena), "");
    labels[1].value = "tape";
    assert_string_equal (pool_compare (pool, &worker, &arena), "it lacks the label disk=ssd");
    gpus[1] = (gpu_t){.name = "Tesla T4", .memory = UINT64_C (15) << 30};
    worker.resources.cpu = 8;
    assert_string_equal (
        pool_compare (pool, &worker, &arena),
        "it offers 8 cores, 64.0 GiB of memory, 2 GPUs, but the file says 16 cores, 64.0 GiB of "
        "memory, 2 GPUs; it has the GPU \"Tesla T4\" with 15.0 GiB, but the file says GPU model "
        "NVIDIA A100, 40.0 GiB of GPU memory; it lacks the label disk=ssd");
}

/*  Lets an idle machine of the pool cheap join, with one of the two cores that the file promises. */
static worker_status_t *have_small_machine (void)
{
    static idle_worker_t idle = {.name = "cheap-1"};
    worker_status_t *status = have_machine (MACHINE_JOINING);
    status->worker.resources = (resources_t){.cpu = 1, .memory = UINT64_C (8) << 30};
    input.scaling.idle.items = &idle;
    input.scaling.idle.count = 1;
    return status;
}

static const char *last_change (void)
{
    return plan.changes.items[plan.changes.count - 1];
}

static void test_a_useless_machine_is_given_up_for_the_next_pool (void **state)
{
    (void)state;
    (void)have_small_machine ();
    assert_string_equal (added_for (gangs (1, 1, 2)), "dear");
    assert_non_null (strstr (last_change (), "cheap-1 draining: job j cannot use it: it offers 1"));

    input.fleet = plan.fleet;
    input.fleet.machines.count = input.workers.workers.count = 0;
    assert_string_equal (added_for (gangs (1, 1, 1)), "cheap"); /* other jobs still get the pool */
    file.pools.items[DEAR].max = file.pools.items[GPU_POOL].max = 0;
    assert_string_equal (added_for (gangs (1, 1, 2)), "");
    assert_non_null (strstr (plan.unserved.items[0], "they could not use its last machine"));
    input.now_ms += 10 * SECOND;
    assert_string_equal (added_for (gangs (1, 1, 2)), "cheap");

    (void)have_small_machine ();
    assert_string_equal (added_for (gangs (1, 1, 2)), "");
    assert_non_null (strstr (plan.changes.items[2], "the pool cheap pauses for 20 s"));
    input.fleet = plan.fleet;
    input.scaling.demand.count = 0;
    (void)said_at (31);
    assert_int_equal (plan.fleet.mismatches.count, 0);
}

static void test_a_machine_must_accept_the_user_and_the_image (void **state)
{
    (void)state;
    demand_t demand = gangs (1, 1, 1);
    have_small_machine ()->worker.protection.users = (record_strings_t){(const char *[]){"bob"}, 1};
    demand.user = "ann";
    assert_string_equal (added_for (demand), "dear");
    assert_non_null (strstr (last_change (), "it accepts no jobs of this user"));
    demand.user = "bob";
    assert_string_equal (added_for (demand), "");
    demand.images = true;
    assert_string_equal (added_for (demand), "dear");
}

static void test_a_machine_that_differs_stays_if_it_is_of_use (void **state)
{
    (void)state;
    (void)have_small_machine ();
    assert_string_equal (added_for (gangs (2, 1, 1)), "cheap"); /* it counts as it is */
    assert_int_equal (plan.fleet.machines.items[0].phase, MACHINE_RUNNING);
    file.pools.items[CHEAP].min = 1;
    assert_string_equal (added_for (gangs (1, 1, 2)), "dear");
    assert_non_null (strstr (plan.unserved.items[0], "cheap-1 stays for the min of its pool, but"));
}

static void test_a_machine_without_a_lane_hosts_no_aggregators (void **state)
{
    (void)state;
    demand_t demand = gangs (1, 0, 1);
    demand.aggregators = true;
    worker_status_t *status = have_small_machine ();
    assert_string_equal (added_for (demand), "");
    status->worker.lane = "";
    assert_string_equal (added_for (demand), "dear");
    assert_non_null (strstr (last_change (), "it hosts no aggregators"));
}

static void test_parked_aggregators_keep_a_machine_only_if_they_cannot_move (void **state)
{
    (void)state;
    worker_status_t *status = have_machine (MACHINE_RUNNING);
    parked_t parked = {PARKED_MOVABLE, "j"};
    input.parked = &parked;
    status->shards = 1;
    assert_string_equal (said_at (1), "");
    parked.state = PARKED_NO; /* the job runs again, so the idle time begins anew */
    assert_string_equal (said_at (30), "");
    parked.state = PARKED_STUCK;
    assert_string_equal (said_at (31), "");
    assert_string_equal (said_at (50), "");
    assert_non_null (strstr (said_at (51), "cheap-1 stays: no other worker"));
    parked.state = PARKED_MOVABLE;
    assert_string_equal (said_at (52),
                         "cheap-1 draining: it only has aggregators of preempted jobs");
    status->worker.drain = true;
    const fleet_t draining = input.fleet;
    assert_string_equal (said_at (651), "");
    assert_non_null (strstr (said_at (652), "resuming: no other worker has taken"));

    input.fleet = draining;
    parked.state = PARKED_STUCK;
    assert_non_null (strstr (said_at (53), "resuming: no other worker has taken"));

    input.fleet = draining;
    parked.state = PARKED_NO;
    status->shards = 0;
    input.scaling.idle.items = &(idle_worker_t){.name = "cheap-1"};
    input.scaling.idle.count = 1;
    assert_string_equal (said_at (53), "cheap-1 removing: it is drained");
}

static void test_commands_are_limited (void **state)
{
    (void)state;
    file.pools.items[CHEAP].max = 400;
    (void)added_for (gangs (50000, 1, 2));
    assert_int_equal (plan.actions.count, PLANNER_COMMANDS_MAX + 4 + 2);
}

static void test_the_largest_fleet_fits_into_an_entry (void **state)
{
    (void)state;
    const char *text = arena_printf (&arena, "%0200d", 0);
    static machine_t machines[FLEET_MACHINES_MAX];
    pool_backoff_t backoffs[POOLS_MAX];
    for (size_t i = 0; i < FLEET_MACHINES_MAX; i++)
        machines[i] =
            (machine_t){text + 171, text + 180, MACHINE_REMOVED, (int64_t)1e15, (int64_t)1e15, 100};
    pool_mismatch_t mismatches[FLEET_MISMATCHES_MAX];
    for (size_t i = 0; i < POOLS_MAX; i++)
        backoffs[i] = (pool_backoff_t){text + 180, 100, (int64_t)1e15};
    for (size_t i = 0; i < FLEET_MISMATCHES_MAX; i++)
        mismatches[i] = (pool_mismatch_t){backoffs[0], UINT64_MAX};
    fleet_t fleet = {text,
                     true,
                     UINT32_MAX,
                     {machines, FLEET_MACHINES_MAX},
                     {backoffs, POOLS_MAX},
                     {mismatches, FLEET_MISMATCHES_MAX}};
    buffer_t bytes = {0};
    record_encode (&fleet_record, &fleet, &bytes);
    assert_in_range (bytes.size, 1, 65536);
    buffer_free (&bytes);
}

static void test_wrong_files_are_refused (void **state)
{
    (void)state;
    static const char *const cases[][2] = {
        {"name: A, max: 1", "f:2: pools[0].name: expected lower-case"},
        {"name: b, max: 1", "f:3: pools[1].name: another pool"},
        {"name: a, max: 1, min: 2", "pools[0].min: 2 is more than max"},
        {"name: a, max: 500", "adds up to 501"},
        {"name: a", "max"},
        {"name: a, max: 1, price_hour: -0.5", "expected 0 or more"},
    };
    const char *rest = "site: s, machine: {cpu: 1, memory: 1GiB}, add: a, remove: r";
    for (size_t i = 0; i < sizeof (cases) / sizeof (cases[0]); i++) {
        nexus_error_t error;
        const char *text = arena_printf (&arena, "pools:\n- {%s, %s}\n- {name: b, max: 1, %s}\n",
                                         cases[i][0], rest, rest);
        assert_int_equal (pools_parse (text, strlen (text), "f", &arena, &file, &error), -1);
        if (!strstr (error.text, cases[i][1]))
            fail_msg ("%s: %s", cases[i][0], error.text);
    }
}

/*  ---- a provider, a cluster and an autoscaler that all fail --------------------------------- */

enum { SEEDS = 150, FAULTY_S = 300, TOTAL_S = 1500, BOXES_MAX = 1000 };

/*  What really became of a name. Times are seconds; 0: never. */
typedef struct {
    char name[32];
    const machine_pool_t *pool;
    int appears, joins, token_ends, command_ends, dies, idle_since, busy_until;
    bool exists, joined, dead, drain, removes, fails, remove_succeeded;
} box_t;

typedef struct {
    random_t random;
    int now;
    box_t boxes[BOXES_MAX];
    size_t box_count;
    int waiting, started; /* jobs; each needs a whole machine */
    buffer_t stored;
    ARRAY (pool_command_t) commands;
    unsigned phases_seen;
} world_t;

static bool chance (world_t *self, unsigned percent)
{
    return self->now < FAULTY_S && random_below (&self->random, 100) < percent;
}

static int later (world_t *self, unsigned most)
{
    return self->now + 1 + (int)random_below (&self->random, most);
}

static box_t *find_box (world_t *self, const char *name)
{
    for (size_t i = 0; i < self->box_count; i++)
        if (strcmp (self->boxes[i].name, name) == 0)
            return &self->boxes[i];
    return NULL;
}

static void end_command (world_t *self, box_t *box)
{
    if (box->removes && (!box->fails || chance (self, 50)))
        box->exists = false;
    box->remove_succeeded |= box->removes && !box->fails;
    box->command_ends = 0;
    for (size_t i = 0; i < self->commands.count; i++) {
        pool_command_t *command = &self->commands.items[i];
        if (strcmp (command->machine, box->name) == 0) {
            command->ended = true;
            command->failure[0] = box->fails ? 'x' : 0;
        }
    }
}

static void advance_box (world_t *self, box_t *box)
{
    int now = self->now;
    box->exists |= now == box->appears;
    if (now == box->command_ends)
        end_command (self, box);
    if (now == box->joins && box->exists && now < box->token_ends) {
        box->joined = true;
        box->idle_since = now;
    }
    box->dead = box->joined && (!box->exists || (box->dies && now >= box->dies));
    if (box->busy_until == now && !box->dead) {
        box->busy_until = 0;
        box->idle_since = now;
    }
}

static void schedule (world_t *self)
{
    for (size_t i = 0; self->waiting && i < self->box_count; i++) {
        box_t *box = &self->boxes[i];
        if (box->joined && !box->dead && !box->drain && !box->busy_until) {
            box->busy_until = later (self, 30);
            self->waiting--;
            self->started++;
        }
    }
}

static void observe (world_t *self, arena_t *scratch)
{
    worker_status_t *workers = arena_alloc (scratch, (self->box_count + 1) * sizeof (*workers));
    idle_worker_t *idle = arena_alloc (scratch, (self->box_count + 1) * sizeof (*idle));
    demand_t demand = gangs ((uint64_t)self->waiting, 1, 2);
    input = (planner_input_t){
        .file = &file,
        .workers.workers.items = workers,
        .scaling.idle.items = idle,
        .scaling.demand = {arena_copy (scratch, &demand, sizeof (demand)), self->waiting > 0},
        .commands = self->commands.items,
        .command_count = self->commands.count,
        .now_ms = (int64_t)self->now * SECOND};
    for (const box_t *box = self->boxes; box < self->boxes + self->box_count; box++) {
        if (!box->joined)
            continue;
        const bool is_admitted = self->now == box->joins; /* it has not reported yet */
        workers[input.workers.workers.count++] = (worker_status_t){
            .worker = {.name = box->name,
                       .site = box->pool->site,
                       .resources = is_admitted ? (resources_t){0} : pool_resources (box->pool),
                       .drain = box->drain,
                       .state = box->dead || is_admitted ? WORKER_LOST
                                : box->drain             ? WORKER_DRAINING
                                                         : WORKER_ACTIVE},
            .tasks = box->busy_until != 0,
            .suspended = ""};
        if (!box->busy_until)
            idle[input.scaling.idle.count++] = (idle_worker_t){
                .name = box->name, .idle_ms = (uint64_t)(self->now - box->idle_since) * SECOND};
    }
    if (self->stored.size)
        assert_int_equal (record_decode (&fleet_record, self->stored.data, self->stored.size,
                                         scratch, &input.fleet, NULL),
                          0);
}

static void start_command (world_t *self, box_t *box, action_kind_t kind)
{
    assert_int_equal (box->command_ends, 0); /* never two for one machine */
    pool_command_t *command = array_add (&self->commands);
    memcpy (command->machine, box->name, sizeof (box->name));
    command->kind = kind;
    box->removes = kind == ACTION_REMOVE;
    box->fails = chance (self, 25);
    box->command_ends = later (self, 10);
}

static void create_box (world_t *self, const action_t *action)
{
    assert_null (find_box (self, action->machine)); /* never twice for one name */
    assert_in_range (self->box_count, 0, BOXES_MAX - 1);
    box_t *box = &self->boxes[self->box_count++];
    *box = (box_t){.pool = action->pool, .token_ends = self->now + 30};
    snprintf (box->name, sizeof (box->name), "%s", action->machine);
    start_command (self, box, ACTION_ADD);
    /*  After a failure, the provider may still create it, also after the remove command. */
    box->appears = !box->fails ? box->command_ends : chance (self, 50) ? later (self, 25) : 0;
    box->joins =
        !box->appears || chance (self, 15) ? 0 : box->appears + (chance (self, 20) ? 22 : 2);
    box->dies = chance (self, 15) ? later (self, 60) : 0;
}

static void perform (world_t *self, const action_t *action)
{
    box_t *box = find_box (self, action->machine);
    if (action->kind == ACTION_ADD)
        create_box (self, action);
    else if (action->kind == ACTION_REMOVE) {
        if (!box) { /* the autoscaler died before its add command */
            box = &self->boxes[self->box_count++];
            *box = (box_t){.pool = action->pool};
            snprintf (box->name, sizeof (box->name), "%s", action->machine);
        }
        assert_true (!box->joined || box->dead || (box->drain && !box->busy_until));
        start_command (self, box, ACTION_REMOVE);
    } else if (chance (self, 20))
        return;
    else if (action->kind == ACTION_REVOKE) {
        assert_false (box->exists);
        self->waiting += box->busy_until != 0;
        self->started -= box->busy_until != 0;
        box->joined = false;
    } else
        box->drain = action->kind == ACTION_DRAIN;
}

/*  The process dies: its commands continue, but nothing learns their results. */
static bool crashes (world_t *self)
{
    bool dies = chance (self, 4);
    self->commands.count = dies ? 0 : self->commands.count;
    return dies;
}

static void run_round (world_t *self)
{
    if (crashes (self) || chance (self, 5)) /* or the write is lost */
        return;
    buffer_clear (&self->stored);
    record_encode (&fleet_record, &plan.fleet, &self->stored);
    if (chance (self, 3)) /* the answer to the write is lost */
        return;
    for (size_t i = self->commands.count; i-- > 0;)
        if (self->commands.items[i].ended)
            array_remove (&self->commands, i);
    for (size_t i = 0; i < plan.actions.count && !crashes (self); i++)
        perform (self, &plan.actions.items[i]);
}

static void check_world (world_t *self)
{
    size_t alive[POOLS_MAX] = {0};
    for (const box_t *box = self->boxes; box < self->boxes + self->box_count; box++) {
        bool known = !box->exists && !box->joined;
        for (size_t i = 0; !known && i < input.fleet.machines.count; i++)
            known = strcmp (input.fleet.machines.items[i].name, box->name) == 0;
        assert_true (known);
        alive[box->pool - file.pools.items] += box->exists && !box->remove_succeeded;
    }
    for (size_t i = 0; i < file.pools.count; i++)
        assert_in_range (alive[i], 0, file.pools.items[i].max);
    for (size_t i = 0; i < input.fleet.machines.count; i++)
        self->phases_seen |= 1U << input.fleet.machines.items[i].phase;
}

static unsigned run_world (uint64_t seed)
{
    world_t *self = memory_new (sizeof (*self));
    arena_t scratch;
    int submitted = 0, left = 0;
    arena_init (&scratch, 0, NULL, 0);
    random_seed (&self->random, seed);
    for (self->now = 1; self->now < TOTAL_S; self->now++) {
        for (size_t i = 0; i < self->box_count; i++)
            advance_box (self, &self->boxes[i]);
        observe (self, &scratch);
        check_world (self);
        planner_plan (&input, &scratch, &plan);
        int jobs = chance (self, 5) ? 1 + (int)random_below (&self->random, 4) : 0;
        submitted += jobs;
        self->waiting += jobs;
        schedule (self); /* between the plan and its drains */
        run_round (self);
        planner_output_free (&plan);
        arena_reset (&scratch);
    }
    for (size_t i = 0; i < self->box_count; i++)
        left += self->boxes[i].exists;
    assert_int_equal (self->started, submitted);
    assert_int_equal (left, 1); /* the min */
    assert_int_equal (input.fleet.machines.count, 1);
    assert_int_equal (input.workers.workers.count, 1);
    unsigned phases = self->phases_seen;
    buffer_free (&self->stored);
    array_free (&self->commands);
    free (self);
    return phases;
}

static void test_no_fault_leaks_or_doubles_a_machine (void **state)
{
    (void)state;
    unsigned phases = 0;
    file.pools.count = 2;
    file.pools.items[CHEAP].min = 1;
    for (uint64_t seed = 1; seed <= SEEDS; seed++)
        phases |= run_world (seed);
    assert_int_equal (phases, (1U << machine_phase_choices.count) - 1);
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (test_the_lowest_price_for_each_rank_wins),
        TEST (test_machines_on_their_way_count),
        TEST (test_a_machine_that_came_and_went_is_replaced),
        TEST (test_a_gang_gets_all_machines_or_none),
        TEST (test_requirements_choose_the_pool),
        TEST (test_the_next_pool_follows_a_failure),
        TEST (test_commands_are_limited),
        TEST (test_the_largest_fleet_fits_into_an_entry),
        TEST (test_wrong_files_are_refused),
        TEST (test_a_size_is_judged_when_the_worker_has_reported_it),
        TEST (test_a_machine_counts_between_its_admission_and_its_report),
        TEST (test_every_difference_from_the_file_is_named),
        TEST (test_a_useless_machine_is_given_up_for_the_next_pool),
        TEST (test_a_machine_must_accept_the_user_and_the_image),
        TEST (test_a_machine_that_differs_stays_if_it_is_of_use),
        TEST (test_a_machine_without_a_lane_hosts_no_aggregators),
        TEST (test_parked_aggregators_keep_a_machine_only_if_they_cannot_move),
        TEST (test_no_fault_leaks_or_doubles_a_machine),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
