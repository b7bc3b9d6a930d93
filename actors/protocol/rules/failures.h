/*  failures - where a rank that has failed starts again, and which workers may be broken

    | the rank                                       | then                                          |
    | ---------------------------------------------- | --------------------------------------------- |
    | fails                                          | it stays: its worker has its files            |
    | fails STRIKES_TO_MOVE times in a row, or twice | it moves, if another worker has room          |
    | and has only one restart left                  |                                               |
    | then runs well on that other worker            | the first one is marked, and gets work last   |
    | cannot run (task_run.unrunnable)               | it moves at once: workers differ in software  |
    | cannot run twice in a row                      | it is not restarted                           |
    | finds that its machine lacks something for     | as after a failed start, but without any      |
    | the GPUs (not_started and unrunnable)          | attempt; the worker is tried again later      |

    Equal failures prove nothing, because a server may be away twice. So only a program that names an
    error in itself loses its restarts.

    Pure. The ledger and the scheduler share these rules. They apply from CLUSTER_VERSION_0_3 on.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

enum {
    HEALTHY_RUN_MS = 600000, /* after such a run, the next failure counts as the first one again */
    STRIKES_TO_MOVE = 3,
    MARK_MS = 86400000,
    MARKED_PERCENT_MAX = 10 /* of the workers, but at least one: jobs can fail on purpose */
};

/*  Of a running job whose training stands still. */
#define REASON_NO_PROGRESS "NoProgress"

typedef enum { REMEDY_RESTART, REMEDY_MOVE, REMEDY_NONE } remedy_t;

/*  Notes in the rank that its present run has failed, and returns what may help. is_long: as
    task_has_run_long. failures: those that restart.attempts limits, with this one. */
remedy_t failures_take (const job_state_t *state, task_t *task, const task_state_t *report,
                        bool is_long, uint64_t failures);

/*  Returns true if the present run has lasted HEALTHY_RUN_MS. */
bool task_has_run_long (const task_t *task, int64_t clock_ms);
/*  Returns true if the rank has left a worker after failures, and has had no other one since. */
bool task_is_moving (const task_t *task);
/*  Returns true if the program of this run was started. Then it may have output and checkpoints. */
static inline bool task_run_has_begun (const task_run_t *run)
{
    return !run->not_started || run->unrunnable;
}
/*  Returns true if the last run of the rank has found that its machine lacks something. */
bool task_has_met_lack (const task_t *task);
/*  The same for any rank of a job. */
bool job_has_met_lack (const task_t *tasks, size_t count);
bool worker_mark_is_due (const worker_t *worker, int64_t clock_ms);

/* clang-format off */

/*  Changes nothing if the worker has no mark, or a later one. */
#define EXPIRE_MARK(F) \
    F (KEY, worker, _, .since = 3, .doc = "Which worker.") \
    F (INT, time_ms, _, .since = 3, .doc = "When.") \
    F (INT, clock_ms, _, .since = 3, .doc = "The cluster clock.")
RECORD_DECLARE (expire_mark, EXPIRE_MARK)

/* clang-format on */
