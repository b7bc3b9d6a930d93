/*  usage - the operations that show what a job or a worker uses */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/messages/usage.h"

call_step_t api_get_job_usage, api_get_worker_usage;
