/*  consent - whether a job trusts a worker, and whether the worker's owner accepts the job */
#include "actors/protocol/rules/consent.h"

#include <string.h>

/*  An empty list permits all. */
static bool permits (const record_strings_t *names, const char *name)
{
    return !names->count || record_strings_has (names, name);
}

bool consent_accepts_user (const worker_t *worker, const char *user)
{
    return permits (&worker->protection.users, user_name (user));
}

consent_t consent_find (const worker_t *worker, const job_t *job)
{
    const record_strings_t *trusted = &job->spec.constraints.workers;
    if (!permits (trusted, worker->name))
        return CONSENT_NOT_NAMED;
    if (trusted->count && worker->took_name)
        return CONSENT_TOOK_NAME;
    if (trusted->count && job->number < worker->first_job)
        return CONSENT_JOINED_LATER;
    if (!consent_accepts_user (worker, job->owner))
        return CONSENT_NOT_A_USER;
    const bool is_named =
        trusted->count || record_strings_has (&worker->trusted_by, user_name (job->owner));
    return worker->guest && job->spec.secrets.count && !is_named ? CONSENT_GUEST : CONSENT_GIVEN;
}

const char *consent_explain (const worker_t *worker, const job_t *job, arena_t *arena)
{
    const consent_t consent = consent_find (worker, job);
    if (consent == CONSENT_TOOK_NAME)
        return arena_printf (arena,
                             "worker %s has taken the name of a former worker, so no job trusts "
                             "it: run nexus worker remove, let it join again, and submit again",
                             worker->name);
    if (consent == CONSENT_JOINED_LATER)
        return arena_printf (arena,
                             "worker %s has joined after the submission: if you trust it, submit "
                             "the job again",
                             worker->name);
    if (consent == CONSENT_NOT_A_USER)
        return arena_printf (arena,
                             "worker %s accepts no jobs of user %s: ask its owner (tasks.users)",
                             worker->name, user_name (job->owner));
    if (consent == CONSENT_GUEST)
        return arena_printf (arena,
                             "worker %s is a guest, and gets no job with secrets until you run: "
                             "nexus worker trust %s",
                             worker->name, worker->name);
    return NULL;
}
