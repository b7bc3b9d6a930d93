/*  codec_test - encoded gradients: sizes, precision, error feedback, special values, and the same
    bytes in all versions that this processor has */
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/versions.h"

#include <float.h>
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

enum { MAX = 10000 };

static const data_codec_t codecs[] = {CODEC_NONE, CODEC_BFLOAT16, CODEC_FLOAT16, CODEC_INT8,
                                      CODEC_INT4, CODEC_TOP_K,    CODEC_INT2};
enum { CODEC_COUNT = sizeof codecs / sizeof codecs[0] };
static const size_t lengths[] = {0, 1, 2, 63, 64, 65, 255, 256, 257, 4096, MAX};
enum { LENGTHS = sizeof lengths / sizeof lengths[0] };

static uint64_t state = 1;
/*  Returns a number with about the distribution of gradients: many are small. */
static float draw (void)
{
    state = state * 6364136223846793005u + 1442695040888963407u;
    float x = (float)(int32_t)(state >> 32) * 0x1p-31f;
    return x * x * x;
}

static void assert_near (double found, double expected, double tolerance)
{
    if (!(fabs (found - expected) <= tolerance))
        fail_msg ("%.9g, expected %.9g", found, expected);
}

static float x[MAX], residual[MAX], decoded[MAX];
static unsigned char encoded[4 * MAX + 1];

static size_t encode (data_codec_t codec, float *error, size_t count, uint64_t seed)
{
    const size_t bound = codec_bound (codec, count);
    assert_true (bound < sizeof encoded);
    encoded[bound] = 42;
    const size_t size = codec_encode (codec, x, error, count, seed, encoded);
    assert_true (size <= bound);
    assert_int_equal (encoded[bound], 42);
    return size;
}

/*  The decoded value and the residual together are the input; adding is decoding and adding. */
static void test_round_trip (void **unused)
{
    (void)unused;
    static float sum[MAX];
    for (int c = 0; c < CODEC_COUNT; c++)
        for (int l = 0; l < LENGTHS; l++) {
            const size_t count = lengths[l];
            for (size_t i = 0; i < count; i++) {
                x[i] = draw ();
                residual[i] = 0;
                sum[i] = (float)i;
            }
            const size_t size = encode (codecs[c], residual, count, 1);
            assert_int_equal (codec_decode (codecs[c], encoded, size, count, decoded), 0);
            assert_int_equal (codec_add (codecs[c], encoded, size, count, 0.7, sum), 0);
            for (size_t i = 0; i < count; i++) {
                assert_near (decoded[i] + residual[i], x[i], 1e-6);
                const float expected = (float)i + 0.7f * decoded[i];
                assert_memory_equal (&sum[i], &expected, sizeof (float));
            }
        }
}

/*  Known values: a change here breaks the protocol (docs/internals/data.md, "Encoded gradients"). */
static void test_formats (void **unused)
{
    (void)unused;
    memcpy (x, (float[]){1, -2, 1e6f}, 3 * sizeof (float));
    assert_int_equal (encode (CODEC_NONE, NULL, 3, 0), 12);
    assert_memory_equal (encoded, x, 12);
    assert_int_equal (encode (CODEC_BFLOAT16, NULL, 3, 0), 6);
    assert_memory_equal (encoded, ((uint8_t[]){0x80, 0x3f, 0x00, 0xc0, 0x74, 0x49}), 6);
    assert_int_equal (encode (CODEC_FLOAT16, NULL, 3, 0), 6);
    assert_memory_equal (encoded, ((uint8_t[]){0x00, 0x3c, 0x00, 0xc0, 0xff, 0x7b}), 6);

    memcpy (x, (float[]){127, -2.5f, 3.5f}, 3 * sizeof (float));
    assert_int_equal (encode (CODEC_INT8, NULL, 3, 0), 7);
    assert_memory_equal (encoded, ((uint8_t[]){0, 0, 0x80, 0x3f, 127, 0xfe, 4}), 7);

    memset (x, 0, 64 * sizeof (float));
    x[0] = 14, x[32] = -14, x[33] = 2;
    assert_int_equal (encode (CODEC_INT4, NULL, 34, 0), 34);
    assert_memory_equal (encoded, ((uint8_t[]){0, 0x40, 0x1f, 0x98, 0x88}), 5);
    assert_int_equal (encoded[33], 0x88);

    for (size_t i = 0; i < 128; i++)
        x[i] = 1;
    x[0] = 7, x[32] = -1, x[97] = -9;
    assert_int_equal (encode (CODEC_INT2, NULL, 128, 0), 36);
    assert_memory_equal (encoded, ((uint8_t[]){0x80, 0x3f, 0, 0x41, 0x09, 0xc0, 0}), 7);
    x[5] = 0; /* a weight that is not trained */
    encode (CODEC_INT2, NULL, 128, 0);
    assert_int_equal (codec_decode (CODEC_INT2, encoded, 36, 128, decoded), 0);
    assert_true (decoded[5] == 0 && decoded[97] < 0);

    memset (x, 0, sizeof x);
    x[3] = 1, x[203] = -2, x[204] = 1; /* the lower index counts among equal ones */
    assert_int_equal (encode (CODEC_TOP_K, NULL, 250, 0), 7);
    assert_memory_equal (encoded, ((uint8_t[]){3, 0x80, 0x3f, 0xc7, 1, 0x00, 0xc0}), 7);
}

/*  The received values add up to the sent ones, except for the residual of the last round. Without
    a residual the error grows. */
static void test_error_feedback (void **unused)
{
    (void)unused;
    enum { ROUNDS = 400, COUNT = 1000 };
    static double sent[COUNT], arrived[COUNT];
    for (int c = 0; c < CODEC_COUNT; c++) {
        memset (residual, 0, sizeof residual);
        memset (sent, 0, sizeof sent);
        memset (arrived, 0, sizeof arrived);
        for (uint64_t round = 0; round < ROUNDS; round++) {
            for (size_t i = 0; i < COUNT; i++) {
                x[i] = 0.01f + draw ();
                sent[i] += (double)x[i];
            }
            const size_t size = encode (codecs[c], residual, COUNT, round);
            assert_int_equal (codec_decode (codecs[c], encoded, size, COUNT, decoded), 0);
            for (size_t i = 0; i < COUNT; i++)
                arrived[i] += (double)decoded[i];
        }
        for (size_t i = 0; i < COUNT; i++) {
            assert_near (arrived[i] + (double)residual[i], sent[i], 1e-3);
            /*  Top-k sends an element about once in 100 rounds. */
            const double late = codecs[c] == CODEC_TOP_K ? 10 : codecs[c] == CODEC_INT2 ? 1.5 : 0.3;
            assert_near (arrived[i], sent[i], late);
        }
    }
}

/*  int4 has no residual here: the mean of many encodings is right nevertheless. */
static void test_stochastic_rounding (void **unused)
{
    (void)unused;
    enum { ROUNDS = 20000, COUNT = 64 };
    double sum[COUNT] = {0}, products = 0;
    for (size_t i = 0; i < COUNT; i++)
        x[i] = i == 0 ? 7 : (float)i / COUNT;
    for (uint64_t round = 0; round < ROUNDS; round++) {
        const size_t size = encode (CODEC_INT4, NULL, COUNT, round);
        assert_int_equal (codec_decode (CODEC_INT4, encoded, size, COUNT, decoded), 0);
        for (size_t i = 0; i < COUNT; i++)
            sum[i] += (double)decoded[i];
        products += (double)((decoded[16] - x[16]) * (decoded[48] - x[48]));
    }
    for (size_t i = 0; i < COUNT; i++) /* four standard deviations */
        assert_near (sum[i] / ROUNDS, x[i], 4 * 0.5 / sqrt (ROUNDS));
    /*  The errors of two elements that share a random number are independent. */
    assert_near (products / ROUNDS, 0, 4 * 0.25 / sqrt (ROUNDS));
}

/*  Compares with a selection by sorting. */
static int compare_magnitudes (const void *a, const void *b)
{
    const size_t i = *(const size_t *)a, j = *(const size_t *)b;
    const float one = fabsf (x[i]), other = fabsf (x[j]);
    return one > other ? -1 : one < other ? 1 : i < j ? -1 : i > j;
}

static void test_top_k (void **unused)
{
    (void)unused;
    static size_t order[MAX];
    static float expected[MAX];
    for (int l = 1; l < LENGTHS; l++)
        for (int ties = 0; ties < 3; ties++) {
            const size_t count = lengths[l], k = count < 100 ? 1 : count / 100;
            for (size_t i = 0; i < count; i++) {
                x[i] = ties == 0 ? draw () : ties == 1 ? roundf (draw () * 4) : 0.5f;
                order[i] = i;
            }
            qsort (order, count, sizeof order[0], compare_magnitudes);
            memset (expected, 0, sizeof expected);
            for (size_t i = 0; i < k; i++)
                expected[order[i]] = x[order[i]];
            const size_t size = encode (CODEC_TOP_K, NULL, count, 0);
            assert_int_equal (codec_decode (CODEC_TOP_K, encoded, size, count, decoded), 0);
            for (size_t i = 0; i < count; i++)
                assert_near (decoded[i], expected[i], fabsf (expected[i]) / 256);
        }
}

/*  A rank can change its payload in shared memory after the check. Here the output overlaps the
    payload: the first element that is added changes how many elements the third entry skips. */
static void test_top_k_that_changes (void **unused)
{
    (void)unused;
    enum { COUNT = 100, ROOM = 1 << 16 };
    static float out[ROOM];
    static const unsigned char entries[] = {1, 0x61, 0x71, 0, 0x61, 0x71,
                                            0, 0x61, 0x71, 0, 0x61, 0x71};
    memcpy (out, entries, sizeof entries);
    assert_int_equal (codec_add (CODEC_TOP_K, out, sizeof entries, COUNT, 1.1, out), -1);
    for (size_t i = COUNT; i < ROOM; i++)
        assert_true (out[i] == 0);
}

static void test_special_values (void **unused)
{
    (void)unused;
    static const float bad[] = {NAN, INFINITY, -INFINITY};
    const uint32_t nan = 0x7fc00000;
    for (int c = 1; c < CODEC_COUNT; c++) /* none sends infinity as it is */
        for (int b = 0; b < 3; b++) {
            for (size_t i = 0; i < 600; i++) {
                x[i] = draw ();
                residual[i] = 0.001f;
            }
            x[300] = bad[b];
            const size_t size = encode (codecs[c], residual, 600, 1);
            assert_int_equal (codec_decode (codecs[c], encoded, size, 600, decoded), 0);
            assert_memory_equal (&decoded[300], &nan, 4);
            assert_true (residual[300] == 0);
            for (size_t i = 0; i < 600; i++)
                assert_true (isfinite (residual[i]) && (i / 256 == 1 || isfinite (decoded[i])));
        }
    /*  The largest and the smallest numbers, and only zeros. */
    static const float edges[] = {0, FLT_TRUE_MIN, FLT_MIN, 1e-30f, 1e30f, 0x1p126f, FLT_MAX};
    for (int c = 0; c < CODEC_COUNT; c++)
        for (size_t e = 0; e < sizeof edges / sizeof edges[0]; e++) {
            for (size_t i = 0; i < 600; i++) {
                x[i] = i % 3 == 0 ? edges[e] : i % 3 == 1 ? -edges[e] : edges[e] / 3;
                residual[i] = 0;
            }
            const size_t size = encode (codecs[c], residual, 600, 1);
            assert_int_equal (codec_decode (codecs[c], encoded, size, 600, decoded), 0);
            for (size_t i = 0; i < 600; i++) {
                assert_true (isfinite (residual[i]));
                if (edges[e] < FLT_MAX)
                    assert_near (decoded[i] + residual[i], x[i], edges[e] * 1e-6f);
            }
        }
}

static void test_versions (void **unused)
{
    (void)unused;
    enum { COUNT = 3001 };
    static unsigned char expected[4 * MAX];
    static float expected_residual[COUNT], expected_sum[COUNT], sum[COUNT], before[COUNT];
    for (size_t i = 0; i < COUNT; i++) {
        x[i] = i % 97 == 0 ? 100 * draw () : draw ();
        before[i] = draw () / 100;
    }
    x[1000] = -NAN, x[1500] = INFINITY, x[2000] = FLT_MAX, x[2100] = 1e-41f;
    for (int c = 0; c < CODEC_COUNT; c++)
        for (version_t version = 0; version < VERSIONS_COUNT; version++) {
            if (version_select (version) != 0)
                continue;
            memcpy (residual, before, sizeof before);
            memcpy (sum, before, sizeof before);
            const size_t size = encode (codecs[c], residual, COUNT, 5);
            assert_int_equal (codec_decode (codecs[c], encoded, size, COUNT, decoded), 0);
            assert_int_equal (codec_add (codecs[c], encoded, size, COUNT, 0.3, decoded), 0);
            assert_int_equal (codec_add (codecs[c], encoded, size, COUNT, 1, sum), 0);
            for (size_t i = 0; i < COUNT; i++)
                sum[i] += isnan (decoded[i]) ? 0 : decoded[i];
            if (version == VERSION_BASELINE) {
                memcpy (expected, encoded, size);
                memcpy (expected_residual, residual, sizeof expected_residual);
                memcpy (expected_sum, sum, sizeof sum);
            }
            assert_memory_equal (encoded, expected, size);
            assert_memory_equal (residual, expected_residual, sizeof expected_residual);
            assert_memory_equal (sum, expected_sum, sizeof sum);
        }
}

/*  Bytes of another size are refused, and then a sum has not changed. */
static void test_invalid_bytes (void **unused)
{
    (void)unused;
    static float sum[1000];
    static const float zeros[1000];
    for (size_t i = 0; i < 1000; i++)
        x[i] = 1;
    for (int c = 0; c < CODEC_COUNT; c++) {
        const size_t size = encode (codecs[c], NULL, 1000, 1);
        assert_int_equal (codec_add (codecs[c], encoded, size - 1, 1000, 1, sum), -1);
        assert_int_equal (codec_add (codecs[c], encoded, size + 1, 1000, 1, sum), -1);
        assert_int_equal (codec_add (codecs[c], encoded, size, 9, 1, sum), -1);
        assert_int_equal (codec_decode (codecs[c], encoded, size - 1, 1000, decoded), -1);
    }
    /*  Indexes after the end, gaps that do not end, and gaps that are too long. */
    static const uint8_t after[] = {5, 0x80, 0x3f, 0xe2, 7, 0x80, 0x3f}, open[] = {1, 0, 0, 0x80};
    static const uint8_t long_gap[] = {0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0, 0, 0};
    assert_int_equal (codec_add (CODEC_TOP_K, after, sizeof after, 1000, 1, sum), -1);
    assert_int_equal (codec_add (CODEC_TOP_K, open, sizeof open, 1000, 1, sum), -1);
    assert_int_equal (codec_add (CODEC_TOP_K, long_gap, sizeof long_gap, 1000, 1, sum), -1);
    assert_int_equal (codec_add (CODEC_AUTO, encoded, 4000, 1000, 1, sum), -1);
    assert_int_equal (codec_add ((data_codec_t)99, encoded, 4000, 1000, 1, sum), -1);
    assert_memory_equal (sum, zeros, sizeof sum);
}

static void test_exact_encoding (void **unused)
{
    (void)unused;
    static const struct {
        float usual, last;
        data_codec_t codec;
    } cases[] = {{0x1.02p40f, -0.0f, CODEC_BFLOAT16},
                 {0.5f, 0x1.004p0f, CODEC_FLOAT16},
                 {0x1p40f, 0x1.004p0f, CODEC_NONE},
                 {0.5f, 0.1f, CODEC_NONE}};
    for (size_t c = 0; c < sizeof cases / sizeof *cases; c++) {
        for (size_t i = 0; i < MAX; i++)
            x[i] = i + 1 < MAX ? cases[c].usual : cases[c].last;
        const data_codec_t codec = codec_encode_exactly (x, MAX, encoded);
        assert_int_equal (codec, cases[c].codec);
        if (codec == CODEC_NONE)
            continue;
        assert_int_equal (codec_decode (codec, encoded, 2 * MAX, MAX, decoded), 0);
        assert_memory_equal (decoded, x, sizeof x);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_round_trip),     cmocka_unit_test (test_formats),
        cmocka_unit_test (test_error_feedback), cmocka_unit_test (test_stochastic_rounding),
        cmocka_unit_test (test_top_k),          cmocka_unit_test (test_top_k_that_changes),
        cmocka_unit_test (test_special_values), cmocka_unit_test (test_versions),
        cmocka_unit_test (test_invalid_bytes),  cmocka_unit_test (test_exact_encoding),
    };
    return cmocka_run_group_tests_name ("codec", tests, NULL, NULL);
}
