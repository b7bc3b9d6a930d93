/*  runner - runs the add and remove commands of pools

    Each command has a guard: a process in a session of its own, which kills the command's process
    group at the deadline. So the deadline also holds after the autoscaler has ended.
*/
#pragma once

#include "cli/autoscale/planner.h"

#include <sys/types.h>

/*  All zero, with dir and master set, is a runner without commands. */
typedef struct {
    const char *dir;    /* in which commands run */
    const char *master; /* URL for new workers */
    const char *
        line; /* that installs a worker (install_line.h), for the next command; NULL: there is none */
    ARRAY (pool_command_t) commands;
    ARRAY (pid_t) guards; /* of each command; 0: it has ended */
} runner_t;

/*  Checks that the programs of a pool's commands exist. */
int runner_check (const runner_t *self, const machine_pool_t *pool, nexus_error_t *error);

/*  Starts the command of ACTION_ADD, with a join token, or of ACTION_REMOVE, with NULL. deadline_ns
    is a time of clock_now_ns. If the command cannot start, it has ended with a failure. */
void runner_start (runner_t *self, const action_t *action, const char *token, int64_t deadline_ns);
/*  Records a command that cannot start. */
void runner_fail (runner_t *self, const action_t *action, const char *why);

/*  Notes which commands have ended. */
void runner_poll (runner_t *self);
/*  Forgets those. */
void runner_forget_ended (runner_t *self);
/*  Frees the lists. Commands continue until they end or reach their deadline. */
void runner_free (runner_t *self);
