/*  python_module - lets a module of the Python package do the work of a command */
#pragma once

#include "runtime/arena.h"
#include "runtime/error.h"

/*  Returns the path of this program, for a module that calls it. */
const char *python_module_find_command (arena_t *arena);

/*  Replaces this process by python3 with a folder of the package, such as "_doctor", and up to two
    arguments; NULL ends them. Returns -1 only if that fails. */
int python_module_run (const char *folder, const char *first, const char *second, arena_t *arena,
                       nexus_error_t *error);
