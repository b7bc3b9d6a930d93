/*  top - nexus top: shows what runs in the cluster, live */
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/membership.h"
#include "cli/common/table.h"
#include "cli/common/usage.h"
#include "runtime/clock.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum {
    WAIT_MS = 2000,   /* for an event; the load changes without one */
    PAUSE_MS = 250,   /* between two pictures, in which there may be many events */
    OTHER_LINES = 10, /* on the screen, apart from the rows of both tables */
    ROWS_MIN = 4,
    ROWS_MAX = 1000
};

static const option_t top_options[] = {
    {"once", 0, .doc = "Print the state once. Default if the output is not a terminal."},
    CLUSTER_OPTIONS,
    {0},
};

typedef struct {
    cluster_status_t status;
    job_list_t jobs;
    worker_list_t workers;
    arena_t arena;
} state_t;

/*  ---- one picture ------------------------------------------------------------------- */

static void print_summary (const cluster_status_t *status)
{
    const job_counts_t *jobs = &status->jobs;
    printf ("Leader %s   workers %" PRIu64 " of %" PRIu64 " alive   jobs %" PRIu64
            " running, %" PRIu64 " queued, %" PRIu64 " ended\n",
            *status->leader ? status->leader : "none", status->workers.alive, status->workers.total,
            jobs->running, jobs->queued,
            jobs->succeeded + jobs->failed + jobs->cancelled + jobs->timed_out);
    if (status->resources.cpu > 0) {
        printf ("Free   ");
        usage_print_free (&status->free, &status->resources);
    }
}

static void print_jobs (const job_list_t *list)
{
    table_t *table = table_new ("owner,>ranks");
    int64_t now = clock_wall_ms ();
    table_headers (table, "job,phase,>ranks,>time,owner,reason");
    for (size_t i = 0; i < list->jobs.count; i++) {
        const job_t *job = &list->jobs.items[i];
        table_cell (table, "%s", job->id);
        table_cell (table, "%s", record_choice_name (&job_phase_choices, job->phase));
        table_cell (table, "%s", membership_name_range (&job->spec.gang).text);
        table_cell (
            table, "%s",
            figure_duration (now - (job->started_ms ? job->started_ms : job->submitted_ms)).text);
        table_cell (table, "%s", job->owner);
        table_cell (table, "%s", job->phase == JOB_RUNNING ? "" : job->message);
    }
    puts (list->jobs.count ? "" : "\nNo job runs or waits.");
    table_show (&table, 0);
}

static void print_workers (const worker_list_t *list, size_t most)
{
    table_t *table = table_new ("site,>aggregators");
    table_headers (table, "worker,site,state,>ranks,>aggregators,>load,>cores,>gpus,free");
    for (size_t i = 0; i < list->workers.count && i < most; i++) {
        const worker_status_t *status = &list->workers.items[i];
        const worker_t *worker = &status->worker;
        table_cell (table, "%s", worker->name);
        table_cell (table, "%s", worker->site);
        table_cell (table, "%s", record_choice_name (&worker_state_choices, worker->state));
        table_cell (table, "%" PRIu64, status->tasks);
        table_cell (table, "%" PRIu64, status->shards);
        table_cell (table, "%.1f", status->load);
        table_cell (table, "%g", worker->resources.cpu);
        table_cell (table, "%" PRIu64, worker->resources.gpus);
        usage_add_free (table, status);
    }
    putchar ('\n');
    table_show (&table, 0);
    if (list->workers.count > most)
        printf ("and %zu more workers\n", list->workers.count - most);
}

/*  ---- reading it ------------------------------------------------------------------------ */

/*  Reads the state. With an index it waits for an event after it, at most WAIT_MS. */
static int read_state (client_t *client, uint64_t index, size_t rows, state_t *state,
                       nexus_error_t *error)
{
    char path[200];
    snprintf (path, sizeof (path),
              "/api/v1/jobs?phase=running,restarting,recovering,stopping,queued&limit=%zu"
              "&index=%" PRIu64 "&wait=%d",
              rows, index, index ? WAIT_MS : 0);
    client_set_wait (client, index ? WAIT_MS : 0);
    return client_fetch (client, path, NULL, &job_list_record, &state->arena, &state->jobs,
                         error) ||
                   client_fetch (client, "/api/v1/cluster/status", NULL, &cluster_status_record,
                                 &state->arena, &state->status, error) ||
                   client_fetch (client, "/api/v1/workers", NULL, &worker_list_record,
                                 &state->arena, &state->workers, error)
               ? -1
               : 0;
}

/*  Returns how many rows of each table fit on the terminal. */
static size_t count_rows (void)
{
    struct winsize size;
    bool known = !ioctl (STDOUT_FILENO, TIOCGWINSZ, &size) && size.ws_row;
    int rows = ((known ? size.ws_row : 24) - OTHER_LINES) / 2;
    return rows > ROWS_MIN ? (size_t)rows : ROWS_MIN;
}

static int run_top (options_t *options)
{
    nexus_error_t error;
    bool live = !options_flag (options, "once") && isatty (STDOUT_FILENO);
    client_t *client = client_new (options, &error);
    uint64_t index = 0;
    int rc = client ? 0 : -1;
    do {
        state_t state;
        size_t rows = live ? count_rows () : ROWS_MAX;
        arena_init (&state.arena, 128 << 20, NULL, 0);
        if (!rc)
            rc = read_state (client, index, rows, &state, &error);
        if (!rc) {
            if (live)
                fputs ("\033[H\033[2J", stdout);
            print_summary (&state.status);
            print_jobs (&state.jobs);
            print_workers (&state.workers, rows);
            fflush (stdout);
            index = state.jobs.index;
            if (live)
                (void)usleep (PAUSE_MS * 1000);
        }
        arena_reset (&state.arena);
    } while (live && !rc && !ferror (stdout));
    client_destroy (&client);
    return rc ? command_fail (&error) : 0;
}

const command_t command_top = {
    .name = "top",
    .summary = "Show jobs and workers, live",
    .details = "On a terminal the picture follows the cluster until you press Ctrl-C.",
    .example = "nexus top",
    .options = top_options,
    .run = run_top,
};
