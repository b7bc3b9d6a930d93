/*  py_spy - reads the stacks of a Python process with the worker's py-spy

    The program is the one on the worker's PATH at its start, and only as long as that file is
    unchanged. It reads files that the job chooses, so it runs as the user of tasks. It does not stop
    the process.
*/
#pragma once

#include "actors/executor/sandbox/task_user.h"
#include "runtime/buffer.h"

#include <time.h>

typedef struct {
    int fd; /* -1: there is none */
    struct timespec changed;
} py_spy_t;

py_spy_t py_spy_open (void);
void py_spy_close (py_spy_t *self);
/*  Appends its JSON, or what it has written until that time of the monotonic clock. */
void py_spy_dump (const py_spy_t *self, const task_user_t *user, pid_t pid, bool is_isolated,
                  int64_t until_ns, buffer_t *out);
