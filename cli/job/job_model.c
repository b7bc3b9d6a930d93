/*  job_model - nexus job model: downloads the model of a training, or lists its models */
#include "cli/client/model.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "runtime/clock.h"

#include <inttypes.h>

static const option_t model_options[] = {
    {"fresh", 0, .doc = "Let the running job save its model now, and wait for that one."},
    {"timeout", 0, "TIME", .min = 1, .max = 31536000, .is_time = true,
     .doc = "With --fresh: fail if that model has not come after this time."},
    {"at", 0, "PROGRESS", .max = INT64_MAX, .refuses_empty = true,
     .doc = "Take the earlier model that --list shows with this progress."},
    {"average", 0, .doc = "Take the moving average that the script keeps of its model."},
    {"list", 'l', .doc = "List the models that the masters keep, and download none."},
    JSON_OPTION,
    STALE_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

static figure_t describe_age (const saved_model_t *model)
{
    const int64_t ms = clock_wall_ms () - model->saved_ms;
    return ms < 1000 ? (figure_t){"0s"} : figure_duration (ms);
}

/*  Takes the reference. */
static void print_json (json_t *json)
{
    (void)json_dumpf (json, stdout, JSON_INDENT (2) | JSON_REAL_PRECISION (15));
    putchar ('\n');
    json_decref (json);
}

static void print_list (const model_list_t *list)
{
    table_t *table = table_new ("");
    table_headers (table, ">PROGRESS,>AGE,>LOSS,>SIZE,NOTE");
    for (size_t i = 0; i < list->models.count; i++) {
        const saved_model_t *model = &list->models.items[i];
        table_cell (table, "%" PRIu64, model->progress);
        table_cell (table, "%s", describe_age (model).text);
        table_cell (table, "%s", model->has_loss ? figure_real (model->loss).text : "");
        table_cell (table, "%s", figure_bytes (model->bytes).text);
        table_cell (table, "%s%s",
                    *model->from_job ? "of job "
                    : model->final   ? "final"
                                     : "",
                    model->from_job);
    }
    table_show (&table, 0);
    if (*list->why_dropped)
        printable_print (stdout, "other models were %s\n", list->why_dropped);
    if (*list->note)
        printable_print (stdout, "no newer model: %s\n", list->note);
}

static int list_models (client_t *client, const options_t *options, arena_t *arena,
                        nexus_error_t *error)
{
    const char *job_id = options_argument (options, 0);
    model_list_t list;
    if (model_read_list (client, job_id, arena, &list, error))
        return -1;
    if (options_flag (options, "json"))
        print_json (record_to_json (&model_list_record, &list, 0));
    else if (list.models.count)
        print_list (&list);
    else
        printable_print (stdout, "job %s has no model: %s\n", job_id, list.note);
    return 0;
}

static int take_model (client_t *client, const options_t *options, arena_t *arena,
                       nexus_error_t *error)
{
    const char *job_id = options_argument (options, 0);
    const char *path = options_argument (options, 1);
    const model_order_t order = {
        .job_id = job_id,
        .at = options_text (options, "at") ? (int64_t)options_number (options, "at") : -1,
        .fresh = options_flag (options, "fresh"),
        .timeout_ms = options_time_ms (options, "timeout"),
        .stale = options_flag (options, "stale"),
        .average = options_flag (options, "average"),
        .path = path ? path : arena_printf (arena, "%s.safetensors", job_id)};
    saved_model_t model;
    if (model_take (client, &order, arena, &model, error))
        return -1;
    if (options_flag (options, "json")) {
        json_t *json = record_to_json (&saved_model_record, &model, 0);
        json_object_set_new (json, "file", json_string (order.path));
        print_json (json);
        return 0;
    }
    printable_print (
        stdout, "%s: %s%s of %s at progress %" PRIu64 ", saved %s ago%s%s, %s\n", order.path,
        order.average ? "moving average of the " : "", model.final ? "final model" : "model",
        *model.from_job ? model.from_job : job_id,
        model.progress, describe_age (&model).text, model.has_loss ? ", loss " : "",
        model.has_loss ? figure_real (model.loss).text : "", figure_bytes (model.bytes).text);
    return 0;
}

/*  Returns what is wrong with the options, or NULL. */
static const char *check_usage (const options_t *options)
{
    const char *path = options_argument (options, 1);
    const bool fresh = options_flag (options, "fresh");
    if (options_flag (options, "list") &&
        (path || fresh || options_text (options, "at") || options_flag (options, "average")))
        return "--list downloads nothing: leave out FILE, --fresh, --at and --average";
    if (fresh && options_text (options, "at"))
        return "give either --fresh or --at";
    if (!fresh && options_text (options, "timeout"))
        return "--timeout needs --fresh";
    if (path && (!*path || strcmp (path, "-") == 0))
        return "FILE: expected the name of a file, such as model.safetensors";
    return NULL;
}

static int run_model (options_t *options)
{
    const char *wrong = check_usage (options);
    nexus_error_t error;
    arena_t arena = {0};
    if (wrong)
        return command_fail_usage (wrong);
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    const int rc = (options_flag (options, "list") ? list_models : take_model) (client, options,
                                                                                &arena, &error);
    client_destroy (&client);
    arena_reset (&arena);
    return rc ? command_fail (&error) : 0;
}

const command_t command_job_model = {
    .name = "job model",
    .arguments = "ID [FILE]",
    .summary = "Download the model of a training",
    .details =
        "This writes the newest model that the masters have of a job, whether it runs or has "
        "ended, as a safetensors file. FILE is ID.safetensors by default. If it is a folder, or ends "
        "with a slash, a model of Transformers or PEFT gets what save_pretrained would write. A file "
        "is written only when the download is whole and checked. Until then the bytes are in "
        "FILE.part, and the same command continues there.",
    .example = "nexus job model train-1 model.safetensors\n"
               "nexus job model train-1 tuned/ --fresh\n"
               "nexus job model train-1 --list\n"
               "nexus job model train-1 --at 1200",
    .options = model_options,
    .run = run_model,
};
