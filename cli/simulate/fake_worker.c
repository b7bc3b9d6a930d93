/*  fake_worker - workers with the production agent and executor; timers replace processes, and the
    copies that shards make of each other */
#include "cli/simulate/workload.h"

#include "actors/executor/messages.h"
#include "actors/executor/task_secrets.h"
#include "actors/protocol/messages/bundle.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { HEARTBEAT_MS = 500, COPY_MS = 1500 };

/*  ---- processes ------------------------------------------------------------------- */

typedef struct {
    fake_worker_t *worker;
    address_t executor;
} processes_t;

/*  Returns the data of a timer that ends a process. */
static uint64_t ending (int64_t pid, int exit_code)
{
    return (uint64_t)pid << 8 | (uint64_t)exit_code;
}

static int processes_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx, (void)error;
    workload_t *workload = ((const fake_worker_t *)args)->workload;
    ((processes_t *)state)->worker = &workload->workers[((const fake_worker_t *)args)->number];
    return 0;
}

/*  Returns the index of a worker's process, or the number of processes if it does not run. */
static size_t find_process (const workload_t *workload, unsigned worker, int64_t pid)
{
    size_t i = 0;
    while (i < workload->processes.count && (workload->processes.items[i].worker != worker ||
                                             workload->processes.items[i].pid != pid))
        i++;
    return i;
}

/*  Checks that the worker has resources for the process, that this attempt of the rank runs nowhere
    else, and that each start of ranks that meet has a port of its own. */
static void check_process (const workload_t *workload, const fake_process_t *process)
{
    unsigned running = 0;
    for (size_t i = 0; i < workload->processes.count; i++) {
        const fake_process_t *other = &workload->processes.items[i];
        running += other->worker == process->worker;
        if (other->rank == process->rank && other->attempt == process->attempt &&
            strcmp (other->job_id, process->job_id) == 0)
            simulation_fail (workload->simulation, "rank %llu of %s runs twice, on w%u and w%u",
                             (unsigned long long)process->rank, process->job_id, other->worker + 1,
                             process->worker + 1);
        if (process->port && other->port == process->port &&
            (other->attempt != process->attempt || strcmp (other->job_id, process->job_id) != 0))
            simulation_fail (workload->simulation, "%s and %s use the port %llu", process->job_id,
                             other->job_id, (unsigned long long)process->port);
    }
    if (running >= WORKER_CPU) /* every rank needs one core */
        simulation_fail (workload->simulation, "w%u has %d cores and %u processes",
                         process->worker + 1, WORKER_CPU, running + 1);
}

/*  Checks that a rank has the secret if its job names it, and not otherwise. */
static void check_secret (const workload_t *workload, const task_order_t *order)
{
    const char *value = task_secrets_find (&order->secrets, SIMULATED_SECRET_NAME);
    if (order->spec.secrets.count ? !value || strcmp (value, SIMULATED_SECRET_VALUE) != 0
                                  : order->secrets.size != 0)
        simulation_fail (workload->simulation, "rank %llu of %s starts with wrong secrets",
                         (unsigned long long)order->rank, order->job_id);
}

static void begin_process (processes_t *self, context_t *ctx, const message_t *message,
                           const process_start_t *start)
{
    workload_t *workload = self->worker->workload;
    self->executor = message->from;
    int64_t runs_ms = workload->simulation->options.run_ms;
    if (!runs_ms && context_random (ctx) % 20 == 0) {
        context_reply_failure (ctx, message, NEXUS_IO, "fork: simulated failure");
        return;
    }
    fake_process_t process = {.worker = self->worker->number,
                              .pid = ++workload->pid,
                              .rank = start->order.rank,
                              .attempt = start->order.attempt,
                              .port = start->order.place.port};
    snprintf (process.job_id, sizeof process.job_id, "%s", start->order.job_id);
    check_process (workload, &process);
    check_secret (workload, &start->order);
    *array_add (&workload->processes) = process;
    process_started_t started = {.id = process.pid, .pid = process.pid};
    for (size_t i = 0; i < sizeof started.key.bytes; i++)
        started.key.bytes[i] = (uint8_t)(context_random (ctx) | 1);
    context_reply (ctx, message, &process_started_record, &started);
    int exit_code = !runs_ms && context_random (ctx) % 8 == 0 ? 1 : 0;
    if (!runs_ms)
        runs_ms = 200 + (int64_t)(context_random (ctx) % 6000);
    context_after (ctx, MS_TO_NS (runs_ms), ending (process.pid, exit_code));
}

static void processes_receive (void *state, context_t *ctx, const message_t *message)
{
    processes_t *self = state;
    const workload_t *workload = self->worker->workload;
    const process_start_t *start = message_body (message, process_start);
    const process_signal_t *order = message_body (message, process_signal);
    if (message->role != ROLE_LOCAL)
        return;
    if (start)
        begin_process (self, ctx, message, start);
    if (order &&
        find_process (workload, self->worker->number, order->id) < workload->processes.count) {
        bool kill = strcmp (order->signal, "KILL") == 0;
        int64_t takes_ms = kill ? 0 : (int64_t)(context_random (ctx) % 400);
        context_after (ctx, MS_TO_NS (takes_ms), ending (order->id, kill ? 137 : 143));
    }
}

static void processes_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    processes_t *self = state;
    workload_t *workload = self->worker->workload;
    int64_t pid = (int64_t)(data >> 8);
    size_t i = find_process (workload, self->worker->number, pid);
    if (i == workload->processes.count)
        return; /* a signal has ended the process already */
    array_remove_unordered (&workload->processes, i);
    process_ended_t ended = {.id = pid, .exit_code = (int64_t)(data & 255)};
    context_send (ctx, &self->executor, &process_ended_record, &ended);
}

/*  Processes end with their worker, so this is also called in a crash. */
static void processes_stop (void *state, context_t *ctx)
{
    (void)ctx;
    const fake_worker_t *worker = ((processes_t *)state)->worker;
    workload_t *workload = worker->workload;
    for (size_t i = workload->processes.count; i-- > 0;)
        if (workload->processes.items[i].worker == worker->number)
            array_remove_unordered (&workload->processes, i);
}

static const behaviour_t processes_behaviour = {
    .name = "process",
    .state_size = sizeof (processes_t),
    .start = processes_start,
    .receive = processes_receive,
    .timer = processes_timer,
    .stop = processes_stop,
};

/*  ---- the aggregator --------------------------------------------------------------- */

typedef struct {
    char job_id[64];
    uint64_t index, generation;
    int64_t ready_ns; /* when it has copied the state of the other copy */
} fake_shard_t;

typedef struct {
    address_t agent;
    ARRAY (fake_shard_t) shards;
} aggregator_t;

/*  Returns true if the other copy of the shard's part is ready. */
static bool can_copy (const shard_orders_t *orders, const shard_order_t *order)
{
    for (size_t i = 0; i < orders->groups.count; i++) {
        const group_view_t *group = &orders->groups.items[i];
        size_t other =
            job_other_copy (&group->aggregation, group->shards.count, (size_t)order->index);
        if (strcmp (group->job_id, order->job_id) == 0)
            return other < group->shards.count && group->shards.items[other].ready;
    }
    return false;
}

static void follow_order (aggregator_t *self, context_t *ctx, const aggregator_t *before,
                          const shard_order_t *order, bool copy)
{
    fake_shard_t *shard = array_add (&self->shards);
    *shard = (fake_shard_t){.index = order->index, .generation = order->generation};
    snprintf (shard->job_id, sizeof shard->job_id, "%s", order->job_id);
    if (!copy)
        return;
    for (size_t i = 0; i < before->shards.count; i++) {
        const fake_shard_t *old = &before->shards.items[i];
        if (old->index == shard->index && old->generation == shard->generation &&
            strcmp (old->job_id, shard->job_id) == 0) {
            shard->ready_ns = old->ready_ns;
            return;
        }
    }
    shard->ready_ns = context_now (ctx) + MS_TO_NS (context_random (ctx) % COPY_MS);
    context_after (ctx, shard->ready_ns - context_now (ctx), 0);
}

static void report_shards (const aggregator_t *self, context_t *ctx)
{
    size_t count = self->shards.count;
    shard_states_t states = {.shards = {memory_new ((count + 1) * sizeof (shard_state_t)), count}};
    for (size_t i = 0; i < count; i++) {
        const fake_shard_t *shard = &self->shards.items[i];
        states.shards.items[i] = (shard_state_t){.job_id = shard->job_id,
                                                 .index = shard->index,
                                                 .generation = shard->generation,
                                                 .ready = shard->ready_ns <= context_now (ctx)};
    }
    context_send (ctx, &self->agent, &shard_states_record, &states);
    free (states.shards.items);
}

static void aggregator_receive (void *state, context_t *ctx, const message_t *message)
{
    aggregator_t *self = state, before = *self;
    const shard_orders_t *orders = message_body (message, shard_orders);
    if (!orders || message->role != ROLE_LOCAL)
        return;
    *self = (aggregator_t){.agent = message->from};
    for (size_t i = 0; i < orders->shards.count; i++)
        follow_order (self, ctx, &before, &orders->shards.items[i],
                      can_copy (orders, &orders->shards.items[i]));
    array_free (&before.shards);
    report_shards (self, ctx);
}

static void aggregator_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    report_shards (state, ctx);
}

static void aggregator_stop (void *state, context_t *ctx)
{
    (void)ctx;
    array_free (&((aggregator_t *)state)->shards);
}

static const behaviour_t aggregator_behaviour = {
    .name = "aggregator",
    .state_size = sizeof (aggregator_t),
    .receive = aggregator_receive,
    .timer = aggregator_timer,
    .stop = aggregator_stop,
};

/*  ---- files -------------------------------------------------------------------------- */

/*  The executor asks before each start and for checkpoints. Simulated ranks have no files. */
static void files_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    if (message_body (message, bundle_unpack))
        context_reply (ctx, message, &bundle_unpacked_record, &(bundle_unpacked_t){0});
    else if (message_body (message, bundle_pack))
        context_reply (ctx, message, &bundle_packed_record, &(bundle_packed_t){0});
}

static const behaviour_t files_behaviour = {.name = "task_files", .receive = files_receive};

/*  ---- workers ------------------------------------------------------------------------ */

static int boot_worker (simulator_t *sim, unsigned node, void *context, nexus_error_t *error)
{
    fake_worker_t *self = context;
    simulation_t *simulation = self->workload->simulation;
    static const char *lane[] = {"tcp://simulated:1"};
    simulation->boots++;
    self->agent = (agent_args_t){.masters = simulation->records,
                                 .master_count = simulation->options.masters,
                                 .heartbeat_ms = HEARTBEAT_MS,
                                 .addresses = {.endpoints = {lane, 1}, .address = self->name},
                                 .resources = {.cpu = WORKER_CPU}};
    self->children[0] =
        (child_t){.behaviour = &processes_behaviour, .name = "process", .args = self};
    self->children[1] = (child_t){.behaviour = &files_behaviour, .name = "task_files"};
    self->children[2] = (child_t){.behaviour = &executor_behaviour, .name = "executor"};
    self->children[3] = (child_t){.behaviour = &aggregator_behaviour, .name = "aggregator"};
    self->children[4] =
        (child_t){.behaviour = &agent_behaviour, .name = "agent", .args = &self->agent};
    self->node = (node_args_t){.children = self->children, .count = 5};
    child_t root = {.behaviour = &node_behaviour, .name = "node", .args = &self->node};
    return simulator_spawn (sim, node, &root, error);
}

void fake_workers_add (workload_t *self)
{
    for (unsigned i = 0; i < self->simulation->options.workers; i++) {
        fake_worker_t *worker = &self->workers[i];
        worker->workload = self;
        worker->number = i;
        snprintf (worker->name, sizeof worker->name, "w%u", i + 1);
        simulator_add_node (self->simulation->sim,
                            &(simulator_node_t){.name = worker->name,
                                                .key = simulation_new_key (self->simulation),
                                                .role = ROLE_WORKER,
                                                .boot = boot_worker,
                                                .context = worker});
    }
}
