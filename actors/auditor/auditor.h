/*  auditor - the actor on a worker that notices if masters rewrite the audit

    It remembers the hash tree of the audit: at most 64 hashes. Every 5 seconds it asks the next
    master for a proof that the master's audit continues what it remembers. If the proof fails,
    entries were changed or removed: it logs an error, and reports this to all masters, which add it
    to the audit.

    It keeps the tree in the file "audit" of the worker's directory. If the file cannot be written,
    it continues from memory.

    Sends: audit_proof_get to masters' "gateway".
    Takes: master_list from "agent"; audit_memory_get from masters.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"

/*  All pointers are borrowed. */
typedef struct {
    const char *path;
    const master_t *masters;
    size_t master_count;
} auditor_args_t;

extern const behaviour_t auditor_behaviour; /* "auditor"; an I/O actor */
