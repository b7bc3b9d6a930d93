/*  parked - finds out whether a worker only keeps aggregators of preempted jobs

    Such aggregators are parked: they hold the state of a job that is queued, and do no work. A drain
    that lets jobs finish moves them to other workers (actors/ledger/sharing.c).
*/
#pragma once

#include "actors/protocol/messages/api.h"
#include "cli/client/client.h"

typedef enum {
    PARKED_NO,      /* the worker has other work, or none */
    PARKED_MOVABLE, /* other workers can take all its aggregators */
    PARKED_STUCK    /* no other worker can take those of job_id */
} parked_state_t;

typedef struct {
    parked_state_t state;
    const char *job_id; /* points into the worker's status */
} parked_t;

/*  Asks the cluster only if the worker has aggregators and no rank. workers lists all workers. */
int parked_find (client_t *client, const worker_status_t *status, const worker_list_t *workers,
                 parked_t *ret_parked, nexus_error_t *error);
