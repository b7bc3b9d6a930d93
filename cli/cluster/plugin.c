/*  plugin - nexus plugin add, list, remove: which plugins a cluster has */
#include "actors/protocol/messages/plugin.h"
#include "cli/client/files.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "transport/identity.h"
#include "transport/record_file.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

static const option_t add_options[] = {CLUSTER_OPTIONS, {0}};
static const option_t list_options[] = {LIST_OPTIONS, CLUSTER_OPTIONS, {0}};
static const option_t remove_options[] = {
    {"key", 'k', "FILE", .doc = "Revoke only the key in FILE."},
    CLUSTER_OPTIONS,
    {0},
};

/*  ---- add ----------------------------------------------------------------------------- */

/*  Reads the key of an earlier `nexus plugin add`, or makes a new one. */
static int find_key (const char *path, const char *name, arena_t *arena, keypair_t *key,
                     nexus_error_t *error)
{
    plugin_file_t file;
    if (record_file_load (&plugin_file_record, path, arena, &file, error)) {
        if (error->code != NEXUS_NOT_FOUND)
            return -1;
        keypair_generate (key);
        return 0;
    }
    if (strcmp (file.name, name) != 0)
        return nexus_error_set (error, NEXUS_EXISTS,
                                "%s has the key of the plugin \"%s\": choose another file", path,
                                file.name);
    keypair_from_secret (key, &file.secret_key);
    return 0;
}

static int add (const options_t *options, const char *name, const char *path, arena_t *arena,
                nexus_error_t *error)
{
    keypair_t key;
    plugin_admission_t admission;
    if (find_key (path, name, arena, &key, error))
        return -1;
    client_t *client = client_new (options, error);
    plugin_request_t request = {.name = name, .key = key.public_key};
    json_t *json = record_to_json (&plugin_request_record, &request, RECORD_REQUEST);
    char *body = json ? json_dumps (json, 0) : NULL;
    int rc = client ? client_fetch (client, "/api/v1/plugins", body, &plugin_admission_record,
                                    arena, &admission, error)
                    : -1;
    if (!rc) {
        plugin_file_t file = {
            .name = name, .public_key = key.public_key, .secret_key = key.secret_key};
        file.masters.items = admission.masters.items;
        file.masters.count = admission.masters.count;
        rc = file_write_record (&plugin_file_record, &file, path, error);
    }
    free (body);
    json_decref (json);
    client_destroy (&client);
    keypair_wipe (&key);
    return rc;
}

static int run_add (options_t *options)
{
    const char *name = options_argument (options, 0), *path = options_argument (options, 1);
    nexus_error_t error;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = add (options, name, path, &arena, &error);
    arena_reset (&arena);
    if (rc)
        return command_fail (&error);
    printf ("%s is admitted. To run it:  nexus plugin run MODULE:NAME --key %s\n", name, path);
    return 0;
}

/*  ---- list and remove -------------------------------------------------------------------- */

static void print_list (const void *value)
{
    const plugin_list_t *list = value;
    table_t *table = table_new ("key,problem");
    table_headers (table, "name,connected,>operations,>calls,key,problem");
    for (size_t i = 0; i < list->plugins.count; i++) {
        const plugin_process_t *process = &list->plugins.items[i];
        char hex[65];
        key_to_hex (&process->key, hex);
        table_cell (table, "%s", process->name);
        table_cell (table, "%s", process->connected ? "yes" : "no");
        table_cell (table, "%" PRIu64, process->operations);
        table_cell (table, "%" PRIu64, process->calls);
        table_cell (table, "%.8s", hex);
        table_cell (table, "%s", process->problem);
    }
    table_show (&table, 0);
}

static int run_list (options_t *options)
{
    return client_run (options, NULL, &plugin_list_record, print_list, "/api/v1/plugins");
}

static void print_removed (const void *value)
{
    const plugin_key_t *removal = value;
    printf (record_key_is_zero (&removal->key) ? "%s is removed\n" : "a key of %s is removed\n",
            removal->name);
}

static int run_remove (options_t *options)
{
    const char *path = options_text (options, "key");
    nexus_error_t error;
    plugin_file_t file = {.name = ""};
    char body[100] = "{}", hex[65];
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    int rc = path ? record_file_load (&plugin_file_record, path, &arena, &file, &error) : 0;
    if (path && !rc) {
        key_to_hex (&file.public_key, hex);
        snprintf (body, sizeof (body), "{\"key\": \"%s\"}", hex);
    }
    explicit_bzero (&file, sizeof (file));
    arena_reset (&arena);
    if (rc)
        return command_fail (&error);
    return client_run (options, body, &plugin_key_record, print_removed,
                       "/api/v1/plugins/{}/remove", options_argument (options, 0));
}

const command_t command_plugin_add = {
    .name = "plugin add",
    .arguments = "NAME FILE",
    .summary = "Admit a plugin, and write its key file",
    .details =
        "A plugin adds endpoints of your own to the API. FILE contains all that it needs to\n"
        "connect: its secret key, and the addresses of the masters. If FILE exists, its key\n"
        "stays, and the addresses are updated. Each process needs a key file of its own.",
    .example = "nexus plugin add trigger plugin.key",
    .options = add_options,
    .run = run_add,
};
const command_t command_plugin_list = {
    .name = "plugin list",
    .summary = "List plugins",
    .details = "One line for each key, as one master sees it.",
    .example = "nexus plugin list",
    .options = list_options,
    .run = run_list,
};
const command_t command_plugin_remove = {
    .name = "plugin remove",
    .arguments = "NAME",
    .summary = "Remove a plugin and revoke its keys",
    .example = "nexus plugin remove trigger\n"
               "nexus plugin remove trigger --key old.key",
    .options = remove_options,
    .run = run_remove,
};
