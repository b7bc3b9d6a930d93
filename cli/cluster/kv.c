/*  kv - nexus kv put, get, delete, list: the cluster's key-value store */
#include "actors/gateway/http/uri.h"
#include "cli/client/files.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/pages.h"
#include "cli/common/table.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { VALUE_MAX = 65536 };

/* clang-format off */
#define IF_VERSION_OPTION \
    {"if-version", 0, "N", .max = INT64_MAX, \
     .doc = "Write only if the key has version N. 0: only if the key does not exist."}
/* clang-format on */

static const option_t put_options[] = {
    {"file", 'f', "FILE", .doc = "Read the value from FILE. \"-\": from standard input."},
    IF_VERSION_OPTION,
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t get_options[] = {STALE_OPTION, CLUSTER_OPTIONS, {0}};
static const option_t delete_options[] = {IF_VERSION_OPTION, JSON_OPTION, CLUSTER_OPTIONS, {0}};
static const option_t list_options[] = {
    {"after", 0, "KEY", .def = "", .doc = "List only keys that sort after KEY."},
    {"limit", 'n', "N", .def = "1000", .min = 1, .max = PAGES_ITEMS_MAX,
     .doc = "List at most N keys."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};

/*  Checks a key, because it becomes a part of the URL's path. */
static int check_key (const char *key, nexus_error_t *error)
{
    for (const char *part = key;; part++) {
        size_t size = strcspn (part, "/");
        if (size == 0 || (size == 1 && *part == '.') || (size == 2 && strncmp (part, "..", 2) == 0))
            return nexus_error_set (
                error, NEXUS_INVALID,
                "KEY \"%.400s\": between its slashes there must be text, not \".\" or \"..\"", key);
        for (size_t i = 0; i < size; i++)
            if ((unsigned char)part[i] < ' ' || part[i] == 0x7f)
                return nexus_error_set (error, NEXUS_INVALID,
                                        "KEY must not contain control characters");
        part += size;
        if (!*part)
            return 0;
    }
}

/*  Writes the URL's path for a key. The key's slashes are not escaped. */
static void key_path (const char *key, buffer_t *path)
{
    buffer_append (path, "/api/v1/kv", 10);
    for (bool more = true; more;) {
        char segment[512];
        size_t size = strcspn (key, "/");
        snprintf (segment, sizeof (segment), "%.*s", (int)size, key);
        buffer_append (path, "/", 1);
        uri_escape (segment, path);
        more = key[size] == '/';
        key += size + more;
    }
    buffer_append (path, "", 1);
}

/*  ---- writing -------------------------------------------------------------------- */

static void print_written (const options_t *options, const client_response_t *response, bool put,
                           uint64_t version)
{
    char text[24];
    snprintf (text, sizeof (text), "%" PRIu64, version);
    if (put)
        command_created ("version", text);
    if (options_flag (options, "json"))
        printf ("%s\n", (const char *)response->body.data);
    else if (put)
        printf ("version %s\n", text);
    else if (version)
        printf ("deleted version %s\n", text);
    else
        puts ("the key did not exist");
}

/*  Sends a request for the key, which is the command's first argument. Returns the client, which
    the caller destroys. On failure prints the error, sets *ret_rc to the exit code, and returns
    NULL. */
static client_t *send_for_key (options_t *options, client_request_t request,
                               client_response_t *response, int *ret_rc)
{
    nexus_error_t error;
    buffer_t path = {0};
    const char *key = options_argument (options, 0);
    client_t *client = check_key (key, &error) ? NULL : client_new (options, &error);
    if (client) {
        key_path (key, &path);
        request.path = (const char *)path.data;
        if (client_send (client, &request, response, &error))
            client_destroy (&client);
        buffer_free (&path);
    }
    if (!client)
        *ret_rc = command_fail (&error);
    return client;
}

/*  Writes a value, or deletes the entry if value is NULL. */
static int write_key (options_t *options, const buffer_t *value)
{
    client_request_t request = {.method = value ? "PUT" : "DELETE",
                                .body = value ? value->data : NULL,
                                .body_size = value ? value->size : 0,
                                .body_type = "application/octet-stream",
                                .if_match = options_text (options, "if-version")};
    client_response_t response;
    kv_written_t written;
    nexus_error_t error;
    arena_t arena;
    int rc = 0;
    client_t *client = send_for_key (options, request, &response, &rc);
    if (!client)
        return rc;
    arena_init (&arena, 1 << 20, NULL, 0);
    if (client_read (client, &response, &kv_written_record, &arena, &written, &error))
        rc = command_fail (&error);
    else
        print_written (options, &response, value != NULL, written.version);
    client_response_free (&response);
    arena_reset (&arena);
    client_destroy (&client);
    return rc;
}

static int run_put (options_t *options)
{
    const char *text = options_argument (options, 1), *file = options_text (options, "file");
    buffer_t value = {0};
    nexus_error_t error;
    if (!text == !file)
        return command_fail_usage ("use either VALUE or --file FILE");
    (void)buffer_reserve (&value, 1); /* an empty value is valid */
    if (text)
        buffer_append (&value, text, strlen (text));
    int rc = text ? 0 : file_read (file, VALUE_MAX, &value, &error);
    rc = rc ? command_fail (&error) : write_key (options, &value);
    buffer_free (&value);
    return rc;
}

static int run_delete (options_t *options)
{
    return write_key (options, NULL);
}

/*  ---- reading ------------------------------------------------------------------------ */

static int run_get (options_t *options)
{
    client_response_t response;
    int rc = 0;
    client_t *client = send_for_key (options, (client_request_t){0}, &response, &rc);
    if (!client)
        return rc;
    fwrite (response.body.data, 1, response.body.size, stdout);
    if (isatty (STDOUT_FILENO))
        fputc ('\n', stdout);
    client_response_free (&response);
    client_destroy (&client);
    return 0;
}

static void add_entries (table_t *table, const void *page)
{
    const kv_list_t *list = page;
    for (size_t i = 0; i < list->entries.count; i++) {
        table_record (table, &kv_entry_record, &list->entries.items[i]);
        table_cell (table, "%s", figure_bytes (list->entries.items[i].value.size).text);
    }
}

static void explain_list (uint64_t count, const char *next)
{
    (void)count;
    if (*next)
        printable_print (stderr, "more keys exist; to list them: --after '%s'\n", next);
}

static int run_list (options_t *options)
{
    const pages_t pages = {.route = "/api/v1/kv",
                           .filters = {{"prefix", options_argument (options, 0)}},
                           .cursor = "after",
                           .start = options_text (options, "after"),
                           .limit = options_number (options, "limit"),
                           .record = &kv_list_record,
                           .add_rows = add_entries,
                           .explain = explain_list};
    table_t *table = table_new ("created,version");
    table_record_headers (table, &kv_entry_record);
    table_headers (table, ">size");
    return pages_run (options, &pages, &table);
}

const command_t command_kv_put = {
    .section = "Key-value store",
    .name = "kv put",
    .arguments = "KEY [VALUE]",
    .summary = "Write a value; print its version",
    .details = "For small values that programs share, such as an address or a setting. A key has "
               "at most 400 bytes and may contain slashes. A value has at most 64 KiB.",
    .example = "nexus kv put train/address 10.0.0.7:5000\n"
               "nexus kv put train/leader w1 --if-version 0   # only the first writer succeeds",
    .options = put_options,
    .run = run_put,
};
const command_t command_kv_get = {
    .name = "kv get",
    .arguments = "KEY",
    .summary = "Print the value of a key",
    .example = "nexus kv get train/address",
    .options = get_options,
    .run = run_get,
};
const command_t command_kv_delete = {
    .name = "kv delete",
    .arguments = "KEY",
    .summary = "Delete a key",
    .example = "nexus kv delete train/address",
    .options = delete_options,
    .run = run_delete,
};
const command_t command_kv_list = {
    .name = "kv list",
    .arguments = "[PREFIX]",
    .summary = "List keys, in alphabetical order",
    .example = "nexus kv list train/",
    .options = list_options,
    .run = run_list,
};
