/*  plugins - the operations that admit, list and remove plugins */
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/messages/plugin.h"

enum { LIST_MS = 1000, MASTERS_MAX = 32 };

/*  ---- adding and removing -------------------------------------------------------- */

/*  Returns what the process needs to connect, for its key file. */
static int show_admission (call_t *call)
{
    const plugin_request_t *request = call->input;
    plugin_admission_t *admission = call->output;
    void *rows = NULL;
    size_t count = 0;
    if (ledger_list (call->txn, LEDGER_MASTERS, NULL, NULL, MASTERS_MAX, &call->arena, &rows,
                     &count, &call->error))
        return -1;
    peer_config_t *masters = arena_alloc (&call->arena, (count + 1) * sizeof (*masters));
    admission->name = request->name;
    admission->key = request->key;
    admission->masters.items = masters;
    for (size_t i = 0; i < count; i++) {
        const master_t *master = (const master_t *)rows + i;
        if (*master->endpoint)
            masters[admission->masters.count++] =
                (peer_config_t){master->name, master->key, master->endpoint, master->api};
    }
    return 0;
}

int api_add_plugin (call_t *call)
{
    const plugin_request_t *request = call->input;
    add_plugin_t command = {.plugin = {.key = request->key,
                                       .name = request->name,
                                       .time_ms = context_wall_ms (call->ctx)}};
    return call_propose (call, &add_plugin_record, &command, show_admission);
}

static int removed (call_t *call)
{
    const plugin_removal_t *removal = call->input;
    *(plugin_key_t *)call->output = (plugin_key_t){.name = removal->name, .key = removal->key};
    return 0;
}

int api_remove_plugin (call_t *call)
{
    const plugin_removal_t *removal = call->input;
    if (!plugin_name_check (removal->name))
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "there is no plugin \"%.100s\"",
                                removal->name);
    remove_plugin_t command = {.name = removal->name, .key = removal->key};
    return call_propose (call, &remove_plugin_record, &command, removed);
}

/*  ---- listing ------------------------------------------------------------------------- */

static int show_plugins (call_t *call)
{
    const plugin_list_t *list = call_reply (call, plugin_list);
    if (!list)
        return call_reply_failed (call);
    *(plugin_list_t *)call->output = *list;
    return 0;
}

int api_list_plugins (call_t *call)
{
    address_t plugins = address_local ("plugins", 0);
    return call_ask (call, &plugins, &plugin_list_get_record, &(plugin_list_get_t){0}, LIST_MS,
                     show_plugins);
}
