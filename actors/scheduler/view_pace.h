/*  view_pace - when a worker of a large elastic job gets a new assignment, and how much of it

    An assignment has a view of all ranks and workers of its job, and each rank that comes or goes changes
    it. So the leader's traffic would grow with the third power of the workers. But most workers need little
    of that view at once (large_view.h), and get the rest after a pause that grows with the job. A worker
    that has reported a view gets only the changes since then.

    Pure functions. Times are in ms, of one clock.
*/
#pragma once

#include "actors/scheduler/large_view.h"

typedef struct {
    char job_id[64];
    large_view_t large;
    arena_t arena; /* of the view */
    bool is_used;
} paced_job_t;

/*  All zero: no job is large. */
typedef struct {
    ARRAY (paced_job_t *) jobs;
    uint64_t serial; /* the last one that a view has got */
} paced_jobs_t;

paced_job_t *paced_jobs_upsert (paced_jobs_t *self, const char *job_id);
/*  Removes the jobs that are not marked as used, and clears the mark of the others. */
void paced_jobs_sweep (paced_jobs_t *self);

/*  All zero: the worker has no assignment yet. */
typedef struct {
    uint64_t digest;   /* of the urgent part of the last assignment that it got */
    int64_t look_ms;   /* before then, the leader need not work out its assignment again */
    int64_t renews_ms; /* from then on, it gets any change */
    uint64_t groups;   /* a digest of its jobs and their sizes */
    struct {
        uint64_t version, serial;
    } sent, base; /* its last assignment, and the last one that it has reported; 0: none with these groups */
} view_pace_t;

/*  Returns true if the worker can do without this assignment until renews_ms. Otherwise it counts as sent. */
bool view_pace_defers (view_pace_t *self, const paced_jobs_t *jobs, const assignment_t *assignment,
                       const record_key_t *worker, int64_t now_ms);
/*  Appends bytes that differ if the assignment does. They have only a digest of each large view. */
void view_pace_encode (const paced_jobs_t *jobs, const assignment_t *assignment, buffer_t *bytes);
/*  Notes an assignment that is about to be sent. If the worker can take it as a change, trims its views and
    returns the base. Else returns 0. */
uint64_t view_pace_send (view_pace_t *self, const paced_jobs_t *jobs, const worker_report_t *report,
                         arena_t *arena, assignment_t *assignment);
