/*  gang - the rules by which an elastic job grows and shrinks

    An elastic job (gang.elastic) has gang.max ranks from its submission on. Those without a worker are
    vacant. What the job needs depends on how far it is:

    | state                     | it needs      | vacant ranks that get a worker |
    | ------------------------- | ------------- | ------------------------------ |
    | no rank has succeeded     | gang.min      | all, the lowest first          |
    | a rank has succeeded      | rank 0        | rank 0: scripts save there     |
    | rank 0 has succeeded      | nothing       | none: the job ends             |

    Pure. The ledger and the scheduler share these rules.
*/
#pragma once

#include "actors/protocol/messages/job.h"

enum {
    /*  A rank on a lost worker keeps its place for so long, because the link may be only slow. It
        keeps it longer if the job cannot run without it. */
    GANG_LOST_MS = 20000,
    GANG_RANK_0_MS = 60000, /* rank 0 is vacant for so long; then another rank gives it its place */
    GANG_ENDING_MS = 60000  /* that the other ranks get after rank 0 has succeeded */
};

/*  A rank of any job that exits with this code is not restarted (EX_CONFIG of sysexits.h). */
enum { GANG_EXIT_REFUSED = 78 };

/*  Ranks of an elastic job. Ranks on lost workers count in none of these. */
typedef struct {
    size_t placed;  /* that have a worker */
    size_t running; /* of those: whose program runs */
    size_t staying; /* of those: that are not asked to leave */
    size_t failed;  /* that have no restart left */

    size_t needed;   /* by the job now */
    size_t missing;  /* of those: without a worker */
    bool is_delayed; /* a needed rank waits for its restart */
    bool is_running; /* all needed ranks run */

    bool is_finished;   /* the program of a rank has succeeded */
    bool has_succeeded; /* rank 0 has */
} gang_counts_t;

/*  False with launch: torchrun, for which resize.h has the rules. */
bool job_is_elastic (const job_t *job);
gang_counts_t gang_count (const job_t *job, const task_t *tasks, size_t count);

/*  Returns true if this rank may get a worker when it has none. */
bool gang_may_place (const gang_counts_t *counts, uint64_t rank);
/*  Returns true if this rank counts for counts->needed. */
bool gang_counts_rank (const gang_counts_t *counts, const task_t *task);
/*  Returns the lowest local rank that no rank on this worker has. */
uint64_t gang_find_local_rank (const task_t *tasks, size_t count, const record_key_t *worker);

/*  Adds what a job file with gang.elastic must not have to faults. */
void gang_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);
