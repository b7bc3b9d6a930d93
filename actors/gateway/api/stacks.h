/*  stacks - the operation that reads the stacks of a job, and who may see stacks */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/messages/stack.h"

int api_read_job_stacks (call_t *call);
/*  Removes the stacks of hung ranks, unless the caller owns the job or is an admin. */
void api_hide_stacks (const call_t *call, job_detail_t *detail);
