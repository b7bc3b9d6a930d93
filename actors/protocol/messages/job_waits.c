/*  job_waits - why jobs wait, as the leader's scheduler sees it now */
#include "actors/protocol/messages/job_waits.h"

/* clang-format off */
#define RECORD_SELF job_waits_get_t
RECORD_DEFINE (job_waits_get, 800, 0, "Asks the leader's scheduler why jobs wait. The answer is job_waits.", JOB_WAITS_GET)
#undef RECORD_SELF
#define RECORD_SELF job_wait_cause_t
RECORD_DEFINE (job_wait_cause, 0, 0, "Why a job waits.", JOB_WAIT_CAUSE)
#undef RECORD_SELF
#define RECORD_SELF job_waits_t
RECORD_DEFINE (job_waits, 801, 0, "Why jobs wait now.", JOB_WAITS)
#undef RECORD_SELF
/* clang-format on */
