/*  wait_causes - puts the present reasons of waiting jobs into an answer (actors/protocol/messages/job_waits.h) */
#pragma once

#include "actors/gateway/api/call.h"

/*  Notes that the answer has this job's reason and message at these places. Ignores a job that does not
    wait for the scheduler. It uses call->state. */
void wait_causes_note (call_t *call, const job_t *job, const char **reason, const char **message);
/*  Ends a call whose output is complete: asks the leader about the noted jobs, if any. Without an answer,
    they keep the reasons of their records. The output must not point into a reply. */
int wait_causes_ask (call_t *call);
