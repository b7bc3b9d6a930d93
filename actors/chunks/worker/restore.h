/*  restore - puts the checkpoints of all ranks into the working directory of one

    It fetches the lists of the copies, merges them (merge_saves.h), and fetches the files that the
    directory lacks. What the result does not contain is moved to SET_ASIDE (listing.h) in the directory.

    A rank that restarts alone on its worker has newer files than its copy, so they take its place.
    The copies of each former job, and of each former size of this one, are merged first.
*/
#pragma once

#include "actors/chunks/worker/merge_saves.h"
#include "actors/chunks/worker/task_memory.h"
#include "actors/chunks/worker/tree_writer.h"

typedef struct {
    uint64_t rank, age; /* as in rank_copy_t */
    gather_t list;
} restore_copy_t;

typedef struct {
    const bundle_unpack_t *request;
    const char *dir;
    task_memory_t memory; /* before; when all is done, after */
    bool current;         /* the directory is as the last run of the rank has left it */
    arena_t *arena;
    restore_copy_t *copies;
    size_t count;
    bool planned;
    merged_t merged;
    uint64_t unused_age;       /* as of run_files */
    bundle_entries_t unwanted; /* in the directory */
    tree_writer_t writer;
    const char *left_out; /* for bundle_unpacked */
} restore_t;

/*  The caller has set the fields up to arena, and initialized writer. */
void restore_begin (restore_t *self);
void restore_free (restore_t *self);

/*  Returns 1 while it waits for the fetcher, 0 when all files are fetched, or -1. */
int restore_fetch (restore_t *self, fetcher_t *fetcher, context_t *ctx, uint8_t *data,
                   nexus_error_t *error);
void restore_take_end (restore_t *self, const fetched_t *end);
/*  Changes the directory. */
int restore_apply (restore_t *self, nexus_error_t *error);
