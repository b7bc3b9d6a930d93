/*  base - the last parameters that the ranks have in common */
#include "actors/aggregator/contributor/base.h"

#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/codec_elements.h"
#include "actors/aggregator/kernels/kernel.h"
#include "actors/aggregator/kernels/versions.h"
#include "runtime/memory.h"

#include <assert.h>
#include <math.h>
#include <string.h>

#define DIFFERENCE_MAX 0x1p100f

void base_begin (base_t *self, const float *data, const round_terms_t *terms, uint64_t chunk_bytes)
{
    uint64_t chunks = chunk_total (terms->count, chunk_bytes);
    free (self->versions);
    free (self->hashes);
    *self = (base_t){.data = data,
                     .hashes = memory_new (chunks * sizeof (*self->hashes)),
                     .versions = memory_new (chunks * sizeof (*self->versions)),
                     .chunks = chunks,
                     .chunk_elements = chunk_elements (chunk_bytes),
                     .sequence = self->sequence,
                     .terms = {*terms, *terms}};
}

void base_set_version (base_t *self, uint64_t chunk, uint64_t version, const round_terms_t *terms)
{
    round_terms_t *kept = &self->terms[version % 2];
    self->versions[chunk] = version;
    kept->reduction = terms->reduction;
    kept->codec = terms->codec;
    kept->update = terms->update;
}

bool base_overlaps (const base_t *self, const void *data, size_t size)
{
    uintptr_t first = (uintptr_t)self->data, other = (uintptr_t)data;
    return first && first < other + size && other < first + self->terms->count * sizeof (float);
}

void base_release (base_t *self)
{
    self->data = NULL;
    self->is_read = false;
}

void base_free (base_t *self)
{
    free (self->versions);
    free (self->hashes);
    *self = (base_t){0};
}

/*  ---- offers --------------------------------------------------------------------------------- */

static size_t find_size (const base_t *self, uint64_t chunk)
{
    return chunk_count (self->terms->count, self->chunk_elements * sizeof (float), chunk) *
           sizeof (float);
}

/*  Notices a change by mistake, and is many times as fast as chunk_hash. */
INLINE uint32_t checksum (const float *x, size_t count)
{
    uint32_t sum = 0;
    EACH (i, count, sum += int4_random (bits_of (x[i]), (uint32_t)i * 0x9e3779b9u););
    return sum;
}
VERSIONS (uint32_t, checksum, (const float *x, size_t count), (x, count))

static uint32_t find_checksum (const base_t *self, uint64_t chunk)
{
    return CALL (checksum) (self->data + chunk * self->chunk_elements,
                            find_size (self, chunk) / sizeof (float));
}

void base_set_hash (base_t *self, uint64_t chunk, const chunk_result_t *result)
{
    base_hash_t *said = &self->hashes[chunk];
    *said = (base_hash_t){result->needs_no_hash, self->data ? result->hash : 0};
    if (said->hash)
        said->checksum = find_checksum (self, chunk);
}

static uint64_t find_hash (const base_t *self, uint64_t chunk)
{
    const base_hash_t *said = &self->hashes[chunk];
    if (!self->data || said->is_omitted)
        return 0;
    if (said->hash && said->checksum == find_checksum (self, chunk))
        return said->hash;
    return chunk_hash (self->data + chunk * self->chunk_elements, find_size (self, chunk));
}

void base_describe (const base_t *self, chunk_push_t *push)
{
    push->base_version = self->versions[push->chunk];
    push->hash = find_hash (self, push->chunk);
}

chunk_push_t base_describe_offer (const base_t *self, uint64_t chunk)
{
    uint64_t version = self->versions[chunk];
    chunk_push_t push = {.terms = self->terms[version % 2], .chunk = chunk, .mode = PUSH_HOLD};
    push.terms.step = push.terms.timeline ? 0 : version;
    if (push.terms.timeline)
        base_describe (self, &push);
    return push;
}

payload_t *base_load_offer (const base_t *self, const chunk_push_t *push)
{
    const round_terms_t *terms = &push->terms;
    if (!(push->is_first ? self->data != NULL : self->is_read) ||
        terms->count != self->terms->count || terms->timeline != self->terms->timeline ||
        self->versions[push->chunk] != (terms->timeline ? push->base_version : terms->step))
        return NULL;
    uint8_t *data;
    size_t size = find_size (self, push->chunk);
    payload_t *copy = payload_alloc (size, &data);
    memcpy (data, self->data + push->chunk * self->chunk_elements, size);
    return copy;
}

/*  ---- arithmetic ----------------------------------------------------------------------------- */

#define DIFFERENCE_PARAMETERS const float *base, const float *sent, float weight, size_t count

INLINE bool is_finite (DIFFERENCE_PARAMETERS)
{
    unsigned faults = 0;
    EACH (i, count, faults |= !(fabsf (weight * (base[i] - sent[i])) < DIFFERENCE_MAX););
    return !faults;
}
VERSIONS (bool, is_finite, (DIFFERENCE_PARAMETERS), (base, sent, weight, count))

INLINE void subtract (DIFFERENCE_PARAMETERS, float *out)
{
    EACH (i, count, out[i] = weight * (base[i] - sent[i]););
}
VERSIONS (void, subtract, (DIFFERENCE_PARAMETERS, float *out), (base, sent, weight, count, out))

bool base_is_finite (const float *base, const float *sent, float weight, size_t count)
{
    return CALL (is_finite) (base, sent, weight, count);
}

void base_subtract (const float *base, const float *sent, float weight, size_t count, float *out)
{
    CALL (subtract) (base, sent, weight, count, out);
}

size_t base_encode (const float *base, float *sent, float weight, size_t count, data_codec_t codec,
                    uint64_t seed, void *out)
{
    float *difference = memory_grow (NULL, count * sizeof (*difference));
    base_subtract (base, sent, weight, count, difference);
    size_t size = codec_encode (codec, difference, NULL, count, seed, out);
    int rc = codec_decode (codec, out, size, count, difference);
    assert (rc == 0); /* an encoded payload can be decoded */
    if (weight != 1)
        kernel_divide (TYPE_FLOAT32, difference, (double)weight, count);
    /* NOLINTNEXTLINE(readability-suspicious-call-argument): sent is the result here */
    base_subtract (base, difference, 1, count, sent);
    free (difference);
    return size;
}

int base_add_changes (float *base, size_t count, data_codec_t codec, const payload_t *payload,
                      size_t changes)
{
    if (!changes)
        return 0;
    if (!payload || payload->size % changes)
        return -1;
    int rc = 0;
    size_t size = payload->size / changes;
    for (size_t k = 0; rc == 0 && k < changes; k++)
        rc = codec_add (codec, payload->data + k * size, size, count, 1, base);
    return rc;
}
