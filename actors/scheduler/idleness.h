/*  idleness - since when workers have had no rank, no aggregator and no kept outputs

    The times are in the leader's memory, so a worker that becomes idle costs no entry in the Raft log.
    A new leader begins to count again: a worker is never reported as idle for longer than it was.
*/
#pragma once

#include "actors/protocol/messages/scaling.h"
#include "actors/scheduler/cluster_state.h"
#include "actors/scheduler/worker_sync.h"

typedef struct {
    record_key_t key;
    int64_t since_ms;      /* by the cluster clock; 0: it has ranks or aggregators */
    int64_t kept_until_ms; /* time of day until which it keeps outputs */
    int64_t lost_since_ms; /* by the cluster clock; 0: it is not lost */
    int64_t active_since_ms; /* by the cluster clock; 0: it is not active */
} worker_idleness_t;

/*  All zero: it knows nothing. */
typedef struct {
    worker_idleness_t *workers; /* in the order of the cluster's workers */
    size_t worker_count;
} idleness_t;

/*  Call it after each cluster_state_read, with the same transaction. The first call reads all ranks
    in the ledger; later ones read those of the jobs that have changed. Returns -1 if a row is
    damaged. */
int idleness_follow (idleness_t *self, const cluster_state_t *cluster, tables_txn_t *txn,
                     int64_t clock_ms, nexus_error_t *error);
void idleness_clear (idleness_t *self);

/*  Returns for how long the worker with this index has been idle; -1 if it is not. */
int64_t idleness_of (const idleness_t *self, const cluster_state_t *cluster, size_t index,
                     const worker_sync_t *reports, int64_t clock_ms, int64_t time_ms);
/*  Sets out->idle and out->omitted_workers. They point into the arena and into cluster. A worker that
    still sends logs to the masters is left out. Returns -1 if the arena is full. */
int idleness_list (const idleness_t *self, const cluster_state_t *cluster,
                   const worker_sync_t *reports, int64_t clock_ms, int64_t time_ms, arena_t *arena,
                   scaling_t *out);
