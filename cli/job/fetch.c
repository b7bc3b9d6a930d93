/*  fetch - nexus job fetch: chooses the files that a job has kept, and gets them */
#include "actors/protocol/messages/kept.h"
#include "actors/protocol/tables/purge.h"
#include "cli/client/download.h"
#include "cli/client/missing_outputs.h"
#include "cli/client/model.h"
#include "cli/client/old_checkpoints.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/job/job_array.h"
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

/*  An entry of the outputs of one run. */
typedef struct {
    bundle_file_t file;
    size_t run;       /* index */
    int64_t written;  /* by this attempt */
    keeper_t *keeper; /* NULL: the masters have it */
    bool outdated;    /* a later run has stored the same directory */
} output_t;
typedef ARRAY (output_t) outputs_t;
typedef ARRAY (const output_t *) choices_t;

typedef struct {
    const options_t *options;
    client_t *client;
    const char *id;     /* of the job that is being planned */
    const char *about;  /* begins its messages: the ID of an array's member, or "" */
    const char *folder; /* begins its paths: "index-N/", or "" */
    const char *dir_name;
    arena_t arena;
    ARRAY (download_entry_t) entries;
    size_t failures;                   /* files that cannot be fetched */
    nexus_error_t cause;               /* of the first one */
    size_t members, unfinished, empty; /* of an array: all, not ended, and ended without outputs */
    size_t purged;                     /* of its other members */
    const char *purge;                 /* describes the first one */
    const saved_model_t *model;        /* that arrives, too; NULL: none */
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

/*  Returns what begins the paths of a rank's files. */
static const char *find_folder (fetch_t *self, const task_t *task)
{
    return options_source (self->options, "rank") == OPTION_UNSET
               ? arena_printf (&self->arena, "%srank-%" PRIu64 "/", self->folder, task->rank)
               : self->folder;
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

/*  Returns true if a later run has stored outputs on the same worker, or on another one. */
static bool is_followed (const task_t *task, size_t index, bool same_worker)
{
    const task_run_t *runs = task->runs.items;
    for (size_t i = index + 1; i < task->runs.count; i++)
        if (record_key_equal (&runs[i].worker, &runs[index].worker) == same_worker &&
            has_outputs (&runs[i]))
            return true;
    return false;
}

/*  Appends the outputs of a run. If its worker does not list those that stay there, their notes stand
    for them. */
static int list_run (fetch_t *self, const task_t *task, size_t index, outputs_t *outputs,
                     nexus_error_t *error)
{
    const task_run_t *run = &task->runs.items[index];
    bool outdated = is_followed (task, index, true), has_notes = false;
    bundle_t bundle = {.ended = 0};
    bundle_entries_t entries = {0};
    /*  An outdated list only tells the age of files that compete with those of another worker. */
    if (outdated && !is_followed (task, index, false))
        return 0;
    if (!record_key_is_zero (&run->outputs) &&
        download_bundle (self->client, NULL, &run->outputs, &self->arena, &bundle, error))
        return nexus_error_prefix (error, "%sthe files of rank %" PRIu64 ": ", self->about,
                                   task->rank);
    bundle_list (&bundle, &entries);
    size_t stored = entries.count;
    keeper_t *keeper = has_kept (run) && !outdated ? list_kept (self, task, run, &entries) : NULL;
    bool fails = keeper && keeper->source.error.code;
    for (size_t i = 0; i < entries.count; i++) {
        const bundle_file_t *entry = &entries.items[i];
        bool stays = keeper && is_kept_note (entry);
        has_notes |= stays;
        if (stays ? fails : !keeper || i >= stored || strcmp (entry->path, KEPT_NOTICE) != 0)
            *array_add (outputs) = (output_t){.file = *entry,
                                              .run = index,
                                              .written = (int64_t)(run->attempt - entry->age),
                                              .keeper = stays || i >= stored ? keeper : NULL,
                                              .outdated = outdated};
    }
    if (fails && !has_notes)
        report_failure (self, keeper, run->kept.names, &keeper->source.error);
    array_free (&entries);
    return 0;
}

static int compare_outputs (const void *a, const void *b)
{
    const output_t *x = a, *y = b;
    int order = strcmp (x->file.path, y->file.path);
    return order ? order : (x->run < y->run) - (x->run > y->run);
}

static bool is_same_file (const bundle_file_t *a, const bundle_file_t *b)
{
    return a->kind == b->kind && a->mtime_ms == b->mtime_ms && strcmp (a->text, b->text) == 0 &&
           a->chunks.size == b->chunks.size &&
           (!a->chunks.size || memcmp (a->chunks.data, b->chunks.data, a->chunks.size) == 0);
}

static bool is_left_out (const output_t *output)
{
    return !bundle_is_content (&output->file) && !output->keeper;
}

/*  Returns the output of one path that was written last, or NULL. A file that several runs have stored
    is as old as in the first one: outputs of older releases and restored checkpoints have no age. */
static const output_t *find_newest (output_t *outputs, size_t count)
{
    const output_t *newest = NULL;
    for (output_t *output = outputs; output < outputs + count; output++) {
        for (const output_t *other = outputs; other < outputs + count; other++)
            if (other->written < output->written && bundle_is_content (&other->file) &&
                is_same_file (&other->file, &output->file))
                output->written = other->written;
        if (!output->outdated && !is_left_out (output) &&
            (!newest || output->written > newest->written))
            newest = output;
    }
    return newest;
}

/*  Adds the entries of a rank. files counts for each run those that arrive at their own paths. */
static void add_entries (fetch_t *self, const task_t *task, const choices_t *choices, size_t *files)
{
    const char *folder = find_folder (self, task), *example = NULL;
    chosen_output_t *chosen = memory_new ((choices->count + 1) * sizeof (*chosen));
    for (size_t i = 0; i < choices->count; i++) {
        const output_t *output = choices->items[i];
        chosen[i] = (chosen_output_t){output->file, output->run, output->written, false};
    }
    size_t old = task->runs.count > 1
                     ? old_checkpoints_mark (chosen, choices->count, &self->arena, &example)
                     : 0;
    for (size_t i = 0; i < choices->count; i++) {
        const bundle_file_t *file = &chosen[i].file;
        keeper_t *keeper = choices->items[i]->keeper;
        files[chosen[i].run] +=
            !chosen[i].is_old && (file->kind == BUNDLE_REGULAR || file->kind == BUNDLE_LINK);
        if (bundle_is_content (file))
            *array_add (&self->entries) = (download_entry_t){
                .path = arena_printf (&self->arena, "%s%s%s", folder,
                                      chosen[i].is_old ? OLD_CHECKPOINTS_FOLDER : "", file->path),
                .file = *file,
                .source = keeper ? &keeper->source : NULL};
        else
            report_failure (self, keeper, file->path, &keeper->source.error);
    }
    if (old)
        printable_print (
            stderr,
            "nexus: %srank %" PRIu64
            " has left older checkpoints on another worker; they arrive in " OLD_CHECKPOINTS_FOLDER
            ": %s%s\n",
            self->about, task->rank, example,
            old > 1 ? arena_printf (&self->arena, " and %zu more", old - 1) : "");
    free (chosen);
}

/*  Adds the newest output of each path, and names what was left out. */
static void add_newest (fetch_t *self, const task_t *task, outputs_t *outputs, size_t *files)
{
    bundle_entries_t chosen = {0};
    choices_t choices = {0};
    output_t *items = outputs->items;
    if (outputs->count)
        qsort (items, outputs->count, sizeof (*items), compare_outputs);
    for (size_t first = 0, end = 0; first < outputs->count; first = end) {
        const char *path = items[first].file.path;
        while (end < outputs->count && strcmp (items[end].file.path, path) == 0)
            end++;
        if (bundle_is_below_file (&chosen, path))
            continue;
        const output_t *newest = find_newest (items + first, end - first);
        for (const output_t *note = items + first; note < items + end; note++)
            if (is_left_out (note) && !note->outdated &&
                (!newest || note->written >= newest->written))
                printable_print (stderr, "nexus: %srank %" PRIu64 " has left out %s: %s\n",
                                 self->about, task->rank, path, note->file.text);
        if (!newest)
            continue;
        *array_add (&chosen) = newest->file;
        *array_add (&choices) = newest;
    }
    add_entries (self, task, &choices, files);
    array_free (&choices);
    array_free (&chosen);
}

/*  Says what an earlier run adds to the outputs. */
static void explain_run (const fetch_t *self, const task_t *task, size_t index, size_t files)
{
    const task_run_t *run = &task->runs.items[index];
    if (files)
        printable_print (stderr,
                         "nexus: %s%zu file%s of rank %" PRIu64
                         " %s from its earlier attempt %" PRIu64 " on worker %s\n",
                         self->about, files, files == 1 ? "" : "s", task->rank,
                         files == 1 ? "is" : "are", run->attempt, run->worker_name);
    else if (!has_outputs (run) && !run->not_started && is_followed (task, index, false) &&
             !is_followed (task, index, true) && !record_key_equal (&run->worker, &run[1].worker))
        printable_print (
            stderr,
            "nexus: %sthe earlier attempt %" PRIu64 " of rank %" PRIu64
            " has stored no outputs (%s), so the fetched files may be older than what it wrote; "
            "its files may still be on worker %s, in tasks/%s.%" PRIu64 " of the worker's folder\n",
            self->about, run->attempt, task->rank, run->ending, run->worker_name, self->id,
            task->rank);
}

/*  Adds the outputs that a rank has written on all its workers. Returns 1, 0 if it has none, or -1. */
static int add_rank (fetch_t *self, const task_t *task, nexus_error_t *error)
{
    outputs_t outputs = {0};
    size_t *files = memory_new ((task->runs.count + 1) * sizeof (*files));
    int rc = 0, found = 0;
    for (size_t i = 0; !rc && i < task->runs.count; i++)
        if (has_outputs (&task->runs.items[i])) {
            rc = list_run (self, task, i, &outputs, error);
            found = 1;
        }
    if (!rc)
        add_newest (self, task, &outputs, files);
    for (size_t i = 0; !rc && i + 1 < task->runs.count; i++)
        explain_run (self, task, i, files[i]);
    array_free (&outputs);
    free (files);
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
        printable_print (
            stderr, "nexus: rank %" PRIu64 " of %s has no outputs: it has never had a worker\n",
            task->rank, detail->job.id);
        return;
    }
    printable_print (stderr, "nexus: rank %" PRIu64 " of %s has no outputs%s%s\n", task->rank,
                     detail->job.id, ended ? ": " : " yet: it has not ended",
                     ended ? task->reason : "");
}

/*  Returns 1 if the job has files, 0 with the reason in error if it has none, or -1. */
static int plan (fetch_t *self, const job_detail_t *detail, nexus_error_t *error)
{
    bool one = options_source (self->options, "rank") != OPTION_UNSET;
    uint64_t rank = options_number (self->options, "rank");
    size_t found = 0, ended = 0;
    if (detail->job.purged_ms)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "%s",
                                purge_describe (&detail->job, &self->arena));
    if (!job_has_outputs (&detail->job.spec) && self->model)
        return 1;
    if (!job_has_outputs (&detail->job.spec))
        return nexus_error_set (error, NEXUS_NOT_FOUND, "job %s keeps no files: they are in its workdir",
                                self->id);
    if (one && rank >= detail->tasks.count)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "job %s has no rank %" PRIu64, self->id,
                                rank);
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const task_t *task = &detail->tasks.items[i];
        if (one ? task->rank != rank : task->rank && !detail->job.spec.outputs.count)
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
    return found || self->model;
}

static int plan_job (fetch_t *self, nexus_error_t *error)
{
    job_detail_t detail;
    if (client_fetch (self->client, client_path (self->client, "/api/v1/jobs/{}", self->id), NULL,
                      &job_detail_record, &self->arena, &detail, error))
        return -1;
    /*  A training that has not reached its end has not reached its own save either. */
    if (detail.models.models.count && detail.models.ended && detail.job.phase != JOB_SUCCEEDED &&
        !self->members && options_source (self->options, "rank") == OPTION_UNSET)
        self->model = &detail.models.models.items[detail.models.models.count - 1];
    return plan (self, &detail, error);
}

/*  ---- arrays ------------------------------------------------------------------------------ */

static int plan_member (void *context, const job_t *member, nexus_error_t *error)
{
    fetch_t *self = context;
    size_t before = self->entries.count + self->failures;
    self->members++;
    if (member->purged_ms) {
        if (!self->purged++)
            self->purge = purge_describe (member, &self->arena);
        return 0;
    }
    if (!job_phase_ended ((job_phase_t)member->phase) && job_has_outputs (&member->spec)) {
        self->unfinished++;
        return 0;
    }
    self->id = arena_strdup (&self->arena, member->id);
    self->about = arena_printf (&self->arena, "%s: ", member->id);
    self->folder = arena_printf (&self->arena, "index-%" PRIu64 "/", member->array_index);
    if ((member->started_ms || !job_has_outputs (&member->spec)) && plan_job (self, error) < 0)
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
    if (self->purged)
        printable_print (stderr, "nexus: %zu of %zu members %s %s\n", self->purged, self->members,
                         self->purged == 1 ? "is purged:" : "are purged; the first:", self->purge);
    if (self->empty)
        fprintf (
            stderr,
            "nexus: %zu of %zu members %s kept no file; to see why: nexus job list --array %s\n",
            self->empty, self->members, self->empty == 1 ? "has" : "have", id);
    if (self->unfinished + self->empty + self->purged < self->members)
        return 1;
    nexus_error_set (error, NEXUS_NOT_FOUND, "there is nothing to fetch%s",
                     self->unfinished ? " yet" : "");
    return 0;
}

/*  ---- the whole --------------------------------------------------------------------------- */

/*  Adds the model as an entry that has arrived. A failure beside outputs is only a warning, because
    a script may want the outputs alone. */
static int add_model (fetch_t *self, nexus_error_t *error)
{
    const char *path = arena_printf (&self->arena, "%s/model.safetensors", self->dir_name);
    const model_order_t order = {.job_id = self->id, .at = -1, .path = path};
    const bool unchanged = model_is_in_file (self->model, path);
    saved_model_t model = *self->model;
    struct stat status;
    int rc = 0;
    download_make_dir (self->dir_name);
    if (!unchanged && !options_flag (self->options, "force") && !lstat (path, &status))
        rc = nexus_error_set (error, NEXUS_EXISTS,
                              "%s exists and has another content; --force replaces it", path);
    else if (!unchanged)
        rc = model_take (self->client, &order, &self->arena, &model, error);
    if (rc && !self->entries.count)
        return -1;
    if (rc) {
        printable_print (stderr, "nexus: warning: the model has not arrived: %s\n", error->text);
        return 0;
    }
    printable_print (stderr,
                     "nexus: %s has not succeeded; its last model, at progress %" PRIu64 ", is %s\n",
                     self->id, model.progress, path);
    *array_add (&self->entries) =
        (download_entry_t){.path = path, .file = {.size = model.bytes}, .unchanged = unchanged};
    return 0;
}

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
    if ((self->entries.count || self->model) && !options_argument (self->options, 1) &&
        !mkdir (id, 0777))
        (void)setxattr (id, "user.nexus.fetched", id, strlen (id), 0);
}

static int fetch (fetch_t *self, nexus_error_t *error)
{
    client_set_wait (self->client, WAIT_MS);
    if ((job_array_is_id (self->id) ? plan_array : plan_job) (self, error) <= 0)
        return -1;
    make_default_dir (self);
    if (download_files (self->client, self->dir_name, options_flag (self->options, "force"),
                        self->entries.items, self->entries.count, error) ||
        (self->model && add_model (self, error)))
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
        "These are the files that the job's outputs name, or else those that rank 0 has written. "
        "The masters keep them until a purge, also if the worker is gone. If a rank has run on several workers, the files of all "
        "are fetched; of files with the same path, the one that was written last. Older "
        "checkpoints that it has left on another worker arrive in the folder "
        "earlier-checkpoints. Of a training that has ended without success, the last model arrives "
        "as DIR/model.safetensors, except with --rank or for an array.\n\n"
        "The files of rank N are written into DIR/rank-N, or with --rank directly into DIR. "
        "For an array, each member that has ended has such a folder, DIR/index-N. "
        "The default of DIR is ID. Nothing is written outside of DIR, and no file is "
        "replaced without --force. If a fetch is interrupted, the same command continues it.",
    .example = "nexus job fetch train-1 --rank 0 results\nnexus job fetch sweep-7-array",
    .options = fetch_options,
    .run = run_fetch,
};
