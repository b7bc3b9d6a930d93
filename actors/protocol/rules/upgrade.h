/*  upgrade - ranks of two releases never train together

    The rule holds for a job with aggregators and several ranks, and needs no help from older ranks.

    1. The scheduler gives the job only workers of one release (gang_limits.h). The job begins with it.
    2. A rank with a newer library waits in nexus_join, and its worker reports its release.
    3. The job takes that release, and its other ranks stop as for a drain. This uses no attempt.
    4. When all of them have stopped, the view names the release, and the ranks join.

    Step 3 also begins when all workers of the ranks are upgraded. All ranks can then save, whereas the failure
    that starts a newer rank may take the only one that would.

    The release of a job never falls, because an older rank may not read what a newer one has saved. So the
    ranks restart at most once for each release. An aggregator refuses a rank that brings an older library
    than the others.
*/
#pragma once

#include "actors/protocol/messages/job.h"

#include <string.h>

/*  The first word of the cause for which a newer rank waits. */
#define REASON_UPGRADE "Upgrade"
/*  In task.yields_to: the rank stops for step 3. No job has this ID. */
#define UPGRADE_YIELDS_TO     "upgrade"
#define UPGRADE_RANK_RESTARTS "starts again with a newer release of Nexus"

static inline bool upgrade_applies (const job_spec_t *spec)
{
    return spec->aggregation.shards && (spec->gang.min > 1 || spec->gang.max > 1);
}

/*  Returns the release of the job. Masters of 0.6.0 have only noted oldest_release. */
static inline uint64_t upgrade_get_release (const job_t *job)
{
    return job->release ? job->release : job->oldest_release;
}

static inline bool upgrade_stops (const task_t *task)
{
    return task->leaving && task->yields_to && strcmp (task->yields_to, UPGRADE_YIELDS_TO) == 0;
}

/*  Returns true if a running rank with this library begins step 3. It needs CLUSTER_VERSION_0_7. */
static inline bool upgrade_is_due (const job_t *job, uint64_t release)
{
    return release > upgrade_get_release (job) && upgrade_applies (&job->spec) &&
           job->phase != JOB_STOPPING && !job_is_preempted (job);
}

/*  Returns true if a running rank with this library is older than its worker, and its job may restart without need.
    Step 3 begins if that worker is the oldest one of the job's ranks. */
static inline bool upgrade_is_offered (const job_t *job, uint64_t release, uint64_t worker_release)
{
    return release && release < worker_release && job->spec.restart.attempts && upgrade_is_due (job, worker_release);
}
