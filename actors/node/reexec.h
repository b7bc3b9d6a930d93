/*  reexec - replaces the program of a worker's process by the one that is installed now

    The process keeps its id, so the shims stay its children, and its service manager notices nothing.

    1. The installed program runs as a child, and says whether it can adopt the state (reexec_check).
    2. The worker stops, and leaves its state (runtime/adoption.h).
    3. It executes that program with its own arguments. Variables name the state and the former program.
    4. If that program cannot start, it executes the former one, which adopts the same state.

    The argument and the variables are an interface between releases: docs/internals/disk-format.md.
*/
#pragma once

#include "actors/protocol/messages/config.h"
#include "runtime/adoption.h"

#include <limits.h>

#define REEXEC_CHECK_ARGUMENT "--check-restart"

typedef struct {
    char program[PATH_MAX]; /* as the worker was started, with its links */
    char config[PATH_MAX];  /* file of the worker's configuration; empty: the caller sets it */
    char failure[401];      /* what went wrong in the restart that has led to this process */
    int state;              /* of the former process; -1: none */
    int former;             /* its program; -1: there is no way back */
    adoption_t *adoption;
} reexec_t;

/*  Reads the variables of a restart, and removes them. Call it before other threads start. */
void reexec_init (reexec_t *self);
void reexec_clear (reexec_t *self);

/*  Loads the state, if there is one, and the configuration. If the new program has failed, that is the
    configuration of the former process, because the file may be the cause. */
int reexec_load (reexec_t *self, arena_t *arena, worker_config_t *ret_config, nexus_error_t *error);
/*  Frees the state and the way back. Call it when the worker runs. */
void reexec_finish (reexec_t *self);

/*  Returns -1 with the reason if the installed program cannot take over. Blocks for up to 15 s. */
int reexec_check (const reexec_t *self, nexus_error_t *error);
/*  The other side of that check: nexus --check-restart FORMAT CONFIG. Returns the exit code. */
int reexec_check_main (int argc, char **argv);

/*  These two return only if no program can be executed. Call them on the main thread, because exec keeps
    only the caller's signal for the death of the parent. The first one needs a worker that has stopped
    after adoption_begin. The second one follows a failed start. */
void reexec_forward (reexec_t *self, nexus_error_t *error);
void reexec_back (reexec_t *self, const nexus_error_t *why);
