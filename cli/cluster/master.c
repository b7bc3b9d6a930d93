/*  master - nexus master list, add, promote, remove, transfer */
#include "actors/protocol/messages/consensus.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "runtime/clock.h"
#include "transport/identity.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { CHECK_MS = 250 };

static const char masters_path[] = "/api/v1/masters";

static const option_t list_options[] = {LIST_OPTIONS, CLUSTER_OPTIONS, {0}};
static const option_t plain_options[] = {JSON_OPTION, CLUSTER_OPTIONS, {0}};
static const option_t add_options[] = {
    {"key", 'k', "HEX", .required = true,
     .doc = "The master's public key: nexus key DIR/node.key prints it."},
    {"link", 'l', "URL", .required = true, .doc = "The address for other nodes: tcp://HOST:PORT."},
    {"api", 'a', "URL", .def = "", .doc = "The address of its API: https://HOST:PORT."},
    {"learner", 0, .doc = "Don't make it a voter: it copies the state but does not vote."},
    {"wait", 'w', "SECONDS", .def = "10m", .max = 86400, .is_time = true,
     .doc = "Wait this long until it has copied the state."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t transfer_options[] = {
    {"to", 't', "NAME", .def = "",
     .doc = "Make this master the leader. Without it: the most up-to-date voter."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  ---- list ---------------------------------------------------------------------- */

static void print_masters (const void *value)
{
    const master_info_list_t *list = value;
    table_t *table = table_new ("endpoint,api,match");
    table_record_headers (table, &master_info_record);
    for (size_t i = 0; i < list->masters.count; i++)
        table_record (table, &master_info_record, &list->masters.items[i]);
    table_show (&table, 0);
    if (list->joint)
        fprintf (stderr, "a membership change is in progress: decisions need a majority of the old "
                         "voters\nand a majority of the new voters\n");
    if (!*list->leader)
        fprintf (stderr, "no leader at the moment\n");
}

static int run_list (options_t *options)
{
    return client_run (options, NULL, &master_info_list_record, print_masters, masters_path);
}

/*  ---- promote, remove ------------------------------------------------------------ */

static int find_master (client_t *client, const char *name, arena_t *arena, master_info_t *ret_info,
                        nexus_error_t *error);

/*  If the leader removes itself, its response can be lost. The repeated request then fails
    because the master no longer exists, which means success. */
static int change (options_t *options, const char *verb, const char *result, bool removes)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    const char *name = options_argument (options, 0);
    int rc = 0;
    arena_t arena;
    master_t master;
    arena_init (&arena, 16 << 20, NULL, 0);
    master_info_t info;
    bool known = removes && find_master (client, name, &arena, &info, &error) == 0;
    const char *path = client_path (client, "/api/v1/masters/{}/{}", name, verb);
    if (options_flag (options, "json"))
        rc = client_print (client, options, path, "{}", &master_record, NULL);
    else if (client_fetch (client, path, "{}", &master_record, &arena, &master, &error) &&
             !(known && error.code == NEXUS_NOT_FOUND))
        rc = command_fail (&error);
    else
        printf ("%s %s\n", name, result);
    arena_reset (&arena);
    client_destroy (&client);
    return rc;
}

static int run_promote (options_t *options)
{
    return change (options, "promote", "is a voter", false);
}

static int run_remove (options_t *options)
{
    return change (options, "remove", "is removed and its key is revoked", true);
}

/*  ---- add ------------------------------------------------------------------------- */

/*  Reads what the leader knows about a master. The texts of *ret_info are in the arena. */
static int find_master (client_t *client, const char *name, arena_t *arena, master_info_t *ret_info,
                        nexus_error_t *error)
{
    master_info_list_t list;
    if (client_fetch (client, masters_path, NULL, &master_info_list_record, arena, &list, error))
        return -1;
    for (size_t i = 0; i < list.masters.count; i++)
        if (strcmp (list.masters.items[i].name, name) == 0) {
            *ret_info = list.masters.items[i];
            return 0;
        }
    return nexus_error_set (error, NEXUS_NOT_FOUND, "master %s is not a member of the cluster",
                            name);
}

/*  Fails if the cluster ignores this master, because its Raft log is not the one that the
    cluster knows. */
static int check_admitted (const master_info_t *info, nexus_error_t *error)
{
    if (info->state != MASTER_REFUSED)
        return 0;
    return nexus_error_set (
        error, NEXUS_EXISTS,
        "%s is already a member, but the cluster rejects it: its Raft log is not the one that the "
        "cluster knows, so its disk was lost or replaced; " CONSENSUS_REPLACE_MASTER,
        info->name);
}

static void print_progress (const master_info_t *info, char *printed, size_t size)
{
    char text[160];
    if (info->state == MASTER_REFUSED) /* until it starts with an empty directory */
        snprintf (text, sizeof (text),
                  "%s is rejected: its Raft log is not the one that the cluster knows", info->name);
    else if (info->state == MASTER_UNKNOWN)
        snprintf (text, sizeof (text), "waiting for %s to answer", info->name);
    else if (info->match == 0)
        snprintf (text, sizeof (text), "%s starts to copy the cluster's state", info->name);
    else
        snprintf (text, sizeof (text), "%s copies the cluster's state: %s log entries left",
                  info->name, figure_count ((double)info->lag).text);
    if (strcmp (text, printed))
        fprintf (stderr, "%s\n", text);
    snprintf (printed, size, "%s", text);
}

/*  Makes a learner a voter as soon as it has copied the state. */
static int promote (client_t *client, const char *name, int64_t wait_ms, nexus_error_t *error)
{
    char printed[160] = "";
    int64_t until_ns = clock_now_ns () + wait_ms * 1000000;
    for (;;) {
        arena_t arena;
        master_info_t info = {.name = name};
        master_t master;
        arena_init (&arena, 16 << 20, NULL, 0);
        int rc = find_master (client, name, &arena, &info, error);
        if (rc == 0 && info.last_contact_ms >= 0 && info.lag < 1000) {
            const char *path = client_path (client, "/api/v1/masters/{}/promote", name);
            rc = client_fetch (client, path, "{}", &master_record, &arena, &master, error);
            if (rc == 0) {
                arena_reset (&arena);
                return 0;
            }
            if (error->code == NEXUS_CONFLICT)
                rc = 0; /* it lags again, or another change is in progress */
        }
        if (rc == 0)
            print_progress (&info, printed, sizeof (printed));
        arena_reset (&arena);
        if (rc)
            return -1;
        if (clock_now_ns () >= until_ns)
            return nexus_error_set (error, NEXUS_DEADLINE,
                                    "%s; it stays a learner. To see its lag: nexus master list. "
                                    "When the lag is small: nexus "
                                    "master promote %s",
                                    printed, name);
        usleep (CHECK_MS * 1000);
    }
}

/*  Returns the request's body, or NULL if an option is wrong. */
static char *add_body (options_t *options, nexus_error_t *error)
{
    record_key_t key;
    const char *text = options_text (options, "key"), *link = options_text (options, "link");
    if (key_from_hex (&key, text)) {
        nexus_error_set (
            error, NEXUS_INVALID,
            "--key: expected 64 hex digits, as printed by nexus key DIR/node.key on the "
            "new master's machine");
        return NULL;
    }
    json_t *json = json_pack ("{s:s, s:s, s:s, s:s}", "name", options_argument (options, 0), "key",
                              text, "endpoint", link, "api", options_text (options, "api"));
    char *body = json ? json_dumps (json, 0) : NULL;
    if (!body)
        nexus_error_set (error, NEXUS_INVALID, "an option is not UTF-8 text");
    json_decref (json);
    return body;
}

/*  Reports that a master that was added before keeps its addresses. */
static void report_kept (const master_t *master, const char *link, const char *api)
{
    bool kept = strcmp (master->endpoint, link) != 0 || (*api && strcmp (master->api, api) != 0);
    if (kept)
        fprintf (
            stderr,
            "%s is already a member and keeps its address: --link %s%s%s. To change it, remove the "
            "master and add it again.\n",
            master->name, master->endpoint, *master->api ? " --api " : "", master->api);
}

static int add (client_t *client, options_t *options, const char *body, nexus_error_t *error)
{
    const char *name = options_argument (options, 0);
    arena_t arena;
    master_t master;
    arena_init (&arena, 4 << 20, NULL, 0);
    int rc = client_fetch (client, masters_path, body, &master_record, &arena, &master, error);
    bool voter = rc == 0 && master.role == MASTER_VOTER;
    if (rc == 0)
        report_kept (&master, options_text (options, "link"), options_text (options, "api"));
    if (voter) {
        master_info_t info;
        rc = find_master (client, name, &arena, &info, error) || check_admitted (&info, error) ? -1
                                                                                               : 0;
    }
    arena_reset (&arena);
    if (rc == 0 && !voter && !options_flag (options, "learner")) {
        rc = promote (client, name, options_time_ms (options, "wait"), error);
        voter = rc == 0;
    }
    if (rc == 0 && !options_flag (options, "json"))
        printf ("%s is a %s\n", name, voter ? "voter" : "learner");
    else if (rc == 0)
        rc = client_print (client, options, masters_path, NULL, &master_info_list_record, NULL);
    return rc;
}

static int run_add (options_t *options)
{
    nexus_error_t error;
    char *body = add_body (options, &error);
    client_t *client = body ? client_new (options, &error) : NULL;
    int rc = client ? add (client, options, body, &error) : -1;
    client_destroy (&client);
    free (body);
    return rc < 0 ? command_fail (&error) : rc;
}

/*  ---- transfer --------------------------------------------------------------------- */

/*  Prints the new leader. The master that answers may not know it yet. */
static void print_leader (client_t *client, const char *to, const transfer_result_t *result,
                          arena_t *arena)
{
    master_info_list_t list = {.leader = to ? to : ""};
    for (int tries = 0; !*list.leader && tries < 40; tries++) {
        if (tries)
            (void)usleep (50000);
        if (client_fetch (client, masters_path, NULL, &master_info_list_record, arena, &list, NULL))
            list.leader = "";
    }
    printf ("%s is the leader (term %" PRIu64 ")\n", *list.leader ? list.leader : "another master",
            result->term);
}

static int run_transfer (options_t *options)
{
    nexus_error_t error = {NEXUS_INVALID, "--to: this is not UTF-8 text"};
    json_t *json = json_pack ("{s:s}", "to", options_text (options, "to"));
    char *body = json ? json_dumps (json, 0) : NULL;
    client_t *client = body ? client_new (options, &error) : NULL;
    int rc = 0;
    arena_t arena;
    transfer_result_t result;
    arena_init (&arena, 4 << 20, NULL, 0);
    if (!client)
        rc = command_fail (&error);
    else if (options_flag (options, "json"))
        rc = client_print (client, options, "/api/v1/masters/transfer", body,
                           &transfer_result_record, NULL);
    else if (client_fetch (client, "/api/v1/masters/transfer", body, &transfer_result_record,
                           &arena, &result, &error))
        rc = command_fail (&error);
    else
        print_leader (client, options_text (options, "to"), &result, &arena);
    arena_reset (&arena);
    client_destroy (&client);
    free (body);
    json_decref (json);
    return rc;
}

const command_t command_master_list = {
    .section = "Masters",
    .name = "master list",
    .summary = "List masters: role, leader, replication lag",
    .example = "nexus master list",
    .options = list_options,
    .run = run_list,
};
const command_t command_master_add = {
    .name = "master add",
    .arguments = "NAME",
    .summary = "Add a master that has a configuration file",
    .details = "Without a file, use nexus master invite. First start the new master: nexus master, "
               "with `join: true` in its configuration. "
               "It joins as a learner, copies the cluster's state, and becomes a voter when its "
               "copy is up to date. If you interrupt this command, the master stays a learner; "
               "nexus master promote makes it a voter.",
    .example = "nexus master add m4 --key $(nexus key m4/node.key) --link tcp://10.0.0.4:7400",
    .options = add_options,
    .run = run_add,
};
const command_t command_master_promote = {
    .name = "master promote",
    .arguments = "NAME",
    .summary = "Make a learner a voter",
    .details = "This fails while the learner's copy of the state is not up to date: a voter that "
               "lags could delay decisions.",
    .example = "nexus master promote m4",
    .options = plain_options,
    .run = run_promote,
};
const command_t command_master_remove = {
    .name = "master remove",
    .arguments = "NAME",
    .summary = "Remove a master and revoke its key",
    .details =
        "If the master is the leader, it transfers leadership first. This fails if the remaining "
        "masters would have no majority. To join again, the machine needs an empty directory and "
        "nexus master invite.",
    .example = "nexus master remove m4",
    .options = plain_options,
    .run = run_remove,
};
const command_t command_master_transfer = {
    .name = "master transfer",
    .summary = "Transfer leadership to another master",
    .example = "nexus master transfer --to m2",
    .options = transfer_options,
    .run = run_transfer,
};
