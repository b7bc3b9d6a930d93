/*  error_line - the line of a program's output that says why it has failed */
#include "actors/executor/logs/error_line.h"

#include "actors/executor/shorten.h"
#include "runtime/memory.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sysexits.h>

enum {
    LINES_AFTER_MAX = 20, /* an exception that more lines follow was probably handled */
    EXIT_MISUSE = 2,
    EXIT_NOT_FOUND = 127
};

/*  What the lines so far say. */
typedef struct {
    const char *last;      /* line that is not empty */
    const char *frame;     /* the last one of the traceback that is being read; or NULL */
    const char *exception; /* of the last traceback; or NULL */
    size_t lines_after;    /* that exception */
    bool is_syntax;        /* it comes from the compiler: its last frame names no function */
    bool is_ignored;       /* Python has continued after the next exception */
    bool has_usage;
} reader_t;

static bool begins (const char *line, const char *start)
{
    return !strncmp (line, start, strlen (start));
}

static bool is_usage (const char *line)
{
    return !strncasecmp (line, "usage:", strlen ("usage:"));
}

/*  Returns the line without the launcher's mark, or "" if another process has written it. */
static const char *select_line (const char *line, uint64_t process)
{
    char *end;
    if (!begins (line, ERROR_LINE_MARK))
        return process ? "" : line;
    const uint64_t writer = strtoull (line + strlen (ERROR_LINE_MARK), &end, 10);
    return writer == process && begins (end, "] ") ? end + 2 : "";
}

/*  torch.distributed begins each line of a traceback with "[rank0]: ". */
static const char *skip_rank (const char *line)
{
    const char *end = begins (line, "[rank") ? strstr (line, "]:") : NULL;
    return end ? end + 2 + (end[2] == ' ') : line;
}

static void read_line (reader_t *self, const char *line)
{
    if (!*line)
        return;
    self->last = line;
    self->lines_after++;
    self->has_usage |= is_usage (line);
    self->is_ignored |= begins (line, "Exception ignored ");
    if (begins (line, "  File \""))
        self->frame = line;
    if (!self->frame || *line == ' ')
        return;
    if (!self->is_ignored) {
        self->exception = line;
        self->lines_after = 0;
        self->is_syntax = !strstr (self->frame, ", in ");
    }
    self->frame = NULL;
    self->is_ignored = false;
}

/*  Only the last line counts: a program may print such an error as a warning, and fail for another one. */
static bool is_unrunnable (const reader_t *self, int64_t exit_code)
{
    const char *line = self->last;
    if (line == self->exception)
        return self->is_syntax || begins (line, "ModuleNotFoundError: ") ||
               begins (line, "ImportError: cannot import name ");
    if (exit_code == EXIT_MISUSE || exit_code == EX_USAGE)
        return is_usage (line) || (self->has_usage && strcasestr (line, "error")) ||
               strstr (line, ": can't open file '");
    return strstr (line, exit_code == EXIT_NOT_FOUND ? "not found" : ": No module named ") != NULL;
}

error_line_t error_line_find (record_bytes_t output, int64_t exit_code, uint64_t process)
{
    error_line_t found = {.is_unrunnable = false};
    reader_t reader = {.last = ""};
    char *text = memory_new (output.size + 1);
    for (size_t i = 0; i < output.size; i++)
        text[i] = (char)(output.data[i] ? output.data[i] : ' ');
    for (char *rest = text; rest;)
        read_line (&reader, skip_rank (select_line (strsep (&rest, "\r\n"), process)));
    found.is_unrunnable = is_unrunnable (&reader, exit_code);
    if (found.is_unrunnable)
        shorten_to_line (reader.last, found.text, sizeof (found.text));
    else if (reader.exception && reader.lines_after <= LINES_AFTER_MAX)
        shorten_to_line (reader.exception, found.text, sizeof (found.text));
    free (text);
    return found;
}
