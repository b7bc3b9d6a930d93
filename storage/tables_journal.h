/*  tables_journal - the keys that the last commits have written, in memory

    A writer adds its keys before its commit, and moves `committed` after it. A reader notes `committed`
    before it begins. So the keys after a reader's position include all that it has not seen, and the next
    reader finds them again if they were not committed yet. Private to storage/tables*.c.
*/
#pragma once

#include "storage/tables.h"

/*  All zero: empty. Positions count bytes. Any thread may call the functions. */
typedef struct {
    uint64_t watched;   /* bit t: keys of table t are noted */
    buffer_t halves[2]; /* the older and the newer keys */
    uint64_t begin, committed, end;
} tables_journal_t;

/*  What a transaction knows of the journal. */
typedef struct {
    uint64_t watched, committed; /* when it began */
    buffer_t keys;               /* that it has written */
} tables_notes_t;

void tables_journal_free (tables_journal_t *self);
void tables_journal_watch (tables_journal_t *self, uint64_t tables);

/*  Call it before the backing begins a transaction. */
tables_notes_t tables_journal_begin (tables_journal_t *self);
void tables_journal_note (tables_notes_t *notes, size_t table, slice_t key);
/*  Adds the keys before a commit, and frees them. notes NULL: any row may change. Pass the result to
    tables_journal_commit after the commit. */
uint64_t tables_journal_add (tables_journal_t *self, tables_notes_t *notes);
void tables_journal_commit (tables_journal_t *self, uint64_t end);

/*  Visits the keys from a position on. Returns false if some of them are no longer known. */
bool tables_journal_each (tables_journal_t *self, uint64_t position, tables_change_fn *visit,
                          void *context);
