/*  reference - nexus reference: generates docs/reference.md and docs/internals/messages.md

    Records describe their own fields (runtime/record/record.h), and this file decides the order.
    Each record is described once, under the first heading that needs it; the users' page comes
    first. The records inside it follow. */
#include "actors/gateway/grpc/schema.h"
#include "actors/gateway/http/openapi.h"
#include "actors/gateway/http/routes.h"
#include "actors/protocol/messages/api.h"
#include "actors/protocol/catalog.h"
#include "actors/protocol/messages/config.h"
#include "actors/protocol/tables/ledger.h"
#include "actors/protocol/rules/task_variables.h"
#include "cli/autoscale/pools.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/manual/exit_codes.h"
#include "cli/local/local_cluster.h"
#include "cli/manual/man_pages.h"
#include "transport/link.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <sysexits.h>

static const option_t reference_options[] = {
    {"openapi", 0, .doc = "Print the description of the HTTPS API for programs (OpenAPI 3.1)."},
    {"proto", 0, .doc = "Print the .proto file of the gRPC API, for protoc."},
    {"internal", 0, .doc = "Print the messages between nodes and the records of the ledger."},
    {"man", 0, "DIR", .doc = "Write the manual pages of all commands into DIR."},
    {0}};
static const option_t cluster_options[] = {CLUSTER_OPTIONS, {0}};

enum { RECORDS_MAX = 512, ROUTES_MAX = 128 };

typedef struct {
    buffer_t text;
    const record_t *seen[RECORDS_MAX];
    size_t count;
} page_t;

/*  Returns false if the page already describes the record. */
static bool is_new (page_t *self, const record_t *record)
{
    for (size_t i = 0; i < self->count; i++)
        if (self->seen[i] == record)
            return false;
    assert (self->count < RECORDS_MAX);
    self->seen[self->count++] = record;
    return true;
}

/*  Appends the description of a record and of the records inside it. The wire format allows at
    most eight levels. */
static void put_record (page_t *self, const record_t *record)
{
    if (!is_new (self, record))
        return;
    record_reference (record, &self->text);
    for (size_t i = 0; i < record->field_count; i++)
        if (record->fields[i].record)
            put_record (self, record->fields[i].record);
}

/*  Appends text to a cell of a table. A "|" is escaped, because it would end the cell. */
static void put_cell (page_t *self, const char *text)
{
    for (; *text; text++)
        buffer_printf (&self->text, *text == '|' ? "\\%c" : "%c", *text == '\n' ? ' ' : *text);
}

/*  ---- commands --------------------------------------------------------------------- */

static void put_option (page_t *self, const option_t *option)
{
    buffer_t *out = &self->text;
    buffer_printf (out, "| `--%s%s%s`", option->name, option->argument ? " " : "",
                   option->argument ? option->argument : "");
    if (option->letter)
        buffer_printf (out, ", `-%c`", option->letter);
    buffer_printf (out, " | ");
    put_cell (self, option->doc);
    if (option->def && *option->def)
        buffer_printf (out, " Default: `%s`.", option->def);
    for (size_t i = 0; i < 2 && option->environment[i]; i++)
        buffer_printf (out, "%s`%s`", i ? ", " : " Environment: ", option->environment[i]);
    buffer_printf (out, option->environment[0] ? ". |\n" : " |\n");
}

static void put_command (page_t *self, const command_t *command)
{
    buffer_t *out = &self->text;
    bool reaches_cluster = false, own = false;
    buffer_printf (out, "### nexus %s\n\n%s.\n\n", command->name, command->summary);
    buffer_printf (out, "```\nnexus %s [OPTIONS]%s%s\n```\n\n", command->name,
                   command->arguments ? " " : "", command->arguments ? command->arguments : "");
    if (command->details)
        buffer_printf (out, "%s\n\n", command->details);
    buffer_printf (out, "Example:\n\n```\n%s\n```\n\n", command->example);
    for (const option_t *option = command->options; option->name; option++) {
        if (option->group && strcmp (option->group, cluster_options[0].group) == 0) {
            reaches_cluster = true;
            continue;
        }
        if (!own)
            buffer_printf (out, "| Option | Meaning |\n| --- | --- |\n");
        own = true;
        put_option (self, option);
    }
    buffer_printf (out, own ? "\n" : "");
    if (reaches_cluster)
        buffer_printf (out, "This command also has the [cluster options](#cluster-options).\n\n");
}

static void put_commands (page_t *self)
{
    buffer_printf (&self->text, "## Commands\n\n"
                                "An option's value comes from the command line, or else from the "
                                "environment, from a configuration file, or from the default. "
                                "Every command has `--help`.\n\n");
    for (size_t i = 0; i < commands_count; i++)
        put_command (self, commands[i]);
    buffer_printf (&self->text, "### Cluster options\n\nCommands that send requests to a cluster "
                                "have these options.\n\n"
                                "| Option | Meaning |\n| --- | --- |\n");
    for (const option_t *option = cluster_options; option->name; option++)
        put_option (self, option);
    buffer_printf (&self->text, "\n");
}

static void put_exit_codes (page_t *self)
{
    buffer_t *out = &self->text;
    buffer_printf (out,
                   "## Exit codes\n\n`nexus job submit --wait` and `nexus job watch` exit with the "
                   "outcome of the job, 0 to 4. Codes from 64 to 78 are those of sysexits.h.\n\n"
                   "| Code | Meaning |\n| --- | --- |\n");
    for (size_t i = 0; i < exit_codes_count; i++)
        buffer_printf (out, "| %d | %s |\n", exit_codes[i].code, exit_codes[i].meaning);
    buffer_printf (out, "\nEach error of the API has an HTTP status and an exit code:\n\n"
                        "| Error | Number | HTTP status | Exit code |\n"
                        "| --- | --- | --- | --- |\n");
    for (int code = NEXUS_OK + 1; code < NEXUS_CODES; code++)
        buffer_printf (out, "| `%s` | %d | %d | %d |\n", nexus_code_name ((nexus_code_t)code), code,
                       nexus_code_http ((nexus_code_t)code), nexus_code_exit ((nexus_code_t)code));
    buffer_printf (out, "\n");
}

/*  ---- files and the ledger ------------------------------------------------------------ */

/*  Appends the variables that have this flag, or do not have it (0). */
static void put_variables_of (buffer_t *out, unsigned flag)
{
    buffer_printf (out, "| Variable | Replaceable | Value |\n| --- | --- | --- |\n");
    for (size_t i = 0; i < task_variables_count; i++)
        if ((task_variables[i].flags & ~(unsigned)(TASK_VARIABLE_DEFAULT | TASK_VARIABLE_PLAIN)) == flag)
            buffer_printf (out, "| `%s` | %s | %s |\n", task_variables[i].name,
                           task_variables[i].flags & TASK_VARIABLE_DEFAULT ? "yes" : "",
                           task_variables[i].doc);
    buffer_printf (out, "\n");
}

static void put_variables (page_t *self)
{
    buffer_t *out = &self->text;
    buffer_printf (out,
                   "## Variables of a rank\n\nNexus sets these environment variables for each "
                   "rank. The job's `env` can replace those with \"yes\" in the second column; "
                   "a job whose `env` names another one is rejected.\n\n");
    put_variables_of (out, 0);
    buffer_printf (out, "With `launch: torchrun` there are also these:\n\n");
    put_variables_of (out, TASK_VARIABLE_TORCHRUN);
    buffer_printf (out, "With `processes`, each process has those of the first table, and these:\n\n");
    put_variables_of (out, TASK_VARIABLE_PROCESSES);
    buffer_printf (out, "With `diloco` there are also these:\n\n");
    put_variables_of (out, TASK_VARIABLE_DILOCO);
    buffer_printf (out, "With `resume` there is also this one:\n\n");
    put_variables_of (out, TASK_VARIABLE_RESUMED);
}

static void put_files (page_t *self)
{
    buffer_t *out = &self->text;
    buffer_printf (out, "## Configuration files\n\nYAML, a map by field name. An unknown key is an "
                        "error, and so is a missing required field.\n\n"
                        "Write sizes and durations with a unit: `4GiB`, `512MB`, `1.5h`, `250ms`. "
                        "A size without a unit is in bytes; a duration needs one. JSON output has "
                        "integers in the base unit, which these tables show in parentheses. JSON "
                        "requests may use both forms.\n\n");
    put_record (self, &master_config_record);
    put_record (self, &worker_config_record);
    put_record (self, &client_config_record);
    buffer_printf (out, "`cluster.yaml`, which `nexus up` writes into its directory:\n\n");
    put_record (self, &local_cluster_record);
    buffer_printf (out, "## The job file\n\nYAML for `nexus job submit`, YAML or JSON for the "
                        "API.\n\n");
    put_record (self, &job_spec_record);
    put_variables (self);
    buffer_printf (out, "## The task file\n\nWhat a rank finds under the name in "
                        "`NEXUS_TASK_FILE`, as YAML; `nexus_join` reads it.\n\n");
    put_record (self, &task_file_record);
    buffer_printf (out, "## The file of pools\n\nYAML for `nexus autoscale`.\n\n");
    put_record (self, &autoscale_file_record);
    buffer_printf (out, "## The key file of a plugin\n\nYAML that `nexus plugin add` writes.\n\n");
    put_record (self, &plugin_file_record);
}

static void put_ledger (page_t *self)
{
    buffer_t *out = &self->text;
    buffer_printf (out, "## The ledger\n\nThe cluster's state, the same on every master. How its "
                        "keys lie: [ledger.h](../../actors/protocol/tables/ledger.h).\n\n"
                        "| Table | Record |\n| --- | --- |\n");
    for (int table = 0; table < LEDGER_TABLES; table++) {
        const record_t *record = ledger_table_record ((ledger_table_t)table);
        buffer_printf (out, record ? "| %s | [%s](#%s) |\n" : "| %s | plain bytes |\n",
                       ledger_table_names[table], record ? record->name : "",
                       record ? record->name : "");
    }
    buffer_printf (out, "\n");
    for (int table = 0; table < LEDGER_TABLES; table++)
        if (ledger_table_record ((ledger_table_t)table))
            put_record (self, ledger_table_record ((ledger_table_t)table));
    buffer_printf (out,
                   "## Ledger commands\n\nAll that changes the ledger. A command is an entry of "
                   "the Raft log: its id (two bytes, big endian), then its record.\n\n"
                   "| Id | Command | Meaning |\n| --- | --- | --- |\n");
    for (size_t i = 0; i < command_catalog.count; i++) {
        const record_t *kind = command_catalog.entries[i].kind;
        buffer_printf (out, "| %u | [%s](#%s) | %s |\n", kind->id, kind->name, kind->name,
                       kind->doc);
    }
    buffer_printf (out, "\n");
    for (size_t i = 0; i < command_catalog.count; i++)
        put_record (self, command_catalog.entries[i].kind);
}

/*  ---- the API --------------------------------------------------------------------------- */

static void put_link (page_t *self, const char *label, const record_t *record)
{
    if (record)
        buffer_printf (&self->text, "%s: [%s](#%s). ", label, record->name, record->name);
}

static void put_route (page_t *self, const route_t *route)
{
    const operation_t *operation = route->operation;
    buffer_t *out = &self->text;
    bool get = strcmp (route->method, "GET") == 0;
    buffer_printf (out, "| `%s` | %s | ", operation->http,
                   operation->role == API_NO_ROLE
                       ? "none"
                       : record_choice_name (&api_role_choices, (int)operation->role));
    put_cell (self, operation->summary);
    buffer_printf (out, ". ");
    put_link (self, get ? "Parameters" : "Body", route->parameters);
    if (route->form->request_field)
        buffer_printf (out, "Body: the value's bytes. ");
    if (operation->output && !route->form->response_field)
        buffer_printf (out, "Answer: %d, [%s](#%s).", route->status, operation->output->name,
                       operation->output->name);
    else
        buffer_printf (out, "Answer: %d, `%s`.", route->status, route->form->media_type);
    for (size_t i = 0; i < ROUTE_HEADERS_MAX && route->form->headers[i].name; i++)
        if (route->form->headers[i].doc)
            buffer_printf (out, " `%s`: %s", route->form->headers[i].name,
                           route->form->headers[i].doc);
    buffer_printf (out, " |\n");
}

static void put_api (page_t *self)
{
    buffer_printf (
        &self->text,
        "## API\n\nHTTPS with a bearer token (`Authorization: Bearer TOKEN`), JSON "
        "bodies. Every master answers every operation; `/openapi.json` describes them for "
        "programs. An error's body is a [problem](#problem) "
        "(`application/problem+json`, RFC 9457).\n\n"
        "What is read is up to date, whichever master answers; GETs take `?stale=true`: what this "
        "master has, at once. Writes take an `Idempotency-Key`: repeated, also on another master, "
        "they are done once (another path or body is another request; not for `/api/v1/masters`, "
        "where it does no harm to ask again); and `X-Nexus-After`, the `X-Nexus-Index` of an "
        "earlier answer, so that one whose result was forgotten is not done again (504).\n\n"
        "| Operation | Role | Meaning |\n| --- | --- | --- |\n");
    static route_t routes[ROUTES_MAX];
    const operation_t *operation;
    for (size_t i = 0; (operation = routes_operation (i)); i++) {
        assert (i < ROUTES_MAX);
        route_init (&routes[i], operation);
        put_route (self, &routes[i]);
    }
    buffer_printf (&self->text, "\n");
    put_record (self, &problem_record);
    for (size_t i = 0; i < ROUTES_MAX && routes[i].operation; i++) {
        if (routes[i].parameters)
            put_record (self, routes[i].parameters);
        if (routes[i].operation->output && !routes[i].form->response_field)
            put_record (self, routes[i].operation->output);
    }
}

/*  ---- messages ----------------------------------------------------------------------------- */

static void put_senders (page_t *self, unsigned senders)
{
    const char *comma = "";
    for (int role = 0; role < role_choices.count; role++)
        if (senders & ROLE_BIT (role)) {
            buffer_printf (&self->text, "%s%s", comma, record_choice_name (&role_choices, role));
            comma = ", ";
        }
}

static void put_kind (page_t *self, const record_t *kind, unsigned senders)
{
    buffer_printf (&self->text, "| %u | [%s](#%s) | ", kind->id, kind->name, kind->name);
    put_senders (self, senders);
    buffer_printf (&self->text, " | %s | ", kind->flags & RECORD_DATA_PLANE ? "data" : "control");
    put_cell (self, kind->doc);
    buffer_printf (&self->text, " |\n");
}

static void put_ranges (page_t *self)
{
    static const char *const ranges[][2] = {
        {"1-15", "the runtime itself (runtime/message.h)"},
        {"16-31", "links, between themselves and with their node (transport/)"},
        {"32-39", "the Raft log's writer (storage/raft_log_actor.h)"},
        {"64-79", "the data plane (actors/protocol/messages/data.h)"},
        {"80-119", "the control plane (actors/protocol/messages/cluster.h); 110-119 within a worker"},
        {"120-129", "calls of the API, and between gateways (actors/protocol/messages/api.h)"},
        {"130-139", "consensus (actors/protocol/messages/consensus.h)"},
        {"140-149", "copies of the ledger (actors/protocol/messages/snapshot.h)"},
        {"150-159", "files of jobs (actors/protocol/messages/bundle.h)"},
        {"180-189", "plugins (actors/protocol/messages/plugin.h)"},
        {"200-219", "ledger commands, which travel inside other messages "
                    "(actors/protocol/messages/command.h)"},
    };
    buffer_printf (&self->text,
                   "Ids that are not in the table never leave a process. The ranges:\n\n"
                   "| Ids | Whose |\n| --- | --- |\n");
    for (size_t i = 0; i < sizeof (ranges) / sizeof (ranges[0]); i++)
        buffer_printf (&self->text, "| %s | %s |\n", ranges[i][0], ranges[i][1]);
    buffer_printf (&self->text, "\n");
}

static void put_messages (page_t *self)
{
    enum {
        ALL = ROLE_BIT (ROLE_MASTER) | ROLE_BIT (ROLE_WORKER) | ROLE_BIT (ROLE_TASK) |
              ROLE_BIT (ROLE_JOINER)
    };
    buffer_printf (&self->text,
                   "## Messages\n\nAll messages between nodes; [the protocol](links.md) "
                   "explains them. A "
                   "message is dropped if its sender does not have one of the roles in From. Any "
                   "request can be answered with failure or done.\n\n"
                   "| Id | Kind | From | Lane | Meaning |\n| --- | --- | --- | --- | --- |\n");
    for (size_t i = 0; i < link_own_record_count; i++)
        put_kind (self, link_own_records[i], ALL);
    for (size_t i = 0; i < protocol_catalog.count; i++)
        put_kind (self, protocol_catalog.entries[i].kind, protocol_catalog.entries[i].senders);
    buffer_printf (&self->text, "\n");
    put_ranges (self);
    for (size_t i = 0; i < link_own_record_count; i++)
        put_record (self, link_own_records[i]);
    for (size_t i = 0; i < protocol_catalog.count; i++)
        put_record (self, protocol_catalog.entries[i].kind);
    buffer_printf (&self->text, "## Memberships\n\nWhat the cluster's root signs.\n\n");
    put_record (self, &membership_record);
}

static int print_openapi (void)
{
    json_t *document = openapi_document (NULL);
    int rc = document ? json_dumpf (document, stdout, JSON_INDENT (1)) : -1;
    json_decref (document);
    putchar ('\n');
    return rc ? EX_OSERR : 0;
}

static int print_proto (void)
{
    buffer_t text = {0};
    schema_put_text (&text);
    size_t written = fwrite (text.data, 1, text.size, stdout);
    int rc = text.failed || written != text.size ? EX_OSERR : 0;
    buffer_free (&text);
    return rc;
}

/*  ---- the pages ---------------------------------------------------------------------------- */

static void put_users_page (page_t *self)
{
    buffer_printf (&self->text,
                   "# Reference\n\nMade by `nexus reference` from the tables that the code itself "
                   "works with. Do not edit: change the table, then\n"
                   "`nexus reference > docs/reference.md`.\n\n"
                   "- [Commands](#commands), [exit codes](#exit-codes)\n"
                   "- [Configuration files](#configuration-files), [the job file]"
                   "(#the-job-file), [a rank's variables](#variables-of-a-rank), [the task "
                   "file](#the-task-file)\n"
                   "- [API](#api)\n"
                   "- On other pages: [`nexus.torch`](reference-torch.md), [messages between nodes "
                   "and the ledger](internals/messages.md)\n\n");
    put_commands (self);
    put_exit_codes (self);
    put_files (self);
    put_api (self);
}

/*  Returns whether the target of a link, which ends at ")", is one of the first records of the page. */
static bool is_among_first (const page_t *self, size_t count, const char *target)
{
    size_t size = strcspn (target, ")");
    for (size_t i = 0; i < count; i++)
        if (strlen (self->seen[i]->name) == size && !memcmp (self->seen[i]->name, target, size))
            return true;
    return false;
}

/*  Lets the links to the first records of the page lead to the users' page. */
static void redirect_links (page_t *self, size_t count)
{
    buffer_append (&self->text, "", 1);
    if (self->text.failed)
        return;
    buffer_t result = {0};
    const char *rest = (const char *)self->text.data;
    for (const char *link; (link = strstr (rest, "](#"));) {
        const char *anchor = link + strlen ("](");
        buffer_append (&result, rest, (size_t)(anchor - rest));
        if (is_among_first (self, count, anchor + 1))
            buffer_printf (&result, "../reference.md");
        rest = anchor;
    }
    buffer_append (&result, rest, strlen (rest));
    buffer_free (&self->text);
    self->text = result;
}

static void put_internal_page (page_t *self)
{
    /*  The users' page is made only to learn which records it describes. */
    put_users_page (self);
    size_t users_records = self->count;
    self->text.size = 0;
    buffer_printf (&self->text,
                   "# Messages and the ledger\n\nMade by `nexus reference --internal` from the "
                   "tables that the code itself works with. Do not edit: change the table, then\n"
                   "`nexus reference --internal > docs/internals/messages.md`. Records that files "
                   "or the API use too are in the [reference](../reference.md).\n\n"
                   "- [The ledger](#the-ledger), [its commands](#ledger-commands)\n"
                   "- [Messages](#messages), [memberships](#memberships)\n\n");
    put_ledger (self);
    put_messages (self);
    redirect_links (self, users_records);
}

static int print_page (void (*put_page) (page_t *))
{
    page_t page = {0};
    put_page (&page);
    if (page.text.failed) {
        buffer_free (&page.text);
        fputs ("nexus: out of memory\n", stderr);
        return EX_OSERR;
    }
    while (page.text.size > 1 && page.text.data[page.text.size - 2] == '\n')
        page.text.size--; /* the page ends with one newline */
    fwrite (page.text.data, 1, page.text.size, stdout);
    buffer_free (&page.text);
    return 0;
}

static int run_reference (options_t *options)
{
    nexus_error_t error;
    if (options_text (options, "man"))
        return man_pages_write (options_text (options, "man"), &error) ? command_fail (&error) : 0;
    if (options_flag (options, "openapi"))
        return print_openapi ();
    if (options_flag (options, "proto"))
        return print_proto ();
    return print_page (options_flag (options, "internal") ? put_internal_page : put_users_page);
}

const command_t command_reference = {
    .name = "reference",
    .summary = "Print docs/reference.md",
    .details = "The reference lists all commands, exit codes, fields of files and API operations.",
    .example = "nexus reference > docs/reference.md\n"
               "nexus reference --internal > docs/internals/messages.md\n"
               "nexus reference --openapi > openapi.json\n"
               "nexus reference --proto > nexus.proto",
    .options = reference_options,
    .run = run_reference,
};
