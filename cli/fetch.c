/*  fetch - nexus job fetch: chooses the files that a job has kept, and gets them */
#include "actors/protocol/kept.h"
#include "cli/command.h"
#include "cli/download.h"
#include "cli/job_array.h"
#include "cli/missing_outputs.h"
#include "cli/printable.h"
#include "runtime/record/units.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/xattr.h>

enum { WAIT_MS = 40000, FAILURES_SHOWN = 10 };

static const option_t fetch_options[] = {
    {"rank", 'r', "N", .max = 4095,
     .doc = "Get only the files of this rank, and write them directly into DIR."},
    {"force", 'f', .doc = "Replace files that exist and have another content."},
    CLUSTER_OPTIONS,
    {0},
};

/*  The outputs of a run that stay on its worker. */
typedef struct {
    download_source_t source;
    uint64_t rank;
    const char *about, *worker_name;
} keeper_t;

typedef struct {
    const options_t *options;
    client_t *client;
    const char *id;     /* of the job that is being planned */
    const char *about;  /* begins its messages: the ID of an array's member, or "" */
    const char *folder; /* begins its paths: "index-N/", or "" */
    const char *dir_name;
    arena_t arena;
    ARRAY (download_entry_t) entries;
    size_t failures;     /* files that cannot be fetched */
    nexus_error_t cause; /* of the first one */
    size_t members, unfinished, empty; /* of an array: all, not ended, and ended without outputs */
} fetch_t;

/*  ---- planning ---------------------------------------------------------------------------- */

static void report_failure (fetch_t *self, const keeper_t *keeper, const char *path,
                            const nexus_error_t *error)
{
    if (!self->failures)
        self->cause = *error;
    if (self->failures++ >= FAILURES_SHOWN)
        return;
    if (keeper)
        printable_print (stderr, "nexus: %srank %" PRIu64 ": %s is on worker %s: %s\n",
                         keeper->about, keeper->rank, path, keeper->worker_name, error->text);
    else
        printable_print (stderr, "nexus: cannot fetch %s: %s\n", path, error->text);
}

static void add_entry (fetch_t *self, const task_t *task, const bundle_file_t *file,
                       keeper_t *keeper)
{
    const char *path = options_source (self->options, "rank") == OPTION_UNSET
                           ? arena_printf (&self->arena, "%srank-%" PRIu64 "/%s", self->folder,
                                           task->rank, file->path)
                           : arena_printf (&self->arena, "%s%s", self->folder, file->path);
    *array_add (&self->entries) =
        (download_entry_t){.path = path, .file = *file, .source = keeper ? &keeper->source : NULL};
}

/*  Returns true if the first count entries have this path, or a file or link in place of its folder. */
static bool is_replaced (const bundle_entries_t *later, size_t count, const char *path)
{
    for (const char *end = path; *end; end += *end == '/') {
        end += strcspn (end, "/");
        const bundle_file_t *found = bundle_find (later->items, count, path, (size_t)(end - path));
        if (found && (!*end || found->kind != BUNDLE_FOLDER))
            return true;
    }
    return false;
}

static bool has_kept (const task_run_t *run)
{
    return !record_key_is_zero (&run->kept.bundle);
}

static bool has_outputs (const task_run_t *run)
{
    return !record_key_is_zero (&run->outputs) || has_kept (run);
}

/*  Lists the files that stay on the worker of a run. If that fails, the keeper has the error. */
static keeper_t *list_kept (fetch_t *self, const task_t *task, const task_run_t *run,
                            bundle_entries_t *entries)
{
    bundle_t bundle;
    nexus_error_t error;
    keeper_t *keeper = arena_alloc (&self->arena, sizeof (*keeper));
    keeper->rank = task->rank;
    keeper->about = self->about;
    keeper->worker_name = run->worker_name;
    keeper->source.query =
        arena_printf (&self->arena, "?job=%s&rank=%" PRIu64 "&attempt=%" PRIu64,
                      client_path (self->client, "{}", self->id), task->rank, run->attempt);
    if (download_bundle (self->client, &keeper->source, &run->kept.bundle, &self->arena, &bundle,
                         &error))
        keeper->source.error = error;
    else
        bundle_list (&bundle, entries);
    return keeper;
}

static bool is_kept_note (const bundle_file_t *entry)
{
    return entry->kind == BUNDLE_LEFT_OUT && !strncmp (entry->text, KEPT_NOTE, strlen (KEPT_NOTE));
}

/*  Adds those outputs of a run that no later run has replaced, and names what it has left out. */
static int add_run (fetch_t *self, const task_t *task, const task_run_t *run, bool earlier,
                    bundle_entries_t *all, nexus_error_t *error)
{
    bundle_t bundle = {.ended = 0};
    bundle_entries_t entries = {0};
    size_t later = all->count, files = 0, notes = 0;
    if (!record_key_is_zero (&run->outputs) &&
        download_bundle (self->client, NULL, &run->outputs, &self->arena, &bundle, error))
        return nexus_error_prefix (error, "%sthe files of rank %" PRIu64 ": ", self->about,
                                   task->rank);
    bundle_list (&bundle, &entries);
    size_t stored = entries.count;
    keeper_t *keeper = has_kept (run) ? list_kept (self, task, run, &entries) : NULL;
    const nexus_error_t *failure =
        keeper && keeper->source.error.code ? &keeper->source.error : NULL;
    for (size_t i = 0; i < entries.count; i++) {
        const bundle_file_t *entry = &entries.items[i];
        bool stays = keeper && is_kept_note (entry);
        notes += stays;
        if (is_replaced (all, later, entry->path) || (stays && !failure) ||
            (keeper && i < stored && strcmp (entry->path, KEPT_NOTICE) == 0))
            continue;
        if (stays || bundle_is_content (entry))
            *array_add (all) = *entry;
        if (stays)
            report_failure (self, keeper, entry->path, failure);
        else if (bundle_is_content (entry))
            add_entry (self, task, entry, i < stored ? NULL : keeper);
        else
            fprintf (stderr, "nexus: %srank %" PRIu64 " has left out %s: %s\n", self->about,
                     task->rank, entry->path, entry->text);
        files += entry->kind == BUNDLE_REGULAR || entry->kind == BUNDLE_LINK;
    }
    if (failure && !notes)
        report_failure (self, keeper, run->kept.names, failure);
    if (earlier && files)
        fprintf (stderr,
                 "nexus: %s%zu file%s of rank %" PRIu64 " %s from its earlier attempt %" PRIu64
                 " on worker %s\n",
                 self->about, files, files == 1 ? "" : "s", task->rank, files == 1 ? "is" : "are",
                 run->attempt, run->worker_name);
    array_free (&entries);
    bundle_entries_sort (all);
    return 0;
}

/*  Returns true if a later run on the same worker has stored the same directory. */
static bool is_continued (const task_t *task, size_t index)
{
    const task_run_t *runs = task->runs.items;
    for (size_t i = index + 1; i < task->runs.count; i++)
        if (record_key_equal (&runs[i].worker, &runs[index].worker) && has_outputs (&runs[i]))
            return true;
    return false;
}

/*  Adds the outputs that a rank has written on all its workers. Returns 1, 0 if it has none, or -1. */
static int add_rank (fetch_t *self, const task_t *task, nexus_error_t *error)
{
    bundle_entries_t all = {0};
    int rc = 0, found = 0;
    for (size_t i = task->runs.count; !rc && i-- > 0;) {
        const task_run_t *run = &task->runs.items[i];
        const task_run_t *next = i + 1 < task->runs.count ? run + 1 : NULL;
        if (is_continued (task, i))
            continue;
        if (has_outputs (run)) {
            rc = add_run (self, task, run, next != NULL, &all, error);
            found = 1;
        } else if (found && next && !run->not_started &&
                   !record_key_equal (&run->worker, &next->worker))
            fprintf (stderr,
                     "nexus: %sthe earlier attempt %" PRIu64 " of rank %" PRIu64
                     " has stored no outputs (%s)\n",
                     self->about, run->attempt, task->rank, run->ending);
    }
    array_free (&all);
    return rc ? -1 : found;
}

static bool has_ended (const task_t *task)
{
    return task->phase == TASK_SUCCEEDED || task->phase == TASK_FAILED ||
           task->phase == TASK_STOPPED;
}

/*  Says why a rank has no files. */
static void explain (const job_detail_t *detail, const task_t *task)
{
    bool ended = has_ended (task);
    if (task->vacant && !task->runs.count) {
        fprintf (stderr,
                 "nexus: rank %" PRIu64 " of %s has no outputs: it has never had a worker\n",
                 task->rank, detail->job.id);
        return;
    }
    fprintf (stderr, "nexus: rank %" PRIu64 " of %s has no outputs%s%s\n", task->rank,
             detail->job.id, ended ? ": " : " yet: it has not ended", ended ? task->reason : "");
}

/*  Returns 1 if the job has files, 0 with the reason in error if it has none, or -1. */
static int plan (fetch_t *self, const job_detail_t *detail, nexus_error_t *error)
{
    bool one = options_source (self->options, "rank") != OPTION_UNSET;
    uint64_t rank = options_number (self->options, "rank");
    size_t found = 0, ended = 0;
    if (!detail->job.spec.outputs.count) {
        if (rank < detail->tasks.count)
            missing_outputs_print_place (detail, &detail->tasks.items[rank]);
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "job %s keeps no files; to keep some, submit it with --outputs, or "
                                "with outputs in the job file",
                                self->id);
    }
    if (one && rank >= detail->tasks.count)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "job %s has no rank %" PRIu64, self->id,
                                rank);
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const task_t *task = &detail->tasks.items[i];
        if (one && task->rank != rank)
            continue;
        int outputs = add_rank (self, task, error);
        if (outputs < 0)
            return -1;
        /*  Often only one rank writes a file, so others without files are not worth a message. */
        if (!outputs && (one || task->outputs_lost || (!has_ended (task) && !task->vacant)))
            explain (detail, task);
        found += (size_t)outputs;
        ended +=
            has_ended (task) && (!task->vacant || job_phase_ended ((job_phase_t)detail->job.phase));
    }
    missing_outputs_print (detail);
    if (!found)
        nexus_error_set (error, NEXUS_NOT_FOUND,
                         ended ? "there is nothing to fetch: no rank has kept a file; to see "
                                 "why: nexus job show %s"
                               : "there is nothing to fetch yet; to wait for the end: nexus job "
                                 "watch %s",
                         self->id);
    return found > 0;
}

static int plan_job (fetch_t *self, nexus_error_t *error)
{
    job_detail_t detail;
    return client_fetch (self->client, client_path (self->client, "/api/v1/jobs/{}", self->id),
                         NULL, &job_detail_record, &self->arena, &detail, error)
               ? -1
               : plan (self, &detail, error);
}

/*  ---- arrays ------------------------------------------------------------------------------ */

static int plan_member (void *context, const job_t *member, nexus_error_t *error)
{
    fetch_t *self = context;
    size_t before = self->entries.count + self->failures;
    self->members++;
    if (!job_phase_ended ((job_phase_t)member->phase) && member->spec.outputs.count) {
        self->unfinished++;
        return 0;
    }
    self->id = arena_strdup (&self->arena, member->id);
    self->about = arena_printf (&self->arena, "%s: ", member->id);
    self->folder = arena_printf (&self->arena, "index-%" PRIu64 "/", member->array_index);
    if ((member->started_ms || !member->spec.outputs.count) && plan_job (self, error) < 0)
        return -1;
    self->empty += self->entries.count + self->failures == before;
    return 0;
}

/*  Plans the members that have ended, and counts the others. Returns as plan does. */
static int plan_array (fetch_t *self, nexus_error_t *error)
{
    const char *id = self->id;
    if (job_array_visit (self->client, id, plan_member, self, error))
        return -1;
    if (self->unfinished)
        fprintf (
            stderr,
            "nexus: %zu of %zu members %s not ended; to wait for the end: nexus job watch %s\n",
            self->unfinished, self->members, self->unfinished == 1 ? "has" : "have", id);
    if (self->empty)
        fprintf (
            stderr,
            "nexus: %zu of %zu members %s kept no file; to see why: nexus job list --array %s\n",
            self->empty, self->members, self->empty == 1 ? "has" : "have", id);
    if (self->unfinished + self->empty < self->members)
        return 1;
    nexus_error_set (error, NEXUS_NOT_FOUND, "there is nothing to fetch%s",
                     self->unfinished ? " yet" : "");
    return 0;
}

/*  ---- the whole --------------------------------------------------------------------------- */

static int sum_up (fetch_t *self, nexus_error_t *error)
{
    uint64_t files = 0, bytes = 0, unchanged = 0;
    for (size_t i = 0; i < self->entries.count; i++) {
        const download_entry_t *entry = &self->entries.items[i];
        if (entry->error)
            report_failure (self, (const keeper_t *)entry->source,
                            entry->source ? entry->file.path : entry->path, entry->error);
        else if (entry->file.kind != BUNDLE_FOLDER) {
            files++;
            bytes += entry->file.size;
            unchanged += entry->unchanged;
        }
    }
    printf ("%" PRIu64 " file%s, %s, in %s", files, files == 1 ? "" : "s",
            figure_bytes (bytes).text, self->dir_name);
    if (unchanged)
        printf (" (%" PRIu64 " unchanged)", unchanged);
    putchar ('\n');
    if (!self->failures)
        return 0;
    fflush (stdout);
    return nexus_error_set (error, self->cause.code, "%zu file%s not arrived", self->failures,
                            self->failures == 1 ? " has" : "s have");
}

/*  Creates the default directory with a mark, so that it does not travel with the next job. */
static void make_default_dir (const fetch_t *self)
{
    const char *id = options_argument (self->options, 0);
    if (self->entries.count && !options_argument (self->options, 1) && !mkdir (id, 0777))
        (void)setxattr (id, "user.nexus.fetched", id, strlen (id), 0);
}

static int fetch (fetch_t *self, nexus_error_t *error)
{
    client_set_wait (self->client, WAIT_MS);
    if ((job_array_is_id (self->id) ? plan_array : plan_job) (self, error) <= 0)
        return -1;
    make_default_dir (self);
    if (download_files (self->client, self->dir_name, options_flag (self->options, "force"),
                        self->entries.items, self->entries.count, error))
        return -1;
    return sum_up (self, error);
}

static int run_fetch (options_t *options)
{
    nexus_error_t error;
    const char *id = options_argument (options, 0), *dir = options_argument (options, 1);
    fetch_t self = {
        .options = options, .id = id, .about = "", .folder = "", .dir_name = dir ? dir : id};
    arena_init (&self.arena, 0, NULL, 0);
    self.client = client_new (options, &error);
    int rc = !self.client || fetch (&self, &error) ? command_fail (&error) : 0;
    client_destroy (&self.client);
    for (size_t i = 0; i < self.entries.count; i++)
        free (self.entries.items[i].error);
    array_free (&self.entries);
    arena_reset (&self.arena);
    return rc;
}

const command_t command_job_fetch = {
    .name = "job fetch",
    .arguments = "ID [DIR]",
    .summary = "Get the files that a job has kept",
    .details =
        "These are the files that the job's outputs name. The masters keep them for a week, "
        "also if the worker is gone. If a rank has run on several workers, the files of all "
        "are fetched; of files with the same path, the latest.\n\n"
        "The files of rank N are written into DIR/rank-N, or with --rank directly into DIR. "
        "For an array, each member that has ended has such a folder, DIR/index-N. "
        "The default of DIR is ID. Nothing is written outside of DIR, and no file is "
        "replaced without --force. If a fetch is interrupted, the same command continues it.",
    .example = "nexus job fetch train-1 --rank 0 results\nnexus job fetch sweep-7-array",
    .options = fetch_options,
    .run = run_fetch,
};
