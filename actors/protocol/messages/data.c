/*  data - defines the messages of the data plane */
#include "actors/protocol/messages/data.h"

#include "runtime/fnv.h"

#include <assert.h>
#include <sodium.h>
#include <stdio.h>

/* clang-format off */
RECORD_ENUM_DEFINE (data_operation, DATA_OPERATIONS)
RECORD_ENUM_DEFINE (data_reduction, DATA_REDUCTIONS)
RECORD_ENUM_DEFINE (payload_codec, PAYLOAD_CODECS)
RECORD_ENUM_DEFINE (push_mode, PUSH_MODES)
RECORD_ENUM_DEFINE (chunk_status, CHUNK_STATUSES)

#define RECORD_SELF update_terms_t
RECORD_DEFINE (update_terms, 0, 0, "What a shard does with a mean gradient.", UPDATE_TERMS)
#undef RECORD_SELF
#define RECORD_SELF round_terms_t
RECORD_DEFINE (round_terms, 0, 0, "A round, as all ranks must describe it.", ROUND_TERMS)
#undef RECORD_SELF
#define RECORD_SELF collected_push_t
RECORD_DEFINE (collected_push, 0, 0, "A contribution in a collection.", COLLECTED_PUSH)
#undef RECORD_SELF
#define RECORD_SELF chunk_push_t
RECORD_DEFINE (chunk_push, 64, RECORD_DATA_PLANE, "A member's contribution to a chunk.", CHUNK_PUSH)
#undef RECORD_SELF
#define RECORD_SELF chunk_result_t
RECORD_DEFINE (chunk_result, 65, RECORD_DATA_PLANE, "A shard's answer about a chunk.", CHUNK_RESULT)
#undef RECORD_SELF
#define RECORD_SELF sum_offer_t
RECORD_DEFINE (sum_offer, 66, 0, "A rank can add its contributions to those of the other ranks of its worker.", SUM_OFFER)
#undef RECORD_SELF
#define RECORD_SELF sum_order_t
RECORD_DEFINE (sum_order, 67, 0, "The order in which the ranks of a worker do that.", SUM_ORDER)
#undef RECORD_SELF
/* clang-format on */

uint64_t chunk_elements (uint64_t chunk_bytes)
{
    return chunk_bytes / sizeof (float);
}

uint64_t chunk_total (uint64_t count, uint64_t chunk_bytes)
{
    uint64_t elements = chunk_elements (chunk_bytes);
    return count ? (count + elements - 1) / elements : 1;
}

uint64_t chunk_count (uint64_t count, uint64_t chunk_bytes, uint64_t chunk)
{
    uint64_t elements = chunk_elements (chunk_bytes);
    if (chunk >= chunk_total (count, chunk_bytes))
        return 0;
    uint64_t left = count - chunk * elements;
    return left < elements ? left : elements;
}

uint64_t chunk_hash (const void *data, size_t size)
{
    uint64_t hash[crypto_generichash_BYTES_MIN / sizeof (uint64_t)];
    crypto_generichash ((uint8_t *)hash, sizeof (hash), data, size, NULL, 0);
    return hash[0] | 1;
}

/*  FNV-1a over "JOB/INDEX". A collision does no harm, because each push names its job. */
uint64_t shard_instance (const char *job_id, uint64_t index)
{
    char text[96];
    int length = snprintf (text, sizeof (text), "%s/%llu", job_id, (unsigned long long)index);
    assert (length > 0 && (size_t)length < sizeof (text));
    return fnv_add (FNV_EMPTY, text, (size_t)length);
}
