/*  first_model_test - what the ranks have of the first model does not travel

    Five ranks on four workers set a base, and merge once without a change. Then the worker of an
    aggregator is lost, and a rank that knows nothing reads the base. The test checks:

    1. Each rank has the model of rank 0 after each call, also while workers fail.
    2. Without faults, only the blocks that differ travel between workers, and to each rank once.
    3. Aggregators without a rank beside them get each chunk once, and the ranks share that work.
    4. The first block has numbers of float16, so it travels to these aggregators in half the bytes.

    NEXUS_SEEDS sets the number of seeds. */
#include "actors/protocol/messages/replica.h"
#include "merge_world.h"

enum {
    BLOCKS = 2,
    LAST_BLOCK = 9000, /* elements */
    FLOATS = CONTRIBUTOR_BLOCK + LAST_BLOCK,
    MODEL_BYTES = FLOATS * sizeof (float),
    LIMIT_MS = 200000
};

typedef struct {
    const char *profile;
    bool is_fixed;
    bool last_differs; /* each rank has its own values in the last block, as with a new head */
    bool has_hub;      /* the aggregators are in a site without ranks */
    bool workers_fail;
} scenario_t;

typedef struct trial trial_t;
typedef enum { AT_JOIN, AT_BASE, AT_MERGE, AT_END } at_t;

typedef struct {
    trial_t *trial;
    size_t rank;
    unsigned worker;
    at_t at;
    contributor_args_t args;
    contributor_shared_t shared;
    contributor_call_t call;
    int64_t shape;
    uint8_t known[BLOCKS], expected;
    float base[FLOATS], sent[FLOATS];
} process_t;

struct trial {
    world_t world; /* first */
    scenario_t scenario;
    process_t *processes[SIMULATOR_NODES_MAX]; /* by node */
    bool is_ending;                            /* new processes know nothing */
    /*  Bytes of version 0 between workers: by the worker that gives them to an aggregator; to ranks and
        relays; between the copies. */
    size_t given[WORKERS], read, copied;
    char fault[400];
};

static float first_value (size_t i)
{
    return (float)(i % 1009) / (i < CONTRIBUTOR_BLOCK ? 16.0F : 17.0F);
}

/*  ---- bytes ---------------------------------------------------------------------------------- */

static unsigned find_worker (const trial_t *trial, const record_key_t *key)
{
    for (unsigned node = 0; node < trial->world.nodes; node++)
        if (record_key_equal (simulator_key (trial->world.sim, node), key))
            return trial->processes[node] ? trial->processes[node]->worker : node;
    return WORKERS;
}

static void count_bytes (simulator_t *sim, void *context, unsigned node, bool received,
                         const message_t *message)
{
    trial_t *trial = context;
    if (!received || !message->payload || message->role == ROLE_LOCAL || trial->is_ending)
        return;
    const unsigned from = find_worker (trial, &message->from.node);
    const chunk_push_t *push = message_body (message, chunk_push);
    const chunk_result_t *result = message_body (message, chunk_result);
    if (from == find_worker (trial, simulator_key (sim, node)))
        return;
    if (push && !push->terms.step && push->shard < SHARD_RELAY)
        trial->given[from] += message->payload->size;
    if (result && !result->step && result->shard < SHARD_RELAY)
        trial->read += message->payload->size;
    if (message_body (message, replica_state) || message_body (message, replica_merge_state))
        trial->copied += message->payload->size;
}

/*  ---- the program of a rank ------------------------------------------------------------------ */

static void call_ended (contributor_call_t *call, context_t *ctx)
{
    (void)call;
    address_t program = address_local ("program", 0);
    context_send (ctx, &program, &done_record, &(done_t){0});
}

static void start_call (process_t *self, context_t *ctx)
{
    const scenario_t *scenario = &self->trial->scenario;
    contributor_call_t *call = &self->call;
    self->shape = FLOATS;
    *call = (contributor_call_t){.terms = {.operation = OPERATION_UPDATE,
                                           .tensor = "model",
                                           .shape = {&self->shape, 1},
                                           .count = FLOATS,
                                           .codec = CODEC_NONE,
                                           .timeline = !scenario->is_fixed},
                                 .output = self->base,
                                 .merge = {.has_base = true},
                                 .ended = call_ended};
    if (self->at == AT_BASE) {
        call->reads = true;
        call->input = self->base;
        call->merge.only_reads = !scenario->is_fixed;
        call->merge.known = self->known;
        call->merge.offers = true;
    } else {
        memcpy (self->sent, self->base, sizeof (self->sent));
        call->weight = 1;
        call->terms.reduction = REDUCTION_MEAN;
        call->terms.update = (update_terms_t){.optimizer = OPTIMIZER_NESTEROV, .learning_rate = 1};
        call->merge.sent = self->sent;
        call->merge.round = 1;
        call->merge.grace_us = 3000000;
        call->merge.expected = (record_bytes_t){&self->expected, 1};
    }
    address_t contributor = address_local ("contributor", 0);
    context_send (ctx, &contributor, &call_start_record, &(call_start_t){.call = (uintptr_t)call});
}

static bool is_current (const process_t *self)
{
    const rank_t *rank = &self->trial->world.ranks[self->rank];
    return rank->runs && self->trial->processes[rank->node] == self;
}

static void program_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)message;
    process_t *self = *(process_t **)state;
    trial_t *trial = self->trial;
    if (!is_current (self))
        return;
    /*  A rank of an elastic job then has a new timeline begun. */
    if (self->call.error.code == NEXUS_NOT_FOUND && trial->scenario.workers_fail &&
        !trial->scenario.is_fixed && self->at == AT_BASE) {
        start_call (self, ctx);
        return;
    }
    if (self->call.error.code && !trial->fault[0])
        snprintf (trial->fault, sizeof (trial->fault), "rank %zu: %.300s", self->rank,
                  self->call.error.text);
    for (size_t i = 0; self->at != AT_JOIN && i < FLOATS && !trial->fault[0]; i++)
        if (self->base[i] != first_value (i))
            snprintf (trial->fault, sizeof (trial->fault), "rank %zu has another element %zu",
                      self->rank, i);
    self->at = self->at == AT_BASE && self->call.version ? AT_END : self->at + 1;
    if (self->at != AT_END)
        start_call (self, ctx);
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
                                          .receive = program_receive};
    nexus_error_t error;
    trial_t *trial = (trial_t *)world;
    rank_t *rank = &world->ranks[index];
    if (rank->attempt == 1)
        rank->worker = trial->scenario.has_hub ? 2 + index % 2 : index % WORKERS;
    process_t *self = trial->processes[rank->node] = calloc (1, sizeof (*self));
    assert_non_null (self);
    self->trial = trial;
    self->rank = index;
    self->worker = rank->worker;
    self->expected = (1U << RANKS) - 1;
    self->known[0] = !trial->is_ending;
    self->known[1] = !trial->is_ending && !(trial->scenario.last_differs && index);
    for (size_t i = 0; i < FLOATS; i++)
        self->base[i] = self->known[i / CONTRIBUTOR_BLOCK] ? first_value (i) : (float)index + 0.3F;
    self->args = (contributor_args_t){.job_id = JOB_ID,
                                      .rank = index,
                                      .world = RANKS,
                                      .attempt = rank->attempt,
                                      .agent = world->workers[rank->worker].key,
                                      .shared = &self->shared};
    child_t contributor = {
        .behaviour = &contributor_behaviour, .name = "contributor", .args = &self->args};
    child_t program = {.behaviour = &behaviour,
                       .name = "program",
                       .args = (const void *)&trial->processes[rank->node]};
    assert_int_equal (simulator_spawn (world->sim, rank->node, &contributor, &error), 0);
    assert_int_equal (simulator_spawn (world->sim, rank->node, &program, &error), 0);
}

/*  ---- trials --------------------------------------------------------------------------------- */

static bool have_all_ended (const trial_t *trial)
{
    for (size_t i = 0; i < RANKS; i++) {
        const rank_t *rank = &trial->world.ranks[i];
        if (!rank->runs || trial->processes[rank->node]->at != AT_END)
            return false;
    }
    return true;
}

static bool are_copies_ready (const trial_t *trial)
{
    for (size_t i = 0; i < trial->world.copies; i++)
        if (!trial->world.placed[i].ready)
            return false;
    return true;
}

static void run_until (trial_t *trial, bool (*holds) (const trial_t *), int64_t until_ns)
{
    world_t *world = &trial->world;
    while (!trial->fault[0] && !holds (trial) && !is_due (world, until_ns)) {
        world_mend (world);
        if (simulator_run (world->sim, MS_TO_NS (5), 0, NULL, NULL) == SIMULATOR_FAILED)
            snprintf (trial->fault, sizeof (trial->fault), "%s", simulator_error (world->sim));
    }
}

static void lose_aggregator (trial_t *trial)
{
    world_t *world = &trial->world;
    const unsigned worker = world->placed[draw (world, world->copies)].worker;
    if (can_spare (world, worker))
        lose_worker (world, worker, (worker_fate_t)draw (world, WORKER_FATES));
}

static void check_bytes (const trial_t *trial)
{
    const scenario_t *scenario = &trial->scenario;
    size_t given = 0;
    for (unsigned w = 0; w < WORKERS; w++)
        given += trial->given[w];
    const size_t differing = scenario->last_differs ? LAST_BLOCK * sizeof (float) : 0;
    assert_in_range (trial->read, differing, (RANKS - 1) * differing);
    if (!scenario->has_hub) {
        assert_in_range (given, 0, differing);
        assert_int_equal (trial->copied, 0);
        return;
    }
    assert_int_equal (given, MODEL_BYTES - CONTRIBUTOR_BLOCK * 2);
    assert_int_equal (trial->copied, MODEL_BYTES); /* within the site of the aggregators */
    /*  These links have no limit, so the shares depend on who begins first. givers_test has the rule. */
    assert_true (trial->given[2] && trial->given[3]);
}

static void run_trial (scenario_t scenario, uint64_t seed)
{
    trial_t *trial = calloc (1, sizeof (*trial));
    assert_non_null (trial);
    world_t *world = &trial->world;
    trial->scenario = scenario;
    *world = (world_t){.random = seed * 77777,
                       .is_fixed = scenario.is_fixed,
                       .has_sites = scenario.has_hub || seed % 2,
                       .parts = scenario.has_hub ? 1 : 2,
                       .copies = scenario.has_hub ? 2 : 4,
                       .view_ms = scenario.workers_fail ? 300 : 1,
                       .start_process = start_process};
    world_start (world, seed, scenario.profile);
    simulator_watch (world->sim, count_bytes, trial);
    for (size_t i = 0; i < RANKS; i++)
        world->ranks[i].start_at = INT64_MAX;
    run_until (trial, are_copies_ready, MS_TO_NS (LIMIT_MS));
    for (size_t i = 0; i < RANKS; i++)
        world->ranks[i].start_at = 1;
    if (scenario.workers_fail) {
        run_until (trial, have_all_ended, draw_time (world, 200, 1200));
        lose_aggregator (trial);
        run_until (trial, have_all_ended, draw_time (world, 5000, 20000));
        simulator_stop_faults (world->sim, world->killed);
    }
    run_until (trial, have_all_ended, MS_TO_NS (LIMIT_MS));
    if (!scenario.workers_fail && !trial->fault[0])
        check_bytes (trial);

    run_until (trial, are_copies_ready, MS_TO_NS (LIMIT_MS));
    trial->is_ending = true;
    lose_aggregator (trial);
    lose_rank (world, RANKS - 1, true);
    run_until (trial, have_all_ended, MS_TO_NS (LIMIT_MS));
    const bool has_failed = trial->fault[0] || !have_all_ended (trial);
    if (has_failed)
        fprintf (stderr, "seed %llu (%s, %s): %s\n", (unsigned long long)seed, scenario.profile,
                 scenario.is_fixed ? "fixed" : "elastic",
                 trial->fault[0] ? trial->fault : "the ranks do not come to an end");
    simulator_destroy (&world->sim);
    for (unsigned node = 0; node < world->nodes; node++)
        free (trial->processes[node]);
    free (trial);
    assert_false (has_failed);
}

static void run_seeds (uint64_t usual, scenario_t scenario)
{
    const char *many = getenv ("NEXUS_SEEDS");
    for (uint64_t seed = 1; seed <= (many ? strtoull (many, NULL, 10) : usual); seed++) {
        scenario.is_fixed = false;
        run_trial (scenario, seed);
        scenario.is_fixed = true;
        run_trial (scenario, seed);
    }
}

static void test_equal_models_do_not_travel (void **state)
{
    (void)state;
    run_seeds (2, (scenario_t){"calm"});
}

static void test_only_blocks_that_differ_travel (void **state)
{
    (void)state;
    run_seeds (2, (scenario_t){"calm", .last_differs = true});
}

static void test_ranks_share_the_way_to_a_hub (void **state)
{
    (void)state;
    run_seeds (1, (scenario_t){"calm", .has_hub = true});
}

static void test_workers_fail (void **state)
{
    (void)state;
    run_seeds (4, (scenario_t){"wan", .last_differs = true, .workers_fail = true});
    run_seeds (2, (scenario_t){"swarm", .has_hub = true, .workers_fail = true});
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_equal_models_do_not_travel),
                                       cmocka_unit_test (test_only_blocks_that_differ_travel),
                                       cmocka_unit_test (test_ranks_share_the_way_to_a_hub),
                                       cmocka_unit_test (test_workers_fail)};
    cmocka_set_test_filter (getenv ("NEXUS_TEST"));
    return cmocka_run_group_tests (tests, NULL, NULL);
}
