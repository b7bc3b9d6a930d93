/*  merge_test - elastic rounds stay correct while ranks and workers come and go

    Ranks of different speeds merge two tensors. They are killed, freeze, are replaced while they
    still run, and join. Workers crash or freeze, and the network loses, repeats and reorders
    messages. The test sees only what ranks see, and checks:

    1. A contribution counts at most once in a chunk. One that was accepted counts, also after the loss
       of a worker. One that was rejected, has NaN, or comes from a replaced process does not.
    2. One version of a chunk has the same bits in every rank, and a serial replay gives them.
    3. What encoding loses is only delayed.
    4. A lost or frozen rank delays a round by at most the grace.
    5. The versions of a rank fall only with a new timeline.
    6. The memory of a shard is bounded. When the faults stop, all ranks have the same parameters.
    7. All that also holds with two sites. Without faults, the contributions of a site leave it once.

    Each contribution *marks* an element of its own in each chunk, so the parameters show when it has
    counted, and how much. Encoded contributions are noise instead.
    NEXUS_SEEDS sets the number of seeds, NEXUS_SEED selects one, and NEXUS_TEST a test. */
#include "actors/aggregator/shard/merge_round.h"
#include "find_planted.h"
#include "merge_world.h"

#include <math.h>

enum {
    TENSORS = 2,
    ELEMENTS = CHUNK_BYTES / sizeof (float),
    CHUNKS = 3,
    MARKS = 600, /* the elements of the last chunk */
    FLOATS = (CHUNKS - 1) * ELEMENTS + MARKS,
    VERSIONS = 1000,
    TIMELINES = 4,
    ROUND_MS = 400,
    GRACE_MS = 250,
    FAULTS_MS = 15000,
    LAST_MERGES = 4 /* of each rank and tensor, with weight 0 */
};
#define MOMENTUM 0.5

static const char *const names[TENSORS] = {"a", "b"};

typedef struct {
    const char *profile;
    data_codec_t codec;
    bool ranks_fail, workers_fail;
    bool parts_fail; /* both copies at once: then accepted contributions may be lost */
    bool restores;   /* new timelines begin */
    bool is_timed;   /* no merge may take much longer than the grace */
    bool is_steady;  /* the first ranks always push the same, and no other one joins */
    bool has_sites;
    bool wants_int2; /* except the last rank, whose library is older */
    bool has_quorum; /* ranks push gradients, as nexus_push_pull does */
    bool takeovers;  /* ready copies change their roles */
} scenario_t;

typedef struct {
    double weight;
    bool is_accepted;  /* its call has succeeded */
    bool is_forbidden; /* it must not count */
    bool is_rejected[CHUNKS];
} mark_t;

/*  What the ranks have seen of a chunk. */
typedef struct {
    uint64_t hashes[VERSIONS]; /* 0: none has seen it */
    uint64_t newest;
    uint64_t counted_in[MARKS]; /* the first version in which a mark was seen; 0: none */
    double gradient[MARKS];     /* what it has added to that version; 0: not known */
} history_t;

typedef struct {
    bool is_set;
    size_t mark_count;
    mark_t marks[MARKS];
    history_t chunks[CHUNKS];
} ledger_t;

typedef struct trial trial_t;

typedef enum { AT_JOIN, AT_BASE, AT_MERGE } at_t;

/*  A rank's process. It is kept after a crash, because lent buffers must stay valid. */
typedef struct {
    trial_t *trial;
    size_t rank;
    unsigned node;
    contributor_args_t args;
    contributor_shared_t shared;
    contributor_call_t call;
    int64_t shape;
    uint8_t expected;
    float base[TENSORS][FLOATS], model[TENSORS][FLOATS], sent[FLOATS];

    at_t at;
    size_t tensor;
    uint64_t timeline;
    uint64_t rounds[TENSORS];           /* the last ones that it has sent */
    uint64_t versions[TENSORS][CHUNKS]; /* of the base */
    chunk_push_t flights[CHUNKS];       /* of the open call; ticket 0: it has its result */
    chunk_push_t last_push;             /* a contribution, without its texts */
    mark_t *mark;                       /* of the open call; or NULL */
    bool must_conflict;                 /* that is for a timeline which was replaced */
    bool is_calling, was_frozen;
    bool is_outcast; /* it was replaced, and all shards know that */
    int64_t begun_ns;
    unsigned merges, last_merges;
} process_t;

struct trial {
    world_t world; /* first */
    scenario_t scenario;
    process_t *processes[SIMULATOR_NODES_MAX]; /* by node */
    uint64_t timeline;
    ledger_t ledgers[TIMELINES][TENSORS];
    unsigned
        crossings;  /* contributions and results that have reached or left the site of the shards */
    bool is_ending; /* all weights are 0 */
    char fault[400];
};

/*  What has happened in all trials. */
static struct {
    unsigned late, rejected, catch_ups, conflicts, outcasts, replayed, collections,
        refused_collections, in_int2;
} seen;

static void fault (trial_t *trial, const char *format, ...) __attribute__ ((format (printf, 2, 3)));
static void fault (trial_t *trial, const char *format, ...)
{
    va_list args;
    va_start (args, format);
    if (!trial->fault[0])
        vsnprintf (trial->fault, sizeof (trial->fault), format, args);
    va_end (args);
}

static size_t count_tensors (const trial_t *trial)
{
    return trial->scenario.has_quorum ? 1 : TENSORS;
}

static ledger_t *ledger_of (const process_t *self)
{
    return &self->trial->ledgers[self->timeline][self->tensor];
}

static bool is_current (const process_t *self)
{
    const rank_t *rank = &self->trial->world.ranks[self->rank];
    return rank->runs && rank->node == self->node;
}

/*  ---- what the ranks see --------------------------------------------------------------------- */

static float noise (uint64_t seed, size_t i)
{
    uint64_t z = (seed * 1000003 + i + 1) * UINT64_C (0x9e3779b97f4a7c15);
    z = (z ^ z >> 29) * UINT64_C (0xbf58476d1ce4e5b9);
    return (float)((z ^ z >> 32) % 20001) / 10000.0F - 1.0F;
}

/*  Notes the marks that a newer version has. Each has added 1 / weight, so in the weighted mean it is
    1 / the weight of its round. */
static void find_new_marks (const ledger_t *ledger, history_t *history, uint64_t version,
                            const float *values, bool has_quorum)
{
    double weight = 0;
    for (size_t k = 0; k < ledger->mark_count; k++)
        if (!history->counted_in[k] && values[k] != 0) {
            history->counted_in[k] = version;
            weight += ledger->marks[k].weight;
        }
    for (size_t k = 0; k < ledger->mark_count; k++)
        if (history->counted_in[k] == version &&
            has_quorum) /* gradients without marks count, too */
            history->gradient[k] = -(double)values[k];
        else if (history->counted_in[k] == version && version == history->newest + 1)
            history->gradient[k] = 1 / weight;
    history->newest = version;
}

/*  Returns an element after so many steps of Nesterov, if only the first one has a gradient. */
static double replay (double gradient, double momentum, uint64_t steps)
{
    return -gradient * (1 - pow (momentum, (double)steps + 1)) / (1 - momentum);
}

static void check_marks (const process_t *self, size_t chunk, uint64_t version, const float *values)
{
    trial_t *trial = self->trial;
    ledger_t *ledger = ledger_of (self);
    history_t *history = &ledger->chunks[chunk];
    bool has_quorum = trial->scenario.has_quorum;
    if (version <= history->newest)
        return;
    find_new_marks (ledger, history, version, values, has_quorum);
    for (size_t k = 0; k < MARKS; k++) {
        if (history->counted_in[k] && history->gradient[k] == 0)
            continue;
        double expected = replay (history->gradient[k], has_quorum ? 0 : MOMENTUM,
                                  version - history->counted_in[k] + 1);
        seen.replayed += history->counted_in[k] == version;
        if (!(fabs ((double)values[k] - expected) <= 1e-4 * fabs (expected)))
            fault (trial, "version %llu of chunk %zu: element %zu is %g, but the replay gives %g",
                   (unsigned long long)version, chunk, k, (double)values[k], expected);
    }
}

static void check_base (const process_t *self)
{
    trial_t *trial = self->trial;
    for (size_t chunk = 0; chunk < CHUNKS && !trial->scenario.parts_fail; chunk++) {
        const float *values = &self->base[self->tensor][chunk * ELEMENTS];
        uint64_t version = self->versions[self->tensor][chunk];
        assert_true (version < VERSIONS);
        uint64_t *known = &ledger_of (self)->chunks[chunk].hashes[version];
        uint64_t hash = chunk_hash (values, MARKS * sizeof (float));
        if (*known && *known != hash)
            fault (trial, "rank %zu has other bits of version %llu of chunk %zu", self->rank,
                   (unsigned long long)version, chunk);
        *known = hash;
        if (trial->scenario.codec == CODEC_NONE)
            check_marks (self, chunk, version, values);
    }
}

/*  Reads the versions of single chunks from the messages of a rank. */
static bool is_old (const trial_t *trial, unsigned node)
{
    const process_t *process = trial->processes[node];
    return process && process->rank == RANKS - 1;
}

static bool has_int2 (const message_t *message)
{
    const chunk_push_t *push = message_body (message, chunk_push);
    const chunk_result_t *result = message_body (message, chunk_result);
    const replica_merge_step_t *step = message_body (message, replica_merge_step);
    const replica_merge_state_t *state = message_body (message, replica_merge_state);
    return (push && push->codec == CODEC_INT2) || (result && result->codec == CODEC_INT2) ||
           (step && (step->step.codec == CODEC_INT2 || step->step.result_codec == CODEC_INT2)) ||
           (state && state->state.codec == CODEC_INT2);
}

static void watch (simulator_t *sim, void *context, unsigned node, bool received,
                   const message_t *message)
{
    (void)sim;
    trial_t *trial = context;
    process_t *self = trial->processes[node];
    const chunk_push_t *push = message_body (message, chunk_push);
    const chunk_result_t *result = message_body (message, chunk_result);
    if (received && has_int2 (message) && is_old (trial, node))
        fault (trial, "node %u has got int2, which it does not know", node);
    seen.in_int2 += result && has_int2 (message);
    const bool is_at_shard = node < WORKERS && !self && (received ? push : (const void *)result);
    if (is_at_shard && (push ? push->shard : result->shard) < SHARD_RELAY) {
        trial->crossings += message->payload != NULL;
        seen.collections += push && push->collected.count;
        seen.refused_collections += result && result->status == CHUNK_ALONE;
    }
    if (self && push && !received && (push->mode == PUSH_CONTRIBUTE || push->mode == PUSH_READ)) {
        self->flights[push->chunk] = *push;
        if (push->sequence)
            self->last_push = *push;
    }
    for (size_t chunk = 0; self && result && received && chunk < CHUNKS; chunk++) {
        uint64_t *version = &self->versions[self->tensor][chunk];
        chunk_push_t *flight = &self->flights[chunk];
        if (result->status != CHUNK_DONE || result->ticket != flight->ticket ||
            result->shard != flight->shard || result->generation != flight->generation)
            continue;
        if (result->step < flight->base_version)
            fault (trial, "rank %zu: version %llu of chunk %zu after %llu", self->rank,
                   (unsigned long long)result->step, chunk,
                   (unsigned long long)flight->base_version);
        *version = result->step;
        flight->ticket = 0;
        seen.catch_ups += result->changes > 1;
        if (self->mark)
            self->mark->is_rejected[chunk] = result->rejected;
    }
}

/*  ---- the program of a rank ------------------------------------------------------------------ */

/*  Runs on the contributor. */
static void call_ended (contributor_call_t *call, context_t *ctx)
{
    (void)call;
    address_t program = address_local ("program", 0);
    context_send (ctx, &program, &done_record, &(done_t){0});
}

static contributor_call_t *prepare_call (process_t *self)
{
    bool merges = !self->trial->scenario.has_quorum;
    self->shape = FLOATS;
    self->call = (contributor_call_t){.terms = {.operation = OPERATION_UPDATE,
                                                .tensor = names[self->tensor],
                                                .shape = {&self->shape, 1},
                                                .count = FLOATS,
                                                .codec = (int)self->trial->scenario.codec,
                                                .timeline = merges ? self->timeline : 0},
                                      .output = self->base[self->tensor],
                                      .merge = {.has_base = merges},
                                      .ended = call_ended};
    return &self->call;
}

/*  Any rank sets the parameters, to zeros, until one of them has succeeded. */
static void prepare_base (process_t *self)
{
    contributor_call_t *call = prepare_call (self);
    call->reads = true;
    call->input = call->output;
    call->merge.only_reads = ledger_of (self)->is_set && call->merge.has_base;
    if (!call->merge.only_reads)
        memset (call->output, 0, sizeof (self->base[0]));
}

/*  Changes the model, and returns the weight of that. */
static double train (process_t *self)
{
    trial_t *trial = self->trial;
    ledger_t *ledger = ledger_of (self);
    float *model = self->model[self->tensor];
    double weight = trial->scenario.is_steady || trial->scenario.has_quorum
                        ? 1
                        : (double)(1U << draw (&trial->world, 4) >> 1);
    if (trial->is_ending || weight == 0 || ledger->mark_count == MARKS)
        return 0;
    if (trial->scenario.codec != CODEC_NONE) {
        for (size_t i = 0; i < FLOATS; i++)
            model[i] -= noise (trial->scenario.is_steady ? self->rank : trial->world.random, i);
        return weight;
    }
    for (size_t chunk = 0; chunk < CHUNKS; chunk++)
        model[chunk * ELEMENTS + ledger->mark_count] -= (float)(1 / weight);
    self->mark = &ledger->marks[ledger->mark_count++];
    *self->mark = (mark_t){.weight = weight, .is_forbidden = self->is_outcast};
    seen.outcasts += self->is_outcast;
    return weight;
}

static void prepare_gradient (process_t *self)
{
    contributor_call_t *call = prepare_call (self);
    train (self);
    for (size_t i = 0; i < FLOATS; i++)
        self->sent[i] = self->base[0][i] - self->model[0][i];
    call->uses_job = true;
    call->input = self->sent;
}

/*  The clock stands for the coordinator. */
static uint64_t find_round (const trial_t *trial)
{
    return (uint64_t)(simulator_now (trial->world.sim) / MS_TO_NS (ROUND_MS)) + 1;
}

static void prepare_merge (process_t *self)
{
    trial_t *trial = self->trial;
    contributor_call_t *call = prepare_call (self);
    call->weight = train (self);
    memcpy (self->sent, self->model[self->tensor], sizeof (self->sent));
    self->expected = 0;
    for (size_t i = 0; i < RANKS; i++)
        if (trial->world.ranks[i].runs)
            self->expected |= (uint8_t)(1U << i);
    self->must_conflict =
        self->timeline < trial->timeline && trial->ledgers[trial->timeline][self->tensor].is_set;
    call->terms.reduction = REDUCTION_MEAN;
    call->terms.update =
        (update_terms_t){.optimizer = OPTIMIZER_NESTEROV, .learning_rate = 1, .momentum = MOMENTUM};
    call->merge.sent = self->sent;
    call->merge.wants_int2 = trial->scenario.wants_int2 && !is_old (trial, self->node);
    call->merge.round = self->rounds[self->tensor] = find_round (trial);
    call->merge.grace_us = (uint64_t)GRACE_MS * 1000;
    call->merge.expected = (record_bytes_t){&self->expected, 1};
}

static void program_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    (void)data;
    process_t *self = *(process_t **)state;
    address_t contributor = address_local ("contributor", 0);
    self->mark = NULL;
    self->must_conflict = false;
    if (self->at == AT_BASE)
        prepare_base (self);
    else if (self->trial->scenario.has_quorum)
        prepare_gradient (self);
    else
        prepare_merge (self);
    self->is_calling = true;
    self->was_frozen = false;
    self->begun_ns = simulator_now (self->trial->world.sim);
    context_send (ctx, &contributor, &call_start_record,
                  &(call_start_t){.call = (uintptr_t)&self->call});
}

static void end_merge (process_t *self)
{
    trial_t *trial = self->trial;
    const contributor_call_t *call = &self->call;
    float *model = self->model[self->tensor];
    int64_t took_ms = (simulator_now (trial->world.sim) - self->begun_ns) / 1000000;
    if (trial->scenario.is_timed && !self->was_frozen && self->merges && took_ms > GRACE_MS + 20)
        fault (trial, "a merge of rank %zu has taken %lld ms", self->rank, (long long)took_ms);
    if (self->must_conflict && is_current (self))
        fault (trial, "rank %zu has merged in a timeline that was replaced", self->rank);
    for (size_t i = 0; i < FLOATS; i++)
        model[i] = self->base[self->tensor][i] +
                   (trial->scenario.codec == CODEC_NONE ? 0 : model[i] - self->sent[i]);
    /*  The first gradient of a process may repeat a step of the process before. */
    if (self->mark)
        self->mark->is_accepted = self->merges || !trial->scenario.has_quorum;
    self->merges++;
    self->last_merges++;
    for (unsigned i = 0; (self->mark || call->weight > 0) && i < trial->world.nodes; i++)
        if (trial->processes[i])
            trial->processes[i]->last_merges = 0;
    seen.late += call->late;
    seen.rejected += call->rejected;
}

static void read_again (process_t *self)
{
    self->at = AT_BASE;
    self->tensor = 0;
    self->timeline = self->trial->timeline;
}

static void end_call (process_t *self)
{
    /*  A shard that was replaced may serve the ranks that were replaced with it. */
    if (is_current (self))
        check_base (self);
    else
        self->mark = NULL;
    if (self->at == AT_MERGE) {
        end_merge (self);
    } else {
        memcpy (self->model[self->tensor], self->base[self->tensor], sizeof (self->model[0]));
        ledger_of (self)->is_set = true;
    }
    self->tensor = (self->tensor + 1) % count_tensors (self->trial);
    if (!self->tensor)
        self->at = AT_MERGE;
    if (self->timeline < self->trial->timeline && !self->rank) /* the others learn it from shards */
        read_again (self);
}

/*  Ranks 0 to 2 are in time. Rank 3 is often late, and rank 4 misses rounds. */
static int64_t choose_pause_ns (process_t *self)
{
    static const uint64_t slowness_ms[RANKS] = {10, 30, 100, 500, 2000};
    trial_t *trial = self->trial;
    int64_t opens_ns = MS_TO_NS ((int64_t)self->rounds[self->tensor] * ROUND_MS);
    int64_t wait_ns = opens_ns - simulator_now (trial->world.sim);
    if (self->at != AT_MERGE)
        return 0;
    if (trial->scenario.has_quorum)
        wait_ns = MS_TO_NS (100);
    uint64_t slow_ms = self->tensor || trial->is_ending ? 10 : slowness_ms[self->rank];
    return (wait_ns > 0 ? wait_ns : 0) + MS_TO_NS (1 + (int64_t)draw (&trial->world, slow_ms));
}

static void program_receive (void *state, context_t *ctx, const message_t *message)
{
    process_t *self = *(process_t **)state;
    trial_t *trial = self->trial;
    const failure_t *failure = message_body (message, failure);
    const nexus_error_t *error = &self->call.error;
    bool is_replaced = error->code == NEXUS_CONFLICT && self->timeline < trial->timeline;
    bool is_lost = error->code == NEXUS_NOT_FOUND && trial->scenario.parts_fail;
    self->is_calling = false;
    seen.conflicts += is_replaced;
    if (failure || (error->code != NEXUS_OK && !is_replaced && !is_lost)) {
        if (is_current (self))
            fault (trial, "rank %zu: %s", self->rank, failure ? failure->text : error->text);
        return;
    }
    if (self->at == AT_JOIN || error->code != NEXUS_OK)
        read_again (self);
    else
        end_call (self);
    context_after (ctx, choose_pause_ns (self), 0);
}

static int program_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    address_t contributor = address_local ("contributor", 0);
    memcpy (state, args, sizeof (process_t *));
    context_request (ctx, &contributor, &contributor_join_record,
                     &(contributor_join_t){.timeout_ms = 3600000}, 36000000);
    return 0;
}

static void start_process (world_t *world, size_t index)
{
    static const behaviour_t behaviour = {.name = "program",
                                          .state_size = sizeof (process_t *),
                                          .start = program_start,
                                          .receive = program_receive,
                                          .timer = program_timer};
    nexus_error_t error;
    trial_t *trial = (trial_t *)world;
    const rank_t *rank = &world->ranks[index];
    process_t *self = trial->processes[rank->node] = calloc (1, sizeof (*self));
    assert_non_null (self);
    self->trial = trial;
    self->rank = index;
    self->node = rank->node;
    self->args = (contributor_args_t){.job_id = JOB_ID,
                                      .rank = index,
                                      .world = RANKS,
                                      .attempt = rank->attempt,
                                      .agent = world->workers[rank->worker].key,
                                      .timeout_ms = 600000,
                                      .shared = &self->shared};
    child_t contributor = {
        .behaviour = &contributor_behaviour, .name = "contributor", .args = &self->args};
    child_t program = {.behaviour = &behaviour,
                       .name = "program",
                       .args = (const void *)&trial->processes[rank->node]};
    assert_int_equal (simulator_spawn (world->sim, rank->node, &contributor, &error), 0);
    assert_int_equal (simulator_spawn (world->sim, rank->node, &program, &error), 0);
}

/*  ---- faults --------------------------------------------------------------------------------- */

/*  A contributor refuses NaN itself, so the test sends that in its name. */
static void push_nan (trial_t *trial, const process_t *process)
{
    uint8_t *data;
    world_t *world = &trial->world;
    chunk_push_t push = process->last_push;
    if (!push.sequence || push.shard >= SHARD_RELAY || process->timeline != push.terms.timeline)
        return;
    push.job_id = JOB_ID;
    push.terms.tensor = names[0];
    push.terms.shape = process->call.terms.shape;
    push.fault = "";
    push.expected = (record_bytes_t){0};
    push.ticket = 1;
    push.sequence = UINT32_MAX;
    push.weight = 1;
    push.codec = CODEC_NONE;
    push.base_version = process->versions[0][push.chunk];
    size_t count = chunk_count (FLOATS, CHUNK_BYTES, push.chunk);
    payload_t *payload = payload_alloc (count * sizeof (float), &data);
    memset (data, 0, payload->size);
    memcpy (data + (MARKS - 1) * sizeof (float), &(float){NAN}, sizeof (float));
    address_t from = address_remote (simulator_key (world->sim, process->node), "contributor", 0);
    address_t to = address_local ("shard", shard_instance (JOB_ID, push.shard));
    inject (world, world->workers[world->placed[push.shard].worker].node, ROLE_TASK, &from, &to,
            &chunk_push_record, &push, payload);
}

static void harm_rank (trial_t *trial, size_t index)
{
    world_t *world = &trial->world;
    process_t *process = trial->processes[world->ranks[index].node];
    switch (draw (world, 5)) {
    case 0:
        lose_rank (world, index, true);
        break;
    case 1:
        lose_rank (world, index, false);
        break;
    case 2:
        push_nan (trial, process);
        /*  A program that writes into its base must get the right bits with the next merge. */
        if (trial->scenario.codec != CODEC_NONE && process->at == AT_MERGE && !process->is_calling)
            process->base[process->tensor][0] += 1;
        break;
    default:
        process->was_frozen = true;
        freeze (world, process->node, draw_time (world, 300, 3500));
        break;
    }
}

static void harm_worker (trial_t *trial)
{
    world_t *world = &trial->world;
    size_t shard = draw (world, world->copies);
    unsigned w = world->placed[shard].worker, other = other_copy (world, shard)->worker;
    worker_fate_t fate = (worker_fate_t)draw (world, WORKER_FATES);
    bool has_survivor = false;
    for (size_t i = 0; i < RANKS; i++) {
        const rank_t *rank = &world->ranks[i];
        has_survivor |= rank->runs && rank->worker != w && rank->worker != other &&
                        trial->processes[rank->node]->merges;
    }
    if (trial->scenario.parts_fail ? !has_survivor : !can_spare (world, w))
        return;
    lose_worker (world, w, fate);
    if (trial->scenario.parts_fail)
        lose_worker (world, other, WORKER_CRASHES);
}

static void change_roles (world_t *world)
{
    const size_t part = draw (world, world->parts);
    placed_t *second = &world->placed[part + world->parts];
    if (!world->placed[part].ready || !second->ready)
        return;
    simulator_note (world->sim, "TEST the copies of part %zu change their roles", part);
    second->preferred = !second->preferred;
    announce_view (world);
}

static void harm (trial_t *trial)
{
    world_t *world = &trial->world;
    const scenario_t *scenario = &trial->scenario;
    size_t rank = draw (world, RANKS);
    uint64_t kind = draw (world, 10);
    if (world->nodes + 2 * RANKS > SIMULATOR_NODES_MAX)
        return;
    if (scenario->restores && !kind && trial->timeline + 1 < TIMELINES)
        trial->timeline++;
    else if (scenario->takeovers && kind % 2)
        change_roles (world);
    else if (scenario->workers_fail && kind < 6)
        harm_worker (trial);
    else if (scenario->ranks_fail && world->ranks[rank].runs && (!scenario->parts_fail || kind > 7))
        harm_rank (trial, rank);
}

/*  A process that was replaced runs on for a few pushes after all workers have heard of that. */
static void watch_replaced (trial_t *trial)
{
    world_t *world = &trial->world;
    bool are_told = true;
    for (unsigned w = 0; w < WORKERS; w++)
        are_told &= !world->workers[w].tell_at && !world->workers[w].back_at;
    for (unsigned node = 0; node < world->nodes; node++) {
        process_t *process = trial->processes[node];
        if (!process || is_current (process) || world->killed & SIMULATOR_NODE (node))
            continue;
        if (process->is_outcast && (trial->is_ending || !draw (world, 50))) {
            simulator_crash (world->sim, node);
            world->killed |= SIMULATOR_NODE (node);
            world->thaw_at[node] = 0;
        }
        process->is_outcast |= are_told;
    }
}

/*  ---- the end of a trial --------------------------------------------------------------------- */

static bool has_ended (const trial_t *trial)
{
    for (size_t i = 0; i < RANKS; i++) {
        const rank_t *rank = &trial->world.ranks[i];
        if (rank->start_at == INT64_MAX)
            continue;
        const process_t *process = trial->processes[rank->node];
        if (!rank->runs || process->last_merges < LAST_MERGES * TENSORS ||
            process->timeline < trial->timeline)
            return false;
    }
    for (unsigned w = 0; w < WORKERS; w++)
        if (trial->world.workers[w].tell_at)
            return false; /* it may still run a shard that was replaced */
    return trial->is_ending;
}

static void check_counted (trial_t *trial, const ledger_t *ledger, bool is_last)
{
    for (size_t k = 0; k < ledger->mark_count; k++)
        for (size_t chunk = 0; chunk < CHUNKS; chunk++) {
            const mark_t *mark = &ledger->marks[k];
            bool is_barred = mark->is_forbidden || mark->is_rejected[chunk];
            bool has_counted = ledger->chunks[chunk].counted_in[k];
            if (has_counted && is_barred)
                fault (trial, "contribution %zu has counted in chunk %zu, but must not", k, chunk);
            if (!has_counted && !is_barred && mark->is_accepted && is_last)
                fault (trial, "contribution %zu was accepted, but chunk %zu lacks it", k, chunk);
        }
}

/*  An idle chunk has parameters, momentum, two residuals, and changes that are smaller than an array. */
static void check_memory (trial_t *trial)
{
    const world_t *world = &trial->world;
    double held = 0;
    for (unsigned w = 0; w < WORKERS; w++)
        held += metric_value (metrics_gauge (simulator_metrics (world->sim, world->workers[w].node),
                                             "nexus_aggregator_held_bytes", "", NULL));
    const size_t bytes = world->copies / world->parts * TENSORS * FLOATS * sizeof (float);
    double arrays = held / (double)bytes;
    if (arrays < 1 || arrays > 5.5)
        fault (trial, "each copy holds %.1f times the parameters", arrays);
}

/*  In Nesterov's recursion, errors of half a unit of int8 in the pushes, the mean and the change add up
    to a few units. They must not grow with the number of rounds. */
static void check_steady (trial_t *trial, const process_t *process)
{
    const double unit = 2.0 / 127;
    uint64_t rounds = process->versions[0][0];
    assert_true (rounds > 30);
    /*  One push and one result in each round, and a few for the start. */
    if (trial->scenario.has_sites && trial->crossings > 2 * (rounds + 4) * CHUNKS * TENSORS)
        fault (trial, "%u payloads have crossed the sites in %llu rounds", trial->crossings,
               (unsigned long long)rounds);
    for (size_t i = 0; i < FLOATS; i++) {
        double mean = 0, expected = 0;
        for (size_t rank = 0; rank < MIN_RANKS; rank++)
            mean += (double)noise (rank, i) / MIN_RANKS;
        for (uint64_t steps = 1; steps <= rounds; steps++)
            expected += replay (mean, MOMENTUM, steps);
        if (fabs ((double)process->base[0][i] - expected) > 2 * unit)
            fault (trial, "element %zu is %g after %llu encoded rounds, and %g without encoding", i,
                   (double)process->base[0][i], (unsigned long long)rounds, expected);
    }
}

static void check_end (trial_t *trial)
{
    const scenario_t *scenario = &trial->scenario;
    const process_t *first = trial->processes[trial->world.ranks[0].node];
    for (size_t timeline = 1; timeline <= trial->timeline && !scenario->parts_fail; timeline++)
        for (size_t tensor = 0; tensor < TENSORS; tensor++)
            check_counted (trial, &trial->ledgers[timeline][tensor], timeline == trial->timeline);
    for (size_t i = 1; i < RANKS; i++) {
        const rank_t *rank = &trial->world.ranks[i];
        if (rank->runs &&
            memcmp ((const void *)first->base, (const void *)trial->processes[rank->node]->base,
                    sizeof (first->base)) != 0)
            fault (trial, "ranks 0 and %zu end with different parameters", i);
    }
    if (!scenario->has_quorum)
        check_memory (trial);
    if (scenario->is_steady)
        check_steady (trial, first);
}

/*  ---- trials --------------------------------------------------------------------------------- */

static trial_t *new_trial (const scenario_t *scenario, uint64_t seed)
{
    trial_t *trial = calloc (1, sizeof (*trial));
    assert_non_null (trial);
    world_t *world = &trial->world;
    trial->scenario = *scenario;
    trial->timeline = 1;
    world->random = seed * 77777;
    world->parts = 1 + draw (world, 2);
    world->copies = world->parts * (scenario->parts_fail && seed % 2 ? 1 : 2);
    world->view_ms = scenario->is_timed || scenario->is_steady ? 1 : seed % 2 ? 300 : 1200;
    world->spills = seed % 4 == 1;
    world->has_sites = scenario->has_sites;
    world->rank_workers = scenario->has_sites && scenario->is_steady ? 2 : 0;
    world->start_process = start_process;
    world_start (world, seed, scenario->profile);
    for (size_t i = MIN_RANKS; i < RANKS; i++)
        if (scenario->is_steady || (i == 2 && seed % 3 == 0))
            world->ranks[i].start_at = INT64_MAX; /* it stays vacant */
    simulator_watch (world->sim, watch, trial);
    return trial;
}

static void run_trial (const scenario_t *scenario, uint64_t seed)
{
    trial_t *trial = new_trial (scenario, seed);
    world_t *world = &trial->world;
    int64_t harm_at = draw_time (world, 1500, 3000);
    while (!has_ended (trial) && !trial->fault[0]) {
        world_mend (world);
        if (simulator_run (world->sim, MS_TO_NS (20), 0, NULL, NULL) == SIMULATOR_FAILED)
            fault (trial, "%s", simulator_error (world->sim));
        watch_replaced (trial);
        if (!trial->is_ending && is_due (world, harm_at)) {
            harm (trial);
            harm_at = draw_time (world, 100, 1200);
        }
        if (!trial->is_ending && is_due (world, MS_TO_NS (FAULTS_MS + ROUND_MS / 2))) {
            trial->is_ending = true;
            simulator_stop_faults (world->sim, world->killed);
        }
        if (is_due (world, MS_TO_NS (FAULTS_MS + 100000)))
            fault (trial, "the ranks do not come to an end");
    }
    if (!trial->fault[0])
        check_end (trial);
    bool has_failed = trial->fault[0];
    if (has_failed)
        fprintf (stderr, "seed %llu (%s, %zu shards of %zu parts), %lld ms: %s\n",
                 (unsigned long long)seed, scenario->profile, world->copies, world->parts,
                 (long long)(simulator_now (world->sim) / 1000000), trial->fault);
    simulator_destroy (&world->sim);
    for (unsigned node = 0; node < world->nodes; node++)
        free (trial->processes[node]);
    free (trial);
    assert_false (has_failed);
}

static void run_seeds (uint64_t usual, scenario_t scenario)
{
    const char *one = getenv ("NEXUS_SEED"), *many = getenv ("NEXUS_SEEDS");
    uint64_t first = one ? strtoull (one, NULL, 10) : 1;
    uint64_t last = one ? first : many ? strtoull (many, NULL, 10) : usual;
    for (uint64_t seed = first; seed <= last; seed++)
        run_trial (&scenario, seed);
}

static void test_ranks_fail (void **state)
{
    (void)state;
    run_seeds (4, (scenario_t){"calm", CODEC_NONE, .ranks_fail = true, .is_timed = true});
}

static void test_encoding_loses_nothing (void **state)
{
    (void)state;
    run_seeds (1, (scenario_t){"calm", CODEC_INT8, .is_steady = true});
}

static void test_encoded (void **state)
{
    (void)state;
    run_seeds (2, (scenario_t){"lan", CODEC_BFLOAT16, .ranks_fail = true});
    run_seeds (4, (scenario_t){"lan", CODEC_INT4, .ranks_fail = true, .workers_fail = true});
    run_seeds (4, (scenario_t){"swarm", CODEC_INT8, .ranks_fail = true, .workers_fail = true});
}

static void test_int2 (void **state)
{
    (void)state;
    for (int sites = 0; sites < 2; sites++)
        run_seeds (6, (scenario_t){"lan", CODEC_AUTO, .ranks_fail = true, .workers_fail = true,
                                   .has_sites = sites, .wants_int2 = true});
}

static void test_workers_fail (void **state)
{
    (void)state;
    run_seeds (12, (scenario_t){"lan", CODEC_NONE, .ranks_fail = true, .workers_fail = true});
    run_seeds (12, (scenario_t){"wan", CODEC_NONE, .ranks_fail = true, .workers_fail = true});
    run_seeds (12, (scenario_t){"swarm", CODEC_NONE, .ranks_fail = true, .workers_fail = true});
}

static void test_takeovers (void **state)
{
    (void)state;
    run_seeds (4, (scenario_t){"wan", CODEC_NONE, .ranks_fail = true, .workers_fail = true,
                               .takeovers = true});
    run_seeds (4, (scenario_t){"lan", CODEC_AUTO, .has_sites = true, .wants_int2 = true,
                               .takeovers = true});
    run_seeds (2, (scenario_t){"wan", CODEC_NONE, .has_quorum = true, .takeovers = true});
}

static void test_timelines (void **state)
{
    (void)state;
    run_seeds (6, (scenario_t){"lan", CODEC_NONE, .ranks_fail = true, .workers_fail = true,
                               .restores = true});
}

/*  A new shard gets the parameters from the ranks. */
static void test_parts_fail (void **state)
{
    (void)state;
    run_seeds (6, (scenario_t){"lan", CODEC_INT4, .workers_fail = true, .parts_fail = true});
}

static void test_sites (void **state)
{
    (void)state;
    static const char *const profiles[] = {"lan", "wan", "swarm"};
    run_seeds (2, (scenario_t){"calm", CODEC_INT8, .is_steady = true, .has_sites = true});
    for (size_t i = 0; i < 3; i++)
        run_seeds (6, (scenario_t){profiles[i], CODEC_NONE, .ranks_fail = true,
                                   .workers_fail = true, .restores = !i, .has_sites = true});
    run_seeds (4, (scenario_t){"lan", CODEC_INT4, .ranks_fail = true, .has_sites = true});
    run_seeds (2, (scenario_t){"lan", CODEC_INT4, .workers_fail = true, .parts_fail = true,
                               .has_sites = true});
}

/*  A rank that has given up its collector may reach the shard before the collection does. Few seeds have
    that order, so this test makes it. */
static void test_collection_is_overtaken (void **state)
{
    (void)state;
    collected_push_t ranks[] = {{0, 1, 1}, {1, 1, 1}};
    const chunk_push_t collection = {
        .mode = PUSH_CONTRIBUTE, .incarnation = 1, .sequence = 1, .collected = {ranks, 2}};
    merge_round_t round = {.closed = 0};
    const merge_verdict_t in_time = merge_round_judge (&round, &collection);
    merge_round_count (&round, &(merge_tally_t){.member = 1, .incarnation = 1, .sequence = 1}, 1);
    const merge_verdict_t overtaken = merge_round_judge (&round, &collection);
    merge_round_free (&round);
    assert_int_equal (in_time, MERGE_NEW);
    assert_int_equal (overtaken, MERGE_ALONE);
}

/*  Updates with a quorum, while ranks are vacant, join and leave. */
static void test_quorum (void **state)
{
    (void)state;
    run_seeds (8, (scenario_t){"lan", CODEC_NONE, .ranks_fail = true, .workers_fail = true,
                               .has_quorum = true});
    run_seeds (8, (scenario_t){"wan", CODEC_NONE, .ranks_fail = true, .workers_fail = true,
                               .has_quorum = true});
}

/*  The trials above have met the cases that they check. */
static void test_coverage (void **state)
{
    (void)state;
    if (getenv ("NEXUS_SEED") || getenv ("NEXUS_SEEDS"))
        return;
    assert_true (seen.late > 100 && seen.rejected > 10 && seen.catch_ups > 10);
    assert_true (seen.conflicts > 3 && seen.outcasts > 3 && seen.replayed > 5000);
    assert_true (seen.collections > 1000 && seen.refused_collections > 10 && seen.in_int2 > 500);
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_ranks_fail),
        cmocka_unit_test (test_encoding_loses_nothing),
        cmocka_unit_test (test_encoded),
        cmocka_unit_test (test_timelines),
        cmocka_unit_test (test_parts_fail),
        cmocka_unit_test (test_quorum),
        cmocka_unit_test (test_sites),
        cmocka_unit_test (test_workers_fail),
        cmocka_unit_test (test_int2),
        cmocka_unit_test (test_takeovers),
        cmocka_unit_test (test_collection_is_overtaken),
        cmocka_unit_test (test_coverage),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}

int main (void)
{
    cmocka_set_test_filter (getenv ("NEXUS_TEST"));
    if (run_all ())
        return 1;
    setenv ("CMOCKA_TEST_ABORT", "1", 1); /* the first failure is enough for a planted bug */
    return find_planted (PLANTED_MERGE, run_all);
}
