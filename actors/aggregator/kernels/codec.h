/*  codec - encodes float32 arrays in fewer bytes, and keeps what that loses

    A codec is one file, codec_NAME.c, and one line in the table of codec.c.

    Error feedback. The sender of a chunk has a residual for it: a float32 array of the same size,
    at first all 0. codec_encode encodes x + residual, and stores the error of that in residual. So
    nothing is lost; it only arrives later.

        name       bytes for an element
        none       4
        bfloat16   2
        float16    2       too large numbers become the largest one; the residual keeps the rest
        int8       1.016   blocks of 256 with a scale of their own, from the largest absolute value
        int4       0.53    blocks of 64 with a bfloat16 scale; stochastic rounding
        int2       0.28    blocks of 128 with two magnitudes; only for merges, and not on GPUs
        top_k      0.033   the 1 % with the largest absolute value, as distance and bfloat16

    The formats are little-endian and described in docs/internals/data.md. The same input, residual and
    seed give the same bytes on every processor and GPU.

    The decoders get bytes from other nodes: they check everything, and never read or write outside
    of the buffers.

    Pure functions; thread-safe.
*/
#pragma once

#include "actors/protocol/messages/data.h"

#include <stddef.h>

/*  Returns the greatest number of bytes that codec_encode writes for count elements. */
size_t codec_bound (data_codec_t codec, size_t count);

/*  Encodes x + residual into out, updates residual, and returns the number of bytes. residual may
    be NULL: then the error is lost. seed selects the random numbers of stochastic rounding: pass a
    number that differs for each step, chunk and sender. NaN and infinity are encoded so that the
    decoded element is NaN; the residual of such an element becomes 0. With int8, int4 and int2 the whole
    block becomes NaN, also if it has an element of 2^127 or more. top_k may send only some of many
    NaN, none sends infinity as it is. x, residual and out may not overlap. */
size_t codec_encode (data_codec_t codec, const float *x, float *residual, size_t count,
                     uint64_t seed, void *out);

/*  Returns a codec of 16 bits that loses nothing of x, or CODEC_NONE. Pretrained weights usually have
    one. out has room for 2 * count bytes; it is undefined with CODEC_NONE. */
data_codec_t codec_encode_exactly (const float *x, size_t count, void *out);

/*  For a sender that encodes weight * x. Returns the factor for a residual that was left at the weight before (0:
    there is none). A mean divides by the weights of its own round, so without the factor a heavy round's error would
    swamp a light round. */
double codec_residual_factor (const round_terms_t *terms, double before, double weight);
/*  Multiplies a residual by such a factor. */
void codec_scale_residual (float *residual, size_t count, double factor);
/*  Returns the codec for weight * x, if the round says codec. float16 has no range for a weight. */
data_codec_t codec_for_weight (data_codec_t codec, double weight);

/*  Decodes exactly count elements. Returns 0, or -1 if the bytes are not valid: then out is
    undefined. */
int codec_decode (data_codec_t codec, const void *in, size_t size, size_t count, float *out);

/*  Decodes and adds: sum[i] += weight * x[i]. Returns 0, or -1 if the bytes are not valid: then sum
    has not changed. */
int codec_add (data_codec_t codec, const void *in, size_t size, size_t count, double weight,
               float *sum);
