/*  secret - nexus secret set, list, remove: values that only the jobs of their user get */
#include "actors/protocol/tables/secret.h"
#include "cli/client/files.h"
#include "cli/client/prompt.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/access/secret_value.h"
#include "cli/common/table.h"

#include <stdlib.h>
#include <unistd.h>

enum { FILE_MAX = 4 * SECRET_VALUE_MAX }; /* the value has no CR and no blank lines around it */

static const option_t set_options[] = {
    {"file", 'f', "FILE", .doc = "Read the value from FILE. \"-\": from standard input."},
    {"from-env", 0, "VARIABLE", .doc = "Take the value of this environment variable."},
    CLUSTER_OPTIONS,
    {0},
};
static const option_t list_options[] = {
    {"user", 0, "NAME", .def = "", .doc = "List the secrets of this user. Needs the role admin."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t remove_options[] = {
    {"user", 0, "NAME", .def = "", .doc = "Remove a secret of this user. Needs the role admin."},
    CLUSTER_OPTIONS,
    {0},
};

/*  ---- set ---------------------------------------------------------------------------- */

static int read_variable (const char *variable, buffer_t *value, nexus_error_t *error)
{
    const char *text = getenv (variable);
    /*  The error does not repeat the name, which is the value after --from-env $HF_TOKEN. */
    if (!text)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--from-env: there is no such variable: export it, and write its "
                                "name without $");
    buffer_append (value, text, strlen (text) + 1);
    return secret_value_check (text, strlen (text), error);
}

static int read_value (const options_t *options, const char *name, buffer_t *value,
                       nexus_error_t *error)
{
    const char *variable = options_text (options, "from-env"),
               *file = options_text (options, "file");
    char question[SECRET_NAME_MAX + 30];
    buffer_t saved = {0};
    if (variable)
        return read_variable (variable, value, error);
    snprintf (question, sizeof (question), "Value of %s (not shown): ", name);
    int rc = !file && isatty (STDIN_FILENO)
                 ? prompt_hidden (question, &saved, error)
                 : file_read (file ? file : "-", FILE_MAX, &saved, error);
    if (rc == 0 && secret_value_from_file (saved.data, saved.size, value, error))
        rc = file && strcmp (file, "-") != 0 ? nexus_error_prefix (error, "%s: ", file) : -1;
    buffer_free (&saved);
    return rc;
}

static int send_json (client_t *client, client_request_t request, json_t *json,
                      nexus_error_t *error)
{
    char *body = json ? json_dumps (json, JSON_COMPACT) : NULL;
    client_response_t response;
    json_decref (json);
    if (!body)
        return nexus_error_set (error, NEXUS_INVALID, "the arguments are not UTF-8 text");
    request.body = body;
    request.body_size = strlen (body);
    int rc = client_send (client, &request, &response, error);
    client_response_free (&response);
    free (body);
    return rc;
}

static void warn_about (const char *value)
{
    size_t size = strlen (value);
    if (size < SECRET_MASKED_MIN)
        fprintf (stderr,
                 "nexus: warning: a value of less than %d bytes is not masked in the output of "
                 "jobs\n",
                 SECRET_MASKED_MIN);
    if (!strchr (value, '\n') && (strchr (" \t", *value) || strchr (" \t", value[size - 1])))
        fputs ("nexus: warning: the value begins or ends with a space, which is stored, too\n",
               stderr);
}

static int set_value (const options_t *options, const char *name, nexus_error_t *error)
{
    client_t *client = client_new (options, error);
    buffer_t value = {0};
    int rc = client ? read_value (options, name, &value, error) : -1;
    if (rc == 0) {
        client_request_t request = {.method = "PUT",
                                    .path = client_path (client, "/api/v1/secrets/{}", name)};
        rc = send_json (client, request, json_pack ("{ss}", "value", value.data), error);
    }
    if (rc == 0)
        warn_about ((const char *)value.data);
    buffer_free (&value);
    client_destroy (&client);
    return rc;
}

static int run_set (options_t *options)
{
    const char *name = options_argument (options, 0);
    nexus_error_t error;
    if (strchr (name, '='))
        return command_fail_usage ("a value is never an argument, because other users and the "
                                   "shell's history see those: run nexus secret set NAME, which "
                                   "asks for it");
    if (options_text (options, "file") && options_text (options, "from-env"))
        return command_fail_usage ("use either --file or --from-env");
    if (secret_check_name (name, &error) || set_value (options, name, &error))
        return command_fail (&error);
    printf ("%s is set; a job gets it with --secret %s\n", name, name);
    return 0;
}

/*  ---- list, remove ------------------------------------------------------------------- */

static void print_secrets (const void *value)
{
    const secret_list_t *list = value;
    table_t *table = table_new ("user");
    table_record_headers (table, &secret_info_record);
    table_headers (table, "updated");
    for (size_t i = 0; i < list->secrets.count; i++) {
        table_record (table, &secret_info_record, &list->secrets.items[i]);
        table_cell (table, "%s", figure_date (list->secrets.items[i].updated_ms).text);
    }
    table_show (&table, 0);
    if (!list->secrets.count)
        fputs ("there are no secrets; nexus secret set NAME stores one\n", stderr);
}

static int run_list (options_t *options)
{
    return client_run (options, NULL, &secret_list_record, print_secrets, "/api/v1/secrets?user={}",
                       options_text (options, "user"));
}

static int run_remove (options_t *options)
{
    const char *name = options_argument (options, 0);
    nexus_error_t error;
    client_t *client = secret_check_name (name, &error) ? NULL : client_new (options, &error);
    if (!client)
        return command_fail (&error);
    client_request_t request = {.path = client_path (client, "/api/v1/secrets/{}/remove", name)};
    int rc = send_json (client, request, json_pack ("{ss}", "user", options_text (options, "user")),
                        &error);
    client_destroy (&client);
    if (rc)
        return command_fail (&error);
    printf ("%s is removed\n", name);
    return 0;
}

const command_t command_secret_set = {
    .section = "Secrets",
    .name = "secret set",
    .arguments = "NAME",
    .summary = "Store a token or a password for your jobs",
    .details = "Asks for the value, or reads it from standard input. It is never an argument, and "
               "it is never shown again. Your jobs that name the secret get it as the environment "
               "variable NAME.\n\n"
               "A value is text of at most 64 KiB. A value of one line is stored without its line "
               "end. Ranks that run keep an earlier value until they start again.",
    .example = "nexus secret set HF_TOKEN\n"
               "nexus secret set HF_TOKEN --file ~/.cache/huggingface/token\n"
               "nexus secret set WANDB_API_KEY --from-env WANDB_API_KEY",
    .options = set_options,
    .run = run_set,
};
const command_t command_secret_list = {
    .name = "secret list",
    .summary = "List your secrets, without their values",
    .example = "nexus secret list",
    .options = list_options,
    .run = run_list,
};
const command_t command_secret_remove = {
    .name = "secret remove",
    .arguments = "NAME",
    .summary = "Remove a secret",
    .details =
        "Ranks that run keep it. A job that names it fails when one of its ranks must start.",
    .example = "nexus secret remove HF_TOKEN",
    .options = remove_options,
    .run = run_remove,
};
