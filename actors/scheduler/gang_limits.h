/*  gang_limits - which workers may run the ranks of a job together, and how many ranks fit there

    A gang that fits into one site when that site is empty waits for one site (one_site). It does not name
    the site before it is placed, so whichever site has room first gets it. Ranks that connect by themselves
    always run at one site. Elastic jobs and single replacements never wait for a site.

    While workers have several releases, a training takes those of one release (upgrade.h): the release whose
    workers could hold most of its ranks, or the newer one of two that are equal. So neither the first
    upgraded worker nor the last old one takes a training from the others.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

/*  Sets one_site and release. Call it before you place a job. */
void gang_limits_set (const cluster_state_t *cluster, cluster_job_t *job);

/*  Returns how many ranks of the job fit at a site, at most max: now, or when no other job runs. */
size_t gang_limits_count_at (const cluster_state_t *cluster, const cluster_job_t *job, size_t site,
                             bool now, size_t max);

/*  Returns true if the ranks that the job needs fit within its limits. */
bool gang_limits_fit (const cluster_state_t *cluster, const cluster_job_t *job, bool now);
