/*  membership - the size of an elastic job, and the share of each rank in its batches */
#pragma once

#include "actors/protocol/messages/api.h"
#include "storage/tables.h"

/*  The points of the metrics of batch_counts.h. */
typedef struct {
    const metric_point_t *batches, *speeds;
    size_t batch_count, speed_count;
} batch_points_t;

/*  Fills *out from the points. Pure. Returns -1 if the arena is full. */
int membership_count (const job_t *job, const task_t *tasks, size_t count,
                      const batch_points_t *points, arena_t *arena, job_membership_t *out);

/*  Does the same with the points of the ledger; ranks on unreachable workers do not count as running.
    Leaves *out as it is if the job is not elastic. */
int membership_read (tables_txn_t *txn, const job_t *job, const task_t *tasks, size_t count,
                     arena_t *arena, job_membership_t *out, nexus_error_t *error);
