/*  readings - the leader asks workers what they have sent, and which paths they use */
#include "actors/anomalies/readings.h"

/*  A late answer must be dropped before the next question, which makes the worker repeat it. */
enum { ANSWER_MS = TRAFFIC_PERIOD_MS - 500, PATHS_MS = 20000 };

void readings_ask (readings_t *self, context_t *ctx, tables_txn_t *txn, bool paths)
{
    arena_t arena;
    worker_t *workers = NULL;
    size_t count = 0;
    arena_init (&arena, 0, NULL, 0);
    if (ledger_list_workers (txn, &arena, &workers, &count, NULL))
        count = 0;
    for (size_t i = 0; i < count; i++) {
        const worker_t *worker = &workers[i];
        const uint64_t *received = key_table_find (&self->received, &worker->key);
        address_t meter = address_remote (&worker->key, "meter", 0);
        address_t directory = address_remote (&worker->key, "paths", 0);
        if (worker_is_silent (worker))
            continue;
        context_request (ctx, &meter, &meter_get_record, &(meter_get_t){received ? *received : 0},
                         ANSWER_MS);
        if (paths)
            context_request (ctx, &directory, &paths_get_record, &(paths_get_t){""}, PATHS_MS);
    }
    for (size_t i = self->received.count; paths && i-- > 0;) {
        ledger_key_t key = ledger_key_node (&self->received.items[i].key);
        if (!tables_get (txn, LEDGER_WORKERS, ledger_slice (&key), NULL))
            cases_remove (&self->received, i);
    }
    arena_reset (&arena);
}

static bool find_worker (tables_txn_t *txn, const record_key_t *key, arena_t *arena,
                         worker_t *ret_worker)
{
    return ledger_get (txn, LEDGER_WORKERS, ledger_key_node (key), arena, ret_worker, NULL) > 0;
}

/*  Returns "" if the ledger does not know the node. */
static const char *find_site (tables_txn_t *txn, const record_key_t *key, arena_t *arena)
{
    worker_t worker;
    master_t master;
    if (ledger_get (txn, LEDGER_MASTERS, ledger_key_node (key), arena, &master, NULL) > 0)
        return master.site;
    return find_worker (txn, key, arena, &worker) ? worker.site : "";
}

static void count_metrics (context_t *ctx, const site_traffic_t *traffic)
{
    byte_counts_t sum = {0};
    buffer_t labels = {0};
    for (size_t i = 0; i < traffic->rows.count; i++)
        if (strcmp (traffic->rows.items[i].site, traffic->site) != 0)
            byte_counts_add (&sum, &traffic->rows.items[i].counts);
    metrics_label (&labels, "source", traffic->site); /* Prometheus gives each node a label site */
    if (!labels.failed && (sum.sent || traffic_explained (&sum) > 0)) {
        metric_add (metrics_counter (context_metrics (ctx), "nexus_site_sent_bytes_total",
                                     "What the workers of a site have sent to other sites.",
                                     (const char *)labels.data),
                    (double)sum.sent);
        metric_add (metrics_counter (context_metrics (ctx), "nexus_site_explained_bytes_total",
                                     "What their rounds, files and tunnels explain of that.",
                                     (const char *)labels.data),
                    traffic_explained (&sum));
    }
    buffer_free (&labels);
}

static void take_report (context_t *ctx, tables_txn_t *txn, const worker_t *worker,
                         const meter_report_t *report, arena_t *arena, rules_t *rules)
{
    address_t survey = address_local ("survey", 0);
    site_traffic_t traffic = {
        worker->key,
        worker->site,
        {arena_alloc (arena, (report->rows.count + 1) * sizeof (traffic_row_t)), 0}};
    for (size_t i = 0; traffic.rows.items && i < report->rows.count; i++) {
        traffic_row_t row = report->rows.items[i];
        row.site = *row.site ? row.site : find_site (txn, &row.node, arena);
        if (*row.site)
            traffic.rows.items[traffic.rows.count++] = row;
    }
    if (!traffic.rows.count)
        return;
    rules_note_traffic (rules, worker->name, &traffic);
    count_metrics (ctx, &traffic);
    context_send (ctx, &survey, &site_traffic_record, &traffic);
}

static void take_paths (tables_txn_t *txn, const worker_t *worker, const path_list_t *list,
                        arena_t *arena, rules_t *rules)
{
    for (size_t i = 0; i < list->paths.count; i++) {
        const path_t *path = &list->paths.items[i];
        worker_t other;
        if (find_worker (txn, &path->node, arena, &other))
            rules_note_path (rules,
                             &(rules_path_t){worker->name, worker->site, other.name, other.site,
                                             (path_kind_t)path->kind, path->via});
    }
}

void readings_take_reply (readings_t *self, context_t *ctx, tables_txn_t *txn,
                          const message_t *reply, rules_t *rules)
{
    const meter_report_t *report = message_body (reply, meter_report);
    const path_list_t *paths = message_body (reply, path_list);
    arena_t arena;
    worker_t worker;
    arena_init (&arena, 0, NULL, 0);
    if (report && find_worker (txn, &reply->from.node, &arena, &worker)) {
        *(uint64_t *)cases_upsert (&self->received, sizeof (uint64_t), SIZE_MAX, worker.key) =
            report->number;
        take_report (ctx, txn, &worker, report, &arena, rules);
    } else if (paths && find_worker (txn, &reply->from.node, &arena, &worker))
        take_paths (txn, &worker, paths, &arena, rules);
    arena_reset (&arena);
}

void readings_clear (readings_t *self)
{
    cases_free (&self->received);
}
