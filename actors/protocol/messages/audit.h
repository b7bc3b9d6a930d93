/*  audit - the list of all changes by users, and of all refused requests

    The ledger adds an entry in the transaction that makes the change, so all masters have the same
    entries. They are numbered 1, 2, 3 ... The newest AUDIT_MAX are kept.

    The entries are the leaves of a hash tree (storage/merkle.h). The ledger keeps the hashes of all
    subtrees with 2^AUDIT_LEVEL entries or more forever, so the tree can be checked after its oldest
    entries were deleted. The data of a leaf is the text of all fields, in their order, with a zero
    byte after each. Never change these fields: the hashes would change.
*/
#pragma once

#include "runtime/record/record.h"
#include "storage/merkle.h"

enum { AUDIT_MAX = 100000, AUDIT_LEVEL = 6 };

/*  A server of the API (HTTPS, gRPC) sends an entry to "gateway" for a request that it refuses.
    Ids: 190-194. */
/* clang-format off */
#define AUDIT_ENTRY(F) \
    F (UINT, number, _, .flags = RECORD_COLUMN, .doc = "1, 2, 3 ...") \
    F (UINT, index, _, .doc = "Log index.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "When the master received the request.") \
    F (STRING, user, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Name of the token or of the certificate; empty: none was valid.") \
    F (STRING, role, _, .max = 31, .doc = "Role of the user.") \
    F (STRING, address, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Address of the client.") \
    F (STRING, operation, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Name of the operation: submitJob.") \
    F (STRING, target, _, .flags = RECORD_COLUMN, .max = 511, .doc = "The job, worker, master, key ... that it is about.") \
    F (STRING, result, _, .flags = RECORD_COLUMN, .max = 31, .doc = "done, or the error: denied, conflict ...") \
    F (STRING, text, _, .flags = RECORD_COLUMN, .max = 500, .doc = "What it returned, such as the id of a job; or the error.") \
    F (UINT, count, _, .def = "1", .doc = "How many such requests. Refusals that repeat are one entry.")
RECORD_DECLARE (audit_entry, AUDIT_ENTRY)

/*  Proves that the audit of a master continues an older one. A request to "gateway" on a master,
    from the auditor of a worker or from another master. The reply is an audit_proof. */
#define AUDIT_PROOF_GET(F) \
    F (UINT, known, _, .max = 9007199254740991, .doc = "Number of entries that the sender knows.") \
    F (UINT, size, _, .max = 9007199254740991, .doc = "Number of entries that the proof ends with; 0: all.") \
    F (STRING, alarm, _, .max = 500, .doc = "A fault that the sender has detected, for the audit; empty: none.")
RECORD_DECLARE (audit_proof_get, AUDIT_PROOF_GET)
#define AUDIT_PROOF(F) \
    F (UINT, known, _, .doc = "Number of entries that the proof begins with: as asked for, or the multiple of 64 below if the entries after that are not kept any more.") \
    F (UINT, size, _, .doc = "Number of entries that it ends with.") \
    F (KEY, root, _, .doc = "The root of the hash tree of these entries.") \
    F (BYTES, hashes, _, .max = 4096, .doc = "Hashes of the subtrees between both, from left to right: 32 bytes each.") \
    F (UINT, restored, _, .doc = "The log index at which the masters were restored from a backup; 0: never.")
RECORD_DECLARE (audit_proof, AUDIT_PROOF)

/*  Asks a worker what it remembers of the audit. A request of "gateway" to "auditor". The reply is
    an audit_memory. A worker also stores this record in its directory, in the file "audit". */
#define AUDIT_MEMORY_GET(F) F (BOOL, now, _, .def = "true", .doc = "Not used.")
RECORD_DECLARE (audit_memory_get, AUDIT_MEMORY_GET)
#define AUDIT_MEMORY(F) \
    F (UINT, size, _, .doc = "Number of entries.") \
    F (KEY, root, _, .doc = "The root of their hash tree.") \
    F (BYTES, hashes, _, .max = 2048, .doc = "The hashes from which it is computed.") \
    F (UINT, restored, _, .doc = "See audit_proof.") \
    F (STRING, fault, _, .max = 500, .doc = "Which master has another audit; empty: none.")
RECORD_DECLARE (audit_memory, AUDIT_MEMORY)
/* clang-format on */

/*  Returns the text of an error as an entry can have it: at most 500 bytes of UTF-8. An error may
    end in the middle of a character. */
const char *audit_text (const char *text, arena_t *arena);

/*  Returns the hash of an entry. */
record_key_t audit_hash (const audit_entry_t *entry);
