/*  worker_paths - nexus worker paths: shows how workers reach each other */
#include "actors/protocol/messages/api_paths.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"

#include <inttypes.h>

enum { MISSING_SHOWN = 5 }; /* with their reasons, unless a worker is named */

static const option_t paths_options[] = {
    {"job", 0, "ID", .def = "", .doc = "Show only the paths of this job."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};

static void print_table (const worker_paths_t *list)
{
    table_t *table = table_new ("flows,rate");
    table_headers (table, "from,to,kind,via,>round trip,>rate,>flows");
    for (size_t i = 0; i < list->paths.count; i++) {
        const worker_path_t *path = &list->paths.items[i];
        bool is_up = path->kind != PATH_NONE;
        table_cell (table, "%s", path->worker);
        table_cell (table, "%s", path->other);
        table_cell (table, "%s", record_choice_name (&path_kind_choices, path->kind));
        table_cell (table, "%s", path->via);
        table_cell (table, "%s",
                    path->round_trip_ms > 0 ? figure_measured (path->round_trip_ms).text : "");
        table_cell (table, "%s%s", is_up ? figure_bytes (path->bytes_per_s).text : "",
                    is_up ? "/s" : "");
        if (path->tls_flows)
            table_cell (table, "%" PRIu64 " (%" PRIu64 " TLS)", path->flows, path->tls_flows);
        else
            table_cell (table, "%" PRIu64, path->flows);
    }
    table_show (&table, 0);
}

/*  Reasons are too long for a column. */
static void print_failures (const worker_paths_t *list, bool all)
{
    size_t shown = 0, hidden = 0;
    for (size_t i = 0; i < list->paths.count; i++) {
        const worker_path_t *path = &list->paths.items[i];
        if (!*path->failures)
            continue;
        if (!all && (path->kind != PATH_NONE || shown == MISSING_SHOWN)) {
            hidden++;
            continue;
        }
        if (!shown++)
            puts ("\nWays that have failed");
        printable_print (stdout, "  %s to %s", path->worker, path->other);
        if (path->kind == PATH_NONE)
            printf (", no path for %s", figure_duration ((int64_t)path->down_ms).text);
        printable_print (stdout, ": %s\n", path->failures);
    }
    if (hidden)
        printf ("\nTo see why %s ways have failed: nexus worker paths NAME\n",
                shown ? "other" : "better");
}

static void print_summary (const worker_paths_t *list)
{
    size_t counts[PATH_MASTER + 1] = {0};
    const char *separator = ": ";
    if (!list->paths.count)
        return;
    for (size_t i = 0; i < list->paths.count; i++)
        counts[list->paths.items[i].kind]++;
    printf ("\n%zu path%s", list->paths.count, list->paths.count == 1 ? "" : "s");
    for (int kind = PATH_NONE; kind <= PATH_MASTER; kind++)
        if (counts[kind]) {
            printf ("%s%zu %s", separator, counts[kind],
                    record_choice_name (&path_kind_choices, kind));
            separator = ", ";
        }
    puts (counts[PATH_MASTER] ? ". To take the data off the masters, add a worker whose ports 7500 "
                                "and 7501 the others reach."
                              : ".");
}

static void print_paths (const worker_paths_t *list, bool all_failures)
{
    print_table (list);
    print_summary (list);
    print_failures (list, all_failures);
    fflush (stdout);
    if (*list->note)
        printable_print (stderr, "%s\n", list->note);
    for (size_t i = 0; i < list->unanswered.count; i++)
        printable_print (stderr, "%s%s", i ? ", " : "no answer from ", list->unanswered.items[i]);
    if (list->unanswered.count)
        fputs (" (silent); their own paths are not listed\n", stderr);
}

static void print_overview (const void *value)
{
    print_paths (value, false);
}

static void print_one_worker (const void *value)
{
    print_paths (value, true);
}

static int run_paths (options_t *options)
{
    const char *name = options_argument (options, 0);
    return client_run (
        options, NULL, &worker_paths_record, name ? print_one_worker : print_overview,
        "/api/v1/paths?worker={}&job_id={}", name ? name : "", options_text (options, "job"));
}

const command_t command_worker_paths = {
    .name = "worker paths",
    .arguments = "[NAME]",
    .summary = "Show how workers reach each other",
    .details =
        "Workers connect to each other while they share a job. The kinds of paths, the best\n"
        "first: direct, proxy, dialled_back, via_worker, via_master, none. Below the table\n"
        "are the reasons why paths are missing; with a NAME, also why better ways have failed.",
    .example = "nexus worker paths\n"
               "nexus worker paths w1",
    .options = paths_options,
    .run = run_paths,
};
