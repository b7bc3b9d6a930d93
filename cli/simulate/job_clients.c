/*  job_clients - a scenario: a client on each master submits jobs and cancels some; workers run
    them, and one worker is drained for a while */
#include "cli/simulate/workload.h"

#include "actors/protocol/tables/secret.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const cluster_root_t simulated_root = {{{1}}, {1}};

enum { ASKED_MAX = 16, DRAIN_MS = 5000 };
enum { LOST_MS_MIN = 3000, LOST_MS_MAX = 60000, UNREACHABLE_MS = 300000 };

typedef struct {
    workload_t *workload;
    struct {
        uint64_t correlation;
        size_t wanted;
    } asked[ASKED_MAX];
    size_t asked_count;
} client_t;

/*  ---- requests --------------------------------------------------------------------- */

/*  All workers join with this token. */
static const record_key_t token_key = {{7, 7, 7}};

static uint64_t add_join_token (context_t *ctx)
{
    add_join_token_t command = {
        .token = {.key = token_key, .uses = 1000000, .not_after_ms = INT64_MAX}};
    return command_propose (ctx, &add_join_token_record, &command);
}

static uint64_t add_worker (const workload_t *workload, context_t *ctx, unsigned number)
{
    const simulation_t *simulation = workload->simulation;
    add_worker_t command = {.token = token_key};
    record_init (&worker_record, &command.worker);
    command.worker.key = *simulator_key (simulation->sim, simulation->master_count + number);
    command.worker.name = workload->workers[number].name;
    command.worker.site = number % 2 ? "odd" : "even";
    command.worker.state = WORKER_LOST;
    command.worker.reason = "joined, no heartbeat yet";
    return command_propose (ctx, &add_worker_record, &command);
}

/*  Proposes what a user of the API asks for. So the audit takes part in the simulation. */
static uint64_t propose_for_user (context_t *ctx, const char *operation, const record_t *kind,
                                  const void *value, const client_command_t *once)
{
    buffer_t bytes = {0};
    command_encode (kind, value, &bytes);
    user_command_t asked = {
        .audit = {.time_ms = context_wall_ms (ctx), .user = "client", .operation = operation},
        .command = {bytes.data, bytes.size}};
    uint64_t id = command_propose_once (ctx, &user_command_record, &asked, once);
    buffer_free (&bytes);
    return id;
}

static uint64_t set_secret (context_t *ctx)
{
    arena_t arena = {.limit = 0};
    set_secret_t command = {
        {.owner = "client", .name = SIMULATED_SECRET_NAME, .updated_ms = context_wall_ms (ctx)}};
    (void)secret_seal (&command.secret, &simulated_root, SIMULATED_SECRET_VALUE, &arena);
    uint64_t id =
        propose_for_user (ctx, "setSecret", &set_secret_record, &command, &(client_command_t){0});
    arena_reset (&arena);
    return id;
}

static bool uses_secret (unsigned job)
{
    return job % 4 >= 2;
}

static uint64_t submit_job (const workload_t *workload, context_t *ctx, unsigned number)
{
    const wanted_job_t *job = &workload->jobs[number];
    const char *command_line[] = {"true"}, *secrets[] = {SIMULATED_SECRET_NAME};
    submit_job_t command = {.time_ms = context_wall_ms (ctx), .owner = "client"};
    record_init (&job_spec_record, &command.spec);
    command.spec.name = "job";
    command.spec.command = (record_strings_t){command_line, 1};
    command.spec.secrets = (record_strings_t){secrets, uses_secret (number)};
    command.spec.gang.min = job->ranks;
    command.spec.priority = job->priority;
    command.spec.launch = (int)job->launch;
    command.spec.across_sites = number % 4 < 2;
    command.spec.restart.attempts = 1000;
    command.spec.restart.delay_ms = 100;
    command.spec.stop.grace_ms = 300;
    /* Longer than any simulation, but shorter than clock jumps, which must not end a job. */
    command.spec.max_runtime_ms = 1500000;
    command.spec.aggregation.shards = number % 2 ? JOB_PARTS : 0;
    command.spec.aggregation.replicas = 2;
    if (workload->simulation->options.elastic && number % 2 && job->launch == LAUNCH_PLAIN) {
        command.spec.gang = (gang_t){job->ranks, job->ranks + 6, true};
        command.spec.priority--;
    }
    /* All clients send the same request, so it must be done only once. */
    const client_command_t once = {.client = 1 + number};
    return propose_for_user (ctx, "submitJob", &submit_job_record, &command, &once);
}

static uint64_t cancel_job (const workload_t *workload, context_t *ctx, unsigned number)
{
    end_job_t command = {.job_id = workload->jobs[number].id,
                         .ending = JOB_CANCELLED,
                         .reason = "Cancelled",
                         .message = "the client cancelled it",
                         .time_ms = context_wall_ms (ctx)};
    return propose_for_user (ctx, "stopJob", &end_job_record, &command, &(client_command_t){0});
}

/*  Drains a worker, or ends the drain. All clients send the same request, so a late copy of the
    first one does not drain the worker again. */
static uint64_t drain_worker (const workload_t *workload, context_t *ctx, unsigned number,
                              bool drain)
{
    const simulation_t *simulation = workload->simulation;
    set_worker_t command = {.time_ms = context_wall_ms (ctx)};
    const client_command_t once = {.client = 1000 + (drain ? 0 : 1)};
    record_init (&worker_record, &command.worker);
    command.worker.key = *simulator_key (simulation->sim, simulation->master_count + number);
    command.worker.name = workload->workers[number].name;
    command.worker.state = drain ? WORKER_DRAINING : WORKER_ACTIVE;
    return propose_for_user (ctx, "drainWorker", &set_worker_record, &command, &once);
}

static bool is_possible (const workload_t *workload, const wanted_t *wanted)
{
    const wanted_t *items = workload->wanted.items; /* the token, the workers, others, the secret */
    if (wanted->done || simulator_now (workload->simulation->sim) < wanted->since_ns)
        return false;
    switch (wanted->kind) {
    case ASK_WORKER:
        return items[0].done;
    case ASK_JOB:
        return !uses_secret (wanted->number) || items[workload->wanted.count - 1].done;
    case ASK_CANCEL:
        return workload->jobs[wanted->number].id[0] != 0;
    case ASK_DRAIN:
        return items[1 + wanted->number].done;
    case ASK_UNDRAIN:
        return wanted[-1].done;
    default:
        return true;
    }
}

static uint64_t ask (const workload_t *workload, context_t *ctx, const wanted_t *wanted)
{
    switch (wanted->kind) {
    case ASK_TOKEN:
        return add_join_token (ctx);
    case ASK_WORKER:
        return add_worker (workload, ctx, wanted->number);
    case ASK_SECRET:
        return set_secret (ctx);
    case ASK_JOB:
        return submit_job (workload, ctx, wanted->number);
    case ASK_DRAIN:
    case ASK_UNDRAIN:
        return drain_worker (workload, ctx, wanted->number, wanted->kind == ASK_DRAIN);
    default:
        return cancel_job (workload, ctx, wanted->number);
    }
}

/*  Sends a request that is not done yet. Other clients may send it, too. */
static void ask_for_something (client_t *self, context_t *ctx)
{
    const workload_t *workload = self->workload;
    size_t count = workload->wanted.count, number = (size_t)(context_random (ctx) % count), i = 0;
    while (i < count && !is_possible (workload, &workload->wanted.items[(number + i) % count]))
        i++;
    if (i == count || self->asked_count == ASKED_MAX)
        return;
    number = (number + i) % count;
    self->asked[self->asked_count].wanted = number;
    self->asked[self->asked_count++].correlation =
        ask (workload, ctx, &workload->wanted.items[number]);
}

/*  ---- replies ------------------------------------------------------------------------ */

static void note_done (workload_t *workload, wanted_t *wanted, const proposed_t *proposed)
{
    wanted->done = true;
    if (wanted->kind != ASK_JOB)
        return;
    wanted_job_t *job = &workload->jobs[wanted->number];
    if (job->id[0] && strcmp (job->id, proposed->value) != 0)
        simulation_fail (workload->simulation, "job %u was submitted twice: %s and %s",
                         wanted->number, job->id, proposed->value);
    snprintf (job->id, sizeof job->id, "%s", proposed->value);
}

static void take_failure (workload_t *workload, wanted_t *wanted, const failure_t *failure)
{
    /* Another client's request was first, or the worker has the only copy of some parameters. */
    if ((wanted->kind == ASK_TOKEN && failure->code == NEXUS_EXISTS) ||
        ((wanted->kind == ASK_CANCEL || wanted->kind == ASK_DRAIN) &&
         failure->code == NEXUS_CONFLICT))
        wanted->done = true;
    else if (failure->code != NEXUS_UNAVAILABLE && failure->code != NEXUS_DEADLINE &&
             failure->code != NEXUS_EXHAUSTED)
        simulation_fail (workload->simulation, "a request of kind %d for %u was rejected: %s",
                         (int)wanted->kind, wanted->number, failure->text);
}

/*  ---- the actor ------------------------------------------------------------------------ */

static int job_client_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    client_t *self = state;
    self->workload = ((const services_t *)args)->workload;
    context_after (ctx, MS_TO_NS (100), 0);
    return 0;
}

static void job_client_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)ctx;
    client_t *self = state;
    size_t i = 0;
    while (i < self->asked_count && self->asked[i].correlation != message->correlation)
        i++;
    if (!(message->flags & MESSAGE_REPLY) || i == self->asked_count)
        return;
    wanted_t *wanted = &self->workload->wanted.items[self->asked[i].wanted];
    if (message_body (message, proposed))
        note_done (self->workload, wanted, message->body);
    else if (message_body (message, failure))
        take_failure (self->workload, wanted, message->body);
    self->asked[i] = self->asked[--self->asked_count];
}

static void job_client_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    (void)id, (void)data;
    ask_for_something (state, ctx);
    context_after (ctx, MS_TO_NS (50 + context_random (ctx) % 1000), 0);
}

static const behaviour_t job_client_behaviour = {
    .name = "client",
    .state_size = sizeof (client_t),
    .start = job_client_start,
    .receive = job_client_receive,
    .timer = job_client_timer,
};

/*  ---- the scenario ------------------------------------------------------------------------ */

static child_t make_services (simulation_t *simulation, simulated_master_t *master)
{
    workload_t *workload = simulation->clients;
    services_t *self = &workload->services[master->number];
    self->workload = workload;
    if (!self->keyring)
        self->keyring = keyring_new ();
    if (!self->roots)
        self->roots = roots_new (&simulated_root);
    self->registry =
        (registry_args_t){.tables = master->tables,
                          .keyring = self->keyring,
                          .domain = "control",
                          .roots = self->roots,
                          .self = {.key = simulation->keys[master->number], .name = master->name},
                          .masters = simulation->records,
                          .master_count = simulation->options.masters,
                          .lost = {LOST_MS_MIN, LOST_MS_MAX},
                          .unreachable_ms = UNREACHABLE_MS};
    self->scheduler = (scheduler_args_t){.tables = master->tables, .roots = self->roots};
    self->children[0] =
        (child_t){.behaviour = &registry_behaviour, .name = "registry", .args = &self->registry};
    self->children[1] =
        (child_t){.behaviour = &scheduler_behaviour, .name = "scheduler", .args = &self->scheduler};
    self->children[2] =
        (child_t){.behaviour = &job_client_behaviour, .name = "client", .args = self};
    self->supervisor = (supervisor_spec_t){
        .intensity = 5, .period_ms = 10000, .children = self->children, .count = 3};
    return (child_t){
        .behaviour = &supervisor_behaviour, .name = "services", .args = &self->supervisor};
}

static void want (workload_t *self, wanted_t wanted)
{
    *array_add (&self->wanted) = wanted;
}

static void want_job (workload_t *self, unsigned number)
{
    const simulation_options_t *options = &self->simulation->options;
    random_t *random = &self->simulation->random;
    wanted_job_t *job = &self->jobs[number];
    uint64_t cores = (uint64_t)options->workers * WORKER_CPU;
    job->ranks = 1 + random_below (random, cores < 4 ? cores : 4);
    job->cancel = random_below (random, 5) == 0 && !options->run_ms;
    int64_t faults_ms = options->faults_ms ? options->faults_ms : 10000;
    int64_t since_ns = (int64_t)(random_real (random) * 0.8e6 * (double)faults_ms);
    if (options->run_ms && !options->gang)
        since_ns = 0;
    if (options->gang)
        job->ranks = 1;
    if (options->gang && number + 1 == options->jobs) {
        job->ranks = options->gang;
        job->priority = 1000;
        since_ns = MS_TO_NS (faults_ms / 5);
    }
    /*  Such a job needs all its workers at one site, and the larger one has half of them. */
    if (job->ranks <= (options->workers + 1) / 2 * WORKER_CPU)
        job->launch = number % 3 == 0 ? LAUNCH_TORCHRUN : LAUNCH_PLAIN;
    want (self, (wanted_t){.kind = ASK_JOB, .number = number, .since_ns = since_ns});
    if (job->cancel)
        want (self, (wanted_t){.kind = ASK_CANCEL,
                               .number = number,
                               .since_ns = since_ns + MS_TO_NS (2000)});
}

static void want_drain (workload_t *self)
{
    const simulation_options_t *options = &self->simulation->options;
    random_t *random = &self->simulation->random;
    int64_t faults_ms = options->faults_ms ? options->faults_ms : 10000;
    if (options->workers < 2 || options->run_ms)
        return;
    unsigned number = (unsigned)random_below (random, options->workers);
    int64_t since_ns = (int64_t)(random_real (random) * 0.8e6 * (double)faults_ms);
    want (self, (wanted_t){.kind = ASK_DRAIN, .number = number, .since_ns = since_ns});
    want (self, (wanted_t){.kind = ASK_UNDRAIN,
                           .number = number,
                           .since_ns = since_ns + MS_TO_NS (DRAIN_MS)});
}

static void add_workload (simulation_t *simulation)
{
    workload_t *self = simulation->clients = memory_new (sizeof *self);
    self->simulation = simulation;
    fake_workers_add (self);
    want (self, (wanted_t){.kind = ASK_TOKEN});
    for (unsigned i = 0; i < simulation->options.workers; i++)
        want (self, (wanted_t){.kind = ASK_WORKER, .number = i});
    for (unsigned i = 0; i < simulation->options.jobs; i++)
        want_job (self, i);
    want_drain (self);
    want (self, (wanted_t){.kind = ASK_SECRET});
}

static void free_workload (simulation_t *simulation)
{
    workload_t *self = simulation->clients;
    for (unsigned i = 0; i < simulation->master_count; i++) {
        if (self->services[i].keyring)
            keyring_release (&self->services[i].keyring);
        roots_destroy (&self->services[i].roots);
    }
    array_free (&self->wanted);
    array_free (&self->processes);
    free (self);
}

const scenario_t job_scenario = {
    .without = "changes,copies",
    .begin = add_workload,
    .service = make_services,
    .check_ledger = job_checks_ledger,
    .is_done = job_checks_done,
    .report = job_checks_report,
    .end = free_workload,
};
