/*  shares - the order of the queue among users, and what their quotas allow

    The jobs of one user go by priority with ageing, then by age. Among users, the next job is:

    1. The one with the highest priority. Ageing lifts a job up to the highest priority in the rest of the
       queue, but not above it: else a user's old backlog would pass every newcomer.
    2. One for which others are preempted already.
    3. One that has waited for SHARES_PATIENCE_MS, if no running job of its user has started in that time.
    4. That of the user with the lowest dominant share, divided by its weight (Ghodsi et al., "Dominant
       Resource Fairness", 2011).
    5. The one that has the reservation; then the oldest.

    Jobs take their owner's quota in this order, also while they wait for resources. So small jobs cannot
    keep a large one out.

    Pure. It is made anew for each plan, from the cluster state.
*/
#pragma once

#include "actors/protocol/messages/command.h"
#include "actors/scheduler/cluster_state.h"

enum { SHARES_PATIENCE_MS = 6000000 };

/*  Sets cluster->shares, in the cluster's memory, with an empty queue. reserved_id names the job that had
    the reservation. Returns false if memory is short. */
bool shares_begin (cluster_state_t *cluster, const char *reserved_id, int64_t clock_ms);
/*  Lifts the cursors of jobs that have run. Such a job gains priority for all the time since its arrival,
    but no more than the jobs of its owner's lines have gained. So those that arrived later stay behind
    it. Call it before shares_add. */
void shares_keep_places (shares_t *self, queue_cursor_t *cursors, size_t count);
/*  Puts the next job of a cursor into the queue. The cursor must stay where it is. self may be NULL. */
void shares_add (shares_t *self, queue_cursor_t *cursor);
/*  Takes the cursor with the next job out of the queue. Returns NULL after the last one. */
queue_cursor_t *shares_next (shares_t *self);
/*  Returns true if the queue is empty. */
bool shares_is_done (const shares_t *self);

/*  Returns how many ranks a plan for the job may have. A job that has started may always replace the ranks
    that it needs. self may be NULL: no limit. */
size_t shares_count_allowed (const shares_t *self, const cluster_job_t *job);
/*  Counts a plan with so many ranks for the job's owner. self may be NULL. */
void shares_take (shares_t *self, const cluster_job_t *job, size_t ranks);
/*  The same for this plan, with the GPUs that its ranks get above resources.gpus. */
void shares_take_plan (shares_t *self, const cluster_job_t *job, const place_job_t *plan);
/*  Returns how many GPUs the quota leaves for a plan for the job: INFINITY without one, and less than 0 if it
    is exceeded. self may be NULL. */
double shares_count_gpus (const shares_t *self, const cluster_job_t *job);
/*  Counts so many queued jobs like this one, as far as the quota allows. Returns how many. */
size_t shares_take_jobs (shares_t *self, const cluster_job_t *job, size_t jobs);
/*  Keeps a part of the quota for a queued job that does not start now. Of the jobs of a user that exceed
    the quota, only the first does so. Returns true if another such job would keep more, and that could
    matter to a job in the queue. */
bool shares_keep (shares_t *self, const cluster_state_t *cluster, const cluster_job_t *job);
/*  Returns the message of a job that exceeds the quota. Call it before shares_keep. */
const char *shares_explain (const shares_t *self, const cluster_job_t *job, arena_t *arena);

/*  Returns the dominant share of the job's owner, divided by its weight. self may be NULL: 0. */
double shares_of (const shares_t *self, const cluster_job_t *job);
