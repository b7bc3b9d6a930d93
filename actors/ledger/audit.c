/*  audit - adds entries to the audit, and to its hash tree */
#include "actors/ledger/commands.h"
#include "actors/protocol/tables/audit_tree.h"

#include <string.h>

int audit_tree_flush (audit_tree_t *self, tables_txn_t *txn, nexus_error_t *error)
{
    uint8_t bytes[8 + sizeof (self->tree.peaks)];
    size_t size = 8 + (size_t)__builtin_popcountll (self->tree.size) * sizeof (record_key_t);
    if (!self->read)
        return 0;
    for (int i = 0; i < 8; i++)
        bytes[i] = (uint8_t)(self->tree.size >> (56 - 8 * i));
    memcpy (bytes + 8, self->tree.peaks, size - 8);
    self->read = false;
    ledger_key_t key = ledger_key_text (LEDGER_AUDIT_TREE);
    return tables_put (txn, LEDGER_META, ledger_slice (&key), (slice_t){bytes, size}, error);
}

static void put_hash (void *context, merkle_node_t node, const record_key_t *hash)
{
    if (node.level >= AUDIT_LEVEL)
        application_put_bytes (context, LEDGER_AUDIT_HASHES,
                               ledger_key_audit_hash (node.level, node.number),
                               (slice_t){hash->bytes, sizeof (hash->bytes)});
}

void application_add_audit (application_t *self, const audit_entry_t *said)
{
    merkle_t *tree = &self->audit->tree;
    audit_entry_t entry = *said;
    if (!self->fatal && !self->audit->read && audit_read_tree (self->txn, tree, self->error))
        self->fatal = true;
    if (self->fatal)
        return;
    self->audit->read = true;
    entry.number = tree->size + 1;
    entry.index = self->index;
    record_key_t hash = audit_hash (&entry);
    merkle_add (tree, 0, &hash, put_hash, self);
    application_put (self, LEDGER_AUDIT, ledger_key_audit (entry.number), &audit_entry_record,
                     &entry);
    if (entry.number > AUDIT_MAX)
        application_erase (self, LEDGER_AUDIT, ledger_key_audit (entry.number - AUDIT_MAX));
}

void application_audit_result (application_t *self, const audit_entry_t *asked, int rc)
{
    audit_entry_t entry = *asked;
    nexus_error_t refusal = *self->error;
    entry.count = 1;
    entry.result = rc ? nexus_code_name (refusal.code) : "done";
    entry.text = audit_text (rc ? refusal.text : self->value, &self->arena);
    application_add_audit (self, &entry);
}

int apply_add_audit (application_t *self, const void *body)
{
    const add_audit_t *command = body;
    for (size_t i = 0; i < command->entries.count; i++)
        application_add_audit (self, &command->entries.items[i]);
    return self->fatal ? -1 : 0;
}
