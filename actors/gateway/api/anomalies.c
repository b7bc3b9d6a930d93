/*  anomalies - the operation that lists anomalies */
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/tables/anomaly.h"

static bool is_wanted (const call_t *call, const finding_t *finding)
{
    const anomaly_query_t *query = call->input;
    const anomaly_t *anomaly = &finding->anomaly;
    /*  The cluster clock stands still while no master runs, so it does not tell the age. */
    return (!*query->rule || strcmp (query->rule, anomaly->rule) == 0) &&
           (!*query->subject || strcmp (query->subject, anomaly->subject) == 0) &&
           (!query->since_ms ||
            anomaly->time_ms >= context_wall_ms (call->ctx) - (int64_t)query->since_ms);
}

int api_list_anomalies (call_t *call)
{
    const anomaly_query_t *query = call->input;
    anomaly_list_t *out = call->output;
    void *rows = NULL;
    size_t count = 0;
    if (*query->rule && record_choice_value (&anomaly_rule_choices, query->rule) < 0)
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "rule: expected unexplained_traffic, guessing, new_place, "
                                "worse_path or flapping, found \"%.63s\"",
                                query->rule);
    if (ledger_list (call->txn, LEDGER_ANOMALIES, NULL, NULL, 0, &call->arena, &rows, &count,
                     &call->error))
        return -1;
    const finding_t *findings = rows;
    out->anomalies.items = arena_alloc (&call->arena, (count + 1) * sizeof (anomaly_t));
    if (!out->anomalies.items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                                "the anomalies do not fit into memory");
    for (size_t i = count; i-- > 0 && out->anomalies.count < query->limit;)
        if (is_wanted (call, &findings[i]))
            out->anomalies.items[out->anomalies.count++] = findings[i].anomaly;
    return 0;
}
