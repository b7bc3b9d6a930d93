/*  application - how a command reads and writes the tables

    Every command first checks, then writes, so that a rejected command changes nothing. If the
    tables fail, `fatal` is set, reads find nothing, and the node must end.

    No part of the ledger uses a later one. ledger_layers_test.sh checks that there is no circle.

    1. application.h   records, the clock, events and the audit
    2. job_rows.h      a job with its ranks and aggregators
    3. placement.h     which worker has them
    4. job_rules.h     rules that change a loaded job; also resize.h, sharing.h, apply_models.h and
                       apply_sites.h
    5. phases.h        applies these rules, and finds the job's phase
    6. chains.h        jobs that wait for other jobs
    7. commands.h      the commands. One that changes no phase may be in the file of its topic.
    8. apply.h         finds the function of a command, for the actor in ledger.h
*/
#pragma once

#include "actors/ledger/apply.h"

typedef struct {
    tables_txn_t *txn;
    arena_t arena;   /* for the command */
    arena_t scratch; /* for the loaded job: application_load empties it */
    kv_sizes_t *kv_sizes;
    audit_tree_t *audit;
    uint64_t *changed;
    uint64_t index;             /* log index of the command */
    const record_t *record;     /* its kind, or NULL while its backlog is worked off ... */
    const void *command;        /* ... and value */
    int phase_before;           /* of the loaded job; -1: it is new */
    uint64_t events;            /* that the command has added */
    const record_key_t *worker; /* asked for the change; NULL: the cluster or its API */
    const audit_entry_t *asked; /* the user who asked for it; NULL: no user */
    char *value;                /* LEDGER_VALUE_MAX bytes */
    ledger_backlog_t *backlog;  /* what the command has still to do (chains.h) */
    bool fatal;
    nexus_error_t *error;
} application_t;

/*  Reads a record into *value, with its texts in scratch. Returns false if there is none or the
    tables failed. */
bool application_get (application_t *self, ledger_table_t table, ledger_key_t key, void *value);
bool application_has (application_t *self, ledger_table_t table, ledger_key_t key);
void application_put (application_t *self, ledger_table_t table, ledger_key_t key,
                      const record_t *record, const void *value);
void application_put_bytes (application_t *self, ledger_table_t table, ledger_key_t key,
                            slice_t value);
void application_erase (application_t *self, ledger_table_t table, ledger_key_t key);
/*  Erases the first row whose key begins with prefix, if there is one. */
void application_erase_first (application_t *self, ledger_table_t table, slice_t prefix);
/*  Returns a number of the table meta; 0 if it is missing. */
uint64_t application_number (application_t *self, ledger_key_t key);
void application_put_number (application_t *self, ledger_key_t key, uint64_t number);
void application_put_number_in (application_t *self, ledger_table_t table, ledger_key_t key,
                                uint64_t number);

/*  Returns true if all masters have reached this version (cluster_version.h). */
bool application_has_version (application_t *self, uint64_t version);

/*  Advances the cluster clock to the value that a command has carried, and returns the clock. */
int64_t application_clock (application_t *self, int64_t clock_ms);

/*  Returns at most max bytes of a text, cut between two characters. The command's arena owns it. */
const char *application_clip (application_t *self, const char *text, size_t max);

/*  Returns the time of day that the command carries, or 0 (events.c). */
int64_t application_time (const application_t *self);
/*  Adds an event (events.c). rank: -1 if it is not about a rank. */
void application_add_event (application_t *self, event_topic_t topic, const char *name,
                            int64_t rank, const char *state, const char *message);

/*  Adds an entry to the audit; sets its number and index (audit.c). */
void application_add_audit (application_t *self, const audit_entry_t *entry);
/*  Adds what a user asked for, with its result: self->value, or self->error if rc is not 0. */
void application_audit_result (application_t *self, const audit_entry_t *asked, int rc);
