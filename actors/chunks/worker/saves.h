/*  saves - groups the entries of bundles by the checkpoints that they belong to

    A *save* is one checkpoint of a program: a file, or a folder with all that is in it. It is the
    first name on a path that looks like checkpoint-500, step_7 or epoch=2.ckpt. If there is none, it
    is what a pattern names, or a name directly in a folder that a pattern names in full.

    A *series* is all saves whose names differ only in their numbers.

    The entries come from several *sources*: the ranks of a job, or a directory and its last copy.
    A *part* is what one source has of one save.
*/
#pragma once

#include "actors/chunks/worker/task_memory.h"

/*  A look at the saves of a rank, to choose its next copy. */
typedef struct {
    const char *dir; /* the working directory */
    uint64_t rank;
    const record_strings_t *patterns;
    size_t keep; /* 0: everything, without any limit */
    bool no_snapshots;
    bool ended;   /* the rank writes no more */
    bool awaited; /* its newest file of group_files.h must not be skipped */
    bool is_last; /* the rank has ended for good without success, or was preempted: a later job may resume */
    bool has_failed; /* the rank has ended, and will start again unless its job is stopped first */
    uint64_t bytes_per_second; /* of the uplink; 0: not known */
    int64_t now_ms;
    const task_memory_t *memory;
    arena_t *arena;
} save_look_t;

typedef struct {
    bundle_file_t entry;
    size_t source;
    const char *save; /* its path */
    bool marked;      /* for the user of this module */
} save_item_t;

/*  Items by source, and then by path. */
typedef struct {
    save_item_t *items;
    size_t count;
} save_part_t;

typedef struct {
    const char *path;
    const char *series;
    save_part_t all;
    bool numbered;      /* there can be others in its series */
    bool folder;        /* in some source */
    int64_t changed_ms; /* of its newest file that is no log; without any, of its newest entry */
    int state;          /* for the user of this module */
} save_t;

typedef struct {
    const record_strings_t *patterns;
    arena_t *arena;
    ARRAY (save_item_t) items;
    ARRAY (save_t) saves; /* by series, and then the newest first */
} saves_t;

/*  Add the entries of all sources, then group them. */
void saves_add (saves_t *self, size_t source, const bundle_file_t *entry);
void saves_group (saves_t *self);
void saves_free (saves_t *self);

/*  Returns the number of saves in the series that begins at this index. */
size_t saves_count_series (const saves_t *self, size_t first);
/*  Returns the length of the path of the save that a path belongs to. */
size_t save_path_size (const record_strings_t *patterns, const char *path);
/*  Returns the name of the series of a path. */
const char *save_series (const record_strings_t *patterns, const char *path, arena_t *arena);

save_part_t save_part (const save_t *save, size_t source);
/*  Returns when its newest file was changed that is no log; 0 if there is none. */
int64_t save_part_changed_ms (const save_part_t *part);
/*  Returns the file, folder or link with this path in the part of one source, or NULL. */
save_item_t *save_part_find (const save_part_t *part, const char *path);

/*  Returns true for a file or a link. */
bool save_is_data (const bundle_file_t *entry);
/*  Returns true for a note that says that its path was deleted. */
bool save_is_deletion (const bundle_file_t *entry);
/*  Returns true if the name of a file says that a program appends to it all the time. */
bool save_is_log (const char *path);
/*  Returns true for a file of nexus_checkpoint_save, complete or not. */
bool save_is_snapshot (const char *path);
/*  Returns true if two entries of one path are the same version, as far as kind, size and time tell. */
bool save_is_same (const bundle_file_t *a, const bundle_file_t *b);
/*  Returns the last name of a path. */
const char *save_last_name (const char *path);
