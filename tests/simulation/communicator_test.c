/*  Communicators in virtual time: results, bytes, and failures. SEEDS=N runs more random programs. */
#include "communicator_model.h"

#include "actors/collective/combine.h"
#include "find_planted.h"

enum { GROUPS = 4, OPERATIONS = 30 };

typedef struct {
    size_t count;
    int64_t ranks[RANKS_MAX];
    uint64_t handles[RANKS_MAX]; /* by member; 0: it has not made the communicator yet */
} group_t;

static group_t list_all (const world_t *world)
{
    group_t group = {world->ranks};
    for (size_t rank = 0; rank < world->ranks; rank++)
        group.ranks[rank] = (int64_t)rank;
    return group;
}

static void start_part (world_t *world, group_t *group, const char *name, size_t member,
                        part_t *part)
{
    const size_t rank = (size_t)group->ranks[member];
    if (!group->handles[member])
        group->handles[member] = open_comm (world, rank, name, group->ranks, group->count);
    start_call (world, rank, group->handles[member], &part->call);
}

/*  ---- random programs ------------------------------------------------------------------------ */

typedef struct {
    group_t groups[GROUPS];
    operation_t *operations[OPERATIONS];
    size_t group_of[OPERATIONS];
} program_t;

static group_t draw_group (const world_t *world, random_t *random, size_t count)
{
    group_t group = list_all (world);
    for (size_t i = 0; i < count; i++) {
        const size_t other = i + random_below (random, world->ranks - i);
        const int64_t rank = group.ranks[other];
        group.ranks[other] = group.ranks[i];
        group.ranks[i] = rank;
    }
    group.count = count;
    return group;
}

static operation_t *draw_operation (random_t *random, size_t members, size_t index)
{
    static const size_t sizes[] = {0, 8, 100, 5000, 60000, 300000, 1200000};
    operation_t *self = memory_new (sizeof (*self));
    comm_terms_t *terms = &self->terms;
    const int drawn = (int)random_below (random, COMM_SEND + 5);
    terms->operation = drawn <= COMM_SEND ? drawn : drawn % 2 ? COMM_SEND : COMM_ALL_REDUCE;
    terms->type = (int)random_below (random, random_below (random, 2) ? COMM_INT32 : COMM_BOOL + 1);
    const bool reduces = terms->operation <= COMM_REDUCE_SCATTER;
    do
        terms->reduction = reduces ? (int)random_below (random, COMM_XOR + 1) : 0;
    while (!combine_is_defined (terms->type, terms->reduction));
    terms->root = random_below (random, members);
    size_t bytes = random_below (random, sizes[random_below (random, 7)] + 1);
    if (has_inputs (terms->operation) || has_outputs (terms->operation) || members > 8)
        bytes /= members;
    self->members = members;
    self->count = bytes / terms_size (terms->type);
    self->uneven = random_below (random, 2);
    self->in_place = random_below (random, 2);
    self->inexact = reduces && is_float (terms->type) && !random_below (random, 3);
    self->peer = random_below (random, members);
    self->any = !random_below (random, 4);
    terms->tag = self->any ? -1 - (int64_t)index : (int64_t)random_below (random, 2);
    operation_prepare (self, random);
    return self;
}

static void start_operation (world_t *world, program_t *program, size_t index, size_t rank)
{
    operation_t *operation = program->operations[index];
    group_t *group = &program->groups[program->group_of[index]];
    const char name[] = {(char)('a' + program->group_of[index]), '\0'};
    for (size_t member = 0; member < group->count; member++) {
        if ((size_t)group->ranks[member] != rank)
            continue;
        if (operation->parts[member].takes_part)
            start_part (world, group, name, member, &operation->parts[member]);
        if (operation->receive.takes_part && operation->peer == member)
            start_part (world, group, name, member, &operation->receive);
    }
}

static void break_connection (world_t *world, random_t *timing)
{
    const uint64_t node = SIMULATOR_NODE (random_below (timing, world->ranks + world->workers));
    simulator_heal (world->sim);
    simulator_partition (world->sim, node, ~node & random_next (timing), random_below (timing, 2));
}

/*  Ranks start their calls at their own pace, without waiting for any. Returns a digest of the results. */
static uint64_t run_program (uint64_t seed, bool faults)
{
    static const char *const placements[] = {"01",     "0011",    "000",
                                             "012012", "0001223", "00000111112222333301"};
    world_t *world = world_new (seed, placements[seed % 6]);
    program_t program;
    random_t random, timing;
    random_seed (&random, seed);
    random_seed (&timing, seed + faults);
    for (size_t i = 0; i < GROUPS; i++)
        program.groups[i] = draw_group (
            world, &random, i < 2 ? world->ranks : 1 + random_below (&random, world->ranks));
    for (size_t i = 0; i < OPERATIONS; i++) {
        program.group_of[i] = random_below (&random, GROUPS);
        program.operations[i] =
            draw_operation (&random, program.groups[program.group_of[i]].count, i);
    }
    simulator_set (world->sim, SIMULATOR_JITTER_MS, faults ? 5 : 0);
    simulator_set (world->sim, SIMULATOR_LOSS, faults ? 0.002 : 0);
    simulator_set (world->sim, SIMULATOR_DUPLICATION, faults ? 0.01 : 0);
    size_t next[RANKS_MAX] = {0};
    for (size_t left = OPERATIONS * world->ranks; left;) {
        const size_t rank = random_below (&timing, world->ranks);
        for (size_t run = random_below (&timing, 8); run && next[rank] < OPERATIONS; run--, left--)
            start_operation (world, &program, next[rank]++, rank);
        if (faults && !random_below (&timing, 6))
            break_connection (world, &timing);
        run_for (world, (int64_t)random_below (&timing, 10));
    }
    simulator_stop_faults (world->sim, 0);
    uint64_t digest = 0;
    for (size_t i = 0; i < OPERATIONS; i++) {
        digest = terms_digest (digest, operation_check (program.operations[i], world));
        operation_destroy (&program.operations[i]);
    }
    world_destroy (&world);
    return digest;
}

static void random_programs_match_the_model_with_and_without_faults (void **state)
{
    (void)state;
    const char *seeds = getenv ("SEEDS");
    for (uint64_t seed = 0; seed < (seeds ? strtoull (seeds, NULL, 10) : 18); seed++)
        assert_int_equal (run_program (seed, false), run_program (seed, true));
}

/*  ---- single operations ---------------------------------------------------------------------- */

static operation_t *make_operation (size_t members, comm_terms_t terms, size_t count)
{
    random_t random;
    operation_t *self = memory_new (sizeof (*self));
    random_seed (&random, count);
    self->terms = terms;
    self->members = members;
    self->count = count;
    self->peer = members - 1;
    operation_prepare (self, &random);
    return self;
}

static void start_all (world_t *world, group_t *group, operation_t *operation)
{
    for (size_t member = 0; member < group->count; member++)
        if (operation->parts[member].takes_part)
            start_part (world, group, "all", member, &operation->parts[member]);
    if (operation->receive.takes_part)
        start_part (world, group, "all", operation->peer, &operation->receive);
}

static void operations_move_only_the_bytes_they_need (void **state)
{
    (void)state;
    enum { COUNT = 48000, BYTES = COUNT * 4 };
    /*  Buffers that cross between three workers of two ranks: in all, and from and to the root's. */
    static const struct {
        comm_operation_t operation;
        double all, left, entered;
    } cases[] = {{COMM_ALL_REDUCE, 4, 4 / 3., 4 / 3.},
                 {COMM_REDUCE, 2, 0, 1},
                 {COMM_REDUCE_SCATTER, 12, 4, 4},
                 {COMM_BROADCAST, 2, 1, 0},
                 {COMM_ALL_GATHER, 12, 4, 4},
                 {COMM_GATHER, 4, 0, 4},
                 {COMM_SCATTER, 4, 4, 0},
                 {COMM_ALL_TO_ALL, 24, 8, 8},
                 {COMM_BARRIER, 0, 0, 0},
                 {COMM_SEND, 1, 1, 0}};
    world_t *world = world_new (1, "001122");
    group_t group = list_all (world);
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        operation_t *operation = make_operation (6, (comm_terms_t){(int)cases[i].operation}, COUNT);
        memset (world->left, 0, sizeof (world->left));
        memset (world->entered, 0, sizeof (world->entered));
        start_all (world, &group, operation);
        operation_check (operation, world);
        assert_float_equal ((double)(world->left[0] + world->left[1] + world->left[2]) / BYTES,
                            cases[i].all, 0.05);
        assert_float_equal ((double)world->left[0] / BYTES, cases[i].left, 0.05);
        assert_float_equal ((double)world->entered[0] / BYTES, cases[i].entered, 0.05);
        operation_destroy (&operation);
    }
    world_destroy (&world);
}

static uint64_t count_received (const world_t *world, size_t rank)
{
    return atomic_load (&world->shared[rank].pulled);
}

static void a_slow_member_bounds_what_a_reduction_keeps (void **state)
{
    (void)state;
    enum { BYTES = 4 << 20 };
    world_t *world = world_new (1, "00000000000000001");
    group_t group = list_all (world);
    operation_t *operation = make_operation (17, (comm_terms_t){COMM_REDUCE}, BYTES / 4);
    start_all (world, &group, operation);
    run_for (world, 1); /* it has started the call, and has not heard that all others have */
    simulator_pause (world->sim, 16);
    run_for (world, 2000);
    assert_in_range (count_received (world, 0), BYTES, PLAN_WINDOW_BYTES);
    assert_non_null (strstr (bystander_of (world, 0)->waits_for, "rank 16 (data is on its way)"));
    simulator_resume (world->sim, 16);
    operation_check (operation, world);
    operation_destroy (&operation);
    world_destroy (&world);
}

static void early_messages_are_bounded_and_keep_their_order (void **state)
{
    (void)state;
    enum { MESSAGES = 60 };
    world_t *world = world_new (1, "01");
    group_t group = list_all (world);
    operation_t *sends[MESSAGES];
    for (size_t i = 0; i < MESSAGES; i++) {
        sends[i] = make_operation (2, (comm_terms_t){COMM_SEND, .tag = i == 0}, 50000 + i);
        start_part (world, &group, "all", 0, &sends[i]->parts[0]);
    }
    run_for (world, 1000);
    assert_true (sends[0]->parts[0].call.ended);
    assert_in_range (count_received (world, 1), 1 << 20, 4 << 20);
    for (size_t i = 1; i <= MESSAGES; i++) {
        start_part (world, &group, "all", 1, &sends[i % MESSAGES]->receive);
        operation_check (sends[i % MESSAGES], world);
        operation_destroy (&sends[i % MESSAGES]);
    }
    world_destroy (&world);
}

/*  ---- failures ------------------------------------------------------------------------------- */

static void assert_fails (world_t *world, part_t *part, int64_t within_ms, nexus_code_t code,
                          const char *text)
{
    const nexus_error_t *error = &part->call.call.error;
    run_until (world, &part->call.ended, within_ms);
    if (error->code != code || !strstr (error->text, text))
        fail_msg ("expected \"%s\", found %s \"%s\"", text, nexus_code_name (error->code),
                  error->text);
}

/*  The last member makes the odd call. */
static void check_mismatch (const char *placement, comm_terms_t usual, comm_terms_t odd,
                            const char *text)
{
    world_t *world = world_new (1, placement);
    group_t group = list_all (world);
    const size_t last = group.count - 1;
    odd.root *= last;
    operation_t *operations[] = {make_operation (group.count, usual, usual.count),
                                 make_operation (group.count, odd, odd.count),
                                 make_operation (group.count, (comm_terms_t){COMM_ALL_REDUCE}, 3)};
    for (size_t member = 0; member <= last; member++)
        start_part (world, &group, "all", member, &operations[member == last]->parts[member]);
    start_all (world, &group, operations[2]);
    char rank[32];
    snprintf (rank, sizeof (rank), "rank %zu calls", last);
    for (size_t member = 0; member <= last; member++) {
        part_t *part = &operations[member == last]->parts[member];
        assert_fails (world, part, 100, NEXUS_INVALID, text);
        assert_fails (world, part, 0, NEXUS_INVALID, rank);
        if (usual.operation != odd.operation)
            assert_fails (world, &operations[2]->parts[member], 100, NEXUS_INVALID,
                          "unusable since call 1");
    }
    if (usual.operation == odd.operation)
        operation_check (operations[2], world);
    for (size_t i = 0; i < 3; i++)
        operation_destroy (&operations[i]);
    world_destroy (&world);
}

static void calls_that_do_not_match_fail_on_all_members (void **state)
{
    (void)state;
    /* clang-format off */
    static const struct {
        comm_terms_t usual, odd; /* root 1: the last member */
        const char *text;
    } cases[] = {
        {{COMM_BROADCAST, .count = 5}, {COMM_BROADCAST, .root = 1, .count = 5}, "broadcast (5 float32, root 0)"},
        {{COMM_REDUCE, .count = 5}, {COMM_REDUCE, .root = 1, .count = 5}, "root 0"},
        {{COMM_ALL_REDUCE, .count = 5}, {COMM_ALL_REDUCE, .count = 100000}, "all_reduce (sum of 100000 float32)"},
        {{COMM_ALL_REDUCE, .count = 5}, {COMM_ALL_REDUCE, COMM_INT32, .count = 5}, "5 int32"},
        {{COMM_ALL_REDUCE, .count = 5}, {COMM_ALL_REDUCE, .reduction = COMM_MAX, .count = 5}, "max of"},
        {{COMM_GATHER, .count = 5}, {COMM_BARRIER}, "calls barrier"},
        {{COMM_SCATTER, .count = 5}, {COMM_ALL_GATHER, .count = 5}, "calls scatter"},
    };
    /* clang-format on */
    static const char *const placements[] = {"01", "0101", "000001111122222333"};
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++)
        for (size_t k = 0; k < 3; k++)
            check_mismatch (placements[k], cases[i].usual, cases[i].odd, cases[i].text);
}

static void a_call_that_is_left_out_is_noticed_after_a_timeout (void **state)
{
    (void)state;
    world_t *world = world_new (1, "000001111122222333");
    group_t group = list_all (world);
    const size_t last = group.count - 1;
    operation_t *barrier = make_operation (group.count, (comm_terms_t){COMM_BARRIER}, 0);
    operation_t *first = make_operation (group.count, (comm_terms_t){COMM_BROADCAST}, 5);
    operation_t *second = make_operation (group.count, (comm_terms_t){COMM_BROADCAST}, 5);
    for (size_t member = 0; member < last; member++) {
        barrier->parts[member].call.call.timeout_ms = 300;
        start_part (world, &group, "all", member, &barrier->parts[member]);
    }
    assert_fails (world, &barrier->parts[0], 1000, NEXUS_DEADLINE, "no progress");
    for (size_t member = 0; member <= last; member++)
        start_part (world, &group, "all", member, &first->parts[member]);
    /*  This one would get the data of the first broadcast. */
    start_part (world, &group, "all", last, &second->parts[last]);
    assert_fails (world, &second->parts[last], 1000, NEXUS_INVALID, "unusable since call 1");
    world_destroy (&world);
    operation_destroy (&barrier);
    operation_destroy (&first);
    operation_destroy (&second);
}

static void counts_that_only_a_pair_knows_are_compared (void **state)
{
    (void)state;
    world_t *world = world_new (1, "01");
    group_t group = list_all (world);
    operation_t *gather = make_operation (2, (comm_terms_t){COMM_GATHER}, 5);
    operation_t *send = make_operation (2, (comm_terms_t){COMM_SEND}, 100000);
    gather->parts[1].call.call.arguments.input.count = 0;
    send->receive.call.call.arguments.terms.type = COMM_INT32;
    start_all (world, &group, gather);
    start_all (world, &group, send);
    assert_fails (world, &gather->parts[0], 100, NEXUS_INVALID,
                  "rank 1 sends 0 elements to rank 0, which expects 5");
    assert_fails (world, &send->receive, 100, NEXUS_INVALID, "rank 0 calls send (100000 float32");
    assert_fails (world, &send->parts[0], 100, NEXUS_INVALID, "rank 1 calls receive (100000 int32");
    world_destroy (&world);
    operation_destroy (&gather);
    operation_destroy (&send);
}

static void the_receiver_limits_early_data (void **state)
{
    (void)state;
    enum { COMMS = 8, COUNT = 50000, LIMIT = 3 * COUNT * 4 + 10000 };
    world_t *world = world_new (1, "01");
    group_t used = list_all (world), groups[COMMS];
    operation_t *sums[COMMS];
    world->args[1].early_max = LIMIT;
    for (size_t i = 0; i < COMMS; i++) { /* data that is used no longer counts */
        operation_t *sum = make_operation (2, (comm_terms_t){COMM_ALL_REDUCE}, COUNT);
        for (size_t member = 0; member < 2; member++) {
            start_part (world, &used, "used", member, &sum->parts[member]);
            run_for (world, 100);
        }
        operation_check (sum, world);
        operation_destroy (&sum);
    }
    const uint64_t before = count_received (world, 1);
    for (size_t i = 0; i < COMMS; i++) {
        groups[i] = list_all (world);
        sums[i] = make_operation (2, (comm_terms_t){COMM_ALL_REDUCE}, COUNT);
        start_part (world, &groups[i], "all", 0, &sums[i]->parts[0]);
    }
    run_for (world, 500);
    assert_in_range (count_received (world, 1) - before, LIMIT, LIMIT + COUNT * 4);
    for (size_t i = 0; i < COMMS; i++)
        start_part (world, &groups[i], "all", 1, &sums[i]->parts[1]);
    operation_check (sums[0], world);
    for (size_t member = 0; member < 2; member++)
        assert_fails (world, &sums[COMMS - 1]->parts[member], 100, NEXUS_REMOVED,
                      "rank 0, which has sent too much data");
    world_destroy (&world);
    for (size_t i = 0; i < COMMS; i++)
        operation_destroy (&sums[i]);
}

/*  Each tag has two messages. The receives name the tags in the opposite order, and a third of them no
    peer. They start before the sends, and then after them. */
static void many_open_messages_find_their_receives (void **state)
{
    (void)state;
    enum { COUNT = 3000 };
    struct {
        call_t call;
        int32_t value;
    }(*ends)[COUNT] = memory_new (2 * sizeof (*ends));
    world_t *world = world_new (1, "01");
    const uint64_t handles[] = {open_comm (world, 0, "all", (int64_t[]){0, 1}, 2),
                                open_comm (world, 1, "all", (int64_t[]){0, 1}, 2)};
    for (size_t first = 0; first < 2; first++) {
        for (size_t turn = 0; turn < 2; turn++) {
            const size_t rank = first ^ turn;
            for (int32_t i = 0; i < COUNT; i++) {
                const comm_buffer_t buffer = {&ends[rank][i].value, 1};
                ends[rank][i].value = rank ? -1 : i;
                ends[rank][i].call.call.arguments =
                    (comm_arguments_t){.terms = {rank ? COMM_RECEIVE : COMM_SEND, COMM_INT32,
                                                 .tag = (rank ? COUNT - 1 - i : i) / 2, .count = 1},
                                       .input = rank ? (comm_buffer_t){0} : buffer,
                                       .output = rank ? buffer : (comm_buffer_t){0},
                                       .peer = rank ? -(i % 3 == 0) : 1};
                start_call (world, rank, handles[rank], &ends[rank][i].call);
            }
            run_for (world, 500);
        }
        for (int32_t i = 0; i < COUNT; i++) {
            run_until (world, &ends[0][i].call.ended, 10000);
            run_until (world, &ends[1][i].call.ended, 10000);
            assert_int_equal (ends[1][i].value, (COUNT - 1 - i) ^ 1);
        }
    }
    world_destroy (&world);
    free (ends);
}

/*  The inputs have random bits, so many sums overflow. */
static void the_mean_of_integers_does_not_wrap (void **state)
{
    (void)state;
    world_t *world = world_new (1, "001122");
    group_t group = list_all (world);
    for (int type = COMM_INT32; type < COMM_BOOL; type++)
        for (int kind = COMM_ALL_REDUCE; kind <= COMM_REDUCE; kind++)
            for (size_t bytes = 80; bytes <= 800000; bytes *= 10000) {
                operation_t *mean = make_operation (
                    group.count, (comm_terms_t){kind, type, COMM_MEAN}, bytes / terms_size (type));
                start_all (world, &group, mean);
                operation_check (mean, world);
                operation_destroy (&mean);
            }
    world_destroy (&world);
}

static void a_wait_names_a_member_in_another_communicator (void **state)
{
    (void)state;
    static const char *const names[] = {"all", "other"};
    static const char *const texts[] = {"with this name, but other ranks", "with another name"};
    for (size_t i = 0; i < 2; i++) {
        world_t *world = world_new (1, "01");
        group_t groups[] = {{2, {0, 1}}, {2, {1, 0}}};
        operation_t *barrier = make_operation (2, (comm_terms_t){COMM_BARRIER}, 0);
        for (size_t rank = 0; rank < 2; rank++) {
            barrier->parts[rank].call.call.timeout_ms = 3000;
            start_part (world, &groups[rank], names[rank ? i : 0], 0, &barrier->parts[rank]);
        }
        run_for (world, 2000);
        assert_non_null (strstr (bystander_of (world, 0)->waits_for, texts[i]));
        for (size_t rank = 0; rank < 2; rank++)
            assert_fails (world, &barrier->parts[rank], 2000, NEXUS_DEADLINE, texts[i]);
        operation_destroy (&barrier);
        world_destroy (&world);
    }
}

static void communicators_of_one_name_may_be_made_in_any_order (void **state)
{
    (void)state;
    world_t *world = world_new (1, "011");
    group_t pair = {2, {0, 1}}, all = list_all (world);
    operation_t *of_pair = make_operation (2, (comm_terms_t){COMM_ALL_REDUCE}, 5);
    operation_t *of_all = make_operation (3, (comm_terms_t){COMM_ALL_REDUCE}, 5);
    start_part (world, &pair, "all", 0, &of_pair->parts[0]);
    for (size_t rank = 1; rank < 3; rank++)
        start_part (world, &all, "all", rank, &of_all->parts[rank]);
    run_for (world, 20000);
    start_part (world, &all, "all", 0, &of_all->parts[0]);
    operation_check (of_all, world);
    run_for (world, 200);
    assert_non_null (strstr (bystander_of (world, 0)->waits_for, "rank 1 (not in this call yet)"));
    start_part (world, &pair, "all", 1, &of_pair->parts[1]);
    operation_check (of_pair, world);
    operation_destroy (&of_pair);
    operation_destroy (&of_all);
    world_destroy (&world);
}

static void a_call_that_waits_names_the_missing_rank (void **state)
{
    (void)state;
    static const char *const placements[] = {"0011", "000001111122222333"};
    for (size_t i = 0; i < 2; i++) {
        world_t *world = world_new (1, placements[i]);
        group_t group = list_all (world);
        operation_t *operation =
            make_operation (group.count, (comm_terms_t){COMM_ALL_REDUCE}, 50000);
        for (size_t member = 0; member < group.count; member++) {
            operation->parts[member].call.call.timeout_ms = 3000;
            if (member != 2)
                start_part (world, &group, "all", member, &operation->parts[member]);
        }
        simulator_partition (world->sim, SIMULATOR_NODE (2), ~SIMULATOR_NODE (2), false);
        run_for (world, 2000);
        assert_string_equal (bystander_of (world, 3)->waits_for,
                             "rank 2 (not in this call yet) in all_reduce of communicator \"all\"");
        assert_fails (world, &operation->parts[3], 2000, NEXUS_DEADLINE, "waited for rank 2 ");
        simulator_heal (world->sim);
        start_part (world, &group, "all", 2, &operation->parts[2]);
        assert_fails (world, &operation->parts[2], 20000, NEXUS_DEADLINE, "waited for rank 2 ");
        world_destroy (&world);
        operation_destroy (&operation);
    }
}

static void a_failed_call_ends_and_leaves_without_its_peer (void **state)
{
    (void)state;
    world_t *world = world_new (1, "01");
    group_t group = list_all (world);
    operation_t *send = make_operation (2, (comm_terms_t){COMM_SEND}, 5000000);
    send->parts[0].call.call.timeout_ms = 2000;
    start_all (world, &group, send);
    while (!atomic_load (&world->shared[0].pushed))
        run_for (world, 1);
    simulator_pause (world->sim, 1);
    assert_fails (world, &send->parts[0], 2500, NEXUS_DEADLINE, "rank 1 (data is on its way)");
    const int64_t since_ns = simulator_now (world->sim);
    ask (world, 0, &communicator_leave_record, &(communicator_leave_t){0});
    assert_in_range (simulator_now (world->sim) - since_ns, 0, MS_TO_NS (4000));
    simulator_resume (world->sim, 1);
    assert_fails (world, &send->receive, 5000, NEXUS_DEADLINE, "rank 0 waited for rank 1");
    operation_destroy (&send);
    world_destroy (&world);
}

static void messages_that_wait_their_turn_do_not_time_out (void **state)
{
    (void)state;
    enum { MESSAGES = 5 };
    for (size_t sender_is_slow = 0; sender_is_slow < 2; sender_is_slow++) {
        world_t *world = world_new (1, "01");
        group_t group = list_all (world);
        operation_t *sends[MESSAGES];
        for (size_t i = 0; i < MESSAGES; i++) {
            sends[i] = make_operation (2, (comm_terms_t){COMM_SEND}, 70000 + i);
            part_t *early = sender_is_slow ? &sends[i]->receive : &sends[i]->parts[0];
            early->call.call.timeout_ms = 2000;
            start_part (world, &group, "all", sender_is_slow, early);
        }
        for (size_t i = 0; i + 1 < MESSAGES; i++) {
            run_for (world, 1000);
            start_part (world, &group, "all", !sender_is_slow,
                        sender_is_slow ? &sends[i]->parts[0] : &sends[i]->receive);
            operation_check (sends[i], world);
        }
        operation_t *last = sends[MESSAGES - 1];
        assert_fails (world, sender_is_slow ? &last->receive : &last->parts[0], 2500,
                      NEXUS_DEADLINE, "no progress for 2 s");
        world_destroy (&world);
        for (size_t i = 0; i < MESSAGES; i++)
            operation_destroy (&sends[i]);
    }
}

static void a_rank_that_leaves_confirms_what_it_has_received (void **state)
{
    (void)state;
    world_t *world = world_new (1, "01");
    group_t group = list_all (world);
    operation_t *send = make_operation (2, (comm_terms_t){COMM_SEND}, 5);
    start_all (world, &group, send);
    operation_check (send, world);
    ask (world, 1, &communicator_leave_record, &(communicator_leave_t){0});
    run_for (world, 10);
    simulator_pause (world->sim, 1);
    const int64_t since_ns = simulator_now (world->sim);
    ask (world, 0, &communicator_leave_record, &(communicator_leave_t){0});
    assert_in_range (simulator_now (world->sim) - since_ns, 0, MS_TO_NS (100));
    operation_destroy (&send);
    world_destroy (&world);
}

static void a_rank_that_cannot_leave_says_why (void **state)
{
    (void)state;
    world_t *world = world_new (1, "01");
    group_t group = list_all (world);
    operation_t *send = make_operation (2, (comm_terms_t){COMM_SEND}, 5);
    simulator_pause (world->sim, 1);
    start_part (world, &group, "all", 0, &send->parts[0]);
    run_until (world, &send->parts[0].call.ended, 100);
    ask (world, 0, &communicator_leave_record, &(communicator_leave_t){2000});
    assert_non_null (strstr (bystander_of (world, 0)->waits_for, "confirm its last data"));
    run_for (world, 500);
    assert_string_equal (bystander_of (world, 0)->waits_for, "");
    world_destroy (&world);
    operation_destroy (&send);
}

static void a_rank_that_leaves_waits_while_data_arrives (void **state)
{
    (void)state;
    enum { PEERS = 3 };
    world_t *world = world_new (1, "0111");
    group_t groups[PEERS];
    operation_t *sends[PEERS];
    for (size_t i = 0; i < PEERS; i++) {
        groups[i] = (group_t){2, {0, (int64_t)i + 1}};
        sends[i] = make_operation (2, (comm_terms_t){COMM_SEND}, 5);
        simulator_pause (world->sim, (unsigned)i + 1);
        start_part (world, &groups[i], "all", 0, &sends[i]->parts[0]);
        run_until (world, &sends[i]->parts[0].call.ended, 100);
    }
    bystander_t *program =
        begin_to_ask (world, 0, &communicator_leave_record, &(communicator_leave_t){2000});
    for (unsigned rank = 1; rank <= PEERS; rank++) {
        run_for (world, 1500);
        assert_false (program->answered);
        simulator_resume (world->sim, rank);
    }
    run_until (world, &program->answered, 500);
    world_destroy (&world);
    for (size_t i = 0; i < PEERS; i++)
        operation_destroy (&sends[i]);
}

static void a_receive_that_listens_is_no_wait (void **state)
{
    (void)state;
    world_t *world = world_new (1, "01");
    group_t group = list_all (world);
    operation_t *send = make_operation (2, (comm_terms_t){COMM_SEND}, 5);
    send->receive.call.call.listens = true;
    start_part (world, &group, "all", 1, &send->receive);
    run_for (world, 2000);
    assert_string_equal (bystander_of (world, 1)->waits_for, "");
    start_part (world, &group, "all", 0, &send->parts[0]);
    operation_check (send, world);
    operation_destroy (&send);
    world_destroy (&world);
}

static void the_default_deadline_stands_still_without_a_path (void **state)
{
    (void)state;
    world_t *world = world_new (1, "01");
    group_t group = list_all (world);
    operation_t *barrier = make_operation (2, (comm_terms_t){COMM_BARRIER}, 0);
    start_part (world, &group, "all", 0, &barrier->parts[0]);
    world->view.waits_for = "NoPath: w0 cannot reach w1";
    publish_view (world);
    run_for (world, 400000);
    world->view.waits_for = "";
    publish_view (world);
    run_for (world, 290000);
    assert_false (barrier->parts[0].call.ended);
    assert_fails (world, &barrier->parts[0], 20000, NEXUS_DEADLINE, "NEXUS_TIMEOUT");
    operation_destroy (&barrier);
    world_destroy (&world);
}

static void a_member_that_has_ended_fails_only_the_calls_that_need_it (void **state)
{
    (void)state;
    world_t *world = world_new (1, "012");
    group_t group = list_all (world);
    operation_t *gather = make_operation (3, (comm_terms_t){COMM_GATHER}, 5);
    operation_t *barrier = make_operation (3, (comm_terms_t){COMM_BARRIER}, 0);
    operation_t *send = make_operation (3, (comm_terms_t){COMM_SEND, .root = 1}, 5);
    operation_t *never = make_operation (3, (comm_terms_t){COMM_SEND, .root = 1}, 5);
    /*  Rank 0 lacks the data of rank 2, while rank 1 completes the call, sends and ends. */
    simulator_partition (world->sim, SIMULATOR_NODE (2), SIMULATOR_NODE (3), true);
    start_all (world, &group, gather);
    start_part (world, &group, "all", 1, &send->parts[1]);
    run_until (world, &gather->parts[1].call.ended, 100);
    start_part (world, &group, "all", 2, &never->receive);
    never->receive.call.call.arguments.terms.tag = 7;
    end_rank (world, 1);
    assert_fails (world, &never->receive, 5000, NEXUS_REMOVED, "needs rank 1, which has ended");
    run_for (world, 5000);
    simulator_heal (world->sim);
    operation_check (gather, world);
    start_part (world, &group, "all", 2, &send->receive);
    operation_check (send, world);
    start_part (world, &group, "all", 0, &barrier->parts[0]);
    assert_fails (world, &barrier->parts[0], 1, NEXUS_REMOVED, "needs rank 1, which has ended");
    world_destroy (&world);
    operation_destroy (&gather);
    operation_destroy (&barrier);
    operation_destroy (&send);
    operation_destroy (&never);
}

static void a_restarted_member_takes_part_only_in_new_communicators (void **state)
{
    (void)state;
    world_t *world = world_new (1, "01");
    group_t group = list_all (world), second = group;
    operation_t *sum = make_operation (2, (comm_terms_t){COMM_ALL_REDUCE}, 5);
    operation_t *later = make_operation (2, (comm_terms_t){COMM_ALL_REDUCE}, 5);
    start_part (world, &group, "all", 0, &sum->parts[0]);
    run_for (world, 100);
    simulator_stop (world->sim, 1, P2P_ACTOR, 0);
    run_for (world, 100);
    world->members[1].attempt = world->args[1].p2p.attempt = 1;
    spawn (world, 1, &communicator_behaviour, P2P_ACTOR, &world->args[1]);
    publish_view (world);
    assert_fails (world, &sum->parts[0], 100, NEXUS_REMOVED, "needs rank 1");
    start_all (world, &second, later);
    start_part (world, &group, "all", 0, &sum->parts[0]);
    assert_fails (world, &sum->parts[0], 100, NEXUS_REMOVED, "needs rank 1");
    operation_check (later, world);
    operation_destroy (&sum);
    operation_destroy (&later);
    world_destroy (&world);
}

static void destroying_ends_own_calls_and_those_that_wait_for_them (void **state)
{
    (void)state;
    world_t *world = world_new (1, "01");
    group_t group = list_all (world), second = group;
    operation_t *send = make_operation (2, (comm_terms_t){COMM_SEND}, 100000);
    operation_t *barrier = make_operation (2, (comm_terms_t){COMM_BARRIER}, 0);
    start_part (world, &group, "all", 0, &send->parts[0]);
    tell (world, 0, P2P_ACTOR, &communicator_close_record,
          &(communicator_close_t){group.handles[0]});
    assert_fails (world, &send->parts[0], 1, NEXUS_CANCELLED, "rank 0 has destroyed");
    run_for (world, 100);
    start_part (world, &group, "all", 1, &send->receive);
    assert_fails (world, &send->receive, 2000, NEXUS_REMOVED, "rank 0 has ended, or has destroyed");
    start_all (world, &second, barrier);
    operation_check (barrier, world);
    operation_destroy (&send);
    operation_destroy (&barrier);
    world_destroy (&world);
}

static int run_all (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (operations_move_only_the_bytes_they_need),
        cmocka_unit_test (a_slow_member_bounds_what_a_reduction_keeps),
        cmocka_unit_test (early_messages_are_bounded_and_keep_their_order),
        cmocka_unit_test (calls_that_do_not_match_fail_on_all_members),
        cmocka_unit_test (a_call_that_is_left_out_is_noticed_after_a_timeout),
        cmocka_unit_test (counts_that_only_a_pair_knows_are_compared),
        cmocka_unit_test (the_receiver_limits_early_data),
        cmocka_unit_test (many_open_messages_find_their_receives),
        cmocka_unit_test (the_mean_of_integers_does_not_wrap),
        cmocka_unit_test (a_wait_names_a_member_in_another_communicator),
        cmocka_unit_test (communicators_of_one_name_may_be_made_in_any_order),
        cmocka_unit_test (a_call_that_waits_names_the_missing_rank),
        cmocka_unit_test (a_failed_call_ends_and_leaves_without_its_peer),
        cmocka_unit_test (messages_that_wait_their_turn_do_not_time_out),
        cmocka_unit_test (a_rank_that_leaves_confirms_what_it_has_received),
        cmocka_unit_test (a_rank_that_cannot_leave_says_why),
        cmocka_unit_test (a_rank_that_leaves_waits_while_data_arrives),
        cmocka_unit_test (a_receive_that_listens_is_no_wait),
        cmocka_unit_test (the_default_deadline_stands_still_without_a_path),
        cmocka_unit_test (a_member_that_has_ended_fails_only_the_calls_that_need_it),
        cmocka_unit_test (a_restarted_member_takes_part_only_in_new_communicators),
        cmocka_unit_test (destroying_ends_own_calls_and_those_that_wait_for_them),
    };
    const struct CMUnitTest programs[] = {
        cmocka_unit_test (random_programs_match_the_model_with_and_without_faults)};
    return cmocka_run_group_tests (tests, NULL, NULL) ||
           cmocka_run_group_tests (programs, NULL, NULL);
}

int main (void)
{
    return run_all () || find_planted (PLANTED_COMMUNICATOR, run_all);
}
