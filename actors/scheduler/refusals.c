/*  refusals - says why workers that suit a job do not get it: their owners, trust, images, or releases */
#include "actors/scheduler/refusals.h"

#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/scheduler/tenancy.h"

/*  A later one is likelier to end. */
typedef enum {
    REFUSAL_NONE,
    REFUSAL_CONSENT,
    REFUSAL_IMAGE,
    REFUSAL_RELEASE,
    REFUSAL_PAUSE,
    REFUSAL_TENANT
} refusal_t;

static bool bars_image (const worker_t *worker, const job_spec_t *spec)
{
    return job_has_image (spec) && *worker->protection.no_images;
}

static refusal_t find_refusal (const cluster_worker_t *candidate, const cluster_job_t *job,
                               bool for_hosts)
{
    const worker_t *worker = &candidate->worker;
    const job_spec_t *spec = &job->job.spec;
    const consent_t consent = consent_find (worker, &job->job);
    const bool is_paused = worker->protection.paused;
    if ((worker->state != WORKER_ACTIVE && !is_paused) || consent == CONSENT_NOT_NAMED ||
        !job_matches (spec, worker->site, for_hosts ? &spec->resources : &worker->resources) ||
        !(for_hosts ? worker_can_host (worker, spec) : constraints_accept_worker (spec, worker)))
        return REFUSAL_NONE;
    if (consent != CONSENT_GIVEN)
        return REFUSAL_CONSENT;
    if (!for_hosts && bars_image (worker, spec))
        return REFUSAL_IMAGE;
    if (!for_hosts && !cluster_worker_has_release (candidate, job))
        return REFUSAL_RELEASE;
    if (is_paused)
        return REFUSAL_PAUSE;
    return tenancy_admits (candidate, job) ? REFUSAL_NONE : REFUSAL_TENANT;
}

static const char *describe_refusal (refusal_t refusal, const worker_t *worker,
                                     const cluster_job_t *job, arena_t *arena)
{
    if (refusal == REFUSAL_CONSENT)
        return consent_explain (worker, &job->job, arena);
    if (refusal == REFUSAL_RELEASE)
        return arena_printf (arena,
                             "all ranks need Nexus 0.%u, but worker %s has 0.%u: upgrade the older "
                             "workers",
                             (unsigned)(job->release ? job->release : job->job.release),
                             worker->name, (unsigned)worker->release);
    if (refusal == REFUSAL_IMAGE)
        return arena_printf (arena, "worker %s cannot run images: %s", worker->name,
                             worker->protection.no_images);
    return arena_printf (arena, "worker %s %s", worker->name,
                         refusal == REFUSAL_PAUSE
                             ? "is " PAUSE_REASON ", who can run nexus worker resume"
                             : "serves one user at a time, and another user's jobs must end first");
}

const char *refusals_explain (const cluster_state_t *cluster, const cluster_job_t *job,
                              bool for_hosts, arena_t *arena)
{
    refusal_t best = REFUSAL_NONE;
    const worker_t *example = NULL;
    size_t more = 0;
    for (size_t i = 0; i < cluster->worker_count; i++) {
        const refusal_t refusal = find_refusal (&cluster->workers[i], job, for_hosts);
        more += refusal == best;
        if (refusal > best) {
            best = refusal;
            example = &cluster->workers[i].worker;
            more = 0;
        }
    }
    const char *text = example ? describe_refusal (best, example, job, arena) : NULL;
    return text && more ? arena_printf (arena, "%s (likewise %zu more)", text, more) : text;
}
