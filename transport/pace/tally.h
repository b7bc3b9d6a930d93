/*  tally - counts what a process sends to each peer, and what the bytes are for

    A link counts its messages, and the pacer adds what the kernel has counted on the sockets. The
    rows travel from links to their pacer, from the pacer of a rank to that of its worker, and from
    there to the worker's "meter". Each sender clears its rows, so they are never counted twice.

    Pure: no I/O, no clock.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/catalog.h"

enum { TALLY_ROWS_MAX = 16384 };

/* clang-format off */

#define BYTE_COUNTS(F) \
    F (UINT, sent, _, .unit = "bytes", .doc = "What TCP has sent, with retransmissions.") \
    F (UINT, rounds, _, .unit = "bytes", .doc = "Messages of the data plane: contributions, results, copies and parcels.") \
    F (UINT, repeated, _, .unit = "bytes", .doc = "Such messages that were sent before. They are not in rounds.") \
    F (UINT, files, _, .unit = "bytes", .doc = "Checkpoints, outputs and logs.") \
    F (UINT, tunnels, _, .unit = "bytes", .doc = "What the worker has forwarded as the host of tunnels.") \
    F (UINT, burst_bytes, _, .unit = "bytes", .doc = "Tensors that have arrived at a peer in large amounts ...") \
    F (UINT, burst_us, _, .unit = "us", .doc = "... and how long they were on their way.") \
    F (UINT, limited_bytes, _, .unit = "bytes", .doc = "Tensors that have arrived at a peer while more waited for the network ...") \
    F (UINT, limited_us, _, .unit = "us", .doc = "... and how long that took.")
RECORD_DECLARE (byte_counts, BYTE_COUNTS)

#define TALLY_ROW(F) \
    F (KEY, peer, _, .doc = "The node or rank at the far end.") \
    F (KEY, task, _, .doc = "The rank that has sent it; zero: this process.") \
    F (STRING, job_id, _, .max = 63, .doc = "The job; empty: the messages do not name it.") \
    F (UINT, actor, _, .doc = "Without a job: the instance of the actor that has sent them.") \
    F (RECORD, counts, byte_counts, .doc = "Since the last row.")
RECORD_DECLARE (tally_row, TALLY_ROW)

/*  To the local "pacer", and from there to "meter". */
#define TALLY_ROWS(F) F (RECORDS, rows, tally_row, .max = TALLY_ROWS_MAX, .doc = "New counts.")
RECORD_DECLARE (tally_rows, TALLY_ROWS)

/* clang-format on */

/*  Adds each count; a sum stops at UINT64_MAX. */
void byte_counts_add (byte_counts_t *self, const byte_counts_t *more);

/*  All zero is an empty tally. */
typedef struct {
    ARRAY (tally_row_t) rows; /* sorted; the tally owns the texts */
    uint64_t *hashes;         /* of large messages that were sent lately; or NULL */
    buffer_t scratch;
} tally_t;

/*  Adds the counts to the row with the same peer, task, job and actor. Ignores a row that would
    exceed TALLY_ROWS_MAX. */
void tally_add (tally_t *self, const tally_row_t *row);
/*  Counts a message of the data plane that was sent. size: what it took, without its payload. */
void tally_add_data (tally_t *self, const record_key_t *peer, const message_t *message,
                     size_t size);
/*  Counts a control message that was sent, if the catalog says that it carries files or logs. */
void tally_add_control (tally_t *self, const record_key_t *peer, const message_t *message,
                        const catalog_t *catalog);

/*  Returns the rows. They are valid until the tally changes. */
tally_rows_t tally_list (const tally_t *self);
/*  Removes all rows. */
void tally_clear (tally_t *self);
void tally_free (tally_t *self);
