/*  choose_saves - decides what the next copy of a rank's checkpoints contains

    A copy has what the rank has written itself, and notes about what it has deleted, begun or left
    out. merge_saves.h puts the copies of all ranks together.

    - A save (saves.h) that is not finished is not copied. If an earlier version of it was, that stays.
    - A log that keeps changing holds back nothing else.
    - Of each series, the newest `keep` saves are copied. Older ones follow while they have 1 GiB
      together. So do two that the rank has deleted: the next one may never become whole.
    - The checkpoints of the whole training follow the rules of group_files.h.
*/
#pragma once

#include "actors/chunks/worker/saves.h"

/*  Appends the entries of the copy, sorted. A file has its chunks if the last copy had this version.
    busy gets the value for task_memory.busy. */
int choose_saves (const save_look_t *look, bundle_entries_t *copy, bundle_entries_t *busy,
                  nexus_error_t *error);

/*  Appends those of the merged entries that these rules would keep, sorted and without logs. */
void choose_kept (const bundle_entries_t *entries, const record_strings_t *patterns, size_t keep,
                  arena_t *arena, bundle_entries_t *kept);
