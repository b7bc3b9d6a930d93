/*  plan - the operation that says where a job would run, without submitting it */
#include "actors/gateway/api/handlers.h"

#include "actors/protocol/tables/dependencies.h"
#include "actors/protocol/messages/job_plan.h"
#include "actors/protocol/tables/secret.h"

enum { PLAN_MS = 5000 };

/*  The ledger checks this when a job is submitted. */
static int check_secrets (call_t *call, const record_strings_t *names)
{
    const char *user = call->request->user;
    for (size_t i = 0; i < names->count; i++) {
        const char *name = names->items[i];
        secret_t secret;
        if (secret_check_name (name, &call->error))
            return -1;
        int found = ledger_get (call->txn, LEDGER_SECRETS, secret_key (user, name), &call->arena,
                                &secret, &call->error);
        if (found < 0)
            return -1;
        if (!found)
            return nexus_error_set (
                &call->error, NEXUS_INVALID,
                "secrets: \"%s\" has no secret %s: first run nexus secret set %s", user, name,
                name);
    }
    return 0;
}

/*  The scheduler plans as if the job waited for no other. */
static int note_dependencies (call_t *call, job_plan_t *plan)
{
    dependencies_t dependencies;
    if (dependencies_read (call->txn, call->input, &call->arena, &dependencies, &call->error))
        return -1;
    if (dependencies.state == DEPENDENCIES_MET)
        return 0;
    *plan = (job_plan_t){.reason = dependencies.state == DEPENDENCIES_OPEN ? REASON_DEPENDENCY
                                                                           : REASON_DEPENDENCY_FAILED,
                         .message = dependencies.message};
    return 0;
}

static int show_plan (call_t *call)
{
    const job_plan_t *plan = call_reply (call, job_plan);
    if (!plan)
        return call_reply_failed (call);
    if (record_clone (&job_plan_record, plan, &call->arena, call->output))
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the plan does not fit into memory");
    return note_dependencies (call, call->output);
}

int api_plan_job (call_t *call)
{
    const leadership_t *leadership = &call->masters->leadership;
    if (api_accept_job (call))
        return -1;
    job_plan_get_t question = {*(const job_spec_t *)call->input, call->request->user};
    if (check_secrets (call, &question.spec.secrets))
        return -1;
    if (record_key_is_zero (&leadership->leader))
        return master_states_no_leader (call->masters, call->ctx, &call->error);
    address_t to = leadership->leading ? address_local ("scheduler", 0)
                                       : address_remote (&leadership->leader, "scheduler", 0);
    return call_ask (call, &to, &job_plan_get_record, &question, PLAN_MS, show_plan);
}
