/*  kept - outputs that stay on their worker, because they do not fit on the masters

    A run then has two bundles:

    - task_run.outputs has the files that have arrived. For each other file it has a note (kind
      left_out) whose text begins with KEPT_NOTE. The bundle is zero if not even its list fits.
    - task_run.kept.bundle has the other files. Only the worker has its chunks, also those of its
      list. A master reads them from the worker for each request (getChunk with job, rank and
      attempt), and stores nothing.

    A client that reads the second bundle skips these notes in the first one. It also skips the file
    KEPT_NOTICE there, which workers up to 0.6.0 have added.

    Ids of messages: 380-389.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

#define KEPT_NOTE   "it stays on worker "
#define KEPT_NOTICE "MORE-OUTPUTS-ON-WORKER.txt"
/*  A pack_progress begins with this while no master takes the files. */
#define PACK_WAITS "waits for the masters to take its files"

/* clang-format off */

/*  Reads a chunk of kept outputs. A request of a master to "task_files" on the worker. The reply is a
    kept_chunk, or the failure NEXUS_NOT_FOUND: the file is deleted or changed. */
#define KEPT_CHUNK_GET(F) \
    F (STRING, job_id, _, .min = 1, .max = 63, .doc = "The run's job.") \
    F (UINT, rank, _, .max = 4095, .doc = "The run's rank.") \
    F (KEY, name, _, .doc = "The chunk's name.")
RECORD_DECLARE (kept_chunk_get, KEPT_CHUNK_GET)

#define KEPT_CHUNK(F) F (BYTES, data, _, .max = 262144, .doc = "The chunk.")
RECORD_DECLARE (kept_chunk, KEPT_CHUNK)

/*  From "task_files" on a worker to the sender of a bundle_pack that takes long. */
#define PACK_PROGRESS(F) \
    F (UINT, request, _, .doc = "The correlation of the bundle_pack.") \
    F (STRING, text, _, .max = 100, .doc = "How far it is.")
RECORD_DECLARE (pack_progress, PACK_PROGRESS)

/*  From "task_files" to "executor", which then sends its next bundle_pack for this rank at once. */
#define COPY_AWAITED(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The run's job.") \
    F (UINT, rank, _, .max = 4095, .doc = "The run's rank.")
RECORD_DECLARE (copy_awaited, COPY_AWAITED)

/* clang-format on */

/*  Returns true if this run has left outputs on its worker, and no later run there has stored the
    same directory again. */
bool kept_is_current (const task_t *task, size_t run);

/*  Returns a time as "2026-01-02 03:04 UTC", in the arena. */
const char *kept_format_time (int64_t time_ms, arena_t *arena);
/*  Returns "model.pt (4.66 GiB) stays on worker w1 until 2026-01-02 03:04 UTC", in the arena. */
const char *kept_describe (const kept_outputs_t *kept, const char *worker_name, arena_t *arena);
