/*  contributor_gpu - tensors on GPUs: copied, encoded and decoded there in the background

    Contributions come in blocks of pinned memory (pinned.h). */
#include "actors/aggregator/contributor/contributor_gpu.h"

#include "actors/aggregator/contributor/contributor_payloads.h"
#include "actors/aggregator/contributor/gpu_reports.h"
#include "actors/aggregator/contributor/pinned.h"
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"

#include <assert.h>
#include <stdio.h>

/*  ---- work of GPUs --------------------------------------------------------------------------- */

/*  What a GPU does for a call. */
typedef struct {
    gpu_report_t report;
    gpus_t *gpus;
    open_t *open;
    flight_t *flight; /* NULL: gpus_copy */
    bool stores;      /* a result; else it fetches a contribution */
    bool is_done;     /* the contributor has continued with it */
    nexus_error_t error;
    /*  Of a contribution: */
    chunk_push_t push;
    size_t bytes;
    pinned_t *block, *verified; /* or NULL */
    uint64_t *size;             /* in the block; a spare one follows it */
    size_t verified_size;
    /*  Of a result: */
    chunk_result_t result;
    payload_t *payload;
} gpu_work_t;

typedef struct {
    int number;
    cuda_stream_t *out; /* contributions */
    cuda_stream_t *in;  /* results */
} gpu_streams_t;

struct gpus {
    const cuda_module_t *cuda;
    pinned_pool_t *pool;
    ARRAY (gpu_streams_t) gpus;
    ARRAY (gpu_work_t *) works;     /* not done */
    ARRAY (gpu_work_t *) abandoned; /* the contributor has not continued with them yet */
    gpu_report_t *reported;         /* the same for works that are done */
    gpu_reports_t reports;          /* of works */
    bool has_lacked_memory;         /* the user knows */
};

/*  Runs on a thread of CUDA, or on the contributor's if the work could not be started. */
static void end_work (void *context)
{
    gpu_work_t *work = context;
    gpu_reports_add (&work->gpus->reports, &work->report);
}

static gpus_t *get_gpus (exchange_t *self, context_t *ctx, const cuda_module_t *cuda)
{
    if (self->gpus)
        return self->gpus;
    gpus_t *gpus = self->gpus = memory_new (sizeof (*gpus));
    gpus->cuda = cuda;
    gpu_reports_init (&gpus->reports, ctx);
    gpus->pool = pinned_pool_new (cuda, self->args->memory);
    return gpus;
}

/*  Returns the GPU of a call, with its streams; NULL with an error. */
static gpu_streams_t *find_gpu (gpus_t *self, int number, nexus_error_t *error)
{
    for (size_t i = 0; i < self->gpus.count; i++)
        if (self->gpus.items[i].number == number)
            return &self->gpus.items[i];
    gpu_streams_t gpu = {.number = number, .out = self->cuda->stream_new (number, error)};
    if (gpu.out)
        gpu.in = self->cuda->stream_new (number, error);
    if (!gpu.in) {
        self->cuda->stream_destroy (&gpu.out);
        return NULL;
    }
    *array_add (&self->gpus) = gpu;
    return &self->gpus.items[self->gpus.count - 1];
}

static gpu_work_t *begin_work (exchange_t *self, context_t *ctx, open_t *open, flight_t *flight)
{
    gpu_work_t *work = memory_new (sizeof (*work));
    work->gpus = get_gpus (self, ctx, open->call->cuda);
    work->open = open;
    work->flight = flight;
    open->on_gpu++;
    *array_add (&work->gpus->works) = work;
    return work;
}

/*  The GPU tells when it has done the work; a failure, at once. */
static void await_work (gpu_work_t *work, cuda_stream_t *stream, int rc)
{
    if (rc < 0 || work->gpus->cuda->then (stream, end_work, work, &work->error) < 0)
        end_work (work);
}

/*  The GPU does not touch the tensor before the program's stream has done what it had to do. */
static int wait_for_program (const gpus_t *self, cuda_stream_t *stream, void **mark_p,
                             nexus_error_t *error)
{
    void *mark = *mark_p;
    *mark_p = NULL;
    return mark ? self->cuda->wait_for_mark (stream, mark, error) : 0;
}

/*  ---- contributions -------------------------------------------------------------------------- */

/*  Returns the place on the GPU for what encoding loses; NULL with an error. */
static residual_t *find_residual (const open_t *open, nexus_error_t *error)
{
    const contributor_call_t *call = open->call;
    residual_t *residual = &open->series->on_gpu;
    if (residual->data && residual->gpu == call->gpu && residual->count == call->terms.count &&
        residual->chunks == open->chunks)
        return residual;
    residual_free (residual);
    float *data = call->cuda->alloc (call->gpu, call->terms.count * sizeof (float));
    if (!data) {
        nexus_error_set (error, NEXUS_EXHAUSTED,
                         "GPU %d has no memory for %zu bytes of residuals", call->gpu,
                         (size_t)call->terms.count * sizeof (float));
        return NULL;
    }
    *residual = (residual_t){.data = data,
                             .count = call->terms.count,
                             .chunks = open->chunks,
                             .weights = memory_new (open->chunks * sizeof (double)),
                             .cuda = call->cuda,
                             .gpu = call->gpu};
    return residual;
}

/*  Gives a chunk that is to be encoded its residual, at its weight. */
static int add_residual (const exchange_t *self, gpu_work_t *work, cuda_stream_t *stream,
                         cuda_encode_t *with)
{
    const contributor_call_t *call = work->open->call;
    residual_t *residual = find_residual (work->open, &work->error);
    if (!residual)
        return -1;
    with->residual = residual->data + exchange_first_element (self, work->flight);
    cuda_encode_t scaling = {
        .codec = CODEC_NONE,
        .type = TYPE_FLOAT32,
        .x = with->residual,
        .count = with->count,
        .weight = residual_reweigh (residual, &call->terms, work->flight->chunk, with->weight),
        .out = with->residual,
        .ret_size = &work->size[1]};
    return scaling.weight == 1 ? 0 : call->cuda->encode (stream, &scaling, &work->error);
}

/*  Returns how the chunk is encoded on its way. */
static data_codec_t choose_codec (exchange_t *self, const flight_t *flight)
{
    data_codec_t codec = payloads_choose_codec (self, flight);
    return codec == CODEC_NONE ? payloads_own_codec (flight->open->call) : codec;
}

/*  Returns whether the bytes travel as they are in the tensor. */
static bool is_copied (const contributor_call_t *call, data_codec_t codec, double weight)
{
    data_type_t type = (data_type_t)call->terms.type;
    if (payloads_are_copied (&call->terms))
        return true;
    return codec == payloads_own_codec (call) &&
           (codec != CODEC_NONE || (kernel_accumulator (type) == type && weight == 1));
}

/*  What is fetched, and how. */
typedef struct {
    const void *data; /* on the GPU */
    data_type_t type;
    data_codec_t codec;
    double weight;
    bool is_copied; /* as it is */
} source_t;

static int fetch_data (exchange_t *self, gpu_work_t *work, cuda_stream_t *stream,
                       const source_t *source)
{
    flight_t *flight = work->flight;
    const contributor_call_t *call = flight->open->call;
    const cuda_module_t *cuda = call->cuda;
    data_codec_t codec = source->codec;
    size_t count = exchange_count (self, flight);
    size_t size = source->is_copied     ? count * kernel_size (source->type)
                  : codec == CODEC_NONE ? count * kernel_size (kernel_accumulator (source->type))
                                        : codec_bound (codec, count);
    size_t end = (size + sizeof (uint64_t) - 1) / sizeof (uint64_t) * sizeof (uint64_t);
    work->block = pinned_take (work->gpus->pool, end + 2 * sizeof (uint64_t));
    work->size = (uint64_t *)(void *)(work->block->data + end);
    *work->size = size;
    flight->codec = (uint8_t)codec;
    if (source->is_copied)
        return cuda->copy (stream, work->block->data, source->data, size, &work->error);
    cuda_encode_t with = {.codec = codec,
                          .type = source->type,
                          .x = source->data,
                          .count = count,
                          .weight = source->weight,
                          .seed = payloads_seed (self, flight),
                          .out = work->block->data,
                          .ret_size = work->size};
    if (codec != CODEC_NONE && add_residual (self, work, stream, &with) < 0)
        return -1;
    return cuda->encode (stream, &with, &work->error);
}

/*  Fetches the source with its codec. If the GPU has no memory for that, for example because the cache of PyTorch
    holds it all, the rest of the call travels as plain. Aggregators accept each chunk in either form. */
static int fetch_either (exchange_t *self, context_t *ctx, gpu_work_t *work, cuda_stream_t *stream,
                         const source_t *source, const source_t *plain)
{
    open_t *open = work->open;
    if (source->codec == plain->codec || open->is_plain)
        return fetch_data (self, work, stream, plain);
    int rc = fetch_data (self, work, stream, source);
    if (rc == 0 || work->error.code != NEXUS_EXHAUSTED)
        return rc;
    if (!work->gpus->has_lacked_memory)
        log_warning (exchange_notices (self, ctx),
                     "this rank sends without a codec while its GPU lacks memory; free some, for "
                     "example with torch.cuda.empty_cache",
                     LOG_TEXT ("tensor", data_tensor_name (&open->call->terms)),
                     LOG_TEXT ("reason", work->error.text));
    work->gpus->has_lacked_memory = open->is_plain = true;
    work->error = (nexus_error_t){NEXUS_OK, ""};
    pinned_return (work->block);
    return fetch_data (self, work, stream, plain);
}

/*  Describes the own contribution. */
static source_t describe_data (const contributor_call_t *call, const void *data, data_codec_t codec)
{
    const double weight = payloads_weight (call);
    return (source_t){.data = data,
                      .type = (data_type_t)call->terms.type,
                      .codec = codec,
                      .weight = weight,
                      .is_copied = is_copied (call, codec, weight)};
}

/*  Fetches parameters, to compute their hash. */
static int fetch_verified (exchange_t *self, gpu_work_t *work, cuda_stream_t *stream,
                           const float *verified)
{
    const contributor_call_t *call = work->open->call;
    work->verified_size = exchange_count (self, work->flight) * sizeof (float);
    work->verified = pinned_take (work->gpus->pool, work->verified_size);
    if (call->output_on_gpu)
        return call->cuda->copy (stream, work->verified->data, verified, work->verified_size,
                                 &work->error);
    memcpy (work->verified->data, verified, work->verified_size);
    return 0;
}

bool gpus_fetch (exchange_t *self, context_t *ctx, flight_t *flight, const chunk_push_t *push,
                 const float *verified)
{
    open_t *open = flight->open;
    contributor_call_t *call = open->call;
    const uint8_t *data = call->input_on_gpu ? payloads_find_data (self, flight) : NULL;
    if (!data && !(verified && call->output_on_gpu))
        return false;
    gpu_work_t *work = begin_work (self, ctx, open, flight);
    work->push = *push;
    work->bytes = exchange_count (self, flight) * sizeof (float);
    self->fetching += work->bytes;
    gpu_streams_t *gpu = find_gpu (work->gpus, call->gpu, &work->error);
    /*  A call that reads may have to contribute what was just written. */
    cuda_stream_t *stream = !gpu ? NULL : call->reads ? gpu->in : gpu->out;
    int rc = stream ? wait_for_program (work->gpus, stream, &call->read_mark, &work->error) : -1;
    if (rc == 0 && data) {
        const source_t source = describe_data (call, data, choose_codec (self, flight)),
                       plain = describe_data (call, data, payloads_own_codec (call));
        rc = fetch_either (self, ctx, work, stream, &source, &plain);
    }
    if (rc == 0 && verified)
        rc = fetch_verified (self, work, stream, verified);
    await_work (work, stream, rc);
    return true;
}

void gpus_fetch_sum (exchange_t *self, context_t *ctx, flight_t *flight, const chunk_push_t *push,
                     cuda_stream_t *stream, const void *sum, data_codec_t codec)
{
    contributor_call_t *call = flight->open->call;
    gpu_work_t *work = begin_work (self, ctx, flight->open, flight);
    work->push = *push;
    work->bytes = exchange_count (self, flight) * sizeof (float);
    self->fetching += work->bytes;
    const data_type_t type = kernel_accumulator ((data_type_t)call->terms.type);
    const source_t source = {.data = sum, .type = type, .codec = codec, .weight = 1},
                   plain = {sum, type, CODEC_NONE, .weight = 1, .is_copied = true};
    await_work (work, stream, fetch_either (self, ctx, work, stream, &source, &plain));
}

/*  ---- results -------------------------------------------------------------------------------- */

static int store (exchange_t *self, gpu_work_t *work, cuda_stream_t *stream)
{
    const contributor_call_t *call = work->open->call;
    const chunk_result_t *result = &work->result;
    size_t width = kernel_size ((data_type_t)call->terms.type);
    size_t count = exchange_count (self, work->flight), size = count * width;
    uint8_t *output = (uint8_t *)call->output + exchange_first_element (self, work->flight) * width;
    data_codec_t codec = (data_codec_t)result->codec;
    const void *in = work->payload ? work->payload->data : NULL;
    size_t in_size = work->payload ? work->payload->size : 0;
    if (result->place)
        codec = CODEC_NONE;
    bool is_plain = codec == CODEC_NONE;
    if (!in || codec == CODEC_TOP_K || (!is_plain && call->terms.type != TYPE_FLOAT32) ||
        in_size != (is_plain ? size : codec_bound (codec, count)))
        return nexus_error_set (&work->error, NEXUS_CORRUPT,
                                "an aggregator has sent a damaged result: submit the job again");
    if (is_plain)
        return call->cuda->copy (stream, output, in, size, &work->error);
    cuda_decode_t with = {.codec = codec,
                          .in = in,
                          .size = in_size,
                          .count = count,
                          .adds = result->is_change,
                          .out = (float *)(void *)output};
    return call->cuda->decode (stream, &with, &work->error);
}

bool gpus_store (exchange_t *self, context_t *ctx, flight_t *flight, const chunk_result_t *result,
                 payload_t *payload)
{
    open_t *open = flight->open;
    contributor_call_t *call = open->call;
    if (!call->output_on_gpu || !exchange_count (self, flight))
        return false;
    gpu_work_t *work = begin_work (self, ctx, open, flight);
    work->stores = true;
    work->result = *result;
    work->result.text = "";
    work->payload = payload ? payload_retain (payload) : NULL;
    gpu_streams_t *gpu = find_gpu (work->gpus, call->gpu, &work->error);
    int rc = gpu ? wait_for_program (work->gpus, gpu->in, &call->write_mark, &work->error) : -1;
    await_work (work, gpu ? gpu->in : NULL, rc < 0 ? rc : store (self, work, gpu->in));
    return true;
}

void gpus_copy (exchange_t *self, context_t *ctx, open_t *open, void *to, const void *from)
{
    const contributor_call_t *call = open->call;
    gpu_work_t *work = begin_work (self, ctx, open, NULL);
    gpu_streams_t *gpu = find_gpu (work->gpus, call->gpu, &work->error);
    size_t size = call->terms.count * kernel_size ((data_type_t)call->terms.type);
    await_work (work, gpu ? gpu->in : NULL,
                gpu ? call->cuda->copy (gpu->in, to, from, size, &work->error) : -1);
}

/*  ---- continuing ----------------------------------------------------------------------------- */

/*  The flight has its data now. */
static void send_fetched (exchange_t *self, context_t *ctx, gpu_work_t *work)
{
    if (work->block) {
        work->flight->payload =
            payload_new (work->block->data, (size_t)*work->size, pinned_return, work->block);
        work->block = NULL;
    }
    if (work->verified)
        work->push.hash = chunk_hash (work->verified->data, work->verified_size);
    exchange_send (self, ctx, work->flight, &work->push);
}

/*  Continues the call if it is open. Returns whether there is an outcome for it. */
static bool continue_call (exchange_t *self, context_t *ctx, gpu_work_t *work,
                           gpu_outcome_t *ret_outcome)
{
    flight_t *flight = work->flight;
    if (!exchange_end_work (self, ctx, work->open)) {
        if (flight)
            exchange_free_flight (self, flight);
        return false;
    }
    if (work->error.code == NEXUS_OK && !work->stores) {
        if (flight)
            send_fetched (self, ctx, work);
        return false;
    }
    *ret_outcome = (gpu_outcome_t){work->open, flight, work->result, work->payload, work->error};
    work->payload = NULL;
    return true;
}

static bool take_work (exchange_t *self, context_t *ctx, gpu_work_t *work,
                       gpu_outcome_t *ret_outcome)
{
    gpus_t *gpus = self->gpus;
    for (size_t i = 0; i < gpus->works.count; i++)
        if (gpus->works.items[i] == work)
            array_remove (&gpus->works, i);
    self->fetching -= work->bytes;
    work->is_done = true;
    bool has_outcome = continue_call (self, ctx, work, ret_outcome);
    if (work->block)
        pinned_return (work->block);
    if (work->verified)
        pinned_return (work->verified);
    payload_release (&work->payload);
    return has_outcome;
}

/*  The works are not freed, because the GPU may still report them. */
void gpus_abandon (exchange_t *self, const nexus_error_t *error)
{
    gpus_t *gpus = self->gpus;
    if (!gpus)
        return;
    for (size_t i = 0; i < gpus->works.count; i++) {
        gpus->works.items[i]->error = *error;
        *array_add (&gpus->abandoned) = gpus->works.items[i];
    }
    gpus->works.count = 0;
}

void gpus_check (exchange_t *self)
{
    nexus_error_t error;
    gpus_t *gpus = self->gpus;
    for (size_t i = 0; gpus && gpus->works.count && i < gpus->gpus.count; i++)
        if (gpus->cuda->check (gpus->gpus.items[i].out, &error) < 0 ||
            gpus->cuda->check (gpus->gpus.items[i].in, &error) < 0)
            gpus_abandon (self, &error);
}

bool gpus_next_outcome (exchange_t *self, context_t *ctx, gpu_outcome_t *ret_outcome)
{
    gpus_t *gpus = self->gpus;
    if (!gpus)
        return false;
    while (gpus->abandoned.count)
        if (take_work (self, ctx, gpus->abandoned.items[--gpus->abandoned.count], ret_outcome))
            return true;
    while (gpus->reported || (gpus->reported = gpu_reports_take (&gpus->reports))) {
        gpu_work_t *work = (gpu_work_t *)gpus->reported;
        gpus->reported = work->report.next;
        bool has_outcome = !work->is_done && take_work (self, ctx, work, ret_outcome);
        free (work);
        if (has_outcome)
            return true;
    }
    return false;
}

/*  Takes all work that is done, after all calls have ended. */
static void drain (exchange_t *self, context_t *ctx)
{
    gpu_outcome_t outcome;
    bool is_open = gpus_next_outcome (self, ctx, &outcome);
    assert (!is_open);
}

void gpus_stop (exchange_t *self, context_t *ctx)
{
    gpus_t *gpus = self->gpus;
    if (!gpus)
        return;
    for (size_t i = 0; i < gpus->gpus.count; i++) {
        gpus->cuda->stream_destroy (&gpus->gpus.items[i].out);
        gpus->cuda->stream_destroy (&gpus->gpus.items[i].in);
    }
    gpus->gpus.count = 0;
    drain (self, ctx);
    if (gpus->works.count) {
        gpus_abandon (self, &(nexus_error_t){NEXUS_DEADLINE, "a GPU has not answered for 10 s"});
        drain (self, ctx);
        return; /* it may answer later, so the memory stays */
    }
    array_free (&gpus->abandoned);
    array_free (&gpus->gpus);
    array_free (&gpus->works);
    gpu_reports_free (&gpus->reports);
    pinned_pool_release (gpus->pool);
    free (gpus);
    self->gpus = NULL;
}
