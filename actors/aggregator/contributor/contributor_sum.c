/*  contributor_sum - the GPUs of a worker add their contributions before they send them

    The ranks of this worker that use GPUs connect with NCCL. Their relay decides in which order they
    add (rendezvous.h). Then each rank sends the sums of a part of the chunks. For the other chunks it
    only says that its contribution is in the sum (shard/round.h).

    A call is added in segments, so that the memory for the sums is limited. A rank offers a segment
    when the window has room for it.

    If a rank aborts a sum, NCCL can give the other ranks wrong numbers and no error. So a rank sends
    nothing about a segment until its own sum has ended without an abort, and the relay uses a sum only
    if all ranks have done that. Before, a rank only announces the call. The relay answers that if the
    other ranks will never offer it.

    All this is faster, and never necessary. If a rank is replaced, if NCCL fails, or if it takes too
    long, all calls continue without it: each rank contributes alone. */
#include "actors/aggregator/contributor/contributor_sum.h"

#include "actors/aggregator/contributor/contributor_gpu.h"
#include "actors/aggregator/contributor/contributor_payloads.h"
#include "actors/aggregator/contributor/gpu_reports.h"
#include "actors/aggregator/kernels/codec.h"
#include "actors/aggregator/kernels/kernel.h"
#include "runtime/buffer.h"
#include "runtime/planted.h"

#include <stdio.h>

enum {
    PAGE = 4096,
    BUFFERS = 2,     /* one is added while the chunks of the other one are sent */
    REPEAT_MS = 500, /* offers */
    CONNECT_MS = 60000,
    ADD_MS = 30000,
    STOP_MS = 5000,
    ABORT_MS = 20000 /* until an aborted sum has ended */
};
/*  What each rank sends of a segment. Each open call may have that much on its way beyond the window. */
#define SHARE_BYTES ((uint64_t)4 << 20)

/*  A segment that is to be added. */
typedef struct {
    int64_t hash;
    open_t *open;        /* NULL: it contributes alone, or has ended */
    uint64_t first, end; /* chunks */
} sum_t;

/*  GPUs have done something. */
typedef struct {
    gpu_report_t report;
    sums_t *sums;
    open_t *open;        /* whose input was read; or NULL */
    uint64_t round;      /* sums_t.round when it began */
    int buffer;          /* with the sums; -1: the program's stream is done with the input */
    uint64_t first, end; /* the chunks there */
} event_t;

struct sums {
    const cuda_module_t *cuda; /* NULL: no tensor was on a GPU */
    int gpu;
    cuda_stream_t *ready;  /* waits for streams of the program */
    cuda_stream_t *stream; /* adds */
    struct {
        void *data; /* NULL: none yet */
        size_t size;
    } buffers[BUFFERS];
    ARRAY (void *) old_buffers; /* a GPU may still read them */
    uint64_t *size;             /* pinned: what the GPU has encoded */

    uint64_t incarnation; /* of the relay; 0: there is none */
    int number, count;    /* of this rank, and of all that belong to the relay */
    bool *leaves;         /* by part: the relay sends its sums to another worker */
    int codec;            /* for them, as the relay wants it */

    uint64_t start; /* of the relay; 0: not known */
    uint8_t id[CUDA_COMM_ID_SIZE];
    bool has_own_id;
    cuda_comm_t *comm;
    bool is_connected;
    char fault[200];  /* why this rank cannot add; empty: it can */
    bool is_off;      /* all ranks contribute alone until others belong to the relay */
    bool is_broken;   /* this one does so until it ends */
    int64_t since_ns; /* of the connection */
    int64_t offered_ns;

    uint64_t round;       /* changes when everything that GPUs add becomes invalid */
    uint64_t known;       /* the first number that this rank does not know */
    ARRAY (sum_t) offers; /* that have no number */
    bool withdraws;       /* the relay knows more of them */
    ARRAY (sum_t) order;  /* to be added, in this order */
    int busy, turn;       /* buffers */
    int64_t busy_ns;      /* since when */

    ARRAY (event_t *) events; /* that have not come */
    int64_t aborted_ns;       /* the last connection */
    gpu_reports_t reports;    /* of events */
};

/*  ---- events --------------------------------------------------------------------------------- */

/*  Runs on any thread. */
static void end_event (void *context)
{
    event_t *event = context;
    gpu_reports_add (&event->sums->reports, &event->report);
}

static event_t *new_event (sums_t *sums, open_t *open, int buffer)
{
    event_t *event = memory_new (sizeof (*event));
    *array_add (&sums->events) = event;
    *event = (event_t){.sums = sums, .open = open, .round = sums->round, .buffer = buffer};
    if (open)
        open->on_gpu++;
    return event;
}

/*  ---- contributing alone --------------------------------------------------------------------- */

/*  Forgets what encoding has lost. */
static void drop_residual (const sums_t *sums, const open_t *open)
{
    const residual_t *residual = &open->series->on_gpu;
    if (residual->data && residual->gpu == sums->gpu)
        (void)sums->cuda->zero (sums->stream, residual->data, residual->count * sizeof (float),
                                NULL); /* if the GPU has failed, the call notices it */
}

/*  The call continues as if there were no NCCL. The relay may have ordered its segments already. This
    rank must not add anything else instead: see add_segment. */
static void contribute_alone (exchange_t *self, open_t *open)
{
    sums_t *sums = self->sums;
    if (open->has_sent_sums && open->done < open->chunks)
        drop_residual (sums, open); /* it has parts of sums that are not used and may be wrong */
    open->series->has_sums = false;
    open->combined = 0;
    open->next = 0; /* chunks with a result are skipped */
    for (size_t i = sums->offers.count; i > 0; i--)
        if (sums->offers.items[i - 1].open == open) {
            array_remove (&sums->offers, i - 1);
            sums->withdraws = true;
        }
    for (size_t i = 0; i < sums->order.count; i++)
        if (sums->order.items[i].open == open)
            sums->order.items[i].open = NULL;
    exchange_cancel_flights (self, open, true);
}

/*  Ends the connection. What GPUs add now is not used. */
static void disconnect (exchange_t *self, context_t *ctx)
{
    sums_t *sums = self->sums;
    if (sums->comm)
        sums->cuda->comm_abort (&sums->comm, 0);
    sums->is_connected = sums->has_own_id = false;
    sums->start = sums->known = 0;
    sums->round++;
    sums->busy = 0;
    sums->aborted_ns = context_now (ctx);
    for (size_t i = 0; i < self->open.count; i++)
        if (self->open.items[i]->combined)
            contribute_alone (self, self->open.items[i]);
    sums->offers.count = sums->order.count = 0;
}

/*  Until other ranks belong to the relay, all contribute alone. The worker logs the reason. */
static void turn_off (exchange_t *self, context_t *ctx)
{
    if (self->sums->is_off)
        return;
    disconnect (self, ctx);
    self->sums->is_off = true;
}

/*  ---- offers --------------------------------------------------------------------------------- */

static void send_offer (exchange_t *self, context_t *ctx)
{
    sums_t *sums = self->sums;
    int64_t hashes[SUMS_MAX];
    sums->withdraws = false;
    sum_offer_t offer = {.job_id = self->args->job_id,
                         .member = self->args->rank,
                         .combined = sums->incarnation,
                         .start = sums->start,
                         .id = {sums->id, sums->has_own_id ? sizeof (sums->id) : 0},
                         .has_id = sums->comm,
                         .fault = sums->fault,
                         .next = sums->known,
                         .sums = {hashes, sums->offers.count},
                         .announces = true};
    for (size_t i = 0; i < sums->offers.count; i++)
        hashes[i] = sums->offers.items[i].hash;
    uint64_t relay = shard_relay_index (RELAY_OF_WORKER, 0);
    address_t to =
        address_remote (&self->args->agent, "shard", shard_instance (self->args->job_id, relay));
    sums->offered_ns = context_now (ctx);
    context_send (ctx, &to, &sum_offer_record, &offer);
}

/*  Tells all ranks that this one cannot add. */
static void fail (exchange_t *self, context_t *ctx, const char *why)
{
    sums_t *sums = self->sums;
    if (sums->fault[0] || sums->is_off)
        return;
    snprintf (sums->fault, sizeof (sums->fault), "%.199s", why);
    uint64_t start = sums->start, known = sums->known;
    turn_off (self, ctx);
    sums->start = start;
    sums->known = known;
    send_offer (self, ctx);
}

/*  Returns a number that is equal on all ranks for this segment, and for no other one. */
static int64_t hash_segment (const round_terms_t *terms, uint64_t first)
{
    buffer_t buffer = {0};
    record_encode (&round_terms_record, terms, &buffer);
    buffer_append (&buffer, &first, sizeof (first));
    uint64_t hash = chunk_hash (buffer.data, buffer.size);
    buffer_free (&buffer);
    return (int64_t)(hash >> 1);
}

/*  Makes what is needed to add on a GPU, once. */
static int prepare (sums_t *sums, nexus_error_t *error)
{
    const cuda_module_t *cuda = sums->cuda;
    if (!sums->ready)
        sums->ready = cuda->stream_new (sums->gpu, error);
    if (sums->ready && !sums->stream)
        sums->stream = cuda->stream_new (sums->gpu, error);
    if (!sums->size) {
        sums->size = memory_new_aligned (PAGE, PAGE);
        (void)cuda->pin (sums->size, PAGE);
    }
    return sums->stream ? 0 : -1;
}

/*  Chunks that are added together. */
static uint64_t segment_chunks (const exchange_t *self)
{
    uint64_t count = (uint64_t)self->sums->count;
    uint64_t bytes = self->args->segment_bytes ? self->args->segment_bytes : count * SHARE_BYTES;
    uint64_t shares = bytes / (count * self->view.aggregation.chunk_bytes);
    return count * (shares ? shares : 1);
}

/*  Begins to connect with the other ranks. */
static void join (exchange_t *self, context_t *ctx)
{
    nexus_error_t error;
    sums_t *sums = self->sums;
    if (prepare (sums, &error) < 0) {
        fail (self, ctx, error.text);
        return;
    }
    sums->since_ns = context_now (ctx);
    send_offer (self, ctx);
}

/*  ---- calls ---------------------------------------------------------------------------------- */

/*  Returns whether the ranks of this worker can add this call. The answer is the same on all of
    them. */
static bool can_add (const exchange_t *self, const open_t *open)
{
    const contributor_call_t *call = open->call;
    const round_terms_t *terms = &call->terms;
    bool adds = terms->operation == OPERATION_UPDATE
                    ? !call->reads && !self->view.aggregation.verify
                    : terms->operation == OPERATION_ALL_REDUCE &&
                          (terms->reduction == REDUCTION_SUM || terms->reduction == REDUCTION_MEAN);
    return adds && self->view.aggregation.non_finite == NON_FINITE_PASS &&
           open->chunks >= 2 * (uint64_t)self->sums->count;
}

/*  Returns how a sum is encoded on the GPU. */
static data_codec_t choose_codec (exchange_t *self, const round_terms_t *terms, uint64_t part)
{
    round_terms_t with = *terms;
    if (!self->sums->leaves[part])
        return CODEC_NONE;
    if (terms->codec == CODEC_AUTO &&
        (terms->operation == OPERATION_UPDATE || terms->reduction == REDUCTION_MEAN))
        with.codec = self->sums->codec;
    return codec_auto_for (&self->encoding, &with);
}

/*  Returns whether the sums of a call are encoded. */
static bool is_encoded (exchange_t *self, const open_t *open)
{
    for (uint64_t part = 0; part < self->view.aggregation.shards; part++)
        if (choose_codec (self, &open->call->terms, part) != CODEC_NONE)
            return true;
    return false;
}

/*  Returns whether the weight of a call allows to encode its sums here. No rank knows the sum of the weights, so none
    can adjust its residual to a new one, or choose a codec with enough range. The relay can. So a rank with such a weight
    contributes alone, and with it all others. */
static bool fits_weight (const contributor_call_t *call, double before)
{
    double weight = payloads_weight (call);
    data_codec_t codec = (data_codec_t)call->terms.codec;
    return codec_residual_factor (&call->terms, before, weight) == 1 &&
           codec_for_weight (codec, weight) == codec;
}

/*  Tells the relay that this rank waits for the other ranks of its worker, to add the call with them. */
static void announce (exchange_t *self, context_t *ctx, open_t *open)
{
    chunk_push_t push;
    flight_t *flight = exchange_new_flight (self, ctx, open, 0, PUSH_ASK, &push);
    push.announces = true;
    exchange_send_empty (self, ctx, flight, &push);
}

/*  Waits until the program's stream has written the input. */
static void await_input (exchange_t *self, context_t *ctx, open_t *open)
{
    nexus_error_t error;
    sums_t *sums = self->sums;
    void *mark = open->call->read_mark;
    event_t *event = new_event (sums, open, -1);
    open->call->read_mark = NULL;
    open->awaits_input = true;
    if (sums->cuda->wait_for_mark (sums->ready, mark, &error) < 0 ||
        sums->cuda->then (sums->ready, end_event, event, &error) < 0) {
        fail (self, ctx, error.text);
        end_event (event);
    }
}

/*  Decides whether the GPUs add a call. Half of the offers are kept for one segment of each call. */
static void begin (exchange_t *self, context_t *ctx, open_t *open)
{
    contributor_call_t *call = open->call;
    sums_t *sums = self->sums;
    size_t calls = 0;
    series_t *series = open->series;
    double before = series->weight;
    bool had_sums = series->has_sums;
    series->weight = payloads_weight (call);
    series->has_sums = false;
    open->begun = true;
    if (!sums->incarnation || sums->is_off || !can_add (self, open))
        return;
    if (!sums->cuda) {
        sums->cuda = call->cuda;
        sums->gpu = call->gpu;
        join (self, ctx);
    }
    for (size_t i = 0; i < self->open.count; i++)
        calls += self->open.items[i]->combined != 0;
    if (!sums->is_connected || sums->gpu != call->gpu || calls >= SUMS_MAX / 2)
        return;
    bool encodes = is_encoded (self, open);
    if (encodes && !fits_weight (call, before))
        return;
    if (encodes && !had_sums)
        drop_residual (sums, open); /* the weights may have changed since it was used */
    series->has_sums = encodes;
    open->combined = sums->incarnation;
    open->settled = memory_new (open->chunks * sizeof (*open->settled));
    announce (self, ctx, open);
    await_input (self, ctx, open);
}

/*  Each call may always have a segment on its way. Otherwise the window could be full of chunks that
    wait for another worker, whose window is full of another call. */
static bool may_offer (const exchange_t *self, const open_t *open)
{
    const sums_t *sums = self->sums;
    if (!open->segments && open->flights < FLIGHTS_MIN)
        return true;
    uint64_t share =
        segment_chunks (self) / (uint64_t)sums->count * self->view.aggregation.chunk_bytes;
    uint64_t segments = sums->offers.count + sums->order.count + (uint64_t)sums->busy;
    return sums->offers.count < SUMS_MAX / 2 && exchange_has_room (self, segments * share);
}

static void offer_segments (exchange_t *self, context_t *ctx, open_t *open)
{
    uint64_t before = open->next, size = segment_chunks (self);
    while (open->next < open->chunks && may_offer (self, open)) {
        uint64_t first = open->next;
        open->next = open->chunks - first < size ? open->chunks : first + size;
        open->segments++;
        *array_add (&self->sums->offers) =
            (sum_t){hash_segment (&open->call->terms, first), open, first, open->next};
    }
    if (open->next != before)
        send_offer (self, ctx);
}

bool sums_pump (exchange_t *self, context_t *ctx, open_t *open)
{
    if (!open->begun && open->call->input_on_gpu)
        begin (self, ctx, open);
    if (open->combined && !open->awaits_input)
        offer_segments (self, ctx, open);
    return open->combined || open->awaits_input;
}

void sums_forget (exchange_t *self, open_t *open)
{
    bool has_sums = open->series->has_sums && open->done == open->chunks;
    if (!open->combined)
        return;
    contribute_alone (self, open);
    open->series->has_sums = has_sums;
}

bool sums_take_answer (exchange_t *self, const transfer_t *transfer, const chunk_result_t *result)
{
    flight_t *flight = transfer->context;
    open_t *open = flight->open;
    if (transfer->push.combined && open->combined != transfer->push.combined)
        return false; /* the call contributes alone meanwhile */
    /*  An announcement has an answer if another rank contributes alone, or has the result already. */
    if (transfer->push.announces || result->status == CHUNK_ALONE) {
        contribute_alone (self, open);
        return false;
    }
    if (open->settled && result->status == CHUNK_DONE)
        open->settled[flight->chunk] = true;
    return true;
}

/*  ---- adding --------------------------------------------------------------------------------- */

/*  Returns the type in which the elements of a call are added. */
static data_type_t sum_type (const open_t *open)
{
    return kernel_accumulator ((data_type_t)open->call->terms.type);
}

/*  Returns how many chunks of a segment each rank sends; the last ranks may have fewer. */
static uint64_t share_chunks (const sums_t *sums, uint64_t first, uint64_t end)
{
    return (end - first + (uint64_t)sums->count - 1) / (uint64_t)sums->count;
}

/*  Copies the input of a segment into a buffer, as a shard wants it. */
static int load (exchange_t *self, const sum_t *sum, void *buffer, nexus_error_t *error)
{
    sums_t *sums = self->sums;
    const contributor_call_t *call = sum->open->call;
    data_type_t type = (data_type_t)call->terms.type;
    uint64_t elements = chunk_elements (self->view.aggregation.chunk_bytes);
    uint64_t first = sum->first * elements, last = sum->end * elements;
    size_t count = (size_t)((last < call->terms.count ? last : call->terms.count) - first);
    const uint8_t *input = (const uint8_t *)call->input + first * kernel_size (type);
    double weight = payloads_weight (call);
    if (type == sum_type (sum->open) && weight == 1)
        return sums->cuda->copy (sums->stream, buffer, input, count * kernel_size (type), error);
    cuda_encode_t with = {.codec = CODEC_NONE,
                          .type = type,
                          .x = input,
                          .count = count,
                          .weight = weight,
                          .out = buffer,
                          .ret_size = sums->size};
    return sums->cuda->encode (sums->stream, &with, error);
}

/*  Returns a buffer that is at least this large, or NULL. */
static void *find_buffer (sums_t *sums, int number, size_t size)
{
    size_t grown = (size_t)1 << 16;
    while (grown < size)
        grown *= 2;
    if (sums->buffers[number].size >= size)
        return sums->buffers[number].data;
    if (sums->buffers[number].data)
        *array_add (&sums->old_buffers) = sums->buffers[number].data;
    void *data = sums->buffers[number].data = sums->cuda->alloc (sums->gpu, grown);
    sums->buffers[number].size = data ? grown : 0;
    return data;
}

/*  Returns which rank sends the sum of a chunk. */
static int find_sender (const sums_t *sums, const event_t *event, uint64_t chunk)
{
    return (int)((chunk - event->first) / share_chunks (sums, event->first, event->end));
}

/*  Says that this rank is in the sums that other ranks send. */
static void send_shares (exchange_t *self, context_t *ctx, open_t *open, const event_t *event)
{
    for (uint64_t chunk = event->first; chunk < event->end; chunk++) {
        if (find_sender (self->sums, event, chunk) == self->sums->number)
            continue;
        chunk_push_t push;
        flight_t *flight = exchange_new_flight (self, ctx, open, chunk, PUSH_CONTRIBUTE, &push);
        exchange_send_empty (self, ctx, flight, &push);
    }
}

static void add_segment (exchange_t *self, context_t *ctx, const sum_t *sum)
{
    nexus_error_t error;
    sums_t *sums = self->sums;
    if (!sum->open) { /* with other data, the sum would be wrong */
        fail (self, ctx, "it has no data any more for a sum that it has offered");
        return;
    }
    data_type_t type = sum_type (sum->open);
    size_t count = (size_t)(share_chunks (sums, sum->first, sum->end) *
                            chunk_elements (self->view.aggregation.chunk_bytes));
    int number = sums->turn = (sums->turn + 1) % BUFFERS;
    void *buffer = find_buffer (sums, number, (size_t)sums->count * count * kernel_size (type));
    if (!buffer)
        nexus_error_set (&error, NEXUS_EXHAUSTED, "the GPU has no memory for the sums");
    if (!buffer || load (self, sum, buffer, &error) < 0) {
        fail (self, ctx, error.text);
        return;
    }
    event_t *event = new_event (sums, sum->open, number);
    event->first = sum->first;
    event->end = sum->end;
    if (PLANTED (SHARE_BEFORE_SUM))
        send_shares (self, ctx, sum->open, event);
    cuda_sum_t with = {.type = type,
                       .data = buffer,
                       .count = count,
                       .timeout_ms = ADD_MS,
                       .done = end_event,
                       .context = event};
    if (!sums->busy++)
        sums->busy_ns = context_now (ctx);
    sums->cuda->comm_sum (sums->comm, sums->stream, &with);
}

/*  Starts as many sums as there are buffers. */
static void run (exchange_t *self, context_t *ctx)
{
    sums_t *sums = self->sums;
    while (sums->busy < BUFFERS && sums->order.count) {
        sum_t sum = sums->order.items[0];
        array_remove (&sums->order, 0);
        add_segment (self, ctx, &sum);
    }
}

/*  Sends the sums for which this rank is responsible. */
static void send_sums (exchange_t *self, context_t *ctx, open_t *open, const event_t *event)
{
    const sums_t *sums = self->sums;
    size_t bytes =
        (size_t)chunk_elements (self->view.aggregation.chunk_bytes) * kernel_size (sum_type (open));
    const uint8_t *buffer = sums->buffers[event->buffer].data;
    open->has_sent_sums = true;
    for (uint64_t chunk = event->first; chunk < event->end; chunk++) {
        if (find_sender (sums, event, chunk) != sums->number)
            continue;
        chunk_push_t push;
        flight_t *flight = exchange_new_flight (self, ctx, open, chunk, PUSH_CONTRIBUTE, &push);
        gpus_fetch_sum (
            self, ctx, flight, &push, sums->stream, buffer + (chunk - event->first) * bytes,
            choose_codec (self, &open->call->terms, chunk % self->view.aggregation.shards));
    }
}

static void take_event (exchange_t *self, context_t *ctx, event_t *event)
{
    nexus_error_t error;
    sums_t *sums = self->sums;
    open_t *open = event->open;
    event->open = NULL;
    for (size_t i = 0; i < sums->events.count; i++)
        if (sums->events.items[i] == event)
            array_remove_unordered (&sums->events, i);
    bool is_valid = event->round == sums->round;
    if (event->buffer >= 0 && is_valid) {
        sums->busy--;
        sums->busy_ns = context_now (ctx);
        if (sums->cuda->comm_check (sums->comm, &error) < 0) {
            fail (self, ctx, error.text);
            is_valid = false;
        }
    }
    if (!open)
        return;
    if (!exchange_end_work (self, ctx, open))
        return;
    if (event->buffer < 0)
        open->awaits_input = false;
    else if (is_valid && open->combined) {
        open->segments--;
        if (!PLANTED (SHARE_BEFORE_SUM))
            send_shares (self, ctx, open, event);
        send_sums (self, ctx, open, event);
    }
}

/*  Returns something that was aborted, but still runs; or NULL. */
static event_t *find_aborted (const sums_t *sums)
{
    for (size_t i = 0; i < sums->events.count; i++)
        if (sums->events.items[i]->buffer >= 0 && sums->events.items[i]->round != sums->round)
            return sums->events.items[i];
    return NULL;
}

/*  Gives up what was aborted. It may still end, so its memory stays. */
static void abandon_aborted (exchange_t *self, context_t *ctx)
{
    event_t *event;
    while ((event = find_aborted (self->sums)))
        take_event (self, ctx, event);
}

void sums_take_done (exchange_t *self, context_t *ctx)
{
    sums_t *sums = self->sums;
    if (!sums->cuda)
        return;
    event_t *event = (event_t *)gpu_reports_take (&sums->reports);
    if (!event)
        return;
    while (event) {
        event_t *next = (event_t *)event->report.next;
        take_event (self, ctx, event);
        free (event);
        event = next;
    }
    run (self, ctx);
}

/*  ---- the relay's decisions ------------------------------------------------------------------ */

static void connect_gpus (exchange_t *self, context_t *ctx, const uint8_t *id)
{
    nexus_error_t error = {0};
    sums_t *sums = self->sums;
    sums->comm = sums->cuda->comm_new (sums->gpu, id, sums->number, sums->count, &error);
    sums->since_ns = context_now (ctx);
    if (!sums->comm)
        fail (self, ctx, error.text);
}

static void take_sum (exchange_t *self, context_t *ctx, int64_t hash)
{
    sums_t *sums = self->sums;
    for (size_t i = 0; i < sums->offers.count; i++)
        if (sums->offers.items[i].hash == hash) {
            if (!sums->offers.items[i].first) /* all ranks have offered the call */
                exchange_cancel_flights (self, sums->offers.items[i].open, false);
            *array_add (&sums->order) = sums->offers.items[i];
            array_remove (&sums->offers, i);
            return;
        }
    fail (self, ctx, "it has no data any more for a sum that it has offered");
}

void sums_take_order (exchange_t *self, context_t *ctx, const sum_order_t *order)
{
    nexus_error_t error;
    sums_t *sums = self->sums;
    if (order->combined != sums->incarnation || !sums->cuda)
        return;
    if (order->fault && *order->fault) {
        sums->fault[0] = '\0'; /* the relay knows it */
        turn_off (self, ctx);
        return;
    }
    if (order->start != sums->start) {
        disconnect (self, ctx); /* the relay has started again */
        sums->start = order->start;
        if (sums->number == 0 && !sums->is_off && sums->cuda->comm_make_id (sums->id, &error) < 0)
            fail (self, ctx, error.text);
        sums->has_own_id = sums->number == 0 && !sums->is_off;
        send_offer (self, ctx);
        return;
    }
    if (order->id.size == CUDA_COMM_ID_SIZE && !sums->comm && !sums->is_off)
        connect_gpus (self, ctx, order->id.data);
    sums->codec = order->codec;
    for (size_t i = 0; i < order->sums.count && !sums->is_off; i++)
        if (order->first + i == sums->known) {
            sums->known++;
            take_sum (self, ctx, order->sums.items[i]);
        }
    run (self, ctx);
}

/*  ---- time ----------------------------------------------------------------------------------- */

static bool lasts (context_t *ctx, int64_t since_ns, int64_t ms)
{
    return context_now (ctx) - since_ns >= MS_TO_NS (ms);
}

static void check_connection (exchange_t *self, context_t *ctx)
{
    nexus_error_t error = {0};
    sums_t *sums = self->sums;
    int state = sums->comm ? sums->cuda->comm_check (sums->comm, &error) : 0;
    sums->is_connected |= state == 1;
    if (state < 0)
        fail (self, ctx, error.text);
    else if (sums->comm && !sums->is_connected && lasts (ctx, sums->since_ns, CONNECT_MS))
        fail (self, ctx, "NCCL has not connected the GPUs within 60 s");
    else if (sums->busy && lasts (ctx, sums->busy_ns, ADD_MS)) /* if NCCL blocks its own thread */
        fail (self, ctx, "NCCL has not added anything for 30 s");
}

void sums_tick (exchange_t *self, context_t *ctx)
{
    sums_t *sums = self->sums;
    sums_take_done (self, ctx);
    if (!sums->cuda)
        return;
    if (!sums->is_broken && find_aborted (sums) && lasts (ctx, sums->aborted_ns, ABORT_MS)) {
        nexus_error_t error = {NEXUS_IO, "NCCL was aborted, but does not end on the GPU"};
        sums->is_broken = true;
        fail (self, ctx, error.text);
        abandon_aborted (self, ctx);
        gpus_abandon (self, &error);
    }
    if (!sums->incarnation)
        return;
    bool waits = !sums->comm || sums->offers.count || sums->withdraws;
    if (!sums->is_off)
        check_connection (self, ctx);
    if ((sums->fault[0] || (!sums->is_off && waits)) && lasts (ctx, sums->offered_ns, REPEAT_MS))
        send_offer (self, ctx);
}

/*  ---- the ranks of this worker --------------------------------------------------------------- */

/*  Finds out to which relay this rank belongs. */
static void find_relay (exchange_t *self, const level_t *level, uint64_t *ret_incarnation)
{
    sums_t *sums = self->sums;
    size_t rank = self->args->rank, parts = self->view.aggregation.shards;
    member_t *members = memory_new (self->view.members.count * sizeof (*members));
    relay_t relay = parts ? level_above_rank (level, 0, rank) : (relay_t){0};
    sums->number = sums->count = 0;
    *ret_incarnation = 0;
    if (relay.kind == RELAY_OF_WORKER) {
        level_list_members (level, 0, &relay, members);
        for (size_t i = 0; i < self->view.members.count; i++) {
            sums->number += members[i].exists && i < rank;
            sums->count += members[i].exists;
        }
        relay_t above = level_above_relay (level, 0, &relay);
        level_list_members (level, 0, &above, members);
        *ret_incarnation = members[members[rank].included_by].incarnation;
    }
    if (!sums->leaves)
        sums->leaves = memory_new (parts + 1);
    for (size_t part = 0; relay.kind && part < parts; part++) {
        relay_t above = level_above_relay (level, part, &relay);
        shard_address_t address = uplink_find_address (&self->view, part, &above);
        sums->leaves[part] = !record_key_equal (&address.node, &self->args->agent);
    }
    free (members);
}

void sums_set_view (exchange_t *self, context_t *ctx, const level_t *level)
{
    uint64_t incarnation;
    sums_t *sums = self->sums;
    find_relay (self, level, &incarnation);
    if (incarnation == sums->incarnation)
        return;
    disconnect (self, ctx);
    sums->incarnation = incarnation;
    sums->is_off = false;
    sums->fault[0] = '\0';
    if (incarnation && sums->is_broken)
        fail (self, ctx, "NCCL was aborted, but does not end on the GPU");
    else if (incarnation && sums->cuda)
        join (self, ctx);
}

void sums_start (exchange_t *self, context_t *ctx)
{
    sums_t *sums = self->sums = memory_new (sizeof (*sums));
    gpu_reports_init (&sums->reports, ctx);
}

void sums_stop (exchange_t *self, context_t *ctx)
{
    sums_t *sums = self->sums;
    if (sums->comm)
        sums->cuda->comm_abort (&sums->comm, STOP_MS);
    disconnect (self, ctx);
    if (sums->cuda) {
        sums->cuda->stream_destroy (&sums->ready);
        sums->cuda->stream_destroy (&sums->stream);
        for (int i = 0; i < BUFFERS; i++)
            if (sums->buffers[i].data)
                sums->cuda->free (sums->buffers[i].data);
        for (size_t i = 0; i < sums->old_buffers.count; i++)
            sums->cuda->free (sums->old_buffers.items[i]);
        if (sums->size)
            sums->cuda->unpin (sums->size);
        free (sums->size);
    }
    sums_take_done (self, ctx);
    if (sums->events.count) {
        while (sums->events.count) /* all calls have ended: the program gets its tensors back */
            take_event (self, ctx, sums->events.items[0]);
        return; /* a GPU may answer later, so the memory stays */
    }
    array_free (&sums->events);
    array_free (&sums->old_buffers);
    array_free (&sums->offers);
    array_free (&sums->order);
    free (sums->leaves);
    gpu_reports_free (&sums->reports);
    free (sums);
    self->sums = NULL;
}
