/*  ledger_check - checks that the ledger's tables agree with each other

    A command changes several tables that depend on each other. Two of these functions differ in
    cost:

    - ledger_check_job uses only what its caller has read. The ledger calls it after each command
      that changes a job, and stops the node if it finds a violation.
    - ledger_check reads all tables. It runs on snapshots from another master, on backups, in the
      simulator and in tests.

    All return -1 with NEXUS_CORRUPT and a text that names the violation. The checksum of each row
    finds damage on the disk earlier (storage/tables.h).
*/
#pragma once

#include "actors/protocol/tables/ledger.h"

/*  Checks that a job's phase follows from its ranks and aggregators, and that each of these has a
    worker only in the phases that need one. Ranks that restart together run only if all can. */
int ledger_check_job (const job_state_t *state, nexus_error_t *error);

/*  Checks all tables except "requests", which is checked when it is loaded:
    - every row is readable and has the key that its record says;
    - every job passes ledger_check_job, and job numbers are unique;
    - "active" lists exactly the jobs that have not ended, "held" exactly what is placed;
    - what is placed is on a worker that exists and is not drained, and is marked lost if the worker
      is;
    - every worker has its name in "names", and each of its GPUs belongs to one rank at most;
    - each port of a job belongs to this job only;
    - a key belongs to one master, worker or join token, and not to a removed worker;
    - the masters are the members of their configuration;
    - counters in "meta" equal what they count;
    - the entries of the audit have the hashes that were stored with them. */
int ledger_check (tables_txn_t *txn, nexus_error_t *error);

/*  Checks that the ranks on each worker fit into its resources. Call it only where workers keep
    their resources: a worker may restart with fewer. */
int ledger_check_claims (tables_txn_t *txn, nexus_error_t *error);
