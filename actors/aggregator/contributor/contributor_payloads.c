/*  contributor_payloads - the form in which data travels: shared memory, encoded, or as it is */
#include "actors/aggregator/contributor/contributor_payloads.h"

#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "runtime/bulk_copy.h"
#include "transport/loan.h"

#include <sys/mman.h>

enum { SHARED_BYTES_MIN = 16384 }; /* less is faster in a message */
/*  Results that are kept in shared memory. Both limits are a quarter of what a shard grants. */
enum { LEASES_MAX = 1 << 14, LEASED_BYTES_MAX = 1 << 30 };
enum { MAPPED_BYTES = 65536 };     /* that Linux maps at a page fault */

/*  ---- contributions -------------------------------------------------------------------------- */

bool payloads_are_copied (const round_terms_t *terms)
{
    return terms->operation == OPERATION_BROADCAST || terms->operation == OPERATION_BARRIER ||
           (terms->operation == OPERATION_UPDATE && !terms->step);
}

static bool adds (const round_terms_t *terms)
{
    return terms->operation == OPERATION_UPDATE || terms->reduction == REDUCTION_SUM ||
           terms->reduction == REDUCTION_MEAN;
}

const uint8_t *payloads_find_data (const exchange_t *self, const flight_t *flight)
{
    const contributor_call_t *call = flight->open->call;
    const round_terms_t *terms = &call->terms;
    bool gives =
        !payloads_are_copied (terms) ||
        (terms->operation == OPERATION_BROADCAST
             ? terms->root == self->args->rank
             : terms->operation == OPERATION_UPDATE && (self->args->rank == 0 || terms->timeline));
    if (!gives || !call->input || !terms->count)
        return NULL;
    return (const uint8_t *)call->input +
           exchange_first_element (self, flight) * kernel_size ((data_type_t)terms->type);
}

double payloads_weight (const contributor_call_t *call)
{
    return call->weight > 0 ? call->weight : 1;
}

static bool has_weight (const contributor_call_t *call)
{
    return payloads_weight (call) != 1;
}

data_codec_t payloads_choose_codec (exchange_t *self, const flight_t *flight)
{
    const contributor_call_t *call = flight->open->call;
    if (!exchange_is_remote (self, flight->chunk))
        return CODEC_NONE;
    return codec_for_weight (codec_auto_for (&self->encoding, &call->terms),
                             payloads_weight (call));
}

data_codec_t payloads_own_codec (const contributor_call_t *call)
{
    const round_terms_t *terms = &call->terms;
    if (payloads_are_copied (terms) || !adds (terms) || has_weight (call))
        return CODEC_NONE;
    return terms->type == TYPE_FLOAT16    ? CODEC_FLOAT16
           : terms->type == TYPE_BFLOAT16 ? CODEC_BFLOAT16
                                          : CODEC_NONE;
}

static void scale (data_type_t type, void *data, double by, size_t count)
{
    float *single = data;
    double *wide = data;
    for (size_t i = 0; type == TYPE_FLOAT32 && i < count; i++)
        single[i] *= (float)by;
    for (size_t i = 0; type == TYPE_FLOAT64 && i < count; i++)
        wide[i] *= by;
}

/*  Writes the contribution as a shard wants it if it is not encoded: in the accumulator type, and
    with its weight. */
static void write_plain (const flight_t *flight, const uint8_t *data, size_t count, void *out)
{
    const contributor_call_t *call = flight->open->call;
    data_type_t type = (data_type_t)call->terms.type, wide = kernel_accumulator (type);
    if (payloads_are_copied (&call->terms)) {
        bulk_copy (out, data, count * kernel_size (type));
        return;
    }
    if (wide == type)
        bulk_copy (out, data, count * kernel_size (type));
    else
        kernel_widen (type, data, count, out);
    if (has_weight (call))
        scale (wide, out, call->weight, count);
}

uint64_t payloads_seed (const exchange_t *self, const flight_t *flight)
{
    return flight->open->call->terms.step << 24 ^ flight->chunk ^ (self->args->rank + 1) << 48;
}

/*  As payload_alloc, without its alignment: glibc cannot reuse a freed block for an aligned one of
    the same size, so the heap of a rank would grow. */
payload_t *payloads_new (size_t size, uint8_t **ret_data)
{
    *ret_data = memory_grow (NULL, size);
    return payload_new (*ret_data, size, free, *ret_data);
}

/*  Encodes the contribution once, and updates what encoding has lost. */
static void encode (const exchange_t *self, flight_t *flight, const uint8_t *data, size_t count,
                    data_codec_t codec)
{
    uint8_t *out;
    residual_t *residual = &flight->series->residual;
    const contributor_call_t *call = flight->open->call;
    if (residual->count != call->terms.count || residual->chunks != flight->open->chunks) {
        residual_free (residual);
        *residual = (residual_t){.data = memory_new (call->terms.count * sizeof (float)),
                                 .count = call->terms.count,
                                 .chunks = flight->open->chunks,
                                 .weights = memory_new (flight->open->chunks * sizeof (double))};
    }
    float *lost = residual->data + exchange_first_element (self, flight);
    codec_scale_residual (
        lost, count,
        residual_reweigh (residual, &call->terms, flight->chunk, payloads_weight (call)));
    float *weighted = has_weight (call) ? memory_grow (NULL, count * sizeof (float)) : NULL;
    if (weighted)
        write_plain (flight, data, count, weighted);
    flight->payload = payloads_new (codec_bound (codec, count), &out);
    flight->payload->size = codec_encode (codec, weighted ? weighted : (const void *)data, lost,
                                          count, payloads_seed (self, flight), out);
    flight->codec = (uint8_t)codec;
    free (weighted);
}

uint64_t payloads_stage (exchange_t *self, flight_t *flight, size_t size)
{
    memory_client_t *memory = self->args->memory;
    if (!memory || size < SHARED_BYTES_MIN || exchange_is_remote (self, flight->chunk))
        return 0;
    if (!flight->staged)
        flight->staged = memory_client_alloc (memory, size);
    return flight->staged ? memory_client_place (memory, flight->staged, size) : 0;
}

/*  Puts the contribution into shared memory, if it is not there. Returns its place, or 0. */
static uint64_t share (exchange_t *self, flight_t *flight, const uint8_t *data, size_t count,
                       size_t *ret_size)
{
    const contributor_call_t *call = flight->open->call;
    memory_client_t *memory = self->args->memory;
    data_type_t type = (data_type_t)call->terms.type;
    data_codec_t codec = payloads_own_codec (call);
    bool narrow = codec != CODEC_NONE || payloads_are_copied (&call->terms);
    size_t size = count * kernel_size (narrow ? type : kernel_accumulator (type));
    if (!memory || size < SHARED_BYTES_MIN)
        return 0;
    *ret_size = size;
    flight->codec = (uint8_t)codec;
    if (!has_weight (call) && size == count * kernel_size (type)) {
        uint64_t place = memory_client_place (memory, data, size);
        if (place)
            return place;
    }
    bool was_staged = flight->staged;
    uint64_t place = payloads_stage (self, flight, size);
    if (!place || was_staged)
        return place;
    if (codec != CODEC_NONE)
        bulk_copy (flight->staged, data, size);
    else
        write_plain (flight, data, count, flight->staged);
    return place;
}

/*  A contribution from a GPU is in memory that the worker may share. */
static payload_t *load_fetched (exchange_t *self, flight_t *flight, bool remote, chunk_push_t *push)
{
    payload_t *payload = flight->payload;
    if (!payload) /* another rank sends the sum */
        return NULL;
    push->codec = flight->codec;
    push->place = remote || !self->args->memory
                      ? 0
                      : memory_client_place (self->args->memory, payload->data, payload->size);
    flight->is_lent |= push->place != 0;
    push->size = push->place ? payload->size : 0;
    return push->place ? NULL : payload_retain (payload);
}

/*  Returns a contribution that is not encoded. The tensor stays as it is until the result of this chunk comes, so
    it can be lent. Only a call that reads may write it earlier. */
static payload_t *load_plain (const flight_t *flight, const uint8_t *data, size_t count)
{
    const contributor_call_t *call = flight->open->call;
    const data_type_t type = (data_type_t)call->terms.type;
    const data_type_t sent = payloads_are_copied (&call->terms) ? type : kernel_accumulator (type);
    const size_t size = count * kernel_size (sent);
    if (sent == type && !has_weight (call) && !call->reads && size >= SHARED_BYTES_MIN)
        return loan_new (data, size);
    uint8_t *out;
    payload_t *payload = payloads_new (size, &out);
    write_plain (flight, data, count, out);
    return payload;
}

payload_t *payloads_load (exchange_t *self, flight_t *flight, chunk_push_t *push)
{
    const contributor_call_t *call = flight->open->call;
    bool remote = exchange_is_remote (self, flight->chunk);
    const uint8_t *data = payloads_find_data (self, flight);
    size_t count = exchange_count (self, flight), size = 0;
    push->weight = payloads_weight (call);
    if (!data || !count)
        return NULL;
    if (call->input_on_gpu)
        return load_fetched (self, flight, remote, push);
    if (!flight->payload && !remote) {
        push->place = share (self, flight, data, count, &size);
        push->size = size;
        push->codec = flight->codec ? flight->codec : CODEC_NONE;
        if (push->place)
            return NULL;
        push->size = 0;
    }
    data_codec_t codec = payloads_choose_codec (self, flight);
    if (!flight->payload && codec != CODEC_NONE) {
        encode (self, flight, data, count, codec);
    } else if (!flight->payload) {
        flight->payload = load_plain (flight, data, count);
        flight->codec = CODEC_NONE;
    }
    push->codec = flight->codec;
    return payload_retain (flight->payload);
}

/*  ---- results -------------------------------------------------------------------------------- */

/*  Takes a result that was read out of this process. Otherwise all results that the worker keeps would count as its
    memory too. The kernel maps pages in blocks, so the neighbours go with it. */
static void unmap_result (const memory_client_t *memory, const uint8_t *data, uint64_t place,
                          size_t size)
{
    size_t before = (uintptr_t)data % MAPPED_BYTES;
    before = before < place ? before : (size_t)place;
    if (memory_client_result (memory, place, size + 2 * (size_t)MAPPED_BYTES))
        (void)madvise ((void *)(uintptr_t)(data - before), before + size + MAPPED_BYTES,
                       MADV_DONTNEED);
}

int payloads_store (exchange_t *self, const flight_t *flight, const chunk_result_t *result,
                    const payload_t *payload)
{
    const contributor_call_t *call = flight->open->call;
    size_t width = kernel_size ((data_type_t)call->terms.type);
    size_t count = exchange_count (self, flight), size = count * width;
    if (!count || !call->output || call->terms.operation == OPERATION_BARRIER)
        return 0;
    void *output = (uint8_t *)call->output + exchange_first_element (self, flight) * width;
    if (result->is_change)
        return call->terms.type != TYPE_FLOAT32
                   ? -1
                   : base_add_changes (output, count, (data_codec_t)result->codec, payload,
                                       call->terms.timeline ? result->changes : !call->reads);
    if (result->place) {
        if (!payload || payload->size != size)
            return -1;
        bulk_copy (output, payload->data, size);
        if (flight->open->has_loan || call->merge.has_base)
            unmap_result (self->args->memory, payload->data, result->place, size);
        atomic_fetch_add (&self->args->shared->pulled, size);
        return 0;
    }
    if (!payload)
        return -1;
    if (result->codec == CODEC_NONE) {
        if (payload->size != size)
            return -1;
        bulk_copy (output, payload->data, size);
        return 0;
    }
    if (call->terms.type != TYPE_FLOAT32)
        return -1;
    return codec_decode ((data_codec_t)result->codec, payload->data, payload->size, count, output);
}

typedef struct {
    exchange_t *exchange;
    uint64_t ticket;
    size_t size;
} lease_t;

static void end_lease (void *context)
{
    lease_t *lease = context;
    uplink_t *up = &lease->exchange->up;
    if (up->transfers.count) /* else it is freed */
        uplink_unreserve (up, lease->ticket);
    lease->exchange->leased -= lease->size;
    free (lease);
}

payload_t *payloads_lease_result (exchange_t *self, const chunk_result_t *result)
{
    const memory_client_t *memory = self->args->memory;
    const void *data = memory ? memory_client_result (memory, result->place, result->size) : NULL;
    if (!data)
        return NULL;
    lease_t *lease = memory_new (sizeof (*lease));
    *lease = (lease_t){self, result->ticket, result->size};
    uplink_reserve (&self->up, result->ticket);
    self->leased += result->size;
    return payload_new (data, result->size, end_lease, lease);
}

kept_chunk_t payloads_keep_result (const exchange_t *self, const chunk_result_t *result,
                                   payload_t *leased)
{
    kept_chunk_t kept = {.codec = (uint8_t)result->codec};
    kept.is_leased = leased->size > SHARED_BYTES_MIN && self->leased <= LEASED_BYTES_MAX &&
                     self->up.transfers.count <= LEASES_MAX;
    if (kept.is_leased) {
        kept.payload = payload_retain (leased);
        return kept;
    }
    uint8_t *data;
    kept.payload = payload_alloc (leased->size, &data);
    bulk_copy (data, leased->data, leased->size);
    return kept;
}
