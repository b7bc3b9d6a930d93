/*  routes - how HTTP requests name the operations, and carry their input and output */
#include "actors/gateway/http/routes.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#define TEXT   "text/plain; charset=utf-8"
#define BINARY "application/octet-stream"

/* clang-format off */
static const route_form_t forms[] = {
    { "submitJob", "application/json",
      .headers = {{ "Location", "id", "/api/v1/jobs/%s", "Path of the new job." }} },
    { "readJobLogs", TEXT, .response_field = "data",
      .headers = {{ "X-Nexus-Offset", "offset", "%s", NULL },
                  { "X-Nexus-Next-Offset", "next_offset", "%s", "Where to continue." },
                  { "X-Nexus-End", "end", "%s", "true: the run has ended, and this is the end of its output." },
                  { "X-Nexus-Missing", "missing", "%s", "Which output the copy of a worker that is gone lacks here, and why; empty: none." }} },
    { "readJobLines", TEXT, .response_field = "text",
      .headers = {{ "X-Nexus-Next", "next", "%s", "Where to continue; empty: the job has ended, and this is the end of its output." },
                  { "X-Nexus-More", "more", "%s", "true: there are more lines now." },
                  { "X-Nexus-Missing", "missing", "%s", "Which output cannot be read now, and why; empty: none." }} },
    { "readModelFile", BINARY, .response_field = "data", .download = true,
      .headers = {{ "ETag", "model", "\"%s\"", NULL },
                  { "X-Nexus-Model", "model", "%s", "The ID of the model." },
                  { "X-Nexus-Size", "size", "%s", "Bytes of the whole file." }} },
    { "getEntry", BINARY, .response_field = "value",
      .headers = {{ "ETag", "version", "\"%s\"", "Its version, in quotation marks." }} },
    { "putEntry", "application/json", .request_field = "value" },
    { "putChunk", TEXT, .request_field = "data" },
    { "getChunk", BINARY, .response_field = "data" },
    { "putChunks", TEXT, .request_field = "data" },
    { "getChunks", BINARY, .response_field = "data" },
    { "getAuthorities", TEXT, .response_field = "pem" },
    { "readBackup", BINARY, .response_field = "data" },
    { "listScrapeTargets", "application/json", .response_field = "json" },
    { "readWorkerMetrics", "text/plain; version=0.0.4; charset=utf-8", .response_field = "text",
      .choice = { "application/openmetrics-text", "application/openmetrics-text; version=1.0.0; charset=utf-8", "openmetrics" } },
    { "readMetrics", "text/plain; version=0.0.4; charset=utf-8", .response_field = "text",
      .choice = { "application/openmetrics-text", "application/openmetrics-text; version=1.0.0; charset=utf-8", "openmetrics" } },
};

static const operation_t description = {
    "readDescription", "GET /openapi.json", "health", API_VIEWER, NULL,
    NULL, NULL, OPERATION_AT_ONCE, "Read this description" };
/* clang-format on */

const operation_t *routes_operation (size_t i)
{
    return i < operations_count ? &operations[i] : i == operations_count ? &description : NULL;
}

const record_field_t *route_field (const record_t *record, const char *name)
{
    return record && name ? record_find_field (record, name) : NULL;
}

/*  ---- an operation's route -------------------------------------------------------- */

static const route_form_t *find_form (const operation_t *operation)
{
    static const route_form_t json = {.media_type = "application/json"},
                              text = {.media_type = TEXT};
    for (size_t i = 0; i < sizeof (forms) / sizeof (forms[0]); i++)
        if (strcmp (forms[i].operation, operation->name) == 0)
            return &forms[i];
    return operation->output || operation == &description ? &json : &text;
}

static bool is_name (const char *name, const char *field)
{
    return name && strcmp (name, field) == 0;
}

/*  Returns whether the field is neither in the path nor in a header, nor the whole body. */
static bool is_parameter (const route_t *self, const char *field)
{
    size_t size = strlen (field);
    for (const char *open = strchr (self->path, '{'); open; open = strchr (open + 1, '{'))
        if (strncmp (open + 1, field, size) == 0 && strchr (".}", open[1 + size]))
            return false;
    return !is_name (self->form->request_field, field) &&
           !is_name (self->form->choice.field, field) &&
           !(self->if_match && (is_name ("compare", field) || is_name ("version", field)));
}

void route_init (route_t *self, const operation_t *operation)
{
    const record_t *input = operation->input;
    size_t method_size = strcspn (operation->http, " ");
    *self = (route_t){.operation = operation,
                      .form = find_form (operation),
                      .path = operation->http + method_size + 1,
                      .status = operation->flags & OPERATION_CREATES     ? 201
                                : operation->flags & OPERATION_CONTINUES ? 202
                                                                         : 200,
                      .if_match = route_field (input, "compare") != NULL};
    snprintf (self->method, sizeof (self->method), "%.*s", (int)method_size, operation->http);
    if (!input)
        return;
    self->subset = *input;
    self->subset.fields = self->fields;
    self->subset.field_count = 0;
    for (size_t i = 0; i < input->field_count; i++)
        if (is_parameter (self, input->fields[i].name)) {
            assert (self->subset.field_count < ROUTE_FIELDS_MAX);
            self->fields[self->subset.field_count++] = input->fields[i];
        }
    self->parameters = self->subset.field_count == input->field_count ? input
                       : self->subset.field_count                     ? &self->subset
                                                                      : NULL;
}

/*  ---- finding it -------------------------------------------------------------------- */

bool route_match (const char *path_template, const char *path, route_arguments_t *arguments)
{
    size_t count = 0;
    while (*path_template && *path) {
        if (*path_template != '{') {
            if (*path_template++ != *path++)
                return false;
            continue;
        }
        size_t name = strcspn (path_template, "}");
        bool rest = name > 3 && strncmp (path_template + name - 3, "...", 3) == 0;
        size_t size = rest ? strlen (path) : strcspn (path, "/");
        if (!size || (arguments && (size >= ROUTE_ARGUMENT_SIZE || count == ROUTE_ARGUMENTS_MAX)))
            return false;
        if (arguments)
            snprintf (arguments->items[count], ROUTE_ARGUMENT_SIZE, "%.*s", (int)size, path);
        count++;
        path += size;
        path_template += name + 1;
    }
    return !*path_template && !*path;
}

const operation_t *routes_find (const char *method, const char *path, route_arguments_t *arguments,
                                char ret_allow[64])
{
    char allow[64] = "";
    const operation_t *operation;
    if (strcmp (method, "HEAD") == 0)
        method = "GET";
    for (size_t i = 0; (operation = routes_operation (i)); i++) {
        size_t size = strcspn (operation->http, " ");
        if (!route_match (operation->http + size + 1, path, arguments))
            continue;
        if (strlen (method) == size && strncmp (operation->http, method, size) == 0)
            return operation;
        size_t used = strlen (allow);
        snprintf (allow + used, sizeof (allow) - used, "%s%.*s", used ? ", " : "", (int)size,
                  operation->http);
    }
    if (ret_allow)
        memcpy (ret_allow, allow, sizeof (allow));
    return NULL;
}
