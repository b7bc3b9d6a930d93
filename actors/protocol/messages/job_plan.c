/*  job_plan - where a job would run if it were submitted now */
#include "actors/protocol/messages/job_plan.h"

/* clang-format off */
#define RECORD_SELF job_plan_get_t
RECORD_DEFINE (job_plan_get, 620, 0, "Asks the leader's scheduler where a job would run. The answer is job_plan.", JOB_PLAN_GET)
#undef RECORD_SELF
#define RECORD_SELF planned_site_t
RECORD_DEFINE (planned_site, 0, 0, "What a site would get of a job, or why it would get nothing.", PLANNED_SITE)
#undef RECORD_SELF
#define RECORD_SELF planned_worker_t
RECORD_DEFINE (planned_worker, 0, 0, "What a worker would get of a job.", PLANNED_WORKER)
#undef RECORD_SELF
#define RECORD_SELF job_plan_t
RECORD_DEFINE (job_plan, 621, 0, "Where a job would run if it were submitted now.", JOB_PLAN)
#undef RECORD_SELF
/* clang-format on */
