/*  waits - why the ranks of a worker wait, through no fault of their own

    A rank waits if the leader says so in the view of its job, if its worker has no path to another
    worker of the job, or if its worker has no leader. Then its default deadlines stand still, and a
    failure is excused: it uses no attempt.

    Belongs to the agent, and runs in its thread.
*/
#pragma once

#include "actors/agent/torchrun_check.h"
#include "runtime/array.h"
#include "transport/paths/path.h"

enum { WAITS_TEXT_MAX = 600 };

typedef struct {
    char job_id[64];
    uint64_t rank, attempt;
    int64_t excused_until_ns; /* 0: it never had to wait */
    bool has_ended, excused;
} waits_run_t;

/*  All zero: nothing is known. */
typedef struct {
    const message_t *paths; /* the newest path_list, retained; or NULL */
    int64_t paths_ns;       /* when it came */
    const message_t *faults; /* the newest torchrun_faults, retained; or NULL */
    int64_t leader_ns;      /* when a leader answered last; 0: never */
    bool has_no_leader;
    missing_path_t
        missing[MISSING_PATHS_MAX]; /* the oldest ones; their texts are in those messages */
    size_t missing_count;
    bool changed;
    ARRAY (waits_run_t) runs;
} waits_t;

void waits_free (waits_t *self);
/*  Takes a path_list with the peers that have no path, or a torchrun_faults. */
void waits_take_paths (waits_t *self, const message_t *message, int64_t now_ns);
/*  Records that the leader has answered a report. */
void waits_take_leader (waits_t *self, int64_t now_ns);

/*  Adds the missing paths to a report, and marks the failures in it that are excused. Returns true
    if the ranks need new views. assignment may be NULL. */
bool waits_update (waits_t *self, const assignment_t *assignment, worker_report_t *report,
                   int64_t now_ns);
/*  Returns why the ranks of this view wait; "" if they have no reason. It may be written to text. */
const char *waits_explain (const waits_t *self, const group_view_t *view,
                           char text[WAITS_TEXT_MAX]);
