/*  resize - the rules by which a job with launch: torchrun and gang.elastic changes its size

    Its process group needs all ranks, so it changes its size only in a restart. Whenever no rank has a worker, the
    job is *open*: it is placed as a new one, with as many ranks as fit. At all other times it is a fixed job of
    resizing.size ranks. The ledger has gang.max ranks, but those from that size on are `retired`, and only
    ledger_list_all_tasks returns them.

    A drain opens the job by itself, if the rank finds no other worker. The scheduler opens it with resize_job if a
    worker is lost, or if more ranks fit and resize_pays.

    Pure. The ledger and the scheduler share these rules.
*/
#pragma once

#include "actors/protocol/messages/job.h"

/* clang-format off */
#define RESIZE_JOB(F) \
    F (STRING, job_id, _, .since = 4, .max = 63, .doc = "A job with launch: torchrun and gang.elastic.") \
    F (UINT, restarts, _, .since = 4, .doc = "Of the job, when this was planned: another number is a conflict.") \
    F (UINT, ranks, _, .since = 4, .max = 4096, .doc = "How many fit now.") \
    F (BOOL, now, _, .since = 4, .doc = "true: all ranks stop, and the job is placed again. false: the job only notes that number.") \
    F (INT, time_ms, _, .since = 4, .doc = "When.") \
    F (INT, clock_ms, _, .since = 4, .doc = "The cluster clock.")
RECORD_DECLARE (resize_job, RESIZE_JOB)
/* clang-format on */

#define REASON_NEW_SIZE "NewSize"
/*  The ending of a run that was not the cause of a restart. */
#define ENDING_WITH_OTHERS "stopped to restart with the other ranks"
/*  The message of a waiting job may end with this, and a number. Both arguments are its ID. */
#define ADVICE_FEWER_RANKS \
    "To continue with fewer ranks: nexus job stop %s && nexus job resume %s --ranks "

enum {
    RESIZE_START_MIN_MS = 1000,
    RESIZE_UNSEEN_MS = 600000, /* of work that is taken as unsaved, if the masters see no checkpoints */
    RESIZE_SETBACKS_MAX = 6
};

/*  What has been measured since the last start of a job. */
typedef struct {
    uint64_t ranks;
    int64_t age_ms;     /* since that start began */
    int64_t start_ms;   /* for which it did not train */
    int64_t unsaved_ms; /* of work since the last checkpoint */
    uint64_t setbacks;  /* growths in a row that have not lasted */
    int64_t room_ms;    /* for which more ranks have fitted */
} resize_costs_t;

/*  tasks are ranks of the job that run. */
resize_costs_t resize_measure (const job_t *job, const task_t *tasks, size_t count,
                               int64_t clock_ms);

/*  Returns true if a restart with so many ranks gains more work than it costs.

    The new ranks are expected to stay for as long as the present ones have. Each setback halves that time. The cost
    is the unsaved work, and two starts: the second one follows when the new ranks leave.

    Machines arrive in groups, and other jobs leave short gaps. So the room must also have lasted as long as a start. */
bool resize_pays (const resize_costs_t *costs, uint64_t ranks);
/*  Returns the age before which that is false even directly after a checkpoint. ranks is above costs->ranks. */
int64_t resize_find_earliest_ms (const resize_costs_t *costs, uint64_t ranks);

/*  Returns true if the job has run, and is now placed with any size in its range. */
bool resize_is_open (const job_t *job, const task_t *tasks, size_t count);
/*  Returns false if the job's record has no room for the checkpoints of one more size. Then it keeps its size. */
bool resize_is_possible (const job_t *job);
/*  Returns a static text for users if a job with a range keeps its size for that reason, and else "". */
const char *resize_explain_limit (const job_t *job);
/*  Returns true if a resize_job with so many ranks fits the job: fewer if it has lost a worker, and else at least
    as many as it has, which all run. */
bool resize_is_due (const job_t *job, const task_t *tasks, size_t count, uint64_t ranks);
/*  Lets the retired ones among all ranks of an open job wait for a worker, too. */
void resize_reopen (task_t *all, size_t count);
