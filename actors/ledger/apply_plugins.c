/*  apply_plugins - commands that add and remove the keys of plugins */
#include "actors/ledger/commands.h"

#include <string.h>

int apply_add_plugin (application_t *self, const void *body)
{
    const plugin_key_t *plugin = &((const add_plugin_t *)body)->plugin;
    ledger_key_t key = ledger_key_node (&plugin->key);
    plugin_key_t known;
    if (!plugin_name_check (plugin->name))
        return nexus_error_set (self->error, NEXUS_INVALID,
                                "name: expected 1 to %d lower-case letters, digits and \"-\", with "
                                "a letter first; found \"%s\"",
                                PLUGIN_NAME_MAX, plugin->name);
    if (record_key_is_zero (&plugin->key) || application_has (self, LEDGER_MASTERS, key) ||
        application_has (self, LEDGER_WORKERS, key) || application_has (self, LEDGER_TOKENS, key) ||
        application_is_credential (self, &plugin->key))
        return nexus_error_set (self->error, NEXUS_DENIED, "this key can't be a plugin's");
    if (application_get (self, LEDGER_PLUGINS, key, &known))
        return strcmp (known.name, plugin->name)
                   ? nexus_error_set (self->error, NEXUS_EXISTS,
                                      "this key belongs to the plugin \"%s\" already: use another "
                                      "key file",
                                      known.name)
                   : 0;
    if (self->fatal)
        return -1;
    if (tables_count (self->txn, LEDGER_PLUGINS) >= PLUGIN_KEYS_MAX)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED,
                                "the cluster has %d keys of plugins already: remove one first "
                                "(nexus plugin list)",
                                PLUGIN_KEYS_MAX);
    application_put (self, LEDGER_PLUGINS, key, &plugin_key_record, plugin);
    return 0;
}

int apply_remove_plugin (application_t *self, const void *body)
{
    const remove_plugin_t *command = body;
    void *rows = NULL;
    size_t count = 0, removed = 0;
    if (ledger_list (self->txn, LEDGER_PLUGINS, NULL, NULL, 0, &self->scratch, &rows, &count,
                     self->error)) {
        self->fatal = true;
        return -1;
    }
    for (size_t i = 0; i < count; i++) {
        const plugin_key_t *plugin = (const plugin_key_t *)rows + i;
        if (strcmp (plugin->name, command->name) ||
            (!record_key_is_zero (&command->key) &&
             !record_key_equal (&plugin->key, &command->key)))
            continue;
        application_erase (self, LEDGER_PLUGINS, ledger_key_node (&plugin->key));
        removed++;
    }
    return removed ? 0
                   : nexus_error_set (self->error, NEXUS_NOT_FOUND,
                                      "there is no plugin \"%s\"%s; nexus plugin list shows all",
                                      command->name,
                                      record_key_is_zero (&command->key) ? "" : " with this key");
}
