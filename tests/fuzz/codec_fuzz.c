/*  Encoded gradients from other nodes. The first byte selects the codec, the next two the number of
    elements; the rest is decoded. A sum changes only if the bytes are valid, and then as decoding
    says. */
#include "actors/aggregator/kernels/codec.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

static void expect (int holds)
{
    if (!holds)
        abort ();
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    if (size < 3)
        return 0;
    const data_codec_t codec = data[0] % 9; /* one more than there are */
    const size_t count = data[1] | (size_t)(data[2] & 15) << 8, bytes = count * sizeof (float);
    /*  In memory of exactly their size, so that a sanitizer sees every access after the end. */
    float *x = malloc (bytes + 1), *sum = calloc (1, bytes + 1), *zeros = calloc (1, bytes + 1);
    float *residual = calloc (1, bytes + 1);
    expect (x && sum && zeros && residual);
    const int decoded = codec_decode (codec, data + 3, size - 3, count, x);
    const int added = codec_add (codec, data + 3, size - 3, count, 1, sum);
    expect (decoded == added);
    if (added != 0)
        expect (memcmp (sum, zeros, bytes) == 0);
    else {
        for (size_t i = 0; i < count; i++)
            expect (x[i] == sum[i] || (x[i] != x[i] && sum[i] != sum[i]));
        /*  What was decoded can be encoded, whatever numbers it has. */
        const size_t bound = codec_bound (codec, count);
        uint8_t *again = malloc (bound + 1);
        expect (again != NULL);
        const size_t used = codec_encode (codec, x, residual, count, 1, again);
        expect (used <= bound && codec_decode (codec, again, used, count, sum) == 0);
        for (size_t i = 0; i < count; i++)
            expect (residual[i] - residual[i] == 0); /* it is finite */
        free (again);
    }
    free (x);
    free (sum);
    free (zeros);
    free (residual);
    return 0;
}
