/*  hang - finds the rank that keeps a job from continuing

    1. Workers report the ranks that have waited in a call for some time (agent/standstills.h).
    2. If another rank is in no call, the leader says so in the view of the job. The deadlines of
       the waiting ranks stand still, and the workers watch the others (executor/stacks/activity.h).
    3. If none of those does anything, they hang. The ledger names them (ledger/hangs.c).
    4. After hang_timeout, the ledger has them killed. That is a failure like any other.

    As long as one rank works, none hangs: the others may wait for it in ways that Nexus cannot see.
    Workers measure all times, so a new leader continues where the last one stopped.

    Pure. Ids: 1025-1029.
*/
#pragma once

#include "actors/protocol/messages/job.h"

#define REASON_HANG      "Hang"
#define REASON_BUSY_RANK "BusyRank"
#define REASON_TRANSFER  "Transfer"

/*  The kinds of standstill.work in which a rank waits for bytes. */
#define STANDSTILL_TENSORS "sends or receives tensors"
#define STANDSTILL_FILES   "sends files to the masters"

enum { HANG_TIMEOUT_MS = 300000 }; /* the default */

/*  Returns hang_timeout. The default is raised to the job's NEXUS_TIMEOUT, which says how long a
    rank may stay away. */
int64_t hang_limit_ms (const job_spec_t *spec);
/*  Returns after how long without activity a rank is named. */
int64_t hang_notice_ms (int64_t limit_ms);

typedef struct {
    enum { HANG_NONE, HANG_AWAITED, HANG_FOUND, HANG_OVERDUE } stage; /* steps 1 to 4 */
    const task_t *awaited; /* one that has not reached the next stage; NULL with HANG_NONE */
    size_t ranks;          /* the job depends on the ranks below this number */
} hang_verdict_t;

hang_verdict_t hang_judge (const job_t *job, const task_t *tasks, size_t count);
/*  Returns true if the present run of the rank must be killed. */
bool hang_ends_run (const task_t *task);
/*  Returns true if the failure of this rank must not be recorded yet: it may follow from the kill
    of another one, which is then the cause of their common restart. */
bool hang_precedes_failure (const job_t *job, const task_t *tasks, size_t count, size_t rank);
/*  Returns the field work, and never NULL. */
const char *standstill_get_work (const standstill_t *self);
bool standstill_equal (const standstill_t *a, const standstill_t *b);

/* clang-format off */

/*  "agent" sends the list to "inspector", which returns it with the standstills. */
#define AWAITED_RANK(F) \
    F (KEY, key, _, .since = 3, .doc = "Of its task.") \
    F (INT, limit_ms, _, .since = 3, .unit = "ms", .doc = "As hang_limit_ms.") \
    F (INT, since_ns, _, .since = 3, .unit = "ns", .doc = "When its training last made progress; 0: never.") \
    F (RECORD, standstill, standstill, .since = 3, .doc = "The result.")
RECORD_DECLARE (awaited_rank, AWAITED_RANK)
#define AWAITED_RANKS(F) F (RECORDS, ranks, awaited_rank, .since = 3, .max = 4096, .doc = "Those of this worker.")
RECORD_DECLARE (awaited_ranks, AWAITED_RANKS)

/* clang-format on */
