/*  job_rules - what follows for a loaded job when its ranks fail, leave or stand still

    The command that calls these functions updates the job's phase afterwards (phases.h).
*/
#pragma once

#include "actors/ledger/placement.h"

/*  ---- ranks that restart together (restart_together.c) ------------------------ */

/*  Stops all ranks of such a job; when all have stopped, they start again. Does nothing for other
    jobs, or if the ranks are stopping already. Call it before you change the rank that is the
    reason. not_before_ms: the earliest time of the new start, by the cluster clock. */
void application_restart_together (application_t *self, job_state_t *state, int64_t not_before_ms);
/*  Puts a rank that has stopped for that on the same worker again. */
void application_rejoin (application_t *self, const job_state_t *state, task_t *task);
/*  Takes the workers from ranks that have stopped, if another rank of the job has none.
    application_update_phase calls it. */
void application_wait_together (application_t *self, job_state_t *state);
/*  Stops counting the failure that began this restart, if the restart still waits for a rank of
    this worker: the worker is gone, and the rank failed because of that. */
void application_forgive (application_t *self, job_state_t *state, const record_key_t *worker);
/*  Gives the job another port; application_free_port takes it back. Returns -1 if none is free. */
int application_lease_port (application_t *self, job_t *job);
void application_free_port (application_t *self, job_t *job);

/*  ---- ranks that join and leave (elastic.c) ------------------------------------- */

/*  Returns why a rank with yields_to leaves. */
const char *application_describe_yield (application_t *self, const task_t *task);
/*  Upgrades a job of any kind if the report of this running rank calls for that (upgrade.h). release: of its library. */
void application_upgrade (application_t *self, job_state_t *state, const task_t *reporter, uint64_t release);
/*  Takes the worker from a leaving rank of any job, which has stopped now. */
void application_leave (application_t *self, job_state_t *state, task_t *task);
/*  Returns why the job fails, now that this rank has no restart left: message, or more. Returns NULL
    if it is an elastic job that continues. */
const char *application_explain_loss (application_t *self, const job_state_t *state,
                                      const task_t *task, const char *message);
/*  Stops the ranks that must not hold up an elastic job whose rank 0 has succeeded.
    application_update_phase calls it. */
void application_settle_gang (application_t *self, job_state_t *state);
/*  Sets the reason of an elastic job that has this phase now, if its ranks are the reason. */
void application_explain_gang (application_t *self, job_state_t *state, job_phase_t phase);

/*  ---- ranks without progress (no_progress.c, hangs.c) ---------------------------- */

/*  Sets the reason of a running job that has made no progress for a long time. Returns true if so. */
bool application_explain_no_progress (application_t *self, job_state_t *state);
/*  The same for a job whose ranks hang. Notes that in these ranks. */
bool application_explain_hangs (application_t *self, job_state_t *state);

/*  ---- workers that may be broken (marks.c) ---------------------------------------- */

/*  Marks the suspect of a rank that has now run well on another worker, if the signs are clear. */
void application_judge_suspect (application_t *self, const job_state_t *state, task_t *task);
/*  Removes the mark of a worker, if it has one. The caller writes the worker. */
void application_unmark (application_t *self, worker_t *worker, const char *why);
