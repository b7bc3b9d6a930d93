/*  python_flags - warns of a command with diloco whose Python does not load the start-up code of Nexus */
#include "actors/executor/process/python_flags.h"

#include <fcntl.h>
#include <string.h>
#include <unistd.h>

enum { START_BYTES = 256 };

/*  Returns how many flags without a value a word begins with, as 2 for "-sE". */
static size_t count_flags (const char *word)
{
    return *word == '-' ? strspn (word + 1, "bBdEiIOPqRsSuvx") : 0;
}

static bool hides (const char *word)
{
    return count_flags (word) && strcspn (word + 1, "EIS") < count_flags (word);
}

static bool is_python (const char *path, size_t size)
{
    const char *slash = memrchr (path, '/', size);
    return strncmp (slash ? slash + 1 : path, "python", 6) == 0;
}

static bool first_line_hides (const char *start)
{
    if (strncmp (start, "#!", 2) != 0)
        return false;
    const char *path = start + 2 + strspn (start + 2, " \t");
    const size_t size = strcspn (path, " \t\n");
    return is_python (path, size) && hides (path + size + strspn (path + size, " \t"));
}

bool python_flags_hide_nexus (const char *program, char *const *arguments, const char *start)
{
    if (!is_python (program, strlen (program)))
        return first_line_hides (start);
    for (; *arguments && count_flags (*arguments); arguments++)
        if (hides (*arguments))
            return true;
    return false;
}

void python_flags_warn (const char *program, char *const *arguments)
{
    static const char warning[] =
        "[nexus: warning: the command runs Python with -E, -I or -S, as commands of pipx do, so "
        "--diloco cannot see a trainer in that process. Unless a child process trains, the rank trains "
        "alone, and fails at its end: stop the job, and install the tool with --requirements]\n";
    char start[START_BYTES] = "";
    const int fd = open (program, O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd >= 0) {
        (void)!read (fd, start, sizeof (start) - 1);
        close (fd);
    }
    if (python_flags_hide_nexus (program, arguments, start))
        (void)!write (STDOUT_FILENO, warning, sizeof (warning) - 1);
}
