/*  join_file - whether the command of a job with diloco has trained with the other ranks

    The exit code of a command does not say that: it may have no trainer, or ignore how its child has
    ended. So the worker creates an empty file, and nexus/_tools.py appends a letter for each event:

        J   process 0 of the rank joins the training
        E   that process has ended without an error
        R   a process exits with GANG_EXIT_REFUSED

    The file belongs to the task, so its content is not trusted.
*/
#pragma once

#include <stddef.h>

/*  The name of the file is that of the task file with this ending. */
#define JOIN_FILE_ENDING ".joins"

/*  Returns the exit code that counts for a task whose command has ended with exit_code. Without the file,
    that is exit_code. text has the error of the task, or ""; it gets the reason for another code. */
int join_file_judge (const char *task_file, int exit_code, char *text, size_t size);
void join_file_remove (const char *task_file);
