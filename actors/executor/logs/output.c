/*  output - the stored output of a run, with notices where a part is missing */
#include "actors/executor/logs/output.h"

#include "runtime/memory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    REASON_MAX = 300,
    NOTICES_MAX = 2048 /* at most three notices wait: see resume */
};

struct output {
    const char *dir;
    char job[64];
    job_log_run_t run; /* its job_id is the text above */
    job_log_t *log;    /* NULL: it cannot be opened yet */
    int64_t time_ms;   /* of the output that is appended next */
    uint64_t lost;     /* bytes since the last stored one */
    bool in_line;      /* the last byte was not the end of a line */
    bool ended;
    char notices[NOTICES_MAX]; /* notices that follow the stored bytes */
    size_t notices_size;
};

output_t *output_new (const char *dir, const job_log_run_t *run)
{
    output_t *self = memory_new (sizeof (*self));
    self->dir = dir;
    snprintf (self->job, sizeof (self->job), "%s", run->job);
    self->run = (job_log_run_t){self->job, run->rank, run->attempt};
    self->log = job_log_open (&(job_log_config_t){.dir = dir}, &self->run, NULL);
    return self;
}

void output_set_time (output_t *self, int64_t time_ms)
{
    self->time_ms = time_ms;
}

void output_destroy (output_t **self_p)
{
    output_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    job_log_close (&self->log);
    free (self);
}

static uint64_t stored (const output_t *self)
{
    return self->log ? job_log_end_offset (self->log) : 0;
}

/*  Returns how many bytes were stored. If that is not all, sets the error. */
static size_t store (output_t *self, const void *data, size_t size, nexus_error_t *error)
{
    if (!self->log)
        self->log = job_log_open (&(job_log_config_t){.dir = self->dir}, &self->run, error);
    if (!self->log)
        return 0;
    uint64_t before = stored (self);
    job_log_set_time (self->log, self->time_ms);
    job_log_append (self->log, data, size, error);
    return (size_t)(stored (self) - before);
}

static void add_notice (output_t *self, const char *text)
{
    size_t room = sizeof (self->notices) - self->notices_size;
    int size = snprintf (self->notices + self->notices_size, room, "%s[nexus: %s]\n",
                         self->in_line ? "\n" : "", text);
    if (size > 0 && (size_t)size < room)
        self->notices_size += (size_t)size;
    self->in_line = false;
}

/*  Returns true if no notice is left in memory. */
static bool store_notices (output_t *self)
{
    size_t size = self->notices_size ? store (self, self->notices, self->notices_size, NULL) : 0;
    self->notices_size -= size;
    memmove (self->notices, self->notices + size, self->notices_size);
    return self->notices_size == 0;
}

/*  Writes a notice with the number of missing bytes if the disk accepts data again. Otherwise
    the number can still grow, so the notice is dropped; no reader has seen it. Returns true if
    all notices are stored. */
static bool resume (output_t *self)
{
    char text[80];
    bool done = store_notices (self);
    if (!self->lost || (!done && !self->ended))
        return done;
    uint64_t before = stored (self);
    snprintf (text, sizeof (text), "%" PRIu64 " bytes are missing here", self->lost);
    add_notice (self, text);
    done = store_notices (self);
    if (stored (self) == before && !self->ended)
        self->notices_size = 0;
    else
        self->lost = 0;
    return done;
}

int output_append (output_t *self, const void *data, size_t size, nexus_error_t *error)
{
    nexus_error_t reason = {.text = ""};
    size_t done = resume (self) ? store (self, data, size, &reason) : 0;
    if (done)
        self->in_line = ((const char *)data)[done - 1] != '\n';
    if (done == size)
        return 0;
    bool first = !self->lost;
    self->lost += size - done;
    if (!first)
        return 0;
    if (!*reason.text) /* the data that could not be stored is a notice */
        nexus_error_set (&reason, NEXUS_EXHAUSTED, "the disk accepts no data");
    char text[REASON_MAX + 50];
    snprintf (text, sizeof (text), "output is missing from here on: %.300s", reason.text);
    add_notice (self, text);
    if (error)
        *error = reason;
    return -1;
}

void output_note (output_t *self, const char *text)
{
    if (!resume (self))
        return;
    add_notice (self, text);
    store_notices (self);
}

output_backlog_t output_get_backlog (const output_t *self)
{
    return (output_backlog_t){{(const uint8_t *)self->notices, self->notices_size}, self->lost};
}

void output_set_backlog (output_t *self, const output_backlog_t *backlog)
{
    self->lost = backlog->lost;
    self->notices_size = backlog->notices.size < NOTICES_MAX ? backlog->notices.size : NOTICES_MAX;
    if (self->notices_size)
        memcpy (self->notices, backlog->notices.data, self->notices_size);
}

bool output_end (output_t *self)
{
    self->ended = true;
    return resume (self) && self->log && job_log_finish (self->log, NULL) == 0;
}

int64_t output_read (const output_t *self, uint64_t offset, void *out, size_t max,
                     job_log_position_t *ret_position, nexus_error_t *error)
{
    uint64_t end = stored (self);
    if (offset < end || offset > end + self->notices_size || (!self->notices_size && !self->ended))
        return job_log_read (self->dir, &self->run, offset, out, max, ret_position, error);
    size_t skipped = (size_t)(offset - end), size = self->notices_size - skipped;
    size = size < max ? size : max;
    memcpy (out, self->notices + skipped, size);
    *ret_position = (job_log_position_t){.offset = offset, .next = offset + size};
    ret_position->end = self->ended && ret_position->next == end + self->notices_size;
    return (int64_t)size;
}
