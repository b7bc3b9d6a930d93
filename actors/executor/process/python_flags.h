/*  python_flags - warns of a command with diloco whose Python does not load the start-up code of Nexus

    With -E or -I, Python ignores PYTHONPATH, and with -S it imports no sitecustomize. pipx puts -E into
    the first line of its commands. That is no error yet, because a child without the flag may train.
*/
#pragma once

#include <stdbool.h>

/*  Returns whether a command runs Python with such a flag. arguments: those after the program, until NULL.
    start: the first bytes of the program's file. */
bool python_flags_hide_nexus (const char *program, char *const *arguments, const char *start);

/*  Reads the start of the program, and writes a warning to the standard output if so. It allocates
    nothing, so a forked child may call it. */
void python_flags_warn (const char *program, char *const *arguments);
