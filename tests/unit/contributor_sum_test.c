/*  contributor_sum_test - how the GPUs of a worker add a tensor, and what happens if they cannot

    The contributor of rank 0. The test plays rank 1 on the same worker, their relay, and both GPUs
    (tests/simulation/simulated_gpus.h). */
#include "actors/aggregator/contributor/contributor.h"
#include "actors/aggregator/level.h"
#include "runtime/simulator/harness.h"
#include "tests/simulation/simulated_gpus.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { WORLD = 2, CHUNKS = 4, CHUNK_FLOATS = 1024, FLOATS = CHUNKS * CHUNK_FLOATS, START = 7 };

typedef struct {
    harness_t *h;
    contributor_shared_t shared;
    contributor_args_t args;
    group_view_t view;
    group_member_t members[WORLD];
    group_shard_t shard;
    group_host_t host;
    float tensor[FLOATS]; /* on the GPU of rank 0 */
    int64_t shape;
    contributor_call_t call;
    unsigned ended;
    uint64_t tickets[CHUNKS];
    /*  Of rank 1: */
    cuda_comm_t *comm;
    cuda_stream_t *stream;
    float buffer[FLOATS];
    bool is_added;
} fixture_t;

static record_key_t key_of (char kind, unsigned number)
{
    return (record_key_t){{(uint8_t)kind, (uint8_t)number}};
}

static void give_view (fixture_t *f)
{
    f->view.version++;
    address_t from = address_remote (&f->args.agent, "agent", 0);
    harness_deliver (f->h, &from, &group_view_record, &f->view);
}

static void call_ended (contributor_call_t *call, context_t *ctx)
{
    (void)ctx;
    if (call->error.code)
        fail_msg ("%s", call->error.text);
    ((fixture_t *)call->context)->ended++;
}

static void set_up (fixture_t *f)
{
    *f = (fixture_t){.shape = FLOATS};
    f->host = (group_host_t){key_of ('w', 0), "", "tcp://10.0.0.1:7"};
    f->shard = (group_shard_t){.generation = 1, .node = key_of ('s', 0), .ready = true};
    for (unsigned i = 0; i < WORLD; i++)
        f->members[i] = (group_member_t){.rank = i, .key = key_of ('r', i), .node = f->host.node};
    f->view = (group_view_t){.job_id = "job-1",
                             .epoch = 1,
                             .complete = true,
                             .aggregation = {.shards = 1, .chunk_bytes = 4 * CHUNK_FLOATS},
                             .members = {f->members, WORLD},
                             .shards = {&f->shard, 1},
                             .hosts = {&f->host, 1}};
    f->args = (contributor_args_t){
        .job_id = "job-1", .world = WORLD, .agent = f->host.node, .shared = &f->shared};
    f->call = (contributor_call_t){.terms = {.operation = OPERATION_ALL_REDUCE,
                                             .tensor = "layer1",
                                             .shape = {&f->shape, 1},
                                             .count = FLOATS,
                                             .codec = CODEC_NONE},
                                   .input = f->tensor,
                                   .output = f->tensor,
                                   .cuda = &simulated_gpus,
                                   .input_on_gpu = true,
                                   .output_on_gpu = true,
                                   .ended = call_ended,
                                   .context = f};
    f->stream = gpu_stream_new (0, NULL);
    f->h = harness_new (&contributor_behaviour, &f->args, &f->members[0].key, NULL);
    assert_non_null (f->h);
    harness_set_role (f->h, ROLE_WORKER);
    give_view (f);
    harness_clear (f->h);
}

static void tear_down (fixture_t *f)
{
    harness_destroy (&f->h);
    gpu_comm_abort (&f->comm, 0);
    gpu_stream_destroy (&f->stream);
}

/*  ---- the relay ------------------------------------------------------------------------------ */

static uint64_t incarnation_of_relay (const fixture_t *f)
{
    member_t members[WORLD];
    level_t *level = level_new (&f->view);
    level_list_members (level, 0, &(relay_t){0}, members);
    level_destroy (&level);
    return members[0].incarnation;
}

static void deliver (fixture_t *f, const record_t *kind, const void *body, payload_t *payload)
{
    uint64_t relay = shard_relay_index (RELAY_OF_WORKER, 0);
    address_t from = address_remote (&f->host.node, "shard", shard_instance ("job-1", relay));
    harness_deliver_payload (f->h, &from, kind, body, &payload);
}

static void order (fixture_t *f, sum_order_t with)
{
    with.job_id = "job-1";
    with.combined = incarnation_of_relay (f);
    with.start = START;
    with.fault = with.fault ? with.fault : "";
    deliver (f, &sum_order_record, &with, NULL);
}

/*  Answers the last push of a chunk; value: of the result. */
static void answer (fixture_t *f, uint64_t chunk, chunk_status_t status, float value)
{
    uint8_t *data;
    payload_t *payload = NULL;
    chunk_result_t result = {.ticket = f->tickets[chunk],
                             .shard = shard_relay_index (RELAY_OF_WORKER, 0),
                             .start = 9,
                             .status = (int)status,
                             .text = "",
                             .step = f->call.terms.step,
                             .codec = CODEC_NONE};
    if (status == CHUNK_DONE)
        payload = payload_alloc (CHUNK_FLOATS * sizeof (float), &data);
    for (size_t i = 0; payload && i < CHUNK_FLOATS; i++)
        memcpy (data + i * sizeof (value), &value, sizeof (value));
    deliver (f, &chunk_result_record, &result, payload);
}

/*  Expects that these chunks are pushed next. value: what they contain; 0: no payload. */
static void take_pushes (fixture_t *f, uint64_t first, uint64_t end, bool combined, float value)
{
    for (uint64_t chunk = first; chunk < end; chunk++) {
        const chunk_push_t *push = harness_find (f->h, chunk_push);
        assert_non_null (push);
        assert_int_equal (push->mode, PUSH_CONTRIBUTE);
        assert_int_equal (push->chunk, chunk);
        assert_true (push->combined == (combined ? incarnation_of_relay (f) : 0));
        f->tickets[chunk] = push->ticket;
        const payload_t *payload = harness_message (f->h)->payload;
        assert_int_equal (payload != NULL && payload->size > 0, value != 0);
        if (value != 0)
            assert_memory_equal (payload->data, &value, sizeof (value));
    }
}

/*  Expects that all chunks are pushed as contributions of this rank alone. */
static void expect_alone (fixture_t *f, float value)
{
    take_pushes (f, 0, CHUNKS, false, value);
    assert_int_equal (harness_count (f->h, &chunk_push_record), 0);
}

static void expect_sums (fixture_t *f, float value)
{
    take_pushes (f, CHUNKS / 2, CHUNKS, true, 0); /* rank 1 sends their sums */
    take_pushes (f, 0, CHUNKS / 2, true, value);
    assert_int_equal (harness_count (f->h, &chunk_push_record), 0);
}

/*  ---- calls ---------------------------------------------------------------------------------- */

/*  Starts an all-reduce of a tensor that is full of this value. */
static void start (fixture_t *f, float value)
{
    f->call.terms.step++;
    f->call.read_mark = gpu_mark (0, NULL, NULL);
    for (size_t i = 0; i < FLOATS; i++)
        f->tensor[i] = value;
    harness_deliver (f->h, NULL, &call_start_record, &(call_start_t){.call = (uintptr_t)&f->call});
    harness_advance (f->h, 100); /* the simulated GPU does not say when it has done something */
}

/*  Ends the call, and checks the tensor. */
static void finish (fixture_t *f, float value)
{
    unsigned before = f->ended;
    for (uint64_t chunk = 0; chunk < CHUNKS; chunk++)
        answer (f, chunk, CHUNK_DONE, value);
    harness_advance (f->h, 100);
    assert_int_equal (f->ended, before + 1);
    for (size_t i = 0; i < FLOATS; i++)
        assert_true (f->tensor[i] == value);
}

/*  The first call contributes alone, and makes the ranks connect. */
static void join (fixture_t *f)
{
    start (f, 1);
    assert_int_equal (harness_find (f->h, sum_offer)->start, 0);
    expect_alone (f, 1);
    finish (f, 3);
    order (f, (sum_order_t){0});
    const sum_offer_t *offer = harness_find (f->h, sum_offer);
    assert_int_equal (offer->start, START);
    assert_int_equal (offer->id.size, CUDA_COMM_ID_SIZE);
    uint8_t id[CUDA_COMM_ID_SIZE];
    memcpy (id, offer->id.data, sizeof (id));
    f->comm = gpu_comm_new (0, id, 1, WORLD, NULL);
    order (f, (sum_order_t){.id = {id, sizeof (id)}});
    harness_advance (f->h, 100);
    harness_clear (f->h);
}

/*  Starts an all-reduce that the GPUs add. Returns the hash by which the relay orders it. */
static int64_t start_combined (fixture_t *f, float value)
{
    start (f, value);
    const chunk_push_t *push = harness_find (f->h, chunk_push);
    assert_true (push && push->announces && push->mode == PUSH_ASK && push->chunk == 0);
    f->tickets[0] = push->ticket;
    assert_int_equal (harness_count (f->h, &chunk_push_record), 0);
    const sum_offer_t *offer = harness_find (f->h, sum_offer);
    assert_non_null (offer);
    assert_int_equal (offer->sums.count, 1);
    return offer->sums.items[0];
}

static void set_added (void *context)
{
    ((fixture_t *)context)->is_added = true;
}

/*  Rank 1 adds a tensor that is full of this value. */
static void add_as_rank_1 (fixture_t *f, float value)
{
    for (size_t i = 0; i < FLOATS; i++)
        f->buffer[i] = value;
    cuda_sum_t with = {.type = TYPE_FLOAT32,
                       .data = f->buffer,
                       .count = FLOATS / WORLD,
                       .done = set_added,
                       .context = f};
    gpu_comm_sum (f->comm, f->stream, &with);
}

static void test_sum (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    join (&f);
    for (uint64_t number = 0; number < 3; number++) {
        f.is_added = false;
        int64_t hash = start_combined (&f, 5);
        add_as_rank_1 (&f, 2);
        assert_false (f.is_added);
        order (&f, (sum_order_t){.first = number, .sums = {&hash, 1}});
        assert_true (f.is_added);
        harness_advance (f.h, 200);
        expect_sums (&f, 7);
        finish (&f, 9);
    }
    tear_down (&f);
}

/*  No rank knows the sum of the weights, which the residual of an encoded sum would need. */
static void test_encoded_sums_need_a_steady_weight (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    join (&f);
    f.call.terms.codec = CODEC_INT8;
    f.call.terms.reduction = REDUCTION_MEAN;
    f.call.weight = 2;
    start (&f, 5);
    expect_alone (&f, 10);
    finish (&f, 9);
    harness_clear (f.h);
    start_combined (&f, 5);
    answer (&f, 0, CHUNK_ALONE, 0);
    harness_advance (f.h, 100);
    expect_alone (&f, 10);
    finish (&f, 9);
    tear_down (&f);
}

/*  Rank 1 contributes alone, so the relay does not accept sums. */
static void test_alone (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    join (&f);
    int64_t hash = start_combined (&f, 5);
    answer (&f, 0, CHUNK_ALONE, 0);
    harness_advance (f.h, 100);
    expect_alone (&f, 5);
    finish (&f, 9);
    /*  It withdraws its offer. If that was too late, it must not add anything else. */
    harness_advance (f.h, 500);
    const sum_offer_t *offer = harness_find (f.h, sum_offer);
    assert_non_null (offer);
    assert_int_equal (offer->sums.count, 0);
    harness_clear (f.h);
    add_as_rank_1 (&f, 2);
    order (&f, (sum_order_t){.sums = {&hash, 1}});
    assert_false (f.is_added);
    offer = harness_find (f.h, sum_offer);
    assert_non_null (offer);
    assert_string_equal (offer->fault, "it has no data any more for a sum that it has offered");
    tear_down (&f);
}

/*  Rank 1 ends while this rank adds. The next process of rank 1 connects again. */
static void test_replaced_rank (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    join (&f);
    int64_t hash = start_combined (&f, 5);
    order (&f, (sum_order_t){.sums = {&hash, 1}});
    harness_advance (f.h, 1000);
    assert_int_equal (harness_count (f.h, &chunk_push_record), 0); /* it may still abort the sum */
    harness_clear (f.h);
    gpu_comm_abort (&f.comm, 0);
    f.members[1].key = key_of ('r', 9);
    f.members[1].attempt++;
    f.view.epoch++;
    give_view (&f);
    assert_int_equal (harness_find (f.h, sum_offer)->combined, incarnation_of_relay (&f));
    harness_advance (f.h, 100);
    expect_alone (&f, 5);
    finish (&f, 9);
    tear_down (&f);
}

/*  The others have this step already: the relay answers with a result before anything was added. */
static void test_step_that_is_done (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    join (&f);
    start_combined (&f, 5);
    answer (&f, 0, CHUNK_DONE, 9);
    harness_advance (f.h, 100);
    expect_alone (&f, 5);
    finish (&f, 9);
    tear_down (&f);
}

/*  A relay of an older release takes an announcement for a question. */
static void test_older_relay (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    join (&f);
    start_combined (&f, 5);
    answer (&f, 0, CHUNK_MISSING, 0);
    harness_advance (f.h, 100);
    expect_alone (&f, 5);
    finish (&f, 9);
    tear_down (&f);
}

/*  Adds a call with rank 1, and returns the largest element that is sent of chunk 0. */
static float add_encoded (fixture_t *f, uint64_t number, float other)
{
    float decoded[CHUNK_FLOATS] = {0};
    int64_t hash = start_combined (f, 5);
    add_as_rank_1 (f, other);
    order (f, (sum_order_t){.first = number, .sums = {&hash, 1}});
    harness_advance (f->h, 200);
    while (harness_count (f->h, &chunk_push_record)) {
        const chunk_push_t *push = harness_find (f->h, chunk_push);
        const payload_t *payload = harness_message (f->h)->payload;
        f->tickets[push->chunk] = push->ticket;
        if (push->chunk == 0)
            codec_decode (CODEC_TOP_K, payload->data, payload->size, CHUNK_FLOATS, decoded);
    }
    float largest = 0;
    for (size_t i = 0; i < CHUNK_FLOATS; i++)
        largest = fmaxf (largest, decoded[i]);
    return largest;
}

/*  What encoding has lost of a sum that was not used does not return in the next step. */
static void test_residual_of_unused_sum (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    join (&f);
    f.call.terms.codec = CODEC_TOP_K;
    assert_true (add_encoded (&f, 0, 1019) == 1024);
    answer (&f, 0, CHUNK_ALONE, 0);
    harness_advance (f.h, 100);
    expect_alone (&f, 5);
    finish (&f, 9);
    harness_clear (f.h);
    assert_true (add_encoded (&f, 1, 3) == 8);
    finish (&f, 9);
    tear_down (&f);
}

/*  ---- large tensors -------------------------------------------------------------------------- */

enum { LARGE_CHUNK = 1 << 20, LARGE_CHUNKS = 144, SEGMENT_CHUNKS = 8, WINDOW_CHUNKS = 32 };

/*  Plays the relay and rank 1 until the contributor offers nothing more. Returns how many sums it has sent.
    tickets: gets those of all its contributions. */
static size_t add_offered (fixture_t *f, uint64_t *number, float *buffer, uint64_t *tickets,
                           size_t *count)
{
    size_t sums = 0;
    for (bool goes_on = true; goes_on;) {
        int64_t hash = 0;
        goes_on = false;
        harness_advance (f->h, 600);
        while (harness_count (f->h, &sum_offer_record)) {
            const sum_offer_t *offer = harness_find (f->h, sum_offer);
            goes_on = offer->next == *number && offer->sums.count;
            hash = goes_on ? offer->sums.items[0] : 0;
        }
        while (harness_count (f->h, &chunk_push_record)) {
            const chunk_push_t *push = harness_find (f->h, chunk_push);
            if (push->mode == PUSH_CONTRIBUTE)
                tickets[(*count)++] = push->ticket;
            sums += harness_message (f->h)->payload != NULL;
        }
        if (!goes_on)
            break;
        cuda_sum_t with = {.type = TYPE_FLOAT32,
                           .data = buffer,
                           .count = SEGMENT_CHUNKS / WORLD * LARGE_CHUNK / sizeof (float),
                           .done = set_added,
                           .context = f};
        gpu_comm_sum (f->comm, f->stream, &with);
        order (f, (sum_order_t){.first = (*number)++, .sums = {&hash, 1}});
    }
    return sums;
}

/*  Another worker is slow, so results come late. The sums that wait for them fit into the window, and their
    memory is pinned once. */
static void test_window (void **state)
{
    (void)state;
    fixture_t f;
    uint8_t *data;
    uint64_t number = 0, tickets[LARGE_CHUNKS];
    set_up (&f);
    join (&f);
    f.view.aggregation.chunk_bytes = LARGE_CHUNK;
    give_view (&f);
    float *tensor = calloc (LARGE_CHUNKS, LARGE_CHUNK),
          *buffer = calloc (SEGMENT_CHUNKS, LARGE_CHUNK);
    payload_t *result = payload_alloc (LARGE_CHUNK, &data);
    memset (data, 0, LARGE_CHUNK);
    f.call.input = f.call.output = tensor;
    f.call.terms.count = (uint64_t)(f.shape = LARGE_CHUNKS * (LARGE_CHUNK / 4));
    unsigned pins = gpu_pins, unpins = gpu_unpins, ended = f.ended;
    start (&f, 0);
    for (size_t count = 0, answered = 0; answered < LARGE_CHUNKS;) {
        assert_in_range (add_offered (&f, &number, buffer, tickets, &count), 1, WINDOW_CHUNKS);
        for (; answered < count; answered++)
            deliver (&f, &chunk_result_record,
                     &(chunk_result_t){.ticket = tickets[answered],
                                       .shard = shard_relay_index (RELAY_OF_WORKER, 0),
                                       .start = 9,
                                       .status = CHUNK_DONE,
                                       .text = "",
                                       .codec = CODEC_NONE},
                     payload_retain (result));
    }
    harness_advance (f.h, 100);
    assert_int_equal (f.ended, ended + 1);
    assert_in_range (gpu_pins - pins, 1, WINDOW_CHUNKS + SEGMENT_CHUNKS);
    assert_int_equal (gpu_unpins, unpins);
    tear_down (&f);
    payload_release (&result);
    free (tensor);
    free (buffer);
}

/*  NCCL hangs although no rank was replaced. */
static void test_deadline (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    join (&f);
    int64_t hash = start_combined (&f, 5);
    order (&f, (sum_order_t){.sums = {&hash, 1}});
    harness_advance (f.h, 29000);
    harness_clear (f.h);
    harness_advance (f.h, 2000);
    const sum_offer_t *offer = harness_find (f.h, sum_offer);
    assert_non_null (offer);
    assert_string_equal (offer->fault, "NCCL has not added anything for 30 s");
    expect_alone (&f, 5);
    finish (&f, 9);
    order (&f, (sum_order_t){.fault = "rank 0: NCCL has not added anything for 30 s"});
    harness_clear (f.h);
    start (&f, 4); /* until other ranks belong to the relay */
    expect_alone (&f, 4);
    assert_int_equal (harness_count (f.h, &sum_offer_record), 0);
    finish (&f, 6);
    tear_down (&f);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_sum),
        cmocka_unit_test (test_encoded_sums_need_a_steady_weight),
        cmocka_unit_test (test_alone),
        cmocka_unit_test (test_replaced_rank),
        cmocka_unit_test (test_step_that_is_done),
        cmocka_unit_test (test_deadline),
        cmocka_unit_test (test_older_relay),
        cmocka_unit_test (test_residual_of_unused_sum),
        cmocka_unit_test (test_window),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
