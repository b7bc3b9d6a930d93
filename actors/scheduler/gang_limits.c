/*  gang_limits - which workers may run the ranks of a job together, and how many ranks fit there */
#include "actors/scheduler/gang_limits.h"

#include "actors/protocol/rules/upgrade.h"
#include "actors/protocol/rules/failures.h"
#include "actors/scheduler/devices.h"
#include "actors/scheduler/resources.h"

/*  ---- counting -------------------------------------------------------------------------- */

size_t gang_limits_count_at (const cluster_state_t *cluster, const cluster_job_t *job, size_t site,
                             bool now, size_t max)
{
    size_t ranks = 0;
    for (size_t i = 0; i < cluster->sites[site].worker_count && ranks < max; i++) {
        const size_t index = cluster->sites[site].workers[i];
        const cluster_worker_t *worker = &cluster->workers[index];
        if (now && !resources_fit (&worker->free, &job->job.spec.resources))
            continue;
        const resources_t room = now ? devices_room (worker, job) : devices_capacity (worker, job);
        const size_t fitting = resources_count_fitting (
            &room, &job->job.spec.resources, worker->gate == GATE_PROBE ? 1 : max - ranks);
        if (fitting && cluster_worker_is_allowed (cluster, index, job))
            ranks += fitting;
    }
    return ranks;
}

static size_t count_anywhere (const cluster_state_t *cluster, const cluster_job_t *job, bool now,
                              size_t max)
{
    size_t ranks = 0;
    for (size_t site = 0; site < cluster->site_count && ranks < max; site++)
        ranks += gang_limits_count_at (cluster, job, site, now, max - ranks);
    return ranks;
}

static bool could_hold (const resources_t *sum, const cluster_job_t *job, size_t ranks)
{
    return resources_count_fitting (sum, &job->job.spec.resources, ranks) == ranks;
}

/*  The sums spare most of thousands of waiting jobs a pass over the workers. */
static bool fits_one_site (const cluster_state_t *cluster, const cluster_job_t *job, bool now,
                           size_t ranks)
{
    if (!could_hold (&cluster->largest_site, job, ranks))
        return false;
    for (size_t site = 0; site < cluster->site_count; site++)
        if (could_hold (&cluster->sites[site].resources, job, ranks) &&
            gang_limits_count_at (cluster, job, site, now, ranks) == ranks)
            return true;
    return !ranks;
}

bool gang_limits_fit (const cluster_state_t *cluster, const cluster_job_t *job, bool now)
{
    return job->one_site ? fits_one_site (cluster, job, now, job->needed)
                         : count_anywhere (cluster, job, now, job->needed) == job->needed;
}

/*  ---- one release for all ranks --------------------------------------------------------- */

static void choose_release (const cluster_state_t *cluster, cluster_job_t *job)
{
    uint64_t best = 0;
    size_t most = 0;
    job->release = 0;
    if (cluster->oldest_release == cluster->newest_release || !upgrade_applies (&job->job.spec))
        return;
    for (uint64_t release = cluster->oldest_release; release <= cluster->newest_release; release++) {
        if (release < upgrade_get_release (&job->job))
            continue;
        job->release = release;
        const size_t ranks = count_anywhere (cluster, job, false, job->task_count);
        best = ranks >= most ? release : best;
        most = ranks >= most ? ranks : most;
    }
    job->release = best;
}

/*  ---- one site for all ranks ------------------------------------------------------------ */

/*  Returns true if all ranks start together, and the job does not ask for several sites. */
static bool starts_as_one (const cluster_job_t *job)
{
    if (job->task_count < 2 || job_is_elastic (&job->job) || job->job.spec.across_sites)
        return false;
    return !job->job.epoch ||
           ((job_restarts_together (&job->job) || job_is_preempted (&job->job)) &&
            job->needed == job->task_count);
}

/*  Machines of one network get several sites if nobody names theirs and they cannot measure each
    other. So a job that no site can hold takes all such sites as one, if they hold it. */
static void try_unnamed_sites (const cluster_state_t *cluster, cluster_job_t *job)
{
    const size_t ranks = (size_t)job->job.spec.gang.min, site = job->site;
    if (cluster->site_count < 2 || (site != CLUSTER_NO_SITE && cluster->sites[site].is_named) ||
        fits_one_site (cluster, job, false, ranks))
        return;
    job->site = CLUSTER_NO_SITE;
    job->unnamed_sites = true;
    job->unnamed_sites = count_anywhere (cluster, job, false, ranks) == ranks;
    job->one_site = !job->unnamed_sites;
    job->site = job->unnamed_sites ? CLUSTER_NO_SITE : site;
}

void gang_limits_set (const cluster_state_t *cluster, cluster_job_t *job)
{
    if (job->unnamed_sites)
        return;
    choose_release (cluster, job);
    if (!job_needs_one_site (&job->job)) {
        job->one_site = cluster->site_count > 1 && starts_as_one (job) &&
                        fits_one_site (cluster, job, false, job->task_count);
        return;
    }
    job->one_site = true;
    /*  If no site is large enough without the workers that could not start it, they try again. */
    if (job->site == CLUSTER_NO_SITE && job->rejected && !job_has_met_lack (job->tasks, job->task_count) &&
        !gang_limits_fit (cluster, job, false))
        job->rejected = NULL;
    try_unnamed_sites (cluster, job);
}
