/*  contributor_metrics - metric values and measurements on their way to the agent */
#pragma once

#include "actors/aggregator/contributor/contributor_transfer.h"
#include "actors/aggregator/contributor/step_meter.h"

enum { POINTS_MAX = 1024 };

typedef struct {
    char name[64];
    uint64_t step;
    double value;
    int64_t time_ms;
    int64_t reported_at;
} point_t;

/*  What the communicator has reported last. */
typedef struct {
    char waits_for[300]; /* "": it has no open call */
    int64_t progress_ns;
    int64_t said_ns;  /* when the log has named this wait last; 0: never */
    int64_t usual_ns; /* the longest wait that the log has named, and that has ended */
} communicator_state_t;

typedef struct {
    exchange_t *exchange; /* what is measured */
    communicator_state_t communicator;
    transfer_watch_t transfer;
    step_meter_t steps;
    point_t points[POINTS_MAX];
    size_t point_count;
    size_t points_sent;
    uint64_t metrics_request; /* 0: none */
    int64_t metrics_at;
    uint64_t traffic_told, progress_told;
    bool transfer_told; /* the agent may show one */
    uint64_t profile_told; /* the last measurement that the agent has */
    bool stall_told;
    int64_t profile_at;
    uint64_t batches_told;
    int64_t batches_at; /* when they were counted; 0: the rank does not train */
    int64_t batch_ns;   /* how long one took then */
} rank_metrics_t;

void rank_metrics_report (rank_metrics_t *self, context_t *ctx, const contributor_report_t *report);
void rank_metrics_take_progress (rank_metrics_t *self, context_t *ctx,
                                 const exchange_progress_t *report);
/*  Reports the batches of an elastic job (batch_counts.h) every few seconds; with ends, at once. */
void rank_metrics_count_batches (rank_metrics_t *self, context_t *ctx, bool ends);
/*  Reads what the program has told about its steps. Call it at each tick. */
void rank_metrics_measure_steps (rank_metrics_t *self, const context_t *ctx);
void rank_metrics_flush (rank_metrics_t *self, context_t *ctx);
void rank_metrics_answer (rank_metrics_t *self, const message_t *message);
bool rank_metrics_delivered (const rank_metrics_t *self);
/*  Sends the agent the last measurement, if it is new, and whether the calls make progress. */
void rank_metrics_send_profile (rank_metrics_t *self, context_t *ctx);
