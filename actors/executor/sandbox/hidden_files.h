/*  hidden_files - the files of nodes, which no task may see

    Hidden are: the worker's directory except for what tasks need, its join token, /etc/nexus,
    ~/.config/nexus, ~/.local/share/nexus, and the paths that the configuration lists.
*/
#pragma once

#include "actors/protocol/messages/config.h"

enum { HIDDEN_MAX = 80 };

typedef struct {
    arena_t arena;
    const char *real_dir;           /* the worker's, without symbolic links */
    const char *hidden[HIDDEN_MAX]; /* real paths; none is inside another one */
    size_t hidden_count;
} hidden_files_t;

/*  Lists the files to hide. token is
    the file of the join token, or NULL. Call hidden_files_clear also after it has returned -1. */
int hidden_files_init (hidden_files_t *self, const char *dir, const char *token,
                       const record_strings_t *configured, nexus_error_t *error);
void hidden_files_clear (hidden_files_t *self);

/*  Creates the two folders in the home. A mount cannot hide a folder that appears later. */
void hidden_files_make_missing (hidden_files_t *self);

/*  Returns true if Landlock can hide the files without harm to tasks. Landlock also prevents
    tasks from opening files that are created later directly in a directory above a hidden one.
    That matters only where tasks create files. */
bool hidden_files_suit_landlock (const hidden_files_t *self);
