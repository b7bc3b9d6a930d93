/*  consent - whether a job trusts a worker, and whether the worker's owner accepts the job

    Pure. It holds for ranks and for aggregators, in the scheduler and in the ledger.

    A join token proves nothing about a machine, and its bearer chooses the name. So a name in
    constraints.workers means only the worker that had it at the submission.

    Any machine can join with an invitation. It is a guest, and gets secrets only from users that have named it.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

/*  A worker is paused while its directory has this file. */
#define PAUSE_FILE   "paused"
#define PAUSE_REASON "paused by its owner"

typedef enum {
    CONSENT_GIVEN,
    CONSENT_NOT_NAMED, /* in constraints.workers */
    CONSENT_TOOK_NAME,
    CONSENT_JOINED_LATER,
    CONSENT_NOT_A_USER, /* in protection.users */
    CONSENT_GUEST       /* the job has secrets */
} consent_t;

consent_t consent_find (const worker_t *worker, const job_t *job);

static inline bool consent_is_given (const worker_t *worker, const job_t *job)
{
    return consent_find (worker, job) == CONSENT_GIVEN;
}

/*  Returns true if the worker's owner accepts the jobs of this user. */
bool consent_accepts_user (const worker_t *worker, const char *user);
/*  Returns the cause and the remedy in the arena; NULL for CONSENT_GIVEN and CONSENT_NOT_NAMED. */
const char *consent_explain (const worker_t *worker, const job_t *job, arena_t *arena);
