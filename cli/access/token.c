/*  token - nexus token: creates, lists, revokes and rotates tokens for the API */
#include "actors/protocol/tables/user.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/pages.h"
#include "cli/common/table.h"
#include "runtime/array.h"
#include "runtime/clock.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const option_t create_options[] = {
    {"role", 'r', "ROLE", .def = "viewer",
     .doc = "Give the token this role: viewer, submitter, operator, admin or joiner."},
    {"expires", 0, "TIME", .def = "90d", .max = 315360000, .is_time = true,
     .doc = "Let the token expire after this time. 0: never."},
    {"site", 's', "SITE",
     .doc = "Limit the token to jobs and workers of this site. Can be repeated."},
    {"certificate", 0,
     .doc = "Print no token: give the role to the client certificate whose common name or e-mail "
            "address is NAME. Then --expires is 0 by default."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t list_options[] = {
    {"limit", 'n', "N", .def = "1000", .min = 1, .max = PAGES_ITEMS_MAX,
     .doc = "List at most N tokens."},
    {"after", 0, "NAME", .def = "", .doc = "List only names that sort after NAME."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t revoke_options[] = {CLUSTER_OPTIONS, {0}};
static const option_t rotate_options[] = {
    {"keep", 'k', "TIME", .def = "24h", .max = 2592000, .is_time = true,
     .doc = "Accept the old token for this time, too. 0: revoke it at once."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

/*  Returns "2027-01-30 14:05", or never for 0. */
static const char *day (int64_t ms, const char *never, char text[32])
{
    snprintf (text, 32, "%.31s", ms ? figure_date (ms).text : never);
    return text;
}

/*  Settings belong to a name, and outlast its token. A caller that may not list users is not told. */
static void name_settings (client_t *client, const char *user, const char *effect)
{
    arena_t arena = {.limit = 0};
    nexus_error_t error;
    user_list_t list;
    if (client_fetch (client, "/api/v1/users", NULL, &user_list_record, &arena, &list, &error))
        list.users.count = 0;
    for (size_t i = 0; i < list.users.count; i++) {
        const record_strings_t *own = &list.users.items[i].own;
        if (!own->count || strcmp (list.users.items[i].name, user) != 0)
            continue;
        printable_print (stderr, "The settings of %s %s:", user, effect);
        for (size_t k = 0; k < own->count; k++)
            printable_print (stderr, "%s %s", k ? "," : "", own->items[k]);
        printable_print (stderr, "\nTo remove them: nexus user set %s --clear\n", user);
    }
    arena_reset (&arena);
}

/*  ---- create, rotate --------------------------------------------------------------- */

/*  Prints the token alone on standard output, so that it can be saved in a file. */
static void print_new (const void *value)
{
    const new_api_token_t *token = value;
    char text[32];
    if (!*token->token) {
        printf ("%s logs in with a certificate of api.user_authority: nexus login URL "
                "--certificate FILE "
                "--key FILE\nThe role expires: %s\n",
                token->name, day (token->not_after_ms, "never", text));
        return;
    }
    command_hide_output ();
    command_created ("a token",
                     "which is lost, because it is secret and not shown here; replace it "
                     "with nexus token rotate");
    fprintf (stderr, "Save this token now, because it is not shown again. It expires: %s\n",
             day (token->not_after_ms, "never", text));
    int64_t left_ms = token->not_after_ms - clock_wall_ms ();
    if (token->not_after_ms && left_ms < 3600000) /* --expires 30 instead of 30d */
        fprintf (stderr, "This is in %s. Times without a unit are seconds: write 30d for 30 days\n",
                 figure_duration (left_ms).text);
    puts (token->token);
}

static json_t *list_sites (const options_t *options)
{
    json_t *sites = json_array ();
    const char *site;
    for (size_t i = 0; (site = options_repeated (options, "site", i)); i++)
        json_array_append_new (sites, json_string (site));
    return sites;
}

static int create (const options_t *options, const char *body)
{
    nexus_error_t error;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    const int rc =
        client_print (client, options, "/api/v1/tokens", body, &new_api_token_record, print_new);
    if (!rc)
        name_settings (client, options_argument (options, 0),
                       "from before also apply to the new token");
    client_destroy (&client);
    return rc;
}

static int run_create (options_t *options)
{
    bool certificate = options_flag (options, "certificate");
    /*  A certificate has an end of its own. */
    bool endless = certificate && options_source (options, "expires") == OPTION_DEFAULT;
    json_t *json =
        json_pack ("{s:s, s:s, s:o, s:I, s:b}", "name", options_argument (options, 0), "role",
                   options_text (options, "role"), "sites", list_sites (options), "valid",
                   (json_int_t)(endless ? 0 : options_time_ms (options, "expires")),
                   "certificate", certificate);
    char *body = json ? json_dumps (json, 0) : NULL;
    int rc = body ? create (options, body)
                  : command_fail_usage ("the name, the role or a site is not UTF-8 text");
    free (body);
    json_decref (json);
    return rc;
}

static int run_rotate (options_t *options)
{
    char body[64];
    snprintf (body, sizeof (body), "{\"keep\": %lld}",
              (long long)options_time_ms (options, "keep"));
    return client_run (options, body, &new_api_token_record, print_new, "/api/v1/tokens/{}/rotate",
                       options_argument (options, 0));
}

/*  ---- list, revoke ------------------------------------------------------------------- */

static const char *join_sites (const record_strings_t *sites, char text[200])
{
    size_t used = 0;
    snprintf (text, 200, "%s", sites->count ? "" : "all");
    for (size_t i = 0; i < sites->count && used < 199; i++)
        used += (size_t)snprintf (text + used, 200 - used, "%s%s", i ? "," : "", sites->items[i]);
    return text;
}

static void add_tokens (table_t *table, const void *page)
{
    const api_token_list_t *list = page;
    for (size_t i = 0; i < list->tokens.count; i++) {
        const api_token_t *token = &list->tokens.items[i];
        char sites[200], expires[32], used[32];
        table_record (table, &api_token_record, token);
        table_cell (table, "%s", join_sites (&token->sites, sites));
        table_cell (table, "%s", day (token->not_after_ms, "never", expires));
        table_cell (table, "%.10s", day (token->used_ms, "never", used));
        table_cell (table, "%s", token->created_by);
        table_cell (table, "%s", token->certificate ? "certificate" : "token");
    }
}

static void explain_list (uint64_t count, const char *next)
{
    if (*next)
        fprintf (stderr, "more tokens exist; to list them: --after '%s'\n", next);
    if (!count)
        fprintf (stderr,
                 "there are no tokens; the files api-tokens of the masters can have others\n");
}

static int run_list (options_t *options)
{
    const pages_t pages = {.route = "/api/v1/tokens",
                           .cursor = "after",
                           .start = options_text (options, "after"),
                           .limit = options_number (options, "limit"),
                           .record = &api_token_list_record,
                           .add_rows = add_tokens,
                           .explain = explain_list};
    table_t *table = table_new ("login,created by,sites,last used");
    table_record_headers (table, &api_token_record);
    table_headers (table, "sites,expires,last used,created by,login");
    return pages_run (options, &pages, &table);
}

/*  Prints "  a, b, c and 7 more". */
static void print_names (const char **names, size_t count, bool has_more)
{
    enum { SHOWN = 10 };
    for (size_t i = 0; i < count && i < SHOWN; i++)
        printable_print (stderr, "%s%s", i ? ", " : "  ", names[i]);
    if (count > SHOWN || has_more)
        fprintf (stderr, " and more");
    fputc ('\n', stderr);
}

static int name_jobs (client_t *client, const char *user, arena_t *arena, nexus_error_t *error)
{
    const char *path = client_path (
        client, "/api/v1/jobs?phase=queued,running,restarting,recovering&limit=10&owner={}", user);
    const char *ids[10];
    size_t count = 0;
    job_list_t list;
    if (client_fetch (client, path, NULL, &job_list_record, arena, &list, error))
        return -1;
    for (; count < list.jobs.count && count < sizeof (ids) / sizeof (ids[0]); count++)
        ids[count] = list.jobs.items[count].id;
    if (!count)
        return 0;
    fprintf (stderr, "The jobs of %s continue, and queued ones still start:\n", user);
    print_names (ids, count, *list.next);
    fprintf (stderr, "To end them: nexus job stop --owner %s\n", user);
    return 0;
}

static int name_tokens (client_t *client, const char *user, arena_t *arena, nexus_error_t *error)
{
    ARRAY (const char *) names = {0};
    api_token_list_t list = {.next = ""};
    int rc;
    do {
        rc = client_fetch (client, client_path (client, "/api/v1/tokens?after={}", list.next), NULL,
                           &api_token_list_record, arena, &list, error);
        for (size_t i = 0; rc == 0 && i < list.tokens.count; i++)
            if (strcmp (list.tokens.items[i].created_by, user) == 0)
                *array_add (&names) = list.tokens.items[i].name;
    } while (rc == 0 && *list.next);
    if (names.count) {
        fprintf (stderr, "The tokens that %s has created stay valid:\n", user);
        print_names (names.items, names.count, false);
        fprintf (stderr, "To see them: nexus token list --wide\n");
    }
    array_free (&names);
    return rc;
}

/*  The jobs do not stop by themselves: a name is also revoked to give its user another role. The
    lists come after the revocation, when the user can add nothing. */
static void name_remains (client_t *client, const char *user)
{
    arena_t arena = {.limit = 0};
    nexus_error_t error;
    if (name_jobs (client, user, &arena, &error) || name_tokens (client, user, &arena, &error))
        printable_print (stderr,
                         "Jobs of %s continue, and tokens that it has created stay valid. They "
                         "cannot be listed (%s). To end the jobs: nexus job stop --owner %s\n",
                         user, error.text, user);
    arena_reset (&arena);
}

/*  Returns 1 if the client's token has this name, 0 if it has another one, or -1. */
static int is_caller (client_t *client, const char *name, nexus_error_t *error)
{
    arena_t arena = {.limit = 0};
    caller_info_t caller;
    int rc =
        client_fetch (client, "/api/v1/caller", NULL, &caller_info_record, &arena, &caller, error)
            ? -1
            : !strcmp (caller.name, name);
    arena_reset (&arena);
    return rc;
}

static int run_revoke (options_t *options)
{
    nexus_error_t error;
    const char *name = options_argument (options, 0);
    client_t *client = client_new (options, &error);
    client_response_t response = {0};
    if (!client)
        return command_fail (&error);
    const char *path = client_path (client, "/api/v1/tokens/{}/revoke", name);
    client_request_t request = {.path = path, .body = "{}", .body_size = 2};
    const int is_own = is_caller (client, name, &error);
    int rc = is_own < 0 ? -1 : client_send (client, &request, &response, &error);
    client_response_free (&response);
    /*  A token that revokes itself gets a refusal for an answer. */
    nexus_error_t now;
    const bool logged_out =
        is_own > 0 && is_caller (client, name, &now) < 0 && now.code == NEXUS_DENIED;
    if (rc == 0 || logged_out) {
        rc = 0;
        printf ("%s is revoked\n", name);
        fflush (stdout);
        name_remains (client, name);
        name_settings (client, name, "stay, also for a new user of this name");
    }
    if (logged_out)
        fprintf (
            stderr,
            "That was your own token. To log in on a master's machine: nexus login --dir DIR\n");
    client_destroy (&client);
    return rc ? command_fail (&error) : 0;
}

const command_t command_token_create = {
    .section = "Access",
    .name = "token create",
    .arguments = "NAME",
    .summary = "Create a token for a user or a program",
    .details =
        "Prints the token, which is shown only once. NAME is the name of its user: jobs that are "
        "submitted with the token belong to NAME. The user runs nexus login URL.",
    .example = "nexus token create alice --role submitter --expires 30d\n"
               "nexus token create bob@example.org --role operator --certificate",
    .options = create_options,
    .run = run_create,
};
const command_t command_token_list = {
    .name = "token list",
    .summary = "List tokens, their roles and when they expire",
    .example = "nexus token list",
    .options = list_options,
    .run = run_list,
};
const command_t command_token_revoke = {
    .name = "token revoke",
    .arguments = "NAME",
    .summary = "Revoke a token on all masters",
    .details =
        "This also deletes the secrets of its user. The user's jobs continue, and its settings "
        "and the tokens that it has created stay; the command names them. To replace a token "
        "that is lost or stolen, and keep the secrets, run nexus token rotate NAME --keep 0.",
    .example = "nexus token revoke alice",
    .options = revoke_options,
    .run = run_revoke,
};
const command_t command_token_rotate = {
    .name = "token rotate",
    .arguments = "NAME",
    .summary = "Replace a token by a new one",
    .details = "The role and the user's secrets stay, and the time until it expires begins "
               "again. This also works after the token has expired. For a user with a certificate, "
               "it only renews the role.",
    .example = "nexus token rotate grafana --keep 7d",
    .options = rotate_options,
    .run = run_rotate,
};
