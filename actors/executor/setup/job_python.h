/*  job_python - finds the Python that a job's command asks for

    A command may name its Python by a path, itself or in the first line of its script. PATH has no
    effect then, and the program would run without its requirements.
*/
#pragma once

#include "runtime/arena.h"

typedef struct {
    const char *base; /* from which the virtual environment is made */
    bool is_path;     /* the program is a Python, named by its absolute path */
    bool is_script;   /* the program is a script of the job whose first line has such a path */
} job_python_t;

/*  program: the first word of the command. The current directory is the rank's. */
job_python_t job_python_find (const char *program, arena_t *arena);
