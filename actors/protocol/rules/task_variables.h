/*  task_variables - the environment variables that Nexus sets for each rank

    The worker sets them, the check of a job file rejects those that env can't replace, and the
    reference lists them.
*/
#pragma once

#include "actors/protocol/messages/job.h"

/*  The source of a variable's value. */
typedef enum {
    TASK_VALUE_TEXT, /* the same for all: the field text */
    TASK_VALUE_FILE,
    TASK_VALUE_JOB,
    TASK_VALUE_RANK,
    TASK_VALUE_WORLD,
    TASK_VALUE_RANK_ON_WORKER,
    TASK_VALUE_LOCAL_RANK,
    TASK_VALUE_LOCAL_WORLD,
    TASK_VALUE_GROUP_RANK,
    TASK_VALUE_GROUP_WORLD,
    TASK_VALUE_ATTEMPT,
    TASK_VALUE_ATTEMPTS,
    TASK_VALUE_ADDRESS,
    TASK_VALUE_PORT,
    TASK_VALUE_ERROR_FILE,
    TASK_VALUE_INTERFACE,
    TASK_VALUE_THREADS,
    TASK_VALUE_GPUS,
    TASK_VALUE_PROCESSES,
    TASK_VALUE_DILOCO,
    TASK_VALUE_RESUMED,
    TASK_VALUE_GRACE,
    TASK_VALUE_PROCESS, /* the launcher sets these two */
    TASK_VALUE_LOCAL_PORT,
    TASK_VALUES
} task_value_t;

enum {
    TASK_VARIABLE_DEFAULT = 1,  /* the job's env can replace it */
    TASK_VARIABLE_TORCHRUN = 2, /* only with launch: torchrun */
    TASK_VARIABLE_PLAIN = 4,    /* only without it */
    TASK_VARIABLE_PROCESSES = 8, /* only with the field processes */
    TASK_VARIABLE_DILOCO = 16,   /* only with the field diloco */
    TASK_VARIABLE_RESUMED = 32   /* only with the field resume */
};

typedef struct {
    const char *name;
    task_value_t value;
    unsigned flags;
    const char *doc;
    const char *text;
} task_variable_t;

extern const task_variable_t task_variables[];
extern const size_t task_variables_count;

/*  Returns true if the ranks of this job get the variable. */
bool task_variable_is_set (const task_variable_t *variable, const job_spec_t *spec);
/*  Returns true if Nexus sets this variable, and the job's env cannot replace it. */
bool task_variable_is_reserved (const char *name, const job_spec_t *spec);
