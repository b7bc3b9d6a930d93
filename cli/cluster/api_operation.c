/*  api_operation - an operation of the API, as the cluster's OpenAPI document describes it */
#include "cli/cluster/api_operation.h"

#include "actors/gateway/http/uri.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum { OPTIONS_MAX = 200 };

/*  A body field with the name of another option is --body-NAME. */
#define BODY_PREFIX "body-"

/*  ---- reading the document ------------------------------------------------------------------- */

static const char *text_of (const json_t *object, const char *key)
{
    const char *text = json_string_value (json_object_get (object, key));
    return text ? text : "";
}

/*  Follows "$ref": "#/components/schemas/NAME". */
static const json_t *resolve (const json_t *document, const json_t *schema)
{
    const char *name = strrchr (text_of (schema, "$ref"), '/');
    const json_t *components = json_object_get (document, "components");
    return name ? json_object_get (json_object_get (components, "schemas"), name + 1) : schema;
}

/*  Writes submitJob as submit-job, and job_id as job-id. */
static void write_name (const char *from, char *to, size_t size)
{
    size_t used = 0;
    for (; *from && used + 2 < size; from++) {
        if (isupper ((unsigned char)*from) && used)
            to[used++] = '-';
        to[used++] = *from == '_' ? '-' : (char)tolower ((unsigned char)*from);
    }
    to[used] = '\0';
}

static void read_body (api_operation_t *self)
{
    const json_t *content =
        json_object_get (json_object_get (self->description, "requestBody"), "content");
    static const char *const types[] = {"application/yaml", "application/json",
                                        "application/octet-stream"};
    for (size_t i = 0; content && i < sizeof (types) / sizeof (*types) && !self->body_type; i++)
        if (json_object_get (content, types[i]))
            self->body_type = types[i];
    if (!self->body_type)
        return;
    const json_t *schema = json_object_get (json_object_get (content, self->body_type), "schema");
    self->fields = json_object_get (resolve (self->document, schema), "properties");
}

static bool returns_json (const json_t *description)
{
    const char *status;
    json_t *response;
    json_object_foreach (
        json_object_get (description, "responses"), status,
        response) if (*status == '2') return json_object_get (json_object_get (response, "content"),
                                                              "application/json");
    return false;
}

bool api_operation_read (const json_t *document, size_t i, api_operation_t *ret_operation)
{
    const char *path, *method;
    json_t *methods, *description;
    json_object_foreach (json_object_get (document, "paths"), path, methods)
        json_object_foreach (methods, method, description)
    {
        if (!*text_of (description, "operationId") || i--)
            continue;
        *ret_operation = (api_operation_t){.path = path,
                                           .summary = text_of (description, "summary"),
                                           .document = document,
                                           .description = description,
                                           .returns_json = returns_json (description)};
        write_name (text_of (description, "operationId"), ret_operation->name,
                    sizeof (ret_operation->name));
        for (size_t k = 0; method[k] && k + 1 < sizeof (ret_operation->method); k++)
            ret_operation->method[k] = (char)toupper ((unsigned char)method[k]);
        read_body (ret_operation);
        return true;
    }
    return false;
}

/*  ---- arguments and options ------------------------------------------------------------------ */

const char *api_operation_arguments (const api_operation_t *self, arena_t *arena)
{
    char text[200] = "";
    size_t used = 0;
    for (const char *at = strchr (self->path, '{'); at; at = strchr (at + 1, '{')) {
        if (used)
            text[used++] = ' ';
        for (at++; *at && *at != '}' && used + 2 < sizeof (text); at++)
            text[used++] = (char)toupper ((unsigned char)*at);
        text[used] = '\0';
    }
    return used ? arena_printf (arena, "%s", text) : NULL;
}

static bool is_flag (const json_t *schema)
{
    return strcmp (text_of (schema, "type"), "boolean") == 0 &&
           !json_is_true (json_object_get (schema, "default"));
}

/*  Such a field gets no option, because ps and the shell's history show arguments. */
static bool is_password (const json_t *schema)
{
    return strcmp (text_of (schema, "format"), "password") == 0;
}

static bool is_known (const option_t *table, const char *name)
{
    for (; table->name; table++)
        if (strcmp (table->name, name) == 0)
            return true;
    return false;
}

/*  Returns the option's word for its value: "N", "JSON", "pack|spread". */
static const char *describe_value (const json_t *schema, arena_t *arena)
{
    const char *type = text_of (schema, "type");
    if (is_flag (schema))
        return NULL;
    if (json_object_get (schema, "$ref") || strcmp (type, "object") == 0)
        return "JSON";
    const json_t *choices = json_object_get (schema, "enum");
    if (json_array_size (choices) && json_array_size (choices) < 5) {
        const char *text = json_string_value (json_array_get (choices, 0));
        for (size_t i = 1; i < json_array_size (choices); i++)
            text = arena_printf (arena, "%s|%s", text,
                                 json_string_value (json_array_get (choices, i)));
        return text;
    }
    return strcmp (type, "integer") == 0 || strcmp (type, "number") == 0 ? "N" : "TEXT";
}

static option_t make_option (const char *field, const char *doc, const json_t *schema,
                             const char *group, const option_t *more, arena_t *arena)
{
    char name[96];
    write_name (field, name, sizeof (name));
    const char *prefix = is_known (more, name) ? BODY_PREFIX : "";
    if (strcmp (text_of (schema, "type"), "array") == 0)
        doc = arena_printf (arena, "%s Can be repeated.", doc);
    return (option_t){.name = arena_printf (arena, "%s%s", prefix, name),
                      .argument = describe_value (schema, arena),
                      .doc = doc,
                      .group = group};
}

const option_t *api_operation_options (const api_operation_t *self, const option_t *more,
                                       arena_t *arena)
{
    size_t count = 0, i;
    json_t *parameter, *schema;
    const char *field;
    option_t *table = arena_alloc (arena, OPTIONS_MAX * sizeof (*table));
    if (self->body_type)
        table[count++] = (option_t){"file", 'f', "FILE",
                                    .doc = "Read the body from FILE. \"-\": from standard input."};
    json_array_foreach (json_object_get (self->description, "parameters"), i,
                        parameter) if (strcmp (text_of (parameter, "in"), "query") == 0 &&
                                       count < OPTIONS_MAX / 2) table[count++] =
        make_option (text_of (parameter, "name"), text_of (parameter, "description"),
                     json_object_get (parameter, "schema"), NULL, more, arena);
    json_object_foreach ((json_t *)(uintptr_t)self->fields, field,
                         schema) if (count < OPTIONS_MAX - 20 &&
                                     !is_password (schema)) table[count++] =
        make_option (field, text_of (schema, "description"), schema,
                     "Fields of the body, instead of --file", more, arena);
    for (; more->name; more++)
        table[count++] = *more;
    table[count] = (option_t){0};
    return table;
}

/*  ---- the request ---------------------------------------------------------------------------- */

/*  The last argument may contain slashes, such as a key of the key-value store. */
static void append_argument (const char *text, bool last, buffer_t *out)
{
    while (*text) {
        char segment[1024];
        size_t size = last ? strcspn (text, "/") : strlen (text);
        snprintf (segment, sizeof (segment), "%.*s", (int)size, text);
        uri_escape (segment, out);
        text += size;
        if (*text)
            buffer_append (out, text++, 1);
    }
}

int api_operation_write_path (const api_operation_t *self, const options_t *options, buffer_t *out,
                              nexus_error_t *error)
{
    size_t number = 0, i;
    json_t *parameter;
    const char *separator = "?";
    for (const char *at = self->path; *at;) {
        size_t size = strcspn (at, "{");
        buffer_append (out, at, size);
        at += size;
        if (!*at)
            break;
        const char *value = options_argument (options, number++);
        size = strcspn (at, "}");
        if (!value || !*value)
            return nexus_error_set (error, NEXUS_INVALID, "%.*s is missing", (int)size - 1, at + 1);
        at += size + (at[size] == '}');
        append_argument (value, !strchr (at, '{') && !*at, out);
    }
    json_array_foreach (json_object_get (self->description, "parameters"), i, parameter)
    {
        char name[96];
        write_name (text_of (parameter, "name"), name, sizeof (name));
        if (strcmp (text_of (parameter, "in"), "query") != 0 || !options_known (options, name) ||
            !options_text (options, name))
            continue;
        buffer_append (out, separator, 1);
        uri_escape (text_of (parameter, "name"), out);
        buffer_append (out, "=", 1);
        uri_escape (options_text (options, name), out);
        separator = "&";
    }
    buffer_append (out, "", 1);
    return 0;
}

/*  Text that is no JSON is sent as it is: the cluster knows units such as 5m, and explains what is
    wrong. */
static json_t *read_value (const json_t *document, const json_t *schema, const char *text)
{
    json_t *value = strcmp (text_of (resolve (document, schema), "type"), "string") == 0
                        ? NULL
                        : json_loads (text, JSON_DECODE_ANY, NULL);
    return value ? value : json_string (text);
}

json_t *api_operation_body (const api_operation_t *self, const options_t *options)
{
    json_t *body = NULL, *schema;
    const char *field;
    json_object_foreach ((json_t *)(uintptr_t)self->fields, field, schema)
    {
        char name[110], other[120];
        write_name (field, name, sizeof (name));
        snprintf (other, sizeof (other), BODY_PREFIX "%s", name);
        const char *option = options_known (options, other) ? other : name;
        const char *text = is_password (schema) ? NULL : options_text (options, option);
        if (!text)
            continue;
        json_t *value = NULL;
        if (strcmp (text_of (schema, "type"), "array") == 0 && *text != '[') {
            value = json_array ();
            for (size_t i = 0; (text = options_repeated (options, option, i)); i++)
                json_array_append_new (
                    value, read_value (self->document, json_object_get (schema, "items"), text));
        }
        body = body ? body : json_object ();
        json_object_set_new (body, field,
                             value ? value : read_value (self->document, schema, text));
    }
    return body;
}
