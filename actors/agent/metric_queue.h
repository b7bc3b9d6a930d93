/*  metric_queue - the metric values of ranks on their way to the leader

    They travel in one request at a time, and not in the reports, so that reports stay small. If too many
    wait, the oldest are dropped. Belongs to the agent.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/adoption.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"

typedef struct {
    char job_id[64];
    uint64_t rank;
    char name[64];
    metric_point_t point; /* its name is the text above */
} queued_point_t;

/*  All zero: empty. */
typedef struct {
    ARRAY (queued_point_t) points; /* oldest first */
    size_t sent;                   /* so many of the first points are in the open request */
    uint64_t request;              /* 0: none is open */
    int64_t again_ns;              /* no request before this time */
} metric_queue_t;

/*  Adds the values that have valid names. */
void metric_queue_add (metric_queue_t *self, context_t *ctx, const char *job_id, uint64_t rank,
                       const task_metrics_t *metrics);
/*  Sends the next request, if one is due. */
void metric_queue_send (metric_queue_t *self, context_t *ctx, const record_key_t *leader);
/*  Takes any reply to the agent. */
void metric_queue_take_reply (metric_queue_t *self, context_t *ctx, const message_t *reply);

/*  These two keep the values through a restart of the worker. */
void metric_queue_leave (const metric_queue_t *self, adoption_t *adoption);
void metric_queue_adopt (metric_queue_t *self, context_t *ctx, const adoption_t *adoption);

void metric_queue_free (metric_queue_t *self);
