/*  origins - knows which run has written each file of a working directory

    A run may begin in a directory with the files of the job, or of earlier runs. Meanwhile a run on
    another worker may have written the same paths. So the outputs say how old they are, in attempts:
    the clocks of two workers need not agree, and a program can set the time of a file.

    The file DIR/origins/JOB.RANK lists the outputs that the last run has found at its start. Without
    it, all outputs count as written by the run that stores them.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

/* clang-format off */
#define FOUND_FILE(F) \
    F (STRING, path, _, .max = 1024, .doc = "In the directory.") \
    F (UINT, modified_ns, _, .doc = "Its mtime.") \
    F (UINT, changed_ns, _, .doc = "Its ctime, which no program can set.") \
    F (UINT, run, _, .doc = "1 + the attempt that has written it; 0: it has come with the job.")
RECORD_DECLARE (found_file, FOUND_FILE)

#define ORIGINS(F) \
    F (UINT, run, _, .doc = "1 + the attempt that has begun last in the directory; 0: unknown.") \
    F (RECORDS, files, found_file, .max = 1048576, .doc = "What it has found there, sorted.") \
    F (INT, made_ms, _, .since = 7, .unit = "ms since 1970", .doc = "When the directory was made; 0: unknown.")
RECORD_DECLARE (origins, ORIGINS)
/* clang-format on */

/*  Writes to path which outputs an attempt finds in dir. before is the former content of path, or NULL if
    the directory is new. */
void origins_begin (const char *path, const char *dir, const bundle_unpack_t *request,
                    const origins_t *before);
/*  Sets the age of each entry: how many attempts before this one it was written. */
void origins_set_ages (const char *path, const char *dir, const bundle_pack_t *request,
                       bundle_entries_t *entries);
/*  Returns what the file has, in the arena; all zero if it can't be read. */
origins_t origins_load (const char *path, arena_t *arena);
