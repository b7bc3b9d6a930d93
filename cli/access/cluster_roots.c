/*  cluster_roots - nexus cluster roots, rotate-root, retire-root: the cluster's root keys */
#include "actors/protocol/tables/root.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "runtime/clock.h"

#include <inttypes.h>
#include <string.h>
#include <unistd.h>

#define ROOTS_PATH "/api/v1/cluster/roots"

enum { ANSWER_MS = 15000, POLL_US = 200000, KEY_DIGITS = 16 };

static const option_t list_options[] = {LIST_OPTIONS, CLUSTER_OPTIONS, {0}};
static const option_t rotate_options[] = {
    {"wait", 0, "SECONDS", .def = "10s", .max = 86400, .is_time = true,
     .doc = "Wait this long for the nodes that are online."},
    {"force", 0, .doc = "Also if the current root key is lost."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t retire_options[] = {
    {"force", 0, .doc = "Also if nodes or join tokens still have a former key."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  ---- output ---------------------------------------------------------------------------- */

static void print_needs (const root_status_t *status)
{
    if (!status->needs.count)
        return;
    puts ("\nStill with a former root key:");
    table_t *table = table_new ("");
    table_record_headers (table, &root_need_record);
    for (size_t i = 0; i < status->needs.count; i++)
        table_record (table, &root_need_record, &status->needs.items[i]);
    table_show (&table, 0);
    if (status->need_count > status->needs.count)
        printf ("and %" PRIu64 " more\n", status->need_count - status->needs.count);
}

static void print_roots (const void *value)
{
    const root_status_t *status = value;
    table_t *table = table_new ("key");
    table_record_headers (table, &root_info_record);
    table_headers (table, "key,created,retired");
    for (size_t i = 0; i < status->roots.count; i++) {
        const root_info_t *root = &status->roots.items[i];
        char hex[65];
        key_to_hex (&root->key, hex);
        table_record (table, &root_info_record, root);
        table_cell (table, "%.*s", KEY_DIGITS, hex);
        table_cell (table, "%s", root->created_ms ? figure_date (root->created_ms).text : "");
        table_cell (table, "%s", root->retired_ms ? figure_date (root->retired_ms).text : "");
    }
    table_show (&table, 0);
    print_needs (status);
}

static void print_rotated (const void *value)
{
    print_roots (value);
    puts ("\nCopy roots.key from the directory of a master to a safe place now: the secrets in\n"
          "new backups need it. It also has the former keys.\n"
          "The former key stays trusted until nexus cluster retire-root. Before that, each user\n"
          "must run any nexus command, and curl and Prometheus need the file of nexus authority.");
}

static void print_retired (const void *value)
{
    print_roots (value);
    puts ("\nOnly the current root key is trusted. Users who have run no command since the\n"
          "rotation must run nexus login again; nexus fingerprint prints what they need.");
}

/*  ---- commands -------------------------------------------------------------------------- */

static int run_list (options_t *options)
{
    return client_run (options, NULL, &root_status_record, print_roots, ROOTS_PATH);
}

static const char *request_body (const options_t *options)
{
    return options_flag (options, "force") ? "{\"force\":true}" : "{}";
}

static bool changes_soon (const root_status_t *status)
{
    for (size_t i = 0; i < status->needs.count; i++)
        if (status->needs.items[i].soon)
            return true;
    return false;
}

static int rotate (client_t *client, const options_t *options, nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    root_status_t status;
    client_set_wait (client, ANSWER_MS);
    int rc = client_fetch (client, ROOTS_PATH "/rotate", request_body (options),
                           &root_status_record, &arena, &status, error);
    client_set_wait (client, 0);
    const int64_t end_ns = clock_now_ns () + MS_TO_NS (options_time_ms (options, "wait"));
    if (rc == 0)
        command_created ("a new root key", "which is in use: see nexus cluster roots");
    while (rc == 0 && changes_soon (&status) && clock_now_ns () < end_ns) {
        usleep (POLL_US);
        arena_reset (&arena);
        if (client_fetch (client, ROOTS_PATH, NULL, &root_status_record, &arena, &status, error))
            rc = nexus_error_prefix (error, "the root key is replaced, but then: ");
    }
    arena_reset (&arena);
    return rc;
}

static int run_rotate (options_t *options)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    int code =
        !client || rotate (client, options, &error)
            ? command_fail (&error)
            : client_print (client, options, ROOTS_PATH, NULL, &root_status_record, print_rotated);
    client_destroy (&client);
    return code;
}

static int run_retire (options_t *options)
{
    return client_run (options, request_body (options), &root_status_record, print_retired,
                       ROOTS_PATH "/retire");
}

const command_t command_cluster_roots = {
    .name = "cluster roots",
    .summary = "List root keys, and what needs former ones",
    .example = "nexus cluster roots",
    .options = list_options,
    .run = run_list,
};

const command_t command_cluster_rotate_root = {
    .name = "cluster rotate-root",
    .summary = "Replace the cluster's root key",
    .details =
        "The masters create a new root key, encrypt all secrets with it, and renew the "
        "memberships of the workers. Jobs run on. Nodes that are offline follow when they "
        "return. The former key stays trusted until nexus cluster retire-root.\n\n"
        "Each master stores all keys in roots.key in its directory. Copy that file to a safe "
        "place afterwards: the secrets in new backups need it.",
    .example = "nexus cluster rotate-root",
    .options = rotate_options,
    .run = run_rotate,
};

const command_t command_cluster_retire_root = {
    .name = "cluster retire-root",
    .summary = "Stop trusting the former root keys",
    .details = "Ends the former root keys, with their join tokens, invitations and certificate "
               "authorities. It is refused while something still has a former key; nexus cluster "
               "roots lists that. The masters keep retired keys only to read the secrets in older "
               "backups.",
    .example = "nexus cluster retire-root",
    .options = retire_options,
    .run = run_retire,
};
