/*  tree_writer - writes the entries of a bundle into a working directory

    First the files are collected in a folder that no task can reach (stage.h). Then they get their
    names. An earlier run of the task may have left links in its directory, so no link is followed.
*/
#pragma once

#include "actors/chunks/gather.h"
#include "actors/chunks/task_files.h"
#include "actors/chunks/worker/stage.h"

typedef struct {
    const task_files_args_t *args;
    bundle_entries_t entries; /* the owner adds what must be written, sorted */
    stage_t stage;
} tree_writer_t;

/*  stage is the folder for the files; tasks that of the working directories, which is borrowed. */
void tree_writer_init (tree_writer_t *self, const task_files_args_t *args, const char *stage,
                       const char *tasks);
void tree_writer_free (tree_writer_t *self);

/*  Fetches the files. Returns as stage_fill does. */
int tree_writer_fetch (tree_writer_t *self, fetcher_t *fetcher, context_t *ctx, uint8_t *data,
                       nexus_error_t *error);

/*  Puts the fetched files, the links and the folders below an open directory. Replaces files and links
    that exist. */
int tree_writer_place (tree_writer_t *self, int dir, nexus_error_t *error);

/*  Moves an entry to the same path below another open directory. Returns -1 with errno. */
int tree_writer_move (const tree_writer_t *self, int from, int to, const char *path);
