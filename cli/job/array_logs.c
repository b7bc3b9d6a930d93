/*  array_logs - nexus job logs for an array: prints the lines of all members

    Each pass goes through the members in order, and prints what is new. A member has a reader only
    while more of its lines can come.
*/
#include "cli/job/array_logs.h"

#include "cli/job/job_array.h"
#include "runtime/array.h"
#include "runtime/clock.h"
#include "runtime/memory.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>

enum { PAUSE_MS = 500 };

typedef struct {
    char id[64], indent[40];
    printed_lines_t wanted;
    line_reader_t *lines;
} member_reader_t;

typedef struct {
    member_reader_t *reader; /* NULL: it has not started, or is done */
    bool is_done;
} member_t;

typedef struct {
    client_t *client;
    const printed_lines_t *wanted;
    ARRAY (member_t) members; /* by their number in the array */
    uint64_t first_number;
    int width;   /* of an index */
    size_t open; /* members of this pass of which more lines can come */
    int exit_code;
} logs_t;

static int measure_indexes (const char *indexes)
{
    size_t width = 1;
    for (const char *at = indexes; *at && *at != '%'; at++) {
        const size_t digits = strspn (at, "0123456789");
        width = digits > width ? digits : width;
    }
    return (int)width;
}

static member_reader_t *new_reader (const logs_t *self, const job_t *job)
{
    const gang_t *gang = &job->spec.gang;
    member_reader_t *reader = memory_new (sizeof (*reader));
    (void)snprintf (reader->id, sizeof (reader->id), "%s", job->id);
    (void)snprintf (reader->indent, sizeof (reader->indent), "index %*" PRIu64 " | ", self->width,
                    job->array_index);
    reader->wanted = *self->wanted;
    reader->wanted.id = reader->id;
    reader->wanted.indent = reader->indent;
    reader->wanted.is_member = true;
    reader->wanted.follow = false;
    reader->wanted.ranks = (size_t)(gang->max ? gang->max : gang->min);
    if (reader->wanted.rank < 0 && reader->wanted.ranks == 1)
        reader->wanted.rank = 0;
    reader->lines = job_lines_new (self->client, &reader->wanted);
    return reader;
}

static void close_reader (logs_t *self, member_t *member)
{
    const int exit_code = member->reader ? job_lines_close (&member->reader->lines) : 0;
    self->exit_code = exit_code ? exit_code : self->exit_code;
    free (member->reader);
    *member = (member_t){.is_done = true};
}

static int read_member (void *context, const job_t *job, nexus_error_t *error)
{
    logs_t *self = context;
    const uint64_t position = job->number - self->first_number;
    if (position >= self->members.count || self->members.items[position].is_done)
        return 0;
    member_t *member = &self->members.items[position];
    if (!job->started_ms) {
        self->open += !job_phase_ended ((job_phase_t)job->phase);
        return 0;
    }
    if (!member->reader)
        member->reader = new_reader (self, job);
    const int rc = job_lines_read (member->reader->lines, error);
    if (rc > 0 && self->wanted->follow)
        self->open++;
    else if (rc >= 0)
        close_reader (self, member);
    return rc < 0 ? -1 : 0;
}

static int read_members (logs_t *self, nexus_error_t *error)
{
    for (bool is_told = false;;) {
        const int64_t begun_ns = clock_now_ns ();
        self->open = 0;
        const int rc = job_array_visit (self->client, self->wanted->id, read_member, self, error);
        const bool is_passing =
            rc && (error->code == NEXUS_UNAVAILABLE || error->code == NEXUS_DEADLINE);
        if (!self->wanted->follow || (rc ? !is_passing : !self->open))
            return rc;
        if (rc && !is_told)
            (void)fprintf (stderr, "nexus: %s\n", error->text);
        is_told = is_passing;
        /*  A large array keeps the master busy for half of the time at most. */
        (void)poll (NULL, 0, PAUSE_MS + (int)((clock_now_ns () - begun_ns) / 1000000));
    }
}

int array_logs_print (client_t *client, const printed_lines_t *wanted, nexus_error_t *error)
{
    logs_t self = {.client = client, .wanted = wanted};
    arena_t arena = {.limit = 0};
    job_array_detail_t detail;
    int rc = client_fetch (client, client_path (client, "/api/v1/job-arrays/{}", wanted->id), NULL,
                           &job_array_detail_record, &arena, &detail, error);
    if (!rc) {
        self.first_number = detail.array.first_number;
        self.width = measure_indexes (detail.array.indexes);
        array_extend (&self.members, (size_t)detail.array.size);
        if (detail.phase == JOB_QUEUED)
            (void)fprintf (stderr,
                           "nexus: no member has started yet; to see why: nexus job show %s\n",
                           detail.array.id);
        rc = read_members (&self, error);
    }
    for (size_t i = 0; i < self.members.count; i++)
        close_reader (&self, &self.members.items[i]);
    array_free (&self.members);
    arena_reset (&arena);
    return rc ? -1 : self.exit_code;
}
