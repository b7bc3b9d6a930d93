/*  exchange - the open calls of a rank, and its way to the aggregators */
#include "actors/aggregator/contributor/exchange.h"

#include "actors/protocol/messages/release.h"
#include "runtime/clock.h"
#include "transport/loan.h"

#include <stdio.h>

/*  So long, a call that has failed waits until no GPU uses its tensor. */
enum { GPU_MS = 10000 };

void exchange_ask_view (exchange_t *self, context_t *ctx)
{
    int64_t now = context_now (ctx);
    if (self->asked_at && now - self->asked_at < MS_TO_NS (300))
        return;
    task_join_t join = {.job_id = self->args->job_id,
                        .rank = self->args->rank,
                        .attempt = self->args->attempt,
                        .follows_keys = true,
                        .model = self->model,
                        .release = RELEASE};
    self->asked_at = now;
    context_send (ctx, &self->agent, &task_join_record, &join);
}

/*  ---- waiting -------------------------------------------------------------------------------- */

static size_t append (char text[300], size_t length, const char *format, size_t number,
                      const char *why)
{
    if (length < 250)
        length +=
            (size_t)snprintf (text + length, 300 - length, format, length ? ", " : "", number, why);
    return length;
}

size_t exchange_count_missing_ranks (const exchange_t *self)
{
    size_t missing = self->view.min_ranks;
    for (size_t rank = 0; missing && rank < self->view.members.count; rank++) {
        const group_member_t *member = &self->view.members.items[rank];
        missing -= member->done || !record_key_is_zero (&member->key);
    }
    return missing;
}

void exchange_describe_wait (const exchange_t *self, const open_t *open, char text[300])
{
    size_t length = 0;
    text[0] = '\0';
    if (!self->has_view) {
        snprintf (text, 300, "the worker's agent");
        return;
    }
    size_t missing = open && !open->call->terms.timeline ? exchange_count_missing_ranks (self) : 0;
    if (missing)
        length = append (text, length, "%s%zu more of the ranks (%s)", missing, "below gang.min");
    for (size_t rank = 0; !self->view.min_ranks && rank < self->view.members.count; rank++) {
        const group_member_t *member = &self->view.members.items[rank];
        if (!member->done && record_key_is_zero (&member->key))
            length = append (text, length, "%srank %zu (%s)", rank, "not running");
    }
    for (size_t part = 0; part < self->view.aggregation.shards; part++)
        if (!self->view.shards.items[level_copy_in_use (&self->view, part)].ready)
            length = append (text, length, "%saggregator %zu (%s)", part, "not serving");
    if (!length && open && open->awaits_input)
        length = (size_t)snprintf (text, 300, "the program's own work on the GPU");
    for (size_t part = 0; !length && open && part < self->up.peers.count; part++)
        if (self->up.peers.items[part].waiting[0])
            length = (size_t)snprintf (text, 300, "%s", self->up.peers.items[part].waiting);
    if (!length && open && open->on_gpu)
        length =
            (size_t)snprintf (text, 300, "GPU %d (it is busy with other work)", open->call->gpu);
    if (!length)
        snprintf (text, 300, open ? "the aggregators (no answer)" : "the group");
}

log_t *exchange_notices (const exchange_t *self, const context_t *ctx)
{
    return self->args->notices ? self->args->notices : context_log (ctx);
}

/*  As the program says, or, if it never blocks, while calls were open. */
int64_t exchange_blocked_ns (const exchange_t *self)
{
    const contributor_shared_t *shared = self->args->shared;
    if (!atomic_load (&shared->waits))
        return self->open_ns;
    int64_t waited_ns = atomic_load (&shared->waited_ns);
    if (atomic_load (&shared->waiters) > 0) /* a wait can be longer than a measurement */
        waited_ns += clock_now_ns () - atomic_load (&shared->waits_since_ns);
    return waited_ns;
}

/*  ---- calls ---------------------------------------------------------------------------------- */

bool exchange_is_leaving (const contributor_call_t *call)
{
    return call->terms.operation == OPERATION_BARRIER && call->terms.step == LEAVE_STEP;
}

void exchange_add_call (exchange_t *self, context_t *ctx, open_t *open)
{
    open->series->open++;
    open->series->users++;
    if (!open->call->reads && !exchange_is_leaving (open->call))
        profiler_begin_round (&self->profiler, &open->series->rounds, context_now (ctx),
                              exchange_blocked_ns (self));
    if (!self->open.count)
        self->open_since_ns = context_now (ctx);
    size_t at = self->open.count;
    while (at > 0 && self->open.items[at - 1]->call->priority < open->call->priority)
        at--;
    *array_insert (&self->open, at) = open;
}

/*  Tells the program that a call has ended. */
static void tell_program (context_t *ctx, open_t *open)
{
    contributor_call_t *call = open->call;
    open->call = NULL; /* the program frees it */
    if (call)
        call->ended (call, ctx);
}

/*  Frees a call when no GPU works for it. Until then the program's tensor is in use. */
static void release_call (exchange_t *self, context_t *ctx, open_t *open)
{
    if (open->on_gpu)
        return;
    for (size_t i = 0; i < self->ended.count; i++)
        if (self->ended.items[i] == open)
            array_remove (&self->ended, i);
    tell_program (ctx, open);
    open->series->users--;
    free (open->versions);
    free (open->restored);
    free (open->known);
    free (open->first);
    free (open->settled);
    free (open);
}

bool exchange_end_work (exchange_t *self, context_t *ctx, open_t *open)
{
    open->on_gpu--;
    if (!open->ended_ns)
        return true;
    release_call (self, ctx, open);
    return false;
}

/*  A GPU that the program keeps busy for ever does not hold back the error. */
void exchange_check_ended (const exchange_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->ended.count; i++)
        if (context_now (ctx) - self->ended.items[i]->ended_ns >= MS_TO_NS (GPU_MS))
            tell_program (ctx, self->ended.items[i]);
}

void exchange_end_call (exchange_t *self, context_t *ctx, open_t *open)
{
    const contributor_call_t *call = open->call;
    int64_t now = context_now (ctx);
    exchange_cancel_flights (self, open, true);
    for (size_t i = 0; i < self->open.count; i++)
        if (self->open.items[i] == open)
            array_remove (&self->open, i);
    if (!self->open.count)
        self->open_ns += now - self->open_since_ns;
    self->failed = call->error.code != NEXUS_OK;
    self->succeeded += !self->failed;
    if (!self->failed)
        deadlines_log_success (&self->deadlines, exchange_notices (self, ctx), now);
    open->series->open--;
    if (call->terms.operation == OPERATION_UPDATE)
        open->series->is_mixed = self->failed || open->oldest < open->newest;
    if (call->merge.has_base && self->failed)
        open->series->has_version = false;
    open->ended_ns = now + !now; /* never 0 */
    *array_add (&self->ended) = open;
    release_call (self, ctx, open);
}

void exchange_reclaim (exchange_t *self, const void *data)
{
    for (size_t i = 0; i < self->open.count; i++)
        if (self->open.items[i]->call->output == data)
            self->open.items[i]->has_loan = false;
    series_reclaim (&self->series, data);
}

/*  ---- chunks --------------------------------------------------------------------------------- */

bool exchange_has_room (const exchange_t *self, uint64_t reserved)
{
    return self->up.bytes + self->fetching + reserved < window_bytes (&self->window);
}

static size_t part_of (const exchange_t *self, uint64_t chunk)
{
    return (size_t)(chunk % self->view.aggregation.shards);
}

bool exchange_is_remote (const exchange_t *self, uint64_t chunk)
{
    const uplink_peer_t *peer = &self->up.peers.items[part_of (self, chunk)];
    return !record_key_equal (&peer->address.node, &self->args->agent);
}

uint64_t exchange_first_element (const exchange_t *self, const flight_t *flight)
{
    return flight->chunk * chunk_elements (self->view.aggregation.chunk_bytes);
}

size_t exchange_count (const exchange_t *self, const flight_t *flight)
{
    return chunk_count (flight->open->call->terms.count, self->view.aggregation.chunk_bytes,
                        flight->chunk);
}

flight_t *exchange_new_flight (const exchange_t *self, context_t *ctx, open_t *open, uint64_t chunk,
                               push_mode_t mode, chunk_push_t *ret_push)
{
    const contributor_call_t *call = open->call;
    flight_t *flight = memory_new (sizeof (*flight));
    *flight = (flight_t){.open = open,
                         .series = open->series,
                         .chunk = chunk,
                         .begun_ns = context_now (ctx),
                         .delivered = self->window.delivered};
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
    open->series->users++;
    return flight;
}

void exchange_end_loan (flight_t *flight)
{
    if (flight->payload && payload_is_loan (flight->payload))
        loan_end (&flight->payload);
}

void exchange_free_flight (exchange_t *self, flight_t *flight)
{
    exchange_end_loan (flight);
    self->giving -= flight->given_ns != 0;
    if (flight->staged)
        memory_client_free (self->args->memory, flight->staged);
    payload_release (&flight->payload);
    flight->series->users--;
    free (flight);
}

void exchange_send (exchange_t *self, context_t *ctx, flight_t *flight, const chunk_push_t *push)
{
    if (push->combined != flight->open->combined) { /* the call contributes alone meanwhile */
        flight->open->flights--;
        exchange_free_flight (self, flight);
        return;
    }
    const size_t part = part_of (self, flight->chunk);
    const bool merges = push->terms.timeline && push->terms.step && push->mode == PUSH_CONTRIBUTE;
    uplink_start (&self->up, ctx,
                  &(transfer_t){.push = *push,
                                .context = flight,
                                .bytes = exchange_count (self, flight) * sizeof (float),
                                .peer = part,
                                .detour = merges ? self->view.aggregation.shards + part : 0});
}

void exchange_send_empty (exchange_t *self, context_t *ctx, flight_t *flight,
                          const chunk_push_t *push)
{
    uplink_send (&self->up, ctx, part_of (self, flight->chunk), push, flight, 0);
}

void exchange_cancel_flights (exchange_t *self, open_t *open, bool all)
{
    for (size_t i = 0; open->flights && i < self->up.transfers.count; i++) {
        transfer_t *transfer = self->up.transfers.items[i];
        flight_t *flight = transfer ? transfer->context : NULL;
        if (!flight || flight->open != open || !(all || transfer->push.announces))
            continue;
        open->flights--;
        flight->staged = NULL; /* an aggregator may still read it */
        if (flight->is_lent)
            flight->payload = NULL;
        uplink_cancel (&self->up, transfer);
    }
}
