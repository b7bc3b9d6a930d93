/*  sandbox - keeps tasks away from the files and processes of nodes

    A job's program must not get its worker's key, nor, if other nodes run on the same machine, a
    master's key or an administrator's token. So each task runs

    - as the user that the configuration names for tasks, or else as the worker's;
    - in a mount namespace of its own, in which the files of nodes are hidden (hidden_files.h). A
      worker without root's rights makes a user namespace for that, one for all its tasks: they can
      trace each other, but no process outside;
    - without the capabilities that could undo this, if it runs as root;
    - with no_new_privs, and in a Landlock domain (landlock.h).

    If the system allows no mount namespace, Landlock alone hides the files, unless tasks would lose
    access to files that they need.

    Landlock restricts a thread. So a thread of its own forks the tasks, and the worker stays
    unrestricted.
*/
#pragma once

#include "actors/executor/sandbox/hidden_files.h"

#include <sys/types.h>

typedef struct sandbox sandbox_t;

/*  All pointers are borrowed. */
typedef struct {
    const tasks_config_t *config;
    const char *dir;   /* the worker's; tasks/ is created in it */
    const char *token; /* file of the join token; or NULL */
} sandbox_args_t;

/*  Creates DIR/tasks and DIR/environments if they do not exist. */
int sandbox_make_dirs (const char *dir, nexus_error_t *error);

/*  Tests which kinds of sandbox this system allows. If tasks can read the files of nodes, logs a
    warning that says what to do. Returns NULL with an error if the system cannot do what the
    configuration requires. */
sandbox_t *sandbox_new (const sandbox_args_t *args, log_t *log, nexus_error_t *error);
/*  Frees the sandbox; accepts NULL. Its thread ends. Tasks run on while their shims' sockets are open. */
void sandbox_destroy (sandbox_t **self_p);

/*  Forks from the restricted thread. The child calls run, which must not return and may only use
    system calls. Only one thread may call this at a time. With self NULL, forks without a
    sandbox. */
pid_t sandbox_fork (sandbox_t *self, void (*run) (const void *argument), const void *argument);
/*  Call it in a child of that fork, or in a child of that child. Hides the files, except for
    those of the view, and changes the user. Returns 0, or an errno; then the task must not
    run. */
int sandbox_enter (const sandbox_t *self, const task_view_t *view);
/*  Makes the user of tasks the owner of an open file or directory. Takes a descriptor, because
    tasks could replace a path by a link to another file. Returns 0, or -1 with errno. */
int sandbox_give (const sandbox_t *self, int fd);

/*  These return the user that tasks run as, and its home directory. They return NULL if tasks
    run as the worker's user. */
const char *sandbox_user (const sandbox_t *self);
const char *sandbox_home (const sandbox_t *self);
