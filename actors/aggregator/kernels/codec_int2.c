/*  codec_int2 - blocks of 128 elements, each with a sign and one of two magnitudes

        small, large  bfloat16: the means of the absolute values below and above their root mean square.
                      NaN: all elements are NaN
        elements      32 bytes. Byte i has the elements i, i + 32, i + 64 and i + 96, the lowest bits first.
                      The low bit of each selects large, the high one is the sign. The last block is filled
                      up with zeros.

    If a block has a zero, small is 0: a weight that no rank trains must keep its value. */
#include "actors/aggregator/kernels/codec_private.h"

#include <math.h>

enum { BLOCK = 128, QUARTER = BLOCK / 4, HEAD = 2 * sizeof (uint16_t), BYTES = HEAD + QUARTER };
/*  Sums are of integers, so their order changes no bit. The largest element has 2 * HALF_BITS. */
enum { HALF_BITS = 11 };

INLINE size_t int2_bound (size_t count)
{
    return (count + BLOCK - 1) / BLOCK * BYTES;
}

INLINE int32_t square (int32_t size)
{
    return (size >> HALF_BITS) * (size >> HALF_BITS);
}

INLINE void encode_block (const float *x, unsigned char *out)
{
    any_uint16_t *head = (void *)out;
    const float largest = float_of (codec_largest (x, BLOCK));
    if (!(largest >= CODEC_TOO_SMALL && largest < CODEC_TOO_LARGE)) {
        head[0] = head[1] = largest < CODEC_TOO_SMALL ? 0 : BFLOAT16_NAN;
        memset (out + HEAD, 0, QUARTER);
        return;
    }
    const float factor = (1 << 2 * HALF_BITS) / largest;
    int32_t sizes[BLOCK], codes[BLOCK], squares = 0, zeros = 0, sum = 0, large_sum = 0, larges = 0;
    EACH (i, BLOCK, sizes[i] = (int32_t)(fabsf (x[i]) * factor); zeros += x[i] == 0;
          sum += sizes[i]; squares += square (sizes[i]););
    const int32_t threshold = squares / (zeros ? 2 * BLOCK : BLOCK);
    EACH (i, BLOCK, const int32_t is_large = square (sizes[i]) >= threshold; larges += is_large;
          large_sum += sizes[i] & -is_large; codes[i] = is_large | (x[i] < 0) << 1;);
    head[0] = zeros || larges == BLOCK
                  ? 0
                  : codec_to_bfloat16 ((float)(sum - large_sum) / (float)(BLOCK - larges) / factor);
    head[1] = codec_to_bfloat16 ((float)large_sum / (float)larges / factor);
    const int32_t *upper = codes + BLOCK / 2;
    EACH (i, QUARTER,
          out[HEAD + i] = (unsigned char)(codes[i] | codes[i + QUARTER] << 2 | upper[i] << 4 |
                                          upper[i + QUARTER] << 6););
}

INLINE void decode_block (const unsigned char *in, bool adds, float weight, float *out)
{
    const any_uint16_t *head = (const void *)in;
    const uint32_t small = (uint32_t)head[0] << 16, flip = small ^ (uint32_t)head[1] << 16;
    uint32_t codes[QUARTER];
    EACH (i, QUARTER, codes[i] = in[HEAD + i];);
    for (unsigned shift = 0; shift < 8; shift += 2, out += QUARTER)
        EACH (i, QUARTER, const uint32_t code = codes[i] >> shift;
              const float x = float_of (small ^ (flip & -(code & 1)) ^ (code & 2) << 30);
              out[i] = codec_store (adds, weight, out[i], x););
}

/*  Leaves in the residual what the block loses. */
INLINE void encode_with_residual (const float *x, float *residual, unsigned char *out)
{
    float sum[BLOCK];
    codec_add_residual (x, residual, BLOCK, sum);
    encode_block (sum, out);
    decode_block (out, false, 1, residual);
    EACH (i, BLOCK, residual[i] = codec_finite (sum[i] - codec_finite (residual[i])););
}

INLINE size_t int2_encode ENCODE_PARAMETERS
{
    (void)seed;
    unsigned char *at = out;
    size_t first = 0;
    for (; first + BLOCK <= count; first += BLOCK, at += BYTES)
        if (residual)
            encode_with_residual (x + first, residual + first, at);
        else
            encode_block (x + first, at);
    if (first < count) {
        float last[BLOCK] = {0}, last_residual[BLOCK] = {0};
        memcpy (last, x + first, (count - first) * sizeof (float));
        if (residual)
            memcpy (last_residual, residual + first, (count - first) * sizeof (float));
        encode_with_residual (last, last_residual, at);
        if (residual)
            memcpy (residual + first, last_residual, (count - first) * sizeof (float));
    }
    return int2_bound (count);
}

INLINE int int2_decode DECODE_PARAMETERS
{
    if (size != int2_bound (count))
        return -1;
    const unsigned char *at = in;
    size_t first = 0;
    for (; first + BLOCK <= count; first += BLOCK, at += BYTES)
        if (adds)
            decode_block (at, true, weight, out + first);
        else
            decode_block (at, false, 1, out + first);
    if (first < count) {
        float last[BLOCK] = {0};
        memcpy (last, out + first, (count - first) * sizeof (float));
        decode_block (at, adds, weight, last);
        memcpy (out + first, last, (count - first) * sizeof (float));
    }
    return 0;
}

CODEC (int2)
