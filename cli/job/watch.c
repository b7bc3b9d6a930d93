/*  watch - shows the progress of a job until it ends */
#include "cli/job/watch.h"

#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/preparation.h"
#include "actors/protocol/rules/resize.h"
#include "cli/job/aggregators.h"
#include "cli/client/kept.h"
#include "cli/client/missing_outputs.h"
#include "cli/client/printable.h"
#include "cli/common/command.h"
#include "cli/job/last_lines.h"
#include "cli/common/table.h"
#include "runtime/clock.h"

#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

enum {
    INTERVAL_MS = 1000,
    PRINT_MS = 10000, /* the same without a terminal */
    SHORT_MS = 200,
    OUTAGE_MS = 60000,
    LINES = 7,
    LINE_SIZE = 1024
};

/*  The latest state, as the masters reported it. */
typedef struct {
    job_detail_t detail;
    arena_t arena; /* of detail */
    metric_list_t metrics;
    cluster_status_t status;
    arena_t rest; /* of metrics and status */
} view_t;

typedef struct {
    char lines[LINES][LINE_SIZE];
    size_t count;
    char printed[LINE_SIZE]; /* without a terminal: the last printed line, which is not repeated */
    size_t drawn;            /* on a terminal: the number of lines to move up */
    uint64_t pushed,
        pulled; /* the highest values so far, because masters forget the traffic of ended ranks */
} block_t;

/*  ---- the state ------------------------------------------------------------------- */

/*  Fetches what the progress shows in addition to the job. */
static int fetch_rest (client_t *client, const char *id, view_t *view, nexus_error_t *error)
{
    arena_reset (&view->rest);
    arena_init (&view->rest, 64 << 20, NULL, 0);
    view->metrics = (metric_list_t){0};
    record_init (&cluster_status_record, &view->status);
    return client_fetch (client, client_path (client, "/api/v1/jobs/{}/metrics?limit=1", id), NULL,
                         &metric_list_record, &view->rest, &view->metrics, error) ||
                   client_fetch (client, "/api/v1/cluster/status", NULL, &cluster_status_record,
                                 &view->rest, &view->status, error)
               ? -1
               : 0;
}

/*  Returns the latest point of the first of these metrics that the job reports, or NULL. */
static const metric_point_t *latest (const view_t *view, const char *const *names)
{
    for (; *names; names++)
        for (size_t i = view->metrics.points.count; i-- > 0;)
            if (strcmp (view->metrics.points.items[i].name, *names) == 0)
                return &view->metrics.points.items[i];
    return NULL;
}

/*  ---- the lines ------------------------------------------------------------------- */

static void add (block_t *block, const char *format, ...) __attribute__ ((format (printf, 2, 3)));

/*  Appends text to the last line. */
static void add (block_t *block, const char *format, ...)
{
    char *line = block->lines[block->count - 1];
    size_t used = strlen (line);
    char text[LINE_SIZE];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (text, sizeof (text), format, arguments);
    va_end (arguments);
    char *shown = printable_copy (text);
    snprintf (line + used, LINE_SIZE - used, "%s", shown);
    free (shown);
}

static void new_line (block_t *block)
{
    if (block->count < LINES)
        block->lines[block->count++][0] = 0;
}

static void add_progress (block_t *block, const view_t *view)
{
    static const char *const epoch[] = {"epoch", "train/epoch", NULL};
    static const char *const loss[] = {"loss", "train_loss", "train/loss", NULL};
    static const char *const accuracy[] = {"test_accuracy", "accuracy", NULL};
    static const char *const speed[] = {"images_per_second", "samples_per_second", NULL};
    const metric_point_t *point = latest (view, epoch);
    const metric_point_t *step = latest (view, loss);
    new_line (block);
    if (point)
        add (block, "epoch %s   ", figure_count (point->value).text);
    else if (step)
        add (block, "step %s   ", figure_count ((double)step->step).text);
    if (step)
        add (block, "loss %s   ", figure_real (step->value).text);
    point = latest (view, accuracy);
    if (point)
        add (block, "test accuracy %.2f %%   ", point->value * (point->value <= 1 ? 100 : 1));
    point = latest (view, speed);
    if (point)
        add (block, "%s images/s", figure_count (point->value).text);
    size_t count = view->metrics.points.count;
    point = count ? &view->metrics.points.items[count - 1] : NULL;
    if (!point)
        add (block, "no metrics yet");
    else if (!*block->lines[block->count - 1]) /* the program has names of its own */
        add (block, "step %s   %s %s", figure_count ((double)point->step).text, point->name,
             figure_real (point->value).text);
}

static void add_ranks (block_t *block, const job_detail_t *detail)
{
    const gang_t *gang = &detail->job.spec.gang;
    size_t running = 0, done = 0;
    for (size_t i = 0; i < detail->tasks.count; i++) {
        running += detail->tasks.items[i].phase == TASK_RUNNING;
        done += detail->tasks.items[i].phase == TASK_SUCCEEDED;
    }
    new_line (block);
    if (gang->elastic)
        add (block, "ranks %zu running (%" PRIu64 " to %" PRIu64 ")", running, gang->min,
             gang->max);
    else
        add (block, "ranks %zu/%zu running", running, detail->tasks.count);
    if (done)
        add (block, ", %zu done", done);
    if (detail->shards.count)
        add (block, "   aggregators %s", aggregators_describe (detail).text);
}

static void add_traffic (block_t *block, const job_detail_t *detail)
{
    if (detail->bytes_pushed > block->pushed)
        block->pushed = detail->bytes_pushed;
    if (detail->bytes_pulled > block->pulled)
        block->pulled = detail->bytes_pulled;
    new_line (block);
    add (block, "pushed %s", figure_bytes (block->pushed).text);
    add (block, "   pulled %s", figure_bytes (block->pulled).text);
}

static void add_preparation (block_t *block, const job_detail_t *detail)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const char *text = preparation_describe_work (detail->tasks.items, detail->tasks.count, &arena);
    if (text) {
        new_line (block);
        add (block, "preparing %s", text);
    }
    arena_reset (&arena);
}

/*  Gigabytes of outputs take minutes, in which a program seems to hang. */
static void add_sending (block_t *block, const job_detail_t *detail)
{
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const task_t *task = &detail->tasks.items[i];
        if (task->phase == TASK_RUNNING && task->reason && strstr (task->reason, "its outputs: ")) {
            add (block, "   rank %" PRIu64 " %s", task->rank, task->reason);
            return;
        }
    }
}

int watch_split_message (const job_t *job, const char **ret_command)
{
    const char *message = job->message ? job->message : "";
    char advice[256];
    const int size = snprintf (advice, sizeof (advice), ADVICE_FEWER_RANKS, job->id, job->id);
    const char *found = strstr (message, advice);
    *ret_command = NULL;
    /*  A program's error can be part of the message, and must not pass for the command. */
    if (!found || found[(size_t)size + strspn (found + size, "0123456789")])
        return (int)strlen (message);
    found = strchr (found, ':');
    *ret_command = found + strlen (": ");
    return (int)(found - message);
}

static void fill (block_t *block, const view_t *view)
{
    const job_detail_t *detail = &view->detail;
    const job_t *job = &detail->job;
    int64_t end = job->ended_ms ? job->ended_ms : clock_wall_ms ();
    block->count = 0;
    new_line (block);
    add (block, "%s %s   %s", job->id, record_choice_name (&job_phase_choices, job->phase),
         figure_duration (end - job->submitted_ms).text);
    add (block, "   workers %" PRIu64 "/%" PRIu64 " alive", view->status.workers.alive,
         view->status.workers.total);
    add (block, "   leader %s, term %" PRIu64, *view->status.leader ? view->status.leader : "none",
         view->status.term);
    add_ranks (block, detail);
    add_sending (block, detail);
    add_preparation (block, detail);
    if (detail->shards.count || view->metrics.points.count)
        add_progress (block, view);
    if (detail->shards.count)
        add_traffic (block, detail);
    if (job->reason && *job->reason &&
        (job->phase != JOB_RUNNING || !strcmp (job->reason, REASON_NO_PROGRESS))) {
        new_line (block);
        const char *command;
        const int size = watch_split_message (job, &command);
        add (block, "%s: %.*s", job->reason, size, job->message ? job->message : "");
        if (command) {
            add (block, ":");
            new_line (block);
            add (block, "%s", command);
        }
    } else if (job->phase == JOB_RUNNING && job->resizing.change && *job->resizing.change) {
        new_line (block);
        add (block, "resized %s", job->resizing.change);
    }
}

/*  ---- showing ---------------------------------------------------------------------- */

/*  Returns how many bytes of a line fit into a row: whole words, if it has some. */
static int measure_row (const char *line, int width)
{
    int size = (int)strlen (line);
    if (size <= width)
        return size;
    const char *space = memrchr (line, ' ', (size_t)width + 1);
    return space && space > line ? (int)(space - line) : width > 0 ? width : 1;
}

static void redraw (block_t *block, bool running)
{
    bool colours = command_colours (STDOUT_FILENO);
    int width = terminal_width ();
    if (block->drawn)
        printf ("\033[%zuA", block->drawn);
    fputs ("\r\033[J", stdout);
    block->drawn = 0;
    for (size_t i = 0; i < block->count; i++) {
        const char *line = block->lines[i], *end = line + strlen (line);
        bool bold = colours && i == 0;
        do { /* splits long lines, so that the number of lines on the terminal is known */
            int size = measure_row (line, width - 1);
            printf ("%s%.*s%s\n", bold ? (running ? "\033[1;32m" : "\033[1m") : "", size, line,
                    bold ? "\033[0m" : "");
            line += (size_t)size + strspn (line + size, " ");
            block->drawn++;
        } while (line < end);
    }
    fflush (stdout);
}

static void show (block_t *block, bool running)
{
    if (terminal_width ()) {
        redraw (block, running);
        return;
    }
    char line[LINE_SIZE] = "";
    for (size_t i = 0; i < block->count; i++) {
        size_t used = strlen (line);
        snprintf (line + used, sizeof (line) - used, "%s%s", i ? "   " : "", block->lines[i]);
    }
    if (strcmp (line, block->printed) == 0)
        return;
    memcpy (block->printed, line, sizeof (line));
    puts (line);
    fflush (stdout);
}

/*  Removes the block from a terminal, so that the next text stays above it. */
static void erase (block_t *block)
{
    if (block->drawn)
        printf ("\033[%zuA\r\033[J", block->drawn);
    block->drawn = 0;
}

/*  Prints the lines that were appended to the file, above the block. */
static void show_notes (block_t *block, FILE *notes)
{
    char line[LINE_SIZE];
    clearerr (notes);
    while (fgets (line, sizeof (line), notes)) {
        erase (block);
        fputs (line, stdout);
    }
    fflush (stdout);
}

/*  Replaces the last line by the error, because no master answers. */
static void show_outage (block_t *block, const nexus_error_t *error, int64_t outage_ms)
{
    while (block->count < LINES)
        new_line (block);
    block->lines[LINES - 1][0] = 0;
    add (block, "no master has answered for %s: %s", figure_duration (outage_ms).text, error->text);
    show (block, false);
}

/*  ---- the end of the job --------------------------------------------------------------- */

static int exit_code (const job_t *job)
{
    switch (job->phase) {
    case JOB_SUCCEEDED:
        return EXIT_JOB_SUCCEEDED;
    case JOB_CANCELLED:
        return EXIT_JOB_CANCELLED;
    case JOB_TIMED_OUT:
        return EXIT_JOB_TIMED_OUT;
    default:
        return EXIT_JOB_FAILED;
    }
}

void watch_show_failure (client_t *client, const job_detail_t *detail)
{
    size_t i = 0;
    while (i < detail->tasks.count && detail->tasks.items[i].phase != TASK_FAILED)
        i++;
    if (i == detail->tasks.count)
        return;
    const task_t *task = &detail->tasks.items[i];
    size_t runs = task->runs.count;
    printable_print (stdout, "\nrank %" PRIu64 " failed on worker %s: %s\n", task->rank,
                     runs ? task->runs.items[runs - 1].worker_name : "", task->reason);
    if (runs && task_run_has_begun (&task->runs.items[runs - 1]))
        last_lines_print (client, detail->job.id, task->rank, task->attempt, "");
}

/*  ---- Ctrl-C -------------------------------------------------------------------------- */

static char interrupted_text[200]; /* prepared, because a signal handler cannot format text */

/*  Says that the job continues, and then ends this process as without a handler. */
static void interrupted (int number)
{
    ssize_t unused = write (STDERR_FILENO, interrupted_text, strlen (interrupted_text));
    (void)unused;
    signal (number, SIG_DFL);
    raise (number);
}

static void catch_interrupt (const char *id)
{
    snprintf (interrupted_text, sizeof (interrupted_text),
              "\nJob %s continues. To stop it: nexus job stop %s\n", id, id);
    if (signal (SIGINT, interrupted) == SIG_IGN) /* a script's background process */
        signal (SIGINT, SIG_IGN);
}

/*  ---- watching ----------------------------------------------------------------------- */

typedef struct {
    client_t *client;
    const char *id;
    bool quiet;
    FILE *notes;
    int64_t begun_ms, timeout_ms;
    int64_t answered_ms;  /* when a master answered last */
    int64_t shown_ms;     /* when the progress was shown last */
    int shown_phase;      /* the job's phase then */
    bool shown_preparing; /* a rank was preparing then */
    uint64_t index;       /* of the job's state; 0: not known */
    bool started;         /* the job was placed */
    bool shown_retry;     /* a failure that is retried was shown */
    view_t view;
    block_t block;
} watch_t;

/*  Waits until the job has changed, but for at most one interval, because metrics and traffic are
    no changes of the job. */
static int fetch_job (watch_t *self, nexus_error_t *error)
{
    char path[100];
    int64_t left_ms = self->begun_ms + self->timeout_ms - clock_now_ms ();
    int64_t wait_ms = self->timeout_ms && left_ms < INTERVAL_MS ? left_ms : INTERVAL_MS;
    snprintf (path, sizeof (path), "/api/v1/jobs/{}?index=%" PRIu64 "&wait=%" PRIi64, self->index,
              self->index && wait_ms > 0 ? wait_ms : 0);
    arena_reset (&self->view.arena);
    arena_init (&self->view.arena, 64 << 20, NULL, 0);
    int rc = client_fetch (self->client, client_path (self->client, path, self->id), NULL,
                           &job_detail_record, &self->view.arena, &self->view.detail, error);
    self->index = rc ? 0 : self->view.detail.index;
    return rc;
}

/*  Shows the progress when the job enters another phase, and once in each interval. The end of a
    short job is shown without another request, which would delay it. */
static void show_progress (watch_t *self)
{
    const job_t *job = &self->view.detail.job;
    nexus_error_t error;
    int64_t age_ms = clock_now_ms () - self->shown_ms;
    int64_t interval_ms = terminal_width () ? INTERVAL_MS : PRINT_MS;
    /*  Most jobs get their files at once, which is not worth a line. */
    bool is_same =
        job->phase == self->shown_phase &&
        (age_ms < INTERVAL_MS || (job->preparing_clock_ms != 0) == self->shown_preparing);
    if (self->quiet || (is_same && age_ms < interval_ms))
        return;
    if (age_ms >= SHORT_MS && fetch_rest (self->client, self->id, &self->view, &error))
        return;
    self->shown_ms = clock_now_ms ();
    self->shown_phase = job->phase;
    self->shown_preparing = job->preparing_clock_ms != 0;
    fill (&self->block, &self->view);
    show (&self->block, job->phase == JOB_RUNNING);
}

/*  Shows the first failure of a program above the block, because the other attempts may take
    minutes and often end the same way. */
static void show_retry (watch_t *self)
{
    const job_detail_t *detail = &self->view.detail;
    if (detail->job.phase == JOB_STOPPING || job_phase_ended ((job_phase_t)detail->job.phase))
        return;
    /*  Until all ranks have stopped, the cause may turn out to be a lost worker. */
    for (size_t i = 0; i < detail->tasks.count; i++)
        if (task_is_restarting (&detail->job, &detail->tasks.items[i]))
            return;
    for (size_t i = 0; i < detail->tasks.count && !self->shown_retry; i++) {
        const task_t *task = &detail->tasks.items[i];
        for (size_t r = task->runs.count; r-- > 0 && !self->shown_retry;) {
            const task_run_t *run = &task->runs.items[r];
            char option[40];
            if (!run->counted || run->not_started)
                continue;
            self->shown_retry = true;
            erase (&self->block);
            printable_print (stdout,
                             "attempt %" PRIu64 " of rank %" PRIu64 " failed on worker %s: %s\n",
                             run->attempt, task->rank, run->worker_name, run->ending);
            snprintf (option, sizeof (option), " --attempt %" PRIu64, run->attempt);
            last_lines_print (self->client, detail->job.id, task->rank, run->attempt, option);
            printf ("The job continues. To stop it: nexus job stop %s\n\n", self->id);
            fflush (stdout);
        }
    }
}

/*  Returns the exit code if the job has ended, otherwise -1. */
static int take_job (watch_t *self)
{
    const job_detail_t *detail = &self->view.detail;
    self->answered_ms = clock_now_ms ();
    self->started = detail->job.started_ms != 0;
    if (!self->quiet)
        show_retry (self);
    show_progress (self);
    if (!job_phase_ended ((job_phase_t)detail->job.phase))
        return -1;
    if (detail->job.phase == JOB_FAILED && !self->quiet)
        watch_show_failure (self->client, detail);
    if (!self->quiet)
        kept_print (detail);
    if (detail->job.phase == JOB_SUCCEEDED)
        missing_outputs_print (detail);
    if (detail->models.is_behind)
        printable_print (stderr, "nexus: warning: job %s has no %smodel: %s\n", detail->job.id,
                         detail->models.models.count ? "newer " : "", detail->models.note);
    return exit_code (&detail->job);
}

/*  Returns the exit code if it is useless to ask again, otherwise -1. */
static int take_error (watch_t *self, const nexus_error_t *error)
{
    int64_t outage_ms = clock_now_ms () - self->answered_ms;
    if ((error->code != NEXUS_UNAVAILABLE && error->code != NEXUS_DEADLINE) ||
        outage_ms > OUTAGE_MS)
        return command_fail (error);
    if (!self->quiet && outage_ms > 2 * INTERVAL_MS)
        show_outage (&self->block, error, outage_ms);
    (void)usleep (INTERVAL_MS * 1000);
    return -1;
}

static int end_in_time (const watch_t *self)
{
    if (!self->timeout_ms || clock_now_ms () - self->begun_ms < self->timeout_ms)
        return -1;
    fprintf (stderr, "nexus: job %s %s; it continues: nexus job watch %s\n", self->id,
             self->started ? "has not ended in time" : "is accepted, but not started yet",
             self->id);
    return self->started ? EX_TEMPFAIL : EXIT_JOB_NOT_PLACED;
}

int watch_job (client_t *client, const char *id, int64_t timeout_ms, bool quiet, const char *notes)
{
    watch_t self = {.client = client,
                    .id = id,
                    .quiet = quiet,
                    .notes = notes ? fopen (notes, "re") : NULL,
                    .begun_ms = clock_now_ms (),
                    .answered_ms = clock_now_ms (),
                    .timeout_ms = timeout_ms,
                    .shown_phase = -1};
    nexus_error_t error;
    int rc = -1;
    client_set_patience (client, 0);
    client_set_wait (client, INTERVAL_MS);
    catch_interrupt (id);
    while (rc < 0) {
        int failed = fetch_job (&self, &error);
        if (self.notes && !quiet)
            show_notes (&self.block, self.notes);
        rc = failed ? take_error (&self, &error) : take_job (&self);
        if (rc < 0)
            rc = end_in_time (&self);
        if (rc < 0 && ferror (stdout))
            rc = EX_IOERR; /* command_finish prints the error */
    }
    arena_reset (&self.view.arena);
    arena_reset (&self.view.rest);
    if (self.notes)
        fclose (self.notes);
    return rc;
}
