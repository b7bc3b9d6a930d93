/*  sandbox - keeps tasks away from nodes, from other users' jobs, and from the files of the machine's owner

    Each task runs as the user that the configuration names, or else as the worker's; with no_new_privs; and,
    as root, without the capabilities that could undo the rest. It has an enclosure and a view:

                       enclosure           view
    isolated           that of its job     only what it needs, and what is shared
    else               that of its user    all but the files of nodes

    A task is isolated with tasks.isolate, and in an image. docs/operate/isolation.md says what that protects.

    enclosure.h       the namespaces, home and /tmp that tasks share
    forker.h          forks into them
    view.h            a list of files, from hidden_files.h and shown_files.h
    mounts.h          enforces a view; else landlock.h does
    task_user.h       the user of tasks
    image_files.h     what an image has
    unshared.h        says why a task has missed a folder
    reach.h           lists the view for the machine's owner
    apparmor.h        says how to permit namespaces
*/
#pragma once

#include "actors/executor/sandbox/enclosure.h"
#include "actors/executor/sandbox/shown_files.h"
#include "actors/executor/sandbox/task_user.h"
#include "runtime/log.h"

typedef struct sandbox sandbox_t;

/*  All pointers are borrowed. */
typedef struct {
    const tasks_config_t *config;
    const char *dir;   /* the worker's; tasks/ is created in it */
    const char *token; /* file of the join token; or NULL */
    installation_t nexus;
    bool is_embedded; /* in another program */
} sandbox_args_t;

/*  Creates DIR/tasks and DIR/environments if they do not exist. */
int sandbox_make_dirs (const char *dir, nexus_error_t *error);

/*  Tests which kinds of sandbox this system allows, and logs the result. Returns NULL with an error if the
    system cannot do what the configuration requires. A sandbox does not change, so all threads may use it. */
sandbox_t *sandbox_new (const sandbox_args_t *args, log_t *log, nexus_error_t *error);
/*  Accepts NULL. */
void sandbox_destroy (sandbox_t **self_p);
const protection_t *sandbox_protection (const sandbox_t *self);

/*  The functions below accept self NULL: no sandbox. */

const task_user_t *sandbox_user (const sandbox_t *self);
/*  Returns what isolated tasks see of the machine, for unshared.h. */
const view_t *sandbox_view (const sandbox_t *self);

typedef ARRAY (enclosure_t *) enclosures_t;
/*  Finds the enclosure of a task in the list, or adds it; NULL without a sandbox. Returns -1 with an error if it
    cannot, or if the worker's owner does not permit the task. */
int sandbox_enclose (const sandbox_t *self, enclosures_t *enclosures, const task_order_t *order,
                     enclosure_t **ret_enclosure, nexus_error_t *error);

/*  The sandbox of one task. Its paths begin with the worker's directory. All pointers are borrowed. */
typedef struct {
    enclosure_t *enclosure;
    const char *dir;   /* its own */
    const char *cache; /* the environments of its job's owner; or NULL */
    bool writes_cache;
    const char *image;            /* the entry of the cache in which it runs; or NULL */
    const record_strings_t *gpus; /* as for shown_files_add_devices */
    bool has_lost_gpu;            /* the machine has one: NCCL fails if it can see that */

    /*  sandbox_plan sets the rest. */
    bool is_isolated;
    bool sees_only_own_gpus;
    bool is_guarded;         /* Landlock keeps it from writing to what is mounted later */
    const char *cuda_compat; /* as in image_facts_t */
    python_places_t python;
    arena_t arena;
    view_t view;
    int ruleset;
} confinement_t;

/*  Returns 0 or an errno. Call sandbox_end_plan in both cases. */
int sandbox_plan (const sandbox_t *self, confinement_t *task);
void sandbox_end_plan (confinement_t *task);
/*  Returns the entry that decides about a path that the job has named, or NULL; ret_real gets its name on
    the machine. Tells nothing about files that the task cannot look for by itself. */
const view_entry_t *sandbox_find (const confinement_t *task, const char *path,
                                  char ret_real[PATH_MAX]);
/*  Forks. The child calls run, which must not return and may only use system calls. */
pid_t sandbox_fork (const sandbox_t *self, const confinement_t *task,
                    void (*run) (const void *argument), const void *argument);
/*  Call it in that child, and task_user_become before a program runs. Returns 0, or an errno; then the task must not run. */
int sandbox_enter (const sandbox_t *self, const confinement_t *task);
