#include "actors/aggregator/int2_hosts.h"

#include "actors/aggregator/kernels/codec.h"

#include <assert.h>

bool int2_is_known (const group_view_t *view, const record_key_t *node)
{
    for (size_t i = 0; i < view->hosts.count; i++) {
        const group_host_t *host = &view->hosts.items[i];
        if (!(host->features & WORKER_FEATURE_INT2) &&
            (!node || record_key_equal (node, &host->node)))
            return false;
    }
    return true;
}

payload_t *int2_expand (payload_t *payload, size_t count)
{
    uint8_t *data;
    payload_t *plain = payload_alloc (count * sizeof (float), &data);
    int rc = codec_decode (CODEC_INT2, payload->data, payload->size, count, (float *)(void *)data);
    assert (rc == 0);
    payload_release (&payload);
    return plain;
}

payload_t *int2_fit_push (const group_view_t *view, chunk_push_t *push, payload_t *payload)
{
    if (push->codec != CODEC_INT2 || int2_is_known (view, NULL))
        return payload;
    const size_t count =
        chunk_count (push->terms.count, view->aggregation.chunk_bytes, push->chunk);
    push->codec = CODEC_NONE;
    return payload ? int2_expand (payload, count) : NULL;
}
