/*  first_chunk - a chunk of the first model on its way to another worker */
#include "actors/aggregator/first_chunk.h"

#include "actors/aggregator/kernels/codec.h"

void first_chunk_shrink (chunk_push_t *push, payload_t **payload_p)
{
    if (!*payload_p || !push->is_first || push->mode != PUSH_RESULT)
        return;
    uint8_t *data;
    const size_t count = (*payload_p)->size / sizeof (float);
    payload_t *encoded = payload_alloc (codec_bound (CODEC_BFLOAT16, count), &data);
    const data_codec_t codec =
        codec_encode_exactly ((const float *)(const void *)(*payload_p)->data, count, data);
    if (codec == CODEC_NONE) {
        payload_release (&encoded);
        return;
    }
    payload_release (payload_p);
    *payload_p = encoded;
    push->codec = (int)codec;
}
