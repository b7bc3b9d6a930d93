/*  own_workers - finds the workers on this machine, for the commands of its owner

    It needs neither a master nor a worker that runs.
*/
#pragma once

#include "cli/common/command.h"
#include "runtime/arena.h"

#define PACKAGE_WORKER_DIR "/var/lib/nexus-worker"

/* clang-format off */
#define OWN_WORKER_OPTIONS \
    {"name", 'n', "NAME", .refuses_empty = true, .doc = "Choose only the worker with this name."}, \
    {"dir", 'd', "DIR", \
     .doc = "Choose the worker in DIR, or those in its folders. Default: ~/.local/share/nexus; if " \
            "none runs there, also " PACKAGE_WORKER_DIR "."}, \
    {"config", 'c', "FILE", .refuses_empty = true, .doc = "Choose the worker with this configuration file."}
/* clang-format on */

typedef struct {
    const options_t *options;
    const char *name, *dir;
    bool runs;
    size_t index; /* how many were visited before */
    arena_t *arena;
} own_worker_t;

/*  Returns -1 with an error on failure. */
typedef int (own_worker_fn) (const own_worker_t *worker, nexus_error_t *error);

/*  Visits each worker that the options choose. Prints any error, and returns the command's exit code. */
int own_workers_visit (const options_t *options, own_worker_fn *visit);
