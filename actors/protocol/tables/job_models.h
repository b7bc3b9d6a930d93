/*  job_models - the list of a job's models in the ledger, and the rules that shorten it

    The masters keep what the list names, and nothing leaves their disks before it has left the list.

    - Thinning. A job keeps MODELS_KEPT models: the newest, and others that are further apart the older
      they are. One that is being downloaded stays in addition.
    - Room. Earlier models give way when the masters would refuse a chunk: first those of ended jobs, then those
      of running jobs. In each group the oldest goes first. What is being downloaded goes last. The newest model
      and the checkpoints of a job stay until a purge.

    The functions are pure, except those that take a transaction. Ids: 1060-1069.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"

enum {
    MODEL_HOLD_MS = 600000, /* after a part of it was downloaded */
    MODEL_DROPS_MAX = 256   /* in one command */
};

/* clang-format off */

/*  A job gets its row with its first model, or when it ends without success and has checkpoints. Without a
    row, the checkpoints of an ended job are deleted. */
#define JOB_MODELS(F) \
    F (STRING, job_id, _, .since = 4, .max = 63, .doc = "The job.") \
    F (RECORDS, models, saved_model, .since = 4, .max = MODELS_MAX, .doc = "As of a model_list.") \
    F (RECORDS, dropped, saved_model, .since = 4, .max = MODELS_MAX, .doc = "As of a model_list.") \
    F (STRING, why_dropped, _, .since = 4, .max = 300, .doc = "As of a model_list.") \
    F (BOOL, emptied, _, .since = 4, .doc = "The job has ended, and all of its models and checkpoints were dropped.") \
    F (BOOL, unindexed, _, .since = 4, .doc = "A rank has written a checkpoint of the training without an index of its tensors.") \
    F (UINT, answered, _, .since = 4, .doc = "As of a model_list.") \
    F (INT, ended_clock_ms, _, .since = 4, .unit = "ms of the cluster clock", .doc = "When the job ended, at least 1; 0: it has not.") \
    F (UINT, own_bytes, _, .since = 4, .unit = "bytes", .doc = "After its end, without a model: size of the copies of its checkpoints.")
RECORD_DECLARE (job_models, JOB_MODELS)

/*  ---- commands -------------------------------------------------------------------------- */

#define WANT_MODEL(F) F (STRING, job_id, _, .since = 4, .max = 63, .doc = "A job that has not ended.")
RECORD_DECLARE (want_model, WANT_MODEL) /* returns the number of the request */

#define HOLD_MODEL(F) \
    F (STRING, job_id, _, .since = 4, .max = 63, .doc = "The job.") \
    F (KEY, bundle, _, .since = 4, .doc = "Of the model.") \
    F (INT, clock_ms, _, .since = 4, .doc = "The cluster clock.")
RECORD_DECLARE (hold_model, HOLD_MODEL)

#define MODEL_DROP(F) \
    F (STRING, job_id, _, .since = 4, .max = 63, .doc = "The job.") \
    F (KEY, bundle, _, .since = 4, .doc = "Of one of its earlier models. Zero, from a master before 0.7.0: all that is left of the ended job.")
RECORD_DECLARE (model_drop, MODEL_DROP)

#define DROP_MODELS(F) \
    F (RECORDS, drops, model_drop, .since = 4, .max = MODEL_DROPS_MAX, .doc = "What is dropped. What is gone already is skipped.") \
    F (BOOL, expired, _, .since = 4, .doc = "true: files.keep has passed. false: the masters need the room.") \
    F (INT, time_ms, _, .since = 4, .doc = "When.")
RECORD_DECLARE (drop_models, DROP_MODELS)

/*  ---- the API --------------------------------------------------------------------------- */

#define MODEL_LIST_QUERY(F) \
    F (STRING, job_id, _, .since = 4, .max = 511, .doc = "The job's id.") \
    F (UINT, index, _, .since = 4, .doc = "With wait: answer when the job has changed since this index, or has ended. It comes from an earlier answer.") \
    F (UINT, wait_ms, _, .since = 4, .name = "wait", .max = 30000, .unit = "ms", .doc = "How long to wait for a change.")
RECORD_DECLARE (model_list_query, MODEL_LIST_QUERY)

#define RESUME_REQUEST(F) \
    F (STRING, job_id, _, .since = 4, .max = 511, .doc = "The job that has ended.") \
    F (INT, at, _, .since = 4, .def = "-1", .min = -1, .doc = "The progress of one of its models; -1: the newest.") \
    F (UINT, ranks, _, .since = 4, .max = 4096, .doc = "Ranks of the new job, or with max_ranks the fewest; 0: as before.") \
    F (UINT, max_ranks, _, .since = 4, .max = 4096, .doc = "With ranks: the new job is elastic, and grows up to this number.") \
    F (STRINGS, sites, _, .since = 4, .max = 64, .doc = "Sites that may be used; empty: as before.")
RECORD_DECLARE (resume_request, RESUME_REQUEST)

/* clang-format on */

/*  Reads the row of a job. Returns 1, or 0 with an empty list, or -1. */
int job_models_get (tables_txn_t *txn, const char *job_id, arena_t *arena, job_models_t *ret_row,
                    nexus_error_t *error);

/*  Returns the model with this progress, with -1 the newest, or NULL. */
const saved_model_t *job_models_find (const saved_model_t *models, size_t count, int64_t progress);

/*  Adds a model, unless the list has it, and thins the list. A larger checkpoint of the same
    model replaces the smaller one: it also has the optimizers. The new list is in the arena. */
void job_models_add (job_models_t *self, const saved_model_t *model, int64_t clock_ms,
                     arena_t *arena);
/*  Moves a model to those that were dropped. */
void job_models_drop (job_models_t *self, size_t index, arena_t *arena);

/*  Chooses what gives way next: at least one thing, and more until it has `bytes`. Fills ret_drops, which has
    room for MODEL_DROPS_MAX, and *ret_bytes. Returns their number; 0: nothing may give way. */
size_t job_models_choose_drops (const job_models_t *rows, size_t count, int64_t clock_ms,
                                uint64_t bytes, model_drop_t *ret_drops, uint64_t *ret_bytes);

/*  Returns the size of all that may give way. */
uint64_t job_models_count_spare (const job_models_t *rows, size_t count);

/*  Returns -1 with the reason if the job cannot deliver a model, so that a request would wait in vain. */
int job_models_check_fresh (tables_txn_t *txn, const job_t *job, arena_t *arena,
                            nexus_error_t *error);

/*  Fills the list that users see. Its memory is in the arena. */
int job_models_describe (tables_txn_t *txn, const job_t *job, arena_t *arena,
                         model_list_t *ret_list, nexus_error_t *error);
