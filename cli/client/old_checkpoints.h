/*  old_checkpoints - finds the checkpoints that a rank has left behind when it moved

    A program that keeps only its newest checkpoints cannot delete those on its former worker. Nobody
    knows whether it would have, so they are fetched, but into a folder of their own.

    A checkpoint is a file or folder with a number in its name, and with "checkpoint" or "ckpt" in that
    name or in the name of its folder. Names that differ only in their numbers are a series. A checkpoint
    is old if it has a lower number than the one that was written last, and the attempt that has stored
    that one lacks it. It is not old if a link names it, or if the series has no gap from its beginning:
    then the program deletes none.

    bindings/python/nexus/_client/old_checkpoints.py follows the same rules.
    tests/twins/old_checkpoints.txt has cases for both.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

#define OLD_CHECKPOINTS_FOLDER "earlier-checkpoints/"

/*  The output of a rank that arrives for a path. */
typedef struct {
    bundle_file_t file;
    size_t run;      /* that has stored it */
    int64_t written; /* by this attempt */
    bool is_old;     /* result: it is an old checkpoint, or a part of one */
} chosen_output_t;

/*  Marks the outputs. Returns the number of old checkpoints, and if there are any, the path of one
    in the arena. */
size_t old_checkpoints_mark (chosen_output_t *outputs, size_t count, arena_t *arena,
                             const char **ret_example);
