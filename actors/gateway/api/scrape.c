/*  scrape - the operations with which Prometheus finds all nodes, and reads the metrics of workers

    Prometheus may not reach workers: they listen on no port, and may be behind NAT. So it reads
    their metrics from a master, which asks the worker over the connection that the worker has
    opened. */
#include "actors/gateway/api/handlers.h"
#include "transport/connect/url.h"

#include <stdlib.h>
#include <string.h>

enum { WORKER_MS = 5000 };

static int show_worker_metrics (call_t *call)
{
    const metrics_text_t *text = call_reply (call, metrics_text);
    if (!text)
        return call_reply_failed (call);
    *(metrics_text_t *)call->output = *text;
    return 0;
}

int api_read_worker_metrics (call_t *call)
{
    const worker_metrics_query_t *query = call->input;
    worker_t worker;
    if (call_find_worker (call, query->worker_id, &worker))
        return -1;
    address_t to = address_remote (&worker.key, "agent", 0);
    return call_ask (call, &to, &metrics_request_record,
                     &(metrics_request_t){.openmetrics = query->openmetrics}, WORKER_MS,
                     show_worker_metrics);
}

/*  Adds a node. api: the URL of the master that has its metrics. */
static void add_target (json_t *targets, const char *api, const char *path, const char *role,
                        const char *name, const char *site)
{
    const char *address = url_skip_scheme (api);
    if (*address)
        json_array_append_new (targets, json_pack ("{s:[s],s:{s:s,s:s,s:s,s:s*}}", "targets",
                                                   address, "labels", "__metrics_path__", path,
                                                   "node", name, "role", role, "site", site));
}

int api_list_scrape_targets (call_t *call)
{
    const master_states_t *masters = call->masters;
    const master_state_t *own = master_states_own (masters, call->ctx);
    worker_t *workers;
    size_t count;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &count, &call->error))
        return -1;
    json_t *targets = json_array ();
    for (size_t i = 0; i < masters->count; i++) {
        const master_t *master = &masters->items[i].master;
        add_target (targets, master->api, "/metrics", "master", master->name, NULL);
    }
    for (size_t i = 0; own && i < count; i++)
        add_target (targets, own->master.api,
                    arena_printf (&call->arena, "/api/v1/workers/%s/metrics", workers[i].name),
                    "worker", workers[i].name, workers[i].site);
    char *text = json_dumps (targets, JSON_COMPACT);
    const char *copy = text ? arena_strdup (&call->arena, text) : NULL;
    if (copy)
        ((scrape_targets_t *)call->output)->json =
            (record_bytes_t){(const uint8_t *)copy, strlen (copy)};
    free (text);
    json_decref (targets);
    return copy ? 0
                : nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                                   "the list does not fit into memory");
}
