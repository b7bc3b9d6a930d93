/*  model - the models of a training that the masters keep

    A model is one checkpoint of a training (actors/chunks/worker/group_files.h), in the copy of the rank
    that has written it. job_models.h has their list in the ledger.
*/
#pragma once

#include "runtime/record/record.h"

#define GROUP_FOLDER ".nexus-group" /* in a rank's own directory */

/*  Empty files in GROUP_FOLDER, which the worker creates. Both ask the rank for a checkpoint. */
#define GROUP_MODEL_WANTED "model-wanted"
#define GROUP_JOB_ENDS     "job-ends"

enum {
    MODELS_KEPT = 5, /* of one job, besides those that are being downloaded */
    MODELS_MAX = 32  /* in a list */
};

/* clang-format off */

#define SAVED_MODEL(F) \
    F (UINT, progress, _, .since = 4, .doc = "How far the training was, as run.progress counts.") \
    F (INT, saved_ms, _, .since = 4, .unit = "ms since 1970", .doc = "When a rank saved it.") \
    F (BOOL, has_loss, _, .since = 4, .doc = "The training has told a finite loss.") \
    F (REAL, loss, _, .since = 4, .doc = "That loss.") \
    F (BOOL, final, _, .since = 4, .doc = "The training had ended.") \
    F (STRING, kind, _, .since = 4, .max = 20, .doc = "Of the training: fixed, elastic or synchronous.") \
    F (UINT, ranks, _, .since = 4, .doc = "Ranks of the training.") \
    F (UINT, bytes, _, .since = 4, .unit = "bytes", .doc = "Size of its tensors, as they are downloaded.") \
    F (UINT, stored_bytes, _, .since = 4, .unit = "bytes", .doc = "Size of the checkpoint that contains it.") \
    F (KEY, bundle, _, .since = 4, .doc = "The copy on the masters that has this checkpoint.") \
    F (STRING, path, _, .since = 4, .max = 63, .doc = "Its path in that copy.") \
    F (STRING, from_job, _, .since = 4, .max = 63, .doc = "The job that has saved it, if this job was resumed from it; else empty.") \
    F (INT, held_clock_ms, _, .since = 4, .unit = "ms of the cluster clock", .doc = "Until when a download keeps it in the list; 0: none has.")
RECORD_DECLARE (saved_model, SAVED_MODEL)

#define MODEL_LIST(F) \
    F (RECORDS, models, saved_model, .since = 4, .max = MODELS_MAX, .doc = "The models that the masters have, the newest last.") \
    F (RECORDS, dropped, saved_model, .since = 4, .max = MODELS_MAX, .doc = "The last ones that were dropped to make room.") \
    F (STRING, why_dropped, _, .since = 4, .max = 300, .doc = "When and why that last happened; empty: never.") \
    F (STRING, note, _, .since = 4, .max = 500, .doc = "Why the job has no model, or gets no newer one; else empty.") \
    F (BOOL, ended, _, .since = 4, .doc = "The job has ended, so no model follows.") \
    F (UINT, requested, _, .since = 4, .doc = "Number of the last request for a fresh model; 0: there was none.") \
    F (UINT, answered, _, .since = 4, .doc = "The newest model was saved after the requests up to this number.") \
    F (UINT, index, _, .since = 4, .doc = "Log index of this state.") \
    F (BOOL, is_behind, _, .since = 5, .doc = "The training has got further than any model, and none is on its way. The note says how far, and why.")
RECORD_DECLARE (model_list, MODEL_LIST)

/* clang-format on */

/*  Returns PROGRESS of the path GROUP_FOLDER/PROGRESS-RANK.state, or -1 for another path. It orders the
    checkpoints of one job. */
int64_t model_path_order (const char *path);

/*  A part of a rank's copy is one of these, or the path of one checkpoint of the training. */
#define PART_ALL ""
#define PART_OWN "/" /* the program's own checkpoints: all but GROUP_FOLDER */

/*  Returns true if a file belongs to this part. NULL is PART_ALL. */
bool model_part_has (const char *part, const char *path);
