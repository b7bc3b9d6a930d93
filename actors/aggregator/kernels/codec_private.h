/*  codec_private - what a codec consists of, and what several codecs share */
#pragma once

#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/codec_elements.h"

#define ENCODE_PARAMETERS (const float *x, float *residual, size_t count, uint64_t seed, void *out)
/*  Decodes as codec_decode, or as codec_add if adds. */
#define DECODE_PARAMETERS \
    (const void *in, size_t size, size_t count, bool adds, float weight, float *out)

/*  The functions are tables with an element for each version (versions.h). */
typedef struct {
    size_t (*bound) (size_t count);
    size_t (*const *encode) ENCODE_PARAMETERS;
    int (*const *decode) DECODE_PARAMETERS;
} codec_t;

extern const codec_t codec_none, codec_bfloat16, codec_float16, codec_int8, codec_int4, codec_top_k,
    codec_int2;

/*  Defines codec_NAME from NAME_bound, and the inline functions NAME_encode and NAME_decode. */
#define CODEC(name)                                                                        \
    VERSIONS (size_t, name##_encode, ENCODE_PARAMETERS, (x, residual, count, seed, out))   \
    VERSIONS (int, name##_decode, DECODE_PARAMETERS, (in, size, count, adds, weight, out)) \
    const codec_t codec_##name = {name##_bound, name##_encode_versions, name##_decode_versions};

/*  Sets sum = x + residual for a block. residual may be NULL. */
INLINE void codec_add_residual (const float *x, const float *residual, size_t count, float *sum)
{
    if (residual)
        EACH (i, count, sum[i] = x[i] + residual[i];);
    else
        memcpy (sum, x, count * sizeof (float));
}

/*  Returns the bits of the largest absolute value; those of NaN are larger than those of
    infinity. */
INLINE uint32_t codec_largest (const float *x, size_t count)
{
    int32_t largest = 0;
    EACH (i, count, int32_t bits = (int32_t)codec_magnitude (x[i]);
          largest = bits > largest ? bits : largest;);
    return (uint32_t)largest;
}
