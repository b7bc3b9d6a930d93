/*  audit - nexus audit list, export: which user has changed or tried what */
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/pages.h"
#include "cli/common/table.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/*  The number of entries in a page, and how long to wait for new ones. */
enum { PAGE = 1000, WAIT_MS = 20000 };

static const option_t list_options[] = {
    {"tail", 'n', "N", .def = "20", .max = 1000, .doc = "Show the last N entries."},
    {"after", 0, "NUMBER", .max = INT64_MAX,
     .doc = "Show the entries after this one, instead of --tail."},
    {"user", 0, "NAME", .def = "", .doc = "Show only what this user has asked for."},
    {"address", 0, "ADDRESS", .def = "", .doc = "Show only what came from this address."},
    {"operation", 0, "NAME", .def = "",
     .doc =
         "Show only this operation, for example submitJob. nexus api list-endpoints lists them."},
    {"target", 0, "NAME", .def = "",
     .doc = "Show only what is about this job, worker, master, key ..."},
    {"result", 0, "RESULT", .def = "",
     .doc = "Show only entries with this result: done, denied, conflict ..."},
    LIST_OPTIONS,
    CLUSTER_OPTIONS,
    {0},
};
static const option_t export_options[] = {
    {"after", 0, "NUMBER", .def = "0", .max = INT64_MAX,
     .doc = "Begin after this entry. Not with FILE."},
    {"follow", 'f', .doc = "Wait for more entries until you press Ctrl-C."},
    CLUSTER_OPTIONS,
    {0},
};

/*  ---- list ---------------------------------------------------------------------------- */

static void add_entries (table_t *table, const void *page)
{
    const audit_list_t *list = page;
    for (size_t i = 0; i < list->entries.count; i++) {
        const audit_entry_t *entry = &list->entries.items[i];
        char text[40] = "";
        time_t seconds = (time_t)(entry->time_ms / 1000);
        struct tm local;
        if (seconds && localtime_r (&seconds, &local))
            strftime (text, sizeof (text), "%Y-%m-%d %H:%M:%S", &local);
        table_cell (table, "%" PRIu64, entry->number);
        const char *const cells[] = {text,          entry->user,  entry->address, entry->operation,
                                     entry->target, entry->result};
        for (size_t j = 0; j < sizeof (cells) / sizeof (cells[0]); j++)
            table_cell (table, "%s", cells[j]);
        table_cell (table, "%" PRIu64, entry->count);
        table_cell (table, "%s", entry->text);
    }
}

static int run_list (options_t *options)
{
    const char *after = options_text (options, "after");
    const pages_t pages = {.route = "/api/v1/audit",
                           .filters = {{"tail", after ? NULL : options_text (options, "tail")},
                                       {"user", options_text (options, "user")},
                                       {"address", options_text (options, "address")},
                                       {"operation", options_text (options, "operation")},
                                       {"target", options_text (options, "target")},
                                       {"result", options_text (options, "result")}},
                           .cursor = after ? "after" : NULL,
                           .start = after,
                           .limit = UINT64_MAX,
                           .record = &audit_list_record,
                           .add_rows = add_entries};
    table_t *table = table_new ("address,number");
    table_headers (table, ">number,time");
    table_headers (table, "user,address,operation,target,result,>count,text");
    return pages_run (options, &pages, &table);
}

/*  ---- export ---------------------------------------------------------------------------- */

/*  Opens a file for more entries, and reads the number of its last one. An incomplete last line,
    from an export that was interrupted, is cut off. */
static FILE *open_export (const char *path, uint64_t *ret_after, nexus_error_t *error)
{
    FILE *file = fopen (path, "a+");
    char *line = NULL;
    size_t room = 0;
    long end = 0;
    *ret_after = 0;
    if (file)
        rewind (file);
    for (ssize_t size; file && (size = getline (&line, &room, file)) > 0 && line[size - 1] == '\n';
         end += size) {
        json_t *json = json_loads (line, 0, NULL);
        json_int_t number = json_integer_value (json_object_get (json, "number"));
        json_decref (json);
        if (number > 0) {
            *ret_after = (uint64_t)number;
            continue;
        }
        nexus_error_set (error, NEXUS_INVALID,
                         "%s is not an export of the audit: a line has no number. Choose another "
                         "file",
                         path);
        free (line);
        fclose (file);
        return NULL;
    }
    free (line);
    if (file && !ferror (file) && ftruncate (fileno (file), end) == 0)
        return file;
    nexus_error_set (error, NEXUS_IO, "cannot open %s: %s", path, strerror (errno));
    if (file)
        fclose (file);
    return NULL;
}

/*  Writes all entries after *after as lines of JSON, and advances *after. With follow, it does not
    end. */
static int write_entries (client_t *client, uint64_t *after, FILE *file, bool follow,
                          nexus_error_t *error)
{
    int rc = 0;
    client_set_wait (client, follow ? WAIT_MS : 0);
    for (bool more = true; (more || follow) && !rc;) {
        char path[100];
        arena_t arena;
        audit_list_t list;
        snprintf (path, sizeof (path), "/api/v1/audit?after=%" PRIu64 "&limit=%d&wait=%d", *after,
                  PAGE, follow ? WAIT_MS : 0);
        arena_init (&arena, 64 << 20, NULL, 0);
        rc = client_fetch (client, path, NULL, &audit_list_record, &arena, &list, error);
        more = !rc && list.entries.count;
        for (size_t i = 0; more && i < list.entries.count; i++) {
            json_t *json = record_to_json (&audit_entry_record, &list.entries.items[i], 0);
            json_dumpf (json, file, JSON_COMPACT);
            json_decref (json);
            fputc ('\n', file);
        }
        if (more)
            *after = list.next;
        arena_reset (&arena);
        if (fflush (file) || ferror (file))
            return nexus_error_set (error, NEXUS_IO, "cannot write the entries: %s",
                                    strerror (errno));
    }
    return rc;
}

static int run_export (options_t *options)
{
    nexus_error_t error;
    const char *path = options_argument (options, 0);
    uint64_t after = options_number (options, "after"), begin;
    if (path && after)
        return command_fail_usage ("use either FILE or --after: FILE knows its last entry");
    client_t *client = client_new (options, &error);
    FILE *file = !client ? NULL : path ? open_export (path, &after, &error) : stdout;
    begin = after;
    int rc =
        file ? write_entries (client, &after, file, options_flag (options, "follow"), &error) : -1;
    if (path && file && fclose (file) && !rc)
        rc = nexus_error_set (&error, NEXUS_IO, "cannot write %s: %s", path, strerror (errno));
    client_destroy (&client);
    if (rc)
        return command_fail (&error);
    if (path)
        printf ("%" PRIu64 " new entries; the last one is %" PRIu64 "\n", after - begin, after);
    return 0;
}

const command_t command_audit_list = {
    .section = "Audit",
    .name = "audit list",
    .summary = "Show changes and refused requests",
    .details = "Shows each change that a user of the API has made, and each refused request: the\n"
               "user, the address, the operation, what it was about, and the result. The masters\n"
               "keep the last 100,000 entries.",
    .example = "nexus audit list --user alice\n"
               "nexus audit list --result denied --tail 100",
    .options = list_options,
    .run = run_list,
};
const command_t command_audit_export = {
    .name = "audit export",
    .arguments = "[FILE]",
    .summary = "Write the audit as lines of JSON",
    .details =
        "Appends to FILE the entries that it does not contain yet, so you can run this command\n"
        "regularly to keep an archive. Without FILE, prints them.",
    .example = "nexus audit export audit.jsonl\n"
               "nexus audit export --after 1200 | jq 'select (.result == \"denied\")'",
    .options = export_options,
    .run = run_export,
};
