/*  command - what the commands have in common: errors, input, output */
#include "cli/common/command.h"

#include "cli/client/printable.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

bool command_takes_any_number (const command_t *command)
{
    return command->arguments && strstr (command->arguments, "...");
}

/*  A request with an empty ID or name would go to another route. */
static int check_values (const command_t *command, const options_t *options)
{
    for (size_t i = 0; options_warning (options, i); i++)
        fprintf (stderr, "nexus %s: warning: %s\n", command->name, options_warning (options, i));
    const char *word = command->arguments;
    for (size_t i = 0; i < options_count (options); i++) {
        const bool is_optional = *word == '[' && strncmp (word, "[ID...]", 7) != 0;
        word += *word == '[';
        if (!*options_argument (options, i) && !options_may_be_empty (word)) {
            fprintf (stderr,
                     "nexus %s: %sexpected %.*s, found an empty value; is a variable not set?\n",
                     command->name, is_optional ? "warning: " : "", (int)strcspn (word, " .[]"),
                     word);
            if (!is_optional)
                return EX_USAGE;
        }
        word = strchr (word, ' ') ? strchr (word, ' ') + 1 : word;
    }
    return 0;
}

int command_check_arguments (const command_t *command, const options_t *options)
{
    const size_t count = options_count (options);
    const char *word = command->arguments ? command->arguments : "";
    size_t known = 0;
    for (; *word; word += strcspn (word, " "), word += *word == ' ', known++)
        if (known >= count && *word != '[')
            break;
    if (!*word && (count <= known || command_takes_any_number (command)))
        return check_values (command, options);
    fprintf (stderr, "nexus %s: ", command->name);
    if (*word)
        fprintf (stderr, "%.*s is missing", (int)strcspn (word, " "), word);
    else
        fprintf (stderr, known ? "too many arguments" : "this command takes no arguments");
    fprintf (stderr, "; see nexus %s --help\n", command->name);
    return EX_USAGE;
}

static void print_error (const char *text)
{
    fputs ("nexus: ", stderr);
    printable_write (stderr, text, strlen (text));
    fputc ('\n', stderr);
}

int command_fail (const nexus_error_t *error)
{
    print_error (error->text);
    return nexus_code_exit (error->code);
}

int command_fail_input (const nexus_error_t *error)
{
    int code = command_fail (error);
    return error->code == NEXUS_CORRUPT ? nexus_code_exit (NEXUS_INVALID) : code;
}

int command_fail_usage (const char *text)
{
    print_error (text);
    return EX_USAGE;
}

static char created[1024];

void command_created (const char *what, const char *id)
{
    snprintf (created, sizeof (created), "%s %s", what, id);
    signal (SIGPIPE, SIG_IGN); /* command_finish reports a closed pipe */
}

static void hide_file (int fd)
{
    struct stat status;
    if (fstat (fd, &status) || !S_ISREG (status.st_mode) || !(status.st_mode & 077))
        return;
    if (fchmod (fd, status.st_mode & 0700))
        fprintf (stderr,
                 "nexus: warning: other users can read the file that gets this secret, and its "
                 "permissions cannot be changed: %s\n",
                 strerror (errno));
}

void command_hide_output (void)
{
    hide_file (STDOUT_FILENO);
}

void command_hide_errors (void)
{
    hide_file (STDERR_FILENO);
}

int command_finish (int code)
{
    bool failed = ferror (stdout) != 0;
    /*  A longer text was written before, and errno may be of a later call. Only writing to a full
        disk sets it to these values. */
    int full = failed && (errno == ENOSPC || errno == EDQUOT) ? errno : 0;
    errno = 0;
    failed |= fflush (stdout) != 0;
    int why = full ? full : errno;
    failed |= fclose (stdout) != 0;
    if (!failed)
        return code;
    why = why ? why : errno;
    fprintf (stderr, "nexus: cannot write to standard output%s%s%s%s\n", why ? ": " : "",
             why ? strerror (why) : "", *created ? "; created: " : "", created);
    return code ? code : EX_IOERR;
}

bool command_colours (int fd)
{
    const char *no = getenv ("NO_COLOR");
    const char *terminal = getenv ("TERM");
    return isatty (fd) && !(no && *no) && !(terminal && strcmp (terminal, "dumb") == 0);
}
