/*  job_top - nexus job top: shows where the time of a training goes */
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/membership.h"
#include "cli/common/table.h"
#include "cli/common/usage.h"
#include "cli/job/job_throughput.h"
#include "cli/job/waiting_ranks.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum {
    INTERVAL_MS = 2000,
    OTHER_LINES = 22, /* on the screen, apart from ranks, workers and paths */
    TALL_LINES = 48,  /* a lower screen has no room for the tables of rounds and those of use */
    USAGE_TABLES = 3,
    RANKS_MIN = 5,
    CHANGES_SHOWN = 5
};

static const option_t top_options[] = {
    {"once", 0, .doc = "Print the figures once. Default if the output is not a terminal."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  ---- one picture ------------------------------------------------------------------- */

static void print_ranks (const job_profile_t *profile, size_t most)
{
    table_t *table = table_new ("decoding,encoding");
    size_t count = profile->ranks.count < most ? profile->ranks.count : most;
    table_headers (table, ">rank,worker,>computing,>waiting,>transfer,>encoding,>decoding");
    for (size_t i = 0; i < count; i++) {
        const rank_profile_t *rank = &profile->ranks.items[i];
        table_cell (table, "%" PRIu64, rank->rank);
        table_cell (table, "%s", rank->worker);
        table_cell (table, "%s", figure_measured (rank->computing_ms).text);
        table_cell (table, "%s", figure_measured (rank->waiting_ms).text);
        table_cell (table, "%s", figure_measured (rank->transfer_ms).text);
        table_cell (table, "%s", figure_measured (rank->encoding_ms).text);
        table_cell (table, "%s", figure_measured (rank->decoding_ms).text);
    }
    puts ("\nTime of a round");
    table_show (&table, 2);
    if (count < profile->ranks.count)
        printf ("  and %zu more ranks: --once prints all\n", profile->ranks.count - count);
}

/*  For jobs without rounds. */
static void print_rates (const job_profile_t *profile, size_t most)
{
    table_t *table = NULL;
    size_t rows = 0;
    for (size_t i = 0; i < profile->ranks.count; i++) {
        const rank_profile_t *rank = &profile->ranks.items[i];
        if (rank->measured_ms <= 0 || rows++ >= most)
            continue;
        if (!table) {
            table = table_new ("");
            table_headers (table, ">rank,worker,>computing,>in calls,>sent,>received");
        }
        table_cell (table, "%" PRIu64, rank->rank);
        table_cell (table, "%s", rank->worker);
        table_cell (table, "%.0f %%", 100 - rank->blocked_percent);
        table_cell (table, "%.0f %%", rank->blocked_percent);
        table_cell (table, "%s/s", figure_bytes (rank->sent_per_s).text);
        table_cell (table, "%s/s", figure_bytes (rank->received_per_s).text);
    }
    if (!table)
        return;
    puts ("\nTime and traffic of the ranks");
    table_show (&table, 2);
    if (rows > most)
        printf ("  and %zu more ranks: --once prints all\n", rows - most);
}

static void print_workers (const job_profile_t *profile, size_t most)
{
    table_t *table = table_new ("decoding,encoding");
    table_headers (table, "worker,>summing,>encoding,>decoding,>sent,>received");
    for (size_t i = 0; i < profile->workers.count && i < most; i++) {
        const worker_profile_t *worker = &profile->workers.items[i];
        table_cell (table, "%s", worker->worker);
        table_cell (table, "%s", figure_measured (worker->summing_ms).text);
        table_cell (table, "%s", figure_measured (worker->encoding_ms).text);
        table_cell (table, "%s", figure_measured (worker->decoding_ms).text);
        table_cell (table, "%s", figure_bytes (worker->sent).text);
        table_cell (table, "%s", figure_bytes (worker->received).text);
    }
    puts ("\nAggregators, and traffic with other workers");
    table_show (&table, 2);
}

static void print_traffic (const job_profile_t *profile)
{
    table_t *table = table_new ("");
    table_headers (table, "hop,codec,>sent");
    for (size_t i = 0; i < profile->traffic.count; i++) {
        const hop_traffic_t *traffic = &profile->traffic.items[i];
        table_cell (table, "%s",
                    traffic->hop == HOP_BETWEEN_WORKERS ? "between workers" : "within workers");
        table_cell (table, "%s", hop_traffic_name_codec (traffic->codec));
        table_cell (table, "%s", figure_bytes (traffic->sent).text);
    }
    puts ("\nBytes of a round");
    table_show (&table, 2);
}

static void print_paths (const job_profile_t *profile, size_t most)
{
    table_t *table = table_new ("");
    table_headers (table, "worker,other,>transfer");
    for (size_t i = 0; i < profile->paths.count && i < most; i++) {
        const path_profile_t *path = &profile->paths.items[i];
        table_cell (table, "%s", path->worker);
        table_cell (table, "%s", path->other);
        table_cell (table, "%s", figure_measured (path->transfer_ms).text);
    }
    puts ("\nTime of a chunk between workers, there and back");
    table_show (&table, 2);
}

static void print_other_traffic (const job_profile_t *profile, size_t most)
{
    table_t *table = NULL;
    for (size_t i = 0, rows = 0; i < profile->workers.count && rows < most; i++) {
        const worker_profile_t *worker = &profile->workers.items[i];
        if (!worker->files_per_s && !worker->logs_per_s)
            continue;
        if (!rows++) {
            table = table_new ("");
            table_headers (table, "worker,>checkpoints and outputs,>logs");
        }
        table_cell (table, "%s", worker->worker);
        table_cell (table, "%s/s", figure_bytes (worker->files_per_s).text);
        table_cell (table, "%s/s", figure_bytes (worker->logs_per_s).text);
    }
    if (!table)
        return;
    puts ("\nSent to the masters; a fifth of a slow uplink while tensors wait");
    table_show (&table, 2);
}

static void print_some (const job_profile_t *profile, const event_list_t *changes, size_t most)
{
    bool bold = command_colours (STDOUT_FILENO);
    fputs (bold ? "\033[1m" : "", stdout);
    printable_print (stdout, "%s", profile->summary);
    printf ("%s\n\n%s %s", bold ? "\033[0m" : "", profile->job_id,
            record_choice_name (&job_phase_choices, profile->phase));
    if (profile->membership.min && !job_phase_ended ((job_phase_t)profile->phase))
        printf (", size %s", membership_name_size (&profile->membership).text);
    if (profile->round_ms > 0)
        printf (", %s rounds a minute", figure_count (60000 / profile->round_ms).text);
    putchar ('\n');
    job_throughput_print (&profile->throughput);
    if (profile->encoding && *profile->encoding)
        puts (profile->encoding);
    for (size_t i = 0; i < profile->workers.count; i++)
        if (profile->workers.items[i].nccl_fault && *profile->workers.items[i].nccl_fault)
            printable_print (stdout, "The GPUs of %s do not add their gradients with NCCL: %s.\n",
                             profile->workers.items[i].worker,
                             profile->workers.items[i].nccl_fault);
    waiting_ranks_print (profile, most);
    fputs (profile->membership.batches ? "\n" : "", stdout);
    membership_print_shares (&profile->membership, most);
    fputs (changes->events.count ? "\n" : "", stdout);
    membership_print_changes (changes, profile->job_id, CHANGES_SHOWN);
    if (profile->round_ms > 0) {
        print_ranks (profile, most);
        print_workers (profile, most);
        print_traffic (profile);
    } else {
        print_rates (profile, most);
    }
    if (profile->paths.count)
        print_paths (profile, most);
    print_other_traffic (profile, most);
}

/*  ---- reading ------------------------------------------------------------------------- */

/*  Prints as many rows of each long table as fit on the terminal. */
static void print_screen (const job_profile_t *profile, const event_list_t *changes,
                          const usage_report_t *usage)
{
    struct winsize size;
    const int lines = !ioctl (STDOUT_FILENO, TIOCGWINSZ, &size) && size.ws_row ? size.ws_row : 24;
    const int tables = profile->membership.min ? 5 : 3;
    const bool is_brief = profile->round_ms > 0 && lines < TALL_LINES;
    const int rows = is_brief ? (lines - OTHER_LINES) / tables
                              : (lines - OTHER_LINES - 4 * USAGE_TABLES) / (tables + USAGE_TABLES);
    const size_t most = rows > RANKS_MIN ? (size_t)rows : RANKS_MIN;
    fputs ("\033[H\033[2J", stdout);
    print_some (profile, changes, most);
    if (is_brief)
        usage_print_sum (usage);
    else
        usage_print_tables (usage, most);
}

static void print_json (const job_profile_t *profile, const usage_report_t *usage)
{
    json_t *all = record_to_json (&job_profile_record, profile, 0);
    json_object_set_new (all, "usage", record_to_json (&usage_report_record, usage, 0));
    json_dumpf (all, stdout, JSON_COMPACT | JSON_REAL_PRECISION (15));
    putchar ('\n');
    json_decref (all);
}

static int show (client_t *client, const char *path, bool live, bool as_json)
{
    int rc = 0;
    bool ended = false;
    while (!rc && !ended && !ferror (stdout)) {
        nexus_error_t error;
        job_profile_t profile;
        event_list_t changes = {.next = 0};
        arena_t arena;
        arena_init (&arena, 64 << 20, NULL, 0);
        if (client_fetch (client, path, NULL, &job_profile_record, &arena, &profile, &error)) {
            rc = command_fail (&error);
        } else if (as_json) {
            const usage_report_t usage = usage_fetch (client, "jobs", profile.job_id, &arena);
            print_json (&profile, &usage);
            ended = true;
        } else {
            const usage_report_t usage = usage_fetch (client, "jobs", profile.job_id, &arena);
            if (profile.membership.min)
                changes = membership_fetch_changes (client, profile.job_id, &arena);
            if (live) {
                print_screen (&profile, &changes, &usage);
            } else {
                print_some (&profile, &changes, SIZE_MAX);
                usage_print_tables (&usage, SIZE_MAX);
            }
            fflush (stdout);
            ended = !live || job_phase_ended ((job_phase_t)profile.phase);
        }
        arena_reset (&arena);
        if (!rc && !ended)
            (void)usleep (INTERVAL_MS * 1000);
    }
    return rc;
}

static int run_top (options_t *options)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    char path[1600]; /* an id has at most 511 characters, and each of them can need three */
    bool live = !options_flag (options, "once") && isatty (STDOUT_FILENO);
    snprintf (path, sizeof (path), "%s",
              client_path (client, "/api/v1/jobs/{}/profile", options_argument (options, 0)));
    int rc = show (client, path, live, options_flag (options, "json"));
    client_destroy (&client);
    return rc;
}

const command_t command_job_top = {
    .name = "job top",
    .arguments = "ID",
    .summary = "Show why a training is slow",
    .details =
        "The first line names what a round of the training depends on: a slow rank, a slow\n"
        "link, or the program itself. The tables show what each rank does in a round. Ranks\n"
        "that wait least for others come first. All figures are averages of the last rounds.\n"
        "For nexus.torch, the lines Steps and Progress say whether further machines help, and\n"
        "when the training ends. They cover the last five minutes.\n"
        "Communicators, which the backend of torch.distributed uses, have no rounds: for them\n"
        "it shows rates, and which rank waits for whom in which call.\n"
        "For an elastic job it also shows the share of each rank, and who joined and left.\n"
        "For any program it shows the cores, the memory and the GPUs in use, and their means.\n"
        "On a terminal the figures change every 2 seconds, until the job ends or Ctrl-C.",
    .example = "nexus job top mnist-1\n"
               "nexus job top mnist-1 --once --json",
    .options = top_options,
    .run = run_top,
};
