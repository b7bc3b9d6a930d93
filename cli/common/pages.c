/*  pages - prints a list that the API returns page by page */
#include "cli/common/pages.h"

#include "actors/gateway/http/uri.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"

#include <inttypes.h>
#include <string.h>

enum { PAGE_ITEMS_MAX = 1000, JSON_FLAGS = JSON_COMPACT | JSON_REAL_PRECISION (15) };

typedef struct {
    const pages_t *pages;
    client_t *client;
    table_t *table; /* NULL: --json */
    buffer_t items; /* with --json: their text, which is far smaller than their trees */
    json_t *rest;   /* the other fields: those of the first page, and next of the last one */
    uint64_t count;
    char next[512];
} reader_t;

static void append_text (buffer_t *out, const char *text)
{
    buffer_append (out, text, strlen (text));
}

static void append_parameter (buffer_t *path, const char *name, const char *value)
{
    if (!value || !*value)
        return;
    append_text (path, "&");
    append_text (path, name);
    append_text (path, "=");
    uri_escape (value, path);
}

static int fetch_page (reader_t *self, client_response_t *response, nexus_error_t *error)
{
    const pages_t *pages = self->pages;
    const uint64_t left = pages->limit - self->count;
    buffer_t path = {0};
    char limit[32];
    (void)snprintf (limit, sizeof (limit), "?limit=%" PRIu64,
                    left < PAGE_ITEMS_MAX ? left : PAGE_ITEMS_MAX);
    append_text (&path, pages->route);
    append_text (&path, limit);
    for (size_t i = 0; i < sizeof (pages->filters) / sizeof (*pages->filters); i++)
        append_parameter (&path, pages->filters[i][0], pages->filters[i][1]);
    append_parameter (&path, pages->cursor, self->rest ? self->next : pages->start);
    buffer_append (&path, "", 1);
    const client_request_t request = {.path = (const char *)path.data};
    const int rc = path.failed ? nexus_error_set (error, NEXUS_EXHAUSTED, "out of memory")
                               : client_send (self->client, &request, response, error);
    buffer_free (&path);
    return rc;
}

/*  After the last page, a cursor is empty. A number stays the same. */
static void take_cursor (reader_t *self, const json_t *next)
{
    char text[sizeof (self->next)] = "";
    if (json_is_integer (next))
        (void)snprintf (text, sizeof (text), "%" JSON_INTEGER_FORMAT, json_integer_value (next));
    else if (json_is_string (next))
        (void)snprintf (text, sizeof (text), "%s", json_string_value (next));
    (void)snprintf (self->next, sizeof (self->next), "%s", strcmp (text, self->next) ? text : "");
}

static int append_json (const char *text, size_t size, void *buffer)
{
    buffer_append (buffer, text, size);
    return 0;
}

static void take_page (reader_t *self, const client_response_t *response)
{
    const char *field = self->pages->record->fields[0].name;
    json_t *page = json_loadb ((const char *)response->body.data, response->body.size, 0, NULL);
    const json_t *items = json_object_get (page, field);
    for (size_t i = 0; !self->table && i < json_array_size (items); i++) {
        append_text (&self->items, self->items.size ? "," : "");
        (void)json_dump_callback (json_array_get (items, i), append_json, &self->items, JSON_FLAGS);
    }
    self->count += json_array_size (items);
    take_cursor (self, json_object_get (page, "next"));
    json_object_del (page, field);
    if (self->rest)
        json_object_set (self->rest, "next", json_object_get (page, "next"));
    else
        self->rest = json_incref (page);
    json_decref (page);
}

static int read_page (reader_t *self, nexus_error_t *error)
{
    client_response_t response = {0};
    arena_t arena = {.limit = 0};
    void *page = arena_alloc (&arena, self->pages->record->size);
    int rc = fetch_page (self, &response, error);
    if (rc == 0)
        rc = client_read (self->client, &response, self->pages->record, &arena, page, error);
    if (rc == 0)
        take_page (self, &response);
    if (rc == 0 && self->table)
        self->pages->add_rows (self->table, page);
    if (rc == 0 && self->items.failed)
        rc = nexus_error_set (error, NEXUS_EXHAUSTED, "the list does not fit into memory");
    arena_reset (&arena);
    client_response_free (&response);
    return rc;
}

static void print_json (const reader_t *self)
{
    printf ("{\"%s\":[", self->pages->record->fields[0].name);
    if (self->items.size)
        (void)fwrite (self->items.data, 1, self->items.size, stdout);
    printf ("]%s", json_object_size (self->rest) ? "," : "");
    (void)json_dumpf (self->rest, stdout, JSON_FLAGS | JSON_EMBED);
    puts ("}");
}

int pages_run (const options_t *options, const pages_t *pages, table_t **table_p)
{
    nexus_error_t error;
    reader_t self = {.pages = pages,
                     .client = client_new (options, &error),
                     .table = options_flag (options, "json") ? NULL : *table_p};
    int rc = self.client ? read_page (&self, &error) : -1;
    while (rc == 0 && pages->cursor && *self.next && self.count < pages->limit)
        rc = read_page (&self, &error);
    if (rc == 0 && self.table) {
        table_show (table_p, 0);
        (void)fflush (stdout);
        if (pages->explain)
            pages->explain (self.count, self.next);
    } else if (rc == 0)
        print_json (&self);
    table_destroy (table_p);
    json_decref (self.rest);
    buffer_free (&self.items);
    client_destroy (&self.client);
    return rc ? command_fail (&error) : 0;
}
