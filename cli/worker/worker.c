/*  worker - nexus worker list, drain, undrain, trust, remove */
#include "actors/protocol/messages/rotation.h"
#include "actors/protocol/rules/release_gap.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/worker/drain_wait.h"
#include "cli/common/protection_text.h"
#include "cli/common/table.h"
#include "cli/common/usage.h"
#include "runtime/clock.h"
#include "transport/identity.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* clang-format off */
#define FORCE_OPTION \
    {"force", 0, .doc = "Continue even if a job loses its training progress."}
/* clang-format on */

static const option_t list_options[] = {LIST_OPTIONS, CLUSTER_OPTIONS, {0}};
static const option_t undrain_options[] = {JSON_OPTION, CLUSTER_OPTIONS, {0}};
static const option_t remove_options[] = {FORCE_OPTION, JSON_OPTION, CLUSTER_OPTIONS, {0}};
static const option_t drain_options[] = {
    {"reason", 'r', "TEXT", .def = "", .doc = "Show this text in nexus worker list."},
    {"wait", 'w', .doc = "Let its jobs finish there, and return when the worker has no work."},
    {"deadline", 0, "TIME", .is_time = true, .min = 1, .max = 31536000,
     .doc = "Move the work that is left after this time: 90m, 12h. Only with --wait."},
    FORCE_OPTION,
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  Returns why ranks cannot exchange tensors on a GPU of the worker; "" if they can on all. */
static const char *find_lack (const worker_t *worker)
{
    for (size_t i = 0; i < worker->gpus.count; i++)
        if (*worker->gpus.items[i].lacks)
            return worker->gpus.items[i].lacks;
    return "";
}

/*  Returns why a worker is in its state, or what its GPUs lack. */
static const char *find_reason (const worker_status_t *status)
{
    const worker_t *worker = &status->worker;
    if (*status->suspended)
        return status->suspended;
    if (!*worker->reason && *worker->mark.reason)
        return "marked: a rank kept failing here, and ran well elsewhere";
    return *worker->reason ? worker->reason : find_lack (worker);
}

/*  For the scheduler and the API, a worker that was stopped is lost. */
static const char *name_state (const worker_t *worker)
{
    return worker->state == WORKER_LOST && !strcmp (worker->reason, STOPPED_REASON)
               ? "stopped"
               : record_choice_name (&worker_state_choices, worker->state);
}

/*  Returns the labels as nexus worker --labels takes them. */
static const char *join_labels (const worker_t *worker, arena_t *arena)
{
    const char *text = "";
    for (size_t i = 0; i < worker->labels.count; i++)
        text = arena_printf (arena, "%s%s%s=%s", text, i ? "," : "", worker->labels.items[i].key,
                             worker->labels.items[i].value);
    return text;
}

static void print_workers (const void *value)
{
    const worker_list_t *list = value;
    arena_t arena = {.limit = 0};
    bool has_labels = false;
    for (size_t i = 0; i < list->workers.count; i++)
        has_labels |= list->workers.items[i].worker.labels.count > 0;
    table_t *table = table_new ("gpus,load,aggregators,memory,cpu,labels,free");
    table_record_headers (table, &worker_record);
    table_headers (table, "alive,>cpu,>memory,>gpus,>ranks,>aggregators,>load,free");
    table_headers (table, has_labels ? "labels,reason,protection" : "reason,protection");
    for (size_t i = 0; i < list->workers.count; i++) {
        const worker_status_t *status = &list->workers.items[i];
        const resources_t *resources = &status->worker.resources;
        table_cell (table, "%s", status->worker.name);
        table_cell (table, "%s", status->worker.site);
        table_cell (table, "%s", name_state (&status->worker));
        table_cell (table, "%s", status->alive ? "yes" : "no");
        table_cell (table, "%g", resources->cpu);
        table_cell (table, "%s", resources->memory ? figure_bytes (resources->memory).text : "");
        table_cell (table, "%" PRIu64, resources->gpus);
        table_cell (table, "%" PRIu64, status->tasks);
        table_cell (table, "%" PRIu64, status->shards);
        table_cell (table, "%.2f", status->load);
        usage_add_free (table, status);
        if (has_labels)
            table_cell (table, "%s", join_labels (&status->worker, &arena));
        table_cell (table, "%s", find_reason (status));
        table_cell (table, "%s", protection_text_short (&status->worker.protection, &arena));
    }
    arena_reset (&arena);
    table_show (&table, 0);
    if (!list->workers.count)
        fprintf (stderr, "the cluster has no workers\n");
}

static int run_list (options_t *options)
{
    return client_run (options, NULL, &worker_list_record, print_workers, "/api/v1/workers");
}

static void print_gpus (const worker_t *worker)
{
    table_t *table = table_new ("");
    table_record_headers (table, &gpu_record);
    table_headers (table, ">memory,state");
    for (size_t i = 0; i < worker->gpus.count; i++) {
        const gpu_t *gpu = &worker->gpus.items[i];
        table_record (table, &gpu_record, gpu);
        table_cell (table, "%s", gpu->memory ? figure_bytes (gpu->memory).text : "");
        table_cell (table, "%s%s", *gpu->fault ? "broken: " : "works", gpu->fault);
    }
    if (worker->gpus.count)
        printf ("GPUs\n");
    table_show (&table, 2);
    bool is_common = true;
    for (size_t i = 0; i < worker->gpus.count; i++)
        is_common &= !strcmp (worker->gpus.items[i].lacks, find_lack (worker));
    if (is_common && *find_lack (worker))
        printable_print (stdout, "  Ranks cannot exchange tensors on them: %s\n",
                         find_lack (worker));
    for (size_t i = 0; !is_common && i < worker->gpus.count; i++)
        if (*worker->gpus.items[i].lacks)
            printable_print (stdout, "  Ranks cannot exchange tensors on GPU %" PRIu64 ": %s\n",
                             worker->gpus.items[i].index, worker->gpus.items[i].lacks);
}

static void print_key (const worker_t *worker)
{
    int64_t since_ms = rotation_key_since_ms (worker);
    int64_t days = (clock_wall_ms () - since_ms) / 86400000;
    char key[65];
    key_to_hex (rotation_credential (worker), key);
    printf ("%-11s%s\n%-11ssince %s (%" PRId64 " day%s)\n", "Key", key, "",
            figure_date (since_ms).text, days, days == 1 ? "" : "s");
    if (rotation_is_pending (worker))
        printable_print (stdout, "%-11sit gets a new one%s%s\n", "",
                         worker_is_silent (worker) ? " when it returns"
                         : *worker->rotation_waits ? ", but waits: "
                                                   : " now",
                         worker_is_silent (worker) ? "" : worker->rotation_waits);
}

static void print_drain (const drain_wait_t *wait)
{
    if (*wait->blocked)
        printable_print (stdout, "%-11sthe deadline has passed, but %s\n", "Drain", wait->blocked);
    else if (wait->deadline_ms)
        printf ("%-11sjobs may finish; what is left at %s moves to other workers\n", "Drain",
                figure_date (wait->deadline_ms).text);
    else if (wait->active)
        printf ("%-11sjobs may finish; there is no deadline\n", "Drain");
}

static void print_mark (const worker_t *worker)
{
    if (!*worker->mark.reason)
        return;
    printable_print (stdout, "%-11s%s\n", "Marked", worker->mark.reason);
    printable_print (stdout,
                     "%-11sother workers go first until %s; to end that: nexus worker undrain %s\n",
                     "", figure_date (worker->mark.until_ms).text, worker->name);
}

static void print_worker (const worker_status_t *status, const worker_terms_t *terms)
{
    const worker_t *worker = &status->worker;
    const resources_t *offer = &worker->resources;
    const char *reason = *status->suspended ? status->suspended : worker->reason;
    printable_print (stdout, "%-11s%s\n", "Worker", worker->name);
    printable_print (stdout, "%-11s%s\n", "Site", worker->site);
    for (size_t i = 0; i < worker->labels.count; i++)
        printable_print (stdout, "%-11s%s=%s\n", i ? "" : "Labels", worker->labels.items[i].key,
                         worker->labels.items[i].value);
    printable_print (stdout, "%-11s%s%s%s%s\n", "State", name_state (worker), *reason ? " (" : "",
                     reason, *reason ? ")" : "");
    if (worker->guest) {
        printf ("%-11sit gets %s", "Guest", worker->trusted_by.count ? "the secrets of" : "no secrets");
        for (size_t i = 0; i < worker->trusted_by.count; i++)
            printable_print (stdout, "%s %s", i ? "," : "", worker->trusted_by.items[i]);
        putchar ('\n');
    }
    print_drain (&worker->drain_wait);
    print_mark (worker);
    if (worker->ephemeral)
        printf (
            "%-11swhen it ends%s%s\n", "Leaves", worker->idle_timeout_ms ? ", or is idle for " : "",
            worker->idle_timeout_ms ? figure_duration ((int64_t)worker->idle_timeout_ms).text : "");
    printable_print (stdout, "%-11s%s\n", "Address", worker->address);
    if (worker->features) /* it has reported */
        printf ("%-11s0.%" PRIu64 "%s\n", "Release", worker->release,
                worker->release > RELEASE_UNSAID ? "" : " or earlier");
    printf ("%-11s%g core%s, %s of memory, %" PRIu64 " GPU%s\n", "Offers", offer->cpu,
            offer->cpu == 1 ? "" : "s", figure_bytes (offer->memory).text, offer->gpus,
            offer->gpus == 1 ? "" : "s");
    printf ("%-11s%" PRIu64 " ranks, %" PRIu64 " aggregators, load %.2f\n", "Runs", status->tasks,
            status->shards, status->load);
    for (size_t i = 0; i < status->jobs.count; i++)
        printable_print (stdout, "%-11s%s\n", i ? "" : "Jobs", status->jobs.items[i]);
    for (size_t i = 0; i < status->keeps.count; i++)
        printable_print (stdout, "%-11s%s\n", i ? "" : "Outputs", status->keeps.items[i]);
    protection_text_print (stdout, worker);
    protection_text_print_terms (stdout, terms);
    print_key (worker);
    print_gpus (worker);
}

static int show_worker (client_t *client, const char *name, arena_t *arena, nexus_error_t *error)
{
    worker_status_t status;
    worker_terms_t terms;
    if (client_fetch (client, client_path (client, "/api/v1/workers/{}", name), NULL,
                      &worker_status_record, arena, &status, error))
        return -1;
    if (client_fetch (client, client_path (client, "/api/v1/workers/{}/terms", name), NULL,
                      &worker_terms_record, arena, &terms, error))
        terms = (worker_terms_t){.known = false}; /* the rest is still worth showing */
    print_worker (&status, &terms);
    const usage_report_t usage = usage_fetch (client, "workers", name, arena);
    usage_print_tables (&usage, SIZE_MAX);
    return 0;
}

static int run_show (options_t *options)
{
    nexus_error_t error;
    const char *name = options_argument (options, 0);
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    arena_t arena = {.limit = 0};
    int rc = 0;
    if (options_flag (options, "json"))
        rc = client_print (client, options, client_path (client, "/api/v1/workers/{}", name), NULL,
                           &worker_status_record, NULL);
    else if (show_worker (client, name, &arena, &error))
        rc = command_fail (&error);
    arena_reset (&arena);
    client_destroy (&client);
    return rc;
}

static void print_state (const void *value)
{
    const worker_t *worker = value;
    printf ("%s is %s\n", worker->name, record_choice_name (&worker_state_choices, worker->state));
}

static void print_removed (const void *value)
{
    printf ("%s is removed\n", ((const worker_t *)value)->name);
}

/*  Posts to a path of a worker. If that succeeds, warns about the outputs that only this worker has. */
static int take_away (options_t *options, const char *path, const char *body,
                      void (*print) (const void *value), const char *advice)
{
    const char *name = options_argument (options, 0);
    nexus_error_t error;
    worker_status_t status = {.keeps.count = 0};
    arena_t arena;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    arena_init (&arena, 0, NULL, 0);
    int rc = client_fetch (client, client_path (client, "/api/v1/workers/{}", name), NULL,
                           &worker_status_record, &arena, &status, &error)
                 ? command_fail (&error)
                 : client_print (client, options, client_path (client, path, name), body,
                                 &worker_record, print);
    if (!rc && status.keeps.count)
        printable_print (stderr, "nexus: warning: only %s has these outputs; %s\n", name, advice);
    for (size_t i = 0; !rc && i < status.keeps.count; i++)
        printable_print (stderr, "  %s\n", status.keeps.items[i]);
    arena_reset (&arena);
    client_destroy (&client);
    return rc;
}

static int run_drain (options_t *options)
{
    const bool waits = options_flag (options, "wait");
    if (options_text (options, "deadline") && !waits)
        return command_fail_usage ("--deadline: a plain drain moves all work at once; add --wait");
    json_t *json = json_pack ("{s:s, s:b, s:b, s:I}", "reason", options_text (options, "reason"),
                              "force", options_flag (options, "force"), "wait", waits, "deadline",
                              (json_int_t)(waits ? options_time_ms (options, "deadline") : 0));
    char *body = json ? json_dumps (json, 0) : NULL;
    int rc = !body   ? command_fail_usage ("--reason: this is not UTF-8 text")
             : waits ? drain_wait_run (options, body)
                     : take_away (options, "/api/v1/workers/{}/drain", body, print_state,
                                  "get them with nexus job fetch before you turn it off");
    free (body);
    json_decref (json);
    return rc;
}

static int run_undrain (options_t *options)
{
    return client_run (options, "{}", &worker_record, print_state, "/api/v1/workers/{}/undrain",
                       options_argument (options, 0));
}

static void print_trust (const void *value)
{
    const worker_t *worker = value;
    printable_print (stdout, "%s %s your jobs with secrets\n", worker->name,
                     worker->guest ? "now gets" : "is no guest, so it already gets");
}

static int run_trust (options_t *options)
{
    return client_run (options, "{}", &worker_record, print_trust, "/api/v1/workers/{}/trust",
                       options_argument (options, 0));
}

static int run_remove (options_t *options)
{
    return take_away (options, "/api/v1/workers/{}/remove",
                      options_flag (options, "force") ? "{\"force\": true}" : "{}", print_removed,
                      "fetch no longer gets them: copy them from tasks/JOB.RANK in its directory");
}

const command_t command_worker_list = {
    .section = "Workers",
    .name = "worker list",
    .summary = "List workers",
    .example = "nexus worker list",
    .options = list_options,
    .run = run_list,
};
const command_t command_worker_show = {
    .name = "worker show",
    .arguments = "NAME",
    .summary = "Show a worker, its shares and its GPUs",
    .example = "nexus worker show w1",
    .options = list_options,
    .run = run_show,
};
const command_t command_worker_drain = {
    .name = "worker drain",
    .arguments = "NAME",
    .summary = "Move all work from a worker to others",
    .details =
        "The worker stays in the cluster and gets no new work. nexus worker undrain ends this. "
        "With --wait its jobs finish there instead, however long that takes, or until --deadline. "
        "The masters keep the deadline, also if this command ends.",
    .example = "nexus worker drain w3 --reason \"new disk\"\n"
               "nexus worker drain w3 --wait --deadline 1h",
    .options = drain_options,
    .run = run_drain,
};
const command_t command_worker_undrain = {
    .name = "worker undrain",
    .arguments = "NAME",
    .summary = "Let a drained worker get work again",
    .details = "It also removes the mark of a worker on which a rank kept failing.",
    .example = "nexus worker undrain w3",
    .options = undrain_options,
    .run = run_undrain,
};
const command_t command_worker_trust = {
    .name = "worker trust",
    .arguments = "NAME",
    .summary = "Let a guest get your jobs with secrets",
    .details = "A guest is a machine that has joined by nexus invite. Its owner can read the secrets "
               "of the jobs that run there. Your trust holds until the worker is removed.",
    .example = "nexus worker trust ann",
    .options = undrain_options,
    .run = run_trust,
};
const command_t command_worker_remove = {
    .name = "worker remove",
    .arguments = "NAME",
    .summary = "Remove a worker and revoke its key",
    .details = "Other workers get its work, and its name is free again. The worker stops its tasks "
               "and exits with code 79 as soon as it reaches a master. To join again, it needs an "
               "empty directory and a new join token.",
    .example = "nexus worker remove w3",
    .options = remove_options,
    .run = run_remove,
};
