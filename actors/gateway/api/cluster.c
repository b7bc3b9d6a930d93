/*  cluster - the operations that show the whole cluster and this master's health */
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/users.h"
#include "nexus_version.h"
#include "transport/connect/url.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/*  ---- counts ------------------------------------------------------------------- */

static int count_jobs (call_t *call, job_counts_t *counts)
{
    const job_index_t *jobs = call_list_jobs (call);
    uint64_t *const by_phase[] = {
        [JOB_QUEUED] = &counts->queued,         [JOB_RUNNING] = &counts->running,
        [JOB_RESTARTING] = &counts->restarting, [JOB_RECOVERING] = &counts->recovering,
        [JOB_STOPPING] = &counts->stopping,     [JOB_SUCCEEDED] = &counts->succeeded,
        [JOB_FAILED] = &counts->failed,         [JOB_CANCELLED] = &counts->cancelled,
        [JOB_TIMED_OUT] = &counts->timed_out,
    };
    for (size_t i = 0; jobs && i < JOB_PHASE_COUNT; i++) {
        *by_phase[i] = jobs->counts[i];
        counts->total += jobs->counts[i];
    }
    return jobs ? 0 : -1;
}

static int count_workers (call_t *call, worker_counts_t *counts)
{
    worker_t *workers;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &counts->total, &call->error))
        return -1;
    uint64_t *const by_state[] = {
        [WORKER_ACTIVE] = &counts->active,
        [WORKER_DRAINING] = &counts->draining,
        [WORKER_LOST] = &counts->lost,
        [WORKER_UNREACHABLE] = &counts->unreachable,
    };
    for (size_t i = 0; i < counts->total; i++)
        ++*by_state[workers[i].state];
    return 0;
}

static int sum_resources (call_t *call, cluster_status_t *status)
{
    worker_t *workers;
    size_t count;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &count, &call->error))
        return -1;
    for (size_t i = 0; i < count; i++)
        if (api_add_resources (call, &workers[i], &status->resources, &status->free))
            return -1;
    return 0;
}

/*  ---- status --------------------------------------------------------------------- */

/*  Returns the address of the gRPC API: the host of the HTTPS API with another port. */
static const char *grpc_address (call_t *call, const master_state_t *state)
{
    host_port_t api;
    char text[HOST_PORT_TEXT_SIZE];
    if (!state->state.grpc_port || !url_parse_server (state->master.api, &api))
        return "";
    return arena_strdup (&call->arena,
                         host_port_text (api.host, (uint16_t)state->state.grpc_port, text));
}

static master_status_t describe_master (call_t *call, const master_state_t *state)
{
    const leadership_t *leadership = &call->masters->leadership;
    const master_t *master = &state->master;
    bool here = record_key_equal (&master->key, context_node (call->ctx));
    bool leads = record_key_equal (&master->key, &leadership->leader);
    bool reachable = master_states_reachable (state, call->ctx);
    int member_state = here ? leadership->member_state : state->state.member_state;
    bool is_refused = member_state == MEMBER_STATE_REFUSED || *master_states_refusal (state).text;
    return (master_status_t){
        .name = master->name,
        .role = leads        ? MASTER_LEADER
                : !reachable ? MASTER_UNKNOWN
                : is_refused ? MASTER_REFUSED
                             : MASTER_FOLLOWER,
        .reachable = reachable,
        .applied = here ? ledger_number (call->txn, LEDGER_APPLIED) : state->state.applied,
        .endpoint = master->endpoint,
        .api = master->api,
        .key = master->key,
        .grpc = grpc_address (call, state),
    };
}

static int compare_names (const void *a, const void *b)
{
    return strcmp (((const master_status_t *)a)->name, ((const master_status_t *)b)->name);
}

static void list_refused (call_t *call, const cluster_view_t *view, record_strings_t *lines)
{
    enum { LINES_MAX = 64 };
    lines->items = arena_alloc (&call->arena, LINES_MAX * sizeof (char *));
    for (size_t i = 0; i < call->masters->count && lines->count < LINES_MAX; i++) {
        const release_text_t refusal = master_states_refusal (&call->masters->items[i]);
        if (*refusal.text)
            lines->items[lines->count++] = arena_strdup (&call->arena, refusal.text);
    }
    for (size_t i = 0; view && i < view->workers.count && lines->count < LINES_MAX; i++)
        if (view->workers.items[i].refused)
            lines->items[lines->count++] = view->workers.items[i].suspended;
}

static int show_cluster (call_t *call)
{
    const master_states_t *masters = call->masters;
    const cluster_view_t *view = call_reply (call, cluster_view);
    cluster_status_t *status = call->output;
    nexus_error_t reason;
    status->answered_by = call->master;
    status->version = NEXUS_VERSION;
    status->leader = master_states_leader (masters);
    status->term = masters->leadership.term;
    status->applied = ledger_number (call->txn, LEDGER_APPLIED);
    /*  "election" reports its commit index only from time to time, but what is applied is
        committed. */
    status->commit =
        masters->leadership.commit > status->applied ? masters->leadership.commit : status->applied;
    if (!*status->leader) {
        master_states_no_leader (masters, call->ctx, &reason);
        status->message = arena_strdup (&call->arena, reason.text);
    }
    status->masters.count = masters->count;
    status->masters.items = arena_alloc (&call->arena, masters->count * sizeof (master_status_t));
    for (size_t i = 0; i < masters->count; i++)
        status->masters.items[i] = describe_master (call, &masters->items[i]);
    qsort (status->masters.items, masters->count, sizeof (master_status_t), compare_names);
    for (size_t i = 0; view && i < view->workers.count; i++)
        status->workers.alive += view->workers.items[i].alive;
    list_refused (call, view, &status->refused);
    if (count_jobs (call, &status->jobs) || count_workers (call, &status->workers))
        return -1;
    return sum_resources (call, status);
}

int api_get_cluster_status (call_t *call)
{
    return call_ask_view (call, "", show_cluster);
}

/*  ---- health ----------------------------------------------------------------------- */

int api_get_livez (call_t *call)
{
    (void)call;
    return 0;
}

int api_get_readyz (call_t *call)
{
    const master_states_t *masters = call->masters;
    bool member = masters->leadership.member_state == MEMBER_STATE_MEMBER;
    if (member && *master_states_leader (masters))
        return 0;
    master_states_no_leader (masters, call->ctx, &call->error);
    return member ? nexus_error_prefix (&call->error, "no leader is known: ") : -1;
}

/*  ---- metrics ------------------------------------------------------------------------ */

/*  Sets one gauge for each state. The fields of the counts have the same names as the states. */
static void set_gauges (metrics_t *metrics, const char *name, const char *help, const char *label,
                        const record_choices_t *states, const record_t *record, const void *counts)
{
    char labels[64];
    for (size_t i = 0; i < record->field_count; i++) {
        const record_field_t *field = &record->fields[i];
        if (record_choice_value (states, field->name) < 0)
            continue;
        snprintf (labels, sizeof (labels), "%s=\"%s\"", label, field->name);
        metric_set (metrics_gauge (metrics, name, help, labels),
                    (double)*(const uint64_t *)((const char *)counts + field->offset));
    }
}

static int show_metrics (call_t *call)
{
    const metrics_text_t *usage = call->answered.count ? call_reply (call, metrics_text) : NULL;
    const metrics_request_t *request = call->input;
    metrics_t *metrics = context_metrics (call->ctx);
    job_counts_t jobs = {0};
    worker_counts_t workers = {0};
    buffer_t text = {.limit = 64 << 20};
    if (count_jobs (call, &jobs) || count_workers (call, &workers))
        return -1;
    set_gauges (metrics, "nexus_jobs", "Jobs in the ledger by phase.", "phase", &job_phase_choices,
                &job_counts_record, &jobs);
    set_gauges (metrics, "nexus_workers", "Workers in the ledger by state.", "state",
                &worker_state_choices, &worker_counts_record, &workers);
    if (usage && usage->text.size)
        buffer_append (&text, usage->text.data, usage->text.size);
    metrics_render (metrics, request->openmetrics, &text);
    uint8_t *copy = text.failed ? NULL : arena_copy (&call->arena, text.data, text.size);
    if (copy)
        ((metrics_text_t *)call->output)->text = (record_bytes_t){copy, text.size};
    buffer_free (&text);
    return copy ? 0
                : nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                                   "the metrics do not fit into memory");
}

/*  A master in trouble still shows its own metrics. */
int api_read_metrics (call_t *call)
{
    enum { USAGE_MS = 2000 };
    const address_t to = address_local ("usage", 0);
    return call->may_wait
               ? call_ask (call, &to, &metrics_request_record, call->input, USAGE_MS, show_metrics)
               : show_metrics (call);
}
