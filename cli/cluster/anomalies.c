/*  anomalies - nexus anomalies: shows unusual traffic and connections */
#include "actors/protocol/tables/anomaly.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"

#include <inttypes.h>
#include "cli/common/table.h"

static const option_t anomalies_options[] = {
    {"rule", 0, "RULE", .def = "", .doc = "Show only anomalies of this rule."},
    {"subject", 0, "NAME", .def = "", .doc = "Show only anomalies of this site, address or node."},
    {"since", 0, "TIME", .is_time = true, .min = 1, .max = UINT32_MAX,
     .doc = "Show only anomalies that are at most this old: 90m, 24h."},
    {"limit", 'n', "N", .def = "20", .min = 1, .max = ANOMALIES_MAX,
     .doc = "Show at most N anomalies."},
    JSON_OPTION,
    STALE_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  Messages are too long for a column. */
static void print_anomalies (const void *value)
{
    const anomaly_list_t *list = value;
    for (size_t i = 0; i < list->anomalies.count; i++) {
        const anomaly_t *anomaly = &list->anomalies.items[i];
        printable_print (stdout, "%s  %-19s  %s\n", figure_date (anomaly->time_ms).text,
                         anomaly->rule, anomaly->subject);
        printable_print (stdout, "  %s\n", anomaly->message);
    }
    fflush (stdout);
    if (*list->note || !list->anomalies.count)
        printable_print (stderr, "%s\n", *list->note ? list->note : "No anomalies.");
}

static int run_anomalies (options_t *options)
{
    char since[32];
    snprintf (since, sizeof since, "%" PRIu64 "s",
              options_text (options, "since") ? options_number (options, "since") : 0);
    return client_run (options, NULL, &anomaly_list_record, print_anomalies,
                       "/api/v1/anomalies?rule={}&subject={}&since={}&limit={}",
                       options_text (options, "rule"), options_text (options, "subject"), since,
                       options_text (options, "limit"));
}

const command_t command_anomalies = {
    .name = "anomalies",
    .summary = "Show unusual traffic and connections",
    .details = "Lists the newest first. Each cause is raised once an hour. The rules:\n"
               "  unexplained_traffic: a site sends far more than its jobs explain\n"
               "  guessing: an address keeps trying unknown keys or tokens\n"
               "  new_place: a key connects from a network that is new for it\n"
               "  worse_path: a tunnel replaces a direct path, or its rate has halved\n"
               "  flapping: a node reconnects more than 5 times an hour",
    .example = "nexus anomalies --since 24h\n"
               "nexus anomalies --rule guessing --json\n"
               "nexus events --follow --topic anomaly",
    .options = anomalies_options,
    .run = run_anomalies,
};
