/*  restart - the operation that restarts a worker, and waits until it is back */
#include "actors/protocol/messages/restart.h"
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/rules/release_gap.h"

/*  A server waits 45 s for the gateway. */
enum { ORDER_MS = 20000, WHOLE_MS = 40000, QUESTION_MS = 500, PAUSE_MS = 100 };

typedef struct {
    address_t restarter;
    uint64_t start; /* of the process that restarts */
    int64_t end_ns;
} restart_wait_t;

static const char *name_of (const call_t *call)
{
    return ((const restart_request_t *)call->input)->worker_id;
}

static int take_answer (call_t *call);

static int ask_again (call_t *call)
{
    const restart_wait_t *wait = call->state;
    return call_ask (call, &wait->restarter, &restart_order_record,
                     &(restart_order_t){.begin = false}, QUESTION_MS, take_answer);
}

/*  The codes of these errors are not among those after which a client repeats its call. */
static int take_answer (call_t *call)
{
    const restart_wait_t *wait = call->state;
    const restart_result_t *result = call_reply (call, restart_result);
    if (result && result->start != wait->start && *result->failure)
        return nexus_error_set (&call->error, NEXUS_CONFLICT, "worker %.63s is back, but %s",
                                name_of (call), result->failure);
    if (result && result->start != wait->start && !result->has_adopted)
        return nexus_error_set (
            &call->error, NEXUS_CONFLICT,
            "worker %.63s is back, but its process has died during the restart, "
            "so its ranks have ended: see its log",
            name_of (call));
    if (result && result->start != wait->start) {
        restart_result_t named = *result;
        named.name = name_of (call); /* the name in its file counts only when it joins */
        return record_clone (&restart_result_record, &named, &call->arena, call->output)
                   ? nexus_error_set (&call->error, NEXUS_EXHAUSTED, "out of memory")
                   : 0;
    }
    if (context_now (call->ctx) >= wait->end_ns)
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "worker %.63s has begun to restart, but is not back after %d s. If "
                                "its new program has crashed, its ranks have ended: see its log, "
                                "and nexus worker show",
                                name_of (call), WHOLE_MS / 1000);
    return call_await_event (call, UINT64_MAX, PAUSE_MS, ask_again);
}

static int take_begun (call_t *call)
{
    restart_wait_t *wait = call->state;
    const restart_result_t *result = call_reply (call, restart_result);
    const failure_t *failure = call_reply (call, failure);
    if (failure && failure->code == NEXUS_CONFLICT)
        return nexus_error_set (&call->error, NEXUS_CONFLICT, "%s", failure->text);
    if (!result)
        return nexus_error_set (
            &call->error, NEXUS_CONFLICT,
            "worker %.63s does not answer, so it may not have restarted: see its "
            "log, and nexus worker show",
            name_of (call));
    wait->start = result->start;
    return ask_again (call);
}

int api_restart_worker (call_t *call)
{
    worker_t worker;
    if (call_find_worker (call, name_of (call), &worker) ||
        call_check_sites (call, &(record_strings_t){&worker.site, 1}))
        return -1;
    if (worker_is_silent (&worker) && worker.features && worker.release < RELEASE_OLDEST)
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "worker %s is too old for these masters: install their release on "
                                "its machine, and run nexus worker reload there",
                                worker.name);
    if (worker_is_silent (&worker) || !worker.session)
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "worker %s is not connected: start it on its machine", worker.name);
    restart_wait_t *wait = call->state = arena_alloc (&call->arena, sizeof (*wait));
    if (!wait)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "out of memory");
    *wait = (restart_wait_t){.restarter = address_remote (&worker.key, RESTARTER_ACTOR, 0),
                             .end_ns = context_now (call->ctx) + MS_TO_NS (WHOLE_MS)};
    return call_ask (call, &wait->restarter, &restart_order_record,
                     &(restart_order_t){.begin = true}, ORDER_MS, take_begun);
}
