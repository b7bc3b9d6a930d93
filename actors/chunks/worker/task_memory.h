/*  task_memory - what a worker remembers about a working directory

    It is the file DIR/memory/JOB.RANK, which no task can reach. It is replaced by a rename, and not
    flushed. If it is missing or damaged, all files of the directory count as the rank's own.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

/* clang-format off */
#define TASK_MEMORY(F) \
    F (INT, submitted_ms, _, .doc = "Of the job that the directory belongs to; 0: unknown.") \
    F (BOOL, restoring, _, .doc = "The checkpoints in the directory are being replaced.") \
    F (BOOL, frugal, _, .doc = "The masters have refused a copy: send no more than checkpoint.keep asks for.") \
    F (KEY, recorded, _, .doc = "The bundle that this run has recorded last; zero: none.") \
    F (RECORDS, copy, bundle_file, .max = 1048576, .doc = "The entries of the rank's last copy.") \
    F (RECORDS, inherited, bundle_file, .max = 1048576, .doc = "What the rank has got from other ranks, sorted and without chunks.") \
    F (RECORDS, busy, bundle_file, .max = 1048576, .doc = "The files that were being written at the last look, sorted.") \
    F (INT, group_sent_ms, _, .doc = "When the last file of group_files.h was recorded or refused.") \
    F (INT, group_busy_ms, _, .min = 0, .max = 1000000000000, .doc = "For how long it was on its way.") \
    F (BOOL, group_refused, _, .doc = "The masters had no room for it.") \
    F (INT, group_before_ms, _, .min = 0, .max = 1000000000000, .doc = "group_busy_ms of the file before it.") \
    F (UINT, unused_age, _, .doc = "As of run_files, when this run began.") \
    F (STRING, group_whole, _, .max = 1024, .doc = "The last file of group_files.h that was copied with its optional region.") \
    F (INT, group_whole_ms, _, .doc = "When that was; before the first one, when the first file was copied.")
RECORD_DECLARE (task_memory, TASK_MEMORY)
/* clang-format on */

/*  Returns what the file has, in the arena; all zero if it can't be read. */
task_memory_t task_memory_load (const char *path, arena_t *arena);
int task_memory_store (const char *path, const task_memory_t *memory, nexus_error_t *error);

/*  Do the same for a file with another record. */
int task_memory_read (const char *path, const record_t *record, arena_t *arena, void *ret_value);
int task_memory_write (const char *path, const record_t *record, const void *value,
                       nexus_error_t *error);
