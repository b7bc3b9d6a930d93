/*  ranks_bench - an elastic job with many ranks, in virtual time

        tests/bench/run ranks [RANKS [CYCLES [SEED [details]]]]

    Three masters, a worker for each rank, the aggregators, collectors and coordinators are the real actors.
    The job trains one epoch of about CYCLES cycles. In each cycle, 1 % of the machines vanish; each returns a
    cycle later. Links have delays, but no limit of their rate.

    It prints the share of useful work: merged batches, each counted once, by those that the machines could
    have trained while they were up. Then it prints the load of the busiest master, worker and rank. */
#include "actors/aggregator/aggregator.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/cluster_version.h"
#include "cli/simulate/workload.h"
#include "tests/bench/ranks/load.h"
#include "tests/bench/ranks/program.h"

enum {
    MASTERS = 3,
    SITES = 10,
    DELAY_MS = 60, /* between sites: from a third of this to all of it, one way */
    STEP_MS = 200, /* of the fastest machine; the slowest needs three times as long */
    CYCLE_MS = EVERY * STEP_MS,
    START_MS = 3000, /* of a process */
    SLICE_MS = 50,
    WAIT_MS = 600000, /* for the start, and for the end beyond its time */
};

typedef struct {
    unsigned node, site;
    char name[16], site_name[16];
    record_key_t key;
    int64_t step_ns;
    int64_t back_ns; /* 0: it is up */
    agent_args_t agent;
    child_t children[5];
    node_args_t root;
    /*  Its process: */
    program_t *program; /* or NULL */
    record_key_t program_key;
    unsigned program_node;
    int64_t start_ns; /* 0: it has started */
} machine_t;

static struct {
    simulation_t simulation;
    services_t services[MASTERS];
    training_t training;
    machine_t *machines;
    unsigned count, nodes;
    size_t requests; /* without a reply */
    char job_id[64];
} world;

void ranks_fail (const char *what, const char *why)
{
    fprintf (stderr, "ranks_bench: at %.1f s, %s: %s\n",
             (double)simulator_now (world.training.sim) / 1e9, what, why);
    exit (1);
}

/*  ---- workers -------------------------------------------------------------------------------- */

/*  Stands in for "process" and "task_files". */
static void process_receive (void *state, context_t *ctx, const message_t *message)
{
    machine_t *machine = *(machine_t **)state;
    const process_start_t *start = message_body (message, process_start);
    if (message_body (message, bundle_unpack))
        context_reply (ctx, message, &bundle_unpacked_record, &(bundle_unpacked_t){0});
    else if (message_body (message, bundle_pack))
        context_reply (ctx, message, &bundle_packed_record, &(bundle_packed_t){0});
    else if (message_body (message, process_signal))
        ranks_fail ("a healthy rank is stopped", machine->name);
    if (!start)
        return;
    snprintf (world.job_id, sizeof (world.job_id), "%s", start->order.job_id);
    machine->program = memory_new (sizeof (program_t));
    machine->program->training = &world.training;
    machine->program->step_ns = machine->step_ns;
    machine->program->args = (contributor_args_t){world.job_id, start->order.rank, world.count,
                                                  start->order.attempt, machine->key};
    machine->program_key = simulation_new_key (&world.simulation);
    machine->start_ns = simulator_now (world.training.sim) + MS_TO_NS (START_MS);
    context_reply (ctx, message, &process_started_record,
                   &(process_started_t){.id = 1, .pid = 1, .key = machine->program_key});
}

static int process_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx, (void)error;
    *(machine_t **)state = (machine_t *)args;
    return 0;
}

static int boot_worker (simulator_t *sim, unsigned node, void *context, nexus_error_t *error)
{
    static const behaviour_t process = {.name = "process",
                                        .state_size = sizeof (machine_t *),
                                        .start = process_start,
                                        .receive = process_receive};
    static const aggregator_args_t aggregator = {.threads_max = 1};
    static const char *lane[] = {"tcp://192.0.2.1:7500"};
    machine_t *self = context;
    self->agent = (agent_args_t){.masters = world.simulation.records,
                                 .master_count = MASTERS,
                                 .heartbeat_ms = 500,
                                 .addresses = {.endpoints = {lane, 1}, .address = self->name},
                                 .resources = {.cpu = 1}};
    self->children[0] = (child_t){&process, "process", .args = self};
    self->children[1] = (child_t){&process, "task_files", .args = self};
    self->children[2] = (child_t){&executor_behaviour, "executor"};
    self->children[3] = (child_t){&aggregator_behaviour, "aggregator", .args = &aggregator};
    self->children[4] = (child_t){&agent_behaviour, "agent", .args = &self->agent};
    self->root = (node_args_t){.children = self->children, .count = 5};
    return simulator_spawn (sim, node, &(child_t){&node_behaviour, "node", .args = &self->root},
                            error);
}

static void lose_machine (void)
{
    machine_t *machine;
    do
        machine = &world.machines[random_below (&world.simulation.random, world.count)];
    while (machine->back_ns);
    simulator_crash (world.training.sim, machine->node);
    if (machine->program && !machine->start_ns)
        simulator_crash (world.training.sim, machine->program_node);
    machine->program = NULL;
    machine->start_ns = 0;
    machine->back_ns = simulator_now (world.training.sim) + MS_TO_NS (CYCLE_MS);
}

/*  Runs a slice of time. Returns the batches that the machines could have trained in it. */
static double advance (void)
{
    simulator_t *sim = world.training.sim;
    double capacity = 0;
    for (machine_t *machine = world.machines; machine < world.machines + world.count; machine++) {
        if (machine->back_ns && machine->back_ns <= simulator_now (sim)) {
            machine->back_ns = 0;
            simulator_restart (sim, machine->node);
        }
        if (machine->start_ns && machine->start_ns <= simulator_now (sim)) {
            machine->start_ns = 0;
            machine->program_node = simulator_add_node (
                sim, &(simulator_node_t){"rank", machine->program_key, ROLE_TASK,
                                         .site = machine->site});
            world.nodes = machine->program_node + 1;
            program_spawn (machine->program, machine->program_node);
        }
        if (!machine->back_ns && !(machine->program && machine->program->stage == STAGE_FINISHED))
            capacity += (double)MS_TO_NS (SLICE_MS) / (double)machine->step_ns;
    }
    if (simulator_run (sim, MS_TO_NS (SLICE_MS), 0, NULL, NULL) == SIMULATOR_FAILED)
        ranks_fail ("the simulation has failed", simulator_error (sim));
    return capacity;
}

static void run_for (int64_t ms)
{
    for (; ms > 0 || world.requests; ms -= SLICE_MS)
        advance ();
}

static unsigned count_training (void)
{
    unsigned count = 0;
    for (unsigned i = 0; i < world.count; i++)
        count += world.machines[i].program && world.machines[i].program->stage == STAGE_TRAINS;
    return count;
}

/*  ---- masters -------------------------------------------------------------------------------- */

static void client_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state, (void)ctx;
    const failure_t *failure = message_body (message, failure);
    if (failure)
        ranks_fail ("a command is rejected", failure->text);
    world.requests--;
}

static child_t make_services (simulation_t *simulation, simulated_master_t *master)
{
    static const behaviour_t client = {.name = "client", .receive = client_receive};
    services_t *self = &world.services[master->number];
    self->roots = roots_new (&(cluster_root_t){{{1}}, {1}});
    self->registry =
        (registry_args_t){.tables = master->tables,
                          .keyring = keyring_new (),
                          .domain = "control",
                          .roots = self->roots,
                          .self = {.key = simulation->keys[master->number], .name = master->name},
                          .masters = simulation->records,
                          .master_count = MASTERS,
                          .lost = {3000, 60000},
                          .unreachable_ms = 900000};
    self->scheduler = (scheduler_args_t){.tables = master->tables, .roots = self->roots};
    self->children[0] = (child_t){&registry_behaviour, "registry", .args = &self->registry};
    self->children[1] = (child_t){&scheduler_behaviour, "scheduler", .args = &self->scheduler};
    self->children[2] = (child_t){&client, "client"};
    self->supervisor =
        (supervisor_spec_t){.period_ms = 10000, .children = self->children, .count = 3};
    return (child_t){&supervisor_behaviour, "services", .args = &self->supervisor};
}

static void propose (const record_t *kind, const void *command)
{
    command_propose (simulator_context (world.training.sim, 0, "client", 0), kind, command);
    world.requests++;
}

static void add_workers (void)
{
    const record_key_t token = {{7}};
    propose (&set_cluster_version_record, &(set_cluster_version_t){CLUSTER_VERSION});
    propose (&add_join_token_record,
             &(add_join_token_t){{.key = token, .uses = world.count, .not_after_ms = INT64_MAX}});
    for (unsigned i = 0; i < world.count; i++) {
        machine_t *machine = &world.machines[i];
        add_worker_t command = {.token = token};
        if (i % 200 == 0)
            run_for (0);
        snprintf (machine->name, sizeof (machine->name), "w%u", i + 1);
        snprintf (machine->site_name, sizeof (machine->site_name), "site%u", i % SITES + 1);
        machine->site = i % SITES + 1;
        record_init (&worker_record, &command.worker);
        command.worker.key = machine->key = simulation_new_key (&world.simulation);
        command.worker.name = machine->name;
        command.worker.site = machine->site_name;
        command.worker.state = WORKER_LOST;
        command.worker.reason = "joined, no heartbeat yet";
        propose (&add_worker_record, &command);
    }
    run_for (500);
    for (machine_t *machine = world.machines; machine < world.machines + world.count; machine++)
        machine->node = simulator_add_node (
            world.training.sim, &(simulator_node_t){machine->name, machine->key, ROLE_WORKER,
                                                    boot_worker, machine, machine->site});
}

static void submit_job (void)
{
    const char *command_line[] = {"train"};
    submit_job_t command = {.owner = "client"};
    record_init (&job_spec_record, &command.spec);
    command.spec.name = "train";
    command.spec.command = (record_strings_t){command_line, 1};
    command.spec.gang = (gang_t){.min = world.count / 2, .max = world.count, .elastic = true};
    command.spec.across_sites = true;
    command.spec.aggregation.shards = PARTS;
    command.spec.aggregation.chunk_bytes = CHUNK_BYTES;
    propose (&submit_job_record, &command);
}

/*  ---- the run -------------------------------------------------------------------------------- */

static void start_cluster (uint64_t seed, unsigned nodes)
{
    static const scenario_t scenario = {.service = make_services};
    simulation_t *simulation = &world.simulation;
    simulation->options.masters = MASTERS;
    simulation->scenario = &scenario;
    simulation->sim = world.training.sim = simulator_new (seed, simulator_profile ("calm"));
    random_seed (&simulation->random, seed);
    simulator_reserve (simulation->sim, nodes);
    simulator_set (simulation->sim, SIMULATOR_DELAY_MS, DELAY_MS);
    simulated_masters_add (simulation);
    simulation->snapshot_entries = 1000000;
    world.machines = memory_new (world.count * sizeof (machine_t));
    for (unsigned i = 0; i < world.count; i++)
        world.machines[i].step_ns =
            MS_TO_NS (STEP_MS + (int64_t)random_below (&simulation->random, UINT64_C (2) * STEP_MS));
    run_for (3000);
    add_workers ();
    run_for (2000);
}

/*  Returns the batches that the machines could have trained. ret_busy: the share of those that they have
    trained, until 95 % of the epoch. */
static double train (unsigned cycles, double *ret_busy)
{
    training_t *training = &world.training;
    const int64_t begun_ns = simulator_now (training->sim);
    const int64_t interval_ns = MS_TO_NS (CYCLE_MS) * 100 / world.count;
    int64_t loss_ns = begun_ns + interval_ns / 2;
    double capacity = 0;
    for (unsigned i = 0; i < world.count; i++)
        training->batches += (uint64_t)(cycles * MS_TO_NS (CYCLE_MS) / world.machines[i].step_ns);
    while (count_training ()) {
        const int64_t now_ns = simulator_now (training->sim);
        if (now_ns - begun_ns > MS_TO_NS ((int64_t)cycles * CYCLE_MS + WAIT_MS))
            ranks_fail ("the epoch does not end", "ranks still train");
        for (; loss_ns <= now_ns; loss_ns += interval_ns)
            lose_machine ();
        capacity += advance ();
        if ((double)training->trained < 0.95 * (double)training->batches)
            *ret_busy = (double)training->trained / capacity;
        if ((now_ns - begun_ns) % MS_TO_NS (CYCLE_MS / 2) == 0)
            fprintf (stderr, "%.0f s: %u ranks, %.1f %% of the epoch, at %.1f %% of the speed\n",
                     (double)(now_ns - begun_ns) / 1e9, count_training (),
                     100 * (double)training->trained / (double)training->batches,
                     100 * (double)training->trained / capacity);
    }
    printf ("the epoch: %.1f s, of which %.1f s closed it\n",
            (double)(simulator_now (training->sim) - begun_ns) / 1e9,
            (double)(simulator_now (training->sim) - training->ended_ns) / 1e9);
    return capacity;
}

static unsigned read_number (int argc, char **argv, int i, unsigned usual, unsigned min)
{
    char *end = "";
    const unsigned long value = i < argc ? strtoul (argv[i], &end, 10) : usual;
    if (!*end && value >= min && value <= 4096)
        return (unsigned)value;
    fprintf (stderr, "ranks_bench: expected a number from %u to 4096, found %s\n", min, argv[i]);
    exit (2);
}

int main (int argc, char **argv)
{
    const training_t *training = &world.training;
    world.count = read_number (argc, argv, 1, 100, 2 * SITES);
    const unsigned cycles = read_number (argc, argv, 2, 3, 1);
    const unsigned nodes = MASTERS + 2 * world.count + (cycles + 32) * (world.count / 100 + 1);
    setvbuf (stdout, NULL, _IOLBF, 0);
    start_cluster (read_number (argc, argv, 3, 1, 1), nodes);
    submit_job ();
    int64_t start_ms = 0;
    for (; count_training () < world.count; start_ms += SLICE_MS) {
        if (start_ms > WAIT_MS)
            ranks_fail ("the job does not start", "not all ranks train");
        advance ();
    }
    printf ("%u ranks train %.1f s after the submission\n", world.count, (double)start_ms / 1e3);
    load_watch (training->sim, nodes);
    double busy = 0;
    const double capacity = train (cycles, &busy);
    const double useful = (double)(training->batches - training->dropped);
    printf ("useful work: %.1f %% before the end of the epoch, and %.1f %% with it\n"
            "rejected pushes: %llu\n\n",
            100 * busy * useful / (double)training->trained, 100 * useful / capacity,
            (unsigned long long)training->rejected);
    printf ("%-24s %10s %10s %10s %10s\n", "the busiest", "messages/s", "kB/s", "CPU ms/s", "MB");
    load_print (training->sim, "master", 0, MASTERS, argc > 4);
    load_print (training->sim, "worker", MASTERS, MASTERS + world.count, argc > 4);
    load_print (training->sim, "rank", MASTERS + world.count, world.nodes, argc > 4);
    return 0;
}
