/*  job_arrays - the operations that show and stop arrays of jobs */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/rules/job_array.h"

int api_get_job_array (call_t *call);
int api_stop_job_array (call_t *call);

/*  Reads an array into the call's arena. Returns -1 with call->error if there is none. */
int api_find_job_array (call_t *call, const char *id, job_array_t *ret_array);
