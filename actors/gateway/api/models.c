/*  models - the operations that list the models of a job, ask for a fresh one, and resume a job */
#include "actors/gateway/api/models.h"

#include "actors/gateway/api/handlers.h"
#include "actors/protocol/tables/job_resume.h"

#include <stdlib.h>

enum { CHECK_MS = 40000 };

static int describe (call_t *call, const char *job_id)
{
    job_t job;
    return call_find_job (call, job_id, &job)
               ? -1
               : job_models_describe (call->txn, &job, &call->arena, call->output, &call->error);
}

static int show_models (call_t *call)
{
    return describe (call, ((const model_list_query_t *)call->input)->job_id);
}

int api_list_job_models (call_t *call)
{
    const model_list_query_t *query = call->input;
    const int rc = show_models (call);
    return rc || !query->wait_ms ? rc
                                 : call_ask_change (call, query->job_id, query->index,
                                                    (int64_t)query->wait_ms, show_models);
}

static int show_requested (call_t *call)
{
    if (describe (call, ((const job_name_t *)call->input)->job_id))
        return -1;
    ((model_list_t *)call->output)->requested = strtoull (call->value, NULL, 10);
    return 0;
}

int api_refresh_job_model (call_t *call)
{
    job_t job;
    if (call_find_job (call, ((const job_name_t *)call->input)->job_id, &job) ||
        api_check_job_access (call, &job, "ask for fresh models of"))
        return -1;
    if (job_phase_ended ((job_phase_t)job.phase))
        return describe (call, job.id);
    if (job_models_check_fresh (call->txn, &job, &call->arena, &call->error))
        return -1;
    return call_propose (call, &want_model_record, &(want_model_t){job.id}, show_requested);
}

void api_hold_model (call_t *call, const char *job_id, const saved_model_t *model)
{
    if (model->held_clock_ms < call->clock_ms + MODEL_HOLD_MS * 4 / 5)
        (void)command_propose (call->ctx, &hold_model_record,
                               &(hold_model_t){job_id, model->bundle, call->clock_ms});
}

/*  ---- resume -------------------------------------------------------------------------------- */

int api_accept_resume (call_t *call, job_spec_t *spec)
{
    job_t former;
    resume_plan_t plan;
    if (call_find_job (call, spec->resume, &former))
        return -1;
    if (call->request->role != API_ADMIN &&
        (!*former.owner || strcmp (former.owner, call->request->user) != 0))
        return nexus_error_set (&call->error, NEXUS_DENIED,
                                "job %s belongs to \"%s\": only its owner and admins may resume it, "
                                "because the new job gets its files",
                                former.id, former.owner);
    job_resume_complete (spec, &former.spec, &call->arena);
    return job_resume_plan (call->txn, spec, &call->arena, &plan, &call->error);
}

int api_check_origin (call_t *call, const job_spec_t *spec, call_step_t *next)
{
    const address_t checkpoints = address_local ("checkpoints", 0);
    resume_plan_t plan;
    if (job_resume_plan (call->txn, spec, &call->arena, &plan, &call->error))
        return -1;
    bundle_check_t check = {.part = PART_OWN};
    if (plan.model)
        check = (bundle_check_t){plan.model->bundle, plan.model->path};
    else if (plan.origin.copies.count)
        check.bundle = plan.origin.copies.items[plan.origin.copies.count - 1].bundle;
    return call_ask (call, &checkpoints, &bundle_check_record, &check, CHECK_MS, next);
}

int api_resume_job (call_t *call)
{
    const resume_request_t *request = call->input;
    job_t former;
    if (request->max_ranks && !request->ranks)
        return nexus_error_set (&call->error, NEXUS_INVALID, "max_ranks: it needs ranks");
    if (call_find_job (call, request->job_id, &former))
        return -1;
    job_spec_t spec = job_resume_spec (&former);
    spec.resume_at = request->at;
    if (request->ranks)
        spec.gang = (gang_t){request->ranks, request->max_ranks, request->max_ranks > 0};
    if (request->sites.count)
        spec.sites = request->sites;
    return api_submit_spec (call, &spec);
}
