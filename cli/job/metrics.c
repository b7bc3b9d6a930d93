/*  metrics - nexus job metrics: prints or draws the metrics that a job reported */
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/job/curve.h"
#include "cli/common/table.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sysexits.h>

static const option_t metrics_options[] = {
    {"all", 'a', .doc = "Print all values of each metric, not only the latest."},
    {"name", 'n', "NAME", .def = "", .doc = "Print only this metric."},
    {"svg", 's', "FILE", .doc = "Draw a curve into FILE. \"-\": to standard output."},
    {"left", 0, "NAME", .doc = "Draw this metric on the left axis. Without it: loss."},
    {"right", 0, "NAME", .doc = "Draw this metric on the right axis. Without it: test_accuracy."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};

/*  Returns the points of a metric. The list is sorted by name, then by step. */
static curve_t find_curve (const metric_list_t *list, const char *name)
{
    curve_t curve = {.name = name};
    for (size_t i = 0; i < list->points.count; i++)
        if (strcmp (list->points.items[i].name, name) == 0) {
            if (!curve.count)
                curve.points = &list->points.items[i];
            curve.count++;
        }
    return curve;
}

/*  Returns the metric that the user chose, or the first common one that the job has. */
static curve_t choose_curve (const metric_list_t *list, const char *chosen,
                             const char *const *usual)
{
    if (chosen)
        return find_curve (list, chosen);
    curve_t curve = {.name = usual[0]};
    for (; *usual && !curve.count; usual++)
        curve = find_curve (list, *usual);
    return curve;
}

static int write_file (const char *path, const buffer_t *text)
{
    if (strcmp (path, "-") == 0) {
        fwrite (text->data, 1, text->size, stdout);
        return 0;
    }
    FILE *file = fopen (path, "we");
    if (!file || fwrite (text->data, 1, text->size, file) != text->size || fclose (file)) {
        fprintf (stderr, "nexus: cannot write %s: %s\n", path, strerror (errno));
        return EX_CANTCREAT;
    }
    return 0;
}

static int explain_none (const metric_list_t *list)
{
    fprintf (
        stderr,
        "job %s has not reported any metrics yet; docs/use/jobs.md#output-and-metrics says how a "
        "program reports them\n",
        list->job_id);
    return nexus_code_exit (NEXUS_NOT_FOUND);
}

static int draw (const metric_list_t *list, const options_t *options)
{
    static const char *const losses[] = {"loss",      "train_loss", "train/loss", "test_loss",
                                         "eval_loss", "eval/loss",  NULL};
    static const char *const accuracies[] = {"test_accuracy", "accuracy",      "train_accuracy",
                                             "eval_accuracy", "eval/accuracy", NULL};
    curve_t left = choose_curve (list, options_text (options, "left"), losses);
    curve_t right = choose_curve (list, options_text (options, "right"), accuracies);
    if (!list->points.count)
        return explain_none (list);
    if (!left.count && !right.count) {
        nexus_error_t error;
        nexus_error_set (&error, NEXUS_NOT_FOUND,
                         "job %s has not reported %s or %s; choose metrics with --left and --right",
                         list->job_id, left.name, right.name);
        return command_fail (&error);
    }
    buffer_t text = {0};
    char title[200];
    snprintf (title, sizeof (title), "%s", list->job_id);
    curve_draw (title, &left, &right, &text);
    int rc = text.failed ? EX_OSERR : write_file (options_text (options, "svg"), &text);
    buffer_free (&text);
    return rc;
}

static void print_points (const metric_list_t *list, bool all)
{
    table_t *table = table_new ("");
    table_record_headers (table, &metric_point_record);
    for (size_t i = 0; i < list->points.count; i++) {
        const metric_point_t *point = &list->points.items[i];
        bool last = i + 1 == list->points.count || strcmp (point[1].name, point->name) != 0;
        if (all || last)
            table_record (table, &metric_point_record, point);
    }
    table_show (&table, 0);
    if (!list->points.count)
        (void)explain_none (list);
}

static int run_metrics (options_t *options)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    bool svg = options_text (options, "svg"), all = svg || options_flag (options, "all");
    const char *path = client_path (client, "/api/v1/jobs/{}/metrics?limit={}&name={}",
                                    options_argument (options, 0), all ? "100000" : "1",
                                    options_text (options, "name"));
    arena_t arena;
    metric_list_t list;
    arena_init (&arena, 1 << 30, NULL, 0);
    int rc = 0;
    if (options_flag (options, "json"))
        rc = client_print (client, options, path, NULL, &metric_list_record, NULL);
    else if (client_fetch (client, path, NULL, &metric_list_record, &arena, &list, &error))
        rc = command_fail (&error);
    else if (svg)
        rc = draw (&list, options);
    else
        print_points (&list, all);
    arena_reset (&arena);
    client_destroy (&client);
    return rc;
}

const command_t command_job_metrics = {
    .name = "job metrics",
    .arguments = "ID",
    .summary = "Print or draw the metrics that a job reported",
    .example = "nexus job metrics mnist-1\n"
               "nexus job metrics mnist-1 --svg loss.svg",
    .options = metrics_options,
    .run = run_metrics,
};
