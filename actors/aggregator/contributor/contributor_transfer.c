/*  contributor_transfer - watches the calls that move the rank's model, and tells how far they are */
#include "actors/aggregator/contributor/contributor_transfer.h"

#include "actors/aggregator/contributor/contributor_first.h"
#include "actors/aggregator/kernels/kernel.h"

enum {
    MODEL_BYTES_MIN = 65536, /* a smaller call has a table or a checksum */
    REPORT_MS = 1000,
    SAY_MS = 15000, /* until the first line; each further one comes after twice the time */
};

/*  The meter takes 0 for "never". */
static int64_t meter_now (const context_t *ctx)
{
    return context_now (ctx) + 1;
}

static transfer_sample_t sample_calls (const transfer_watch_t *self, const exchange_t *exchange)
{
    transfer_sample_t sample = {
        .model = exchange->model.merges ? exchange->model.parameters * sizeof (float) : 0,
        .is_whole = self->catches_up};
    for (size_t i = 0; i < exchange->open.count; i++) {
        const open_t *open = exchange->open.items[i];
        const contributor_call_t *call = open->call;
        const uint64_t bytes = call->terms.count * kernel_size ((data_type_t)call->terms.type);
        if (bytes < MODEL_BYTES_MIN || !(call->reads || (self->catches_up && call->merge.sent)))
            continue;
        const uint64_t done = (open->done - open->missing) * exchange->view.aggregation.chunk_bytes;
        sample.started += open->order >= self->orders ? bytes : 0;
        sample.missing += done < bytes ? bytes - done : 0;
    }
    return sample;
}

static const char *name_transfer (const transfer_watch_t *self, const exchange_t *exchange)
{
    if (self->catches_up)
        return "this rank catches up with the model of the group";
    for (size_t i = 0; i < exchange->open.count; i++)
        if (first_only_gives (exchange->open.items[i]))
            return "this rank gives the model to the aggregators; its exchanges follow";
    return "this rank waits for the transfer of the model";
}

static void say_progress (transfer_watch_t *self, const exchange_t *exchange, context_t *ctx)
{
    const int64_t age_ns = transfer_meter_age_ns (&self->meter, meter_now (ctx));
    if (age_ns < self->said_age_ns)
        self->said_age_ns = 0;
    if (age_ns < MS_TO_NS (SAY_MS) || age_ns < 2 * self->said_age_ns)
        return;
    self->said_age_ns = age_ns;
    log_warning (exchange_notices (exchange, ctx), name_transfer (self, exchange),
                 LOG_TEXT ("done", model_transfer_describe (&self->meter.transfer).text));
}

void transfer_watch_tick (transfer_watch_t *self, const exchange_t *exchange, context_t *ctx)
{
    contributor_shared_t *shared = exchange->args->shared;
    const bool catches_up = atomic_load (&shared->catches_up);
    if (catches_up != self->catches_up)
        transfer_meter_end (&self->meter);
    self->catches_up = catches_up;
    const transfer_sample_t sample = sample_calls (self, exchange);
    self->orders = exchange->orders;
    transfer_meter_take (&self->meter, &sample, meter_now (ctx));
    atomic_store (&shared->open_calls, exchange->open.count);
    atomic_store (&shared->transfer_done, self->meter.transfer.bytes_done);
    atomic_store (&shared->transfer_total, self->meter.transfer.bytes_total);
    atomic_store (&shared->transfer_left_ms, self->meter.transfer.left_ms);
    say_progress (self, exchange, ctx);
}

model_transfer_t transfer_watch_report (const transfer_watch_t *self, const context_t *ctx)
{
    return transfer_meter_age_ns (&self->meter, meter_now (ctx)) >= MS_TO_NS (REPORT_MS)
               ? self->meter.transfer
               : (model_transfer_t){0};
}
