/*  task_options - the options with which the owner of a machine limits the jobs on it */
#pragma once

#include "actors/protocol/messages/config.h"
#include "cli/common/options.h"

/* clang-format off */
#define ISOLATION_OPTIONS \
    {"isolate", 0, .group = "Protection", \
     .doc = "Show a job only the system, the worker's Python and the shared folders. It gets its own home and /tmp."}, \
    {"share", 0, "PATH[:rw]", .group = "Protection", \
     .doc = "Let jobs read this folder, also in an image; with :rw they may write. Repeat the option for several. " \
            "They replace the former ones; an empty PATH removes all."}
#define TASK_OPTIONS \
    ISOLATION_OPTIONS, \
    {"users", 0, "LIST", .group = "Protection", .doc = "Accept only the jobs of these users: ann,bob. An empty LIST accepts all."}, \
    {"limit-cpu", 0, .group = "Protection", .doc = "Hold each rank to the cores that its job has asked for."}, \
    {"no-exec", 0, .group = "Protection", .doc = "Refuse nexus job exec on this machine."}, \
    {"no-forward", 0, .group = "Protection", .doc = "Refuse nexus job forward on this machine."}, \
    {"allow-unprotected", 0, .group = "Protection", \
     .doc = "If the system has neither user namespaces nor Landlock, run the jobs of one user at a time."}
/* clang-format on */

/*  These change the fields for which the command has ISOLATION_OPTIONS, or TASK_OPTIONS. Lists are in the arena. */
int task_options_read_isolation (const options_t *options, arena_t *arena, tasks_config_t *tasks,
                                 nexus_error_t *error);
int task_options_read (const options_t *options, arena_t *arena, tasks_config_t *tasks,
                       nexus_error_t *error);
