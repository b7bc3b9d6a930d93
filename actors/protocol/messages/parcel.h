/*  parcel - the messages between the ranks of a job, which the forwarders of workers pass on

    All use the data lane, so they keep their order. Ids: 460-479.
    docs/internals/communicators.md describes the protocol.
*/
#pragma once

#include "runtime/message.h"

enum { PARCEL_DATA_MAX = 1 << 20, PARCEL_HEAD_MAX = 512 };

/* clang-format off */

/*  The place of a parcel in the stream from one rank to another one. */
#define PARCEL_LABEL(F) \
    F (UINT, rank, _, .since = 2, .max = 4095, .doc = "To the forwarder: the receiver. From it: the sender.") \
    F (UINT, attempt, _, .since = 2, .doc = "Incarnation of that rank.") \
    F (UINT, number, _, .since = 2, .doc = "How many parcels the sender has sent to the receiver before.") \
    F (UINT, received, _, .since = 2, .doc = "How many it has received from there.") \
    F (UINT, pass, _, .since = 2, .doc = "How often it has begun to repeat parcels.")
RECORD_DECLARE (parcel_label, PARCEL_LABEL)

/*  From a rank to "forwarder" on the worker of the receivers, and from there to each of them. The
    payload is the data. */
#define PARCEL(F) \
    F (STRING, job_id, _, .since = 2, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .since = 2, .max = 4095, .doc = "The sender.") \
    F (UINT, session, _, .since = 2, .doc = "As the sender's parcel_neighbours says. Only equal sessions talk.") \
    F (RECORDS, labels, parcel_label, .since = 2, .max = 4096, .doc = "One for each receiver.") \
    F (BYTES, head, _, .since = 2, .max = PARCEL_HEAD_MAX, .doc = "For the communicator.") \
    F (BOOL, urgent, _, .since = 2, .doc = "The sender wants a receipt at once.") \
    F (BOOL, probe, _, .since = 2, .doc = "It has no content, and asks whether all parcels before this number have arrived.")
RECORD_DECLARE (parcel, PARCEL)

/*  From a rank to "forwarder" on its own worker, and from there to the sender of the parcels. */
#define PARCEL_RECEIPT(F) \
    F (STRING, job_id, _, .since = 2, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .since = 2, .max = 4095, .doc = "The rank that has received the parcels.") \
    F (UINT, session, _, .since = 2, .doc = "As in the parcels.") \
    F (RECORD, label, parcel_label, .since = 2, .doc = "Without a number. The pass is that of the parcel that has shown a gap.") \
    F (BOOL, missing, _, .since = 2, .doc = "The next parcel was lost: repeat it and all later ones.") \
    F (BOOL, closed, _, .since = 2, .doc = "The rank has left this session.")
RECORD_DECLARE (parcel_receipt, PARCEL_RECEIPT)

/*  From a rank to "forwarder" on its own worker, until a parcel_neighbours answers. */
#define PARCEL_ATTACH(F) \
    F (STRING, job_id, _, .since = 2, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .since = 2, .max = 4095, .doc = "Rank.") \
    F (INT, joined_ns, _, .since = 2, .doc = "On the monotonic clock. A later time begins a new session.") \
    F (UINT, place, _, .since = 2, .doc = "Of its side of a ring, in its shared memory; 0: it wants messages.") \
    F (KEY, bell, _, .since = 2, .doc = "The name of the socket that wakes it.") \
    F (KEY, ticket, _, .since = 2, .flags = RECORD_SECRET, .doc = "What other ranks must send to that socket with their memory.")
RECORD_DECLARE (parcel_attach, PARCEL_ATTACH)

#define PARCEL_NEIGHBOUR(F) \
    F (UINT, rank, _, .since = 2, .max = 4095, .doc = "Rank.") \
    F (UINT, attempt, _, .since = 2, .doc = "Incarnation.") \
    F (KEY, bell, _, .since = 2, .doc = "As in its parcel_attach.") \
    F (KEY, ticket, _, .since = 2, .flags = RECORD_SECRET, .doc = "As in its parcel_attach.")
RECORD_DECLARE (parcel_neighbour, PARCEL_NEIGHBOUR)

/*  From "forwarder" to an attached rank; again when another rank of the worker attaches. */
#define PARCEL_NEIGHBOURS(F) \
    F (INT, joined_ns, _, .since = 2, .doc = "As in the parcel_attach.") \
    F (UINT, session, _, .since = 2, .doc = "How many earlier joins of this attempt have attached.") \
    F (UINT, place, _, .since = 2, .doc = "As in the parcel_attach.") \
    F (UINT, ring, _, .since = 2, .doc = "The place of the worker's side of the ring, which has all later parcels; 0: they are messages.") \
    F (RECORDS, neighbours, parcel_neighbour, .since = 2, .max = 4096, .doc = "The other ranks of this job, session and worker that share memory.")
RECORD_DECLARE (parcel_neighbours, PARCEL_NEIGHBOURS)

/* clang-format on */

/*  A parcel for one receiver, as a ring in shared memory has it. The label names the sender. */
typedef struct {
    parcel_label_t label;
    uint64_t session;
    uint8_t urgent, probe;
    uint8_t head[PARCEL_HEAD_MAX];
} parcel_note_t;

enum { PARCEL_NOTE_MIN = offsetof (parcel_note_t, head) };

/*  Fills in the note, and returns how many of its bytes count. */
size_t parcel_write_note (const parcel_t *parcel, const parcel_label_t *label,
                          parcel_note_t *ret_note);
