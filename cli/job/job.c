/*  job - nexus job list, show, watch */
#include "actors/protocol/rules/consent.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/protocol/rules/resize.h"
#include "cli/job/aggregators.h"
#include "cli/client/kept.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/job/job_array.h"
#include "cli/job/job_links.h"
#include "cli/job/job_memory.h"
#include "cli/job/job_stack.h"
#include "cli/job/job_throughput.h"
#include "cli/common/membership.h"
#include "cli/common/pages.h"
#include "cli/common/table.h"
#include "cli/common/usage.h"
#include "cli/job/waiting_ranks.h"
#include "cli/job/watch.h"
#include "runtime/clock.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>

static const option_t list_options[] = {
    {"phase", 'p', "PHASES", .def = "", .doc = "List only jobs in these phases: queued,running"},
    {"array", 0, "ID", .doc = "List all jobs of this array, with their indexes."},
    {"owner", 0, "USER", .def = "", .doc = "List only the jobs of this user."},
    {"limit", 'n', "N", .def = "100", .min = 1, .max = PAGES_ITEMS_MAX,
     .doc = "List at most N jobs."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t show_options[] = {LIST_OPTIONS, CLUSTER_OPTIONS, {0}};
static const option_t watch_options[] = {WATCH_OPTIONS, CLUSTER_OPTIONS, {0}};

/*  ---- watch ------------------------------------------------------------------------ */

static int run_watch (options_t *options)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    const char *id = options_argument (options, 0);
    const int64_t timeout_ms = options_time_ms (options, "timeout");
    int rc = job_array_is_id (id)
                 ? job_array_watch (client, id, timeout_ms, false)
                 : watch_job (client, id, timeout_ms, false, options_text (options, "notes"));
    client_destroy (&client);
    return rc;
}

/*  ---- list ------------------------------------------------------------------------ */

static void add_jobs (table_t *table, const void *page)
{
    const job_list_t *list = page;
    int64_t now = clock_wall_ms ();
    for (size_t i = 0; i < list->jobs.count; i++) {
        const job_t *job = &list->jobs.items[i];
        int64_t end = job->ended_ms ? job->ended_ms : now;
        table_record (table, &job_record, job);
        table_cell (table, "%s", membership_name_range (&job->spec.gang).text);
        table_cell (table, "%s", figure_duration (now - job->submitted_ms).text);
        table_cell (table, "%s",
                    job->started_ms ? figure_duration (end - job->started_ms).text : "");
        table_cell (table, "%s", job->owner);
    }
}

static void explain_list (uint64_t count, const char *next)
{
    if (!count)
        fprintf (stderr, "no jobs\n");
    if (*next)
        fprintf (stderr, "older jobs exist; to list more: --limit N\n");
}

static int run_list (options_t *options)
{
    const char *owner = options_text (options, "owner");
    if (options_source (options, "array") == OPTION_COMMAND_LINE)
        return *owner ? command_fail_usage ("an array has one owner: give --array or --owner")
                      : job_array_list (options);
    const pages_t pages = {.route = "/api/v1/jobs",
                           .filters = {{"reverse", "true"},
                                       {"phase", options_text (options, "phase")},
                                       {"owner", owner}},
                           .cursor = "cursor",
                           .limit = options_number (options, "limit"),
                           .record = &job_list_record,
                           .add_rows = add_jobs,
                           .explain = explain_list};
    table_t *table = table_new ("reason,owner");
    table_record_headers (table, &job_record);
    table_headers (table, ">ranks,>age,>run time,owner");
    return pages_run (options, &pages, &table);
}

/*  ---- show ------------------------------------------------------------------------ */

static const worker_ref_t *find_worker (const job_detail_t *detail, const record_key_t *key)
{
    static const worker_ref_t none = {.name = ""};
    for (size_t i = 0; i < detail->workers.count; i++)
        if (record_key_equal (&detail->workers.items[i].key, key))
            return &detail->workers.items[i];
    return &none;
}

static void print_tasks (const job_detail_t *detail)
{
    table_t *table = table_new ("failures,attempt");
    size_t vacant = 0;
    table_record_headers (table, &task_record);
    const bool has_range = job_has_gpu_range (&detail->job.spec);
    table_headers (table,
                   has_range ? "worker,>gpus,>pushed,>pulled,reason" : "worker,>pushed,>pulled,reason");
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const task_t *task = &detail->tasks.items[i];
        if (task->vacant && task->phase != TASK_FAILED) {
            vacant++;
            continue;
        }
        uint64_t pushed = task->bytes_pushed, pulled = task->bytes_pulled;
        const model_transfer_t *transfer = NULL;
        for (size_t j = 0; j < detail->traffic.count; j++) {
            const task_traffic_t *traffic = &detail->traffic.items[j];
            if (traffic->rank == task->rank && traffic->attempt == task->attempt &&
                traffic->transfer.bytes_total && task->phase == TASK_RUNNING && !task->lost &&
                !task->finishing)
                transfer = &traffic->transfer;
            pushed += traffic->rank == task->rank ? traffic->bytes_pushed : 0;
            pulled += traffic->rank == task->rank ? traffic->bytes_pulled : 0;
        }
        table_record (table, &task_record, task);
        const worker_ref_t *worker = find_worker (detail, &task->worker);
        table_cell (table, "%s%s", worker->name, worker->removed ? " (removed)" : "");
        if (has_range)
            table_cell (table, "%" PRIu64,
                        task->runs.count ? task_resources (&detail->job.spec, task).gpus : 0);
        table_cell (table, "%s", pushed ? figure_bytes (pushed).text : "");
        table_cell (table, "%s", pulled ? figure_bytes (pulled).text : "");
        /*  After some seconds, the reason tells how far the outputs are. */
        bool sends = task->finishing && !task->lost && !strncmp (task->reason, "exited", 6);
        if (transfer && !task->idle_since_ms)
            table_cell (table, "the model travels: %s%s%s", model_transfer_describe (transfer).text,
                        *task->reason ? "; " : "", task->reason);
        else if (task->idle_since_ms)
            table_cell (table, "%s for %s%s%s", task->blocked ? "has waited" : "no progress",
                        figure_duration (clock_wall_ms () - task->idle_since_ms).text,
                        *task->reason ? "; " : "", task->reason);
        else
            table_cell (table, "%s%s", task->reason, sends ? "; it sends its outputs" : "");
    }
    table_show (&table, 2);
    if (vacant)
        printf ("  %s%zu vacant\n", vacant < detail->tasks.count ? "and " : "", vacant);
}

static void print_shards (const job_detail_t *detail, const site_list_t *sites)
{
    uint64_t parts = detail->job.spec.aggregation.shards;
    table_t *table = table_new ("");
    table_headers (table, ">index,phase,>generation,worker");
    if (detail->shards.count > parts)
        table_headers (table, "copy of");
    for (size_t i = 0; i < detail->shards.count; i++) {
        const shard_t *shard = &detail->shards.items[i];
        table_cell (table, "%" PRIu64, shard->index);
        table_cell (table, "%s",
                    shard->lost ? "lost" : record_choice_name (&shard_phase_choices, shard->phase));
        table_cell (table, "%" PRIu64, shard->generation);
        table_cell (table, "%s", find_worker (detail, &shard->worker)->name);
        if (detail->shards.count > parts)
            table_cell (table, "%s", i < parts ? "" : figure_count ((double)(i - parts)).text);
    }
    table_show (&table, 2);
    if (detail->job.shard_memory)
        printable_print (stdout, "  %s\n", aggregators_describe_memory (detail).text);
    job_links_print (detail, sites);
    const aggregators_text_t missing = aggregators_warn_of_missing_copies (detail);
    const aggregators_text_t far = aggregators_warn_of_far_copies (detail);
    if (*missing.text)
        printable_print (stdout, "Warning: %s\n", missing.text);
    if (*far.text)
        printable_print (stdout, "Note: %s\n", far.text);
}

/*  Prints the runs before the present or last one of each rank: on which worker, and why they
    ended. Those that only followed the restart of another rank are counted. */
static void print_runs (const job_detail_t *detail)
{
    table_t *table = table_new ("");
    size_t count = 0, followers = 0;
    table_headers (table, ">rank");
    table_record_headers (table, &task_run_record);
    for (size_t i = 0; i < detail->tasks.count + detail->retired.count; i++) {
        const bool is_retired = i >= detail->tasks.count;
        const task_t *task =
            is_retired ? &detail->retired.items[i - detail->tasks.count] : &detail->tasks.items[i];
        for (size_t j = 0; j < task->runs.count; j++) {
            const task_run_t *run = &task->runs.items[j];
            if (!run->ending || !*run->ending || (run->attempt == task->attempt && !is_retired))
                continue;
            if (!strcmp (run->ending, ENDING_WITH_OTHERS)) {
                followers++;
                continue;
            }
            table_cell (table, "%" PRIu64, task->rank);
            table_record (table, &task_run_record, run);
            count++;
        }
    }
    if (count || followers)
        puts ("Earlier runs");
    if (count)
        table_show (&table, 2);
    if (followers)
        printf ("  %s%zu " ENDING_WITH_OTHERS "\n", count ? "and " : "", followers);
    table_destroy (&table);
}

static void print_time (const char *title, int64_t ms)
{
    time_t seconds = (time_t)(ms / 1000);
    struct tm local;
    char text[40];
    if (ms && localtime_r (&seconds, &local) &&
        strftime (text, sizeof (text), "%Y-%m-%d %H:%M:%S %z", &local))
        printf ("%-11s%s\n", title, text);
}

/*  Prints the newest model, and what has become of others. A job without aggregators has no training, so
    that it has no model is no news. */
static void print_models (const job_detail_t *detail)
{
    const job_t *job = &detail->job;
    const model_list_t *list = &detail->models;
    if (job_is_resumed (&job->spec) && job->origin.progress >= 0)
        printable_print (stdout, "%-11s%s, at progress %" PRId64 "\n", "Resumes", job->spec.resume,
                         job->origin.progress);
    else if (job_is_resumed (&job->spec))
        printable_print (stdout, "%-11s%s\n", "Resumes", job->spec.resume);
    if (job->purged_ms)
        return;
    if (list->models.count) {
        const saved_model_t *model = &list->models.items[list->models.count - 1];
        const int64_t age_ms = clock_wall_ms () - model->saved_ms;
        printf ("%-11s%sprogress %" PRIu64, "Model", model->final ? "final, " : "", model->progress);
        if (!list->ended && !model->final && job->trained.progress > model->progress)
            printf (" (the training is at %" PRIu64 ")", job->trained.progress);
        if (model->has_loss)
            printf (", loss %.4g", model->loss);
        printf (", %s, saved %s ago", figure_bytes (model->bytes).text,
                figure_duration (age_ms > 0 ? age_ms : 0).text);
        if (list->models.count > 1)
            printf ("; %zu earlier", list->models.count - 1);
        printable_print (stdout, " (to get it: nexus job model %s FILE)\n", job->id);
    }
    if (list->is_behind)
        printable_print (stdout, "%-11s%s%s\n", list->models.count ? "Warning" : "Model",
                         list->models.count ? "no newer model: " : "none: ", list->note);
    if (*list->why_dropped)
        printable_print (stdout, "%-11s%s %s\n", "Dropped",
                         list->models.count ? "earlier models were" : "its models and checkpoints were",
                         list->why_dropped);
    else if (!list->models.count && !list->is_behind && *list->note && list->ended &&
             job->started_ms && job->spec.aggregation.shards)
        printable_print (stdout, "%-11snone: %s\n", "Model", list->note);
}

/*  Returns true if the copies of the ranks are on the masters, and no model stands for them. */
static bool shows_checkpoints (const job_detail_t *detail)
{
    const job_t *job = &detail->job;
    return !job_phase_ended ((job_phase_t)job->phase) ||
           (job->keeps_models && job->phase != JOB_SUCCEEDED && !job->purged_ms &&
            !detail->models.models.count && !*detail->models.why_dropped);
}

/*  Prints with which checkpoints the ranks would start on other workers, and what these lack. */
static void print_checkpoints (const job_detail_t *detail)
{
    enum { RANKS_SHOWN = 4 };
    uint64_t bytes = 0;
    int64_t newest_ms = 0, now_ms = clock_wall_ms ();
    size_t count = 0, lacking = 0;
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const checkpoint_copy_t *checkpoint = &detail->tasks.items[i].checkpoint;
        if (!checkpoint->bytes)
            continue;
        bytes += checkpoint->bytes;
        if (checkpoint->saved_ms > newest_ms)
            newest_ms = checkpoint->saved_ms;
        count++;
    }
    if (count)
        printf ("%-11s%s of %zu rank%s on the masters, saved %s ago\n", "Checkpoint",
                figure_bytes (bytes).text, count, count == 1 ? "" : "s",
                figure_duration (now_ms > newest_ms ? now_ms - newest_ms : 0).text);
    else if (*detail->job.resizing.change && detail->job.origin.copies.count)
        printf ("%-11sof an earlier size on the masters\n", "Checkpoint");
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const char *left_out = detail->tasks.items[i].checkpoint.left_out;
        if (left_out && *left_out && lacking++ < RANKS_SHOWN)
            printable_print (stdout, "%-11srank %zu: %s\n", lacking == 1 ? "Not copied" : "", i,
                             left_out);
    }
    if (lacking > RANKS_SHOWN)
        printf ("%-11sand files of %zu more ranks (--json names them)\n", "",
                lacking - RANKS_SHOWN);
}

static bool is_lost (const job_detail_t *detail, const record_key_t *worker)
{
    for (size_t i = 0; i < detail->tasks.count; i++)
        if (detail->tasks.items[i].lost &&
            record_key_equal (&detail->tasks.items[i].worker, worker))
            return true;
    for (size_t i = 0; i < detail->shards.count; i++)
        if (detail->shards.items[i].lost &&
            record_key_equal (&detail->shards.items[i].worker, worker))
            return true;
    return false;
}

/*  The reason of a job names only the worker that was lost last. */
static void print_lost_workers (const job_detail_t *detail)
{
    enum { WORKERS_SHOWN = 10 };
    size_t count = 0;
    for (size_t i = 0; i < detail->workers.count; i++)
        if (is_lost (detail, &detail->workers.items[i].key) && count++ < WORKERS_SHOWN)
            printable_print (stdout, "%s%s", count == 1 ? "Lost       " : ", ",
                             detail->workers.items[i].name);
    if (count > WORKERS_SHOWN)
        printf (" and %zu more", count - WORKERS_SHOWN);
    if (count)
        printf (" (%zu of %zu workers)\n", count, detail->workers.count);
}

/*  A long message of a program is cut, often before it says what to do. */
static void print_where_reason_is (const job_detail_t *detail)
{
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const task_t *task = &detail->tasks.items[i];
        if (task->phase == TASK_FAILED && task->reason && strstr (task->reason, "...")) {
            printf ("To read the whole error: nexus job logs %s --rank %" PRIu64 "\n",
                    detail->job.id, task->rank);
            return;
        }
    }
}

static void print_names (const char *title, const record_strings_t *words)
{
    if (!words->count)
        return;
    printf ("%-11s", title);
    for (size_t i = 0; i < words->count; i++)
        printable_print (stdout, "%s%s", i ? ", " : "", words->items[i]);
    putchar ('\n');
}

/*  Prints the arguments of a command so that a shell would read them back. */
static void print_command (const char *title, const record_strings_t *words)
{
    if (!words->count)
        return;
    printf ("%-10s", title);
    for (size_t i = 0; i < words->count; i++) {
        const char *word = words->items[i];
        const char *quote = !*word || strpbrk (word, " \t\n'\"\\$`;&|<>()*?[]{}#~!") ? "'" : "";
        printf (" %s", quote);
        for (size_t size; *word; word += size) {
            size = *word == '\'' ? 1 : strcspn (word, "'");
            printable_print (stdout, *word == '\'' ? "'\\%.*s'" : "%.*s", (int)size, word);
        }
        fputs (quote, stdout);
    }
    putchar ('\n');
}

static void print_resources (const job_spec_t *spec)
{
    const resources_t *resources = &spec->resources;
    printf ("%-11s%g core%s", "Resources", resources->cpu, resources->cpu == 1 ? "" : "s");
    if (resources->memory)
        printf (", %s of memory", figure_bytes (resources->memory).text);
    if (job_has_gpu_range (spec))
        printf (", %" PRIu64 " to %" PRIu64 " GPUs", resources->gpus, spec->max_gpus);
    else if (resources->gpus)
        printf (", %" PRIu64 " GPU%s", resources->gpus, resources->gpus == 1 ? "" : "s");
    puts (" for each rank");
    if (spec->processes && *spec->processes)
        printable_print (stdout, "%-11s%s\n", "Processes",
                         strcmp (spec->processes, "gpu") ? spec->processes : "one for each GPU");
    if (spec->diloco)
        printf ("%-11s%s\n", "DiLoCo", "joins the trainer of the command");
}

static void print_missed_gpus (const job_detail_t *detail)
{
    for (size_t i = 0; i < detail->tasks.count; i++)
        for (size_t j = 0; j < detail->tasks.items[i].runs.count; j++)
            if (detail->tasks.items[i].runs.items[j].missed_gpus) {
                printf ("%-11srank %" PRIu64 " " TASK_MISSED_GPUS "\n", "Note",
                        detail->tasks.items[i].rank);
                return;
            }
}

/*  Returns whether the PyTorch of a rank's last run could not use its GPUs. */
static bool print_gpu_fault (const job_detail_t *detail)
{
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const task_t *task = &detail->tasks.items[i];
        const char *fault = task->runs.count ? task->runs.items[task->runs.count - 1].gpu_fault : "";
        if (*fault) {
            printable_print (stdout, "%-11srank %" PRIu64 " on worker %s: %s\n", "Warning", task->rank,
                             task->runs.items[task->runs.count - 1].worker_name, fault);
            return true;
        }
    }
    return false;
}

static void print_resizing (const job_t *job)
{
    const job_resizing_t *resizing = &job->resizing;
    if (!resizing->size)
        return;
    printf ("%-11s%" PRIu64 " rank%s (%" PRIu64 " to %" PRIu64 ")\n", "Size", resizing->size,
            resizing->size == 1 ? "" : "s", job->spec.gang.min, job->spec.gang.max);
    if (*resizing->change)
        printable_print (stdout, "%-11s%s\n", "Resized", resizing->change);
    if (*resizing->delay && job->phase == JOB_RUNNING)
        printable_print (stdout, "%-11s%s\n", "Growth", resizing->delay);
}

/*  Prints nothing for a job without prices and traffic. */
static void print_cost (const cost_info_t *cost, bool ended)
{
    if (!cost->priced) {
        if (cost->bytes)
            printf ("%-11sno price (nexus site set); %s between sites\n", "Cost",
                    figure_bytes (cost->bytes).text);
        return;
    }
    printf ("%-11s%s%s: %s for ranks", "Cost", figure_price (cost->total).text,
            ended ? "" : " so far", figure_price (cost->ranks).text);
    if (!ended)
        printf (" (now %s an hour)", figure_price (cost->per_hour).text);
    if (cost->bytes)
        printf (", %s for %s between sites", figure_price (cost->traffic).text,
                figure_bytes (cost->bytes).text);
    putchar ('\n');
}

static bool has_stored_outputs (const job_detail_t *detail)
{
    const task_t *first = detail->tasks.items;
    return detail->tasks.count && first->runs.count &&
           !record_key_is_zero (&first->runs.items[first->runs.count - 1].outputs);
}

static void print_job (const job_detail_t *detail, const usage_report_t *usage,
                       const site_list_t *sites, const job_throughput_t *throughput)
{
    const job_t *job = &detail->job;
    printf ("%-11s%s\n%-11s%s", "Job", job->id, "Phase",
            record_choice_name (&job_phase_choices, job->phase));
    const char *command;
    const int size = watch_split_message (job, &command);
    if (job->reason && *job->reason)
        printable_print (stdout, " (%s: %.*s)", job->reason, size, job->message ? job->message : "");
    putchar ('\n');
    if (command) /* on a line of its own, so that it can be copied */
        printable_print (stdout, "%-11s%s\n", "", command);
    if (!job_phase_ended ((job_phase_t)job->phase))
        print_lost_workers (detail);
    job_throughput_print (throughput);
    print_resizing (job);
    if (job_has_vacancies (&job->spec) && !job_phase_ended ((job_phase_t)job->phase))
        printf ("%-11s%s\n", "Size", membership_name_size (&detail->membership).text);
    print_resources (&job->spec);
    print_missed_gpus (detail);
    job_array_print_relations (job);
    print_command ("Command", &job->spec.command);
    if (job_has_image (&job->spec))
        printable_print (stdout, "%-11s%s\n", "Image", job->spec.image);
    if (job->image_digest && *job->image_digest)
        printable_print (stdout, "%-11s%s\n", "Digest", job->image_digest);
    if (job->spec.requirements && *job->spec.requirements)
        printable_print (stdout, "%-11s%s\n", "Packages", job->spec.requirements);
    print_command ("Setup", &job->spec.setup);
    print_names ("Secrets", &job->spec.secrets);
    if (job->spec.outputs.count || has_stored_outputs (detail)) {
        printf ("%-11s%s", "Outputs", job->spec.outputs.count ? "" : "what rank 0 has written");
        for (size_t i = 0; i < job->spec.outputs.count; i++)
            printable_print (stdout, "%s%s", i ? ", " : "", job->spec.outputs.items[i]);
        if (job->purged_ms)
            puts (" (deleted)");
        else
            printf (" (to get them: nexus job fetch %s)\n", job->id);
    }
    kept_print (detail);
    if (*job->owner)
        printable_print (stdout, "%-11s%s\n", "Owner", job->owner);
    if (job->preemptions)
        printf ("%-11s%" PRIu64 " time%s\n", "Preempted", job->preemptions,
                job->preemptions == 1 ? "" : "s");
    print_time ("Submitted", job->submitted_ms);
    print_time ("Started", job->started_ms);
    print_time ("Ended", job->ended_ms);
    if (job->purged_ms)
        printable_print (stdout, "%-11s%s by %s: its files, outputs and checkpoints are deleted\n",
                         "Purged", figure_date (job->purged_ms).text, job->purged_by);
    printf ("%-11s%s pushed, ", "Traffic", figure_bytes (detail->bytes_pushed).text);
    printf ("%s pulled\n", figure_bytes (detail->bytes_pulled).text);
    job_memory_print (detail);
    if (!print_gpu_fault (detail))
        usage_print_gpus (usage);
    print_cost (&detail->cost, job_phase_ended ((job_phase_t)job->phase));
    print_models (detail);
    if (shows_checkpoints (detail))
        print_checkpoints (detail);
    puts ("Ranks");
    print_tasks (detail);
    if (detail->shards.count && !job_phase_ended ((job_phase_t)job->phase)) {
        printable_print (stdout, "Aggregators: %s\n", aggregators_describe (detail).text);
        print_shards (detail, sites);
    }
    membership_print_shares (&detail->membership, SIZE_MAX);
    if (!job_has_vacancies (&job->spec)) /* its changes follow */
        print_runs (detail);
    job_stack_print_hangs (detail);
    print_where_reason_is (detail);
}

/*  Only the workers know this. If they cannot be asked, the rest is still worth showing. */
static job_profile_t fetch_profile (client_t *client, const job_t *job, arena_t *arena)
{
    nexus_error_t error;
    job_profile_t profile;
    if (job->phase != JOB_RUNNING ||
        client_fetch (client, client_path (client, "/api/v1/jobs/{}/profile", job->id), NULL,
                      &job_profile_record, arena, &profile, &error))
        return (job_profile_t){0};
    return profile;
}

/*  A job that waits has this in its reason. One that runs would just not grow. */
static void print_guests (client_t *client, const job_t *job, arena_t *arena)
{
    worker_list_t list;
    if (!job->spec.secrets.count || !job->spec.gang.elastic || job->phase != JOB_RUNNING ||
        client_fetch (client, "/api/v1/workers", NULL, &worker_list_record, arena, &list, NULL))
        return;
    for (size_t i = 0; i < list.workers.count; i++) {
        const worker_t *worker = &list.workers.items[i].worker;
        if (worker->state == WORKER_ACTIVE && consent_find (worker, job) == CONSENT_GUEST)
            printable_print (stdout, "%-11s%s\n", "Unused", consent_explain (worker, job, arena));
    }
}

static int show_job (client_t *client, const char *path)
{
    enum { CHANGES_SHOWN = 12, RANKS_SHOWN = 8 };
    nexus_error_t error;
    job_detail_t detail;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = client_fetch (client, path, NULL, &job_detail_record, &arena, &detail, &error);
    usage_report_t usage = {0};
    job_profile_t profile = {0};
    if (rc == 0 && (detail.job.spec.resources.gpus || detail.job.spec.max_gpus))
        usage = usage_fetch (client, "jobs", detail.job.id, &arena);
    if (rc == 0) {
        const site_list_t sites = job_links_fetch (client, &detail, &arena);
        profile = fetch_profile (client, &detail.job, &arena);
        print_job (&detail, &usage, &sites, &profile.throughput);
        print_guests (client, &detail.job, &arena);
    }
    if (rc == 0 && job_has_vacancies (&detail.job.spec)) {
        event_list_t changes = membership_fetch_changes (client, detail.job.id, &arena);
        membership_print_changes (&changes, detail.job.id, CHANGES_SHOWN);
        if (!changes.events.count) /* the masters keep events only for some time */
            print_runs (&detail);
    } else if (rc == 0)
        waiting_ranks_print (&profile, RANKS_SHOWN);
    if (rc == 0 && detail.job.reason && !strcmp (detail.job.reason, REASON_SETUP_FAILED))
        watch_show_failure (client, &detail);
    arena_reset (&arena);
    return rc ? command_fail (&error) : 0;
}

static int run_show (options_t *options)
{
    if (job_array_is_id (options_argument (options, 0)))
        return job_array_show (options);
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    const char *path = client_path (client, "/api/v1/jobs/{}", options_argument (options, 0));
    int rc = options_flag (options, "json")
                 ? client_print (client, options, path, NULL, &job_detail_record, NULL)
                 : show_job (client, path);
    client_destroy (&client);
    return rc;
}

const command_t command_job_list = {
    .name = "job list",
    .summary = "List jobs, the newest first",
    .example = "nexus job list --phase queued,running",
    .options = list_options,
    .run = run_list,
};
const command_t command_job_show = {
    .name = "job show",
    .arguments = "ID",
    .summary = "Show a job and its ranks, or an array",
    .example = "nexus job show mnist-1",
    .options = show_options,
    .run = run_show,
};
const command_t command_job_watch = {
    .name = "job watch",
    .arguments = "ID",
    .summary = "Follow a job or an array until it ends",
    .details = "The " WATCH_EXIT_CODES,
    .example = "nexus job watch mnist-1",
    .options = watch_options,
    .run = run_watch,
};
