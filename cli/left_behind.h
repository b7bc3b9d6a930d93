/*  left_behind - finds files that a program may need and that do not travel with it

    On the user's machine, "import model" finds model.py beside the program, and data/words.txt in
    the arguments is a file. On a worker both are missing if they were not sent.
*/
#pragma once

#include "cli/job_files.h"
#include "cli/job_source.h"
#include "cli/options.h"

/*  Tells the user which modules beside the program are imported by the files of the job, and which
    files are named by the program's arguments, but are not among the files of the job. Only imports
    at the start of a line are seen: these are hints, not checks. */
void left_behind_explain (const options_t *options, const job_files_t *files,
                          const bundle_t *bundle);

/*  Tells the user which files beside a job file are named by its command, but not by its files. */
void left_behind_explain_command (const char *job_file, const record_strings_t *command,
                                  const job_source_t *source, arena_t *arena);

/*  Returns the words of a command that are files in the folder, each once. They are in the arena. */
record_strings_t left_behind_find (const record_strings_t *command, const char *folder,
                                   arena_t *arena);
/*  Returns whether the path is one of the job's files, or in one of its folders. */
bool left_behind_is_sent (const job_source_t *source, const char *path);
