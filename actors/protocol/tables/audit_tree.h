/*  audit_tree - reads the hash tree of the audit from the ledger, and proves its growth */
#pragma once

#include "actors/protocol/messages/audit.h"
#include "storage/merkle.h"
#include "storage/tables.h"

/*  Returns the number of the newest entry. */
uint64_t audit_newest (tables_txn_t *txn);

/*  Reads the tree from the table meta. Returns -1 if it is damaged. */
int audit_read_tree (tables_txn_t *txn, merkle_t *ret_tree, nexus_error_t *error);

/*  Proves that the first `to` entries (0: all) continue the first `from` ones. ret_proof->hashes
    points to hashes. Returns -1 with NEXUS_REMOVED if the entries before `to` are not kept any
    more. */
int audit_prove (tables_txn_t *txn, uint64_t from, uint64_t to,
                 record_key_t hashes[MERKLE_COVER_MAX], audit_proof_t *ret_proof,
                 nexus_error_t *error);

/*  Appends what the proof proves to a tree. Returns false, and changes nothing, if the proof does
    not begin with this tree, or ends with another root. */
bool audit_follow (merkle_t *tree, const audit_proof_t *proof);

/*  Returns the number of the oldest entry that is kept. */
uint64_t audit_oldest (uint64_t size);

/*  Checks the kept entries against the tree. Returns -1 with NEXUS_CORRUPT and the first block of
    entries that was changed. */
int audit_check (tables_txn_t *txn, nexus_error_t *error);
