/*  part_save - the messages with which the aggregators put the model of a checkpoint on the masters

    A checkpoint keeps each chunk of the common parameters in a chunk of its file (model_index.h), and the
    masters store chunks by their content. So any node that has a chunk can send it.

        "task_files" of the rank      "task_files" beside a shard      "shard"        masters
             | part_save, each second  -->  | part_chunk_get -->          |              |
             |                              | <-- part_chunk              |              |
             |                              | file_chunk_put ------------------------->  |
             | <-- part_saved               |                                            |
             | what the masters still lack, and run_files ---------------------------->  |

    Ids: 1130-1139.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

/* clang-format off */

/*  Asks "aggregator" on the same worker where the parameters of a job are. It sends a part_holders. */
#define PART_HOLDERS_GET(F) F (STRING, job_id, _, .max = 63, .doc = "The job.")
RECORD_DECLARE (part_holders_get, PART_HOLDERS_GET)

#define PART_HOLDERS(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job.") \
    F (UINT, chunk_bytes, _, .unit = "bytes", .doc = "Its aggregation.chunk_size.") \
    F (RECORDS, shards, group_shard, .max = 1024, .doc = "The copy in use of each part. None: this worker does not know the job.")
RECORD_DECLARE (part_holders, PART_HOLDERS)

#define PART_TENSOR(F) \
    F (STRING, name, _, .since = 5, .max = 100, .doc = "The name of the parameters.") \
    F (UINT, count, _, .since = 5, .max = 17179869184, .doc = "Their elements of float32, in all parts.")
RECORD_DECLARE (part_tensor, PART_TENSOR)

/*  To "task_files" on the worker of a shard, which answers each one with a part_saved. A new number
    replaces the order that this rank has given before. */
#define PART_SAVE(F) \
    F (STRING, job_id, _, .since = 5, .max = 63, .doc = "The job.") \
    F (UINT, rank, _, .since = 5, .max = 4095, .doc = "The rank that has written the checkpoint.") \
    F (UINT, number, _, .since = 5, .doc = "Names the order; chosen at random.") \
    F (UINT, shard, _, .since = 5, .max = 1023, .doc = "The shard that has the part.") \
    F (UINT, parts, _, .since = 5, .min = 1, .max = 1024, .def = "1", .doc = "The job's aggregation.shards.") \
    F (RECORDS, tensors, part_tensor, .since = 5, .max = 1024, .doc = "What is saved. None: the order has ended.") \
    F (UINT, timeline, _, .since = 5, .doc = "Of an elastic job, whose newest version is saved; else 0.") \
    F (UINT, step, _, .since = 5, .doc = "Without a timeline: the version that is saved.") \
    F (BOOL, urgent, _, .since = 5, .doc = "A rank or a user waits for it.") \
    F (BOOL, wants_names, _, .since = 5, .doc = "The answer \"done\" names the chunks.")
RECORD_DECLARE (part_save, PART_SAVE)

#define PART_STATES(E) E (PART_WORKING, "working") E (PART_DONE, "done") E (PART_FAILED, "failed")
RECORD_ENUM (part_state, PART_STATES)

#define PART_SAVED(F) \
    F (UINT, number, _, .since = 5, .doc = "As in the order.") \
    F (UINT, shard, _, .since = 5, .max = 1023, .doc = "As in the order.") \
    F (ENUM, state, part_state, .since = 5, .doc = "done: the masters have all chunks of the part.") \
    F (STRING, text, _, .since = 5, .max = 300, .doc = "Why it has failed.") \
    F (UINT, stored, _, .since = 5, .unit = "bytes", .doc = "How much of it the masters have.") \
    F (UINT, busy_ms, _, .since = 5, .max = 1000000000, .unit = "ms", .doc = "For how long its chunks were on their way.") \
    F (UINT, first_round, _, .since = 5, .doc = "With a timeline: the oldest round that has led to one of its chunks; 0: none.") \
    F (UINT, last_round, _, .since = 5, .doc = "The newest one.") \
    F (BYTES, names, _, .since = 5, .max = 4194304, .doc = "The names of its chunks, 32 bytes each, tensor after tensor. The last chunk of a tensor is filled up with zeros.")
RECORD_DECLARE (part_saved, PART_SAVED)

/*  A request to "shard" on the same worker. The reply is a part_chunk or a failure. */
#define PART_CHUNK_GET(F) \
    F (KEY, node, _, .doc = "The worker that has given the order. It must belong to the job.") \
    F (RECORD, tensor, part_tensor, .doc = "The parameters.") \
    F (UINT, timeline, _, .doc = "As in the order.") \
    F (UINT, step, _, .doc = "As in the order.") \
    F (UINT, chunk, _, .doc = "Which chunk.")
RECORD_DECLARE (part_chunk_get, PART_CHUNK_GET)

/*  A request of "shard" to "task_files" on the same worker. The reply is a part_chunk or a failure. */
#define PART_CHUNK_FETCH(F) F (KEY, name, _, .doc = "Of a chunk of a checkpoint on the masters.")
RECORD_DECLARE (part_chunk_fetch, PART_CHUNK_FETCH)

#define PART_CHUNK(F) \
    F (BYTES, data, _, .max = 262144, .doc = "The parameters.") \
    F (UINT, round, _, .doc = "With a timeline: the last round that was closed; 0: none.")
RECORD_DECLARE (part_chunk, PART_CHUNK)

/* clang-format on */
