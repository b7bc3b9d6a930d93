/*  program_dir - finds what is installed together with this program */
#pragma once

#include "runtime/arena.h"

/*  Returns the directory of this program, or NULL if the system does not provide it. */
const char *program_dir_find (arena_t *arena);

/*  Returns program_dir if tasks need it at the beginning of their PATH, or NULL if the PATH of this process has
    it. Its place there must stay: /usr/bin would hide the python3 of a virtual environment. */
const char *program_dir_for_path (const char *program_dir, arena_t *arena);

/*  Returns the folder with the Python package of Nexus that belongs to a program in this directory,
    or NULL if there is none. program_dir may be NULL. */
const char *program_dir_find_python (const char *program_dir, arena_t *arena);
