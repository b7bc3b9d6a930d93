/*  error_line - the line of a program's output that says why it has failed

    It knows the tracebacks of Python, the usage messages of argparse, click and the like, and the shell's
    "not found". The output belongs to the task, so it is not trusted. Pure.
*/
#pragma once

#include "runtime/record/record.h"

/*  The launcher begins the lines of each process but 0 with this, its number, and "] ". */
#define ERROR_LINE_MARK "[process "

enum { ERROR_LINE_MAX = 150 }; /* bytes in a reason */

typedef struct {
    char text[ERROR_LINE_MAX]; /* "": the output does not end with a known form of error */
    bool is_unrunnable;        /* as in a task_run */
} error_line_t;

/*  output is the end of what the program has written. It may begin within a line. Only the lines of
    this process count. */
error_line_t error_line_find (record_bytes_t output, int64_t exit_code, uint64_t process);
