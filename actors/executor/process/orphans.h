/*  orphans - kills processes that a task has left behind

    A shim (shim.h) keeps the processes of a task together. If the shim is killed, the processes get
    other parents. NEXUS_TASK_FILE in their environment names the task, unless they have removed it.
    If the worker's process is a child subreaper, it becomes their parent and finds them as its
    children.
*/
#pragma once

#include <stdbool.h>
#include <sys/types.h>

/*  Kills (SIGKILL) every process whose NEXUS_TASK_FILE is file or, if all is set, begins with
    file. Reads /proc. Returns the number of these processes. */
unsigned orphans_kill (const char *file, bool all);

/*  Kills (SIGKILL) and reaps the children that this process did not start: those in other
    sessions, except for shims. Returns their number. Call it until it returns 0, because the
    children of the killed processes come next. */
unsigned orphans_kill_adopted (bool (*is_shim) (const void *argument, pid_t pid),
                               const void *argument);
