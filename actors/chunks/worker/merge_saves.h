/*  merge_saves - puts the copies of all ranks together, as if the ranks had shared a disk

    - Of several versions of a path, the newest counts. What a rank has deleted is gone.
    - A save (saves.h) that is not whole is left out: a rank has not finished its part, or the part of
      a rank that has helped to write the others of its series is missing, or a file is missing that
      Trainer or torch.distributed.checkpoint always writes. So is one that
      torch.distributed.checkpoint has overwritten, if the copy of a rank has the version before.
    - A rank can be lost before its first copy. If most ranks that restart together have parts in the first
      saves of a series, the others count as writers too, unless one of them has ended without a part.
    - If no whole save of a series is left then, the newest one that was deleted is brought back.
    - A link to a save that is not whole leads to the newest whole one of its series.
    - Ranks that restart one by one, and write the same paths with other content, don't share that
      series. Each gets its own. The same holds for the files of nexus_checkpoint_save.
    - The files of group_files.h stay on the masters, and in the copy of their rank.
    - What a resumed job has begun with lies beneath all that: it stays until a rank replaces or deletes it.

    The result depends only on the arguments, so ranks that restart together get the same files.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

typedef struct {
    bundle_entries_t entries;
    bool ended; /* as in bundle_t */
} merge_source_t;

typedef struct {
    const record_strings_t *patterns;
    const merge_source_t *sources; /* in the order of their ranks */
    size_t count;
    size_t own; /* index of the source of the rank that starts; count: it has none */
    bool together;
    arena_t *arena;
    bundle_entries_t former; /* the merged entries of the job that this one has resumed */
    size_t ranks;            /* including those without a source; 0: each has one */
} merge_input_t;

/*  All lists are sorted. */
typedef struct {
    bundle_entries_t entries;   /* what the rank must find */
    bundle_entries_t own;       /* those that it has written, and its notes that still hold */
    bundle_entries_t inherited; /* the others */
    bundle_entries_t dropped;   /* notes about the saves that are not whole */
    bundle_entries_t series;    /* the names of the series that the copies know, as paths */
    bundle_entries_t spared;    /* what a rank has left out of its copy */
} merged_t;

void merge_saves (const merge_input_t *input, merged_t *ret_merged);
/*  Returns true if a path in the rank's directory must go, unless the merged entries have it. What the
    copies know nothing about stays. */
bool merged_replaces (const merged_t *self, const record_strings_t *patterns, const char *path,
                      arena_t *arena);
void merged_free (merged_t *self);
