/*  launch - starts the program of a task

    A task runs below a shim (shim.h). It gets its own session, directory and key, one pipe for its
    output, an empty standard input, and no other descriptor. A file tells the program its rank
    (NEXUS_TASK_FILE).
*/
#pragma once

#include "actors/executor/resources/cgroup.h"
#include "actors/executor/sandbox/sandbox.h"
#include "actors/protocol/rules/job_image.h"
#include "actors/protocol/gpu_names.h"
#include "transport/keyring.h"

#include <sched.h>

/*  All pointers are borrowed. */
typedef struct {
    const char *dir;       /* the worker's; tasks/ is created in it */
    const char *path;      /* added before the PATH of tasks; or NULL */
    const char *python;    /* added after the PYTHONPATH of tasks; or NULL */
    const char *interface; /* network interface that leads to other workers; or NULL */
    const char *endpoint;  /* where tasks reach the agent: tcp://127.0.0.1:PORT */
    record_key_t key;      /* the worker's public key */
    keyring_t *keyring;    /* accepts the keys of tasks ... */
    const char *domain;    /* ... in this domain */
    sandbox_t *sandbox;    /* hides the files of nodes from tasks; NULL: no sandbox */
    gpu_names_t *gpu_names; /* NULL: CUDA knows the GPUs by their numbers */
    const char *nexus;      /* that program, as a path or a name for the PATH */
    cgroup_tree_t *cgroups; /* NULL: tasks stay in the worker's cgroup */
    uint64_t memory_max;    /* bytes; for the cgroup of a task without a limit; 0: none */
    bool is_revocable;      /* the machine may be taken away, with a signal to each process */
    bool limits_cpu;        /* tasks.limit_cpu */
} launch_config_t;

enum { LAUNCH_VARIABLES_MAX = 8, LAUNCH_WITHHELD_SIZE = 2048 };

/*  For a rank with an image, requirements or a setup command (setup/preparation.h). All is borrowed. */
typedef struct {
    int output;  /* write end of the pipe for its output */
    int reports; /* the preparer's end of its socket, to start the preparer; -1: start the program */
    const char *variables[LAUNCH_VARIABLES_MAX]; /* from the preparer */
    size_t variable_count;
    /*  Where python3 goes, relative to the first word of the job's command. */
    enum { LAUNCH_PYTHON_NOWHERE, LAUNCH_PYTHON_BEFORE, LAUNCH_PYTHON_INSTEAD } python;
    bool pulls;                           /* the preparer is the puller */
    char image_digest[IMAGE_DIGEST_SIZE]; /* from the puller; or empty */
} launch_setup_t;

/*  What a task gets besides its order. All is borrowed. */
typedef struct {
    const launch_setup_t *setup; /* or NULL */
    int nexus;                   /* config->nexus, opened; or -1 */
    enclosure_t *enclosure;
    record_ints_t job_gpus; /* of all ranks of its job on this worker */
    cpu_set_t cores;        /* none: all */
} launch_request_t;

/*  A running task. */
typedef struct {
    pid_t shim;
    pid_t pid;        /* first process of the program */
    int control;      /* socket to the shim */
    int output;       /* read end of the pipe with the task's output; -1 with a launch_setup_t */
    record_key_t key; /* the task's public key */
    char file[1200];  /* its NEXUS_TASK_FILE */
    cgroup_t cgroup;  /* the caller removes it when the task has ended */
    char withheld[LAUNCH_WITHHELD_SIZE]; /* its ENVIRONMENT_WITHHELD */
} launched_t;

enum { LAUNCH_TIMEOUT_MS = 10000 }; /* the longest time that launch_task takes */

/*  Starts the program of a task and waits until it runs. The caller must close both descriptors,
    and call launch_clean_up when the task has ended. On failure returns -1 with a reason for the
    user who submitted the job, and leaves nothing behind. */
int launch_task (const launch_config_t *config, const task_order_t *order,
                 const launch_request_t *request, launched_t *ret_task, nexus_error_t *error);
/*  Sets the error for a pipe that cannot be opened, from errno. Returns -1. */
int launch_fail_pipes (nexus_error_t *error);
/*  Rejects the task's key from now on, and removes its files. Removes its directory if it is
    empty. */
void launch_clean_up (const launch_config_t *config, const record_key_t *key, char *file);
