/*  process - the I/O actor that watches, signals and reaps the processes of tasks

    launch.h starts a task. Each task has a shim (shim.h), which keeps all processes of the task
    together. The task has ended when its last process has ended. If a task stops or kills its shim,
    the worker itself kills the other processes of the task. If the worker dies, the shims kill the
    tasks. When a worker starts, it kills processes that tasks of an earlier run have left behind
    (orphans.h).

    A worker that restarts itself stays the parent of its shims, and keeps their sockets open. What a shim
    reports meanwhile waits in its socket.

    The preparer of a rank (setup/preparer.h) is a task, too. What it has prepared is kept until the
    rank's program has ended.

    Sends: process_started; preparation_phase, main_process_ended, process_ended to "executor";
    log_capture, process_ended to "logs"; environment_released to "trimmer"; memory_watch to
    "memory_watch".
    Takes: process_start, process_signal, preparation_drop from "executor"; session_order from "sessions";
    restart_pause.
*/
#pragma once

#include "actors/executor/process/launch.h"
#include "actors/executor/messages.h"
#include "runtime/adoption.h"
#include "runtime/behaviour.h"

/*  All pointers are borrowed. */
typedef struct {
    launch_config_t launch;
    bool alone; /* this process has no other children: it adopts the processes of a killed shim */
    bool measures; /* the actor memory_watch runs */
    adoption_t *adoption; /* keeps the tasks through a restart of the worker; or NULL */
} process_args_t;

/*  Lets the tasks of the worker's former process connect. Call it before the link starts. */
void process_permit_adopted (const adoption_t *adoption, keyring_t *keyring, const char *domain);

extern const behaviour_t process_behaviour; /* "process" */
