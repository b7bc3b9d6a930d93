/*  usage - the operations that show what a job or a worker uses

    A master that is new, or was down, lacks samples. So it also asks the others. They send their series
    only if these are clearly more complete. */
#include "actors/gateway/api/usage.h"


enum { OWN_MS = 5000, OTHERS_MS = 1000 };

typedef struct {
    usage_get_t get;
    bool has_ended; /* the job */
} reading_t;

static int take_report (call_t *call, const usage_report_t *report)
{
    const reading_t *reading = call->state;
    usage_report_t *out = call->output;
    if (record_clone (&usage_report_record, report, &call->arena, out))
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the series do not fit into memory");
    for (size_t i = 0; reading->has_ended && i < out->series.count; i++)
        out->series.items[i].now = usage_unknown;
    out->workers.count = reading->has_ended ? 0 : out->workers.count;
    out->idle_gpus = *reading->get.job_id ? usage_explain_idle_gpus (out, &call->arena) : "";
    return 0;
}

static int take_most_complete (call_t *call)
{
    const usage_report_t *best = call->output;
    for (size_t i = 0; i < call->answered.count; i++) {
        const usage_report_t *report = message_body (call->answered.items[i].reply, usage_report);
        if (report && usage_count_samples (report) > usage_count_samples (best))
            best = report;
    }
    return best == call->output ? 0 : take_report (call, best);
}

static int ask_others (call_t *call)
{
    const usage_report_t *own = call_reply (call, usage_report);
    if (!own)
        return call_reply_failed (call);
    int rc = take_report (call, own);
    if (rc || !call->may_wait || call->request->stale)
        return rc;
    usage_get_t *get = &((reading_t *)call->state)->get;
    get->samples_min = usage_count_samples (own) * 101 / 100 + 2 * own->series.count;
    for (size_t i = 0; i < call->masters->count; i++) {
        const master_state_t *master = &call->masters->items[i];
        const address_t to = address_remote (&master->master.key, "usage", 0);
        if (master != master_states_own (call->masters, call->ctx) &&
            master_states_reachable (master, call->ctx))
            rc = call_ask (call, &to, &usage_get_record, get, OTHERS_MS, take_most_complete);
    }
    return rc;
}

static int ask_own (call_t *call, const reading_t *reading)
{
    const address_t to = address_local ("usage", 0);
    call->state = arena_copy (&call->arena, reading, sizeof (*reading));
    if (!call->state)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the call does not fit into memory");
    return call_ask (call, &to, &usage_get_record, &reading->get, OWN_MS, ask_others);
}

int api_get_job_usage (call_t *call)
{
    const job_usage_query_t *query = call->input;
    job_t job;
    if (call_find_job (call, query->job_id, &job))
        return -1;
    const usage_get_t get = {
        .job_id = job.id, .worker = "", .history = query->history, .from_rank = query->from_rank};
    return ask_own (call, &(reading_t){get, job_phase_ended ((job_phase_t)job.phase)});
}

int api_get_worker_usage (call_t *call)
{
    const worker_usage_query_t *query = call->input;
    worker_t worker;
    if (call_find_worker (call, query->worker_id, &worker))
        return -1;
    const usage_get_t get = {.job_id = "",
                             .worker = worker.name,
                             .history = query->history,
                             .joined_ms = worker.joined_ms};
    return ask_own (call, &(reading_t){.get = get});
}
