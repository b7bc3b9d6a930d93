/*  shard_test - what a shard computes, whom it believes, and what wrong input costs */
#include "actors/protocol/messages/replica.h"
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "shard_fixture.h"

#include <malloc.h>
#include <math.h>

/*  ---- rounds --------------------------------------------------------------------------------- */

static void test_round (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute (&f, 2, 1);
    contribute (&f, 0, 1e8f);
    assert_true (harness_quiet (f.h));
    push (&f, 1, PUSH_ASK, NULL);
    expect (&f, 1, CHUNK_MISSING);
    push (&f, 0, PUSH_ASK, NULL);
    assert_string_equal (expect (&f, 0, CHUNK_PENDING)->text, "rank 1");
    contribute (&f, 2, 1); /* sent twice, counted once */
    expect (&f, 2, CHUNK_PENDING);
    contribute (&f, 1, -1e8f);
    expect_all (&f, 1, 1); /* by rank; in the order of arrival it would be 0 */
    push (&f, 1, PUSH_ASK, NULL);
    expect (&f, 1, CHUNK_SENT);
    f.push.lost = true;
    push (&f, 1, PUSH_ASK, NULL);
    expect_floats (&f, 1, 1, 1);
    tear_down (&f);
}

/*  A call that failed by its deadline is repeated. The result goes to the new call. */
static void test_repeated_call (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute (&f, 0, 1);
    contribute (&f, 0, 1);
    expect (&f, 0, CHUNK_PENDING);
    uint64_t ticket = f.tickets;
    contribute (&f, 1, 1);
    contribute (&f, 2, 1);
    assert_int_equal (expect (&f, 0, CHUNK_DONE)->ticket, ticket);
    tear_down (&f);
}

/*  ---- types and reductions ------------------------------------------------------------------- */

/*  Sums 1, 2 and 4 in a type, and returns the first element of the result. */
static double reduce (fixture_t *f, data_type_t type, data_reduction_t reduction)
{
    f->push.terms.step++;
    f->push.terms.type = (int)type;
    f->push.terms.reduction = (int)reduction;
    for (unsigned rank = 0; rank < WORLD; rank++) {
        uint8_t *data;
        size_t width = kernel_size (kernel_accumulator (type));
        payload_t *payload = payload_alloc (ELEMENTS * width, &data);
        for (size_t i = 0; i < ELEMENTS; i++) {
            int64_t whole = 1 << rank;
            double wide = (double)whole;
            float single = (float)whole;
            memcpy (data + i * width,
                    type == TYPE_FLOAT64                       ? (void *)&wide
                    : type == TYPE_INT32 || type == TYPE_INT64 ? (void *)&whole
                                                               : (void *)&single,
                    width);
        }
        push (f, rank, PUSH_CONTRIBUTE, payload);
    }
    for (unsigned rank = 0; rank < WORLD; rank++)
        expect (f, rank, CHUNK_DONE);
    const payload_t *payload = harness_message (f->h)->payload;
    assert_int_equal (payload->size, ELEMENTS * kernel_size (type));
    int64_t whole = 0;
    double wide;
    float single;
    memcpy (&whole, payload->data, kernel_size (type));
    if (type == TYPE_INT32 || type == TYPE_INT64)
        return (double)whole;
    if (type == TYPE_FLOAT64) {
        memcpy (&wide, payload->data, sizeof (wide));
        return wide;
    }
    kernel_widen (type, payload->data, 1, &single);
    return (double)single;
}

static void test_types (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    for (data_type_t type = TYPE_FLOAT32; type <= TYPE_INT64; type++) {
        assert_true (reduce (&f, type, REDUCTION_SUM) == 7);
        assert_true (reduce (&f, type, REDUCTION_MAX) == 4);
        assert_true (reduce (&f, type, REDUCTION_MIN) == 1);
    }
    assert_true (reduce (&f, TYPE_INT32, REDUCTION_OR) == 7);
    assert_true (reduce (&f, TYPE_INT64, REDUCTION_MEAN) == 2);
    tear_down (&f);
}

/*  Contributors multiply by their weights; the shard divides by the sum of the weights. */
static void test_weighted_mean (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.push.terms.reduction = REDUCTION_MEAN;
    for (unsigned rank = 0; rank < WORLD; rank++) {
        f.push.weight = rank == 1 ? 6 : 1;
        contribute (&f, rank, rank == 1 ? 6 * 10 : 2);
    }
    expect_all (&f, 1, 8); /* (2 + 60 + 2) / 8 */
    tear_down (&f);
}

/*  ---- updates -------------------------------------------------------------------------------- */

static void test_updates (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.step = 0;
    push (&f, 1, PUSH_READ, NULL);
    expect (&f, 1, CHUNK_MISSING); /* there are no parameters yet */
    begin_updates (&f, 10);
    f.push.terms.update.momentum = 0.5;
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, (float)(3 * rank));
    expect_all (&f, 1, 7);
    f.push.terms.step = 2;
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, 3);
    expect_all (&f, 2, 2.5f); /* 7 - (0.5 * 3 + 3) */
    f.push.terms.step = 1;    /* a rank that is behind gets the newest version */
    contribute (&f, 1, 99);
    expect_floats (&f, 1, 2, 2.5f);
    f.push.terms.step = 2; /* read version 1 */
    push (&f, 1, PUSH_READ, NULL);
    expect_floats (&f, 1, 1, 7);
    tear_down (&f);
}

/*  ---- calls that differ ---------------------------------------------------------------------- */

static void change_type (fixture_t *f)
{
    f->push.terms.type = TYPE_INT32;
}

static void change_count (fixture_t *f)
{
    set_count (f, 4 * ELEMENTS);
}

static void change_shape (fixture_t *f)
{
    f->push.terms.shape.count = 2;
    f->shape[0] = 2;
    f->shape[1] = ELEMENTS / 2;
}

static void change_reduction (fixture_t *f)
{
    f->push.terms.reduction = REDUCTION_MAX;
}

static void change_codec (fixture_t *f)
{
    f->push.terms.codec = CODEC_INT8;
}

static void change_root (fixture_t *f)
{
    f->push.terms.root = 2;
}

static void test_parameters_differ (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    begin_updates (&f, 2);
    payload_t *equal = floats (ELEMENTS, 2), *changed = floats (ELEMENTS, 2.5f);
    f.push.hash = chunk_hash (equal->data, equal->size);
    contribute (&f, 0, 1);
    assert_true (harness_quiet (f.h));
    f.push.hash = chunk_hash (changed->data, changed->size);
    contribute (&f, 2, 1);
    expect_refusal (&f, 0, NEXUS_INVALID, "of rank 2 differ from those of the group at version 0");
    expect_refusal (&f, 2, NEXUS_INVALID, "of rank 2 differ from those of the group at version 0");
    payload_release (&equal);
    payload_release (&changed);
    tear_down (&f);
}

/*  Both ranks that have met learn it, and so does the third one. The next step is unharmed. */
static void test_ranks_differ (void **state)
{
    (void)state;
    static const struct {
        const char *what;
        void (*change) (fixture_t *f);
    } cases[] = {{"type is int32 on rank 2, but float32 on rank 0", change_type},
                 {"shape is [4096] on rank 2, but [1024] on rank 0", change_count},
                 {"shape is [2, 512] on rank 2, but [1024] on rank 0", change_shape},
                 {"reduction is max on rank 2, but sum on rank 0", change_reduction},
                 {"codec is int8 on rank 2, but none on rank 0", change_codec},
                 {"root is 2 on rank 2, but 0 on rank 0", change_root}};
    for (size_t i = 0; i < sizeof (cases) / sizeof (cases[0]); i++) {
        fixture_t f;
        char text[100];
        set_up (&f);
        contribute (&f, 0, 1);
        chunk_push_t right = f.push;
        cases[i].change (&f);
        contribute (&f, 2, 1);
        snprintf (text, sizeof (text), "all_reduce 1 of tensor layer1: %s", cases[i].what);
        expect_refusal (&f, 0, NEXUS_INVALID, text);
        expect_refusal (&f, 2, NEXUS_INVALID, text);
        f.push = right;
        f.shape[0] = ELEMENTS;
        contribute (&f, 1, 1);
        expect_refusal (&f, 1, NEXUS_INVALID, text);
        expect_unharmed (&f, 2);
        tear_down (&f);
    }
}

/*  The step of an update is the version of the parameters, so the corrected call has the same
    one. */
static void test_corrected_update (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    begin_updates (&f, 10);
    contribute (&f, 0, 1);
    f.push.terms.update.learning_rate = 2;
    contribute (&f, 1, 1);
    expect_refusal (&f, 0, NEXUS_INVALID, "learning_rate is 2.0 on rank 1, but 1.0 on rank 0");
    expect_refusal (&f, 1, NEXUS_INVALID, "learning_rate is 2.0 on rank 1, but 1.0 on rank 0");
    wait_ms (&f, 10000);
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, 3);
    expect_all (&f, 1, 4);
    /*  A rank that was replaced may have been the wrong one. */
    f.push.terms.step = 2;
    contribute (&f, 0, 1);
    f.push.terms.update.learning_rate = 1;
    contribute (&f, 1, 1);
    expect_refusal (&f, 0, NEXUS_INVALID, "learning_rate is 1.0 on rank 1, but 2.0 on rank 0");
    expect_refusal (&f, 1, NEXUS_INVALID, "learning_rate is 1.0 on rank 1, but 2.0 on rank 0");
    f.members[1].key = key_of ('r', 1, ++f.members[1].attempt);
    give_view (&f);
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, 1);
    expect_all (&f, 2, 3);
    tear_down (&f);
}

/*  All ranks agree, but the parameters have another size. */
static void test_update_of_other_size (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    set_count (&f, 10);
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.step = 0;
    for (unsigned rank = 0; rank < WORLD; rank++)
        push (&f, rank, PUSH_CONTRIBUTE, rank ? NULL : floats (10, 1));
    harness_clear (f.h);
    set_count (&f, ELEMENTS);
    f.push.terms.step = 1;
    for (unsigned rank = 0; rank < WORLD; rank++) {
        contribute (&f, rank, 1);
        expect_refusal (&f, rank, NEXUS_INVALID, "layer1");
    }
    push (&f, 1, PUSH_READ, NULL);
    expect_refusal (&f, 1, NEXUS_INVALID, "parameters of that name have 10");
    set_count (&f, 10);
    for (unsigned rank = 0; rank < WORLD; rank++)
        push (&f, rank, PUSH_CONTRIBUTE, floats (10, 1));
    for (unsigned rank = 0; rank < WORLD; rank++)
        expect (&f, rank, CHUNK_DONE);
    tear_down (&f);
}

/*  ---- wrong input ---------------------------------------------------------------------------- */

static void test_malformed (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    push (&f, 1, PUSH_CONTRIBUTE, floats (ELEMENTS - 1, 1));
    expect_refusal (&f, 1, NEXUS_INVALID, "another size");
    push (&f, 1, PUSH_CONTRIBUTE, NULL);
    expect_refusal (&f, 1, NEXUS_INVALID, "no payload");
    f.push.chunk = 1;
    contribute (&f, 1, 1);
    expect_refusal (&f, 1, NEXUS_INVALID, "chunk");
    f.push.chunk = 0;
    f.shape[0] = ELEMENTS + 1;
    contribute (&f, 1, 1);
    expect_refusal (&f, 1, NEXUS_INVALID, "shape");
    f.shape[0] = -1;
    contribute (&f, 1, 1);
    expect_refusal (&f, 1, NEXUS_INVALID, "shape");
    f.shape[0] = ELEMENTS;
    f.push.terms.root = WORLD;
    contribute (&f, 1, 1);
    expect_refusal (&f, 1, NEXUS_INVALID, "root");
    f.push.terms.root = 0;
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.type = TYPE_FLOAT64;
    contribute (&f, 1, 1);
    expect_refusal (&f, 1, NEXUS_INVALID, "float32");
    f.push.terms.operation = OPERATION_BARRIER;
    f.push.terms.type = TYPE_FLOAT32;
    contribute (&f, 1, 1);
    expect_refusal (&f, 1, NEXUS_INVALID, "elements");
    f.push.terms.operation = OPERATION_ALL_REDUCE;
    expect_unharmed (&f, 1);
    tear_down (&f);
}

static void test_non_finite (void **state)
{
    (void)state;
    for (int policy = NON_FINITE_PASS; policy <= NON_FINITE_REJECT; policy++) {
        fixture_t f;
        prepare (&f);
        f.view.aggregation.non_finite = policy;
        start (&f);
        contribute (&f, 0, 1);
        contribute (&f, 1, 2);
        contribute (&f, 2, policy == NON_FINITE_PASS ? INFINITY : NAN);
        if (policy == NON_FINITE_PASS) {
            expect_all (&f, 1, INFINITY);
        } else if (policy == NON_FINITE_ZERO) {
            expect_all (&f, 1, 3);
        } else {
            expect_refusal (&f, 2, NEXUS_INVALID,
                            "all_reduce 1: tensor layer1 of rank 2 contains NaN or infinity");
            contribute (&f, 2, 3); /* the round waits for a better one */
            expect_all (&f, 1, 6);
        }
        tear_down (&f);
    }
}

/*  The data of a broadcast has the type of the tensor, not a wider one for sums. */
static void test_non_finite_broadcast (void **state)
{
    (void)state;
    fixture_t f;
    uint8_t *data;
    prepare (&f);
    f.view.aggregation.non_finite = NON_FINITE_ZERO;
    start (&f);
    f.push.terms.operation = OPERATION_BROADCAST;
    f.push.terms.type = TYPE_BFLOAT16;
    payload_t *payload = payload_alloc (2 * ELEMENTS, &data);
    memset (data, 0x3f, 2 * ELEMENTS);
    memset (data, 0xff, 2); /* NaN */
    push (&f, 0, PUSH_CONTRIBUTE, payload);
    for (unsigned rank = 1; rank < WORLD; rank++)
        push (&f, rank, PUSH_CONTRIBUTE, NULL);
    for (unsigned rank = 0; rank < WORLD; rank++) {
        expect (&f, rank, CHUNK_DONE);
        payload = harness_message (f.h)->payload;
        assert_non_null (payload);
        assert_int_equal (payload->size, 2 * ELEMENTS);
        assert_memory_equal (payload->data, "\0\0\x3f\x3f", 4);
    }
    tear_down (&f);
}

/*  ---- encoded payloads ----------------------------------------------------------------------- */

static payload_t *encoded (data_codec_t codec, float value)
{
    uint8_t *data;
    float x[ELEMENTS];
    for (size_t i = 0; i < ELEMENTS; i++)
        x[i] = value;
    payload_t *payload = payload_alloc (codec_bound (codec, ELEMENTS), &data);
    payload->size = codec_encode (codec, x, NULL, ELEMENTS, 1, data);
    return payload;
}

static void test_damaged_payloads (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.push.terms.codec = CODEC_NONE;
    contribute (&f, 0, 1);
    for (data_codec_t codec = CODEC_BFLOAT16; codec <= CODEC_TOP_K; codec++) {
        payload_t *payload = encoded (codec, 1);
        f.push.codec = (int)codec;
        payload->size--;
        push (&f, 1, PUSH_CONTRIBUTE, payload);
        expect_refusal (&f, 1, NEXUS_INVALID, "layer1");
    }
    f.push.codec = CODEC_AUTO;
    contribute (&f, 1, 1);
    expect_refusal (&f, 1, NEXUS_INVALID, "codec");
    f.push.codec = CODEC_INT8;
    push (&f, 1, PUSH_CONTRIBUTE, encoded (CODEC_INT8, 2));
    f.push.codec = CODEC_NONE;
    contribute (&f, 2, 1);
    expect_all (&f, 1, 4);
    /*  Integers have no encoded form. */
    f.push.terms.step = 2;
    f.push.terms.type = TYPE_INT32;
    f.push.codec = CODEC_INT8;
    push (&f, 1, PUSH_CONTRIBUTE, encoded (CODEC_INT8, 2));
    expect_refusal (&f, 1, NEXUS_INVALID, "encoded");
    tear_down (&f);
}

static void test_encoded_non_finite (void **state)
{
    (void)state;
    for (int policy = NON_FINITE_ZERO; policy <= NON_FINITE_REJECT; policy++) {
        fixture_t f;
        prepare (&f);
        f.view.aggregation.non_finite = policy;
        start (&f);
        contribute (&f, 0, 1);
        contribute (&f, 1, 2);
        f.push.codec = CODEC_INT8;
        push (&f, 2, PUSH_CONTRIBUTE, encoded (CODEC_INT8, NAN));
        if (policy == NON_FINITE_ZERO)
            expect_all (&f, 1, 3);
        else
            expect_refusal (&f, 2, NEXUS_INVALID, "NaN");
        tear_down (&f);
    }
}

/*  Results are encoded for other workers, too. All ranks get the same bytes, and over many steps
    nothing is lost. */
static void test_encoded_results (void **state)
{
    (void)state;
    static const data_codec_t codecs[] = {CODEC_INT8, CODEC_INT4, CODEC_TOP_K};
    for (size_t c = 0; c < 3; c++) {
        data_codec_t expected = codecs[c] == CODEC_TOP_K ? CODEC_INT4 : codecs[c];
        fixture_t f;
        enum { STEPS = 50 };
        double sum = 0;
        set_up (&f);
        f.push.terms.codec = (int)codecs[c];
        for (uint64_t step = 1; step <= STEPS; step++) {
            f.push.terms.step = step;
            for (unsigned rank = 0; rank < WORLD; rank++) {
                payload_t *payload = floats (ELEMENTS, 1);
                float odd = 0.3f;
                memcpy ((uint8_t *)(uintptr_t)payload->data + 4 * 7, &odd, sizeof (odd));
                push (&f, rank, PUSH_CONTRIBUTE, payload);
            }
            float x[WORLD][ELEMENTS];
            for (unsigned rank = 0; rank < WORLD; rank++) {
                assert_int_equal (expect (&f, rank, CHUNK_DONE)->codec, expected);
                const payload_t *payload = harness_message (f.h)->payload;
                assert_int_equal (
                    codec_decode (expected, payload->data, payload->size, ELEMENTS, x[rank]), 0);
                assert_memory_equal (x[rank], x[0], sizeof (x[0]));
            }
            sum += (double)x[0][7];
        }
        assert_true (fabs (sum - STEPS * 0.9) < (expected == CODEC_INT8 ? 0.02 : 0.5));
        tear_down (&f);
    }
}

/*  ---- limits --------------------------------------------------------------------------------- */

/*  What a rank claims takes hardly any memory: only what it sends does. */
static void test_claims (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    set_count (&f, UINT64_C (1) << 32); /* 16 GiB */
    f.push.chunk = (UINT64_C (1) << 22) - 1;
    contribute (&f, 0, 1);
    assert_true (harness_quiet (f.h));
    assert_true (held_bytes (&f) < 1 << 20);
    f.push.terms.tensor = "layer2"; /* more than a shard may ever have */
    set_count (&f, UINT64_C (1) << 34);
    contribute (&f, 0, 1);
    expect_refusal (&f, 0, NEXUS_EXHAUSTED, "use more shards");
    f.push.chunk = 0;
    set_count (&f, ELEMENTS);
    expect_unharmed (&f, 1);
    tear_down (&f);
}

static size_t allocated (void)
{
    struct mallinfo2 info = mallinfo2 ();
    return info.uordblks + info.hblkhd;
}

/*  The same after the round is complete: the chunks before this one take no memory. */
static void test_sparse_parameters (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    size_t before = allocated ();
    set_count (&f, UINT64_C (1) << 32);
    f.push.chunk = (UINT64_C (1) << 22) - 1;
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.codec = CODEC_INT8;
    for (f.push.terms.step = 0; f.push.terms.step < 2; f.push.terms.step++) {
        for (unsigned rank = 0; rank < WORLD; rank++)
            contribute (&f, rank, 1);
        for (unsigned rank = 0; rank < WORLD; rank++)
            expect (&f, rank, CHUNK_DONE);
    }
    assert_true (allocated () - before < 4 << 20);
    tear_down (&f);
}

/*  A rank whose steps are wrong cannot remove the parameters of the others. */
static void test_steps_in_the_future (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    begin_updates (&f, 8);
    for (uint64_t step = 3; step < 40; step++) {
        f.push.terms.step = step;
        contribute (&f, 1, 1);
        harness_clear (f.h);
    }
    f.push.terms.step = UINT64_MAX;
    contribute (&f, 1, 1);
    harness_clear (f.h);
    f.push.terms.step = 0;
    push (&f, 0, PUSH_READ, NULL);
    expect_floats (&f, 0, 0, 8);
    f.push.terms.step = 1;
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, 1);
    expect_all (&f, 1, 7);
    tear_down (&f);
}

static void test_memory_limit (void **state)
{
    (void)state;
    fixture_t f;
    prepare (&f);
    f.args.bytes_max = 30000;
    start (&f);
    contribute (&f, 0, 1);
    f.push.terms.tensor = "layer2";
    f.push.terms.step = 1;
    unsigned accepted = 0;
    while (accepted < 100) {
        contribute (&f, 1, 1);
        if (harness_count (f.h, NULL))
            break;
        accepted++;
        f.push.terms.step++;
    }
    assert_in_range (accepted, 1, 7);
    expect_refusal (&f, 1, NEXUS_EXHAUSTED, "use more shards");
    tear_down (&f);
}

/*  ---- whom a shard believes ------------------------------------------------------------------ */

static void test_strangers (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    record_key_t honest = f.members[1].key;
    f.members[1].key = f.members[2].key; /* rank 2 speaks for rank 1 */
    contribute (&f, 1, 1);
    expect (&f, 1, CHUNK_STALE);
    f.members[1].key = honest;
    f.members[1].attempt = 1; /* an attempt that the shard does not know */
    contribute (&f, 1, 1);
    expect (&f, 1, CHUNK_STALE);
    f.members[1].attempt = 0;
    f.push.generation = 4;
    contribute (&f, 1, 1);
    assert_non_null (strstr (expect (&f, 1, CHUNK_STALE)->text, "generation 4"));
    f.push.generation = 5;
    f.push.job_id = "job-2";
    contribute (&f, 1, 1);
    expect (&f, 1, CHUNK_STALE);
    f.push.job_id = "job-1";
    for (push_mode_t mode = PUSH_MIRROR; mode <= PUSH_COMPLETE; mode++) {
        push (&f, 1, mode, floats (ELEMENTS, 1)); /* a rank that speaks as the other copy */
        expect (&f, 1, CHUNK_STALE);
    }
    /*  A view that the aggregator of this worker has not sent. */
    address_t from = address_remote (&f.members[1].key, "aggregator", 0);
    f.view.epoch = 100;
    f.members[0].attempt = 7;
    harness_deliver (f.h, &from, &group_view_record, &f.view);
    f.members[0].attempt = 0;
    expect_unharmed (&f, 1);
    tear_down (&f);
}

static void test_places_outside (void **state)
{
    (void)state;
    fixture_t f;
    prepare (&f);
    shared_memory_t *memory = shared_memory_new ();
    for (int i = 0; i < 2; i++) {
        f.args.memory = i ? memory : NULL;
        start (&f);
        f.push.place = 4096;
        f.push.size = ELEMENTS * sizeof (float);
        push (&f, 1, PUSH_CONTRIBUTE, NULL);
        expect_refusal (&f, 1, NEXUS_INVALID, "shared memory");
        f.push.place = 0;
        expect_unharmed (&f, 1);
        tear_down (&f);
    }
    shared_memory_destroy (&memory);
}

static void test_replaced_rank (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    contribute (&f, 1, 30);
    contribute (&f, 0, 1);
    f.members[1].key = key_of ('r', 1, ++f.members[1].attempt);
    give_view (&f);
    contribute (&f, 2, 1);
    assert_true (harness_quiet (f.h)); /* the 30 do not count */
    contribute (&f, 1, 1);
    expect_all (&f, 1, 3);
    /*  A rank that has ended is not waited for, but counts if it has contributed. */
    f.push.terms.step = 2;
    contribute (&f, 1, 1);
    f.members[1].done = f.members[2].done = true;
    f.members[1].key = f.members[2].key = (record_key_t){{0}};
    give_view (&f);
    contribute (&f, 0, 1);
    expect_floats (&f, 0, 2, 2);
    tear_down (&f);
}

/*  ---- a quorum ------------------------------------------------------------------------------- */

/*  Two of three ranks complete a round, half a second after the second one. */
static void prepare_quorum (fixture_t *f)
{
    prepare (f);
    f->view.aggregation.quorum = 2;
    f->view.aggregation.grace_ms = 500;
}

static void test_quorum (void **state)
{
    (void)state;
    fixture_t f;
    prepare_quorum (&f);
    start (&f);
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.step = 0; /* the parameters come from rank 0, so they wait for it */
    push (&f, 1, PUSH_CONTRIBUTE, NULL);
    push (&f, 2, PUSH_CONTRIBUTE, NULL);
    wait_ms (&f, 5000);
    assert_true (harness_quiet (f.h));
    push (&f, 0, PUSH_CONTRIBUTE, floats (ELEMENTS, 10));
    expect_all (&f, 0, 10);
    f.push.terms.step = 1;
    f.push.terms.update.learning_rate = 1;
    contribute (&f, 0, 1);
    wait_ms (&f, 5000);
    assert_true (harness_quiet (f.h)); /* one rank is no quorum */
    contribute (&f, 1, 3);
    wait_ms (&f, 400);
    assert_true (harness_quiet (f.h)); /* the third one has some time */
    wait_ms (&f, 200);
    expect_floats (&f, 0, 1, 8);
    expect_floats (&f, 1, 1, 8);
    /*  The third rank gets the result, too. Its contribution counts in the next round, once. */
    for (int i = 0; i < 2; i++) {
        contribute (&f, 2, 8);
        expect_floats (&f, 2, 1, 8);
    }
    contribute (&f, 0, 77); /* that of rank 0 was in the last round */
    expect_floats (&f, 0, 1, 8);
    f.push.terms.step = 2;
    contribute (&f, 0, 2);
    contribute (&f, 1, 2);
    expect_floats (&f, 0, 2, 4); /* 8 - (2 + 2 + 8) / 3 */
    expect_floats (&f, 1, 2, 4);
    tear_down (&f);
}

static void test_late_contributions (void **state)
{
    (void)state;
    fixture_t f;
    prepare_quorum (&f);
    f.view.aggregation.non_finite = NON_FINITE_REJECT;
    start (&f);
    begin_updates (&f, 10);
    contribute (&f, 0, 1);
    contribute (&f, 1, 1);
    wait_ms (&f, 600);
    harness_clear (f.h);
    push (&f, 2, PUSH_CONTRIBUTE, floats (1, 1));
    expect_refusal (&f, 2, NEXUS_INVALID, "another size");
    contribute (&f, 2, NAN);
    expect_refusal (&f, 2, NEXUS_INVALID, "NaN");
    contribute (&f, 2, 7);
    const chunk_result_t *result = expect (&f, 2, CHUNK_DONE);
    assert_true (result->late);
    /*  It was answered, so it counts although its rank is replaced. */
    f.members[2].key = key_of ('r', 2, ++f.members[2].attempt);
    give_view (&f);
    f.push.terms.step = 2;
    contribute (&f, 0, 1);
    contribute (&f, 1, 1);
    expect_floats (&f, 0, 2, 6); /* 9 - (1 + 1 + 7) / 3 */
    expect_floats (&f, 1, 2, 6);
    tear_down (&f);
}

/*  ---- two copies; the test plays the other one ----------------------------------------------- */

/*  Sends a message of the other copy, with the values of f->push. */
static void push_as_copy (fixture_t *f, const record_t *kind, payload_t *payload)
{
    uint64_t other = 1 - f->args.index;
    const chunk_push_t *with = &f->push;
    const replica_head_t head = {with->job_id, with->shard, with->generation, ++f->tickets};
    const replica_update_t update = {
        head, with->terms, with->chunk, with->codec, with->result_codec};
    const replica_state_t state = {head, with->terms, with->chunk, with->restored};
    const replica_complete_t complete = {head};
    const void *body = kind == &replica_update_record  ? (const void *)&update
                       : kind == &replica_state_record ? (const void *)&state
                                                       : &complete;
    address_t from =
        address_remote (&f->shards[other].node, "shard", shard_instance ("job-1", other));
    harness_set_role (f->h, ROLE_WORKER);
    harness_deliver_payload (f->h, &from, kind, body, &payload);
    harness_set_role (f->h, ROLE_TASK);
}

static void expect_answer (fixture_t *f, chunk_status_t status)
{
    const chunk_result_t *result = harness_expect (f->h, chunk_result);
    assert_non_null (result);
    assert_int_equal (result->status, status);
}

/*  Expects a push to another shard, and nothing else. Its payload begins with this value. */
static void expect_push (fixture_t *f, push_mode_t mode, float value)
{
    const chunk_push_t *push = harness_expect (f->h, chunk_push);
    assert_non_null (push);
    assert_int_equal (push->mode, mode);
    assert_memory_equal (harness_message (f->h)->payload->data, &value, sizeof (value));
    f->sent = push->ticket;
    assert_true (harness_quiet (f->h));
}

/*  Does the same with a message to the other copy. */
static void expect_replica (fixture_t *f, const record_t *kind, float value)
{
    const replica_head_t *head = harness_expect_kind (f->h, kind);
    assert_non_null (head);
    assert_memory_equal (harness_message (f->h)->payload->data, &value, sizeof (value));
    f->sent = head->ticket;
    assert_true (harness_quiet (f->h));
}

/*  Answers that message. */
static void answer_as_copy (fixture_t *f, chunk_status_t status)
{
    uint64_t other = 1 - f->args.index;
    chunk_result_t result = {
        .ticket = f->sent, .shard = other, .generation = 5, .start = 9, .status = (int)status};
    address_t from =
        address_remote (&f->shards[other].node, "shard", shard_instance ("job-1", other));
    harness_set_role (f->h, ROLE_WORKER);
    harness_deliver (f->h, &from, &chunk_result_record, &result);
    harness_set_role (f->h, ROLE_TASK);
}

/*  The parameters begin with 10. */
static void begin_copied_updates (fixture_t *f)
{
    f->push.terms.operation = OPERATION_UPDATE;
    f->push.terms.step = 0;
    for (unsigned rank = 0; rank < WORLD; rank++)
        push (f, rank, PUSH_CONTRIBUTE, rank ? NULL : floats (ELEMENTS, 10));
    expect_replica (f, &replica_state_record, 10);
    answer_as_copy (f, CHUNK_DONE);
    expect_all (f, 0, 10);
    f->push.terms.step = 1;
    f->push.terms.update.learning_rate = 1;
}

/*  Members get a result only when the other copy has it. */
static void test_copy_first (void **state)
{
    (void)state;
    fixture_t f;
    prepare_copies (&f, 0);
    start (&f);
    begin_copied_updates (&f);
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, 3);
    expect_replica (&f, &replica_update_record, 3);   /* the mean gradient */
    answer_as_copy (&f, CHUNK_MISSING); /* it has failed meanwhile */
    expect_replica (&f, &replica_state_record, 7);
    answer_as_copy (&f, CHUNK_DONE);
    expect_all (&f, 1, 7);
    tear_down (&f);
}

/*  A copy takes over with the parameters and the state of the optimizer. */
static void test_copy_takes_over (void **state)
{
    (void)state;
    fixture_t f;
    prepare_copies (&f, 1);
    start (&f);
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.update = (update_terms_t){.learning_rate = 1, .momentum = 0.5};
    f.push.terms.step = 4;
    contribute (&f, 0, 1);
    expect (&f, 0, CHUNK_STALE); /* the other copy is in use */
    push_as_copy (&f, &replica_update_record, floats (ELEMENTS, 1));
    expect_answer (&f, CHUNK_MISSING);
    push_as_copy (&f, &replica_state_record, floats (ELEMENTS + 1, 1));
    expect_answer (&f, CHUNK_MISSING);
    payload_t *all = floats (2 * ELEMENTS, 10); /* parameters, then momentum */
    for (size_t i = ELEMENTS; i < 2 * ELEMENTS; i++)
        memcpy ((uint8_t *)(uintptr_t)all->data + 4 * i, &(float){2}, 4);
    push_as_copy (&f, &replica_state_record, all);
    expect_answer (&f, CHUNK_DONE);
    f.push.terms.step = 5;
    f.push.result_codec = CODEC_AUTO;
    push_as_copy (&f, &replica_update_record, floats (ELEMENTS, 1));
    expect_answer (&f, CHUNK_STALE);
    f.push.result_codec = CODEC_NONE;
    push_as_copy (&f, &replica_update_record, floats (ELEMENTS, 1));
    expect_answer (&f, CHUNK_DONE); /* 10 - (0.5 * 2 + 1) = 8 */
    push_as_copy (&f, &replica_update_record, floats (ELEMENTS, 1));
    expect_answer (&f, CHUNK_DONE); /* repeated, applied once */
    assert_true (harness_quiet (f.h));
    push_as_copy (&f, &replica_complete_record, NULL);
    assert_non_null (harness_expect (f.h, shard_ready_note));
    expect_answer (&f, CHUNK_DONE);
    f.shards[0].ready = false;
    f.shards[0].node = (record_key_t){{0}};
    f.shards[1].ready = true;
    give_view (&f);
    assert_non_null (harness_find (f.h, link_hangup));
    f.push.terms.step = 6;
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, 1);
    expect_all (&f, 6, 6); /* 8 - (0.5 * 2 + 1) */
    tear_down (&f);
}

/*  A new copy also gets the version before: ranks that start read it if other chunks are not
    further. It does not get what was said to the one before, which had all. */
static void test_new_copy (void **state)
{
    (void)state;
    fixture_t f;
    prepare_copies (&f, 0);
    start (&f);
    begin_copied_updates (&f);
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, 3);
    expect_replica (&f, &replica_update_record, 3);
    answer_as_copy (&f, CHUNK_DONE);
    expect_all (&f, 1, 7);
    record_key_t before = f.shards[1].node;
    f.shards[1].node = key_of ('s', 9, 0);
    give_view (&f);
    const link_hangup_t *hangup = harness_find (f.h, link_hangup);
    assert_true (hangup && record_key_equal (&hangup->node, &before));
    const link_dial_t *dial = harness_find (f.h, link_dial);
    assert_true (dial && dial->held && record_key_equal (&dial->node, &f.shards[1].node));
    expect_replica (&f, &replica_state_record, 10);
    answer_as_copy (&f, CHUNK_DONE);
    expect_replica (&f, &replica_state_record, 7);
    answer_as_copy (&f, CHUNK_DONE);
    assert_non_null (harness_expect (f.h, replica_complete));
    tear_down (&f);
}

/*  Where the network is slow, a copy gets encoded gradients. It has the same bits nevertheless. */
static void test_encoded_copy (void **state)
{
    (void)state;
    fixture_t f, copy;
    prepare_copies (&f, 0);
    prepare_copies (&copy, 1);
    start (&f);
    start (&copy);
    f.push.terms.codec = CODEC_INT4;
    begin_copied_updates (&f);
    copy.push.terms = f.push.terms;
    copy.push.terms.step = 0;
    push_as_copy (&copy, &replica_state_record, floats (ELEMENTS, 10));
    expect_answer (&copy, CHUNK_DONE);
    float result[ELEMENTS];
    for (uint64_t step = 1; step < 5; step++) {
        f.push.terms.step = step;
        for (unsigned rank = 0; rank < WORLD; rank++) {
            payload_t *payload = floats (ELEMENTS, 0.1f);
            memcpy ((uint8_t *)(uintptr_t)payload->data, &(float){1}, sizeof (float));
            push (&f, rank, PUSH_CONTRIBUTE, payload);
        }
        const replica_update_t *mirror = harness_expect (f.h, replica_update);
        payload_t *payload = payload_retain (harness_message (f.h)->payload);
        assert_int_equal (mirror->codec, CODEC_INT4);
        assert_true (payload->size < ELEMENTS);
        f.sent = mirror->head.ticket;
        copy.push.terms.step = step;
        copy.push.codec = mirror->codec;
        copy.push.result_codec = mirror->result_codec;
        push_as_copy (&copy, &replica_update_record, payload);
        expect_answer (&copy, CHUNK_DONE);
        answer_as_copy (&f, CHUNK_DONE);
        for (unsigned rank = 0; rank < WORLD; rank++)
            expect (&f, rank, CHUNK_DONE);
        memcpy (result, harness_message (f.h)->payload->data, sizeof (result));
    }
    assert_true (result[0] < 7 && result[1] > 9); /* 10 - 4 * 1, and 10 - 4 * 0.1 */
    copy.shards[0].ready = false;
    copy.shards[0].node = (record_key_t){{0}};
    copy.shards[1].ready = true;
    give_view (&copy);
    harness_clear (copy.h);
    push (&copy, 1, PUSH_ASK, NULL);
    expect (&copy, 1, CHUNK_DONE);
    assert_memory_equal (harness_message (copy.h)->payload->data, result, sizeof (result));
    tear_down (&f);
    tear_down (&copy);
}

/*  A shard that was in use has computed a version that no rank has got. The other copy, in use now,
    got other contributions. */
static void test_copy_overrules (void **state)
{
    (void)state;
    fixture_t f;
    prepare_copies (&f, 0);
    start (&f);
    begin_copied_updates (&f);
    for (unsigned rank = 0; rank < WORLD; rank++)
        contribute (&f, rank, 1);
    expect_replica (&f, &replica_update_record, 1);
    f.shards[0].ready = false;
    f.shards[1].ready = true;
    give_view (&f);
    wait_ms (&f, 40000);
    harness_clear (f.h);
    push_as_copy (&f, &replica_update_record, floats (ELEMENTS, 3));
    expect_answer (&f, CHUNK_MISSING); /* its own version is not the one before */
    push_as_copy (&f, &replica_state_record, floats (ELEMENTS, 7));
    expect_answer (&f, CHUNK_DONE);
    f.shards[0].ready = true;
    f.shards[1].ready = false;
    f.shards[1].node = (record_key_t){{0}};
    give_view (&f);
    assert_non_null (harness_find (f.h, link_hangup));
    push (&f, 1, PUSH_ASK, NULL);
    expect_floats (&f, 1, 1, 7);
    tear_down (&f);
}

static void test_false_copy (void **state)
{
    (void)state;
    fixture_t f;
    prepare_copies (&f, 1);
    start (&f);
    f.push.terms.operation = OPERATION_UPDATE;
    record_key_t honest = f.shards[0].node;
    f.shards[0].node = key_of ('s', 9, 0); /* a worker that is not in the view */
    const record_t *kinds[] = {&replica_update_record, &replica_state_record,
                               &replica_complete_record};
    for (size_t i = 0; i < 3; i++) {
        push_as_copy (&f, kinds[i], floats (ELEMENTS, 1));
        expect_answer (&f, CHUNK_STALE);
    }
    f.shards[0].node = honest;
    f.push.generation = 4;
    push_as_copy (&f, &replica_state_record, floats (ELEMENTS, 1));
    expect_answer (&f, CHUNK_STALE);
    assert_true (harness_quiet (f.h));
    tear_down (&f);
}

/*  The other copy says that it sends a saved state, but there is none. Later all saved ones are
    dropped. */
static void test_copy_without_state (void **state)
{
    (void)state;
    fixture_t f;
    prepare_copies (&f, 1);
    start (&f);
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.restored = true;
    f.push.terms.step = 3;
    push_as_copy (&f, &replica_state_record, NULL);
    expect_answer (&f, CHUNK_MISSING);
    f.push.terms.step = 4;
    push_as_copy (&f, &replica_state_record, floats (ELEMENTS, 1));
    expect_answer (&f, CHUNK_DONE);
    f.push.terms.step = 2;
    push_as_copy (&f, &replica_state_record, floats (ELEMENTS, 2));
    expect_answer (&f, CHUNK_DONE);
    tear_down (&f);
}

/*  A relay on another worker waits for ranks 1 and 2. The shard does not know which of them has
    contributed. */
static void test_missing_ranks (void **state)
{
    (void)state;
    fixture_t f;
    prepare (&f);
    f.members[1].node = f.members[2].node;
    group_host_t host = {f.members[2].node, "", "tcp://10.0.0.2:7"};
    f.view.hosts.items = &host;
    f.view.hosts.count = 1;
    start (&f);
    contribute (&f, 0, 1);
    push (&f, 0, PUSH_ASK, NULL);
    assert_string_equal (expect (&f, 0, CHUNK_PENDING)->text, "some of the ranks 1, 2");
    tear_down (&f);
}

/*  ---- a relay -------------------------------------------------------------------------------- */

/*  Ranks 0 and 1 run on this worker, rank 2 on another one. */
static void start_relay (fixture_t *f, group_host_t *host)
{
    prepare (f);
    *host = (group_host_t){f->shards[1].node, "", "tcp://10.0.0.2:7"};
    f->view.hosts.items = host;
    f->view.hosts.count = 1;
    f->members[0].node = f->members[1].node = host->node;
    f->args = (shard_args_t){.job_id = "job-1", .relay = RELAY_OF_WORKER};
    f->push.shard = SHARD_RELAY;
    f->push.generation = 0;
    start (f);
}

/*  Answers the last push to the shard. */
static void answer_as_shard (fixture_t *f, chunk_status_t status, payload_t *payload)
{
    chunk_result_t result = {.ticket = f->sent,
                             .generation = 5,
                             .start = 9,
                             .status = (int)status,
                             .code = status == CHUNK_REFUSED ? NEXUS_EXHAUSTED : 0,
                             .text = "why",
                             .step = f->push.terms.step,
                             .codec = CODEC_NONE};
    address_t from = address_remote (&f->shards[0].node, "shard", shard_instance ("job-1", 0));
    harness_set_role (f->h, ROLE_WORKER);
    harness_deliver_payload (f->h, &from, &chunk_result_record, &result, &payload);
    harness_set_role (f->h, ROLE_TASK);
}

static void test_relay (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    contribute (&f, 1, 2);
    contribute (&f, 0, 1);
    expect_push (&f, PUSH_CONTRIBUTE, 3);
    answer_as_shard (&f, CHUNK_DONE, floats (ELEMENTS, 7));
    expect_floats (&f, 0, 1, 7);
    expect_floats (&f, 1, 1, 7);
    /*  A replaced rank contributes again, so the sum is taken back. */
    f.push.terms.step = 2;
    contribute (&f, 1, 2);
    contribute (&f, 0, 1);
    expect_push (&f, PUSH_CONTRIBUTE, 3);
    f.members[1].key = key_of ('r', 1, ++f.members[1].attempt);
    give_view (&f);
    answer_as_shard (&f, CHUNK_DONE, floats (ELEMENTS, 99));
    harness_find (f.h, link_dial);
    assert_true (harness_quiet (f.h));
    contribute (&f, 1, 5);
    expect_push (&f, PUSH_CONTRIBUTE, 6);
    answer_as_shard (&f, CHUNK_REFUSED, NULL);
    expect_refusal (&f, 0, NEXUS_EXHAUSTED, "why");
    expect_refusal (&f, 1, NEXUS_EXHAUSTED, "why");
    contribute (&f, 0, 1);
    contribute (&f, 1, 1);
    expect_push (&f, PUSH_CONTRIBUTE, 2);
    tear_down (&f);
}

/*  Two ranks contribute with this weight. Returns the worst error of the mean that leaves the relay. */
static double relay_mean (fixture_t *f, double weight, data_codec_t expected)
{
    float x[ELEMENTS];
    double worst = 0;
    f->push.terms.step++;
    f->push.weight = weight;
    for (unsigned rank = 0; rank < 2; rank++) {
        payload_t *payload = floats (ELEMENTS, 0);
        for (size_t i = 0; i < ELEMENTS; i++)
            x[i] = (float)(weight * sin ((double)i));
        memcpy ((uint8_t *)(uintptr_t)payload->data, x, sizeof (x));
        push (f, rank, PUSH_CONTRIBUTE, payload);
    }
    const chunk_push_t *sum = harness_expect (f->h, chunk_push);
    const payload_t *payload = harness_message (f->h)->payload;
    assert_int_equal (sum->codec, expected);
    assert_int_equal (codec_decode (expected, payload->data, payload->size, ELEMENTS, x), 0);
    for (size_t i = 0; i < ELEMENTS; i++)
        worst = fmax (worst, fabs ((double)x[i] / sum->weight - sin ((double)i)));
    return worst;
}

/*  What encoding has lost of a heavy round does not swamp a light one. float16 has no room for weights. */
static void test_relay_weights (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    f.push.terms.reduction = REDUCTION_MEAN;
    f.push.terms.codec = CODEC_INT8;
    assert_true (relay_mean (&f, 1000, CODEC_INT8) < 0.02);
    assert_true (relay_mean (&f, 1, CODEC_INT8) < 0.02);
    f.push.terms.codec = CODEC_FLOAT16;
    assert_true (relay_mean (&f, 1, CODEC_FLOAT16) < 0.02);
    assert_true (relay_mean (&f, 100000, CODEC_BFLOAT16) < 0.02);
    tear_down (&f);
}

/*  A rank of another worker, and a rank that sends the data of a broadcast whose root is another
    one. */
static void test_relay_strangers (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    contribute (&f, 2, 1);
    expect (&f, 2, CHUNK_STALE);
    f.push.terms.operation = OPERATION_BROADCAST;
    f.push.terms.root = 1;
    contribute (&f, 0, 99);
    contribute (&f, 1, 4);
    expect_push (&f, PUSH_CONTRIBUTE, 4);
    tear_down (&f);
}

/*  A relay passes questions on. A rank that asks without end does not take its memory. */
static void test_relay_questions (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.step = 0;
    for (int i = 0; i < 100000 && !harness_count (f.h, &chunk_result_record); i++) {
        harness_clear (f.h);
        push (&f, 0, PUSH_READ, NULL);
    }
    expect (&f, 0, CHUNK_PENDING);
    tear_down (&f);
}

/*  A rank has started while the shard had no parameters: it got them from another rank a moment
    later. */
static void test_relay_late_parameters (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.step = 0;
    push (&f, 1, PUSH_CONTRIBUTE, NULL);
    harness_advance (f.h, 2000);
    const chunk_push_t *question = harness_find (f.h, chunk_push);
    assert_non_null (question);
    assert_int_equal (question->mode, PUSH_READ);
    assert_int_equal (question->terms.step, 0);
    f.sent = question->ticket;
    harness_clear (f.h);
    f.push.terms.step = 15;
    answer_as_shard (&f, CHUNK_DONE, floats (ELEMENTS, 7));
    expect_floats (&f, 1, 15, 7);
    tear_down (&f);
}

/*  The shard is further than the oldest step of a relay that has no room for another one. */
static void test_relay_full_of_steps (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    f.push.terms.operation = OPERATION_UPDATE;
    f.push.terms.update.learning_rate = 1;
    uint64_t first = 0;
    for (uint64_t step = 5; step < 16; step++) {
        if (step == 6)
            continue;
        f.push.terms.step = step;
        contribute (&f, 0, 1);
        contribute (&f, 1, 1);
        expect_push (&f, PUSH_CONTRIBUTE, 2);
        first = first ? first : f.sent;
    }
    f.sent = first;
    f.push.terms.step = 6;
    answer_as_shard (&f, CHUNK_DONE, floats (ELEMENTS, 7));
    f.push.terms.step = 5;
    push (&f, 0, PUSH_ASK, NULL);
    expect_floats (&f, 0, 6, 7);
    tear_down (&f);
}

/*  ---- contributions that the ranks of a worker have added themselves -------------------------- */

/*  Returns the incarnation of the relay, as contributors compute it. */
static uint64_t incarnation_of_relay (const fixture_t *f)
{
    member_t members[WORLD];
    level_t *level = level_new (&f->view);
    level_list_members (level, f->args.index, &(relay_t){0}, members);
    level_destroy (&level);
    return members[0].incarnation;
}

/*  From now on, the pushes are about this step, and combined. */
static void combine (fixture_t *f, uint64_t step)
{
    f->push.terms.step = step;
    f->push.combined = incarnation_of_relay (f);
}

static void test_combined (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    combine (&f, 1);
    push (&f, 0, PUSH_CONTRIBUTE, NULL);
    push (&f, 1, PUSH_ASK, NULL);
    expect (&f, 1, CHUNK_MISSING);
    contribute (&f, 1, 3);
    expect_push (&f, PUSH_CONTRIBUTE, 3);
    answer_as_shard (&f, CHUNK_DONE, floats (ELEMENTS, 7));
    expect_floats (&f, 0, 1, 7);
    expect_floats (&f, 1, 1, 7);
    push (&f, 0, PUSH_CONTRIBUTE, NULL); /* a rank that repeats the step */
    expect_floats (&f, 0, 1, 7);
    tear_down (&f);
}

/*  The relay forwards what the rank has encoded, bit for bit, with the weight of all ranks. */
static void test_combined_encoded (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    float x[ELEMENTS], residual[ELEMENTS] = {0};
    uint8_t *data;
    start_relay (&f, &host);
    combine (&f, 1);
    f.push.terms.reduction = REDUCTION_MEAN;
    f.push.terms.codec = CODEC_INT8;
    for (size_t i = 0; i < ELEMENTS; i++)
        x[i] = (float)i * 0.37f;
    payload_t *encoded = payload_alloc (codec_bound (CODEC_INT8, ELEMENTS), &data);
    encoded->size = codec_encode (CODEC_INT8, x, residual, ELEMENTS, 1, data);
    payload_retain (encoded);
    f.push.weight = 2;
    push (&f, 1, PUSH_CONTRIBUTE, NULL);
    f.push.weight = 3;
    f.push.codec = CODEC_INT8;
    push (&f, 0, PUSH_CONTRIBUTE, encoded);
    const chunk_push_t *sent = harness_expect (f.h, chunk_push);
    const payload_t *payload = harness_message (f.h)->payload;
    assert_int_equal (sent->codec, CODEC_INT8);
    assert_true (sent->weight == 5);
    assert_int_equal (payload->size, encoded->size);
    assert_memory_equal (payload->data, encoded->data, encoded->size);
    payload_release (&encoded);
    tear_down (&f);
}

/*  A rank has lost its GPU. Its contribution must not be added to a sum that may contain it. */
static void test_combined_and_alone (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    combine (&f, 1);
    contribute (&f, 0, 3);
    f.push.combined = 0;
    contribute (&f, 1, 2);
    expect (&f, 0, CHUNK_ALONE);
    combine (&f, 1);
    contribute (&f, 0, 3); /* a message that was delayed */
    expect (&f, 0, CHUNK_ALONE);
    f.push.combined = 0;
    contribute (&f, 0, 1);
    expect_push (&f, PUSH_CONTRIBUTE, 3);
    tear_down (&f);
}

static void announce (fixture_t *f, unsigned rank)
{
    f->push.announces = true;
    push (f, rank, PUSH_ASK, NULL);
    f->push.announces = false;
}

/*  An announcement does not complete a round. It has an answer if the ranks cannot add. */
static void test_combined_announced (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    combine (&f, 1);
    announce (&f, 0);
    contribute (&f, 1, 3);
    assert_true (harness_quiet (f.h));
    push (&f, 0, PUSH_CONTRIBUTE, NULL);
    expect_push (&f, PUSH_CONTRIBUTE, 3);
    combine (&f, 2);
    announce (&f, 0);
    f.push.combined = 0;
    contribute (&f, 1, 2);
    expect (&f, 0, CHUNK_ALONE);
    combine (&f, 2);
    announce (&f, 0);
    expect (&f, 0, CHUNK_ALONE);
    tear_down (&f);
}

/*  A rank has ended without an error, but it has not said that the sum is right. */
static void test_combined_ended (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    combine (&f, 1);
    contribute (&f, 0, 3);
    f.members[1].done = true;
    give_view (&f);
    expect (&f, 0, CHUNK_ALONE);
    assert_int_equal (harness_count (f.h, &chunk_push_record), 0);
    tear_down (&f);
}

/*  A combined sum contains data of the process that was replaced. */
static void test_combined_replaced (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    combine (&f, 1);
    contribute (&f, 0, 3); /* open */
    combine (&f, 2);
    push (&f, 1, PUSH_CONTRIBUTE, NULL); /* on its way to the shard */
    contribute (&f, 0, 3);
    expect_push (&f, PUSH_CONTRIBUTE, 3);
    uint64_t before = f.push.combined;
    f.members[1].key = key_of ('r', 1, ++f.members[1].attempt);
    give_view (&f);
    answer_as_shard (&f, CHUNK_DONE, floats (ELEMENTS, 99));
    expect (&f, 0, CHUNK_ALONE);
    expect (&f, 0, CHUNK_ALONE);
    harness_clear (f.h);
    f.push.combined = before;
    contribute (&f, 0, 3);
    expect (&f, 0, CHUNK_ALONE);
    f.push.combined = 0;
    contribute (&f, 0, 1);
    contribute (&f, 1, 5);
    expect_push (&f, PUSH_CONTRIBUTE, 6);
    combine (&f, 3);
    contribute (&f, 0, 8);
    push (&f, 1, PUSH_CONTRIBUTE, NULL);
    expect_push (&f, PUSH_CONTRIBUTE, 8);
    tear_down (&f);
}

static void offer (fixture_t *f, unsigned rank, sum_offer_t with)
{
    with.job_id = with.job_id ? with.job_id : "job-1";
    with.member = rank;
    with.combined = incarnation_of_relay (f);
    with.fault = "";
    with.announces = true;
    address_t from = address_remote (&f->members[rank].key, "contributor", 0);
    harness_deliver (f->h, &from, &sum_offer_record, &with);
}

/*  The relay tells the ranks what to add when all have offered it. It listens to its own ranks
    only. */
static void test_combined_order (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    int64_t sums[1] = {42};
    start_relay (&f, &host);
    offer (&f, 0, (sum_offer_t){0});
    const sum_order_t *order = harness_expect (f.h, sum_order);
    assert_non_null (order);
    sum_offer_t with = {.start = order->start, .id = {(const uint8_t *)"id", 2}, .sums = {sums, 1}};
    offer (&f, 0, with);
    offer (&f, 2, with);
    with.job_id = "job-2";
    offer (&f, 1, with);
    assert_true (harness_quiet (f.h));
    with.job_id = "job-1";
    offer (&f, 1, with);
    for (unsigned rank = 0; rank < 2; rank++) {
        order = harness_expect (f.h, sum_order);
        assert_non_null (order);
        assert_memory_equal (&harness_message (f.h)->to.node, &f.members[rank].key, 32);
        assert_int_equal (order->id.size, 2);
        assert_int_equal (order->first, 0);
        assert_int_equal (order->sums.count, 1);
        assert_int_equal (order->sums.items[0], 42);
    }
    assert_true (harness_quiet (f.h));
    tear_down (&f);
}

/*  Ranks that send no sum or two sums, and combined contributions where none can be. */
static void test_combined_malformed (void **state)
{
    (void)state;
    fixture_t f;
    group_host_t host;
    start_relay (&f, &host);
    combine (&f, 1);
    for (int sums = 0; sums <= 2; sums += 2) {
        push (&f, 0, PUSH_CONTRIBUTE, sums ? floats (ELEMENTS, 1) : NULL);
        push (&f, 1, PUSH_CONTRIBUTE, sums ? floats (ELEMENTS, 1) : NULL);
        expect_refusal (&f, 0, NEXUS_CORRUPT, "exactly one");
        expect_refusal (&f, 1, NEXUS_CORRUPT, "exactly one");
    }
    f.push.terms.reduction = REDUCTION_MAX;
    f.push.terms.step = 2;
    contribute (&f, 0, 1);
    expect (&f, 0, CHUNK_ALONE);
    f.push.terms.operation = OPERATION_BROADCAST;
    contribute (&f, 0, 1);
    expect (&f, 0, CHUNK_ALONE);
    tear_down (&f);
    set_up (&f); /* a shard */
    combine (&f, 1);
    contribute (&f, 0, 1);
    expect (&f, 0, CHUNK_ALONE);
    tear_down (&f);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_round),
        cmocka_unit_test (test_repeated_call),
        cmocka_unit_test (test_types),
        cmocka_unit_test (test_weighted_mean),
        cmocka_unit_test (test_updates),
        cmocka_unit_test (test_parameters_differ),
        cmocka_unit_test (test_ranks_differ),
        cmocka_unit_test (test_corrected_update),
        cmocka_unit_test (test_update_of_other_size),
        cmocka_unit_test (test_malformed),
        cmocka_unit_test (test_non_finite),
        cmocka_unit_test (test_non_finite_broadcast),
        cmocka_unit_test (test_damaged_payloads),
        cmocka_unit_test (test_encoded_non_finite),
        cmocka_unit_test (test_encoded_results),
        cmocka_unit_test (test_claims),
        cmocka_unit_test (test_sparse_parameters),
        cmocka_unit_test (test_steps_in_the_future),
        cmocka_unit_test (test_memory_limit),
        cmocka_unit_test (test_strangers),
        cmocka_unit_test (test_places_outside),
        cmocka_unit_test (test_replaced_rank),
        cmocka_unit_test (test_quorum),
        cmocka_unit_test (test_late_contributions),
        cmocka_unit_test (test_copy_first),
        cmocka_unit_test (test_copy_takes_over),
        cmocka_unit_test (test_new_copy),
        cmocka_unit_test (test_encoded_copy),
        cmocka_unit_test (test_copy_overrules),
        cmocka_unit_test (test_false_copy),
        cmocka_unit_test (test_copy_without_state),
        cmocka_unit_test (test_missing_ranks),
        cmocka_unit_test (test_relay),
        cmocka_unit_test (test_relay_weights),
        cmocka_unit_test (test_relay_strangers),
        cmocka_unit_test (test_relay_questions),
        cmocka_unit_test (test_relay_late_parameters),
        cmocka_unit_test (test_relay_full_of_steps),
        cmocka_unit_test (test_combined),
        cmocka_unit_test (test_combined_encoded),
        cmocka_unit_test (test_combined_and_alone),
        cmocka_unit_test (test_combined_announced),
        cmocka_unit_test (test_combined_ended),
        cmocka_unit_test (test_combined_replaced),
        cmocka_unit_test (test_combined_order),
        cmocka_unit_test (test_combined_malformed),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
