/*  replica - messages between the two copies of a part

    Ids: 400-419. They use the data lane, and the answer to each is a chunk_result with its ticket.

        replica_update, replica_state   the copy in use keeps the second copy up to date
        replica_probe                   asks whether one of these has arrived
        replica_complete                the second copy has everything now
        replica_result                  a copy that is no longer in use hands over a result
        replica_claim                   after a restart: which saved state is newer?
*/
#pragma once

#include "actors/protocol/data.h"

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
    F (ENUM, codec, data_codec, .doc = "How the payload, the mean gradient, is encoded.") \
    F (ENUM, result_codec, data_codec, .doc = "How the sender has encoded the result.") \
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
    F (RECORD, head, replica_head, .doc = "The receiver.")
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

/* clang-format on */
