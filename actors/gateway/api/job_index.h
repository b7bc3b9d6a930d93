/*  job_index - the ids and phases of all jobs, in the order of their submission

    Reading all jobs from the ledger takes long. So the gateway keeps these fields in memory, and
    updates them from the events since the last call.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "runtime/array.h"

enum { JOB_PHASE_COUNT = JOB_TIMED_OUT + 1 };

typedef struct {
    char id[64]; /* "": there is no such job */
    job_phase_t phase;
    bool awaits_outputs; /* it has outputs, and has not started yet */
    uint64_t owner; /* job_index_hash of its name */
} job_entry_t;

typedef struct {
    ARRAY (job_entry_t) jobs;         /* the job with number n is entry n - 1 */
    uint64_t counts[JOB_PHASE_COUNT]; /* jobs in each phase */
    /*  Numbers of the jobs whose outputs may be on workers. The reader removes those where they are not. */
    ARRAY (uint64_t) keeping;
    uint64_t event; /* log index of the newest event that is included; 0: nothing was read */
} job_index_t;

/*  Updates the index to the state of the ledger. Returns -1 if the ledger is damaged. */
int job_index_refresh (job_index_t *self, tables_txn_t *txn, nexus_error_t *error);
void job_index_free (job_index_t *self);
uint64_t job_index_hash (const char *owner);
