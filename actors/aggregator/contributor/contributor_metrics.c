/*  contributor_metrics - metric values and measurements on their way to the agent

    Values wait until the agent has them. Of a name that is reported more often
    than once a second only the newest value of each second goes.
*/
#include "actors/aggregator/contributor/contributor_metrics.h"

#include "actors/protocol/messages/batch_counts.h"

#include <stdio.h>
#include <string.h>

enum { STALL_MS = 3000, SAY_MS = 15000, AGAIN_MS = 600000, BATCHES_MS = 5000 };

/*  The last waiting value of that name that is not on its way. */
static point_t *newest_of (rank_metrics_t *self, const char *name)
{
    for (size_t i = self->point_count; i > self->points_sent; i--)
        if (strcmp (self->points[i - 1].name, name) == 0)
            return &self->points[i - 1];
    return NULL;
}

void rank_metrics_report (rank_metrics_t *self, context_t *ctx, const contributor_report_t *report)
{
    int64_t now = context_now (ctx);
    point_t *point = newest_of (self, report->name);
    if (!point || now - point->reported_at >= MS_TO_NS (1000)) {
        if (self->point_count == POINTS_MAX) {
            if (self->points_sent == POINTS_MAX)
                return;
            size_t oldest = self->points_sent;
            self->point_count--;
            memmove (&self->points[oldest], &self->points[oldest + 1],
                     (self->point_count - oldest) * sizeof (point_t));
        }
        point = &self->points[self->point_count++];
        point->reported_at = now;
        snprintf (point->name, sizeof (point->name), "%s", report->name);
    }
    point->step = report->step;
    point->value = report->value;
    point->time_ms = context_wall_ms (ctx);
}

static void report_count (rank_metrics_t *self, context_t *ctx, const char *name, double value)
{
    const contributor_args_t *args = self->exchange->args;
    contributor_report_t report = {
        .name = name, .step = batch_count_step (args->rank, args->attempt), .value = value};
    rank_metrics_report (self, ctx, &report);
}

void rank_metrics_count_batches (rank_metrics_t *self, context_t *ctx, bool ends)
{
    uint64_t batches = atomic_load (&self->exchange->args->shared->batches);
    uint64_t more = batches - self->batches_told;
    int64_t took_ns = context_now (ctx) - self->batches_at;
    if (!more) {
        if (self->batches_at && took_ns > MS_TO_NS (BATCHES_MS) + 3 * self->batch_ns) {
            report_count (self, ctx, METRIC_BATCHES_PER_S, 0);
            self->batch_ns = took_ns; /* its batches may just be that long */
            self->batches_at = 0;
        }
        return;
    }
    if (self->batches_at && took_ns < MS_TO_NS (BATCHES_MS) && !ends)
        return;
    report_count (self, ctx, METRIC_BATCHES, (double)batches);
    if (self->batches_at && !ends) {
        report_count (self, ctx, METRIC_BATCHES_PER_S, 1e9 * (double)more / (double)took_ns);
        self->batch_ns = took_ns / (int64_t)more;
    }
    self->batches_told = batches;
    self->batches_at = context_now (ctx);
}

static bool counts_steps (const rank_metrics_t *self)
{
    return atomic_load (&self->exchange->args->shared->steps.counts);
}

void rank_metrics_measure_steps (rank_metrics_t *self, const context_t *ctx)
{
    if (!counts_steps (self))
        return;
    const contributor_shared_t *shared = self->exchange->args->shared;
    const int64_t now_ns = context_now (ctx);
    const step_mark_t mark = {.now_ns = now_ns,
                              .epoch = atomic_load (&shared->epoch),
                              .steps = atomic_load (&shared->steps.steps),
                              .done = atomic_load (&shared->steps.done),
                              .total = atomic_load (&shared->steps.total),
                              .between_ns = stopwatch_read (&shared->steps.between_ns, now_ns),
                              .exchange_ns = stopwatch_read (&shared->steps.exchange_ns, now_ns),
                              .skipping_ns = stopwatch_read (&shared->steps.skipping_ns, now_ns),
                              .blocked_ns = exchange_blocked_ns (self->exchange),
                              .coordinator_ns = atomic_load (&shared->steps.coordinator_ns),
                              .answered_ns = self->exchange->profiler.all_answered_ns,
                              .waited_ns = self->exchange->profiler.all_waited_ns};
    step_meter_tick (&self->steps, &mark);
}

/*  Adds what the program has said to what the meter has measured. */
static step_figures_t read_steps (const rank_metrics_t *self)
{
    const step_counters_t *counters = &self->exchange->args->shared->steps;
    step_figures_t figures = step_meter_read (&self->steps);
    figures.merges = atomic_load (&counters->merges);
    figures.unmerged_percent = atomic_load (&counters->unmerged_percent);
    figures.needed_rate = atomic_load (&counters->needed_rate);
    figures.speed_up = atomic_load (&counters->speed_up);
    figures.epoch = atomic_load (&counters->epoch);
    figures.step = atomic_load (&counters->step);
    return figures;
}

static uint64_t traffic (const rank_metrics_t *self)
{
    return atomic_load (&self->exchange->args->shared->pushed) +
           atomic_load (&self->exchange->args->shared->pulled);
}

bool rank_metrics_delivered (const rank_metrics_t *self)
{
    const step_counters_t *counters = &self->exchange->args->shared->steps;
    return self->point_count == 0 && !self->metrics_request &&
           self->traffic_told == traffic (self) &&
           self->progress_told == atomic_load (&counters->progress);
}

/*  The masters compare it with the progress of a checkpoint, so it must not be the higher estimate. */
static uint64_t find_common_progress (const rank_metrics_t *self)
{
    const contributor_shared_t *shared = self->exchange->args->shared;
    const uint64_t noted = atomic_load (&shared->steps.common);
    const uint64_t in_base = atomic_load (&shared->base_progress);
    return atomic_load (&shared->batches) && in_base < noted ? in_base : noted;
}

void rank_metrics_flush (rank_metrics_t *self, context_t *ctx)
{
    const model_transfer_t transfer = transfer_watch_report (&self->transfer, ctx);
    const bool tells_transfer = transfer.bytes_total || self->transfer_told;
    const bool tells_steps = counts_steps (self);
    if (self->metrics_request || (rank_metrics_delivered (self) && !tells_transfer && !tells_steps))
        return;
    metric_point_t points[POINTS_MAX];
    task_metrics_t metrics = {.points = {points, self->point_count},
                              .bytes_pushed = atomic_load (&self->exchange->args->shared->pushed),
                              .bytes_pulled = atomic_load (&self->exchange->args->shared->pulled),
                              .transfer = transfer};
    if (tells_steps)
        metrics.steps = read_steps (self);
    metrics.trained.common = find_common_progress (self);
    metrics.trained.progress = atomic_load (&self->exchange->args->shared->steps.progress);
    self->progress_told = metrics.trained.progress;
    for (size_t i = 0; i < self->point_count; i++)
        points[i] = (metric_point_t){self->points[i].name, self->points[i].step,
                                     self->points[i].value, self->points[i].time_ms};
    self->points_sent = self->point_count;
    self->traffic_told = metrics.bytes_pushed + metrics.bytes_pulled;
    self->transfer_told = transfer.bytes_total;
    self->metrics_at = context_now (ctx);
    self->metrics_request =
        context_request (ctx, &self->exchange->agent, &task_metrics_record, &metrics, 2000);
}

void rank_metrics_answer (rank_metrics_t *self, const message_t *message)
{
    if (!self->metrics_request || message->correlation != self->metrics_request)
        return;
    self->metrics_request = 0;
    if (message_body (message, done)) {
        self->point_count -= self->points_sent;
        memmove (self->points, self->points + self->points_sent,
                 self->point_count * sizeof (point_t));
    } else {
        self->traffic_told = self->progress_told = 0;
    }
    self->points_sent = 0;
}

/*  Names a long wait for which the cluster knows no cause, such as a deadlock of the program. A
    program whose steps always take that long gets one line, not one in each step. */
static void log_wait (rank_metrics_t *self, context_t *ctx)
{
    communicator_state_t *state = &self->communicator;
    int64_t now = context_now (ctx), idle_ns = now - state->progress_ns;
    bool is_due = state->said_ns ? now - state->said_ns >= MS_TO_NS (AGAIN_MS)
                                 : idle_ns >= MS_TO_NS (SAY_MS) && idle_ns >= 2 * state->usual_ns;
    if (!is_due || !state->waits_for[0] || self->exchange->deadlines.cause[0])
        return;
    log_warning (exchange_notices (self->exchange, ctx), "this rank waits",
                 LOG_TEXT ("for", state->waits_for),
                 LOG_INT ("waited_s", NS_TO_MS (idle_ns) / 1000));
    state->said_ns = now;
}

static void log_end_of_wait (rank_metrics_t *self, context_t *ctx)
{
    communicator_state_t *state = &self->communicator;
    int64_t took_ns = context_now (ctx) - state->progress_ns;
    log_warning (exchange_notices (self->exchange, ctx), "this rank waits no longer",
                 LOG_INT ("waited_s", NS_TO_MS (took_ns) / 1000));
    state->usual_ns = took_ns < MS_TO_NS (AGAIN_MS) / 2 ? took_ns : MS_TO_NS (AGAIN_MS) / 2;
    state->said_ns = 0;
}

void rank_metrics_take_progress (rank_metrics_t *self, context_t *ctx,
                                 const exchange_progress_t *report)
{
    communicator_state_t *state = &self->communicator;
    int64_t now = context_now (ctx);
    if (state->said_ns && report->idle_ms < SAY_MS)
        log_end_of_wait (self, ctx);
    snprintf (state->waits_for, sizeof (state->waits_for), "%s",
              report->waits_for ? report->waits_for : "");
    state->progress_ns = now - MS_TO_NS (report->idle_ms);
    log_wait (self, ctx);
    profiler_note_calls (&self->exchange->profiler, now, exchange_blocked_ns (self->exchange));
    profiler_add_traffic (&self->exchange->profiler, false, CODEC_NONE, report->sent_within,
                          report->received_within);
    profiler_add_traffic (&self->exchange->profiler, true, CODEC_NONE, report->sent_between,
                          report->received_between);
    if (report->calls)
        deadlines_log_success (&self->exchange->deadlines, exchange_notices (self->exchange, ctx),
                               now);
}

/*  Returns for how long no call has made progress; 0: not for long. */
static int64_t find_stall (const rank_metrics_t *self, context_t *ctx)
{
    bool communicates = self->communicator.waits_for[0];
    int64_t last_ns = communicates ? self->communicator.progress_ns : 0;
    for (size_t i = 0; i < self->exchange->open.count; i++)
        if (self->exchange->open.items[i]->progress_ns > last_ns)
            last_ns = self->exchange->open.items[i]->progress_ns;
    int64_t stall_ms =
        self->exchange->open.count || communicates ? NS_TO_MS (context_now (ctx) - last_ns) : 0;
    return stall_ms >= STALL_MS ? stall_ms : 0;
}

void rank_metrics_send_profile (rank_metrics_t *self, context_t *ctx)
{
    exchange_profile_t profile = self->exchange->profiler.result;
    self->profile_at = context_now (ctx);
    int64_t stall_ms = find_stall (self, ctx);
    /*  The agent must not take a slow call for a hang. */
    const bool is_in_call = self->exchange->open.count || self->communicator.waits_for[0];
    if (!is_in_call && !self->stall_told &&
        self->profile_told == self->exchange->profiler.measurement)
        return;
    profile.rank = self->exchange->args->rank;
    profile.stalled_ms = (uint64_t)stall_ms;
    profile.waits_for = stall_ms ? self->communicator.waits_for : "";
    codec_auto_describe (&self->exchange->encoding, &profile);
    self->stall_told = stall_ms != 0;
    self->profile_told = self->exchange->profiler.measurement;
    context_send (ctx, &self->exchange->agent, &exchange_profile_record, &profile);
}
