/*  dependencies - whether the jobs and arrays that a job names in after, after_any and after_failure
    let it start

    A job can only name what exists already, so there are no cycles.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"

#define REASON_DEPENDENCY        "WaitingForDependency"
#define REASON_DEPENDENCY_FAILED "DependencyFailed"

typedef enum { DEPENDENCIES_MET, DEPENDENCIES_OPEN, DEPENDENCIES_FAILED } dependencies_state_t;

typedef struct {
    dependencies_state_t state;
    const char *message;   /* what it waits for, or why it can never start */
    record_strings_t open; /* the IDs that it waits for */
} dependencies_t;

/*  Reads the state of all that the job names. The result is in the arena, and points into spec.
    Returns -1 with NEXUS_INVALID if an ID is unknown, or with another code if a row is damaged. */
int dependencies_read (tables_txn_t *txn, const job_spec_t *spec, arena_t *arena,
                       dependencies_t *ret_dependencies, nexus_error_t *error);
