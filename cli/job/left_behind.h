/*  left_behind - finds files that a program may need and that do not travel with it

    On the user's machine, "import model" finds model.py beside the program, and data/words.txt in
    the arguments is a file. On a worker both are missing if they were not sent.
*/
#pragma once

#include "cli/client/job_files.h"
#include "cli/job/job_source.h"
#include "cli/common/options.h"

/*  Tells the user which modules beside the program are imported by the files of the job, and which
    files are named by the program's arguments, but are not among the files of the job. Only imports
    at the start of a line are seen: these are hints, not checks. */
void left_behind_explain (const options_t *options, const job_files_t *files,
                          const bundle_t *bundle);

/*  Tells the user which files beside a job file are named by its command, but not by its files.
    job_file is NULL for a command on the command line. */
void left_behind_explain_command (const char *job_file, const record_strings_t *command,
                                  const job_draft_t *source, arena_t *arena);
