/*  contributor_calls - open calls: chunks on their way, results, time limits

    Calls are served by priority. But each of them may always have a few chunks on their way,
    because ranks may start calls in different orders, and would otherwise wait for each other. */
#include "actors/aggregator/contributor/contributor_calls.h"

#include "actors/aggregator/contributor/contributor_first.h"
#include "actors/aggregator/contributor/contributor_gpu.h"
#include "actors/aggregator/contributor/contributor_merge.h"
#include "actors/aggregator/contributor/contributor_payloads.h"
#include "actors/aggregator/contributor/contributor_sum.h"
#include "actors/aggregator/first_chunk.h"
#include "actors/aggregator/kernels/kernel.h"

#include <stdio.h>

/*  Smaller tensors may hold exact numbers, so they are only encoded if the program asks for it. */
enum { COPY_BYTES_MAX = 65536, ENCODED_BYTES_MIN = 65536 };
enum { LEAVE_MS = 10000, FLUSH_BYTES = 1 << 20 };
/*  So long, a call that only reads waits for a rank to offer what a shard lacks. */
enum { MISSING_MS = 5000 };

static const char *name_of (const contributor_call_t *call)
{
    return record_choice_name (&data_operation_choices, call->terms.operation);
}

/*  ---- ending --------------------------------------------------------------------------------- */

static void end_call (exchange_t *self, context_t *ctx, open_t *open)
{
    sums_forget (self, open);
    exchange_end_call (self, ctx, open);
}

static void fail_call (exchange_t *self, context_t *ctx, open_t *open, nexus_code_t code,
                       const char *text)
{
    nexus_error_set (&open->call->error, code, "%s", text);
    end_call (self, ctx, open);
}

void open_calls_fail_all (exchange_t *self, context_t *ctx, nexus_code_t code, const char *text)
{
    while (self->open.count)
        fail_call (self, ctx, self->open.items[0], code, text);
}

static void succeed (exchange_t *self, context_t *ctx, open_t *open)
{
    contributor_call_t *call = open->call;
    series_t *series = open->series;
    if (call->terms.operation == OPERATION_UPDATE) {
        /*  With a quorum, chunks may have different versions. If ranks went on from the highest one, a
            chunk whose contributors were lost would never get its next update. */
        if (call->terms.timeline || !call->reads)
            series->version = open->oldest;
        series->has_version = true;
        series->base.is_read = series->base.data != NULL;
        call->version = call->terms.timeline || call->reads ? series->version : open->newest;
    }
    if (series->last_step < call->terms.step + 1)
        series->last_step = call->terms.step + 1;
    end_call (self, ctx, open);
}

/*  ---- starting ------------------------------------------------------------------------------- */

/*  Returns what is wrong with a call, before anything is sent. */
static int check_call (const exchange_t *self, const contributor_call_t *call,
                       const series_t *series, nexus_error_t *error)
{
    const round_terms_t *terms = &call->terms;
    if (self->dismissal)
        return nexus_error_set (error, NEXUS_CANCELLED, "%s", self->dismissal);
    if (!self->has_view)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "this rank has not joined yet");
    if (!self->view.aggregation.shards)
        return nexus_error_set (error, NEXUS_INVALID, CONTRIBUTOR_NEEDS_AGGREGATORS,
                                self->args->job_id);
    if (self->view.min_ranks && terms->operation != OPERATION_UPDATE)
        return nexus_error_set (error, NEXUS_INVALID, "%s of tensor %s: %s", name_of (call),
                                data_tensor_name (terms), CONTRIBUTOR_NEEDS_FIXED_JOB);
    if (terms->root >= self->view.members.count)
        return nexus_error_set (error, NEXUS_INVALID, "root %llu of %llu ranks",
                                (unsigned long long)terms->root,
                                (unsigned long long)self->view.members.count);
    if (terms->operation == OPERATION_UPDATE && !terms->count)
        return nexus_error_set (error, NEXUS_INVALID, "there are no parameters (count is 0)");
    if (terms->operation == OPERATION_UPDATE && merges_check (self, call, series, error) < 0)
        return -1;
    if (terms->operation == OPERATION_UPDATE && !call->reads && !series->has_version)
        return nexus_error_set (
            error, NEXUS_INVALID,
            "an update of tensor %s before its parameters are known: call nexus_parameters "
            "first",
            data_tensor_name (terms));
    if (terms->operation == OPERATION_UPDATE || terms->step + 1 > series->last_step ||
        terms->step == LEAVE_STEP)
        return 0;
    return nexus_error_set (error, NEXUS_INVALID,
                            "this rank has done %s %llu of tensor \"%s\" already: steps must grow",
                            name_of (call), (unsigned long long)(series->last_step - 1),
                            data_tensor_name (terms));
}

/*  In an elastic job, one rank sets the base of a timeline. It need not read first. */
static push_mode_t find_first_mode (const contributor_call_t *call)
{
    bool creates = call->terms.timeline && !call->merge.only_reads;
    return call->reads && !creates ? PUSH_READ : PUSH_CONTRIBUTE;
}

/*  Applies the job's codec. The terms cannot name int2: they have the codec for a round in which another rank
    does not want it. In a fixed job they must equal those of a rank of 0.4.0. */
static void resolve_codec (const aggregation_t *job, contributor_call_t *call)
{
    round_terms_t *terms = &call->terms;
    bool wants_int2 = call->merge.wants_int2 && (job->codec == CODEC_AUTO || job->int2);
    if (terms->codec == CODEC_AUTO) {
        const bool is_small = terms->count * sizeof (float) < ENCODED_BYTES_MIN;
        terms->codec = is_small ? CODEC_NONE : job->codec;
        wants_int2 |= job->int2 && !is_small && call->merge.has_base && !call->reads;
    }
    call->merge.wants_int2 = wants_int2 && (terms->timeline || !job->quorum);
    if (call->merge.wants_int2 && terms->timeline)
        terms->codec = CODEC_INT4;
}

void open_calls_start (exchange_t *self, context_t *ctx, contributor_call_t *call)
{
    call->error = (nexus_error_t){0};
    call->late = call->rejected = false;
    series_t *series = series_use (&self->series, &call->terms);
    if (check_call (self, call, series, &call->error) < 0) {
        call->ended (call, ctx);
        return;
    }
    if (call->terms.operation == OPERATION_UPDATE)
        call->terms.step = call->reads ? 0 : series->version + 1;
    resolve_codec (&self->view.aggregation, call);
    if (call->uses_job)
        call->terms.update = (update_terms_t){.optimizer = self->view.aggregation.optimizer,
                                              .learning_rate = self->view.aggregation.learning_rate,
                                              .momentum = self->view.aggregation.momentum,
                                              .weight_decay = self->view.aggregation.weight_decay};
    open_t *open = memory_new (sizeof (*open));
    *open = (open_t){.call = call,
                     .series = series,
                     .order = self->orders++,
                     .chunks = chunk_total (call->terms.count, self->view.aggregation.chunk_bytes),
                     .mode = find_first_mode (call),
                     .oldest = UINT64_MAX,
                     .progress_ns = context_now (ctx)};
    if (call->reads) {
        open->versions = memory_new (open->chunks * sizeof (*open->versions));
        open->restored = memory_new (open->chunks * sizeof (*open->restored));
    }
    open->has_loan = !call->output_on_gpu && series_use_loan (&self->series, series, call->output);
    if (call->terms.operation == OPERATION_UPDATE)
        merges_begin (self, open);
    if (call->merge.known)
        first_begin (self, open);
    exchange_add_call (self, ctx, open);
    open_calls_pump (self, ctx);
}

/*  ---- sending -------------------------------------------------------------------------------- */

/*  Returns whether this push says which parameters the rank has. */
static bool is_verified (const exchange_t *self, const chunk_push_t *push)
{
    uint64_t every = self->view.aggregation.verify, version = push->terms.step - 1;
    return push->has_base && push->mode == PUSH_CONTRIBUTE && every && version &&
           version % every == 0;
}

static void send_chunk (exchange_t *self, context_t *ctx, open_t *open, uint64_t chunk,
                        push_mode_t mode)
{
    chunk_push_t push;
    const contributor_call_t *call = open->call;
    flight_t *flight = exchange_new_flight (self, ctx, open, chunk, mode, &push);
    if (call->merge.has_base)
        merges_complete_push (open, &push);
    if (open->known)
        first_complete_push (open, &push);
    const float *verified = is_verified (self, &push) ? (const float *)call->output +
                                                            exchange_first_element (self, flight)
                                                      : NULL;
    if (mode == PUSH_CONTRIBUTE && gpus_fetch (self, ctx, flight, &push, verified))
        return;
    if (verified)
        push.hash = chunk_hash (verified, exchange_count (self, flight) * sizeof (float));
    exchange_send (self, ctx, flight, &push);
}

/*  A result in shared memory is reused when two later steps of its tensor are complete. So a third
    step of a tensor starts only after the first one has ended. */
static bool may_start (const exchange_t *self, const open_t *open)
{
    size_t before = 0;
    for (size_t i = 0; i < self->open.count; i++)
        before +=
            self->open.items[i]->series == open->series && self->open.items[i]->order < open->order;
    return before < KEPT_MAX;
}

static bool has_room (const exchange_t *self, const open_t *open)
{
    if (open->call->merge.has_base)
        return merges_have_room (self, open);
    return open->flights < FLIGHTS_MIN || exchange_has_room (self, 0);
}

/*  Sends as many chunks of a call as the window allows. */
static void pump_call (exchange_t *self, context_t *ctx, open_t *open)
{
    uint64_t sent = 0, flush_at = FLUSH_BYTES;
    while (open->next < open->chunks && has_room (self, open)) {
        uint64_t chunk = open->next++;
        if ((open->settled && open->settled[chunk]) || (open->versions && open->versions[chunk]))
            continue;
        send_chunk (self, ctx, open, chunk,
                    open->known ? first_choose_mode (open, chunk) : open->mode);
        sent += self->view.aggregation.chunk_bytes;
        if (sent >= flush_at) { /* the first chunks travel while the others are copied */
            context_flush (ctx);
            flush_at *= 2;
        }
    }
}

void open_calls_pump (exchange_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->open.count; i++) {
        open_t *open = self->open.items[i];
        if (open->next < open->chunks && !open->awaits_input &&
            (open->series->open <= KEPT_MAX || may_start (self, open)) &&
            !sums_pump (self, ctx, open))
            pump_call (self, ctx, open);
    }
}

/*  Returns whether the call may set the parameters, and no chunk is further than version 0: then the
    group is starting. */
static bool is_first (const open_t *open)
{
    if (open->call->merge.only_reads)
        return false;
    for (uint64_t i = 0; i < open->chunks; i++)
        if (open->versions[i] > 1)
            return false;
    return true;
}

/*  Some chunks have no parameters. If the group is starting, this rank takes part in the round that
    sets them. Otherwise a shard has lost them, and another rank will send them: then this rank asks
    again. */
static void read_missing (exchange_t *self, context_t *ctx, open_t *open)
{
    open->mode = is_first (open) ? PUSH_CONTRIBUTE : PUSH_READ;
    open->done -= open->missing;
    open->missing = open->next = 0;
    pump_call (self, ctx, open);
}

static void fail_missing (exchange_t *self, context_t *ctx, open_t *open)
{
    nexus_error_set (&open->call->error, NEXUS_NOT_FOUND,
                     "base \"%s\": neither the aggregators nor a rank have all of it: set it "
                     "again, from a checkpoint",
                     data_tensor_name (&open->call->terms));
    end_call (self, ctx, open);
}

/*  Asks again for what is missing. Returns false if the call has failed instead. */
static bool check_missing (exchange_t *self, context_t *ctx, open_t *open)
{
    int64_t now = context_now (ctx);
    if (!open->missing || open->done < open->chunks)
        return true;
    if (!open->missing_ns)
        open->missing_ns = now;
    if (open->call->merge.only_reads && now - open->missing_ns >= MS_TO_NS (MISSING_MS)) {
        fail_missing (self, ctx, open);
        return false;
    }
    read_missing (self, ctx, open);
    return true;
}

/*  Returns from when the time limit of a call counts. An elastic job may wait for new ranks as long
    as it takes, and a merge for its grace. */
static int64_t find_wait_start (const exchange_t *self, const open_t *open)
{
    int64_t since_ns = open->progress_ns;
    if (!open->call->terms.timeline && since_ns < self->lacked_ranks_ns)
        since_ns = self->lacked_ranks_ns;
    return since_ns + (int64_t)open->call->merge.grace_us * 1000;
}

/*  Only rank 0 can give the first parameters. */
static bool lacks_rank_0 (const exchange_t *self)
{
    return self->view.min_ranks && self->view.members.count && !self->view.members.items[0].done &&
           record_key_is_zero (&self->view.members.items[0].key);
}

void open_calls_check (exchange_t *self, context_t *ctx)
{
    int64_t now = context_now (ctx);
    exchange_check_ended (self, ctx);
    if (exchange_count_missing_ranks (self) || lacks_rank_0 (self))
        self->lacked_ranks_ns = now;
    for (size_t i = self->open.count; i > 0; i--) {
        open_t *open = self->open.items[i - 1];
        if (!check_missing (self, ctx, open))
            continue;
        /*  Leaving never waits long: a rank without a worker may need these resources. */
        int64_t limit_ms = self->args->timeout_ms;
        if (exchange_is_leaving (open->call))
            limit_ms = self->args->leave_ms ? self->args->leave_ms : LEAVE_MS;
        if (exchange_is_leaving (open->call)
                ? now - open->progress_ns < MS_TO_NS (limit_ms)
                : !deadlines_is_over (&self->deadlines, now, find_wait_start (self, open),
                                      limit_ms))
            continue;
        char text[300], limit[DEADLINES_TEXT_MAX];
        deadlines_explain (&self->deadlines, "NEXUS_TIMEOUT", limit);
        exchange_describe_wait (self, open, text);
        nexus_error_set (
            &open->call->error, NEXUS_DEADLINE,
            "waited %lld s for %s on %s %llu of tensor %s; %llu of %llu chunks are done%s",
            deadlines_limit_s (limit_ms), text, name_of (open->call),
            (unsigned long long)open->call->terms.step, data_tensor_name (&open->call->terms),
            (unsigned long long)open->done, (unsigned long long)open->chunks, limit);
        end_call (self, ctx, open);
        i = i > self->open.count + 1 ? self->open.count + 1 : i;
    }
}

/*  ---- parameters from disk ------------------------------------------------------------------- */

/*  After a restart of the cluster, the aggregators have what they saved. Reading it overwrites the
    program's parameters, but rank 0 needs them if the group must start again. */
static void keep_first (exchange_t *self, context_t *ctx, open_t *open)
{
    const contributor_call_t *call = open->call;
    size_t size = call->terms.count * sizeof (float);
    if (self->args->rank || open->first || !call->input || call->merge.only_reads)
        return;
    open->first = memory_new (size);
    if (call->input_on_gpu)
        gpus_copy (self, ctx, open, open->first, call->input);
    else
        memcpy (open->first, call->input, size);
}

/*  Returns whether everything that was read comes from disk. Then no rank has newer parameters. */
static bool is_restored (const open_t *open)
{
    bool any = false;
    for (uint64_t i = 0; i < open->chunks; i++) {
        if (open->versions[i] && !open->restored[i])
            return false;
        any |= open->restored[i];
    }
    return any;
}

/*  What the aggregators saved is incomplete. All ranks see that, and take part in the round that
    sets the parameters. */
static void start_again (exchange_t *self, context_t *ctx, open_t *open)
{
    if (open->call->merge.only_reads) {
        fail_missing (self, ctx, open);
        return;
    }
    log_warning (
        context_log (ctx),
        "the aggregators have not saved all parameters of one version: the training starts "
        "from the beginning",
        LOG_TEXT ("tensor", data_tensor_name (&open->call->terms)));
    if (open->first && open->call->output_on_gpu)
        gpus_copy (self, ctx, open, open->call->output, open->first);
    else if (open->first)
        memcpy (open->call->output, open->first, open->call->terms.count * sizeof (float));
    open->done = open->missing = open->reading = open->next = 0;
    open->mode = PUSH_CONTRIBUTE;
    memset (open->versions, 0, open->chunks * sizeof (*open->versions));
    memset (open->restored, 0, open->chunks * sizeof (*open->restored));
    pump_call (self, ctx, open);
}

/*  ---- results -------------------------------------------------------------------------------- */

/*  All chunks are read, but a round was open meanwhile. Reads the chunks that are ahead once more,
    as they were at the version that all have. Returns false if nothing is left to do. */
static bool read_again (exchange_t *self, context_t *ctx, open_t *open)
{
    uint64_t lowest = UINT64_MAX, highest = 0;
    for (uint64_t i = 0; i < open->chunks; i++) {
        lowest = open->versions[i] < lowest ? open->versions[i] : lowest;
        highest = open->versions[i] > highest ? open->versions[i] : highest;
    }
    open->series->version = lowest - 1;
    open->series->has_version = true;
    if (highest == lowest || open->reading == lowest)
        return false;
    open->reading = lowest;
    for (uint64_t i = 0; i < open->chunks; i++)
        if (open->versions[i] != lowest) {
            open->done--;
            send_chunk (self, ctx, open, i, PUSH_READ);
        }
    return true;
}

/*  Returns -1 if the versions of the chunks do not fit together. Chunks are at most one version
    apart, unless all copies of a shard have been lost. */
static int check_versions (exchange_t *self, context_t *ctx, open_t *open)
{
    uint64_t lowest = UINT64_MAX, highest = 0;
    for (uint64_t i = 0; i < open->chunks; i++) {
        lowest = open->versions[i] < lowest ? open->versions[i] : lowest;
        highest = open->versions[i] > highest ? open->versions[i] : highest;
    }
    if (highest <= lowest + 1 || self->view.aggregation.quorum)
        return 0;
    if (is_restored (open)) {
        start_again (self, ctx, open);
        return -1;
    }
    /*  Ranks or relays have newer versions of what was read from disk, and will send them. */
    for (uint64_t i = 0; i < open->chunks; i++)
        if (open->restored[i]) {
            open->versions[i] = 0;
            open->restored[i] = false;
            open->missing++;
        }
    if (open->missing)
        return -1;
    char text[300];
    snprintf (text, sizeof (text),
              "parts of the parameters are at version %llu, others at %llu: all copies of an "
              "aggregator were lost together; submit the job again, from a checkpoint",
              (unsigned long long)(lowest - 1), (unsigned long long)(highest - 1));
    fail_call (self, ctx, open, NEXUS_CORRUPT, text);
    return -1;
}

/*  The chunks of the calls after this one wait behind its own. */
static void note_progress (exchange_t *self, context_t *ctx, const open_t *open)
{
    for (size_t i = self->open.count; i > 0 && self->open.items[i - 1] != open; i--)
        self->open.items[i - 1]->progress_ns = context_now (ctx);
}

/*  Ends the call if all chunks are there. */
static void advance (exchange_t *self, context_t *ctx, open_t *open)
{
    open->done++;
    open->progress_ns = context_now (ctx);
    if (open->done < open->chunks)
        return;
    if (open->missing) {
        if (is_restored (open) && !open->call->merge.only_reads)
            start_again (self, ctx, open);
        else if (is_first (open)) /* otherwise open_calls_check asks again */
            read_missing (self, ctx, open);
        return;
    }
    if (open->call->reads && !open->call->terms.timeline &&
        (check_versions (self, ctx, open) < 0 || read_again (self, ctx, open)))
        return;
    succeed (self, ctx, open);
}

/*  Keeps a result that a shard can lose. A large one that is in shared memory is kept by the
    worker's relay, so it is kept here only if the job has a single copy of each shard. */
static void keep_result (const exchange_t *self, const flight_t *flight,
                         const chunk_result_t *result, payload_t *payload)
{
    const contributor_call_t *call = flight->open->call;
    bool single = self->view.shards.count == self->view.aggregation.shards;
    round_terms_t terms = call->terms;
    terms.step = result->step;
    if (result->is_change || (terms.operation == OPERATION_UPDATE && !single) ||
        (result->place && result->size > COPY_BYTES_MAX && !single))
        return;
    kept_chunk_t kept = {.codec = (uint8_t)result->codec};
    if (flight->open->has_loan) {
        size_t width = kernel_size ((data_type_t)terms.type);
        kept = (kept_chunk_t){.loan = call->output,
                              .offset = exchange_first_element (self, flight) * width,
                              .size = exchange_count (self, flight) * width,
                              .codec = CODEC_NONE};
    } else if (result->place && payload) {
        kept = payloads_keep_result (self, result, payload);
    } else if (payload) {
        kept.payload = payload_retain (payload);
    }
    series_keep (flight->series, &terms, flight->chunk, flight->open->chunks, &kept);
    payload_release (&kept.payload);
}

/*  Continues after a result was written, or could not be (rc -1). */
static void complete_result (exchange_t *self, context_t *ctx, flight_t *flight,
                             const chunk_result_t *result, payload_t *payload, int rc)
{
    open_t *open = flight->open;
    contributor_call_t *call = open->call;
    if (rc < 0) {
        base_release (&open->series->base); /* no shard may get the damaged chunk */
        fail_call (self, ctx, open, NEXUS_CORRUPT,
                   "an aggregator has sent a damaged result: submit the job again");
        return;
    }
    call->late |= result->late && call->terms.operation != OPERATION_UPDATE
                      ? result->step > call->terms.step
                      : result->late && !call->reads;
    if (open->versions) {
        open->versions[flight->chunk] = result->step + 1;
        open->restored[flight->chunk] = result->restored;
    }
    open->oldest = result->step < open->oldest ? result->step : open->oldest;
    open->newest = result->step > open->newest ? result->step : open->newest;
    if (call->merge.has_base)
        merges_take_result (self, flight, result);
    else
        keep_result (self, flight, result, payload);
    if (open->known)
        first_take_result (self, ctx, flight, result);
    note_progress (self, ctx, open);
    advance (self, ctx, open);
}

/*  Returns whether the flight has ended. Otherwise a GPU still has to write the result. */
static bool take_result (exchange_t *self, context_t *ctx, flight_t *flight,
                         const chunk_result_t *result, payload_t *payload)
{
    contributor_call_t *call = flight->open->call;
    if (call->merge.has_base && merges_check_result (self, flight, result, &call->error) < 0) {
        end_call (self, ctx, flight->open);
        return true;
    }
    if (flight->open->versions && result->restored)
        keep_first (self, ctx, flight->open);
    payload_t *leased = result->place ? payloads_lease_result (self, result) : NULL;
    if (result->place)
        payload = leased;
    bool is_done = !gpus_store (self, ctx, flight, result, payload);
    if (is_done) {
        int64_t begun_ns = profiler_begin_work (&self->profiler);
        int rc = payloads_store (self, flight, result, payload);
        profiler_end_work (&self->profiler, WORK_DECODING, begun_ns);
        complete_result (self, ctx, flight, result, payload, rc);
    }
    payload_release (&leased);
    return is_done;
}

static void take_refusal (exchange_t *self, context_t *ctx, const flight_t *flight,
                          const chunk_result_t *result)
{
    open_t *open = flight->open;
    if (open->call->reads && open->reading && !open->call->merge.version &&
        result->code == NEXUS_NOT_FOUND) {
        /*  The version before is gone. This chunk stays one step ahead: the next update finds it
            done. */
        log_warning (context_log (ctx), "parameters of two versions",
                     LOG_UINT ("version", open->series->version),
                     LOG_UINT ("chunk", flight->chunk));
        advance (self, ctx, open);
        return;
    }
    fail_call (self, ctx, open, result->code ? (nexus_code_t)result->code : NEXUS_INVALID,
               result->text);
}

void open_calls_take_gpu_work (exchange_t *self, context_t *ctx)
{
    gpu_outcome_t outcome;
    gpus_check (self);
    while (gpus_next_outcome (self, ctx, &outcome)) {
        if (outcome.error.code != NEXUS_OK)
            fail_call (self, ctx, outcome.open, outcome.error.code, outcome.error.text);
        else
            complete_result (self, ctx, outcome.flight, &outcome.result, outcome.payload, 0);
        if (outcome.flight)
            exchange_free_flight (self, outcome.flight);
        payload_release (&outcome.payload);
    }
    sums_take_done (self, ctx);
    open_calls_pump (self, ctx);
}

static void measure (exchange_t *self, context_t *ctx, const transfer_t *transfer,
                     const chunk_result_t *result, const payload_t *payload)
{
    const flight_t *flight = transfer->context;
    profiler_add_traffic (&self->profiler, exchange_is_remote (self, flight->chunk),
                          (data_codec_t)result->codec, 0, payload ? payload->size : result->size);
    const record_key_t *node = &self->up.peers.items[transfer->peer].address.node;
    if (transfer->push.mode != PUSH_CONTRIBUTE)
        return;
    window_sample_t sample = {.part = transfer->peer,
                              .bytes = transfer->bytes,
                              .delivered = flight->delivered,
                              .took_ns = context_now (ctx) - flight->begun_ns,
                              .waited_us = result->waited_us};
    profiler_add_answer (&self->profiler, exchange_is_remote (self, flight->chunk) ? node : NULL,
                         sample.took_ns, sample.waited_us);
    window_add_sample (&self->window, &sample);
    merges_note_wait (self, transfer, result->waited_us, context_now (ctx));
}

static void ended (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload)
{
    exchange_t *self = owner;
    flight_t *flight = transfer->context;
    open_t *open = flight->open;
    bool is_done = true;
    exchange_end_loan (flight); /* a push that was sent twice must not carry the result */
    if (open) {
        open->flights--;
        if (!sums_take_answer (self, transfer, result)) {
            /*  Its chunks are sent again. */
        } else if (result->status == CHUNK_DONE && transfer->push.mode == PUSH_HOLD) {
            send_chunk (self, ctx, open, flight->chunk, PUSH_READ); /* another rank may have sent it */
        } else if (result->status == CHUNK_DONE) {
            measure (self, ctx, transfer, result, payload);
            is_done = take_result (self, ctx, flight, result, payload);
        } else if (result->status == CHUNK_REFUSED)
            take_refusal (self, ctx, flight, result);
        else {
            open->missing++;
            advance (self, ctx, open);
        }
    }
    bool has_given = flight->given_ns;
    if (is_done)
        exchange_free_flight (self, flight);
    if (has_given) {
        self->gave_ns = context_now (ctx);
        merges_give (self, ctx);
    }
    open_calls_pump (self, ctx);
}

static payload_t *load_flight (exchange_t *self, flight_t *flight, chunk_push_t *push)
{
    if (flight->offers_base || (flight->open && push->mode == PUSH_RESULT))
        return base_load_offer (&flight->series->base, push);
    if (!flight->open)
        return series_load_kept (flight->series, push);
    return flight->open->call->merge.sent ? merges_load (self, flight, push)
                                          : payloads_load (self, flight, push);
}

static payload_t *load (void *owner, context_t *ctx, transfer_t *transfer, chunk_push_t *push)
{
    (void)ctx;
    exchange_t *self = owner;
    flight_t *flight = transfer->context;
    if (transfer->peer >= self->view.aggregation.shards) /* for a second copy on this worker */
        return payload_retain (flight->payload);
    int64_t begun_ns = profiler_begin_work (&self->profiler);
    payload_t *payload = load_flight (self, flight, push);
    if (exchange_is_remote (self, flight->chunk))
        first_chunk_shrink (push, &payload);
    size_t size = payload ? payload->size : push->size;
    profiler_end_work (&self->profiler, WORK_ENCODING, begun_ns);
    profiler_add_traffic (&self->profiler, exchange_is_remote (self, flight->chunk),
                          (data_codec_t)push->codec, size, 0);
    atomic_fetch_add (&self->args->shared->pushed, size);
    return payload;
}

static payload_t *name_offer (void *owner, const transfer_t *transfer)
{
    return first_name_offer (owner, transfer->context, &transfer->push);
}

static void dropped (void *owner, transfer_t *transfer)
{
    exchange_free_flight (owner, transfer->context);
}

typedef struct {
    exchange_t *exchange;
    context_t *ctx;
} offering_t;

static void offer (void *owner, series_t *series, const chunk_push_t *push)
{
    const offering_t *with = owner;
    flight_t *flight = memory_new (sizeof (*flight));
    *flight =
        (flight_t){.series = series, .chunk = push->chunk, .offers_base = series->base.is_read};
    series->users++;
    exchange_send_empty (with->exchange, with->ctx, flight, push);
}

/*  The second copy may have lacked chunks of the first model that an open call has finished. */
static void offer_again (exchange_t *self, context_t *ctx, open_t *open, size_t part)
{
    if (!open->known || !open->call->merge.offers)
        return;
    for (uint64_t chunk = part; chunk < open->chunks; chunk += self->view.aggregation.shards)
        if (open->known[chunk] && open->versions[chunk]) {
            open->done--;
            open->versions[chunk] = 0;
            send_chunk (self, ctx, open, chunk, PUSH_HOLD);
        }
}

/*  Tells a new shard which results this rank still has. */
static void replaced (void *owner, context_t *ctx, size_t peer)
{
    exchange_t *self = owner;
    if (peer >= self->view.aggregation.shards) /* a collector, or a second copy */
        return;
    window_reset (&self->window);
    for (size_t i = 0; i < self->open.count; i++)
        offer_again (self, ctx, self->open.items[i], peer);
    series_list_kept (&self->series, peer, self->view.aggregation.shards, offer,
                      &(offering_t){self, ctx});
}

static void outdated (void *owner, context_t *ctx)
{
    exchange_ask_view (owner, ctx);
}

static bool may_give (void *owner, context_t *ctx, transfer_t *transfer)
{
    return merges_may_give (owner, ctx, transfer);
}

const uplink_events_t open_calls_events = {.load = load,
                                           .may_give = may_give,
                                           .name_offer = name_offer,
                                           .ended = ended,
                                           .dropped = dropped,
                                           .replaced = replaced,
                                           .outdated = outdated};
