/*  cases - a bounded table of what a rule watches */
#include "actors/anomalies/cases.h"

#include <sodium.h>

record_key_t cases_key (const char *const names[])
{
    record_key_t key;
    crypto_generichash_state state;
    crypto_generichash_init (&state, NULL, 0, sizeof key.bytes);
    for (size_t i = 0; names[i]; i++)
        crypto_generichash_update (&state, (const uint8_t *)names[i], strlen (names[i]) + 1);
    crypto_generichash_final (&state, key.bytes, sizeof key.bytes);
    return key;
}

void *cases_upsert (cases_t *self, size_t size, size_t max, record_key_t key)
{
    void *value = key_table_find (self, &key);
    if (!value && self->count < max)
        key_table_add (self, &key, value = memory_new (size));
    return value;
}

void cases_remove (cases_t *self, size_t i)
{
    free (self->items[i].value);
    array_remove (self, i);
}

void cases_free (cases_t *self)
{
    for (size_t i = 0; i < self->count; i++)
        free (self->items[i].value);
    key_table_free (self);
}
