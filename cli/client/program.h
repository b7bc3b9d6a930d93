/*  program - how a file runs on the workers, and what it needs there

    bindings/python/nexus/_client/program.py follows the same rules.
    tests/twins/program.txt has cases for both.
*/
#pragma once

#include "runtime/record/record.h"

/*  How a program is started. */
typedef struct {
    bool is_program;
    const char *interpreter; /* NULL: it runs as it is */
    const char *argument;    /* of the interpreter; NULL: none */
} program_t;

/*  Finds out how a file runs, from its name and its first bytes. Returns -1 with an error for a shell
    script that was saved in a form that no shell reads. The texts are in the arena. */
int program_recognize (const char *name, bool executable, const char *start, size_t size,
                       arena_t *arena, program_t *ret_program, nexus_error_t *error);
/*  Does the same with a file. One that cannot be read is recognized by its name. */
int program_read (const char *path, arena_t *arena, program_t *ret_program, nexus_error_t *error);

/*  Returns whether the file contains the word. */
bool program_contains (const char *path, const char *word);
/*  Returns whether a line of the file is a directive for Slurm's sbatch. */
bool program_has_sbatch_lines (const char *path);

/*  Returns whether Python source has a statement that imports the package nexus. */
bool program_imports_nexus (const char *source, size_t size);
/*  Returns whether a file is such a module, or a binary that is linked to libnexus. */
bool program_uses_nexus (const char *path);
/*  Returns whether such a file names a call that fails without aggregators. A job file gets them only
    then, because they change where a job can run, and which of its files are copied. */
bool program_needs_aggregators (const char *path);
