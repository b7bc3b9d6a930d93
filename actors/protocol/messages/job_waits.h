/*  job_waits - why jobs wait, as the leader's scheduler sees it now

    An explanation changes with each job that starts or ends. So it is not stored: a master asks the leader
    when a caller reads the job. Ids: 800-809.
*/
#pragma once

#include "actors/protocol/messages/job.h"

enum { JOB_WAITS_MAX = 1000 }; /* in one question: a page of jobs */

/* clang-format off */

#define JOB_WAITS_GET(F) F (STRINGS, job_ids, _, .since = 2, .max = JOB_WAITS_MAX, .doc = "Jobs that are queued or recovering.")
RECORD_DECLARE (job_waits_get, JOB_WAITS_GET)

#define JOB_WAIT_CAUSE(F) \
    F (STRING, reason, _, .since = 2, .max = 64, .doc = "One word; empty: the job's record has the reason.") \
    F (STRING, message, _, .since = 2, .max = 500, .doc = "The reason as a sentence with figures.")
RECORD_DECLARE (job_wait_cause, JOB_WAIT_CAUSE)

#define JOB_WAITS(F) F (RECORDS, causes, job_wait_cause, .since = 2, .max = JOB_WAITS_MAX, .doc = "In the order of the question.")
RECORD_DECLARE (job_waits, JOB_WAITS)

/* clang-format on */
