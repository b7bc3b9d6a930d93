/*  obstacles - finds out whether a new key of a worker would disturb a job

    The other workers of its jobs must learn the new key. A silent one learns it only over a
    connection that is still open.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "runtime/array.h"

typedef struct {
    const char *job_id;
    const worker_t *worker;
} obstacle_t;

typedef struct {
    worker_t *workers; /* all of the ledger */
    size_t count;

    /*  Private. */
    tables_txn_t *txn;
    arena_t arena;
    bool is_listed;
    ARRAY (obstacle_t) list; /* the jobs of silent workers */
} obstacles_t;

/*  Reads the workers. txn must outlive self. Call obstacles_free also after an error. */
int obstacles_read (obstacles_t *self, tables_txn_t *txn, nexus_error_t *error);
void obstacles_free (obstacles_t *self);

/*  Returns true if the worker, and all workers of its jobs, are up. */
bool obstacles_is_good_time (obstacles_t *self, const worker_t *worker);
