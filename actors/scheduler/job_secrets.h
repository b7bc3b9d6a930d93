/*  job_secrets - decrypts the secrets of jobs for their workers

    Ranks that run keep the values with which they have started. A job fails if one of its ranks must
    start and cannot get a secret.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"
#include "transport/identity.h"

/*  Sets secrets and secrets_problem of each job. Call it after each cluster_state_read. root may be
    NULL if no job has secrets. Returns -1 if the ledger cannot be read. */
int job_secrets_read (cluster_state_t *cluster, tables_txn_t *txn, const cluster_root_t *root,
                      nexus_error_t *error);

/*  Returns true if the job must fail because it lacks a secret, and fills in *ret_end without its
    time. */
bool job_secrets_end (const cluster_job_t *job, end_job_t *ret_end);
