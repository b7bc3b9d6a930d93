/*  apply - applies a command to the ledger's tables

    The effect depends only on the tables and the command, not on clocks, random numbers or this
    node. So all masters have equal tables at the same log index. A rejected command changes
    nothing.
*/
#pragma once

#include "actors/ledger/requests.h"
#include "actors/protocol/tables/ledger.h"

/*  The maximum size of a command's result, with the final zero byte. */
enum { LEDGER_VALUE_MAX = REQUESTS_TEXT_MAX + 1 };

/*  The size of the key-value store's entries in bytes: of all, and of those below the prefix that
    was written last. Both stay in memory during a transaction: to read and write them for every
    entry took a tenth of the time of a write. */
typedef struct {
    ledger_key_t key; /* key in the table meta; size 0: not read yet */
    uint64_t bytes;
    bool changed;
} kv_size_t;
typedef struct {
    kv_size_t total, part;
} kv_sizes_t;

/*  Writes the sizes that have changed, and resets *self. Call it before the transaction's
    commit. */
int kv_sizes_flush (kv_sizes_t *self, tables_txn_t *txn, nexus_error_t *error);

/*  The hash tree of the audit. It stays in memory during a transaction, for the same reason. */
typedef struct {
    merkle_t tree;
    bool read; /* tree is read from the tables, and may have grown */
} audit_tree_t;

/*  Writes the tree if it has grown, and resets *self. Call it before the transaction's commit. */
int audit_tree_flush (audit_tree_t *self, tables_txn_t *txn, nexus_error_t *error);

/*  A job that a command has ended. Other jobs may wait for that. */
typedef struct ended_job {
    struct ended_job *next;
    const char *id, *array_id;
    job_phase_t phase;
    bool was_blocked;
    int64_t time_ms;
} ended_job_t;

/*  What a command has still to do to other jobs: it may write thousands. All zero: nothing. */
typedef struct chore chore_t;
typedef struct {
    chore_t *first, *last; /* in this order; then ... */
    ended_job_t *ended;    /* ... what follows from the end of jobs, the newest first */
    uint64_t index, events;
    int64_t time_ms;
    arena_t arena;
} ledger_backlog_t;

/*  Returns true if a command is not complete. */
bool ledger_backlog_is_open (const ledger_backlog_t *self);
void ledger_backlog_clear (ledger_backlog_t *self);

/*  A write transaction. The caller begins and ends it, and calls requests_flush, kv_sizes_flush and
    audit_tree_flush before the commit. */
typedef struct {
    tables_txn_t *txn;
    kv_sizes_t *kv_sizes; /* all zero when the transaction begins */
    audit_tree_t *audit;  /* the same */
    requests_t *requests; /* as the tables have them */
    /*  Gets what is left of a command that changes many jobs; NULL: each command is applied at once. While
        it is open, call ledger_continue, and neither apply nor commit. */
    ledger_backlog_t *backlog;
    uint64_t changed;     /* gets a bit for each table that is written, except requests */
    uint64_t repeated;    /* commands that were not applied again */
    bool fatal;           /* the tables themselves failed: the node must end */
} ledger_writer_t;

/*  Applies the command at this log index. Returns 0, with the command's result in value
    (LEDGER_VALUE_MAX bytes, "" if there is none). Returns -1 with the reason if the command is
    rejected, or with self->fatal if the tables failed. A user's command that is rejected is
    recorded in the audit. */
int ledger_apply (ledger_writer_t *self, uint64_t index, slice_t command, char *value,
                  nexus_error_t *error);
/*  Applies the next few hundred changes of the backlog. Returns -1 with self->fatal if the tables
    failed. */
int ledger_continue (ledger_writer_t *self, nexus_error_t *error);
