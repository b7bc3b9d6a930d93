/*  shim - the process between a worker and one of its tasks

    A task can have many processes: programs start others, which leave the process group, become
    daemons, or outlive their parents. So each task runs below a shim. The shim is a child
    subreaper: all processes of the task stay below it, and it reaps those that end. It passes
    signals to all of them and detects when the last one has ended. If the worker ends for any
    reason, the shim kills all of them.

    The worker has one end of a socket (SOCK_SEQPACKET). To send a signal, it writes the signal's
    number, an int; with a socket in the message, the shim starts a session instead
    (session/entrance.h). To kill all processes, it closes its end. The shim sends a shim_report_t when
    the task's first process exists, another one when that process has ended and others still run,
    and one when no process is left. Then the stream ends. If the stream ends earlier, the shim was
    killed.

    If a task runs as the worker's user, it can stop or kill its shim. So each wait for a shim needs
    a time limit.
*/
#pragma once

#include <stdbool.h>
#include <sys/types.h>

typedef struct {
    pid_t pid;     /* the task's first process; -errno: the fork failed */
    int exit_code; /* 128 + n: signal n killed it; -1: it still runs */
    bool left;     /* the first process has ended, and others of the task still run */
} shim_report_t;

/*  How long the report of an end waits for the order to stop: if the machine is revocable, and if the shim
    itself has got SIGTERM. */
enum { SHIM_SETTLE_MS = 500, SHIM_SIGNALLED_MS = 3000 };

struct entrance;

/*  Turns a forked child into the shim. It forks the task's first process, which calls run, and
    ends when the last process of the task has ended. name is the name that ps shows. Uses system
    calls only, because other threads of the worker may have held any lock at the fork. entrance
    may be NULL. */
_Noreturn void shim_run (int control, const char *name, bool is_revocable,
                         void (*run) (const void *argument), const void *argument,
                         const struct entrance *entrance);

/*  Closes all descriptors from first on. Uses system calls only. */
void shim_close_from (int first);

/*  For another forked child that stays: gives it a name for ps, and releases its copy of the worker's memory. */
void shim_forget_worker (const char *name);

/*  Call it in the worker. Returns true if the shim has ended (WEXITED) or is stopped (WSTOPPED).
    Does not reap the shim, so that no other process gets its id. */
bool shim_is_in_state (pid_t shim, int state);
/*  Call it in the worker. Waits at most timeout_ms until the shim has ended, then kills and
    reaps it. */
void shim_reap (pid_t shim, int timeout_ms);
