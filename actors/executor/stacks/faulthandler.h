/*  faulthandler - asks a Python process for its stacks with a signal

    nexus/_startup/sitecustomize.py gives each process a handler, and a file without a name for the
    answer. The worker finds that file among the descriptors of the process, so no path and no sandbox
    matters. A process gets the signal only if it still has both.
*/
#pragma once

#include "runtime/buffer.h"

#include <sys/types.h>

/*  Appends the answer, if it comes before that time of the monotonic clock. */
void faulthandler_dump (pid_t pid, int64_t until_ns, buffer_t *out);
