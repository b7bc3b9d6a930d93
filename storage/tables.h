/*  tables - stores the cluster's state in ordered key/value tables

    A small set of named tables. Each is an ordered map from bytes to bytes, with one writer and
    any number of readers, which see the state at one moment and never block others. There are two
    backings, which behave the same: LMDB (production) and memory (simulator and unit tests).

    Caveats. A transaction belongs to the thread that began it. A reader sees the state from when
    it began, and LMDB cannot reuse those pages: end it before you wait for anything. Pointers
    that a read returns are valid until the transaction ends (in a write transaction, until its
    next write).

    Durability with LMDB:
    - tables_open: commits are flushed. A power failure can undo the last commit, always
      completely (MDB_NOMETASYNC);
    - tables_open_cache: for data that can be rebuilt from a snapshot and the Raft log. Nothing
      is flushed (MDB_NOSYNC), so the data survives the end of the process, but not a crash of
      the machine. It is reused only after a clean close, or if the machine has not rebooted
      since. Otherwise, or if a row is damaged, the tables are rebuilt from the file
      DIR/snapshot. The ledger stores its applied index in the same transaction, and later
      entries of the Raft log are applied again.

    Snapshots. tables_copy writes the state of all tables at one moment to a file: compacted, in
    LMDB's format, followed by a trailer with a checksum of the whole file. The file is either
    complete or does not exist. tables_replace replaces the content of all tables with such a
    file.
*/
#pragma once

#include "runtime/buffer.h"
#include "runtime/error.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef struct tables tables_t;
typedef struct tables_txn tables_txn_t;

typedef struct {
    const void *data;
    size_t size;
} slice_t;

/*  Opens durable tables. names: the tables, which functions address by position; missing ones
    are created. Creates dir if its parent exists. Returns NULL with an error that names the
    directory and says what to do (permissions, space, a second process). */
tables_t *tables_open (const char *dir, size_t map_size, const char *const *names, size_t count,
                       nexus_error_t *error);

/*  The source of a cache's content. */
typedef enum {
    TABLES_KEPT,      /* it was valid and is reused */
    TABLES_FROM_COPY, /* it was missing or invalid, and was rebuilt from DIR/snapshot */
    TABLES_EMPTY,     /* the same, but there is no snapshot */
    TABLES_MENDED     /* it was damaged, and was rebuilt from DIR/snapshot, if any */
} tables_origin_t;

/*  Opens a cache (see above). Borrows names. ret_origin may be NULL. Fails if the snapshot is
    needed and damaged. */
tables_t *tables_open_cache (const char *dir, size_t map_size, const char *const *names,
                             size_t count, tables_origin_t *ret_origin, nexus_error_t *error);
/*  Opens a snapshot file read-only. The file must not change. It must have the first table. Others
    that it lacks are empty, because an earlier release may have written it. */
tables_t *tables_open_copy (const char *file, const char *const *names, size_t count,
                            nexus_error_t *error);
tables_t *tables_open_memory (const char *const *names, size_t count);
void tables_close (tables_t **self_p);

/*  Begins a transaction. A writer waits until the previous one ends. Returns NULL with an error
    if the backing fails. */
tables_txn_t *tables_begin (tables_t *self, bool write, nexus_error_t *error);
/*  Commits and ends the transaction. On failure none of its changes remain. After a failed
    commit the tables reject all writes, because the state of the disk is unknown. */
int tables_commit (tables_txn_t **txn_p, nexus_error_t *error);
/*  Ends the transaction and discards its changes. Use it to end a reader. */
void tables_abort (tables_txn_t **txn_p);

/*  Returns false if the key does not exist. Keys have 1 to 500 bytes. */
bool tables_get (tables_txn_t *txn, size_t table, slice_t key, slice_t *ret_value);
int tables_put (tables_txn_t *txn, size_t table, slice_t key, slice_t value, nexus_error_t *error);
/*  Returns true if the key existed. */
bool tables_delete (tables_txn_t *txn, size_t table, slice_t key);

/*  Calls visit, in the order of keys, for each entry whose key begins with prefix and is not
    less than from (both can be empty), until visit returns false. visit must not write. Returns
    the number of visited entries. */
size_t tables_each (tables_txn_t *txn, size_t table, slice_t prefix, slice_t from,
                    bool (*visit) (void *context, slice_t key, slice_t value), void *context);
/*  Returns true if a key begins with prefix. */
bool tables_has_prefix (tables_txn_t *txn, size_t table, slice_t prefix);

size_t tables_count (tables_txn_t *txn, size_t table);

/*  Returns true, with NEXUS_CORRUPT, if a read of this transaction found damage (in LMDB every
    row has a checksum). Then all results of its reads are invalid. Check this before you send
    results to others. */
bool tables_failed (const tables_txn_t *txn, nexus_error_t *error);

/*  Returns a hash of all committed data. It does not depend on the order of writes. Every write
    updates it, so the call is cheap. Only for the memory backing. */
uint64_t tables_memory_hash (tables_t *self);

/*  Returns the bytes in use and the limit, for metrics and to reject writes above 80 %. */
void tables_usage (tables_t *self, size_t *ret_used, size_t *ret_limit);

/*  ---- changes ------------------------------------------------------------ */

/*  Begins to note in memory which keys of these tables (bit t: table t) are written or deleted. */
void tables_watch (tables_t *self, uint64_t tables);

/*  Lets a reader follow watched tables at a cost that depends only on their changes. Visits each key
    whose row may differ from what the transaction of the last call has seen; also some others, and some
    twice. *position is 0 at first, and the call updates it. Returns false, and visits nothing, if the
    changes are not known: at the first call, after tables_replace, and after about 100,000 keys. Then
    read the tables again. It also calls tables_watch. */
typedef void (tables_change_fn) (void *context, size_t table, slice_t key);
bool tables_each_change (tables_txn_t *txn, uint64_t tables, uint64_t *position,
                         tables_change_fn *visit, void *context);

/*  ---- snapshots ---------------------------------------------------------- */

/*  Identifies a snapshot file. Snapshots of equal tables can differ. */
typedef struct {
    uint64_t size;    /* of the file in bytes */
    uint8_t hash[32]; /* BLAKE2b of everything before the hash */
} tables_copy_t;

/*  Writes a snapshot to FILE.part, flushes it, and renames it to FILE. Any thread can call this
    while others read and write; pages that change meanwhile need additional space. If writing
    fails, FILE is unchanged and FILE.part is deleted. LMDB only. */
int tables_copy (tables_t *self, const char *file, nexus_error_t *error);
/*  Reads a whole snapshot file and verifies its checksum. Returns -1 with NEXUS_NOT_FOUND if it
    does not exist. ret_copy may be NULL. */
int tables_copy_check (const char *file, tables_copy_t *ret_copy, nexus_error_t *error);
/*  Reads only the trailer of a snapshot file. Does not verify the content. */
int tables_copy_peek (const char *file, tables_copy_t *ret_copy, nexus_error_t *error);

/*  Replaces the content of a cache with a snapshot. Running readers still see the old content,
    new readers see the snapshot. Call it from the writing thread, outside a transaction. It
    verifies the snapshot first; on failure nothing changes. */
int tables_replace (tables_t *self, const char *file, nexus_error_t *error);
/*  Does the slow part of tables_replace in advance, on any thread: tables_replace with the same
    snapshot is then fast. Needs the snapshot's size on disk until then, or until a call with
    NULL discards it. */
int tables_prepare (tables_t *self, const char *file, nexus_error_t *error);

#define SLICE(text) ((slice_t){(text), strlen (text)})
