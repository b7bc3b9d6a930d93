/*  logs - nexus job logs: prints the output of a job, and continues after restarts

    The output of one rank is printed byte by byte as it was written. Lines of several ranks, and
    lines with their time, come from job_lines.h.
*/
#include "cli/job/array_logs.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/job/job_array.h"
#include "cli/job/job_lines.h"
#include "cli/common/table.h"
#include "cli/common/time_text.h"
#include "runtime/clock.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

enum { CHUNK = 1 << 18, WAIT_MS = 2000, START_MS = 10000, PAUSE_MS = 500 };

static const option_t logs_options[] = {
    {"rank", 'r', "N", .max = 4095,
     .doc = "Print only the output of this rank, as it was written."},
    {"attempt", 'a', "N", .max = 1000000,
     .doc = "Print the output of this run of each rank. Without it: the latest run."},
    {"follow", 'f', .doc = "Wait for more output until the job ends."},
    {"tail", 'n', "N", .max = 1000000000, .doc = "Print at most the last N lines of each rank."},
    {"since", 's', "TIME",
     .doc = "Print only lines from this time on: 10m (ago), 13:45, 2026-05-01T13:45:10Z."},
    {"timestamps", 'T', .doc = "Print when each line came (UTC)."},
    STALE_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

typedef struct {
    client_t *client;
    const char *id;
    uint64_t rank, attempt, offset;
    int64_t tail, since_ms; /* where to begin (job_lines.h), until the first output came */
    bool fixed;             /* --attempt was given */
    bool warned;            /* the user was told that the end of the output may be missing */
    bool reported;          /* the user was told that the worker cannot be reached */
    bool is_in_line;        /* the last byte that was printed is no newline */
} reader_t;

typedef struct {
    bool job_ended;
    bool ran;         /* the rank was started at least once */
    uint64_t attempt; /* its latest run */
    size_t ranks;     /* number of the job's ranks */
} rank_state_t;

static int fetch_state (reader_t *self, rank_state_t *state, nexus_error_t *error)
{
    arena_t arena;
    job_detail_t detail;
    arena_init (&arena, 256 << 20, NULL, 0);
    int rc = client_fetch (self->client, client_path (self->client, "/api/v1/jobs/{}", self->id),
                           NULL, &job_detail_record, &arena, &detail, error);
    const task_t *task = NULL;
    for (size_t i = 0; rc == 0 && i < detail.tasks.count; i++)
        if (detail.tasks.items[i].rank == self->rank)
            task = &detail.tasks.items[i];
    for (size_t i = 0; rc == 0 && i < detail.retired.count; i++)
        if (detail.retired.items[i].rank == self->rank)
            task = &detail.retired.items[i];
    if (rc == 0 && !task)
        rc = nexus_error_set (error, NEXUS_NOT_FOUND, "job %s has no rank %" PRIu64, self->id,
                              self->rank);
    if (rc == 0) {
        bool placed = !record_key_is_zero (&task->worker);
        state->ranks = detail.tasks.count + detail.retired.count;
        state->job_ended = job_phase_ended ((job_phase_t)detail.job.phase);
        state->ran = placed || task->runs.count;
        state->attempt = task_latest_attempt (task);
    }
    arena_reset (&arena);
    return rc;
}

/*  Prints the next chunk. Sets *ret_end if the run has ended and all of its output was printed. */
static int print_chunk (reader_t *self, bool wait, bool *ret_end, size_t *ret_size,
                        nexus_error_t *error)
{
    char query[300];
    client_response_t response;
    snprintf (query, sizeof (query),
              "/api/v1/jobs/{}/logs?rank=%" PRIu64 "&attempt=%" PRIu64 "&offset=%" PRIu64
              "&max=%d&wait=%d&tail=%" PRIi64 "&since=%" PRIi64,
              self->rank, self->attempt, self->offset, CHUNK, wait ? WAIT_MS : 0, self->tail,
              self->since_ms);
    client_request_t request = {.path = client_path (self->client, query, self->id)};
    if (client_send (self->client, &request, &response, error))
        return -1;
    uint64_t first = response.next_offset - (response.next_offset ? response.body.size : 0);
    const bool has_gap =
        response.body.size && first > self->offset && self->tail < 0 && !self->since_ms;
    if (has_gap && self->offset) { /* the parts around it must not look like one line */
        printf ("%s[nexus: %" PRIu64 " bytes of output are missing here]\n",
                self->is_in_line ? "\n" : "", first - self->offset);
        (void)fflush (stdout);
    }
    if (response.body.size)
        self->is_in_line = response.body.data[response.body.size - 1] != '\n';
    if (response.missing && (response.body.size || !self->warned))
        printable_print (stderr, "nexus: warning: %s\n", response.missing);
    else if (has_gap)
        fprintf (stderr, "nexus: %s of older output were deleted (log rotation)\n",
                 figure_bytes (first - self->offset).text);
    self->warned = response.missing && !response.body.size;
    fwrite (response.body.data, 1, response.body.size, stdout);
    fflush (stdout);
    *ret_size = response.body.size;
    *ret_end = response.end;
    if (response.next_offset > self->offset)
        self->offset = response.next_offset;
    self->tail = -1;
    self->since_ms = 0;
    client_response_free (&response);
    return ferror (stdout) ? nexus_error_set (error, NEXUS_IO, "cannot write to standard output")
                           : 0;
}

static int print_all (reader_t *self)
{
    nexus_error_t error;
    bool end = false;
    size_t got = 1;
    while (!end && got)
        if (print_chunk (self, false, &end, &got, &error))
            return command_fail (&error);
    return 0;
}

/*  Continues with the latest run. Returns 1 on success, 0 if there is no newer run yet, -1 if
    there will be none, or -2 with an error. */
static int next_run (reader_t *self, nexus_error_t *error)
{
    rank_state_t state;
    if (fetch_state (self, &state, error))
        return error->code == NEXUS_UNAVAILABLE ? 0 : -2;
    if (!self->fixed && state.ran && state.attempt > self->attempt) {
        fprintf (stderr, "nexus: rank %" PRIu64 " was restarted (attempt %" PRIu64 ")\n",
                 self->rank, state.attempt);
        self->attempt = state.attempt;
        self->offset = 0;
        self->reported = false;
        return 1;
    }
    return state.job_ended || (self->fixed && state.attempt > self->attempt) ? -1 : 0;
}

static int follow (reader_t *self)
{
    nexus_error_t error, why;
    for (int misses = 0;;) {
        bool end = false;
        size_t got = 0;
        int rc = print_chunk (self, true, &end, &got, &error);
        if (rc && error.code != NEXUS_UNAVAILABLE && error.code != NEXUS_DEADLINE &&
            error.code != NEXUS_NOT_FOUND)
            return command_fail (&error);
        /*  A rank that is about to start has no log yet. */
        misses = rc && error.code == NEXUS_NOT_FOUND ? misses + 1 : 0;
        if (rc && !self->reported && (!misses || misses * PAUSE_MS >= START_MS)) {
            printable_print (stderr, "nexus: %s\n", error.text);
            self->reported = true;
        }
        if (!rc)
            self->reported = false;
        if (!rc && !end && got)
            continue;
        if (!rc && end && self->fixed)
            return 0;
        /*  If a worker has died, its output has no end mark, so the job's state decides. */
        bool unreachable = rc != 0, waited = !rc && !end;
        rc = next_run (self, &why);
        if (rc == -2)
            return command_fail (&why);
        if (rc && misses && !self->reported)
            printable_print (stderr, "nexus: %s\n", error.text);
        if (rc == -1)
            return unreachable ? EX_UNAVAILABLE : 0;
        if (rc == 0 && !waited)
            (void)usleep (PAUSE_MS * 1000);
    }
}

/*  Prints the output of one rank as it was written. */
static int print_rank (reader_t *reader, const options_t *options)
{
    rank_state_t state;
    nexus_error_t error;
    client_set_wait (reader->client, WAIT_MS);
    if (fetch_state (reader, &state, &error))
        return command_fail (&error);
    if (!reader->fixed)
        reader->attempt = state.attempt;
    int rc = options_flag (options, "follow") ? follow (reader) : print_all (reader);
    if (rc == 0 && !reader->offset && !reader->warned)
        job_lines_explain_empty ();
    return rc;
}

static int print_lines (const reader_t *reader, const options_t *options, size_t ranks)
{
    bool one = options_source (options, "rank") != OPTION_UNSET || ranks == 1;
    printed_lines_t wanted = {.id = reader->id,
                              .rank = one ? (int64_t)reader->rank : -1,
                              .attempt = reader->fixed ? (int64_t)reader->attempt : -1,
                              .tail = reader->tail,
                              .since_ms = reader->since_ms,
                              .ranks = ranks,
                              .follow = options_flag (options, "follow"),
                              .timestamps = options_flag (options, "timestamps")};
    nexus_error_t error;
    int rc = job_array_is_id (reader->id) ? array_logs_print (reader->client, &wanted, &error)
                                          : job_lines_print (reader->client, &wanted, &error);
    return rc < 0 ? command_fail (&error) : rc;
}

/*  Waits until the job leaves the queue, and says why it is there. Returns 0, or -1 with an
    error. */
static int wait_in_queue (reader_t *self, nexus_error_t *error)
{
    char path[100], said[500] = "";
    uint64_t index = 0;
    bool queued = true;
    while (queued) {
        arena_t arena;
        job_detail_t detail;
        arena_init (&arena, 256 << 20, NULL, 0);
        snprintf (path, sizeof (path), "/api/v1/jobs/{}?index=%" PRIu64 "&wait=%d", index,
                  index ? WAIT_MS : 0);
        int rc = client_fetch (self->client, client_path (self->client, path, self->id), NULL,
                               &job_detail_record, &arena, &detail, error);
        queued = rc == 0 && detail.job.phase == JOB_QUEUED;
        index = rc ? 0 : detail.index;
        if (queued && strcmp (detail.job.reason, "Queued") && strcmp (detail.job.message, said)) {
            snprintf (said, sizeof (said), "%s", detail.job.message);
            printable_print (stderr, "nexus: %s is queued: %s\n", self->id, said);
        }
        arena_reset (&arena);
        if (rc)
            return -1;
    }
    return 0;
}

static int print_output (reader_t *reader, const options_t *options)
{
    nexus_error_t error;
    if (job_array_is_id (reader->id))
        return print_lines (reader, options, 0);
    if (options_flag (options, "follow") && wait_in_queue (reader, &error))
        return command_fail (&error);
    rank_state_t state = {.ranks = 1};
    bool chosen = options_source (options, "rank") != OPTION_UNSET;
    if ((!chosen || options_flag (options, "timestamps")) && fetch_state (reader, &state, &error))
        return command_fail (&error);
    return options_flag (options, "timestamps") || state.ranks > 1
               ? print_lines (reader, options, state.ranks)
               : print_rank (reader, options);
}

static int run_logs (options_t *options)
{
    nexus_error_t error;
    bool tail = options_source (options, "tail") != OPTION_UNSET;
    reader_t reader = {.id = options_argument (options, 0),
                       .rank = options_number (options, "rank"),
                       .attempt = options_number (options, "attempt"),
                       .fixed = options_source (options, "attempt") != OPTION_UNSET,
                       .tail = tail ? (int64_t)options_number (options, "tail") : -1};
    const char *since = options_text (options, "since");
    if (since && time_text_parse (since, clock_wall_ms (), &reader.since_ms, &error)) {
        nexus_error_prefix (&error, "--since: ");
        return command_fail (&error);
    }
    reader.client = client_new (options, &error);
    if (!reader.client)
        return command_fail (&error);
    int rc = print_output (&reader, options);
    client_destroy (&reader.client);
    return rc;
}

const command_t command_job_logs = {
    .name = "job logs",
    .arguments = "ID",
    .summary = "Print the output (stdout and stderr) of a job",
    .details =
        "If the job has several ranks, each line begins with its rank, and the lines are in\n"
        "the order of time. For an array, each line begins with the index of its member.",
    .example = "nexus job logs mnist-1 --tail 20 --follow\nnexus job logs mnist-1 --rank 2\n"
               "nexus job logs sweep-7-array --tail 1",
    .options = logs_options,
    .run = run_logs,
};
