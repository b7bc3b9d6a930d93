/*  last_lines - quotes the end of a failed run's output in a report */
#include "cli/job/last_lines.h"

#include "actors/protocol/rules/preparation.h"
#include "cli/client/printable.h"
#include "cli/common/command.h"

#include <inttypes.h>
#include <string.h>

enum { LINES = 20 };

/*  Returns the last line that says that a step of a set-up has succeeded, or the first line. */
static const char *find_last_step (const char *line, const char *end)
{
    static const char *const marks[] = {"[nexus: " SETUP_SAYS_COMMAND "]\n",
                                        "[nexus: " SETUP_SAYS_COMPLETE "]\n"};
    for (size_t i = 0; i < sizeof (marks) / sizeof (*marks); i++) {
        const char *mark = memmem (line, (size_t)(end - line), marks[i], strlen (marks[i]));
        const char *before = mark ? memrchr (line, '\n', (size_t)(mark - line)) : NULL;
        line = before ? before + 1 : line;
    }
    return line;
}

/*  Prints the TEXT of RANK.ATTEMPT TIME TEXT. Of a progress bar, prints the last state. */
static void print_line (const char *text, const char *end)
{
    for (int words = 0; words < 2 && text < end; text++)
        words += *text == ' ';
    while (end > text && end[-1] == '\r')
        end--;
    const char *bar = memrchr (text, '\r', (size_t)(end - text));
    text = bar ? bar + 1 : text;
    printf ("    ");
    printable_write (stdout, text, (size_t)(end - text));
    putchar ('\n');
}

static void print_lines (const char *line, const char *end)
{
    for (line = find_last_step (line, end); line < end;) {
        const char *stop = memchr (line, '\n', (size_t)(end - line));
        print_line (line, stop ? stop : end);
        line = stop ? stop + 1 : end;
    }
}

void last_lines_print (client_t *client, const char *job_id, uint64_t rank, uint64_t attempt,
                       const char *options)
{
    nexus_error_t error;
    client_response_t response;
    char path[200];
    (void)snprintf (path, sizeof (path),
                    "/api/v1/jobs/{}/lines?rank=%" PRIu64 "&attempt=%" PRIu64
                    "&tail=%d&max=1048576",
                    rank, attempt, LINES);
    const client_request_t request = {.path = client_path (client, path, job_id)};
    (void)fflush (stdout);
    if (client_send (client, &request, &response, &error)) {
        (void)command_fail (&error);
        return;
    }
    const char *text = (const char *)response.body.data;
    if (response.body.size) {
        printf ("The last lines of its output (all: nexus job logs %s --rank %" PRIu64 "%s):\n",
                job_id, rank, options);
        print_lines (text, text + response.body.size);
        (void)fflush (stdout);
    }
    if (response.missing)
        printable_print (stderr, "nexus: %s\n", response.missing);
    client_response_free (&response);
}
