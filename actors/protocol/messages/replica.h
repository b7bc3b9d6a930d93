/*  replica - messages between the two copies of a part

    Ids: 400-429. They use the data lane, and the answer to each is a chunk_result with its ticket.

        replica_update, replica_state   the copy in use keeps the second copy up to date
        replica_probe                   asks whether one of these has arrived
        replica_late                    with a quorum: a gradient that counts in the next update
        replica_complete                the second copy has everything now
        replica_result                  a copy that is no longer in use hands over a result
        replica_claim                   after a restart: which saved state is newer?

    Of elastic merges (data.h). A stamp is a random number that names one state of a chunk.

        replica_merge_step              leads from one state to the next
        replica_merge_state             the whole state
        replica_merge_probe             asks whether the second copy has a state
*/
#pragma once

#include "actors/protocol/messages/data.h"

/* clang-format off */

#define REPLICA_HEAD(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, shard, _, .max = 6143, .doc = "The shard that it is for.") \
    F (UINT, generation, _, .doc = "Incarnation of that shard.") \
    F (UINT, ticket, _, .doc = "A number that the answers repeat.")
RECORD_DECLARE (replica_head, REPLICA_HEAD)

#define REPLICA_UPDATE(F) \
    F (RECORD, head, replica_head, .doc = "The receiver.") \
    F (RECORD, terms, round_terms, .doc = "The update.") \
    F (UINT, chunk, _, .doc = "Which chunk of the tensor.") \
    F (ENUM, codec, payload_codec, .doc = "How the payload, the mean gradient, is encoded.") \
    F (ENUM, result_codec, payload_codec, .doc = "How the sender has encoded the result.") \
    F (INTS, counted, _, .max = 4096, .doc = "With a quorum, by rank: the step of its last contribution that this version contains. Empty: not known.")
RECORD_DECLARE (replica_update, REPLICA_UPDATE)

#define REPLICA_STATE(F) \
    F (RECORD, head, replica_head, .doc = "The receiver.") \
    F (RECORD, terms, round_terms, .doc = "The update that led to this version.") \
    F (UINT, chunk, _, .doc = "Which chunk of the tensor.") \
    F (BOOL, restored, _, .doc = "The state was read from disk, and no update has followed.") \
    F (INTS, counted, _, .max = 4096, .doc = "As in a replica_update.")
RECORD_DECLARE (replica_state, REPLICA_STATE)

#define REPLICA_PROBE(F) \
    F (RECORD, head, replica_head, .doc = "The receiver.") \
    F (RECORD, terms, round_terms, .doc = "The update that led to the version.") \
    F (UINT, chunk, _, .doc = "Which chunk of the tensor.")
RECORD_DECLARE (replica_probe, REPLICA_PROBE)

#define REPLICA_COMPLETE(F) \
    F (RECORD, head, replica_head, .doc = "The receiver.") \
    F (UINT, start, _, .since = 2, .doc = "Of the receiver, as in its results: after a restart it has nothing. 0: not known.")
RECORD_DECLARE (replica_complete, REPLICA_COMPLETE)

#define REPLICA_RESULT(F) \
    F (RECORD, head, replica_head, .doc = "The receiver.") \
    F (RECORD, terms, round_terms, .doc = "The round.") \
    F (UINT, chunk, _, .doc = "Which chunk of the tensor.") \
    F (BOOL, is_offer, _, .doc = "There is no payload: the receiver asks for the result if it needs it.")
RECORD_DECLARE (replica_result, REPLICA_RESULT)

#define REPLICA_CLAIM(F) \
    F (RECORD, head, replica_head, .doc = "The receiver.") \
    F (UINT, progress, _, .doc = "Of the sender's saved state: the sum over all chunks of their version + 1.")
RECORD_DECLARE (replica_claim, REPLICA_CLAIM)

#define REPLICA_LATE(F) \
    F (RECORD, head, replica_head, .doc = "The receiver.") \
    F (STRING, tensor, _, .max = 100, .doc = "Name of the parameters.") \
    F (UINT, chunk, _, .doc = "Which chunk of them.") \
    F (UINT, member, _, .max = 4095, .doc = "The rank.") \
    F (UINT, step, _, .doc = "The update that it has missed.") \
    F (REAL, weight, _, .doc = "Its weight.") \
    F (ENUM, codec, payload_codec, .doc = "How the payload is encoded. Without one, the message asks whether it has arrived.")
RECORD_DECLARE (replica_late, REPLICA_LATE)

#define MERGE_TALLY(F) \
    F (UINT, member, _, .max = 4095, .doc = "The rank.") \
    F (UINT, incarnation, _, .doc = "Its process.") \
    F (UINT, sequence, _, .doc = "Its last contribution.") \
    F (BOOL, late, _, .doc = "That has missed its round.") \
    F (BOOL, rejected, _, .doc = "That does not count.")
RECORD_DECLARE (merge_tally, MERGE_TALLY)

#define MERGE_STEP(F) \
    F (UINT, before, _, .doc = "Stamp of the state to which the step applies.") \
    F (UINT, round, _, .doc = "The round that it closes. 0: it stores late contributions.") \
    F (RECORD, update, update_terms, .doc = "Of that round.") \
    F (REAL, weight, _, .doc = "Of the payload, which is a mean. 0: there is none.") \
    F (ENUM, codec, payload_codec, .doc = "How the payload is encoded.") \
    F (ENUM, result_codec, payload_codec, .doc = "How the change of the parameters is encoded.") \
    F (RECORDS, tallies, merge_tally, .max = 4096, .doc = "The contributions that it adds.")
RECORD_DECLARE (merge_step, MERGE_STEP)

/*  Its payload has the parameters, then the arrays that it names, in this order. */
#define MERGE_STATE(F) \
    F (UINT, version, _, .doc = "Of the parameters.") \
    F (UINT, first_version, _, .doc = "The version that a rank has given.") \
    F (UINT, round, _, .doc = "The last one that was closed.") \
    F (BOOL, restored, _, .doc = "The state was read from disk, and no step has followed.") \
    F (UINT, moments, _, .max = 2, .doc = "Arrays of the optimizer's state.") \
    F (BOOL, has_residual, _, .doc = "There is an array of what encoded changes have lost.") \
    F (REAL, late_weight, _, .doc = "Of the weighted sum of late contributions. 0: there is no such array.") \
    F (ENUM, codec, payload_codec, .doc = "How the last changes are encoded.") \
    F (INTS, hashes, _, .max = 8, .doc = "For each of these changes, the oldest first: chunk_hash of the version before it.") \
    F (RECORDS, tallies, merge_tally, .max = 4096, .doc = "The last contribution of each rank.")
RECORD_DECLARE (merge_state, MERGE_STATE)

#define MERGE_HEAD(F) \
    F (RECORD, head, replica_head, .doc = "The receiver.") \
    F (UINT, start, _, .doc = "Of the sender, as in a chunk_result.") \
    F (UINT, serial, _, .doc = "Counts its messages. The receiver ignores those that were overtaken.") \
    F (RECORD, terms, round_terms, .doc = "The tensor and its timeline.") \
    F (UINT, chunk, _, .doc = "Which chunk of the tensor.") \
    F (UINT, stamp, _, .doc = "Of the state that the receiver must have afterwards.")
RECORD_DECLARE (merge_head, MERGE_HEAD)

#define REPLICA_MERGE_STEP(F) \
    F (RECORD, about, merge_head, .doc = "The chunk.") \
    F (RECORD, step, merge_step, .doc = "What happens to it.")
RECORD_DECLARE (replica_merge_step, REPLICA_MERGE_STEP)

#define REPLICA_MERGE_STATE(F) \
    F (RECORD, about, merge_head, .doc = "The chunk.") \
    F (RECORD, state, merge_state, .doc = "Its state.")
RECORD_DECLARE (replica_merge_state, REPLICA_MERGE_STATE)

#define REPLICA_MERGE_PROBE(F) \
    F (RECORD, about, merge_head, .doc = "The chunk.")
RECORD_DECLARE (replica_merge_probe, REPLICA_MERGE_PROBE)

/* clang-format on */
