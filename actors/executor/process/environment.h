/*  environment - the environment variables of a task

    Defaults, then the worker's basic variables, then those of an image, then the machine's settings (settings/settings.h), then the
    job's env and secrets, then the variables that tell the program its rank (task_variables.h). Later ones replace earlier ones.
    The worker's other variables (settings/other_variables.h) replace none.
*/
#pragma once

#include "actors/executor/process/launch.h"

enum { ENVIRONMENT_MAX = 1024 };

/*  Lists the variables of the worker that the task lacks, with spaces between them. */
#define ENVIRONMENT_WITHHELD "NEXUS_WITHHELD"

typedef struct {
    char *items[ENVIRONMENT_MAX + 1]; /* "NAME=value", for execve */
    size_t count;
    const char *notes; /* lines for the task's log about settings that it lacks; or NULL */
    /*  The caller sets these for an isolated task, and else NULL. */
    const confinement_t *isolation;
    const record_ints_t *visible_gpus; /* as for gpu_names_list_among */
} environment_t;

/*  Fills *out, with all texts in the arena. file: the task's NEXUS_TASK_FILE. */
void environment_make (const launch_config_t *config, const task_order_t *order, const char *file,
                       arena_t *arena, environment_t *out);
/*  The same for the rank's preparer. Its result serves other ranks and jobs, too, so nothing tells it
    the rank. */
void environment_make_for_preparer (const launch_config_t *config, const task_order_t *order,
                                    const char *file, arena_t *arena, environment_t *out);
/*  Adds a "NAME=value" of the preparer. A PATH goes before the one that is there. */
void environment_activate (environment_t *self, const char *variable, arena_t *arena);
/*  Returns the value of a variable, or NULL. */
const char *environment_get (const environment_t *self, const char *name);
