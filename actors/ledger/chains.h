/*  chains - jobs that wait for other jobs: dependencies, and arrays with a limit

    Such a job is blocked: the scheduler ignores it. The command that ends a job also releases or
    cancels all that waits for it, along the whole chain. So no crash can come between the two, and
    the work follows the change, not the length of the queue.

    Such a command may change thousands of jobs. So it leaves chores in a backlog, and each step of a chore
    changes one job. The ledger pauses between steps, within one transaction.
*/
#pragma once

#include "actors/ledger/application.h"

/*  Writes a job that is submitted now, or all members of its array, and sets self->value to the ID of
    the (first) job. clock_ms is that of submit_job.
    Returns how many jobs there are, or 0 with an error. Then nothing is written. */
uint64_t chains_submit (application_t *self, const job_t *job, int64_t clock_ms);
/*  Stops all members of an array. */
int chains_stop_array (application_t *self, const end_job_t *command);

/*  Does at most so many steps of the backlog. Call it after the command. */
void chains_settle (application_t *self, size_t steps);
