/*  job_lines - prints the output of a job's ranks as lines */
#include "cli/job/job_lines.h"

#include "cli/common/command.h"
#include "runtime/clock.h"
#include "runtime/memory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>
#include <unistd.h>

enum {
    WAIT_MS = 10000,
    PAUSE_MS = 100,      /* between two answers, so that each has several lines */
    BAR_PAUSE_MS = 1000, /* after a progress bar, because each answer shows it again */
    RETRY_MS = 500
};

struct line_reader {
    client_t *client;
    const printed_lines_t *wanted;
    char *next;         /* X-Nexus-Next of the last answer; NULL: none came yet */
    char *missing;      /* what the user was told about output that can't be read; NULL: nothing */
    uint64_t *attempts; /* latest run of each rank + 1; 0: none was printed */
    int width;          /* of a rank */
    bool colours;
    bool printed;
    char about[70]; /* begins each message */
};

/*  ---- one line ---------------------------------------------------------------------------- */

/*  Tells the user that the next lines are of another run. */
static void note_attempt (line_reader_t *self, uint64_t rank, uint64_t attempt)
{
    if (rank >= self->wanted->ranks || self->attempts[rank] == attempt + 1)
        return;
    if (self->attempts[rank]) {
        fflush (stdout);
        fprintf (stderr, "nexus: %srank %" PRIu64 " was restarted (attempt %" PRIu64 ")\n",
                 self->about, rank, attempt);
    }
    self->attempts[rank] = attempt + 1;
}

static void print_prefix (const line_reader_t *self, uint64_t rank)
{
    static const int colours[] = {36, 33, 32, 35, 34, 31};
    if (self->colours)
        printf ("\033[%dmrank %*" PRIu64 " |\033[0m ", colours[rank % 6], self->width, rank);
    else
        printf ("rank %*" PRIu64 " | ", self->width, rank);
}

/*  A progress bar returns to the start of its line again and again: prints what a terminal would
    show at the end. */
static void print_text (const char *text, size_t size)
{
    while (size && text[size - 1] == '\r')
        size--;
    const char *last = memrchr (text, '\r', size);
    size_t skip = last ? (size_t)(last + 1 - text) : 0;
    fwrite (text + skip, 1, size - skip, stdout);
    putchar ('\n');
}

/*  Prints a line of the answer: RANK.ATTEMPT TIME TEXT. */
static void print_line (line_reader_t *self, const char *line, size_t size)
{
    char *at;
    uint64_t rank = strtoull (line, &at, 10);
    uint64_t attempt = *at == '.' ? strtoull (at + 1, &at, 10) : 0;
    const char *end = line + size, *time = at + 1;
    const char *text = time < end ? memchr (time, ' ', (size_t)(end - time)) : NULL;
    if (!text)
        return;
    note_attempt (self, rank, attempt);
    if (self->wanted->indent)
        fputs (self->wanted->indent, stdout);
    if (self->wanted->rank < 0)
        print_prefix (self, rank);
    if (self->wanted->timestamps)
        printf ("%.*s ", (int)(text - time), time);
    print_text (text + 1, (size_t)(end - text) - 1);
}

/*  ---- answers -------------------------------------------------------------------------------- */

static void print_lines (line_reader_t *self, const buffer_t *body)
{
    const char *line = (const char *)body->data, *end = line + body->size;
    self->printed |= body->size > 0;
    while (line < end) {
        const char *stop = memchr (line, '\n', (size_t)(end - line));
        stop = stop ? stop : end;
        print_line (self, line, (size_t)(stop - line));
        line = stop + 1;
    }
    fflush (stdout);
}

static void note_missing (line_reader_t *self, const char *missing)
{
    if (missing && (!self->missing || strcmp (missing, self->missing) != 0))
        fprintf (stderr, "nexus: %s%s\n", self->about, missing);
    free (self->missing);
    self->missing = missing ? memory_copy_text (missing) : NULL;
}

static const char *write_path (const line_reader_t *self)
{
    const printed_lines_t *wanted = self->wanted;
    char path[300];
    snprintf (path, sizeof (path),
              "/api/v1/jobs/{}/lines?rank=%" PRIi64 "&attempt=%" PRIi64 "&tail=%" PRIi64
              "&since=%" PRIi64 "&max=1048576&wait=%d&next={}",
              wanted->rank, wanted->attempt, wanted->tail, wanted->since_ms,
              wanted->follow ? WAIT_MS : 0);
    return client_path (self->client, path, wanted->id, self->next ? self->next : "");
}

/*  Reads and prints the next lines. Returns 1 if others may follow, 0 at the end, or -1 with an
    error. */
static int read_lines (line_reader_t *self, nexus_error_t *error)
{
    client_request_t request = {.path = write_path (self)};
    client_response_t response;
    int64_t begun_ns = clock_now_ns ();
    if (client_send (self->client, &request, &response, error))
        return -1;
    print_lines (self, &response.body);
    note_missing (self, response.missing);
    bool more = response.more, last = !response.next || (!self->wanted->follow && !more);
    int64_t pause_ms = response.body.size && memchr (response.body.data, '\r', response.body.size)
                           ? BAR_PAUSE_MS
                           : PAUSE_MS;
    free (self->next);
    self->next = response.next;
    response.next = NULL;
    client_response_free (&response);
    int64_t left_us = pause_ms * 1000 - (clock_now_ns () - begun_ns) / 1000;
    if (!last && !more && left_us > 0)
        (void)usleep ((useconds_t)left_us);
    return ferror (stdout) ? nexus_error_set (error, NEXUS_IO, "cannot write to standard output")
                           : !last;
}

static bool is_passing (const line_reader_t *self, const nexus_error_t *error)
{
    return self->wanted->follow &&
           (error->code == NEXUS_UNAVAILABLE || error->code == NEXUS_DEADLINE);
}

void job_lines_explain_empty (void)
{
    if (isatty (STDERR_FILENO))
        fprintf (stderr, "there is no output\n");
}

line_reader_t *job_lines_new (client_t *client, const printed_lines_t *wanted)
{
    line_reader_t *self = memory_new (sizeof (*self));
    *self =
        (line_reader_t){.client = client,
                        .wanted = wanted,
                        .attempts = memory_new ((wanted->ranks + 1) * sizeof (uint64_t)),
                        .width = snprintf (NULL, 0, "%zu", wanted->ranks ? wanted->ranks - 1 : 0),
                        .colours = command_colours (STDOUT_FILENO)};
    if (wanted->is_member)
        snprintf (self->about, sizeof (self->about), "%.63s: ", wanted->id);
    return self;
}

int job_lines_read (line_reader_t *self, nexus_error_t *error)
{
    int rc = 1;
    client_set_wait (self->client, self->wanted->follow ? WAIT_MS : 0);
    while (rc == 1) {
        rc = read_lines (self, error);
        if (rc < 0 && is_passing (self, error)) {
            note_missing (self, error->text);
            (void)usleep (RETRY_MS * 1000);
            rc = 1;
        }
    }
    return rc < 0 ? -1 : self->next != NULL;
}

int job_lines_close (line_reader_t **self_p)
{
    line_reader_t *self = *self_p;
    int exit_code = self->missing ? EX_UNAVAILABLE : 0;
    free (self->next);
    free (self->missing);
    free (self->attempts);
    free (self);
    *self_p = NULL;
    return exit_code;
}

int job_lines_print (client_t *client, const printed_lines_t *wanted, nexus_error_t *error)
{
    line_reader_t *self = job_lines_new (client, wanted);
    bool failed = job_lines_read (self, error) < 0, printed = self->printed;
    int exit_code = job_lines_close (&self);
    if (!failed && !exit_code && !printed)
        job_lines_explain_empty ();
    return failed ? -1 : exit_code;
}
