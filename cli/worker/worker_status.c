/*  worker_status - nexus worker status: shows the owner of a machine what jobs can reach and use there

    It prints the files that the worker keeps (machine_status.h, reach.h), and not the configuration: what jobs
    see also depends on the system and on the worker's environment.
*/
#include "actors/executor/sandbox/reach.h"
#include "actors/protocol/rules/consent.h"
#include "actors/protocol/messages/machine_status.h"
#include "cli/client/files.h"
#include "cli/client/printable.h"
#include "cli/worker/own_workers.h"
#include "cli/common/protection_text.h"
#include "cli/common/table.h"

#include <fcntl.h>
#include <fts.h>
#include <inttypes.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FILE_BYTES_MAX = 16 << 20 };

static const option_t status_options[] = {OWN_WORKER_OPTIONS, {0}};

static int read_status (const own_worker_t *worker, machine_status_t *status, nexus_error_t *error)
{
    const char *path = arena_printf (worker->arena, "%s/" STATUS_FILE, worker->dir);
    buffer_t bytes = {0};
    const int lock = open (path, O_RDONLY | O_CLOEXEC);
    (void)flock (lock, LOCK_SH);
    const bool fails =
        file_read (path, FILE_BYTES_MAX, &bytes, error) ||
        record_decode (&machine_status_record, bytes.data, bytes.size, worker->arena, status, error);
    buffer_free (&bytes);
    if (lock >= 0)
        close (lock);
    if (fails)
        nexus_error_prefix (error, "worker %s has left no status; %s it with this version: ",
                            worker->name, worker->runs ? "restart" : "start");
    return fails ? -1 : 0;
}

/*  A file with several names counts once, if all of them are in the directory. */
static uint64_t measure_disk (const char *dir)
{
    char *roots[] = {(char *)dir, NULL};
    uint64_t bytes = 0;
    FTS *tree = fts_open (roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_XDEV | FTS_NOCHDIR, NULL);
    for (const FTSENT *entry; tree && (entry = fts_read (tree));)
        if (entry->fts_info == FTS_D)
            bytes += 512 * (uint64_t)entry->fts_statp->st_blocks;
        else if (entry->fts_info == FTS_F && entry->fts_statp->st_nlink)
            bytes += 512 * (uint64_t)entry->fts_statp->st_blocks / entry->fts_statp->st_nlink;
    if (tree)
        fts_close (tree);
    return bytes;
}

static void print_settings (const own_worker_t *worker, const machine_status_t *status)
{
    static const char *const limits[] = {
        [MEMORY_LIMIT_WARN] = "jobs can take more",
        [MEMORY_LIMIT_ENFORCE] = "jobs that ask for no memory can take more",
        [MEMORY_LIMIT_TOTAL] = "jobs get no more"};
    const tasks_config_t *tasks = &status->tasks;
    const protection_t *protection = &status->protection;
    const bool is_paused =
        !access (arena_printf (worker->arena, "%s/" PAUSE_FILE, worker->dir), F_OK);
    printable_print (stdout, "%-11s%s, in %s\n", "Worker", status->name, status->dir);
    printf ("%-11s%s%s\n", "State", worker->runs ? "runs" : "does not run; this is its last run",
            is_paused ? "; paused until nexus worker resume" : "");
    printable_print (stdout, "%-11s%s\n", "Protection",
                     protection_text_long (protection, worker->arena));
    protection_text_print_users (stdout, &protection->users);
    protection_text_print_sessions (stdout, tasks->no_exec, tasks->no_forward);
    printf ("%-11s%s\n", "Network", "jobs reach all that this machine reaches");
    printf ("%-11s%g core%s; %s\n", "Offers", status->offer.cpu, status->offer.cpu == 1 ? "" : "s",
            tasks->limit_cpu ? "each rank gets those that it asks for"
                             : "jobs can take more (against that: --limit-cpu)");
    printf ("%-11s%s of memory; %s%s\n", "", figure_bytes (status->offer.memory).text,
            limits[tasks->memory_limit],
            tasks->memory_limit == MEMORY_LIMIT_TOTAL ? "" : " (against that: --memory-limit total)");
}

static void print_reach (const char *path)
{
    nexus_error_t error;
    buffer_t text = {0};
    printf ("\nWhat jobs can read and write\n");
    if (file_read (path, FILE_BYTES_MAX, &text, &error))
        printable_print (stdout, "Unknown: %s\n", error.text);
    else
        printable_write (stdout, (const char *)text.data, text.size);
    buffer_free (&text);
}

static void print_use (const machine_use_t *use, const char *dir)
{
    uint64_t bytes = use->worker_memory;
    table_t *table = table_new ("");
    table_headers (table, "job,>rank,state,>cores,>memory");
    for (size_t i = 0; i < use->tasks.count; i++) {
        const task_use_t *task = &use->tasks.items[i];
        const uint64_t memory = task->used.memory > 0 ? (uint64_t)task->used.memory : 0;
        bytes += memory;
        table_cell (table, "%s", task->job_id);
        table_cell (table, "%" PRIu64, task->rank);
        table_cell (table, "%s", task->prepares ? "set-up" : "runs");
        if (task->used.cores < 0)
            table_cell (table, "%s", "");
        else
            table_cell (table, "%.2f", task->used.cores);
        table_cell (table, "%s", memory ? figure_bytes (memory).text : "");
    }
    printf ("\nIn use now%s\n", use->tasks.count ? "" : ": no rank runs");
    table_show (&table, 2);
    if (bytes)
        printf ("  %-9s%s, of which the worker and its aggregators have %s\n", "Memory",
                figure_bytes (bytes).text, figure_bytes (use->worker_memory).text);
    for (size_t i = 0; i < use->gpus.count; i++) {
        const gpu_sample_t *gpu = &use->gpus.items[i];
        if (gpu->used.busy_percent >= 0 && gpu->used.memory >= 0)
            printf ("  GPU %-5" PRIu64 "%.0f %% busy, %s of its memory, by all programs\n",
                    gpu->index, gpu->used.busy_percent,
                    figure_bytes ((uint64_t)gpu->used.memory).text);
    }
    printf ("  %-9s%s in the worker's directory\n", "Disk", figure_bytes (measure_disk (dir)).text);
}

static int show_worker (const own_worker_t *worker, nexus_error_t *error)
{
    machine_status_t status;
    if (read_status (worker, &status, error))
        return -1;
    if (worker->index)
        putchar ('\n');
    print_settings (worker, &status);
    print_reach (arena_printf (worker->arena, "%s/" REACH_FILE, worker->dir));
    print_use (worker->runs ? &status.use : &(machine_use_t){0}, worker->dir);
    return 0;
}

static int run_status (options_t *options)
{
    return own_workers_visit (options, show_worker);
}

const command_t command_worker_status = {
    .name = "worker status",
    .summary = "Show what jobs can reach and use on this machine",
    .details = "For each of your workers on this machine, it lists what jobs can read and write, and "
               "what they use, up to 5 seconds ago. The command needs no login and no master. For "
               "the Debian package's worker, run it with sudo.",
    .example = "nexus worker status",
    .options = status_options,
    .run = run_status,
};
