/*  snapshot_files - stores snapshots in files: snapshot_store_t in production

        DIR/snapshot          the durable snapshot (storage/tables.h, tables_copy)
        DIR/snapshot.part     a snapshot that is being made
        DIR/snapshot.damaged  a damaged snapshot, kept for analysis
        DIR/fetch             the first part of a snapshot that is being fetched
        DIR/fetch.info        which snapshot that is: "INDEX TERM SIZE HASH"
*/
#pragma once

#include "actors/snapshots/snapshots.h"
#include "storage/raft_log.h"
#include "storage/tables.h"

typedef struct snapshot_files snapshot_files_t;

/*  Opens the store in the ledger's directory. Borrows the ledger's tables and the log. Renames a
    damaged snapshot to DIR/snapshot.damaged: the ledger and the log do not need it. Returns NULL on
    an error. */
snapshot_files_t *snapshot_files_new (const char *dir, tables_t *tables, raft_log_t *log,
                                      nexus_error_t *error);
void snapshot_files_destroy (snapshot_files_t **self_p);

/*  Returns the functions for snapshots_args_t. */
snapshot_store_t snapshot_files_store (snapshot_files_t *self);

/*  Replaces the ledger's tables by the durable snapshot. Call it in the ledger's thread. */
int snapshot_files_restore (void *self, nexus_error_t *error);

/*  Completes what a crash has interrupted. Call it before any actor starts.
    - If the Raft log ends before the durable snapshot, or has another term at its index, the log
      starts again after the snapshot.
    - If the Raft log begins after the ledger's index, the snapshot replaces the ledger. */
int snapshot_files_recover (snapshot_files_t *self, log_t *log, nexus_error_t *error);

/*  Reads which index and term a snapshot file covers, and its size and hash. With check, reads the
    whole file and verifies it. */
int snapshot_files_describe (const char *file, bool check, snapshot_info_t *ret_copy,
                             nexus_error_t *error);
/*  Checks that the tables in a snapshot file agree with each other
    (actors/protocol/tables/ledger_check.h). */
int snapshot_files_check_ledger (const char *file, nexus_error_t *error);
