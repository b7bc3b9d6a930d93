/*  kernel_bits - prints a hash of what each kernel, codec and optimizer computes

    All processors must print the same. The inputs are ordinary numbers, tiny ones, and any bits, which
    include NaN and infinity. */
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "actors/aggregator/kernels/optimizer.h"
#include "runtime/fnv.h"

#include <stdio.h>

enum { COUNT = 20011, PARTS = 7 };

/*  Each array also has room for COUNT elements of 64 bits. */
static union {
    float numbers[2 * COUNT];
    uint32_t bits[2 * COUNT];
} in[PARTS];
static struct {
    float result[2 * COUNT], state[2 * COUNT], encoded[2 * COUNT];
} out;

static void draw (uint32_t keep, uint32_t set)
{
    uint64_t z = 1;
    for (size_t part = 0; part < PARTS; part++)
        for (size_t i = 0; i < (size_t)2 * COUNT; i++) {
            z = z * 6364136223846793005U + 1442695040888963407U;
            in[part].bits[i] = ((uint32_t)(z >> 32) & keep) | set;
        }
}

static void print (const char *what, int number)
{
    printf ("%s %d %016llx\n", what, number,
            (unsigned long long)fnv_add (FNV_EMPTY, &out, sizeof out));
    for (size_t i = 0; i < (size_t)2 * COUNT; i++)
        out.result[i] = out.state[i] = out.encoded[i] = 0;
}

static void run_kernels (data_type_t type)
{
    const double weights[PARTS] = {1, 0.3, 7, 1e-3, 2, 0.9, 11};
    const void *parts[PARTS];
    for (size_t i = 0; i < PARTS; i++)
        parts[i] = &in[i];
    kernel_widen (type, &in[0], COUNT, out.result);
    kernel_narrow (type, &in[1], COUNT, out.state);
    print ("conversions of type", (int)type);
    for (data_reduction_t how = REDUCTION_SUM; how <= REDUCTION_MIN; how++) {
        kernel_reduce (kernel_accumulator (type), how, parts, weights, PARTS, COUNT, out.result);
        if (how == REDUCTION_MEAN)
            kernel_divide (kernel_accumulator (type), out.result, 3.7, COUNT);
        print ("reduction", (int)how);
    }
}

static void run_all (void)
{
    for (data_type_t type = TYPE_FLOAT32; type <= TYPE_INT64; type++)
        run_kernels (type);
    for (data_codec_t codec = CODEC_NONE; codec <= CODEC_TOP_K; codec++) {
        for (size_t i = 0; i < PARTS; i++) {
            size_t size = codec_encode (codec, in[i].numbers, out.state, COUNT, i, out.encoded);
            if (codec_add (codec, out.encoded, size, COUNT, 0.3, out.result))
                puts ("invalid");
        }
        print ("codec", (int)codec);
    }
    for (optimizer_t optimizer = OPTIMIZER_SGD; optimizer <= OPTIMIZER_ADAMW; optimizer++) {
        const update_rule_t rule = {optimizer, 0.01F, 0.9F, 0.1F, 0, 0};
        for (size_t i = 0; i < PARTS; i++)
            optimizer_step (&rule, i + 1, in[i].numbers, out.result, out.state, COUNT, out.result);
        print ("optimizer", (int)optimizer);
    }
}

int main (void)
{
    static const uint32_t masks[][2] = {{0x83ffffff, 0x3c000000}, {0x81ffffff, 0}, {~0U, 0}};
    for (size_t i = 0; i < sizeof masks / sizeof *masks; i++) {
        draw (masks[i][0], masks[i][1]);
        run_all ();
    }
    return 0;
}
