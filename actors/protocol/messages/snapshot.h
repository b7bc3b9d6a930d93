/*  snapshot - messages about snapshots of the ledger

    A snapshot is a file (storage/tables.h, tables_copy) with the whole ledger at one log index. A
    master whose Raft log is too far behind fetches the leader's snapshot. Ids: 140-149.
*/
#pragma once

#include "runtime/message.h"

/* clang-format off */

/*  Reads a chunk of a snapshot. A request to "snapshots" on any master. The reply is a
    snapshot_chunk, delayed so that snapshots do not exceed their bandwidth, or a failure.
    NEXUS_NOT_FOUND: the snapshot does not exist (any more). */
#define SNAPSHOT_READ(F) \
    F (UINT, index, _, .doc = "Of the copy, with hash; 0: the newest.") \
    F (KEY, hash, _, .doc = "Of the copy.") \
    F (UINT, offset, _, .doc = "The offset at which the chunk begins.") \
    F (UINT, size, _, .max = 65536, .unit = "bytes", .doc = "How much at most; 0: only what the copy is.")
RECORD_DECLARE (snapshot_read, SNAPSHOT_READ)

#define SNAPSHOT_CHUNK(F) \
    F (UINT, index, _, .doc = "The copy holds everything up to this log index.") \
    F (UINT, term, _, .doc = "The term of that entry; 0, as is size: it is not the newest any more.") \
    F (UINT, size, _, .unit = "bytes", .doc = "Of the whole copy.") \
    F (KEY, hash, _, .doc = "BLAKE2b-256 of all of the copy but its last 32 bytes, which say the same.") \
    F (UINT, offset, _, .doc = "Where data begins.") \
    F (BYTES, data, _, .max = 65536, .doc = "Shorter than asked for at the end only.")
RECORD_DECLARE (snapshot_chunk, SNAPSHOT_CHUNK)

/*  Fetches the leader's snapshot. "election" sends it to "snapshots" on the same master, and
    repeats it while this master needs the snapshot. */
#define SNAPSHOT_FETCH(F) \
    F (KEY, from, _, .doc = "The leader.") \
    F (UINT, index, _, .doc = "What its copy covers.") \
    F (UINT, term, _, .doc = "The term of that entry.")
RECORD_DECLARE (snapshot_fetch, SNAPSHOT_FETCH)

/*  Reports that a snapshot is durable on this master. "snapshots" sends it to "election" at the
    start, and after it has made or fetched a snapshot. */
#define SNAPSHOT_STORED(F) \
    F (UINT, index, _, .doc = "What it covers.") \
    F (UINT, term, _, .doc = "The term of that entry.") \
    F (BOOL, fetched, _, .doc = "It is another master's.")
RECORD_DECLARE (snapshot_stored, SNAPSHOT_STORED)

/*  Makes a snapshot now. A request to "snapshots" on the same master. The reply is a snapshot_chunk
    without data. */
#define SNAPSHOT_MAKE(F) \
    F (UINT, index, _, .doc = "One that covers at least this will do.")
RECORD_DECLARE (snapshot_make, SNAPSHOT_MAKE)

/*  Replaces the ledger by the durable snapshot, because the Raft log begins after it. "election"
    sends it to "ledger". The answer is an applied. */
#define LEDGER_RESTORE(F) \
    F (UINT, index, _, .doc = "What it covers.")
RECORD_DECLARE (ledger_restore, LEDGER_RESTORE)

/* clang-format on */
