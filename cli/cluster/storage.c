/*  storage - nexus storage: shows who uses the space of the masters */
#include "actors/protocol/tables/purge.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"

#include <inttypes.h>

enum { WAIT_MS = 30000 };

static const option_t storage_options[] = {
    {"owner", 0, "USER", .doc = "Show only this user and its jobs."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};

static void print_space (const char *title, const storage_space_t *space)
{
    printf ("%-19s%s, and room for %s", title, figure_bytes (space->used).text,
            figure_bytes (space->room).text);
    if (space->unclaimed)
        printf ("; %s of it belong to no job", figure_bytes (space->unclaimed).text);
    putchar ('\n');
}

static void add_bytes (table_t *table, uint64_t bytes)
{
    table_cell (table, "%s", bytes ? figure_bytes (bytes).text : "");
}

static void print_report (const void *value)
{
    const storage_report_t *report = value;
    printable_print (stdout, "Master             %s\n", report->master);
    print_space ("Files and outputs", &report->files);
    print_space ("Checkpoints", &report->checkpoints);
    if (!report->users.count)
        return;
    table_t *table = table_new ("");
    table_headers (table, "user,>ended jobs,>their size,>other jobs,>checkpoints");
    for (size_t i = 0; i < report->users.count; i++) {
        const storage_user_t *user = &report->users.items[i];
        table_cell (table, "%s", user->name);
        table_cell (table, "%" PRIu64, user->ended_jobs);
        add_bytes (table, user->ended);
        add_bytes (table, user->active);
        add_bytes (table, user->checkpoints);
    }
    putchar ('\n');
    table_show (&table, 0);
    table = table_new ("ended");
    table_headers (table, "largest jobs,user,phase,ended,>size");
    for (size_t i = 0; i < report->jobs.count; i++) {
        const storage_job_t *job = &report->jobs.items[i];
        table_cell (table, "%s", job->id);
        table_cell (table, "%s", job->owner);
        table_cell (table, "%s", record_choice_name (&job_phase_choices, job->phase));
        table_cell (table, "%s", job->ended_ms ? figure_date (job->ended_ms).text : "");
        add_bytes (table, job->bytes);
    }
    putchar ('\n');
    table_show (&table, 0);
}

static int run_storage (options_t *options)
{
    const char *owner = options_text (options, "owner");
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    client_set_wait (client, WAIT_MS);
    const char *path = client_path (client, "/api/v1/storage?owner={}", owner ? owner : "");
    const int rc = client_print (client, options, path, NULL, &storage_report_record, print_report);
    client_destroy (&client);
    return rc;
}

const command_t command_storage = {
    .name = "storage",
    .summary = "Show who uses the space of the masters",
    .details = "One master measures its files, outputs and checkpoints; each master stores the "
               "same. What several jobs share counts for one of them. nexus job purge frees the "
               "space of ended jobs.",
    .example = "nexus storage\nnexus storage --owner alice",
    .options = storage_options,
    .run = run_storage,
};
