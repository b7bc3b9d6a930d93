/*  exchange - turns an HTTP request into a call of an operation, and the answer into a response */
#include "actors/gateway/http/exchange.h"

#include "actors/gateway/http/openapi.h"
#include "actors/gateway/http/plugin_exchange.h"
#include "actors/gateway/http/problem.h"
#include "runtime/utf8.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { ARENA_BYTES_MAX = 128 << 20 };

const char *const http_exchange_headers[] = {
    "content-type",  "accept",     "idempotency-key", "x-nexus-after", "if-match",
    "last-event-id", "user-agent", "range",           "if-range",      "if-none-match"};

static const char *find_header (const http_exchange_t *self, const char *name)
{
    const record_map_t *headers = &self->request.headers;
    for (size_t i = 0; i < headers->count; i++)
        if (strcmp (headers->items[i].key, name) == 0)
            return headers->items[i].value;
    return "";
}

/*  ---- responses --------------------------------------------------------------------- */

void http_exchange_add_header (http_exchange_t *self, const char *name, const char *value)
{
    http_response_t *response = &self->response;
    assert (response->header_count < HTTP_RESPONSE_HEADERS_MAX);
    response->headers[response->header_count++] = (record_pair_t){name, value};
}

/*  The error also lists self->faults. */
bool http_exchange_refuse (http_exchange_t *self, int status, const char *code, const char *format,
                           ...)
{
    char detail[1000];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (detail, sizeof (detail), format, arguments);
    va_end (arguments);
    char *text = problem_json (status, code, detail, &self->faults);
    if (!text)
        text = problem_json (status, code, "the request contains text that is not UTF-8", NULL);
    self->response.status = status;
    self->response.content_type = PROBLEM_TYPE;
    if (status == 503)
        http_exchange_add_header (self, "Retry-After", "1");
    buffer_append (&self->response.body, text, text ? strlen (text) : 0);
    free (text);
    return false;
}

static bool respond_code (http_exchange_t *self, nexus_code_t code, const char *text)
{
    return http_exchange_refuse (self, nexus_code_http (code), nexus_code_name (code), "%s", text);
}

/*  Takes ownership of the reference to json. */
static bool respond_json (http_exchange_t *self, json_t *json, size_t flags)
{
    char *text = json ? json_dumps (json, flags) : NULL;
    json_decref (json);
    if (!text)
        return respond_code (self, NEXUS_EXHAUSTED, "the answer does not fit into memory");
    buffer_append (&self->response.body, text, strlen (text));
    free (text);
    return false;
}

/*  ---- the request: query and body -------------------------------------------------------- */

/*  Reads the text of a query parameter as the JSON value that its field takes. */
static json_t *query_value (const record_t *record, const record_pair_t *pair)
{
    const record_field_t *field = route_field (record, pair->key);
    record_type_t type = field ? field->type : RECORD_TYPE_STRING;
    size_t digits = strspn (pair->value + (pair->value[0] == '-'), "0123456789");
    bool number = digits && digits <= 18 && !pair->value[digits + (pair->value[0] == '-')];
    if ((type == RECORD_TYPE_UINT || type == RECORD_TYPE_INT) && number)
        return json_integer (strtoll (pair->value, NULL, 10));
    if (type == RECORD_TYPE_BOOL && strcmp (pair->value, "true") == 0)
        return json_true ();
    if (type == RECORD_TYPE_BOOL && strcmp (pair->value, "false") == 0)
        return json_false ();
    return json_string (pair->value);
}

static void read_stale (http_exchange_t *self, const char *value)
{
    self->call.stale = strcmp (value, "true") == 0;
    if (!self->call.stale && strcmp (value, "false") != 0)
        record_fault (&self->faults, &self->arena, "stale", 0, "expected true or false");
}

/*  Continues where an earlier stream broke off. EventSource repeats its first request with this
    header. */
static void resume_stream (const http_exchange_t *self, json_t *query)
{
    const char *id = find_header (self, "last-event-id");
    if (!self->stream || !*id)
        return;
    record_pair_t position = {self->follow->position, id};
    json_object_set_new (query, position.key, query_value (self->route.parameters, &position));
    json_object_del (query, "tail");
}

static void choose_stream (http_exchange_t *self)
{
    self->follow = follow_find (self->route.operation);
    if (self->follow && strcmp (self->request.method, "GET") == 0)
        self->stream = stream_choose (find_header (self, "accept"), &self->route);
}

static void read_query (http_exchange_t *self, void *input)
{
    const record_map_t *query = &self->request.query;
    const route_t *route = &self->route;
    bool get = strcmp (route->method, "GET") == 0;
    json_t *json = json_object ();
    for (size_t i = 0; i < query->count; i++) {
        const record_pair_t *pair = &query->items[i];
        if (route->operation->flags & OPERATION_READS && strcmp (pair->key, "stale") == 0)
            read_stale (self, pair->value);
        else if (get && route->parameters)
            json_object_set_new (json, pair->key, query_value (route->parameters, pair));
        else
            record_fault (&self->faults, &self->arena, pair->key, 0,
                          "this operation takes no such query parameter");
    }
    resume_stream (self, json);
    if (get && route->parameters)
        record_from_json (route->parameters, json, 0, &self->arena, input, &self->faults);
    json_decref (json);
}

static bool body_is_yaml (const http_exchange_t *self)
{
    static const char *const types[] = {"application/yaml", "application/x-yaml", "text/yaml"};
    const char *type = find_header (self, "content-type");
    for (size_t i = 0; i < sizeof (types) / sizeof (types[0]); i++)
        if (strncmp (type, types[i], strlen (types[i])) == 0)
            return true;
    return false;
}

static void read_json (http_exchange_t *self, void *input)
{
    const record_bytes_t *body = &self->request.body;
    const char *text = body->size ? (const char *)body->data : "{}";
    size_t size = body->size ? body->size : 2, skip = utf8_mark_size (text, size);
    json_error_t error;
    json_t *json = json_loadb (text + skip, size - skip, JSON_REJECT_DUPLICATES, &error);
    if (json)
        record_from_json (self->route.parameters, json, 0, &self->arena, input, &self->faults);
    else if (utf8_find_bad_line (text, size))
        record_fault (&self->faults, &self->arena, "", 0, "this is not JSON in UTF-8");
    else
        record_fault (&self->faults, &self->arena, "", error.line > 0 ? error.line : 0,
                      "this is not JSON: %s", error.text);
    json_decref (json);
}

/*  Returns false if the response is complete. */
static bool read_body (http_exchange_t *self, void *input)
{
    const route_t *route = &self->route;
    const record_bytes_t *body = &self->request.body;
    const char *type = find_header (self, "content-type");
    const record_field_t *field = route_field (route->operation->input, route->form->request_field);
    if (field && (double)body->size > field->max)
        return http_exchange_refuse (self, 413, "exhausted",
                                     "the %s has %zu bytes; %.0f are allowed", field->name,
                                     body->size, field->max);
    if (field)
        *(record_bytes_t *)((char *)input + field->offset) = *body;
    if (!route->parameters || strcmp (route->method, "GET") == 0)
        return true;
    if (body_is_yaml (self))
        record_from_yaml (route->parameters, (const char *)body->data, body->size, 0, &self->arena,
                          input, &self->faults);
    else if (!*type || strncasecmp (type, "application/json", 16) == 0)
        read_json (self, input);
    else
        return http_exchange_refuse (
            self, 415, "invalid",
            "Content-Type is \"%.60s\": send application/json or application/yaml", type);
    return true;
}

/*  ---- the request: path and headers --------------------------------------------------------- */

static void read_path (http_exchange_t *self, void *input)
{
    size_t count = 0;
    for (const char *open = strchr (self->route.path, '{'); open; open = strchr (open + 1, '{')) {
        char name[64];
        snprintf (name, sizeof (name), "%.*s", (int)strcspn (open + 1, ".}"), open + 1);
        const record_field_t *field = route_field (self->route.operation->input, name);
        assert (field && field->type == RECORD_TYPE_STRING);
        const char *text = self->arguments.items[count++];
        *(const char **)((char *)input + field->offset) = text;
        if ((double)strlen (text) > field->max)
            record_fault (&self->faults, &self->arena, field->name, 0,
                          "it has %zu bytes; %.0f are allowed", strlen (text), field->max);
    }
}

/*  If-Match is a version, with or without quotation marks. */
static void read_if_match (http_exchange_t *self, void *input)
{
    const record_t *record = self->route.operation->input;
    const char *text = find_header (self, "if-match");
    bool quoted = *text == '"';
    size_t digits = strspn (text + quoted, "0123456789");
    if (!*text)
        return;
    if (!digits || digits > 19 || strcmp (text + quoted + digits, quoted ? "\"" : "") != 0)
        record_fault (&self->faults, &self->arena, "If-Match", 0,
                      "expected one version, or 0 for none; found %.60s", text);
    *(bool *)((char *)input + route_field (record, "compare")->offset) = true;
    *(uint64_t *)((char *)input + route_field (record, "version")->offset) =
        strtoull (text + quoted, NULL, 10);
}

static void read_headers (http_exchange_t *self, void *input)
{
    const route_choice_t *choice = &self->route.form->choice;
    operation_read_headers (&self->call, find_header (self, "idempotency-key"),
                            find_header (self, "x-nexus-after"), &self->arena, &self->faults);
    if (self->route.if_match)
        read_if_match (self, input);
    if (self->route.form->download) {
        self->download.known = find_header (self, "if-none-match");
        download_begin (&self->download, find_header (self, "range"),
                        find_header (self, "if-range"), input, &self->arena);
    }
    if (choice->accept && strstr (find_header (self, "accept"), choice->accept))
        *(bool *)((char *)input +
                  route_field (self->route.operation->input, choice->field)->offset) = true;
}

/*  ---- the call ------------------------------------------------------------------------------- */

/*  Finds the operation and checks the role. Returns false if the response is complete. */
static bool find_operation (http_exchange_t *self)
{
    char allow[64];
    nexus_error_t error;
    const http_request_t *request = &self->request;
    const operation_t *operation =
        routes_find (request->method, request->path, &self->arguments, allow);
    if (!operation && !*allow)
        return http_exchange_refuse (self, 404, "not_found",
                                     "there is no %.100s; /openapi.json lists all paths",
                                     request->path);
    if (!operation) {
        http_exchange_add_header (self, "Allow", arena_strdup (&self->arena, allow));
        return http_exchange_refuse (self, 405, "invalid", "%.100s does not take %.16s, only %s",
                                     request->path, request->method, allow);
    }
    if (operation_check_role (operation, request->role, request->user, &error))
        return respond_code (self, error.code, error.text);
    route_init (&self->route, operation);
    return true;
}

bool http_exchange_begin (http_exchange_t *self, const http_request_t *request)
{
    *self = (http_exchange_t){.request = *request};
    arena_init (&self->arena, ARENA_BYTES_MAX, NULL, 0);
    arena_init (&self->output, ARENA_BYTES_MAX, NULL, 0);
    if (plugin_exchange_takes (request->path))
        return plugin_exchange_begin (self);
    if (!find_operation (self))
        return false;
    choose_stream (self);
    if (self->stream && strcmp (find_header (self, "last-event-id"), STREAM_END) == 0) {
        self->response.status = 204;
        return false;
    }
    const operation_t *operation = self->route.operation;
    void *input = self->value =
        operation->input ? arena_alloc (&self->arena, operation->input->size) : NULL;
    if (input)
        record_init (operation->input, input);
    read_query (self, input);
    if (!read_body (self, input))
        return false;
    read_path (self, input);
    read_headers (self, input);
    const record_faults_t *faults = &self->faults;
    if (faults->count)
        return http_exchange_refuse (self, 400, "invalid", "the request has %zu error%s: %s%s%s",
                                     faults->count, faults->count == 1 ? "" : "s",
                                     faults->items[0].path, faults->items[0].path[0] ? ": " : "",
                                     faults->items[0].message);
    if (!operation->run) { /* the operation is the description of the API */
        static const plugin_document_get_t get = {.now = true};
        self->question = (http_question_t){"plugins", &plugin_document_get_record, &get};
        return true;
    }
    if (input)
        record_encode (operation->input, input, &self->input);
    self->call.operation = operation->name;
    self->call.input = (record_bytes_t){self->input.data, self->input.size};
    self->call.user = request->user;
    self->call.address = request->address;
    self->call.role = (int)request->role;
    self->call.token = request->token;
    self->call.file_token = request->file_token;
    self->question = (http_question_t){"gateway", &api_call_record, &self->call};
    return true;
}

/*  ---- the answer ----------------------------------------------------------------------------- */

static const char *field_text (http_exchange_t *self, const record_field_t *field,
                               const void *value)
{
    const void *member = (const char *)value + field->offset;
    if (field->type == RECORD_TYPE_BOOL)
        return *(const bool *)member ? "true" : "false";
    if (field->type == RECORD_TYPE_UINT)
        return arena_printf (&self->output, "%" PRIu64, *(const uint64_t *)member);
    assert (field->type == RECORD_TYPE_STRING);
    return *(const char *const *)member;
}

static void add_output_headers (http_exchange_t *self, const void *output)
{
    const route_header_t *headers = self->route.form->headers;
    for (size_t i = 0; i < ROUTE_HEADERS_MAX && headers[i].name; i++) {
        const char *text = field_text (
            self, route_field (self->route.operation->output, headers[i].field), output);
        const char *at = strstr (headers[i].format, "%s");
        http_exchange_add_header (self, headers[i].name,
                                  arena_printf (&self->output, "%.*s%s%s",
                                                (int)(at - headers[i].format), headers[i].format,
                                                text, at + 2));
    }
}

static const char *media_type (const http_exchange_t *self)
{
    const route_form_t *form = self->route.form;
    bool chosen = form->choice.accept && strstr (find_header (self, "accept"), form->choice.accept);
    return chosen ? form->choice.media_type : form->media_type;
}

static void prepare_next_call (http_exchange_t *self)
{
    http_exchange_add_header (self, "X-Accel-Buffering", "no"); /* nginx would hold pieces back */
    buffer_clear (&self->input);
    record_encode (self->route.operation->input, self->value, &self->input);
    self->call.input = (record_bytes_t){self->input.data, self->input.size};
}

/*  Continues a stream, and prepares the next call. */
static void respond_piece (http_exchange_t *self, const void *output, unsigned flags)
{
    http_response_t *response = &self->response;
    unsigned found = self->follow->next (self->value, output);
    response->content_type = stream_media_type (self->stream);
    response->more = found & FOLLOW_MORE;
    if (found & FOLLOW_NEW)
        stream_write (self->stream, &self->route, output, flags, &response->body);
    else
        stream_write_nothing (self->stream, &response->body);
    if (!response->more)
        stream_write_end (self->stream, &response->body);
    prepare_next_call (self);
}

/*  The body has the piece already. */
static void continue_download (http_exchange_t *self, const model_file_piece_t *piece)
{
    self->response.more = download_continue (&self->download, piece, self->value);
    self->response.status = self->download.status;
    if (self->download.status == 304)
        buffer_clear (&self->response.body);
    self->call.stale = true; /* the model is chosen, so the next pieces need no read barrier */
    http_exchange_add_header (self, "Accept-Ranges", "bytes");
    if (*self->download.range)
        http_exchange_add_header (self, "Content-Range", self->download.range);
    prepare_next_call (self);
}

static void respond_output (http_exchange_t *self, const record_bytes_t *encoded)
{
    const route_form_t *form = self->route.form;
    const record_t *record = self->route.operation->output;
    nexus_error_t error;
    self->response.status = self->route.status;
    self->response.content_type = media_type (self);
    if (!record) {
        buffer_append (&self->response.body, "ok\n", 3);
        return;
    }
    void *output = arena_alloc (&self->output, record->size);
    if (record_decode_in_place (record, encoded->data, encoded->size, &self->output, output,
                                &error)) {
        http_exchange_refuse (self, 500, "corrupt", "the answer cannot be read: %s", error.text);
        return;
    }
    unsigned flags = self->request.role == API_ADMIN ? RECORD_SHOW_SECRETS : 0;
    if (self->stream) {
        respond_piece (self, output, flags);
        return;
    }
    add_output_headers (self, output);
    if (form->response_field) {
        const record_bytes_t *bytes =
            (const void *)((const char *)output +
                           route_field (record, form->response_field)->offset);
        buffer_append (&self->response.body, bytes->data, bytes->size);
        if (form->download)
            continue_download (self, output);
        return;
    }
    respond_json (self, record_to_json (record, output, flags),
                  JSON_COMPACT | JSON_REAL_PRECISION (15));
}

static void respond_failure (http_exchange_t *self, const api_answer_t *answer)
{
    for (size_t i = 0; i < answer->errors.count; i++) {
        const problem_fault_t *from = &answer->errors.items[i];
        self->faults.items[i] = (record_fault_t){from->path, (int)from->line, from->message};
    }
    self->faults.count = answer->errors.count;
    if (body_is_yaml (self) && self->faults.count)
        record_faults_lines (&self->faults, (const char *)self->request.body.data,
                             self->request.body.size);
    respond_code (self, (nexus_code_t)answer->code, answer->text);
}

/*  Describes the API. Without an answer of "plugins", the operations of plugins are missing. */
static void describe (http_exchange_t *self, const plugin_document_t *plugins)
{
    json_t *more =
        plugins ? json_loadb ((const char *)plugins->document.data, plugins->document.size, 0, NULL)
                : NULL;
    self->response.status = 200;
    self->response.content_type = self->route.form->media_type;
    respond_json (self, openapi_document (more), JSON_INDENT (1));
    json_decref (more);
}

void http_exchange_end (http_exchange_t *self, const message_t *reply)
{
    const api_answer_t *answer = message_body (reply, api_answer);
    const failure_t *failure = message_body (reply, failure);
    arena_reset (&self->output);
    buffer_clear (&self->response.body);
    self->response.header_count = 0;
    self->response.more = false;
    if (self->question.kind == &plugin_document_get_record) {
        describe (self, message_body (reply, plugin_document));
        return;
    }
    if (message_body (reply, plugin_answer)) {
        plugin_exchange_end (self, reply->body);
        return;
    }
    if (!answer) {
        respond_code (self, failure ? (nexus_code_t)failure->code : NEXUS_UNAVAILABLE,
                      failure ? failure->text : "the gateway sent the wrong kind of answer");
        return;
    }
    http_exchange_add_header (self, "X-Nexus-Index",
                              arena_printf (&self->output, "%" PRIu64, answer->index));
    http_exchange_add_header (self, "X-Nexus-Leader", arena_strdup (&self->output, answer->leader));
    if (answer->code)
        respond_failure (self, answer);
    else
        respond_output (self, &answer->output);
}

void http_exchange_free (http_exchange_t *self)
{
    buffer_free (&self->input);
    buffer_free (&self->response.body);
    arena_reset (&self->output);
    arena_reset (&self->arena);
}
