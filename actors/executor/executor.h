/*  executor - the actor that makes a worker's tasks follow its orders

    Takes the full list of orders (task_orders) and works towards it: starts what is missing,
    replaces what has another attempt, stops what must stop or is no longer listed. It reports the
    state of all tasks to the agent whenever one changes. It never tries again by itself: the ledger
    counts failures and orders the next attempt.

    A task gets its files, then its requirements and set-up. While its order says hold, it waits.
    Then its program starts. A set-up that exceeds the job's setup_timeout is stopped, and has failed.

    Every stop is the same, whatever its reason: all processes of the task get the job's stop
    signal, then the job's grace to end, then SIGKILL. If a program ends and leaves other processes
    running, they are stopped in the same way; the program's exit code decides whether the task
    succeeded. A task's resources are free when its last process has ended.

    A task that exceeds its memory, or that of the worker, gets no grace, because it would continue to grow.

    Before a restart of the worker it pauses: it starts and signals nothing. The next process adopts all
    runs, except those that wait for their files: these begin again.

    run/        decides what happens next to each task (run.h)
    process/    starts, signals and reaps its processes (process.h)
    setup/      its image, requirements and setup commands (preparer.h)
    settings/   which settings of the machine it gets (settings.h)
    sandbox/    keeps it from the files and processes of nodes (sandbox.h)
    resources/  measures and limits its memory and cores (memory_watch.h)
    logs/       stores its output, and copies that to the masters (logs.h)
    session/    lets a user in (sessions.h)
    stacks/     reads its stacks (inspector.h)

    Sends: process_start, process_signal, preparation_drop to "process"; task_states to "agent";
    rank_notice to "logs"; bundle_unpack, bundle_pack to "task_files"; tasks_stopped.
    Takes: task_orders; preparation_phase, main_process_ended, process_ended; memory_peak, memory_excess;
    pack_progress, copy_awaited; task_states_get; tasks_stop; restart_pause.
*/
#pragma once

#include "actors/executor/messages.h"
#include "runtime/behaviour.h"

extern const behaviour_t executor_behaviour; /* "executor"; its args are an adoption_t, or NULL */
