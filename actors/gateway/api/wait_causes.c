/*  wait_causes - puts the present reasons of waiting jobs into an answer */
#include "actors/gateway/api/wait_causes.h"

#include "actors/protocol/messages/job_waits.h"

enum { ANSWER_MS = 1000 };

typedef struct noted noted_t;
struct noted {
    const char *id;
    const char **reason, **message;
    noted_t *next;
};

void wait_causes_note (call_t *call, const job_t *job, const char **reason, const char **message)
{
    if (job->blocked || (job->phase != JOB_QUEUED && job->phase != JOB_RECOVERING))
        return;
    noted_t *noted = arena_alloc (&call->arena, sizeof (*noted));
    if (!noted)
        return;
    *noted = (noted_t){job->id, reason, message, call->state};
    call->state = noted;
}

static int take_causes (call_t *call)
{
    const job_waits_t *waits = call_reply (call, job_waits);
    const noted_t *noted = call->state;
    for (size_t i = 0; waits && noted && i < waits->causes.count; i++, noted = noted->next) {
        const job_wait_cause_t *cause = &waits->causes.items[i];
        if (!*cause->reason)
            continue;
        *noted->reason = cause->reason;
        *noted->message = cause->message;
    }
    return 0;
}

int wait_causes_ask (call_t *call)
{
    const leadership_t *leadership = &call->masters->leadership;
    const char *ids[JOB_WAITS_MAX];
    size_t count = 0;
    const bool can_ask = leadership->leading || !record_key_is_zero (&leadership->leader);
    for (const noted_t *noted = call->state; noted && count < JOB_WAITS_MAX; noted = noted->next)
        ids[count++] = noted->id;
    if (!count || !can_ask || !call->may_wait)
        return 0;
    const address_t to = leadership->leading ? address_local ("scheduler", 0)
                                             : address_remote (&leadership->leader, "scheduler", 0);
    return call_ask (call, &to, &job_waits_get_record, &(job_waits_get_t){{ids, count}}, ANSWER_MS,
                     take_causes);
}
