/*  compiler_probe - asks the python3 on the PATH whether Triton can compile its modules (nexus/_compiler.py) */
#include "actors/agent/compiler_probe.h"

#include <stdio.h>
#include <string.h>

static void append_word (buffer_t *command, const char *word)
{
    buffer_printf (command, " '");
    for (const char *at = word; *at; at++)
        if (*at == '\'')
            buffer_printf (command, "'\\''");
        else
            buffer_append (command, at, 1);
    buffer_printf (command, "'");
}

compiler_lack_t compiler_probe_run (const char *package, record_strings_t variables)
{
    compiler_lack_t lack = {""};
    buffer_t command = {0};
    buffer_printf (&command, "cd / && exec </dev/null 2>/dev/null timeout -s KILL 45 python3 -I");
    append_word (&command, package);
    buffer_printf (&command, "/nexus/_compiler.py");
    for (size_t i = 0; i < variables.count; i++)
        append_word (&command, variables.items[i]);
    buffer_append (&command, "", 1);
    FILE *answer = popen ((const char *)command.data, "re"); /* NOLINT(cert-env33-c): each word is quoted */
    /*  A wrapper of Python may print other lines. */
    for (char line[sizeof (lack.text)]; answer && fgets (line, sizeof (line), answer);)
        if (!strncmp (line, "Triton ", strlen ("Triton ")))
            (void)snprintf (lack.text, sizeof (lack.text), "%.*s", (int)strcspn (line, "\n"), line);
    if (answer)
        pclose (answer);
    buffer_free (&command);
    return lack;
}
