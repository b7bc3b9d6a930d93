/*  hidden_files - hides the files of nodes from tasks

    Hidden are: the worker's directory except for what tasks need, its join token, /etc/nexus,
    ~/.config/nexus, ~/.local/share/nexus, and the paths that the configuration lists. In its own
    mount namespace, a task finds empty directories and files in their place.
*/
#pragma once

#include "actors/protocol/config.h"

enum { HIDDEN_MAX = 80 };

typedef struct {
    arena_t arena;
    const char *dir;                /* the worker's, as configured */
    const char *real_dir;           /* without symbolic links */
    const char *hidden[HIDDEN_MAX]; /* real paths; none is inside another one */
    size_t hidden_count;
    const char *shown[2]; /* in real_dir: tasks/ and environments/ */
    int user_namespace;   /* in which tasks may mount; -1: none */
} hidden_files_t;

/*  What one task sees of the worker's directory. The paths begin with that directory. */
typedef struct {
    const char *dir;   /* its own */
    const char *cache; /* the environments of its job's owner; or NULL */
    bool writes_cache;
} task_view_t;

/*  Lists the files to hide. dir is borrowed, and must contain tasks/. token is
    the file of the join token, or NULL. Call hidden_files_clear also after it has returned -1. */
int hidden_files_init (hidden_files_t *self, const char *dir, const char *token,
                       const record_strings_t *configured, nexus_error_t *error);
void hidden_files_clear (hidden_files_t *self);

/*  Allows a worker without root's rights to hide files: creates a user namespace for the mounts,
    if the system permits it. */
void hidden_files_make_user_namespace (hidden_files_t *self);
/*  Call it in a forked child. Moves the child into a mount namespace in which the files are
    hidden, except for what the view names. Uses system calls only. Returns 0 or an errno. */
int hidden_files_enter (const hidden_files_t *self, const task_view_t *view);

/*  Removes files that do not exist now from the list. Landlock needs this, because its rules
    cannot change later. */
void hidden_files_drop_missing (hidden_files_t *self);
/*  Returns true if Landlock can hide the files without harm to tasks. Landlock also prevents
    tasks from opening files that are created later directly in a directory above a hidden one.
    That matters only where tasks create files. */
bool hidden_files_suit_landlock (const hidden_files_t *self);
