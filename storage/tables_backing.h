/*  tables_backing - declares what a backing of the tables implements

    tables.c checks arguments and rules for all backings (size of keys, which transaction may write,
    no open transactions); a backing only stores. Private to storage/tables*.c.
*/
#pragma once

#include "storage/tables_journal.h"

#include <stdatomic.h>

typedef struct {
    void (*close) (tables_t *self);
    tables_txn_t *(*begin) (tables_t *self, bool write, nexus_error_t *error);
    /*  Both functions always free the transaction. */
    int (*commit) (tables_txn_t *txn, nexus_error_t *error);
    void (*abort) (tables_txn_t *txn);
    bool (*get) (tables_txn_t *txn, size_t table, slice_t key, slice_t *ret_value);
    int (*put) (tables_txn_t *txn, size_t table, slice_t key, slice_t value, nexus_error_t *error);
    bool (*erase) (tables_txn_t *txn, size_t table, slice_t key);
    /*  Visits entries from the first key that is not less than start, while keys begin with
        prefix. */
    size_t (*each) (tables_txn_t *txn, size_t table, slice_t prefix, slice_t start,
                    bool (*visit) (void *context, slice_t key, slice_t value), void *context);
    size_t (*count) (tables_txn_t *txn, size_t table);
    void (*usage) (tables_t *self, size_t *ret_used, size_t *ret_limit);
    /*  Writes a snapshot in LMDB's format to fd. file is its name, for errors. NULL: not
        supported. */
    int (*copy) (tables_t *self, int fd, const char *file, nexus_error_t *error);
    /*  Replaces the content with a snapshot file. NULL: not supported. */
    int (*replace) (tables_t *self, const char *file, nexus_error_t *error);
    int (*prepare) (tables_t *self, const char *file, nexus_error_t *error);
} tables_ops_t;

/*  The first member of each backing's own struct. */
struct tables {
    const tables_ops_t *ops;
    size_t count;                  /* number of tables */
    atomic_size_t open;            /* number of open transactions */
    _Atomic (const void *) writer; /* the thread that holds the write lock, or NULL */
    tables_journal_t journal;
};

struct tables_txn {
    tables_t *tables;
    bool write;
    bool failed;       /* a read found damage */
    unsigned visiting; /* tables_each calls in progress */
    tables_notes_t notes;
};

/*  Compares keys byte by byte; a prefix comes before longer keys. Returns a negative number, 0
    or a positive number, as memcmp does. */
int slice_compare (slice_t a, slice_t b);
bool slice_begins (slice_t text, slice_t prefix);
