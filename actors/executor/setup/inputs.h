/*  inputs - finds out which files a set-up depends on

    A job's own files are copied into the folder of the set-up, and inotify says which of them are
    opened, and which folders are listed. Access times would miss copies that share blocks. If inotify
    is not available or loses events, all files count.

    Other files count if the command names them: those in a job's workdir, and absolute paths.

    The current directory is the rank's working directory.
*/
#pragma once

#include "runtime/arena.h"
#include "runtime/array.h"
#include "runtime/buffer.h"
#include "runtime/record/record.h"

#include <sys/stat.h>

typedef struct {
    const char *path;
    struct stat before; /* st_mode 0: it did not exist */
    bool used;
} input_t;

typedef ARRAY (input_t) input_list_t;

typedef struct {
    arena_t *arena;
    const char *work;             /* the folder of the set-up; NULL: the job's workdir */
    input_list_t files;           /* sorted: the copies; or what the workdir itself contains */
    input_list_t named;           /* the words of the command */
    ARRAY (const char *) watched; /* the folders, by watch descriptor */
    int events;                   /* of inotify; -1: all files count */
} inputs_t;

/*  Notes the words of the command. */
void inputs_init (inputs_t *self, const record_strings_t *command, arena_t *arena);
void inputs_free (inputs_t *self);

/*  Appends the states of the job's small files that the command names. */
void inputs_describe_named (const inputs_t *self, buffer_t *out);

/*  Call it before the set-up. Fills the new folder work, unless it is NULL. */
int inputs_begin (inputs_t *self, const char *work, nexus_error_t *error);
/*  Call it whenever self->events is readable. */
void inputs_take_events (inputs_t *self);
/*  Call it after the set-up. Appends to the manifest, and deletes the unchanged copies, so that only
    results are left. Returns the name of an environment that the set-up has made, or NULL. */
const char *inputs_end (inputs_t *self, buffer_t *manifest);
