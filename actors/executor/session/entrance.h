/*  entrance - what a shim keeps to start further processes in its rank

    The shim is in the rank's sandbox. So what it starts may trace the rank, counts as its memory, and ends with
    it; also after a restart of the worker. These functions run in the shim, and use system calls only.
*/
#pragma once

#include "actors/executor/sandbox/task_user.h"

/*  The descriptors of the shim from 1 on. */
enum { ENTRANCE_PROGRAM = 1, ENTRANCE_CGROUP, ENTRANCE_FDS };

typedef struct entrance {
    const char *program, *workdir;
    char *const *argv, *const *environment;
    task_user_t user;
    int program_fd, cgroup; /* or -1 */
} entrance_t;

/*  Returns a copy that outlasts the worker's memory, or NULL. Moves its descriptors to their places. */
const entrance_t *entrance_keep (const entrance_t *model);
/*  Forks the program, with this socket as its input, and all signals blocked. */
void entrance_start (const entrance_t *self, int socket);

/*  Makes a child of a shim a process of the task: its cgroup (or -1) and its user. Returns 0 or an errno. */
int entrance_join (const task_user_t *user, int cgroup);
