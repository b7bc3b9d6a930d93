/*  aggregation_test - aggregation continues correctly through network faults and crashes

    Contributors, relays, shards and their copies run over a network that loses, duplicates,
    reorders and partitions messages, while ranks and workers crash. For every seed, the parameters
    and collectives of every rank must be identical, bit for bit, to a serial computation.
    Contributions are multiples of 1/1024, so that their sums do not depend on which ranks run
    together. With some seeds the tensors are on (simulated) GPUs, and those of a worker add their
    contributions first. In one test the ranks merge instead, and a rank that restarts repeats its
    last merge. NEXUS_SEEDS sets the number of seeds, NEXUS_SEED selects one, and NEXUS_TEST a test. */
#include "actors/aggregator/aggregator.h"
#include "actors/aggregator/contributor/contributor.h"
#include "actors/aggregator/shard/shard.h"
#include "runtime/planted.h"
#include "runtime/simulator/simulator.h"
#include "find_planted.h"
#include "simulated_gpus.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
#include <cmocka.h>

enum {
    RANKS_MAX = 4,
    WORKERS = 3,
    SHARDS_MAX = 3,
    COPIES_MAX = 2 * SHARDS_MAX,
    STEPS = 24,
    FLOATS_MAX = 9000,
    ATTEMPTS_MAX = 12,
    CHUNK_BYTES = 4096,
    FREE_STEPS = 200, /* with a quorum */
};

typedef struct cluster cluster_t;

/*  How a rank trains if a quorum of ranks completes a round. */
typedef struct {
    int64_t step_ms; /* its time to compute a gradient */
    int64_t begun_ns, took_ns;
    unsigned rounds;
    unsigned late; /* of them */
} pace_t;

/*  The program of a rank. It is kept after a crash, because lent buffers must stay valid. */
typedef struct {
    cluster_t *cluster;
    size_t rank;
    float parameters[FLOATS_MAX];
    float gradient[FLOATS_MAX];
    float values[FLOATS_MAX];
    contributor_args_t args;
    contributor_shared_t shared;
    contributor_call_t call;
    int64_t shape;
} process_t;

typedef struct {
    bool running, done;
    uint64_t attempt;
    unsigned node;
    unsigned worker;
    record_key_t key;
    process_t *process;
    unsigned pushed; /* push_pulls since the last fault; the first one may have started before it */
    int64_t start_at; /* the time of the next start if it is not running */
    process_t *all[ATTEMPTS_MAX];
    uint64_t merging; /* as on its disk: the version that its last merge makes; 0: none */
} rank_t;

typedef struct {
    unsigned worker;
    uint64_t generation;
    bool ready, preferred;
    uint64_t reported; /* the generation that its aggregator reports as ready */
    int64_t place_at;  /* the time of the next placement; 0: it is placed */
} placed_t;

struct cluster {
    simulator_t *sim;
    uint64_t random;
    size_t world, shards;
    size_t copies; /* of all shards */
    size_t floats;
    bool momentum;
    size_t quorum;
    pace_t *paces;  /* by rank, with a quorum; else NULL */
    bool two_sites; /* the last worker is alone */
    bool gpus;      /* the tensors are there */
    bool aborts;    /* ranks run on one worker, and end while their GPUs add */
    bool merges;    /* the parameters are a base, and the gradient is sent */
    bool takeovers; /* ready copies change their roles */
    uint64_t segment_bytes;
    unsigned workers[WORKERS];
    record_key_t worker_keys[WORKERS];
    int64_t worker_back[WORKERS]; /* the time of the restart; 0: it is up */
    rank_t ranks[RANKS_MAX];
    placed_t placed[COPIES_MAX];
    uint64_t epoch, version;
    int64_t tell_rank[RANKS_MAX], tell_worker[WORKERS];
    unsigned keys, nodes;
    float reference[STEPS + 1][FLOATS_MAX];
    char fault[300];
};

static const nexus_error_t no_error;

static uint64_t draw (cluster_t *cluster)
{
    uint64_t z = (cluster->random += UINT64_C (0x9e3779b97f4a7c15));
    z = (z ^ (z >> 30)) * UINT64_C (0xbf58476d1ce4e5b9);
    z = (z ^ (z >> 27)) * UINT64_C (0x94d049bb133111eb);
    return z ^ (z >> 31);
}

static int64_t draw_ms (cluster_t *cluster, int64_t from, int64_t to)
{
    return MS_TO_NS (from + (int64_t)(draw (cluster) % (uint64_t)(to - from + 1)));
}

static void fault (cluster_t *cluster, const char *format, ...)
    __attribute__ ((format (printf, 2, 3)));
static void fault (cluster_t *cluster, const char *format, ...)
{
    va_list args;
    va_start (args, format);
    if (!cluster->fault[0])
        vsnprintf (cluster->fault, sizeof (cluster->fault), format, args);
    va_end (args);
}

/*  ---- the computation ------------------------------------------------------------------- */

static float noise (size_t rank, uint64_t step, size_t i)
{
    uint64_t z = (rank * 1000003 + step * 7919 + i + 1) * UINT64_C (0x9e3779b97f4a7c15);
    z ^= z >> 29;
    z *= UINT64_C (0xbf58476d1ce4e5b9);
    z ^= z >> 32;
    return (float)(z % 2049) / 1024.0f - 1.0f;
}

static float rounded (float parameter)
{
    return rintf (parameter * 64.0f) / 1024.0f;
}

static float gradient_at (size_t rank, uint64_t step, size_t i, float parameter)
{
    return noise (rank, step, i) + rounded (parameter);
}

/*  Each number of ranks divides the sum of the differences, so all of a merge is exact. */
static float sent_at (size_t rank, uint64_t step, size_t i, float parameter)
{
    return parameter - 12 * gradient_at (rank, step, i, parameter);
}

static float marker_at (size_t rank, uint64_t step, size_t i, float parameter)
{
    (void)step;
    (void)parameter;
    return i == rank;
}

static float value_at (size_t rank, uint64_t step, size_t i, float parameter)
{
    return rounded (parameter) * (float)(rank + 1) + noise (rank, step + 100, i);
}

static nexus_code_t compare (cluster_t *cluster, size_t rank, const char *what, uint64_t step,
                             const float *found, const float *expected, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (memcmp (&found[i], &expected[i], sizeof (float)) != 0) {
            fault (cluster, "rank %zu, %s %llu: [%zu] is %.9g, not %.9g", rank, what,
                   (unsigned long long)step, i, (double)found[i], (double)expected[i]);
            return NEXUS_CORRUPT;
        }
    return NEXUS_OK;
}

static void compute_reference (cluster_t *cluster)
{
    static float momentum[FLOATS_MAX];
    memset (momentum, 0, sizeof (momentum));
    for (size_t i = 0; i < cluster->floats; i++)
        cluster->reference[0][i] = noise (99, 0, i);
    for (uint64_t step = 0; step < STEPS; step++)
        for (size_t i = 0; i < cluster->floats; i++) {
            float p = cluster->reference[step][i];
            float sum = gradient_at (0, step, i, p);
            for (size_t rank = 1; rank < cluster->world; rank++)
                sum += gradient_at (rank, step, i, p);
            float mean = sum / (float)cluster->world;
            float mu = cluster->momentum ? 0.9f : 0.0f;
            momentum[i] = mu * momentum[i] + (mean + 0.001f * p);
            cluster->reference[step + 1][i] =
                p - (cluster->merges ? 12 * sum / (float)cluster->world : 0.05f * momentum[i]);
        }
}

/*  ---- the program: what a rank does, one request after the other ---------------------------- */

typedef enum {
    AT_JOIN,
    AT_PARAMETERS,
    AT_REDUCE,
    AT_BROADCAST,
    AT_BARRIER,
    AT_PUSH,
    AT_LEAVE
} at_t;

typedef struct {
    process_t *process;
    at_t at;
    uint64_t version;
    uint64_t request;
    float own; /* with a quorum: the parameter that only this rank changes, before its push */
} program_t;

static void ask (program_t *self, context_t *ctx, const record_t *kind, const void *body)
{
    address_t contributor = address_local ("contributor", 0);
    self->request = context_request (ctx, &contributor, kind, body, 36000000);
}

/*  Runs on the contributor. */
static void call_ended (contributor_call_t *call, context_t *ctx)
{
    (void)call;
    address_t program = address_local ("program", 0);
    context_send (ctx, &program, &done_record, &(done_t){0});
}

static void use_base (process_t *process)
{
    contributor_call_t *call = &process->call;
    uint64_t merging = process->cluster->ranks[process->rank].merging;
    call->uses_job = false;
    call->weight = 1;
    call->terms.update = (update_terms_t){.optimizer = OPTIMIZER_NESTEROV, .learning_rate = 1};
    call->merge =
        call->reads
            ? (contributor_merge_t){.has_base = true, .only_reads = merging > 0, .version = merging}
            : (contributor_merge_t){.has_base = true, .sent = process->gradient};
}

static void operate (program_t *self, context_t *ctx, data_operation_t operation, uint64_t step,
                     float *input, float *output, size_t count)
{
    process_t *process = self->process;
    contributor_call_t *call = &process->call;
    process->shape = (int64_t)count;
    free (call->read_mark); /* it was not needed */
    *call = (contributor_call_t){
        .terms = {.operation = (int)operation,
                  .tensor = "",
                  .step = step,
                  .shape = {&process->shape, 1},
                  .count = count,
                  .reduction = step % 2 ? REDUCTION_MEAN : REDUCTION_SUM,
                  .root = operation == OPERATION_BROADCAST ? step % process->cluster->world : 0},
        .reads = operation == OPERATION_UPDATE && input == output,
        .uses_job = operation == OPERATION_UPDATE && input != output,
        .input = input,
        .output = output,
        .ended = call_ended,
    };
    if (process->cluster->merges && operation == OPERATION_UPDATE)
        use_base (process);
    if (process->cluster->gpus && count) {
        call->cuda = &simulated_gpus;
        call->gpu = (int)process->rank;
        call->input_on_gpu = call->output_on_gpu = true;
        call->read_mark = gpu_mark (0, NULL, NULL);
    }
    address_t contributor = address_local ("contributor", 0);
    call_start_t start = {.call = (uintptr_t)call};
    context_send (ctx, &contributor, &call_start_record, &start);
}

static size_t reduce_count (const cluster_t *cluster, uint64_t step)
{
    return step % 4 < 2 ? cluster->floats : 3;
}

static void fill (program_t *self, float (*value) (size_t, uint64_t, size_t, float), float *out)
{
    process_t *process = self->process;
    for (size_t i = 0; i < process->cluster->floats; i++)
        out[i] = value (process->rank, self->version, i, process->parameters[i]);
}

static void begin (program_t *self, context_t *ctx)
{
    process_t *process = self->process;
    cluster_t *cluster = process->cluster;
    switch (self->at) {
    case AT_JOIN:
        ask (self, ctx, &contributor_join_record, &(contributor_join_t){.timeout_ms = 3600000});
        break;
    case AT_PARAMETERS:
        for (size_t i = 0; i < cluster->floats; i++)
            process->parameters[i] = process->rank == 0 ? noise (99, 0, i) : -1;
        operate (self, ctx, OPERATION_UPDATE, 0, process->parameters, process->parameters,
                 cluster->floats);
        break;
    case AT_REDUCE:
        fill (self, value_at, process->values);
        operate (self, ctx, OPERATION_ALL_REDUCE, self->version, process->values, process->values,
                 reduce_count (cluster, self->version));
        break;
    case AT_BROADCAST:
        fill (self, value_at, process->values);
        operate (self, ctx, OPERATION_BROADCAST, self->version, process->values, process->values,
                 cluster->floats / 2);
        break;
    case AT_BARRIER:
        operate (self, ctx, OPERATION_BARRIER, self->version, NULL, NULL, 0);
        break;
    case AT_PUSH:
        fill (self,
              cluster->paces    ? marker_at
              : cluster->merges ? sent_at
                                : gradient_at,
              process->gradient);
        cluster->ranks[process->rank].merging = cluster->merges ? self->version + 1 : 0;
        self->own = process->parameters[process->rank];
        operate (self, ctx, OPERATION_UPDATE, 0, process->gradient, process->parameters,
                 cluster->floats);
        break;
    case AT_LEAVE:
        ask (self, ctx, &contributor_leave_record, &(contributor_leave_t){0});
        break;
    }
}

static void check_values (program_t *self)
{
    static float expected[FLOATS_MAX];
    process_t *process = self->process;
    cluster_t *cluster = process->cluster;
    uint64_t step = self->version;
    bool reduces = self->at == AT_REDUCE;
    size_t count = reduces ? reduce_count (cluster, step) : cluster->floats / 2;
    for (size_t i = 0; i < count; i++) {
        float p = cluster->reference[step][i];
        expected[i] = value_at (reduces ? 0 : step % cluster->world, step, i, p);
        for (size_t rank = 1; reduces && rank < cluster->world; rank++)
            expected[i] += value_at (rank, step, i, p);
        if (reduces && step % 2)
            expected[i] /= (float)cluster->world;
    }
    compare (cluster, process->rank, reduces ? "all_reduce" : "broadcast", step, process->values,
             expected, count);
}

static unsigned repeated_merges;

static void advance (program_t *self)
{
    process_t *process = self->process;
    cluster_t *cluster = process->cluster;
    if (self->at == AT_REDUCE || self->at == AT_BROADCAST)
        check_values (self);
    if (self->at == AT_PARAMETERS || self->at == AT_PUSH) {
        if (self->at == AT_PUSH && process->call.version != self->version + 1)
            fault (cluster, "rank %zu: version %llu after %llu", process->rank,
                   (unsigned long long)process->call.version, (unsigned long long)self->version);
        self->version = process->call.version;
        cluster->ranks[process->rank].pushed += self->at == AT_PUSH;
        compare (cluster, process->rank, "version", self->version, process->parameters,
                 cluster->reference[self->version], cluster->floats);
    }
    uint64_t v = self->version;
    switch (self->at) {
    case AT_JOIN:
        self->at = AT_PARAMETERS;
        break;
    case AT_PARAMETERS:
    case AT_PUSH:
        self->at = v % 2 ? AT_REDUCE : v % 3 == 0 ? AT_BROADCAST : v == STEPS ? AT_LEAVE : AT_PUSH;
        if (v == STEPS)
            self->at = AT_REDUCE;
        if (cluster->merges)
            self->at = v == STEPS ? AT_LEAVE : AT_PUSH;
        repeated_merges += process->call.merge.version > 0;
        break;
    case AT_REDUCE:
        self->at = v == STEPS ? AT_LEAVE : v % 5 == 0 ? AT_BARRIER : AT_PUSH;
        break;
    case AT_BROADCAST:
    case AT_BARRIER:
        self->at = AT_PUSH;
        break;
    case AT_LEAVE:
        cluster->ranks[process->rank].done = true;
        break;
    }
}

/*  The parameters depend on which ranks were late, so they are not compared. But a rank that was
    in time must find its gradient in them. */
static void advance_freely (program_t *self, context_t *ctx)
{
    process_t *process = self->process;
    cluster_t *cluster = process->cluster;
    pace_t *pace = &cluster->paces[process->rank];
    if (self->at == AT_LEAVE) {
        cluster->ranks[process->rank].done = true;
        return;
    }
    if (self->at == AT_JOIN) {
        self->at = AT_PARAMETERS;
        return;
    }
    if (self->at == AT_PARAMETERS)
        pace->begun_ns = context_now (ctx);
    if (self->at == AT_PUSH && !process->call.late && !cluster->momentum &&
        self->own - process->parameters[process->rank] < 0.05f / (4 * RANKS_MAX))
        fault (cluster, "rank %zu was not late, but version %llu lacks its gradient", process->rank,
               (unsigned long long)process->call.version);
    cluster->ranks[process->rank].pushed += self->at == AT_PUSH;
    pace->rounds += self->at == AT_PUSH;
    pace->late += process->call.late;
    self->version = process->call.version;
    self->at = self->version < FREE_STEPS ? AT_PUSH : AT_LEAVE;
    pace->took_ns = context_now (ctx) - pace->begun_ns;
}

static int64_t pause_ms (const program_t *self, context_t *ctx)
{
    const process_t *process = self->process;
    if (!process->cluster->paces)
        return (int64_t)(context_random (ctx) % 150);
    return self->at == AT_PUSH ? process->cluster->paces[process->rank].step_ms : 0;
}

static void program_receive (void *state, context_t *ctx, const message_t *message)
{
    program_t *self = state;
    const failure_t *failure = message_body (message, failure);
    const nexus_error_t *error = &self->process->call.error;
    bool reply = message->flags & MESSAGE_REPLY;
    if (reply && message->correlation != self->request)
        return;
    cluster_t *cluster = self->process->cluster;
    if (!reply && error->code == NEXUS_NOT_FOUND && self->process->call.merge.version &&
        cluster->copies == cluster->shards) { /* a new shard has only the ranks' newest version */
        cluster->ranks[self->process->rank].merging = 0;
        begin (self, ctx);
        return;
    }
    if (failure || (!reply && error->code != NEXUS_OK)) {
        fault (self->process->cluster, "rank %zu, version %llu: %s", self->process->rank,
               (unsigned long long)self->version, failure ? failure->text : error->text);
        return;
    }
    if (self->process->cluster->paces)
        advance_freely (self, ctx);
    else
        advance (self);
    if (!self->process->cluster->ranks[self->process->rank].done)
        context_after (ctx, MS_TO_NS (pause_ms (self, ctx)), 0);
}

static void program_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    (void)data;
    begin (state, ctx);
}

static int program_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    program_t *self = state;
    memcpy (&self->process, args, sizeof (self->process));
    begin (self, ctx);
    return 0;
}

static const behaviour_t program_behaviour = {
    .name = "program",
    .state_size = sizeof (program_t),
    .start = program_start,
    .receive = program_receive,
    .timer = program_timer,
};

/*  ---- the control plane, played by the test ----------------------------------------------------
 */

static record_key_t new_key (cluster_t *cluster)
{
    record_key_t key = {{1}};
    cluster->keys++;
    key.bytes[1] = (uint8_t)(cluster->keys >> 8);
    key.bytes[2] = (uint8_t)cluster->keys;
    return key;
}

static void changed (cluster_t *cluster, bool epoch)
{
    cluster->epoch += epoch;
    cluster->version++;
    int64_t now = simulator_now (cluster->sim);
    for (size_t i = 0; i < cluster->world; i++)
        cluster->tell_rank[i] = now + draw_ms (cluster, 1, 300);
    for (size_t i = 0; i < WORKERS; i++)
        cluster->tell_worker[i] = now + draw_ms (cluster, 1, 300);
}

typedef struct {
    group_view_t view;
    group_member_t members[RANKS_MAX];
    group_shard_t shards[COPIES_MAX];
    group_host_t hosts[WORKERS];
} view_buffer_t;

static void make_view (const cluster_t *cluster, view_buffer_t *out)
{
    *out = (view_buffer_t){0};
    out->view = (group_view_t){
        .job_id = "sim-1",
        .epoch = cluster->epoch,
        .version = cluster->version,
        .complete = true,
        .aggregation = {.shards = cluster->shards,
                        .chunk_bytes = CHUNK_BYTES,
                        .quorum = cluster->quorum,
                        .learning_rate = 0.05,
                        .momentum = cluster->momentum ? 0.9 : 0,
                        .weight_decay = 0.001,
                        .verify = cluster->two_sites ? 3 : 0},
        .members = {out->members, cluster->world},
        .shards = {out->shards, cluster->copies},
        .hosts = {out->hosts, WORKERS},
    };
    for (size_t i = 0; i < WORKERS; i++)
        out->hosts[i] = (group_host_t){cluster->worker_keys[i],
                                       cluster->two_sites && i == WORKERS - 1 ? "home" : "hq",
                                       "tcp://127.0.0.1:1"};
    for (size_t i = 0; i < cluster->world; i++) {
        const rank_t *rank = &cluster->ranks[i];
        out->members[i] = (group_member_t){.rank = i,
                                           .attempt = rank->attempt,
                                           .done = rank->done,
                                           .node = cluster->worker_keys[rank->worker]};
        if (rank->running)
            out->members[i].key = rank->key;
        out->view.complete &= rank->running || rank->done;
    }
    for (size_t i = 0; i < cluster->copies; i++) {
        const placed_t *placed = &cluster->placed[i];
        out->shards[i] = (group_shard_t){.index = i,
                                         .generation = placed->generation,
                                         .node = cluster->worker_keys[placed->worker],
                                         .endpoint = "tcp://127.0.0.1:1",
                                         .ready = placed->ready,
                                         .preferred = placed->preferred};
        out->view.complete &=
            placed->ready || cluster->placed[(i + cluster->shards) % cluster->copies].ready;
    }
}

static void inject (cluster_t *cluster, unsigned node, role_t role, const record_key_t *from,
                    const char *actor, const record_t *kind, const void *body)
{
    address_t to = address_local (actor, 0);
    address_t sender = address_local ("agent", 0);
    if (from)
        sender.node = *from;
    message_t *message = message_new (kind, body, NULL, &to, &sender);
    simulator_inject (cluster->sim, node, role, &message);
}

static void tell (cluster_t *cluster)
{
    int64_t now = simulator_now (cluster->sim);
    view_buffer_t view;
    make_view (cluster, &view);
    for (size_t i = 0; i < cluster->world; i++) {
        rank_t *rank = &cluster->ranks[i];
        if (!cluster->tell_rank[i] || cluster->tell_rank[i] > now || !rank->running)
            continue;
        cluster->tell_rank[i] = 0;
        inject (cluster, rank->node, ROLE_WORKER, &cluster->worker_keys[rank->worker],
                "contributor", &group_view_record, &view.view);
    }
    for (unsigned w = 0; w < WORKERS; w++) {
        if (!cluster->tell_worker[w] || cluster->tell_worker[w] > now || cluster->worker_back[w])
            continue;
        cluster->tell_worker[w] = 0;
        shard_order_t orders[COPIES_MAX];
        shard_orders_t all = {.shards = {orders, 0}, .groups = {&view.view, 1}};
        for (size_t i = 0; i < cluster->copies; i++)
            if (!cluster->placed[i].place_at && cluster->placed[i].worker == w)
                orders[all.shards.count++] =
                    (shard_order_t){"sim-1", i, cluster->placed[i].generation};
        inject (cluster, cluster->workers[w], ROLE_LOCAL, NULL, "aggregator", &shard_orders_record,
                &all);
    }
}

/*  Stands for a worker's agent: notes which shards are ready. */
typedef struct {
    cluster_t *cluster;
} agent_t;

static int agent_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)ctx;
    (void)error;
    memcpy (state, args, sizeof (agent_t));
    return 0;
}

static void agent_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)ctx;
    agent_t *self = state;
    const shard_states_t *states = message_body (message, shard_states);
    for (size_t i = 0; states && i < states->shards.count; i++) {
        const shard_state_t *shard = &states->shards.items[i];
        self->cluster->placed[shard->index].reported = shard->ready ? shard->generation : 0;
    }
}

static const behaviour_t agent_behaviour = {.name = "agent",
                                            .state_size = sizeof (agent_t),
                                            .start = agent_start,
                                            .receive = agent_receive};

/*  A shard is ready when it runs on its assigned worker and has the state of its part. */
static void watch_shards (cluster_t *cluster)
{
    for (size_t i = 0; i < cluster->copies; i++) {
        placed_t *placed = &cluster->placed[i];
        bool runs = !placed->place_at && !cluster->worker_back[placed->worker] &&
                    placed->reported == placed->generation &&
                    simulator_state (cluster->sim, cluster->workers[placed->worker], "shard",
                                     shard_instance ("sim-1", i));
        if (placed->ready == runs)
            continue;
        placed->ready = runs;
        changed (cluster, false);
    }
}

static int boot_worker (simulator_t *sim, unsigned node, void *context, nexus_error_t *error)
{
    /*  Shards keep the arrays of merges in files, however small they are. */
    static const aggregator_args_t args = {.threads_max = 1, .host = {"/var/tmp"}};
    child_t agent = {.behaviour = &agent_behaviour, .name = "agent", .args = &context};
    child_t child = {.behaviour = &aggregator_behaviour, .name = "aggregator", .args = &args};
    return simulator_spawn (sim, node, &agent, error) < 0
               ? -1
               : simulator_spawn (sim, node, &child, error);
}

static void start_rank (cluster_t *cluster, size_t index)
{
    rank_t *rank = &cluster->ranks[index];
    process_t *process = calloc (1, sizeof (*process));
    nexus_error_t error = no_error;
    assert_non_null (process);
    assert_true (rank->attempt < ATTEMPTS_MAX);
    rank->all[rank->attempt] = process;
    rank->process = process;
    rank->key = new_key (cluster);
    rank->running = true;
    char name[16];
    snprintf (name, sizeof (name), "r%zu.%u", index, (unsigned)rank->attempt);
    cluster->nodes++;
    rank->node = simulator_add_node (
        cluster->sim, &(simulator_node_t){.name = name, .key = rank->key, .role = ROLE_TASK});
    process->cluster = cluster;
    process->rank = index;
    process->args = (contributor_args_t){.job_id = "sim-1",
                                         .rank = index,
                                         .world = cluster->world,
                                         .attempt = rank->attempt,
                                         .agent = cluster->worker_keys[rank->worker],
                                         .timeout_ms = 600000,
                                         .leave_ms = 600000,
                                         .segment_bytes = cluster->segment_bytes,
                                         .shared = &process->shared};
    child_t contributor = {
        .behaviour = &contributor_behaviour, .name = "contributor", .args = &process->args};
    child_t program = {.behaviour = &program_behaviour, .name = "program", .args = &rank->process};
    assert_int_equal (simulator_spawn (cluster->sim, rank->node, &contributor, &error), 0);
    assert_int_equal (simulator_spawn (cluster->sim, rank->node, &program, &error), 0);
}

static unsigned choose_worker (cluster_t *cluster)
{
    return cluster->aborts ? 0 : (unsigned)(draw (cluster) % WORKERS);
}

static void crash_rank (cluster_t *cluster, size_t index)
{
    rank_t *rank = &cluster->ranks[index];
    if (!rank->running || rank->done || rank->attempt + 1 == ATTEMPTS_MAX)
        return;
    simulator_note (cluster->sim, "TEST crash rank %zu", index);
    simulator_crash (cluster->sim, rank->node);
    rank->running = false;
    rank->worker = choose_worker (cluster);
    rank->start_at = simulator_now (cluster->sim) + draw_ms (cluster, 100, 1500);
    changed (cluster, true);
}

/*  The ranks of a worker end with it. keeps: the worker returns so soon that its shards keep their
    placement and generation. */
static void crash_worker (cluster_t *cluster, unsigned w, bool keeps)
{
    if (cluster->worker_back[w])
        return;
    for (size_t i = 0; i < cluster->world; i++)
        if (cluster->ranks[i].worker == w && !cluster->ranks[i].done &&
            cluster->ranks[i].attempt + 1 == ATTEMPTS_MAX)
            return;
    for (size_t i = 0; i < cluster->world; i++)
        if (cluster->ranks[i].worker == w)
            crash_rank (cluster, i);
    simulator_note (cluster->sim, "TEST crash worker %u%s", w, keeps ? ", shards stay" : "");
    int64_t now = simulator_now (cluster->sim);
    simulator_crash (cluster->sim, cluster->workers[w]);
    cluster->worker_back[w] = now + draw_ms (cluster, 50, keeps ? 200 : 3000);
    for (size_t i = 0; i < cluster->copies; i++) {
        placed_t *placed = &cluster->placed[i];
        if (placed->worker == w)
            placed->reported = 0;
        if (placed->worker == w && !keeps && !placed->place_at)
            placed->place_at = now + draw_ms (cluster, 50, 1000);
    }
    changed (cluster, true);
}

static void recover (cluster_t *cluster)
{
    int64_t now = simulator_now (cluster->sim);
    for (unsigned w = 0; w < WORKERS; w++)
        if (cluster->worker_back[w] && cluster->worker_back[w] <= now) {
            simulator_restart (cluster->sim, cluster->workers[w]);
            cluster->worker_back[w] = 0;
            cluster->tell_worker[w] = now;
        }
    for (size_t i = 0; i < cluster->copies; i++) {
        placed_t *placed = &cluster->placed[i];
        const placed_t *other = &cluster->placed[(i + cluster->shards) % cluster->copies];
        unsigned w = (unsigned)(draw (cluster) % WORKERS);
        if (!placed->place_at || placed->place_at > now || cluster->worker_back[w] ||
            (other != placed && other->worker == w))
            continue;
        placed->place_at = 0;
        placed->worker = w;
        placed->generation++;
        placed->ready = placed->preferred = false;
        changed (cluster, true);
    }
    for (size_t i = 0; i < cluster->world; i++) {
        rank_t *rank = &cluster->ranks[i];
        if (rank->done && rank->running) {
            simulator_crash (cluster->sim, rank->node); /* its process has exited */
            rank->running = false;
            changed (cluster, false);
        } else if (!rank->running && !rank->done && rank->start_at <= now) {
            if (cluster->worker_back[rank->worker])
                continue;
            rank->attempt++;
            start_rank (cluster, i);
            changed (cluster, true);
        }
    }
}

static bool all_done (const cluster_t *cluster)
{
    for (size_t i = 0; i < cluster->world; i++)
        if (!cluster->ranks[i].done)
            return false;
    return true;
}

/*  Returns whether the group has recovered from the last fault. Data is lost if all nodes that
    have it fail together, so at least one step must pass between two faults. */
static bool is_whole (const cluster_t *cluster)
{
    for (size_t i = 0; i < cluster->world; i++)
        if (!cluster->ranks[i].done && !(cluster->ranks[i].running && cluster->ranks[i].pushed > 1))
            return false;
    for (size_t i = 0; i < cluster->copies; i++)
        if (!cluster->placed[i].ready)
            return false;
    return true;
}

/*  With one copy of each shard, the parameters of a lost shard must be in a rank on another
    worker. */
static bool keeps_parameters (const cluster_t *cluster, unsigned w)
{
    for (size_t i = 0; i < cluster->world; i++)
        if (cluster->ranks[i].running && !cluster->ranks[i].done && cluster->ranks[i].worker != w)
            return true;
    return cluster->copies > cluster->shards;
}

static void misfortune (cluster_t *cluster)
{
    for (size_t i = 0; i < cluster->world; i++)
        cluster->ranks[i].pushed = 0;
    unsigned w = (unsigned)(draw (cluster) % WORKERS);
    bool loses_state = cluster->copies == cluster->shards;
    switch (draw (cluster) % 5) {
    case 0:
    case 1:
        crash_rank (cluster, draw (cluster) % cluster->world);
        break;
    case 2:
        if (!(cluster->momentum && loses_state) && keeps_parameters (cluster, w))
            crash_worker (cluster, w, false);
        break;
    case 3:
        if (!(cluster->momentum && loses_state) && keeps_parameters (cluster, w))
            crash_worker (cluster, w, true);
        break;
    default: /* two processes at once */
        crash_rank (cluster, draw (cluster) % cluster->world);
        if (!(cluster->momentum && loses_state) && keeps_parameters (cluster, w))
            crash_worker (cluster, w, false);
        break;
    }
}

static unsigned takeovers;

static void change_roles (cluster_t *cluster)
{
    const size_t part = draw (cluster) % cluster->shards;
    placed_t *second = &cluster->placed[part + cluster->shards];
    if (!cluster->placed[part].ready || !second->ready)
        return;
    simulator_note (cluster->sim, "TEST the copies of part %zu change their roles", part);
    second->preferred = !second->preferred;
    takeovers++;
    changed (cluster, true);
}

static unsigned aborted_sums;

/*  Delays a GPU, and ends a rank that waits for it in a sum. */
static void abort_sum (cluster_t *cluster)
{
    int waiting = gpu_find_waiting ();
    if (waiting >= 0) {
        for (size_t i = 0; i < cluster->world; i++)
            cluster->ranks[i].pushed = 0;
        crash_rank (cluster, (size_t)waiting);
        gpu_end_delay ();
        aborted_sums++;
    } else if (gpu_delayed < 0 && is_whole (cluster))
        gpu_delayed = (int)(draw (cluster) % cluster->world);
}

/*  ---- a run
 * ----------------------------------------------------------------------------------------- */

static cluster_t *new_cluster (uint64_t seed)
{
    cluster_t *cluster = calloc (1, sizeof (*cluster));
    assert_non_null (cluster);
    cluster->random = seed * 77777;
    cluster->world = 1 + draw (cluster) % RANKS_MAX;
    cluster->shards = 1 + draw (cluster) % SHARDS_MAX;
    cluster->floats = 10 + draw (cluster) % (FLOATS_MAX - 10);
    cluster->copies = cluster->shards * (seed % 4 ? 2 : 1);
    cluster->momentum = seed % 3 != 0;
    cluster->two_sites = seed % 2 == 0;
    cluster->gpus = seed % 5 > 1;
    cluster->segment_bytes = seed % 5 > 2 ? 4 * CHUNK_BYTES : 0;
    return cluster;
}

static void set_up (cluster_t *cluster, uint64_t seed, const char *profile)
{
    cluster->epoch = 1;
    cluster->sim = simulator_new (seed, simulator_profile (profile));
    simulator_set (cluster->sim, SIMULATOR_CRASH_INTERVAL_MS, 0);
    simulator_set (cluster->sim, SIMULATOR_PAUSE_INTERVAL_MS, 0);
    if (simulator_setting (cluster->sim, SIMULATOR_LOSS) > 0.1)
        simulator_set (cluster->sim, SIMULATOR_LOSS, 0.1);
    const char *trace = getenv ("NEXUS_TRACE");
    if (trace)
        simulator_trace (cluster->sim, stderr);
    compute_reference (cluster);
    for (unsigned w = 0; w < WORKERS; w++) {
        char name[8];
        snprintf (name, sizeof (name), "w%u", w);
        cluster->worker_keys[w] = new_key (cluster);
        cluster->nodes++;
        cluster->workers[w] = simulator_add_node (
            cluster->sim,
            &(simulator_node_t){name, cluster->worker_keys[w], ROLE_WORKER, boot_worker, cluster});
    }
    for (size_t i = 0; i < cluster->copies; i++)
        cluster->placed[i] =
            (placed_t){.worker = (unsigned)(i % cluster->shards + i / cluster->shards) % WORKERS,
                       .generation = 1};
    for (size_t i = 0; i < cluster->world; i++) {
        cluster->ranks[i].worker = choose_worker (cluster);
        start_rank (cluster, i);
    }
    changed (cluster, true);
}

/*  Runs the cluster until all ranks are done, and frees it. */
static void run (cluster_t *cluster, uint64_t seed, const char *profile, bool misfortunes)
{
    set_up (cluster, seed, profile);
    int64_t next = draw_ms (cluster, 200, 3000);
    int64_t calm_at = MS_TO_NS (20000);
    bool calm = false;
    for (int slice = 0; slice < 60000 && !all_done (cluster) && !cluster->fault[0]; slice++) {
        int64_t now = simulator_now (cluster->sim);
        if (simulator_run (cluster->sim, MS_TO_NS (20), 0, NULL, NULL) == SIMULATOR_FAILED)
            fault (cluster, "%s", simulator_error (cluster->sim));
        watch_shards (cluster);
        recover (cluster);
        if (cluster->aborts)
            abort_sum (cluster);
        if (cluster->takeovers && !calm && slice % 40 == 39)
            change_roles (cluster);
        if (misfortunes && !calm && now >= next && is_whole (cluster)) {
            misfortune (cluster);
            next = now + draw_ms (cluster, 100, 3000);
        }
        if (!calm && now >= calm_at) {
            calm = true;
            uint64_t down = 0;
            for (unsigned node = 0; node < SIMULATOR_NODES_MAX && node < cluster->nodes; node++)
                if (!simulator_is_up (cluster->sim, node))
                    down |= SIMULATOR_NODE (node);
            simulator_stop_faults (cluster->sim, down);
        }
        tell (cluster);
    }
    if (!all_done (cluster))
        fault (cluster, "not done after %lld s",
               (long long)(simulator_now (cluster->sim) / 1000000000));
    if (cluster->fault[0])
        fprintf (stderr, "seed %llu (%s, %zu ranks, %zu of %zu shards, %zu floats, %s): %s\n",
                 (unsigned long long)seed, profile, cluster->world, cluster->shards,
                 cluster->copies, cluster->floats, cluster->momentum ? "momentum" : "no momentum",
                 cluster->fault);
    assert_int_equal (cluster->fault[0], 0);
    simulator_destroy (&cluster->sim);
    gpu_end_delay ();
    for (size_t i = 0; i < cluster->world; i++)
        for (size_t k = 0; k < ATTEMPTS_MAX && cluster->ranks[i].all[k]; k++) {
            free (cluster->ranks[i].all[k]->call.read_mark);
            free (cluster->ranks[i].all[k]);
        }
    free (cluster);
}

static uint64_t seeds (uint64_t usual)
{
    const char *text = getenv ("NEXUS_SEEDS");
    return text ? strtoull (text, NULL, 10) : usual;
}

static void run_seeds (const char *profile, uint64_t usual, bool misfortunes)
{
    uint64_t seed;
    const char *one = getenv ("NEXUS_SEED");
    if (one) {
        seed = strtoull (one, NULL, 10);
        run (new_cluster (seed), seed, profile, misfortunes);
        return;
    }
    for (seed = 1; seed <= seeds (usual); seed++)
        run (new_cluster (seed), seed, profile, misfortunes);
}

static void test_calm (void **state)
{
    (void)state;
    run_seeds ("calm", 6, false);
}

static void test_lossy (void **state)
{
    (void)state;
    run_seeds ("swarm", 20, false);
}

static void test_crashes (void **state)
{
    (void)state;
    run_seeds ("lan", 40, true);
}

static void test_crashes_and_losses (void **state)
{
    (void)state;
    run_seeds ("swarm", 60, true);
}

static void test_takeovers (void **state)
{
    (void)state;
    const char *one = getenv ("NEXUS_SEED");
    const uint64_t first = one ? strtoull (one, NULL, 10) : 1;
    for (uint64_t seed = first; seed <= (one ? first : seeds (16)); seed++) {
        cluster_t *cluster = new_cluster (seed);
        cluster->copies = 2 * cluster->shards;
        cluster->takeovers = true;
        cluster->merges = seed % 4 == 0;
        if (cluster->merges)
            cluster->momentum = cluster->gpus = false;
        run (cluster, seed, seed % 3 ? "swarm" : "lan", seed % 5 != 0);
    }
    assert_true (one || takeovers >= seeds (16));
}

static void test_merges (void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= seeds (24); seed++) {
        cluster_t *cluster = new_cluster (seed);
        cluster->merges = true;
        cluster->momentum = cluster->gpus = false;
        run (cluster, seed, seed % 3 ? "swarm" : "lan", true);
    }
    assert_true (repeated_merges >= seeds (24) / 2);
}

/*  The other GPUs get a wrong sum and no error. */
static void test_aborted_sums (void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= seeds (12); seed++) {
        cluster_t *cluster = new_cluster (seed);
        cluster->gpus = cluster->aborts = true;
        cluster->world = 2 + seed % 3;
        cluster->floats = FLOATS_MAX;
        run (cluster, seed, "lan", false);
    }
    assert_true (aborted_sums >= seeds (12));
}

/*  Four ranks train, and three of them complete a round. The last one may be slower. */
static void train_with_quorum (int64_t last_step_ms, pace_t paces[RANKS_MAX])
{
    cluster_t *cluster = new_cluster (1);
    cluster->world = RANKS_MAX;
    cluster->quorum = 3;
    cluster->paces = paces;
    for (size_t rank = 0; rank < RANKS_MAX; rank++)
        paces[rank] = (pace_t){.step_ms = rank + 1 < RANKS_MAX ? 100 : last_step_ms};
    run (cluster, 1, "calm", false);
}

/*  A rank that is five times slower costs the others at most 5 % of their speed, and does not make
    them late. */
static void test_quorum (void **state)
{
    (void)state;
    pace_t equal[RANKS_MAX], paces[RANKS_MAX];
    train_with_quorum (100, equal);
    train_with_quorum (500, paces);
    const pace_t *last = &paces[RANKS_MAX - 1];
    for (size_t rank = 0; rank + 1 < RANKS_MAX; rank++) {
        assert_true (paces[rank].took_ns * 95 <= equal[rank].took_ns * 100);
        assert_true (paces[rank].rounds == FREE_STEPS);
        assert_true (paces[rank].late <= FREE_STEPS / 20);
    }
    assert_in_range (last->rounds, FREE_STEPS / 6, FREE_STEPS / 4);
}

/*  Ranks of different speeds, of which two complete a round, while workers fail. */
static void test_quorum_and_crashes (void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= seeds (20); seed++) {
        pace_t paces[RANKS_MAX];
        cluster_t *cluster = new_cluster (seed);
        cluster->world = RANKS_MAX;
        cluster->shards = 1;
        cluster->copies = cluster->quorum = 2;
        cluster->floats = 10;
        cluster->momentum = cluster->gpus = false;
        cluster->paces = paces;
        for (size_t rank = 0; rank < RANKS_MAX; rank++)
            paces[rank] = (pace_t){.step_ms = 100 + 10 * (int64_t)rank};
        run (cluster, seed, "lan", true);
    }
}

/*  ---- planted bugs --------------------------------------------------------------------------- */

/*  The simulated GPUs have added contributions in the tests above. */
static void test_gpus_were_used (void **state)
{
    (void)state;
    if (!getenv ("NEXUS_SEED"))
        assert_true (simulated_sums > (getenv ("NEXUS_SEEDS") ? 0 : 500));
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_calm),
        cmocka_unit_test (test_quorum_and_crashes),
        cmocka_unit_test (test_lossy),
        cmocka_unit_test (test_crashes),
        cmocka_unit_test (test_crashes_and_losses),
        cmocka_unit_test (test_merges),
        cmocka_unit_test (test_takeovers),
        cmocka_unit_test (test_aborted_sums),
        cmocka_unit_test (test_quorum),
        cmocka_unit_test (test_gpus_were_used),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    cmocka_set_test_filter (getenv ("NEXUS_TEST"));
    if (run_all ())
        return 1;
    setenv ("CMOCKA_TEST_ABORT", "1", 1); /* the first failure is enough for a planted bug */
    return find_planted (PLANTED_AGGREGATION, run_all);
}
