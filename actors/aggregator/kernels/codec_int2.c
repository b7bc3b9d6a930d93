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

INLINE void decode_block (const unsigned char *in, float *out)
{
    const any_uint16_t *head = (const void *)in;
    const uint32_t small = (uint32_t)head[0] << 16, flip = small ^ (uint32_t)head[1] << 16;
    for (unsigned shift = 0; shift < 8; shift += 2, out += QUARTER)
        EACH (i, QUARTER, const uint32_t code = (uint32_t)in[HEAD + i] >> shift;
              out[i] = float_of (small ^ (flip & -(code & 1)) ^ (code & 2) << 30););
}

INLINE size_t int2_encode ENCODE_PARAMETERS
{
    (void)seed;
    unsigned char *at = out;
    for (size_t first = 0; first < count; first += BLOCK, at += BYTES) {
        const size_t length = count - first < BLOCK ? count - first : BLOCK;
        float sum[BLOCK] = {0}, decoded[BLOCK];
        codec_add_residual (x + first, residual ? residual + first : NULL, length, sum);
        encode_block (sum, at);
        if (!residual)
            continue;
        decode_block (at, decoded);
        EACH (i, length, residual[first + i] = codec_finite (sum[i] - codec_finite (decoded[i])););
    }
    return int2_bound (count);
}

INLINE int int2_decode DECODE_PARAMETERS
{
    if (size != int2_bound (count))
        return -1;
    const unsigned char *at = in;
    for (size_t first = 0; first < count; first += BLOCK, at += BYTES) {
        const size_t length = count - first < BLOCK ? count - first : BLOCK;
        float decoded[BLOCK], *to = out + first;
        decode_block (at, decoded);
        if (adds)
            EACH (i, length, to[i] = codec_store (true, weight, to[i], decoded[i]););
        else
            EACH (i, length, to[i] = unify_nan (decoded[i]););
    }
    return 0;
}

CODEC (int2)
