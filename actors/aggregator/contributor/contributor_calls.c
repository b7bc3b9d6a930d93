/*  contributor_calls - open calls: chunks on their way, results, time limits

    Calls are served by priority. But each of them may always have a few chunks on their way,
    because ranks may start calls in different orders, and would otherwise wait for each other. */
#include "actors/aggregator/contributor/contributor_private.h"

#include <stdio.h>

/*  Smaller tensors may hold exact numbers, so they are only encoded if the program asks for it. */
enum { COPY_BYTES_MAX = 65536, ENCODED_BYTES_MIN = 65536 };
/*  So long, a call that has failed waits until no GPU uses its tensor. */
enum { GPU_MS = 10000 };
enum { LEAVE_MS = 10000 };

static const char *name_of (const contributor_call_t *call)
{
    return record_choice_name (&data_operation_choices, call->terms.operation);
}

/*  ---- ending --------------------------------------------------------------------------------- */

/*  Tells the program that a call has ended. */
static void tell_program (context_t *ctx, open_t *open)
{
    contributor_call_t *call = open->call;
    open->call = NULL; /* the program frees it */
    if (call)
        call->ended (call, ctx);
}

/*  Frees a call when no GPU works for it. Until then the program's tensor is in use. */
static void release_call (contributor_t *self, context_t *ctx, open_t *open)
{
    if (open->on_gpu)
        return;
    for (size_t i = 0; i < self->ended.count; i++)
        if (self->ended.items[i] == open)
            array_remove (&self->ended, i);
    tell_program (ctx, open);
    free (open->versions);
    free (open->restored);
    free (open->first);
    free (open->settled);
    free (open);
}

bool contributor_end_work (contributor_t *self, context_t *ctx, open_t *open)
{
    open->on_gpu--;
    if (!open->ended_ns)
        return true;
    release_call (self, ctx, open);
    return false;
}

/*  A GPU that the program keeps busy for ever does not hold back the error. */
static void check_ended (const contributor_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->ended.count; i++)
        if (context_now (ctx) - self->ended.items[i]->ended_ns >= MS_TO_NS (GPU_MS))
            tell_program (ctx, self->ended.items[i]);
}

void contributor_cancel_flight (contributor_t *self, transfer_t *transfer)
{
    flight_t *flight = transfer->context;
    flight->staged = NULL; /* an aggregator may still read it */
    if (flight->is_lent)
        flight->payload = NULL;
    uplink_cancel (&self->up, transfer);
}

static void end_call (contributor_t *self, context_t *ctx, open_t *open)
{
    contributor_call_t *call = open->call;
    for (size_t i = 0; i < self->up.transfers.count; i++) {
        transfer_t *transfer = self->up.transfers.items[i];
        const flight_t *flight = transfer ? transfer->context : NULL;
        if (flight && flight->open == open)
            contributor_cancel_flight (self, transfer);
    }
    sums_forget (self, open);
    for (size_t i = 0; i < self->open.count; i++)
        if (self->open.items[i] == open)
            array_remove (&self->open, i);
    if (!self->open.count)
        self->open_ns += context_now (ctx) - self->open_since_ns;
    self->failed = call->error.code != NEXUS_OK;
    self->succeeded += !self->failed;
    if (!self->failed)
        deadlines_log_success (&self->deadlines, contributor_notices (self, ctx),
                               context_now (ctx));
    open->series->open--;
    if (call->terms.operation == OPERATION_UPDATE)
        open->series->is_mixed = self->failed || open->oldest < open->newest;
    open->ended_ns = context_now (ctx) + !context_now (ctx); /* never 0 */
    *array_add (&self->ended) = open;
    release_call (self, ctx, open);
}

void contributor_fail_call (contributor_t *self, context_t *ctx, open_t *open, nexus_code_t code,
                            const char *text)
{
    nexus_error_set (&open->call->error, code, "%s", text);
    end_call (self, ctx, open);
}

void contributor_fail_calls (contributor_t *self, context_t *ctx, nexus_code_t code,
                             const char *text)
{
    while (self->open.count)
        contributor_fail_call (self, ctx, self->open.items[0], code, text);
}

static void succeed (contributor_t *self, context_t *ctx, open_t *open)
{
    contributor_call_t *call = open->call;
    series_t *series = open->series;
    if (call->terms.operation == OPERATION_UPDATE) {
        if (!call->reads)
            series->version = open->newest;
        call->version = series->version;
    }
    if (series->last_step < call->terms.step + 1)
        series->last_step = call->terms.step + 1;
    end_call (self, ctx, open);
}

/*  ---- starting ------------------------------------------------------------------------------- */

/*  Returns what is wrong with a call, before anything is sent. */
static int check_call (const contributor_t *self, const contributor_call_t *call,
                       const series_t *series, nexus_error_t *error)
{
    const round_terms_t *terms = &call->terms;
    if (self->replaced)
        return nexus_error_set (error, NEXUS_CANCELLED,
                                "another attempt of this rank runs: this process must end");
    if (!self->has_view)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "this rank has not joined yet");
    if (!self->view.aggregation.shards)
        return nexus_error_set (error, NEXUS_INVALID,
                                "job %s has no aggregators: set aggregation.shards in its job file",
                                self->args->job_id);
    if (terms->root >= self->args->world)
        return nexus_error_set (error, NEXUS_INVALID, "root %llu of %llu ranks",
                                (unsigned long long)terms->root,
                                (unsigned long long)self->args->world);
    if (terms->operation == OPERATION_UPDATE && !terms->count)
        return nexus_error_set (error, NEXUS_INVALID, "there are no parameters (count is 0)");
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

/*  Returns how long the program has waited for calls: as it says, or, if it never blocks, while
    calls were open. */
int64_t contributor_blocked_ns (const contributor_t *self)
{
    const contributor_shared_t *shared = self->args->shared;
    return atomic_load (&shared->waits) ? atomic_load (&shared->waited_ns) : self->open_ns;
}

static void add_open (contributor_t *self, open_t *open)
{
    size_t at = self->open.count;
    while (at > 0 && self->open.items[at - 1]->call->priority < open->call->priority)
        at--;
    *array_insert (&self->open, at) = open;
}

void contributor_start_call (contributor_t *self, context_t *ctx, contributor_call_t *call)
{
    call->error = (nexus_error_t){0};
    call->late = false;
    series_t *series = series_find_or_add (self, &call->terms);
    if (check_call (self, call, series, &call->error) < 0) {
        call->ended (call, ctx);
        return;
    }
    if (call->terms.operation == OPERATION_UPDATE)
        call->terms.step = call->reads ? 0 : series->version + 1;
    if (call->terms.codec == CODEC_AUTO)
        call->terms.codec = call->terms.count * sizeof (float) < ENCODED_BYTES_MIN
                                ? CODEC_NONE
                                : self->view.aggregation.codec;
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
                     .oldest = UINT64_MAX,
                     .progress_ns = context_now (ctx)};
    if (call->reads) {
        open->versions = memory_new (open->chunks * sizeof (*open->versions));
        open->restored = memory_new (open->chunks * sizeof (*open->restored));
    }
    series->open++;
    if (!call->reads && call != &self->leaving)
        profiler_begin_round (&self->profiler, &series->rounds, context_now (ctx),
                              contributor_blocked_ns (self));
    if (!self->open.count)
        self->open_since_ns = context_now (ctx);
    add_open (self, open);
    contributor_pump_calls (self, ctx);
}

/*  ---- sending -------------------------------------------------------------------------------- */

/*  Returns whether this push says which parameters the rank has. */
static bool is_verified (const contributor_t *self, const chunk_push_t *push)
{
    uint64_t every = self->view.aggregation.verify, version = push->terms.step - 1;
    return push->has_base && push->mode == PUSH_CONTRIBUTE && every && version &&
           version % every == 0;
}

static flight_t *new_flight (context_t *ctx, open_t *open, uint64_t chunk, push_mode_t mode,
                             chunk_push_t *ret_push)
{
    const contributor_call_t *call = open->call;
    flight_t *flight = memory_new (sizeof (*flight));
    *flight = (flight_t){
        .open = open, .series = open->series, .chunk = chunk, .begun_ns = context_now (ctx)};
    *ret_push =
        (chunk_push_t){.terms = call->terms,
                       .chunk = chunk,
                       .mode = (int)mode,
                       .combined = open->combined,
                       .has_base = call->terms.operation == OPERATION_UPDATE && !call->reads &&
                                   call->input != call->output && !open->series->is_mixed};
    if (mode == PUSH_READ)
        ret_push->terms.step = open->reading;
    open->flights++;
    return flight;
}

static void send_chunk (contributor_t *self, context_t *ctx, open_t *open, uint64_t chunk,
                        push_mode_t mode)
{
    chunk_push_t push;
    const contributor_call_t *call = open->call;
    flight_t *flight = new_flight (ctx, open, chunk, mode, &push);
    const float *verified = is_verified (self, &push) ? (const float *)call->output +
                                                            payloads_first_element (self, flight)
                                                      : NULL;
    if (mode == PUSH_CONTRIBUTE && gpus_fetch (self, ctx, flight, &push, verified))
        return;
    if (verified)
        push.hash = chunk_hash (verified, payloads_count (self, flight) * sizeof (float));
    contributor_send_fetched (self, ctx, flight, &push);
}

void contributor_send_sum (contributor_t *self, context_t *ctx, open_t *open, uint64_t chunk,
                           cuda_stream_t *stream, const void *sum, data_codec_t codec)
{
    chunk_push_t push;
    flight_t *flight = new_flight (ctx, open, chunk, PUSH_CONTRIBUTE, &push);
    gpus_fetch_sum (self, ctx, flight, &push, stream, sum, codec);
}

void contributor_announce (contributor_t *self, context_t *ctx, open_t *open)
{
    chunk_push_t push;
    flight_t *flight = new_flight (ctx, open, 0, PUSH_ASK, &push);
    push.announces = true;
    uplink_send (&self->up, ctx, 0, &push, flight, 0);
}

void contributor_send_share (contributor_t *self, context_t *ctx, open_t *open, uint64_t chunk)
{
    chunk_push_t push;
    flight_t *flight = new_flight (ctx, open, chunk, PUSH_CONTRIBUTE, &push);
    uplink_send (&self->up, ctx, (size_t)(chunk % self->view.aggregation.shards), &push, flight, 0);
}

void contributor_send_fetched (contributor_t *self, context_t *ctx, flight_t *flight,
                               const chunk_push_t *push)
{
    if (push->combined != flight->open->combined) { /* the call contributes alone meanwhile */
        flight->open->flights--;
        payloads_free_flight (self, flight);
        return;
    }
    uplink_send (&self->up, ctx, (size_t)(flight->chunk % self->view.aggregation.shards), push,
                 flight, payloads_count (self, flight) * sizeof (float));
}

/*  A result in shared memory is reused when two later steps of its tensor are complete. So a third
    step of a tensor starts only after the first one has ended. */
static bool may_start (const contributor_t *self, const open_t *open)
{
    size_t before = 0;
    for (size_t i = 0; i < self->open.count; i++)
        before +=
            self->open.items[i]->series == open->series && self->open.items[i]->order < open->order;
    return before < KEPT_MAX;
}

void contributor_pump_calls (contributor_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->open.count; i++) {
        open_t *open = self->open.items[i];
        if (open->next == open->chunks || open->awaits_input ||
            (open->series->open > KEPT_MAX && !may_start (self, open)) ||
            sums_pump (self, ctx, open))
            continue;
        while (open->next < open->chunks && (self->up.bytes + gpus_fetching (self) < WINDOW_BYTES ||
                                             open->flights < FLIGHTS_MIN))
            if (open->settled && open->settled[open->next])
                open->next++;
            else
                send_chunk (self, ctx, open, open->next++,
                            open->call->reads ? PUSH_READ : PUSH_CONTRIBUTE);
    }
}

/*  Returns whether no chunk is further than version 0: then the group is starting. */
static bool is_first (const open_t *open)
{
    for (uint64_t i = 0; i < open->chunks; i++)
        if (open->versions[i] > 1)
            return false;
    return true;
}

/*  Some chunks have no parameters. If the group is starting, this rank takes part in the round that
    sets them. Otherwise a shard has lost them, and another rank will send them: then this rank asks
    again. */
static void read_missing (contributor_t *self, context_t *ctx, open_t *open)
{
    push_mode_t mode = is_first (open) ? PUSH_CONTRIBUTE : PUSH_READ;
    open->done -= open->missing;
    open->missing = 0;
    for (uint64_t i = 0; i < open->chunks; i++)
        if (!open->versions[i])
            send_chunk (self, ctx, open, i, mode);
}

void contributor_check_calls (contributor_t *self, context_t *ctx)
{
    int64_t now = context_now (ctx);
    check_ended (self, ctx);
    for (size_t i = self->open.count; i > 0; i--) {
        open_t *open = self->open.items[i - 1];
        if (open->missing && open->done == open->chunks)
            read_missing (self, ctx, open);
        /*  Leaving never waits long: a rank without a worker may need these resources. */
        int64_t limit_ms = self->args->timeout_ms;
        if (open->call == &self->leaving)
            limit_ms = self->args->leave_ms ? self->args->leave_ms : LEAVE_MS;
        if (open->call == &self->leaving
                ? now - open->progress_ns < MS_TO_NS (limit_ms)
                : !deadlines_is_over (&self->deadlines, now, open->progress_ns, limit_ms))
            continue;
        char text[300], limit[DEADLINES_TEXT_MAX];
        deadlines_explain (&self->deadlines, "NEXUS_TIMEOUT", limit);
        contributor_waits_for (self, open, text);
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
static void keep_first (contributor_t *self, context_t *ctx, open_t *open)
{
    const contributor_call_t *call = open->call;
    size_t size = call->terms.count * sizeof (float);
    if (self->args->rank || open->first || !call->input)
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
static void start_again (contributor_t *self, context_t *ctx, open_t *open)
{
    log_warning (
        context_log (ctx),
        "the aggregators have not saved all parameters of one version: the training starts "
        "from the beginning",
        LOG_TEXT ("tensor", data_tensor_name (&open->call->terms)));
    if (open->first && open->call->output_on_gpu)
        gpus_copy (self, ctx, open, open->call->output, open->first);
    else if (open->first)
        memcpy (open->call->output, open->first, open->call->terms.count * sizeof (float));
    open->done = open->missing = open->reading = 0;
    memset (open->versions, 0, open->chunks * sizeof (*open->versions));
    memset (open->restored, 0, open->chunks * sizeof (*open->restored));
    for (uint64_t i = 0; i < open->chunks; i++)
        send_chunk (self, ctx, open, i, PUSH_CONTRIBUTE);
}

/*  ---- results -------------------------------------------------------------------------------- */

/*  All chunks are read, but a round was open meanwhile. Reads the chunks that are ahead once more,
    as they were at the version that all have. Returns false if nothing is left to do. */
static bool read_again (contributor_t *self, context_t *ctx, open_t *open)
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
static int check_versions (contributor_t *self, context_t *ctx, open_t *open)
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
    contributor_fail_call (self, ctx, open, NEXUS_CORRUPT, text);
    return -1;
}

/*  Ends the call if all chunks are there. */
static void advance (contributor_t *self, context_t *ctx, open_t *open)
{
    open->done++;
    open->progress_ns = context_now (ctx);
    if (open->done < open->chunks)
        return;
    if (open->missing) {
        if (is_restored (open))
            start_again (self, ctx, open);
        else if (is_first (open)) /* otherwise contributor_check_calls asks again */
            read_missing (self, ctx, open);
        return;
    }
    if (open->call->reads && (check_versions (self, ctx, open) < 0 || read_again (self, ctx, open)))
        return;
    succeed (self, ctx, open);
}

/*  Keeps a result that a shard can lose. A large one that is in shared memory is kept by the
    worker's relay, so it is copied only if the job has a single copy of each shard. */
static void keep_result (const contributor_t *self, const flight_t *flight,
                         const chunk_result_t *result, payload_t *payload)
{
    const contributor_call_t *call = flight->open->call;
    bool single = self->view.shards.count == self->view.aggregation.shards;
    round_terms_t terms = call->terms;
    terms.step = result->step;
    if (result->is_change || (terms.operation == OPERATION_UPDATE && !single) ||
        (result->place && result->size > COPY_BYTES_MAX && !single))
        return;
    payload_t *copy = result->place ? payloads_copy_result (self, result) : NULL;
    series_keep (flight->series, &terms, flight->chunk, flight->open->chunks, result,
                 copy ? copy : payload);
    payload_release (&copy);
}

void contributor_complete_result (contributor_t *self, context_t *ctx, flight_t *flight,
                                  const chunk_result_t *result, payload_t *payload, int rc)
{
    open_t *open = flight->open;
    contributor_call_t *call = open->call;
    if (rc < 0) {
        contributor_fail_call (self, ctx, open, NEXUS_CORRUPT,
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
    keep_result (self, flight, result, payload);
    advance (self, ctx, open);
}

/*  Returns whether the flight has ended. Otherwise a GPU still has to write the result. */
static bool take_result (contributor_t *self, context_t *ctx, flight_t *flight,
                         const chunk_result_t *result, payload_t *payload)
{
    if (flight->open->versions && result->restored)
        keep_first (self, ctx, flight->open);
    if (gpus_store (self, ctx, flight, result, payload))
        return false;
    int64_t begun_ns = profiler_begin_work (&self->profiler);
    int rc = payloads_store (self, flight, result, payload);
    profiler_end_work (&self->profiler, WORK_DECODING, begun_ns);
    contributor_complete_result (self, ctx, flight, result, payload, rc);
    return true;
}

static void take_refusal (contributor_t *self, context_t *ctx, const flight_t *flight,
                          const chunk_result_t *result)
{
    open_t *open = flight->open;
    if (open->call->reads && open->reading && result->code == NEXUS_NOT_FOUND) {
        /*  The version before is gone. This chunk stays one step ahead: the next update finds it
            done. */
        log_warning (context_log (ctx), "parameters of two versions",
                     LOG_UINT ("version", open->series->version),
                     LOG_UINT ("chunk", flight->chunk));
        advance (self, ctx, open);
        return;
    }
    contributor_fail_call (self, ctx, open,
                           result->code ? (nexus_code_t)result->code : NEXUS_INVALID, result->text);
}

static bool is_remote (const contributor_t *self, const transfer_t *transfer)
{
    const shard_address_t *shard = &self->up.peers.items[transfer->peer].address;
    return !record_key_equal (&shard->node, &self->args->agent);
}

static void add_to_profile (contributor_t *self, context_t *ctx, const transfer_t *transfer,
                            const chunk_result_t *result, const payload_t *payload)
{
    const flight_t *flight = transfer->context;
    profiler_add_traffic (&self->profiler, is_remote (self, transfer), (data_codec_t)result->codec,
                          0, payload ? payload->size : result->size);
    const record_key_t *node = &self->up.peers.items[transfer->peer].address.node;
    if (transfer->push.mode == PUSH_CONTRIBUTE)
        profiler_add_answer (&self->profiler, is_remote (self, transfer) ? node : NULL,
                             context_now (ctx) - flight->begun_ns, result->waited_us);
}

static void ended (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload)
{
    contributor_t *self = owner;
    flight_t *flight = transfer->context;
    open_t *open = flight->open;
    bool is_done = true;
    if (open && transfer->push.mode != PUSH_HOLD) {
        open->flights--;
        if (!sums_take_answer (self, transfer, result)) {
            /*  Its chunks are sent again. */
        } else if (result->status == CHUNK_DONE) {
            add_to_profile (self, ctx, transfer, result, payload);
            is_done = take_result (self, ctx, flight, result, payload);
        } else if (result->status == CHUNK_REFUSED)
            take_refusal (self, ctx, flight, result);
        else {
            open->missing++;
            advance (self, ctx, open);
        }
    }
    if (is_done)
        payloads_free_flight (self, flight);
    contributor_pump_calls (self, ctx);
}

static payload_t *load (void *owner, context_t *ctx, transfer_t *transfer, chunk_push_t *push)
{
    (void)ctx;
    contributor_t *self = owner;
    flight_t *flight = transfer->context;
    int64_t begun_ns = profiler_begin_work (&self->profiler);
    payload_t *payload = flight->open ? payloads_load (self, transfer, flight, push)
                                      : series_load_kept (flight->series, transfer, push);
    size_t size = payload ? payload->size : push->size;
    profiler_end_work (&self->profiler, WORK_ENCODING, begun_ns);
    profiler_add_traffic (&self->profiler, is_remote (self, transfer), (data_codec_t)push->codec,
                          size, 0);
    atomic_fetch_add (&self->args->shared->pushed, size);
    return payload;
}

static void dropped (void *owner, transfer_t *transfer)
{
    payloads_free_flight (owner, transfer->context);
}

static void replaced (void *owner, context_t *ctx, size_t peer)
{
    series_offer (owner, ctx, peer);
}

static void outdated (void *owner, context_t *ctx)
{
    contributor_ask_view (owner, ctx);
}

const uplink_events_t contributor_events = {load, ended, dropped, replaced, outdated};
