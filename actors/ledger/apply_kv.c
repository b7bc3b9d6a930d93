/*  apply_kv - commands that change the key-value store */
#include "actors/ledger/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/*  Reads an entry. Returns 1, 0 if it does not exist, or -1 if the tables failed or its version is
    not the expected one. */
static int find (application_t *self, const char *key, bool compare, uint64_t version,
                 kv_entry_t *entry)
{
    slice_t stored;
    bool found = tables_get (self->txn, LEDGER_KV, SLICE (key), &stored);
    *entry = (kv_entry_t){.version = 0};
    if (found && record_decode_in_place (&kv_entry_record, stored.data, stored.size, &self->scratch,
                                         entry, self->error)) {
        nexus_error_prefix (self->error, "ledger table kv: ");
        if (self->error)
            self->error->code = NEXUS_CORRUPT;
        self->fatal = true;
        return -1;
    }
    if (compare && version != entry->version)
        return nexus_error_set (self->error, NEXUS_CONFLICT,
                                "\"%.200s\" has version %" PRIu64 ", not %" PRIu64 "%s", key,
                                entry->version, version, found ? "" : ": there is no such key");
    return found;
}

static int check_owner (application_t *self, const char *key)
{
    if (!self->worker || ledger_worker_owns (self->txn, self->worker, key))
        return 0;
    return nexus_error_set (self->error, NEXUS_DENIED,
                            "\"%.200s\" is not this worker's: its keys begin with workers/ and its "
                            "name, or with jobs/ and the id of a job that it runs",
                            key);
}

/*  ---- size limits ------------------------------------------------------------ */

/*  Writes a size if it has changed. */
static int flush_size (kv_size_t *size, tables_txn_t *txn, nexus_error_t *error)
{
    if (!size->changed)
        return 0;
    size->changed = false;
    return ledger_put_number (txn, LEDGER_META, size->key, size->bytes, error);
}

int kv_sizes_flush (kv_sizes_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    int rc = flush_size (&self->total, txn, error) || flush_size (&self->part, txn, error) ? -1 : 0;
    *self = (kv_sizes_t){.total.changed = false};
    return rc;
}

/*  Returns the size with that key. It stays in memory until another key replaces it. */
static kv_size_t *load_size (application_t *self, kv_size_t *size, ledger_key_t key)
{
    if (size->key.size == key.size && !memcmp (size->key.bytes, key.bytes, key.size))
        return size;
    if (flush_size (size, self->txn, self->error))
        self->fatal = true;
    *size = (kv_size_t){.key = key, .bytes = application_number (self, key)};
    return size;
}

static kv_size_t *total_size (application_t *self)
{
    return load_size (self, &self->kv_sizes->total, ledger_key_text (LEDGER_KV_BYTES));
}

static void change_size (kv_size_t *size, uint64_t less, uint64_t more)
{
    size->bytes = (size->bytes > less ? size->bytes - less : 0) + more;
    size->changed = true;
}

static void take_room (application_t *self, const char *key, uint64_t before, uint64_t after)
{
    ledger_key_t part = ledger_key_kv_counter (key);
    change_size (total_size (self), before, after);
    if (part.size)
        change_size (load_size (self, &self->kv_sizes->part, part), before, after);
}

/*  Rejects an entry that exceeds the limit of the store, or of the prefix that a worker may
    fill. */
static int check_room (application_t *self, const char *key, uint64_t more)
{
    uint64_t bytes = total_size (self)->bytes;
    if (bytes + more > LEDGER_KV_BYTES_MAX)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED,
                                "the key-value store is full: %" PRIu64 " of %" PRIu64
                                " bytes; delete entries",
                                bytes, LEDGER_KV_BYTES_MAX);
    if (!self->worker)
        return 0;
    bytes = load_size (self, &self->kv_sizes->part, ledger_key_kv_counter (key))->bytes;
    if (bytes + more > LEDGER_KV_WORKER_MAX)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED,
                                "a worker may fill %" PRIu64 " bytes below its prefix, and %" PRIu64
                                " are there; delete entries",
                                LEDGER_KV_WORKER_MAX, bytes);
    return 0;
}

/*  ---- commands ---------------------------------------------------------------- */

int apply_kv_put (application_t *self, const void *body)
{
    const kv_put_t *command = body;
    kv_entry_t old;
    if (check_owner (self, command->key))
        return -1;
    int found = find (self, command->key, command->compare, command->version, &old);
    if (found < 0)
        return -1;
    kv_entry_t entry = {.key = command->key,
                        .value = command->value,
                        .version = self->index,
                        .created = found ? old.created : self->index};
    uint64_t before = found ? ledger_kv_size (&old) : 0, after = ledger_kv_size (&entry);
    if (after > before && check_room (self, command->key, after - before))
        return -1;
    buffer_t bytes = {0};
    record_encode (&kv_entry_record, &entry, &bytes);
    if (bytes.failed || tables_put (self->txn, LEDGER_KV, SLICE (command->key),
                                    (slice_t){bytes.data, bytes.size}, self->error))
        self->fatal = true;
    *self->changed |= UINT64_C (1) << LEDGER_KV;
    buffer_free (&bytes);
    if (before != after)
        take_room (self, command->key, before, after);
    snprintf (self->value, LEDGER_VALUE_MAX, "%" PRIu64, self->index);
    return 0;
}

int apply_kv_delete (application_t *self, const void *body)
{
    const kv_delete_t *command = body;
    kv_entry_t old;
    if (check_owner (self, command->key))
        return -1;
    int found = find (self, command->key, command->compare, command->version, &old);
    if (found < 0)
        return -1;
    snprintf (self->value, LEDGER_VALUE_MAX, "%" PRIu64, old.version);
    if (!found)
        return 0;
    take_room (self, command->key, ledger_kv_size (&old), 0);
    application_erase (self, LEDGER_KV, ledger_key_text (command->key));
    return 0;
}
