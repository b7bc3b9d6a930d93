/*  The loops over tensors: kernels, codecs and optimizers, in all versions that this processor has,
    beside the bandwidth of memcpy.

    usage: kernel_bench [MEGABYTES [ROUNDS [NAME]]]

    Each array has this many megabytes of float32 (default: 64, more than the cache holds), and is
    processed in chunks of 256 KiB, as a shard does it. NAME selects loops by a part of their name.
    The time is that of the processor; of all rounds the best counts. The last column compares the
    bytes that the best version reads and writes with those of memcpy. */
#include "actors/aggregator/contributor/base.h"
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "actors/aggregator/kernels/optimizer.h"
#include "actors/aggregator/kernels/versions.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { ARRAYS = 9, CHUNK = 65536, CHUNK_BYTES = CHUNK * 4 };

static float *arrays[ARRAYS]; /* the last one is for results */
static unsigned char *encoded;
static size_t encoded_size;

static void copy (size_t first)
{
    memcpy (arrays[8] + first, arrays[0] + first, CHUNK_BYTES);
}

static void reduce (size_t first, size_t part_count, data_type_t type, data_reduction_t reduction)
{
    const void *parts[8];
    for (size_t i = 0; i < part_count; i++)
        parts[i] = arrays[i] + first;
    kernel_reduce (type, reduction, parts, NULL, part_count, CHUNK_BYTES / kernel_size (type),
                   arrays[8] + first);
}

static void sum_2 (size_t first)
{
    reduce (first, 2, TYPE_FLOAT32, REDUCTION_SUM);
}

static void sum_4 (size_t first)
{
    reduce (first, 4, TYPE_FLOAT32, REDUCTION_SUM);
}

static void sum_8 (size_t first)
{
    reduce (first, 8, TYPE_FLOAT32, REDUCTION_SUM);
}

static void max_4 (size_t first)
{
    reduce (first, 4, TYPE_FLOAT32, REDUCTION_MAX);
}

static void sum_4_float64 (size_t first)
{
    reduce (first, 4, TYPE_FLOAT64, REDUCTION_SUM);
}

static void divide (size_t first)
{
    kernel_divide (TYPE_FLOAT32, arrays[8] + first, 1, CHUNK);
}

static void check_finite (size_t first)
{
    if (!kernel_is_finite (TYPE_FLOAT32, arrays[0] + first, CHUNK))
        abort ();
}

static void widen_float16 (size_t first)
{
    kernel_widen (TYPE_FLOAT16, arrays[0] + first, CHUNK, arrays[8] + first);
}

static void narrow_float16 (size_t first)
{
    kernel_narrow (TYPE_FLOAT16, arrays[0] + first, CHUNK, arrays[8] + first);
}

static void widen_bfloat16 (size_t first)
{
    kernel_widen (TYPE_BFLOAT16, arrays[0] + first, CHUNK, arrays[8] + first);
}

static void narrow_bfloat16 (size_t first)
{
    kernel_narrow (TYPE_BFLOAT16, arrays[0] + first, CHUNK, arrays[8] + first);
}

/*  Array 1 has the residuals. */
#define CODEC(name, codec)                                                                     \
    static void encode_##name (size_t first)                                                   \
    {                                                                                          \
        encoded_size =                                                                         \
            codec_encode (codec, arrays[0] + first, arrays[1] + first, CHUNK, first, encoded); \
    }                                                                                          \
    static void add_##name (size_t first)                                                      \
    {                                                                                          \
        if (codec_add (codec, encoded, encoded_size, CHUNK, 1, arrays[8] + first) != 0)        \
            abort ();                                                                          \
    }

CODEC (float16, CODEC_FLOAT16)
CODEC (bfloat16, CODEC_BFLOAT16)
CODEC (int8, CODEC_INT8)
CODEC (int4, CODEC_INT4)
CODEC (int2, CODEC_INT2)
CODEC (top_k, CODEC_TOP_K)

/*  What a rank does in a merge. Array 3 is its base, and array 4 is what it sends. */
#define MERGE(name, codec)                                                                     \
    static void decode_##name (size_t first)                                                   \
    {                                                                                          \
        if (codec_decode (codec, encoded, encoded_size, CHUNK, arrays[8] + first) != 0)        \
            abort ();                                                                          \
    }                                                                                          \
    static void push_##name (size_t first)                                                     \
    {                                                                                          \
        encoded_size = base_encode (arrays[3] + first, arrays[4] + first, 1, CHUNK, codec,     \
                                    first, encoded);                                           \
    }                                                                                          \
    static void apply_##name (size_t first)                                                    \
    {                                                                                          \
        const payload_t change = {.data = encoded, .size = encoded_size};                      \
        if (base_add_changes (arrays[8] + first, CHUNK, codec, &change, 1) != 0)               \
            abort ();                                                                          \
    }

MERGE (int4, CODEC_INT4)
MERGE (int2, CODEC_INT2)

static void check_merge (size_t first)
{
    if (!base_is_finite (arrays[3] + first, arrays[4] + first, 1, CHUNK))
        abort ();
}

/*  In an elastic job with encoded results, the shard hashes each version. */
static void hash_base (size_t first)
{
    if (!chunk_hash (arrays[3] + first, CHUNK_BYTES))
        abort ();
}

/*  A rank only takes a checksum, before its push and after the result. */
static void sum_base (size_t first)
{
    base_hash_t hash;
    base_t base = {.data = arrays[3] + first,
                   .hashes = &hash,
                   .chunk_elements = CHUNK,
                   .terms = {{.count = CHUNK}}};
    base_set_hash (&base, 0, &(chunk_result_t){.hash = 1});
}

/*  The state of a chunk begins at its place in array 2 and has twice its size. */
static void step (size_t first, optimizer_t optimizer)
{
    const update_rule_t rule = {
        .optimizer = optimizer, .learning_rate = 1e-3f, .momentum = 0.9f, .weight_decay = 0.01f};
    optimizer_step (&rule, 10, arrays[0] + first, arrays[8] + first, arrays[2] + first / 2, CHUNK,
                    arrays[8] + first);
}

static void step_sgd (size_t first)
{
    step (first, OPTIMIZER_SGD);
}

static void step_adam (size_t first)
{
    step (first, OPTIMIZER_ADAM);
}

/*  bytes: read and written for an element, apart from encoded ones, which stay in the cache. */
static const struct {
    const char *name;
    void (*run) (size_t first);
    double bytes;
} loops[] = {
    {"memcpy", copy, 8},
    {"sum of 2", sum_2, 12},
    {"sum of 4", sum_4, 20},
    {"sum of 8", sum_8, 36},
    {"sum of 4, float64", sum_4_float64, 20},
    {"maximum of 4", max_4, 20},
    {"divide", divide, 8},
    {"is finite", check_finite, 4},
    {"widen float16", widen_float16, 6},
    {"narrow float16", narrow_float16, 6},
    {"widen bfloat16", widen_bfloat16, 6},
    {"narrow bfloat16", narrow_bfloat16, 6},
    {"encode float16", encode_float16, 12},
    {"add float16", add_float16, 8},
    {"encode bfloat16", encode_bfloat16, 12},
    {"add bfloat16", add_bfloat16, 8},
    {"encode int8", encode_int8, 12},
    {"add int8", add_int8, 8},
    {"encode int4", encode_int4, 12},
    {"add int4", add_int4, 8},
    {"decode int4", decode_int4, 4},
    {"merge: push int4", push_int4, 12},
    {"merge: apply int4", apply_int4, 8},
    {"encode int2", encode_int2, 12},
    {"add int2", add_int2, 8},
    {"decode int2", decode_int2, 4},
    {"merge: push int2", push_int2, 12},
    {"merge: apply int2", apply_int2, 8},
    {"merge: check", check_merge, 8},
    {"merge: hash", hash_base, 4},
    {"merge: checksum", sum_base, 4},
    {"encode top_k", encode_top_k, 12},
    {"add top_k", add_top_k, 0},
    {"SGD", step_sgd, 20},
    {"Adam", step_adam, 28},
};

static double now (void)
{
    struct timespec time;
    clock_gettime (CLOCK_THREAD_CPUTIME_ID, &time);
    return (double)time.tv_sec + (double)time.tv_nsec * 1e-9;
}

/*  Returns billions of elements a second. */
static double measure (void (*run) (size_t), size_t count, int rounds)
{
    double best = 1e9;
    for (int round = 0; round < rounds; round++) {
        const double began = now ();
        for (size_t first = 0; first < count; first += CHUNK)
            run (first);
        const double seconds = now () - began;
        best = seconds < best ? seconds : best;
    }
    return (double)count / best * 1e-9;
}

int main (int argc, char **argv)
{
    const size_t megabytes = argc > 1 ? strtoul (argv[1], NULL, 10) : 64;
    const int rounds = argc > 2 ? atoi (argv[2]) : 10;
    const size_t count = megabytes * (1 << 20) / CHUNK_BYTES * CHUNK;
    if (count == 0 || rounds < 1) {
        fprintf (stderr, "usage: kernel_bench [MEGABYTES [ROUNDS [NAME]]]\n");
        return 2;
    }
    uint32_t random = 1;
    for (int a = 0; a < ARRAYS; a++) {
        arrays[a] = malloc (count * sizeof (float));
        if (!arrays[a]) {
            fprintf (stderr, "kernel_bench: out of memory\n");
            return 1;
        }
        for (size_t i = 0; i < count; i++) {
            random = random * 1664525 + 1013904223;
            float x = (float)(int32_t)random * 0x1p-31f;
            arrays[a][i] = a == 1 || a == 8 ? 0 : x * x * x;
        }
    }
    encoded = malloc (codec_bound (CODEC_NONE, CHUNK));
    printf ("%zu MB, 10^9 elements a second\n%-20s%10s%10s%10s%12s\n", megabytes, "", "baseline",
            "AVX2", "AVX-512", "of memcpy");
    const char *name = argc > 3 ? argv[3] : "";
    double memcpy_rate = 0;
    for (size_t l = 0; l < sizeof loops / sizeof loops[0]; l++) {
        double best = 0;
        if (l > 0 && !strstr (loops[l].name, name))
            continue;
        printf ("%-20s", loops[l].name);
        for (version_t version = 0; version < VERSIONS_COUNT; version++) {
            if (version_select (version) != 0) {
                printf ("%10s", "-");
                continue;
            }
            const double rate = measure (loops[l].run, count, rounds);
            best = rate > best ? rate : best;
            printf ("%10.2f", rate);
        }
        if (l == 0)
            memcpy_rate = best * loops[0].bytes;
        printf ("%11.0f%%\n", best * loops[l].bytes / memcpy_rate * 100);
        fflush (stdout);
    }
    for (int a = 0; a < ARRAYS; a++)
        free (arrays[a]);
    free (encoded);
    return 0;
}
