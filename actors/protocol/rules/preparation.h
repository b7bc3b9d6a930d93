/*  preparation - ranks whose workers get their files or set up their environments

    This can take hours, and must use up no time limit of the job:

    - Ranks that need each other, or have a set-up, are held until all are prepared (task_order.hold).
      So the time limits of their programs, such as that of PyTorch's rendezvous, begin together.
    - If other ranks already run, their view says so (group_view.waits_for), and their calls wait.
    - max_runtime stands still.

    An elastic job holds no rank. The other two rules apply to it only while too few ranks run.
*/
#pragma once

#include "actors/protocol/messages/job.h"

/*  The reason of a running job while a rank is preparing, and the first word of waits_for. */
#define REASON_PREPARING "Preparing"
/*  The reason of a job after the set-up of a rank has failed. */
#define REASON_SETUP_FAILED "SetupFailed"

/*  What a set-up says in the rank's output, as "[nexus: TEXT]", when a step has succeeded. The output
    before such a line does not explain a later failure. */
#define SETUP_SAYS_COMMAND  "running the setup command"
#define SETUP_SAYS_COMPLETE "the set-up is complete"

#define SETUP_PHASE_FOLLOWS "waits for the same set-up of another rank"
/*  Follows the phase, with "N s" below a minute, and then "N min". */
#define SETUP_SILENCE "; no output for "

/*  Returns the first rank that is preparing, or NULL. */
const task_t *preparation_find (const task_t *tasks, size_t count);
/*  Returns which rank is preparing, on which worker, and what it does; NULL if none is. */
const char *preparation_describe (const task_t *tasks, size_t count, arena_t *arena);
/*  The same, but prefers a rank that does not just wait for another one. The ledger cannot use it: masters of all
    releases must store the same text. */
const char *preparation_describe_work (const task_t *tasks, size_t count, arena_t *arena);

/*  Returns true if the job waits for its ranks that are preparing. */
bool preparation_delays (const job_t *job, const task_t *tasks, size_t count);

/*  Returns true if others must be held for this rank. */
bool preparation_is_awaited (const task_t *task);
/*  Returns for how many ranks the others are held now. */
size_t preparation_count_awaited (const job_t *job, const task_t *tasks, size_t count);

/*  Returns true if a group_view.waits_for says that a rank is preparing. */
bool preparation_is_cause (const char *waits_for);

/*  Returns how long a job that has started has run, without the time of preparation. */
int64_t preparation_net_runtime_ms (const job_t *job, int64_t clock_ms);
