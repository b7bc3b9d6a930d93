/*  group_plan - decides what travels of a checkpoint of the training, and who sends it

    The file may have regions, which begin with a chunk each (docs/internals/disk-format.md):

        description | base | other tensors | optional | index

    - The *base* has the common parameters. The aggregators have the same chunks, and send them.
    - The *optional* region has optimizers and the like. The file is valid without it, so it follows
      the model in a second copy, if the uplink has room.

    After each exchange the rank notes in GROUP_EXCHANGE how far the training is. With that note, a
    copy can have a newer base than the file: when a job ends without success or is preempted, when
    the rank of a fixed job fails, and always for a large elastic model, whose aggregators keep only the
    newest version.
*/
#pragma once

#include "actors/chunks/worker/saves.h"
#include "actors/protocol/messages/model_index.h"

#define GROUP_EXCHANGE "exchange" /* in GROUP_FOLDER */

enum {
    GROUP_NEWER_BASE_OFFSET = 7, /*  in the file: this byte is 1 if a copy has got another base */
    GROUP_QUICK_MS = 5000         /* what takes less is sent without much thought */
};

typedef enum {
    BASE_FROM_RANK,
    BASE_SAME, /* the aggregators send the file's version, and the rank what is missing then */
    BASE_NEWER /* the copy gets the version of the note */
} base_source_t;

typedef struct {
    saved_model_t model; /* of the file. It has no kind if the index is missing or damaged */
    saved_model_t newer; /* with BASE_NEWER: of the copy */
    base_source_t source;
    bool is_behind; /* a later exchange has ended, so the aggregators soon lack the file's version */
    model_base_t base; /* with the step that the aggregators send */
    uint64_t base_bytes;
    uint64_t optional_offset, optional_bytes;
} group_plan_t;

/*  Reads the index of an open checkpoint, and the note beside it. The result borrows the file's path,
    and the rest is in the arena of the look. */
group_plan_t group_plan_make (const save_look_t *look, const bundle_file_t *file, int fd);

/*  Returns how long so many bytes would take on the uplink; INT64_MAX if its rate is not known. */
int64_t group_plan_estimate_ms (const save_look_t *look, uint64_t bytes);
/*  Returns the pause after a copy that took busy_ms. usual_ms: the faster one of the last two. */
int64_t group_plan_pause_ms (int64_t busy_ms, int64_t usual_ms);
/*  Returns whether the optional region follows, now that the masters have the model. */
bool group_plan_completes (const group_plan_t *self, const save_look_t *look);
