#include "storage/tables_backing.h"

#include <assert.h>
#include <string.h>

enum { KEY_SIZE_MAX = 500 };

/*  Its address identifies this thread. */
static _Thread_local char thread_marker;

int slice_compare (slice_t a, slice_t b)
{
    size_t common = a.size < b.size ? a.size : b.size;
    int order = common ? memcmp (a.data, b.data, common) : 0;
    return order ? order : (a.size > b.size) - (a.size < b.size);
}

bool slice_begins (slice_t text, slice_t prefix)
{
    return text.size >= prefix.size &&
           (prefix.size == 0 || memcmp (text.data, prefix.data, prefix.size) == 0);
}

static bool key_fits (slice_t key)
{
    return key.size >= 1 && key.size <= KEY_SIZE_MAX;
}

void tables_close (tables_t **self_p)
{
    tables_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    assert (atomic_load (&self->open) == 0);
    tables_journal_free (&self->journal);
    self->ops->close (self);
}

tables_txn_t *tables_begin (tables_t *self, bool write, nexus_error_t *error)
{
    assert (self);
    /*  A second write transaction on the same thread would deadlock. */
    assert (!write || atomic_load (&self->writer) != &thread_marker);
    const tables_notes_t notes = tables_journal_begin (&self->journal);
    tables_txn_t *txn = self->ops->begin (self, write, error);
    if (!txn)
        return NULL;
    txn->tables = self;
    txn->write = write;
    txn->notes = notes;
    atomic_fetch_add (&self->open, 1);
    if (write)
        atomic_store (&self->writer, &thread_marker);
    return txn;
}

/*  Clears the writer before the backing admits the next one. */
static tables_txn_t *take (tables_txn_t **txn_p)
{
    tables_txn_t *txn = *txn_p;
    *txn_p = NULL;
    assert (txn && txn->visiting == 0);
    tables_t *self = txn->tables;
    if (txn->write) {
        assert (atomic_load (&self->writer) == &thread_marker);
        atomic_store (&self->writer, NULL);
    }
    atomic_fetch_sub (&self->open, 1);
    return txn;
}

int tables_commit (tables_txn_t **txn_p, nexus_error_t *error)
{
    tables_txn_t *txn = take (txn_p);
    tables_t *self = txn->tables;
    const uint64_t end = txn->write ? tables_journal_add (&self->journal, &txn->notes) : 0;
    const int rc = self->ops->commit (txn, error);
    tables_journal_commit (&self->journal, end);
    return rc;
}

void tables_abort (tables_txn_t **txn_p)
{
    if (!*txn_p)
        return;
    tables_txn_t *txn = take (txn_p);
    buffer_free (&txn->notes.keys);
    txn->tables->ops->abort (txn);
}

bool tables_get (tables_txn_t *txn, size_t table, slice_t key, slice_t *ret_value)
{
    assert (table < txn->tables->count);
    slice_t value;
    if (!key_fits (key) || !txn->tables->ops->get (txn, table, key, &value))
        return false;
    if (ret_value)
        *ret_value = value;
    return true;
}

bool tables_failed (const tables_txn_t *txn, nexus_error_t *error)
{
    if (txn->failed)
        nexus_error_set (error, NEXUS_CORRUPT,
                         "the ledger of this master is damaged and cannot be used. It is rebuilt "
                         "when the master restarts; until then, ask another master");
    return txn->failed;
}

int tables_put (tables_txn_t *txn, size_t table, slice_t key, slice_t value, nexus_error_t *error)
{
    assert (txn->write && txn->visiting == 0);
    assert (table < txn->tables->count);
    if (!key_fits (key))
        return nexus_error_set (error, NEXUS_INVALID, "a key has %zu bytes: 1 to %d are possible",
                                key.size, KEY_SIZE_MAX);
    tables_journal_note (&txn->notes, table, key);
    return txn->tables->ops->put (txn, table, key, value, error);
}

bool tables_delete (tables_txn_t *txn, size_t table, slice_t key)
{
    assert (txn->write && txn->visiting == 0);
    assert (table < txn->tables->count);
    if (!key_fits (key))
        return false;
    tables_journal_note (&txn->notes, table, key);
    return txn->tables->ops->erase (txn, table, key);
}

size_t tables_each (tables_txn_t *txn, size_t table, slice_t prefix, slice_t from,
                    bool (*visit) (void *context, slice_t key, slice_t value), void *context)
{
    assert (table < txn->tables->count);
    slice_t start = slice_compare (from, prefix) > 0 ? from : prefix;
    if (prefix.size > KEY_SIZE_MAX)
        return 0;
    /*  No key is longer than KEY_SIZE_MAX. One byte more is enough to compare start with all
        keys. */
    if (start.size > KEY_SIZE_MAX + 1)
        start.size = KEY_SIZE_MAX + 1;
    txn->visiting++;
    size_t visited = txn->tables->ops->each (txn, table, prefix, start, visit, context);
    txn->visiting--;
    return visited;
}

static bool stop_at_first (void *context, slice_t key, slice_t value)
{
    (void)key, (void)value;
    *(bool *)context = true;
    return false;
}

bool tables_has_prefix (tables_txn_t *txn, size_t table, slice_t prefix)
{
    bool found = false;
    tables_each (txn, table, prefix, (slice_t){NULL, 0}, stop_at_first, &found);
    return found;
}

size_t tables_count (tables_txn_t *txn, size_t table)
{
    assert (table < txn->tables->count);
    return txn->tables->ops->count (txn, table);
}

void tables_usage (tables_t *self, size_t *ret_used, size_t *ret_limit)
{
    self->ops->usage (self, ret_used, ret_limit);
}

int tables_replace (tables_t *self, const char *file, nexus_error_t *error)
{
    assert (self->ops->replace && atomic_load (&self->writer) == NULL);
    const uint64_t end = tables_journal_add (&self->journal, NULL);
    const int rc = self->ops->replace (self, file, error);
    tables_journal_commit (&self->journal, end);
    return rc;
}

int tables_prepare (tables_t *self, const char *file, nexus_error_t *error)
{
    assert (self->ops->prepare);
    return self->ops->prepare (self, file, error);
}

/*  ---- changes ------------------------------------------------------------ */

void tables_watch (tables_t *self, uint64_t tables)
{
    tables_journal_watch (&self->journal, tables);
}

bool tables_each_change (tables_txn_t *txn, uint64_t tables, uint64_t *position,
                         tables_change_fn *visit, void *context)
{
    const uint64_t last = *position;
    assert (!txn->write);
    tables_watch (txn->tables, tables);
    *position = txn->notes.committed + 1;
    return last && tables_journal_each (&txn->tables->journal, last - 1, visit, context);
}
