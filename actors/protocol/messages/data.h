/*  data - messages between ranks and aggregators

    The messages of the data plane. Ids: 64-75. Those with data use the data lane.

    A tensor is divided into chunks of aggregation.chunk_size, measured as float32: each chunk has
    chunk_size / 4 elements, the last one may have fewer. With S = aggregation.shards, chunk c
    belongs to part c modulo S. The shards i and i + S are copies of part i; the members use the
    first copy that is ready.

    A round is what is computed, and a push is about one chunk of it:

        (job, operation, tensor, step, chunk)   the round
        (member, incarnation)                   contributes to it: once
        (shard, generation)                     computes it

    The members of a shard are ranks and relays. A relay is a shard itself, and contributes the sum
    of the ranks of a worker or of a site (actors/aggregator/level.h). A member is named by its
    lowest rank.

    The terms of a step name its group, and all ranks must use the same terms. So a job changes its
    members at the first step for which its ranks name another group.

    Ranks of one worker may add their contributions among themselves, with NCCL. Then one of them
    pushes the sum, and the others push without a payload: chunk_push.combined.

    The epoch is not part of the key: an epoch changes only incarnations and generations, and the
    shard checks each of these.

        all_reduce, broadcast, barrier
                    step is the program's. In a broadcast only root sends a payload.
        update      Trains the parameters with this tensor's name. Step 0 sets them to those of rank 0.
                    Step s adds an update, and its result is version s of the parameters.

    No time limit decides that data was lost, because a link may be slow. A question travels behind the
    data that it asks about, and its answer behind the result. So the pushes between two actors must
    keep their order, and so must the results. The answer "sent" to an open push shows that its result
    was lost: the member asks again with `lost`, and gets it.

    The first model

    A rank that has version 0 of a chunk already sends no payload, and gets none. With and without a timeline:

    1. It offers the chunk: "hold" of step 0 with is_first. The shard answers "wanted" to one member,
       which sends "result", in a codec of 16 bits if that loses nothing. Then all get "done". What the
       shard has read from disk gives way.
    2. It reads the chunk with its hash. If that is the hash of the newest version, the answer has
       is_change and no payload. A read that has waited for step 1 gets "sent".
    3. If the second copy is on its worker, it sends that one "result" with is_first.

    A rank that lacks the chunk only reads; without a timeline it contributes to step 0 instead.

    Elastic merges

    An update whose terms have a timeline is a merge of an elastic job. Each
    chunk has its own version. Ranks need to agree only on terms.count; terms.group is not used.
    Each push says what the rank has of the chunk: base_version, and hash (0: it has nothing).

        step  mode        payload     meaning
        0     contribute  parameters  Sets version 0, unless the shard has the chunk in this timeline.
        0     read        none        Gets the newest version; "missing" if the shard has none, and
                                      no rank has offered the tensor lately.
        0     hold        none        Offers the rank's version to a shard that is new. The answer is
                                      "wanted", or "done" without parameters.
        1     contribute  difference  base - sent, not multiplied by weight, in any codec. With weight
                                      0 there is no payload. Also has round, sequence, grace_us and
                                      expected. A rank has one open merge of a tensor at a time.
        any   ask         none        As in other rounds, with all fields of the contribution.
        any   result      parameters  The rank's base, not encoded, after the answer "wanted".

    A shard that lacks the chunk, or has a lower version than the rank, answers "wanted" to a hold,
    and to a contribution or question of step 1. The rank sends the same push in the mode "result".
    The answer to that is "done" in step 0. In step 1 it is "missing": the rank contributes again.

    A contribution whose round is above the chunk's last closed round joins the open round. That
    closes when all expected ranks that still run have delivered, or grace_us after its first push.
    A rank that has missed this time is not awaited in the other chunks of that round. The shard
    applies the mean, weighted by weight, with terms.update of the highest round's first push. The
    version grows by 1, unless all weights are 0. Any other contribution is late: it is answered
    without a wait, and counts in the next round. (member, incarnation, sequence) counts at most once.

    A contribution with a weight is rejected if its base is more than MERGE_AGE_MAX versions old, or
    older than the version that the shard has taken from a rank. It is answered all the same.

    "done" has the newest version in step. Both copies have it, and the contribution. The payload is:

        is_change false   the parameters, not encoded; they may be in shared memory
        is_change true    `changes` encoded changes of codec_bound bytes each, the oldest first. The
                          rank decodes each and adds it to its base. With 0 changes there is no
                          payload: the base is the newest version.

    The shard sends changes only if base_version and hash are those of a version that it remembers.
    A hash costs more than the rest of a push, so a rank omits it after an answer with needs_no_hash.
    Other answers have the hash, which the rank repeats while its base is unchanged.

    A rank whose shard is in another site first sends its contribution to the relay of its site. That
    joins contributions with the same round and base into a collection: one push with their weighted mean,
    the sum of their weights, and their names in `collected`. The shard counts all of them or none, and
    answers once. It answers "alone" if it has one of them already, or cannot take the collection. After any
    answer of the relay except "done" and "pending", or after none, the rank goes to the shard.

    A higher timeline replaces the tensor, except in a read. A lower one is refused with
    NEXUS_CONFLICT, and NaN or infinity with NEXUS_INVALID. A tensor that was read from disk and not
    merged since gives way to a rank that sets it, in any timeline.
*/
#pragma once

#include "actors/protocol/messages/job.h"
#include "runtime/message.h"

/* clang-format off */

#define DATA_OPERATIONS(E) \
    E (OPERATION_ALL_REDUCE, "all_reduce") \
    E (OPERATION_BROADCAST, "broadcast") \
    E (OPERATION_BARRIER, "barrier") \
    E (OPERATION_UPDATE, "update")
RECORD_ENUM (data_operation, DATA_OPERATIONS)

/*  Has the same order as nexus_reduction_t. */
#define DATA_REDUCTIONS(E) \
    E (REDUCTION_SUM, "sum") \
    E (REDUCTION_MEAN, "mean") \
    E (REDUCTION_MAX, "max") \
    E (REDUCTION_OR, "or") /* of the bits */ \
    E (REDUCTION_MIN, "min")
RECORD_ENUM (data_reduction, DATA_REDUCTIONS)

/*  Payloads of merges have one more codec than jobs and terms, whose readers of 0.4.0 would reject it. */
#define CODEC_INT2 ((data_codec_t)(CODEC_TOP_K + 1))
#define PAYLOAD_CODECS(E) DATA_CODECS (E) E (CODEC_INT2, "int2")
extern const record_choices_t payload_codec_choices;

enum { TENSOR_NAME_MAX = 100, TENSOR_DIMENSIONS_MAX = 8 };
enum { MERGE_AGE_MAX = 4 }; /* versions */
#define TENSOR_COUNT_MAX (UINT64_C (1) << 34)

#define UPDATE_TERMS(F) \
    F (ENUM, optimizer, optimizer, .doc = "What is done with the mean gradient.") \
    F (REAL, learning_rate, _, .doc = "Its learning rate.") \
    F (REAL, momentum, _, .doc = "Its momentum; of Adam: beta1.") \
    F (REAL, weight_decay, _, .doc = "Its weight decay.") \
    F (REAL, beta2, _, .doc = "Of Adam; 0: 0.999.") \
    F (REAL, epsilon, _, .doc = "Of Adam; 0: 1e-8.")
RECORD_DECLARE (update_terms, UPDATE_TERMS)

/*  What all ranks must agree on. */
#define ROUND_TERMS(F) \
    F (ENUM, operation, data_operation, .doc = "Which operation.") \
    F (STRING, tensor, _, .max = 100, .doc = "Name of the tensor.") \
    F (UINT, step, _, .doc = "See the operation.") \
    F (ENUM, type, data_type, .doc = "Type of the elements.") \
    F (INTS, shape, _, .max = 8, .doc = "Its dimensions.") \
    F (UINT, count, _, .max = 17179869184, .doc = "Elements of the whole tensor.") \
    F (ENUM, reduction, data_reduction, .doc = "Of an all_reduce.") \
    F (UINT, root, _, .max = 6143, .doc = "Of a broadcast.") \
    F (ENUM, codec, data_codec, .doc = "How contributions and results may be encoded between workers.") \
    F (RECORD, update, update_terms, .doc = "Of an update.") \
    F (UINT, group, _, .since = 2, .max = 4096, .doc = "Who takes part. Group n has the ranks below n; 0: the ranks of the view in which the step begins.") \
    F (UINT, timeline, _, .since = 2, .doc = "Of a merge in an elastic job: at least 1, and higher after each restore. 0: any other round.")
RECORD_DECLARE (round_terms, ROUND_TERMS)

#define PUSH_MODES(E) \
    E (PUSH_CONTRIBUTE, "contribute") /* the payload is the contribution */ \
    E (PUSH_ASK, "ask")       /* asks for the state of this member's contribution */ \
    E (PUSH_READ, "read")     /* asks for a result without contributing. Of an update, step is 0 for the newest version, or a version + 1 */ \
    E (PUSH_HOLD, "hold")     /* says that this member has the result, which the shard may have lost */ \
    E (PUSH_RESULT, "result") /* the payload is that result, because the shard wants it */ \
    /* Not used: */ \
    E (PUSH_MIRROR, "mirror") E (PUSH_STATE, "state") E (PUSH_COPIED, "copied") \
    E (PUSH_COMPLETE, "complete") E (PUSH_CLAIM, "claim")
RECORD_ENUM (push_mode, PUSH_MODES)

#define CHUNK_STATUSES(E) \
    E (CHUNK_DONE, "done")       /* the payload is the result; or what was pushed is accepted */ \
    E (CHUNK_PENDING, "pending") /* the contribution was received; text says which ranks are missing */ \
    E (CHUNK_MISSING, "missing") /* the shard does not have it: send the contribution; there are no parameters yet */ \
    E (CHUNK_SENT, "sent")       /* the result is on its way */ \
    E (CHUNK_WANTED, "wanted")   /* the shard needs the data: send it */ \
    E (CHUNK_STALE, "stale")     /* incarnation, generation or key differ from those that the shard knows: retry later */ \
    E (CHUNK_REFUSED, "refused") /* permanent error: see code and text */ \
    E (CHUNK_ALONE, "alone")     /* a combined contribution or a collection is not accepted: send the own one */
RECORD_ENUM (chunk_status, CHUNK_STATUSES)

#define COLLECTED_PUSH(F) \
    F (UINT, member, _, .max = 4095, .doc = "The rank.") \
    F (UINT, incarnation, _, .doc = "Its process.") \
    F (UINT, sequence, _, .min = 1, .def = "1", .doc = "Its contribution.")
RECORD_DECLARE (collected_push, COLLECTED_PUSH)

#define CHUNK_PUSH(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, epoch, _, .doc = "Epoch of the sender's view. Tells whether ranks that the shard does not know are new, or have left.") \
    F (RECORD, terms, round_terms, .doc = "The round.") \
    F (UINT, chunk, _, .doc = "Which chunk of the tensor.") \
    F (ENUM, mode, push_mode, .doc = "What this says about it.") \
    F (UINT, shard, _, .max = 6143, .doc = "The shard that it is for.") \
    F (UINT, generation, _, .doc = "Incarnation of that shard.") \
    F (UINT, member, _, .max = 6143, .doc = "The sender: its lowest rank.") \
    F (UINT, incarnation, _, .doc = "Of the sender: changes when one of its ranks is replaced.") \
    F (UINT, ticket, _, .doc = "A number that the answers repeat.") \
    F (REAL, weight, _, .doc = "Sum of the weights of its ranks, in a mean.") \
    F (ENUM, codec, payload_codec, .doc = "How the payload is encoded.") \
    F (UINT, place, _, .doc = "Where the payload is in shared memory; 0: in this message.") \
    F (UINT, size, _, .max = 16777216, .unit = "bytes", .doc = "Its size there.") \
    F (BOOL, has_base, _, .doc = "The sender has the version before: the answer may be the change to it.") \
    F (BOOL, restored, _, .doc = "Not used.") \
    F (BOOL, lost, _, .doc = "Of a question: the result was lost if it was sent already.") \
    F (ENUM, result_codec, data_codec, .doc = "Not used.") \
    F (STRING, fault, _, .max = 300, .doc = "From a relay, instead of data: how the calls of its ranks differ.") \
    F (UINT, hash, _, .since = 1, .doc = "chunk_hash of the parameters that the rank has, with a timeline or if the job verifies them now; else 0.") \
    F (UINT, combined, _, .since = 1, .doc = "0: this member contributes alone. Else the incarnation of the relay that it is for: the members of the relay have added their contributions. One of them sends the sum, the others send no payload.") \
    F (BOOL, announces, _, .since = 2, .doc = "Of a question with combined: the rank waits for the other members of the relay, to add this call with them. It is no contribution.") \
    F (UINT, round, _, .since = 2, .doc = "With a timeline: the coordinator's number of the round that this contribution is for.") \
    F (UINT, sequence, _, .since = 2, .doc = "With a timeline: counts this process's merges of the tensor, from 1.") \
    F (UINT, base_version, _, .since = 2, .doc = "With a timeline: the version of this chunk that the rank has.") \
    F (UINT, grace_us, _, .since = 2, .max = 3600000000, .unit = "us", .doc = "With a timeline: how long the round waits after its first contribution.") \
    F (BYTES, expected, _, .since = 2, .max = 512, .doc = "With a timeline: the ranks that the round waits for. Rank r is bit r % 8 of byte r / 8.") \
    F (RECORDS, collected, collected_push, .since = 3, .max = 4096, .doc = "With a timeline, from the relay of a site: the contributions whose mean this is.") \
    F (BOOL, wants_int2, _, .since = 4, .doc = "Of a merge: the result is in int2 if all members of the round say this. No other member gets that codec.") \
    F (UINT, release, _, .since = 5, .flags = RECORD_RELEASE, .doc = "The release of the rank's library; from a relay: the newest one of its members. 0: not known.") \
    F (BOOL, is_repeated, _, .since = 5, .doc = "Of a read: it was sent before, so the answer is only \"sent\".") \
    F (BOOL, is_first, _, .since = 5, .doc = "Of step 0 of an update: the ranks that have version 0 offer it, and the aggregator asks one of them.")
RECORD_DECLARE (chunk_push, CHUNK_PUSH)

#define CHUNK_RESULT(F) \
    F (UINT, epoch, _, .doc = "Epoch of the shard's view. For diagnosis only.") \
    F (UINT, ticket, _, .doc = "As in the push; 0: the shard says that it has started.") \
    F (UINT, shard, _, .max = 6143, .doc = "The shard that answers.") \
    F (UINT, generation, _, .doc = "Its incarnation.") \
    F (UINT, start, _, .doc = "Chosen at random at each start of the shard: another one means that it has lost what it had.") \
    F (ENUM, status, chunk_status, .doc = "The state of the contribution.") \
    F (UINT, code, _, .max = 64, .doc = "A nexus_code_t, if refused.") \
    F (STRING, text, _, .max = 300, .doc = "An explanation for users.") \
    F (UINT, step, _, .doc = "The step whose result this is. May be higher than that of the push.") \
    F (ENUM, codec, payload_codec, .doc = "How the payload is encoded.") \
    F (BOOL, is_change, _, .doc = "The payload must be added to the parameters of the version before.") \
    F (UINT, place, _, .doc = "Where the payload is in shared memory; 0: in this message.") \
    F (UINT, size, _, .max = 16777216, .unit = "bytes", .doc = "Its size there.") \
    F (BOOL, restored, _, .doc = "The parameters were read from disk after a restart, and no update has followed.") \
    F (BOOL, late, _, .doc = "The round was complete without this member. Its contribution counts in a later one.") \
    F (UINT, waited_us, _, .since = 1, .unit = "us", .doc = "How long the contribution of this member waited for those of others.") \
    F (BOOL, rejected, _, .since = 2, .doc = "With a timeline: the contribution does not count, because its base is too old.") \
    F (UINT, changes, _, .since = 2, .max = 8, .doc = "With a timeline and is_change: how many changes the payload has.") \
    F (BOOL, needs_no_hash, _, .since = 4, .doc = "With a timeline: this rank gets no changes at present, so its next push may have the hash 0.") \
    F (UINT, hash, _, .since = 5, .doc = "With a timeline: chunk_hash of this version, for the next push; 0: not said.")
RECORD_DECLARE (chunk_result, CHUNK_RESULT)

/*  How the ranks of a worker begin the sums that they compute themselves (actors/aggregator/shard/rendezvous.h). */
enum { SUMS_MAX = 256 };
#define SUM_OFFER(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, member, _, .max = 6143, .doc = "The rank.") \
    F (UINT, combined, _, .doc = "Incarnation of the relay, as in a chunk_push.") \
    F (UINT, start, _, .doc = "Start of the relay, as in a sum_order; 0: not known.") \
    F (BYTES, id, _, .max = 128, .doc = "From the lowest rank: the id under which the others connect.") \
    F (BOOL, has_id, _, .doc = "The rank has that id.") \
    F (STRING, fault, _, .max = 200, .doc = "Why this rank cannot take part; empty: it can.") \
    F (UINT, next, _, .doc = "The first number whose sum the rank does not know.") \
    F (INTS, sums, _, .max = 256, .doc = "All sums in which it will take part, and that have no number as far as it knows.") \
    F (BOOL, announces, _, .since = 2, .doc = "The rank announces its calls, and contributes only after its own sum has ended. Other ranks cannot take part.")
RECORD_DECLARE (sum_offer, SUM_OFFER)

#define SUM_ORDER(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, combined, _, .doc = "Incarnation of the relay.") \
    F (UINT, start, _, .doc = "Chosen at random at each start of the relay.") \
    F (BYTES, id, _, .max = 128, .doc = "The id under which the ranks connect; empty: not all ranks are there.") \
    F (STRING, fault, _, .max = 240, .doc = "Why the ranks contribute alone; empty: they need not.") \
    F (UINT, first, _, .doc = "Number of the first sum.") \
    F (INTS, sums, _, .max = 256, .doc = "What all ranks compute now, in this order.") \
    F (ENUM, codec, data_codec, .doc = "How sums are encoded for another worker now, if their round leaves that open.")
RECORD_DECLARE (sum_order, SUM_ORDER)

/* clang-format on */

/*  Returns the elements of a chunk when tensors are divided into chunks of that size. */
uint64_t chunk_elements (uint64_t chunk_bytes);
/*  Returns the number of chunks of a tensor; at least 1, also for an empty one. */
uint64_t chunk_total (uint64_t count, uint64_t chunk_bytes);
/*  Returns the elements of this chunk; 0 if there is no such chunk. */
uint64_t chunk_count (uint64_t count, uint64_t chunk_bytes, uint64_t chunk);

/*  Returns the name of a tensor for messages. The arrays of nexus_all_reduce and similar functions
    have none. */
static inline const char *data_tensor_name (const round_terms_t *terms)
{
    return terms->tensor && *terms->tensor ? terms->tensor : "(no name)";
}

/*  Returns a hash of the parameters in a chunk; never 0. */
uint64_t chunk_hash (const void *data, size_t size);

/*  Relays add contributions on their way to a shard (actors/aggregator/level.h). */
typedef enum { RELAY_NONE, RELAY_OF_WORKER, RELAY_OF_SITE, RELAY_KINDS } relay_kind_t;

/*  Returns the instance of the actor "shard" that runs this shard on its worker. The index of a
    relay is shard_relay_index (kind, part). */
uint64_t shard_instance (const char *job_id, uint64_t index);
enum { SHARD_RELAY = 2048 };
static inline uint64_t shard_relay_index (relay_kind_t kind, uint64_t part)
{
    return (uint64_t)kind * SHARD_RELAY + part;
}
