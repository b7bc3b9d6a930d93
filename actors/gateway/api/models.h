/*  models - the operations that list the models of a job, ask for a fresh one, and resume a job */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/tables/job_models.h"

int api_list_job_models (call_t *call);
int api_refresh_job_model (call_t *call);
int api_resume_job (call_t *call);

/*  Keeps a model in the list while it is downloaded. Call it for each piece; it seldom changes the ledger, and
    does not wait. */
void api_hold_model (call_t *call, const char *job_id, const saved_model_t *model);

/*  Checks that the caller may resume the job that spec->resume names, and that it can be done. Completes spec. */
int api_accept_resume (call_t *call, job_spec_t *spec);
/*  Asks whether the masters have what such a job begins with. The reply is that of a bundle_check. */
int api_check_origin (call_t *call, const job_spec_t *spec, call_step_t *next);
