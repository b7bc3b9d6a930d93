/*  refusals - says why workers that suit a job do not get it: their owners, trust, or images */
#pragma once

#include "actors/scheduler/cluster_state.h"

/*  Returns the refusal that is the likeliest to end, with one worker and the remedy, in the arena;
    NULL if there is none. for_hosts: for the job's aggregators instead of its ranks. */
const char *refusals_explain (const cluster_state_t *cluster, const cluster_job_t *job,
                              bool for_hosts, arena_t *arena);
