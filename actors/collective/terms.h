/*  terms - what the members of a communicator say to each other

    The *terms* of a call are what must be equal on all members. The head of each parcel repeats them,
    so the receiver notices a call that does not match before it uses any data.
*/
#pragma once

#include "runtime/record/record.h"

/* clang-format off */
#define COMM_OPERATIONS(E) \
    E (COMM_ALL_REDUCE, "all_reduce") \
    E (COMM_REDUCE, "reduce") \
    E (COMM_REDUCE_SCATTER, "reduce_scatter") \
    E (COMM_BROADCAST, "broadcast") \
    E (COMM_ALL_GATHER, "all_gather") \
    E (COMM_GATHER, "gather") \
    E (COMM_SCATTER, "scatter") \
    E (COMM_ALL_TO_ALL, "all_to_all") \
    E (COMM_BARRIER, "barrier") \
    E (COMM_SEND, "send") \
    E (COMM_RECEIVE, "receive")
RECORD_ENUM (comm_operation, COMM_OPERATIONS)

/*  The next two have the values of nexus_type_t and nexus_reduction_t. */
#define COMM_TYPES(E) \
    E (COMM_FLOAT32, "float32") \
    E (COMM_FLOAT64, "float64") \
    E (COMM_FLOAT16, "float16") \
    E (COMM_BFLOAT16, "bfloat16") \
    E (COMM_INT32, "int32") \
    E (COMM_INT64, "int64") \
    E (COMM_INT8, "int8") \
    E (COMM_UINT8, "uint8") \
    E (COMM_INT16, "int16") \
    E (COMM_BOOL, "bool")
RECORD_ENUM (comm_type, COMM_TYPES)

#define COMM_REDUCTIONS(E) \
    E (COMM_SUM, "sum") \
    E (COMM_MEAN, "mean") \
    E (COMM_MAX, "max") \
    E (COMM_OR, "or") \
    E (COMM_MIN, "min") \
    E (COMM_PRODUCT, "product") \
    E (COMM_AND, "and") \
    E (COMM_XOR, "xor")
RECORD_ENUM (comm_reduction, COMM_REDUCTIONS)

/*  A field that an operation does not have is 0. */
#define COMM_TERMS(F) \
    F (ENUM, operation, comm_operation, .doc = "What the call does.") \
    F (ENUM, type, comm_type, .doc = "Of the elements.") \
    F (ENUM, reduction, comm_reduction, .doc = "How they are combined.") \
    F (UINT, root, _, .doc = "A member.") \
    F (INT, tag, _, .doc = "Of send and receive.") \
    F (UINT, count, _, .doc = "Elements, if all members know their number.") \
    F (UINT, counts, _, .doc = "Digest of the members' counts, if all members know them.")
RECORD_DECLARE (comm_terms, COMM_TERMS)

#define COMM_KINDS(E) \
    E (COMM_READY, "ready")     /* the sender has started the collective */ \
    E (COMM_GO, "go")           /* all members have, or: a receive matches the offer */ \
    E (COMM_DATA, "data")       /* a piece of a stream */ \
    E (COMM_GRANT, "grant")     /* the sender has used that many pieces of a stream */ \
    E (COMM_LATE, "late")       /* text names the members that have not started */ \
    E (COMM_ABORT, "abort")     /* the call has failed */ \
    E (COMM_BROKEN, "broken")   /* the same, and all later collectives fail */ \
    E (COMM_MESSAGE, "message") /* a send with all its data */ \
    E (COMM_OFFER, "offer")     /* a send whose data waits for the receive */ \
    E (COMM_CREDIT, "credit")   /* the sender has used count bytes of messages */ \
    E (COMM_PROBE, "probe")     /* the sender waits: it wants to know if the communicator ends */ \
    E (COMM_CLOSED, "closed")   /* the sender has destroyed the communicator */
RECORD_ENUM (comm_kind, COMM_KINDS)

#define COMM_ID(F) \
    F (UINT, name, _, .doc = "Digest of the name.") \
    F (UINT, members, _, .doc = "Digest of the list of ranks.") \
    F (UINT, attempts, _, .doc = "Digest of their attempts: a restarted rank is another member.") \
    F (UINT, instance, _, .doc = "Communicators that the rank has made before with all three.")
RECORD_DECLARE (comm_id, COMM_ID)

enum { COMM_TEXT_MAX = 340 };

#define COMM_HEAD(F) \
    F (ENUM, kind, comm_kind, .doc = "What the parcel means.") \
    F (RECORD, id, comm_id, .doc = "The communicator.") \
    F (UINT, number, _, .doc = "Of the collective in the communicator, or of the send at its sender.") \
    F (RECORD, terms, comm_terms, .doc = "Of the sender's call.") \
    F (UINT, layout, _, .doc = "Digest of which members share a worker.") \
    F (UINT, stream, _, .doc = "Which stream of the sender's call.") \
    F (UINT, piece, _, .doc = "Which piece of the stream.") \
    F (UINT, count, _, .doc = "Elements of the whole stream.") \
    F (UINT, code, _, .max = NEXUS_CODES - 1, .doc = "Of a failure.") \
    F (STRING, text, _, .max = COMM_TEXT_MAX, .doc = "Its reason.")
RECORD_DECLARE (comm_head, COMM_HEAD)
/* clang-format on */

/*  A part of a member's memory. */
typedef struct {
    void *data;
    size_t count; /* elements */
} comm_buffer_t;

/*  What a member passes to a call. A field that an operation does not have is 0. */
typedef struct {
    comm_terms_t terms;
    comm_buffer_t input, output;
    const comm_buffer_t *inputs, *outputs; /* by member */
    int64_t peer;                          /* a member; of a receive, -1: any */
} comm_arguments_t;

/*  Returns the bytes of one element. */
size_t terms_size (int type);
bool terms_is_collective (const comm_terms_t *terms);
bool terms_equal (const comm_terms_t *a, const comm_terms_t *b);

/*  Returns a digest that continues the given one with a number. Digests begin at 0. */
uint64_t terms_digest (uint64_t digest, uint64_t number);

/*  Writes a text such as "reduce (sum of 10 float32, root 2)", and returns it. */
enum { TERMS_TEXT_MAX = 100 };
const char *terms_describe (const comm_terms_t *terms, char text[TERMS_TEXT_MAX]);
