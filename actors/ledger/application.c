/*  application - how a command reads and writes the tables */
#include "actors/ledger/application.h"

#include "actors/protocol/tables/cluster_clock.h"
#include "actors/protocol/messages/cluster_version.h"

#include <string.h>

bool application_get (application_t *self, ledger_table_t table, ledger_key_t key, void *value)
{
    if (self->fatal)
        return false;
    int found = ledger_get (self->txn, table, key, &self->scratch, value, self->error);
    self->fatal = found < 0;
    return found > 0;
}

bool application_has (application_t *self, ledger_table_t table, ledger_key_t key)
{
    slice_t value;
    return key.size > 0 && tables_get (self->txn, table, ledger_slice (&key), &value);
}

void application_put_bytes (application_t *self, ledger_table_t table, ledger_key_t key,
                            slice_t value)
{
    if (!self->fatal && tables_put (self->txn, table, ledger_slice (&key), value, self->error))
        self->fatal = true;
    *self->changed |= UINT64_C (1) << table;
}

void application_put (application_t *self, ledger_table_t table, ledger_key_t key,
                      const record_t *record, const void *value)
{
    buffer_t bytes = {0};
    record_encode (record, value, &bytes);
    application_put_bytes (self, table, key, (slice_t){bytes.data, bytes.size});
    buffer_free (&bytes);
}

void application_erase (application_t *self, ledger_table_t table, ledger_key_t key)
{
    if (!self->fatal)
        tables_delete (self->txn, table, ledger_slice (&key));
    *self->changed |= UINT64_C (1) << table;
}

static bool copy_first (void *context, slice_t key, slice_t value)
{
    (void)value;
    ledger_key_t *first = context;
    memcpy (first->bytes, key.data, key.size);
    first->size = key.size;
    return false;
}

void application_erase_first (application_t *self, ledger_table_t table, slice_t prefix)
{
    ledger_key_t first = {.size = 0};
    if (tables_each (self->txn, table, prefix, (slice_t){NULL, 0}, copy_first, &first))
        application_erase (self, table, first);
}

uint64_t application_number (application_t *self, ledger_key_t key)
{
    slice_t found;
    return tables_get (self->txn, LEDGER_META, ledger_slice (&key), &found)
               ? ledger_read_number (found)
               : 0;
}

void application_put_number_in (application_t *self, ledger_table_t table, ledger_key_t key,
                                uint64_t number)
{
    if (!self->fatal && ledger_put_number (self->txn, table, key, number, self->error))
        self->fatal = true;
    *self->changed |= UINT64_C (1) << table;
}

void application_put_number (application_t *self, ledger_key_t key, uint64_t number)
{
    application_put_number_in (self, LEDGER_META, key, number);
}

bool application_has_version (application_t *self, uint64_t version)
{
    return application_number (self, ledger_key_text (LEDGER_CLUSTER_VERSION)) >= version;
}

int64_t application_clock (application_t *self, int64_t clock_ms)
{
    ledger_key_t key = ledger_key_text (LEDGER_CLOCK);
    int64_t known_ms = (int64_t)application_number (self, key);
    if (clock_ms <= known_ms)
        return known_ms;
    application_put_number (self, key, (uint64_t)clock_ms);
    return clock_ms;
}

const char *application_clip (application_t *self, const char *text, size_t max)
{
    size_t size = strlen (text);
    if (size <= max)
        return text;
    /*  A byte 10xxxxxx continues a character (RFC 3629). */
    for (size = max; size && ((uint8_t)text[size] & 0xc0) == 0x80;)
        size--;
    return arena_strndup (&self->arena, text, size);
}
