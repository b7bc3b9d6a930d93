/*  job_secrets - decrypts the secrets of jobs for their workers

    Ranks that run keep the values with which they have started. A job fails if one of its ranks must
    start and cannot get a secret. But a master that has slept through a rotation of the root may
    lead before it has the new key. So the jobs wait for such a key, for half a minute.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"
#include "transport/roots.h"

typedef struct {
    const roots_t *roots; /* borrowed; may be NULL if no job has secrets */
    bool waits;           /* for a root key: call job_secrets_read again soon */
    bool lacks;           /* a root key that the ledger names, at the last read */
    int64_t since_ns, read_ns;
} job_secrets_t;

/*  Sets secrets and secrets_problem of each job. Call it after each cluster_state_read. Returns -1 if
    the ledger cannot be read. */
int job_secrets_read (job_secrets_t *self, cluster_state_t *cluster, tables_txn_t *txn,
                      int64_t now_ns, nexus_error_t *error);

/*  Returns true if the job must fail because it lacks a secret, and fills in *ret_end without its
    time. */
bool job_secrets_end (const job_secrets_t *self, const cluster_job_t *job, end_job_t *ret_end);
