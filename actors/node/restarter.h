/*  restarter - the I/O actor that begins a restart of its worker, and says how the last one has ended

    It checks the installed program, pauses the other actors, and ends the worker's services. Those leave
    their state when they stop, and the owner of the node executes the program (reexec.h). Until the first
    pause, a refusal changes nothing.

    It also writes each result to the file RESTARTER_RESULT_FILE, for nexus worker reload: a line that is
    empty, or has the failure.

    Takes: restart_order from masters and from its node.
    Sends: restart_pause to "executor", "process", "logs" and "agent"; tasks_stopped to "services".
*/
#pragma once

#include "actors/node/reexec.h"
#include "runtime/behaviour.h"

#define RESTARTER_RESULT_FILE "restart"

/*  All pointers are borrowed. */
typedef struct {
    const worker_config_t *config;
    const reexec_t *reexec; /* NULL: another program embeds the worker, so it refuses */
} restarter_args_t;

extern const behaviour_t restarter_behaviour;
