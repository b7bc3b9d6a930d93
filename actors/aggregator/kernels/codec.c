/*  codec - the table of codecs */
#include "actors/aggregator/kernels/codec_private.h"

#include <assert.h>
#include <string.h>

/* clang-format off */
static const codec_t *const codecs[] = {
    [CODEC_AUTO]     = NULL,
    [CODEC_NONE]     = &codec_none,
    [CODEC_BFLOAT16] = &codec_bfloat16,
    [CODEC_FLOAT16]  = &codec_float16,
    [CODEC_INT8]     = &codec_int8,
    [CODEC_INT4]     = &codec_int4,
    [CODEC_TOP_K]    = &codec_top_k,
    [CODEC_INT2]     = &codec_int2,
};
/* clang-format on */

static const codec_t *find_codec (data_codec_t codec)
{
    return (size_t)codec < sizeof codecs / sizeof codecs[0] ? codecs[codec] : NULL;
}

size_t codec_bound (data_codec_t codec, size_t count)
{
    const codec_t *found = find_codec (codec);
    assert (found);
    return found->bound (count);
}

size_t codec_encode (data_codec_t codec, const float *x, float *residual, size_t count,
                     uint64_t seed, void *out)
{
    const codec_t *found = find_codec (codec);
    assert (found);
    return found->encode[version_in_use ()](x, residual, count, seed, out);
}

/*  Works in pieces, so that other numbers show at once. */
static bool is_exact (data_codec_t codec, const float *x, size_t count, uint8_t *out)
{
    enum { PIECE = 1024 };
    float decoded[PIECE];
    for (size_t at = 0; at < count; at += PIECE) {
        const size_t length = count - at < PIECE ? count - at : PIECE;
        const size_t size = codec_encode (codec, x + at, NULL, length, 0, out);
        if (codec_decode (codec, out, size, length, decoded) < 0 ||
            memcmp (decoded, x + at, length * sizeof (float)) != 0)
            return false;
        out += size;
    }
    return true;
}

data_codec_t codec_encode_exactly (const float *x, size_t count, void *out)
{
    if (is_exact (CODEC_BFLOAT16, x, count, out))
        return CODEC_BFLOAT16;
    return is_exact (CODEC_FLOAT16, x, count, out) ? CODEC_FLOAT16 : CODEC_NONE;
}

double codec_residual_factor (const round_terms_t *terms, double before, double weight)
{
    bool is_mean = terms->operation == OPERATION_UPDATE || terms->reduction == REDUCTION_MEAN;
    return is_mean && before > 0 ? weight / before : 1;
}

void codec_scale_residual (float *residual, size_t count, double factor)
{
    if (factor == 1)
        return;
    for (size_t i = 0; i < count; i++)
        residual[i] *= (float)factor;
}

data_codec_t codec_for_weight (data_codec_t codec, double weight)
{
    return codec == CODEC_FLOAT16 && weight != 1 ? CODEC_BFLOAT16 : codec;
}

int codec_decode (data_codec_t codec, const void *in, size_t size, size_t count, float *out)
{
    const codec_t *found = find_codec (codec);
    return found ? found->decode[version_in_use ()](in, size, count, false, 1, out) : -1;
}

int codec_add (data_codec_t codec, const void *in, size_t size, size_t count, double weight,
               float *sum)
{
    const codec_t *found = find_codec (codec);
    return found ? found->decode[version_in_use ()](in, size, count, true, (float)weight, sum) : -1;
}
