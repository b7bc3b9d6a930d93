/*  metric_queue - the metric values of ranks on their way to the leader */
#include "actors/agent/metric_queue.h"

#include "actors/protocol/rules/metric_name.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    POINTS_MAX = 4096,
    POINTS_SENT_MAX = 1024, /* in one request */
    REQUEST_MS = 10000,
    AGAIN_MS = 1000, /* pause after a failed request */
};

static void check_queue (const metric_queue_t *self)
{
    assert (self->sent <= self->points.count);
    assert (self->request || !self->sent);
}

/*  Removes the oldest values. Some of them may be part of the open request. */
static void drop_points (metric_queue_t *self, size_t count)
{
    self->points.count -= count;
    self->sent -= count < self->sent ? count : self->sent;
    memmove (self->points.items, self->points.items + count,
             self->points.count * sizeof (*self->points.items));
}

static void add_point (metric_queue_t *self, context_t *ctx, const metric_report_t *report)
{
    queued_point_t *queued = array_add (&self->points);
    *queued = (queued_point_t){.point = report->point, .rank = report->rank};
    (void)snprintf (queued->job_id, sizeof (queued->job_id), "%s", report->job_id);
    (void)snprintf (queued->name, sizeof (queued->name), "%s", report->point.name);
    if (!queued->point.time_ms)
        queued->point.time_ms = context_wall_ms (ctx);
}

static metric_report_t describe_point (const queued_point_t *queued)
{
    metric_report_t report = {queued->job_id, queued->point, queued->rank};
    report.point.name = queued->name;
    return report;
}

void metric_queue_add (metric_queue_t *self, context_t *ctx, const char *job_id, uint64_t rank,
                       const task_metrics_t *metrics)
{
    const size_t count = self->points.count + metrics->points.count;
    if (count > POINTS_MAX)
        drop_points (self, count - POINTS_MAX);
    for (size_t i = 0; i < metrics->points.count; i++)
        if (metric_name_valid (metrics->points.items[i].name))
            add_point (self, ctx, &(metric_report_t){job_id, metrics->points.items[i], rank});
    check_queue (self);
}

void metric_queue_send (metric_queue_t *self, context_t *ctx, const record_key_t *leader)
{
    if (!self->points.count || self->request || context_now (ctx) < self->again_ns)
        return;
    self->sent = self->points.count < POINTS_SENT_MAX ? self->points.count : POINTS_SENT_MAX;
    worker_metrics_t metrics = {
        .points = {memory_new (self->sent * sizeof (metric_report_t)), self->sent}};
    for (size_t i = 0; i < self->sent; i++)
        metrics.points.items[i] = describe_point (&self->points.items[i]);
    const address_t to = address_remote (leader, "scheduler", 0);
    self->request = context_request (ctx, &to, &worker_metrics_record, &metrics, REQUEST_MS);
    free (metrics.points.items);
    check_queue (self);
}

void metric_queue_take_reply (metric_queue_t *self, context_t *ctx, const message_t *reply)
{
    if (reply->correlation != self->request)
        return;
    self->request = 0;
    if (message_body (reply, done))
        drop_points (self, self->sent);
    else
        self->again_ns = context_now (ctx) + MS_TO_NS (AGAIN_MS);
    self->sent = 0;
}

void metric_queue_leave (const metric_queue_t *self, adoption_t *adoption)
{
    for (size_t i = 0; i < self->points.count; i++) {
        metric_report_t report = describe_point (&self->points.items[i]);
        adoption_put (adoption, &worker_metrics_record, &(worker_metrics_t){{&report, 1}});
    }
}

void metric_queue_adopt (metric_queue_t *self, context_t *ctx, const adoption_t *adoption)
{
    ADOPTION_EACH (item, adoption, worker_metrics, 0) {
        const worker_metrics_t *metrics = item->body;
        for (size_t i = 0; i < metrics->points.count; i++)
            add_point (self, ctx, &metrics->points.items[i]);
    }
}

void metric_queue_free (metric_queue_t *self)
{
    array_free (&self->points);
}
