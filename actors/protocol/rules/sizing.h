/*  sizing - the memory and the number of a job's aggregators follow the size of its model

    1. A rank announces its model (task_join). Its worker reports it, and the ledger keeps the largest one.
    2. The scheduler decides (actors/scheduler/host_memory.h), and proposes size_shards or ends the job.
    3. From then on, each placed aggregator claims job.shard_memory of its worker.

    The ranks wait from 1 to 3 if the job *awaits its model*. Such a job has not trained, so it may fail, or
    start again with other aggregators. Any other job may be training: its aggregators are only counted.
*/
#pragma once

#include "actors/protocol/messages/command.h"
#include "runtime/record/units.h"

#define REASON_MODEL_TOO_LARGE "ModelTooLarge"
#define REASON_RESIZING        "ResizingAggregators"
/*  In job.yields_to and task.yields_to: the ranks start again for other aggregators. No job has this ID. */
#define SIZING_YIELDS_TO     "aggregators"
#define SIZING_RANK_RESTARTS "starts again, because the model needs other aggregators"
/*  A job with this label lets the scheduler raise aggregation.shards. Masters of all releases keep a label. */
#define SIZING_LABEL      "shards"
#define SIZING_LABEL_AUTO "auto"

enum {
    SIZING_PARAMETERS_MIN =
        1 << 22,           /* a smaller model is not announced: the worker's reserve holds it */
    SIZING_PARTS_MAX = 128 /* up to which the scheduler raises aggregation.shards */
};

/* clang-format off */

#define SIZE_SHARDS(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, epoch, _, .doc = "The epoch that was planned on: another one is a conflict.") \
    F (UINT, memory, _, .min = 1, .unit = "bytes", .doc = "What each aggregator claims from now on.") \
    F (INTS, drops, _, .max = 1024, .doc = "Aggregators that give up their workers. The other copy of each must be ready.") \
    F (UINT, parts, _, .max = 1024, .doc = "0: the ranks continue. Else the job returns to the queue without aggregators, and with this aggregation.shards.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (size_shards, SIZE_SHARDS)

/*  The aggregator starts empty on the worker, and gets its state from the other copy. With takes_over, it is
    there already, and no state travels. Fixed jobs, takes_over and why need CLUSTER_VERSION_0_5. */
#define MOVE_SHARD(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, epoch, _, .doc = "The epoch that was planned on: another one is a conflict.") \
    F (RECORD, to, place, .doc = "The aggregator, and its new worker. The other copy must be ready.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.") \
    F (BOOL, takes_over, _, .since = 5, .doc = "The aggregator stays on that worker, and the ranks use it from now on. It must be ready.") \
    F (STRING, why, _, .since = 5, .max = 300, .doc = "For the event.")
RECORD_DECLARE (move_shard, MOVE_SHARD)

/* clang-format on */

/*  Returns the bytes that each aggregator of the job needs if there are so many parts; 0: the model is unknown.
    Either copy may have to serve, so both need the same. */
uint64_t sizing_count_bytes (const job_t *job, uint64_t parts);
/*  Returns the number of parameters for users: "3,000 million". */
figure_t sizing_describe_model (const model_size_t *model);
/*  Returns true if no memory is planned yet, and each run so far waits for that before it trains. */
bool sizing_awaits_model (const job_t *job, const task_t *tasks, size_t count);
/*  Returns true from a size_shards with parts until the job starts again. */
bool sizing_restarts (const job_t *job);
/*  Returns true if the job's number of aggregators may be raised. */
bool sizing_may_divide (const job_spec_t *spec);
/*  Returns true if the other copy of this aggregator has the state, and keeps its worker. */
bool sizing_has_other_copy (const job_t *job, const shard_t *shards, size_t count, size_t index);
