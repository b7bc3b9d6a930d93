/*  log_lines - reads the output of several runs as lines, in the order of time */
#include "actors/executor/logs/log_lines.h"

#include "runtime/array.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    LINE_MAX_BYTES = 16384,
    BUFFER_SIZE = 65536, /* of each run */
    TIMES_MAX = 256,
    LINES_MAX = 65536
};

/*  A run, its next line, and what was read of it. */
typedef struct {
    job_log_run_t run;
    log_position_t *position; /* offset: where the next line begins */
    log_line_t line;          /* the next line, if there is one */
    uint64_t after; /* the offset after that line */
    uint64_t first; /* the offset that the request has named; 0: none */

    uint8_t *buffer; /* BUFFER_SIZE */
    size_t start;    /* of the output from position->offset on, in the buffer */
    size_t size;     /* of this output */
    bool exhausted;  /* there is no more output now */
    bool cut;        /* the output after these bytes is missing */

    job_log_time_t times[TIMES_MAX];
    size_t time; /* index of the time of the next line */
    size_t time_count;
    bool times_old; /* more output was read since the times were */
} reader_t;

typedef struct {
    const log_lines_read_t *request;
    const char *dir;
    bool is_copy;
    log_lines_source_t *read;
    const void *context;
    arena_t *arena;
    ARRAY (reader_t *) readers; /* those that have a line */
    ARRAY (log_line_t) lines;   /* the result */
} collector_t;

/*  ---- one run --------------------------------------------------------------------------- */

/*  Finds out when the output at this offset came. */
static int64_t find_time (const collector_t *self, reader_t *reader, uint64_t offset)
{
    bool last = reader->time + 1 >= reader->time_count;
    while (!last && reader->times[reader->time + 1].offset <= offset)
        last = ++reader->time + 1 == reader->time_count;
    if (last && (reader->times_old || reader->time_count == TIMES_MAX)) {
        reader->time = 0;
        reader->time_count =
            job_log_times (self->dir, &reader->run, offset, reader->times, TIMES_MAX);
        reader->times_old = false;
    }
    return reader->time_count ? reader->times[reader->time].time_ms : reader->line.time_ms;
}

/*  Makes the first bytes of the buffer the next line. */
static bool set_line (const collector_t *self, reader_t *reader, size_t size, size_t end_size)
{
    uint64_t offset = reader->position->offset;
    reader->line.time_ms = find_time (self, reader, offset);
    reader->line.offset = offset;
    reader->line.text = (record_bytes_t){reader->buffer + reader->start, size};
    reader->after = offset + size + end_size;
    return true;
}

/*  Makes a notice the next line, because what comes next was deleted, or never copied. It has the
    time of the output after it: released clients reject a line without a time. */
static bool set_notice (const collector_t *self, reader_t *reader, uint64_t first)
{
    const uint64_t offset = reader->position->offset;
    const char *what = "older output were deleted";
    if (self->is_copy)
        what = offset
                   ? "output are missing here: the worker is gone, and the masters have no copy "
                     "of this part"
                   : "older output are missing: the worker is gone, and the masters keep only "
                     "the end of a log. For later jobs, raise output.copy on masters and workers";
    const char *text =
        arena_printf (self->arena, "[nexus: %" PRIu64 " bytes of %s]", first - offset, what);
    reader->line.time_ms = find_time (self, reader, first);
    reader->line.offset = offset;
    reader->line.text = (record_bytes_t){(const uint8_t *)text, text ? strlen (text) : 0};
    reader->after = first;
    reader->size = 0;
    return true;
}

/*  Reads more output into the buffer. Returns true if the next line is a notice. */
static bool fill (const collector_t *self, reader_t *reader)
{
    log_position_t *position = reader->position;
    job_log_position_t got;
    nexus_error_t error;
    uint64_t offset = position->offset + reader->size;
    memmove (reader->buffer, reader->buffer + reader->start, reader->size);
    reader->start = 0;
    int64_t size = self->read (self->context, &reader->run, offset, reader->buffer + reader->size,
                               BUFFER_SIZE - reader->size, &got, &error);
    reader->times_old = true;
    if (size < 0 && error.code == NEXUS_NOT_FOUND && got.first > offset)
        return set_notice (self, reader, got.first);
    if (size > 0 && got.offset != offset && reader->size) {
        reader->cut = true;
        return false;
    }
    if (size > 0 && got.offset != offset && self->is_copy)
        return set_notice (self, reader, got.offset);
    position->missing = size < 0 && error.code == NEXUS_NOT_FOUND;
    position->end = size >= 0 && got.end;
    reader->exhausted = size <= 0 || got.end;
    if (size > 0 && got.offset != offset)
        position->offset = got.offset;
    reader->size += size > 0 ? (size_t)size : 0;
    return false;
}

/*  Takes the next line out of the buffer. */
static void skip_line (reader_t *reader)
{
    uint64_t size = reader->after - reader->position->offset;
    reader->position->offset = reader->after;
    if (reader->size) {
        reader->start += (size_t)size;
        reader->size -= (size_t)size;
    }
}

/*  Returns whether the newline at the position ends a line that an earlier request has returned. */
static bool ends_earlier_line (const collector_t *self, const reader_t *reader)
{
    uint8_t before;
    job_log_position_t got;
    nexus_error_t error;
    uint64_t offset = reader->position->offset;
    return offset && offset == reader->first &&
           self->read (self->context, &reader->run, offset - 1, &before, 1, &got, &error) == 1 &&
           got.offset == offset - 1 && before != '\n';
}

/*  Finds the next line. Returns false if there is none now. */
static bool find_line (const collector_t *self, reader_t *reader)
{
    for (;;) {
        const uint8_t *line = reader->buffer + reader->start;
        size_t size = reader->size < LINE_MAX_BYTES ? reader->size : LINE_MAX_BYTES;
        const uint8_t *end = memchr (line, '\n', size);
        bool whole = size == LINE_MAX_BYTES || reader->cut ||
                     (reader->exhausted && (reader->position->end || self->request->unfinished ||
                                            memchr (line, '\r', size)));
        if (end == line && ends_earlier_line (self, reader)) {
            reader->after = reader->position->offset + 1;
            skip_line (reader);
            continue;
        }
        if (end)
            return set_line (self, reader, (size_t)(end - line), 1);
        if (whole && size) {
            reader->cut = reader->cut && size < reader->size;
            return set_line (self, reader, size, 0);
        }
        if (reader->exhausted)
            return false;
        if (fill (self, reader))
            return true;
    }
}

static void begin (const collector_t *self, reader_t *reader)
{
    log_position_t *position = reader->position;
    const log_lines_read_t *request = self->request;
    reader->first = position->begun ? position->offset : 0;
    if (!position->begun && (request->tail >= 0 || request->since_ms) &&
        job_log_find (self->dir, &reader->run, request->tail, request->since_ms, &position->offset,
                      NULL))
        position->offset = 0;
    position->begun = true;
    position->end = position->missing = false;
}

/*  ---- all runs ---------------------------------------------------------------------------- */

static void close_reader (collector_t *self, size_t i)
{
    free (self->readers.items[i]->buffer);
    free (self->readers.items[i]);
    array_remove_unordered (&self->readers, i);
}

/*  Opens a run, and closes it if it has no line now. Returns -1 if memory runs out. */
static int open_reader (collector_t *self, log_position_t *position, size_t index)
{
    reader_t *reader = memory_new (sizeof (*reader));
    reader->position = position;
    reader->line.run = index;
    reader->run = (job_log_run_t){self->request->job_id, position->rank, position->attempt};
    reader->buffer = memory_grow (NULL, BUFFER_SIZE);
    *array_add (&self->readers) = reader;
    begin (self, reader);
    if (!find_line (self, reader))
        close_reader (self, self->readers.count - 1);
    return self->arena->failed ? -1 : 0;
}

static size_t find_oldest (const collector_t *self)
{
    size_t oldest = 0;
    for (size_t i = 1; i < self->readers.count; i++) {
        const log_line_t *a = &self->readers.items[i]->line;
        const log_line_t *b = &self->readers.items[oldest]->line;
        if (a->time_ms < b->time_ms || (a->time_ms == b->time_ms && a->run < b->run))
            oldest = i;
    }
    return oldest;
}

/*  Moves the oldest lines of all runs to the result. Returns -1 if memory runs out. */
static int merge (collector_t *self)
{
    size_t bytes = 0;
    while (self->readers.count && bytes < self->request->max && self->lines.count < LINES_MAX) {
        size_t i = find_oldest (self);
        reader_t *reader = self->readers.items[i];
        log_line_t *line = array_add (&self->lines);
        *line = reader->line;
        line->text.data = arena_copy (self->arena, line->text.data, line->text.size);
        bytes += line->text.size + 1;
        skip_line (reader);
        if (!find_line (self, reader))
            close_reader (self, i);
    }
    return self->arena->failed ? -1 : 0;
}

int log_lines_collect (const log_lines_read_t *request, const char *dir, bool is_copy,
                       log_lines_source_t *read, const void *context, arena_t *arena,
                       log_lines_t *ret_lines, nexus_error_t *error)
{
    collector_t self = {.request = request,
                        .dir = dir,
                        .is_copy = is_copy,
                        .read = read,
                        .context = context,
                        .arena = arena};
    size_t count = request->runs.count;
    log_position_t *runs = arena_copy (arena, request->runs.items, count * sizeof (*runs));
    int rc = count && !runs ? -1 : 0;
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = open_reader (&self, &runs[i], i);
    rc = rc || merge (&self) ? -1 : 0;
    *ret_lines = (log_lines_t){.runs = {runs, count}, .more = self.readers.count > 0};
    while (self.readers.count) { /* the caller has not seen the end of these */
        self.readers.items[0]->position->end = false;
        close_reader (&self, 0);
    }
    ret_lines->lines.count = self.lines.count;
    ret_lines->lines.items =
        arena_copy (arena, self.lines.items, self.lines.count * sizeof (log_line_t));
    array_free (&self.readers);
    array_free (&self.lines);
    return rc == 0 && !arena->failed
               ? 0
               : nexus_error_set (
                     error, NEXUS_EXHAUSTED,
                     "the worker has too little memory to read the output of %zu ranks", count);
}
