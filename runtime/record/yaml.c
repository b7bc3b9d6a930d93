/*  yaml - reads and writes records as YAML

    Accepts the part of YAML 1.1 that users write by hand: block and flow style, all kinds of
    quotes, comments, anchors and merge keys; in UTF-8. Rejects tags and several documents
    in one file. Reads libyaml's events with a stack of fixed depth. */
#include "runtime/record/record_private.h"
#include "runtime/utf8.h"

#include <assert.h>
#include <ctype.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <yaml.h>

/*  ---- from YAML --------------------------------------------------------- */

enum { ANCHORS_MAX = 256 };

typedef struct {
    const char *name;
    record_node_t *node;
} anchor_t;

/*  A list or map that has not ended yet. */
typedef struct {
    record_node_t *node;
    record_node_t *merged; /* the value of its merge key */
} container_t;

typedef struct {
    record_loader_t *loader;
    record_node_t *root;
    container_t open[RECORD_DEPTH_MAX];
    size_t depth;
    const char *key; /* has been read; its value follows */
    size_t key_size;
    int key_line;
    bool key_quoted;
    size_t documents;
    anchor_t anchors[ANCHORS_MAX];
    size_t anchor_count;
    bool malformed; /* libyaml has rejected the text */
} reader_t;

static bool refuse (reader_t *self, int line, const char *message)
{
    record_fault (self->loader->faults, self->loader->arena, "", line, "%s", message);
    return false;
}

static bool is_merging (const reader_t *self)
{
    return self->key && !self->key_quoted && strcmp (self->key, "<<") == 0;
}

/*  Returns the container of the next value; NULL for the root, and for the value of a merge key. */
static record_node_t *find_parent (const reader_t *self)
{
    return self->depth && !is_merging (self) ? self->open[self->depth - 1].node : NULL;
}

static record_node_t *find_anchor (const reader_t *self, const char *name)
{
    for (size_t i = 0; i < self->anchor_count; i++)
        if (strcmp (self->anchors[i].name, name) == 0)
            return self->anchors[i].node;
    return NULL;
}

/*  Gives a new value its key and its anchor. Returns false if there is an error, or no node. */
static bool place_node (reader_t *self, record_node_t *node, const yaml_char_t *anchor)
{
    if (!node)
        return false;
    if (!self->depth)
        self->root = node;
    else if (is_merging (self) && self->open[self->depth - 1].merged)
        return refuse (self, self->key_line, "<< is given twice: write <<: [*first, *second]");
    else if (is_merging (self))
        self->open[self->depth - 1].merged = node;
    node->key = self->key;
    node->key_size = self->key ? self->key_size : 0;
    node->key_line = self->key_line;
    self->key = NULL;
    if (!anchor)
        return true;
    if (find_anchor (self, (const char *)anchor))
        return refuse (self, node->line, "this anchor is defined twice: give it another name");
    const char *name = arena_strdup (&self->loader->scratch, (const char *)anchor);
    if (!name || self->anchor_count == ANCHORS_MAX)
        return refuse (self, node->line, "the document has too many anchors: at most 256");
    self->anchors[self->anchor_count++] = (anchor_t){name, node};
    return true;
}

static bool wants_key (const reader_t *self)
{
    return self->depth > 0 && self->open[self->depth - 1].node->kind == RECORD_NODE_MAP &&
           !self->key;
}

static bool is_null (const char *text)
{
    return !*text || strcmp (text, "~") == 0 || strcmp (text, "null") == 0 ||
           strcmp (text, "Null") == 0 || strcmp (text, "NULL") == 0;
}

static bool read_scalar (reader_t *self, const yaml_event_t *event, int line)
{
    const char *text = arena_strndup (
        &self->loader->scratch, (const char *)event->data.scalar.value, event->data.scalar.length);
    if (!text)
        return refuse (self, line, "the document is too large");
    bool plain = event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE;
    if (wants_key (self)) {
        self->key = text;
        self->key_size = event->data.scalar.length;
        self->key_line = line;
        self->key_quoted = !plain;
        return true;
    }
    /*  JSON is YAML with quoted names. Its numbers are in base units. */
    bool number =
        plain && self->key && self->key_quoted && *text && !text[strspn (text, "0123456789")];
    record_node_kind_t kind = number  ? RECORD_NODE_NUMBER
                              : plain ? RECORD_NODE_PLAIN
                                      : RECORD_NODE_TEXT;
    record_node_t *node = record_loader_node (self->loader, kind, line, find_parent (self));
    if (!place_node (self, node, event->data.scalar.anchor))
        return false;
    if (plain && is_null (text))
        node->kind = RECORD_NODE_NULL;
    node->text = text;
    node->size = event->data.scalar.length;
    return true;
}

static bool open_container (reader_t *self, record_node_kind_t kind, const yaml_char_t *anchor,
                            int line)
{
    if (wants_key (self))
        return refuse (self, line,
                       "expected a name and a colon, found a list or map as a name "
                       "(quote text that begins with [ or {)");
    if (self->depth == RECORD_DEPTH_MAX)
        return refuse (self, line, "the document is nested too deeply: at most 8 levels");
    record_node_t *node = record_loader_node (self->loader, kind, line, find_parent (self));
    if (!place_node (self, node, anchor))
        return false;
    self->open[self->depth++] = (container_t){.node = node};
    return true;
}

static bool close_container (reader_t *self)
{
    assert (self->depth > 0); /* guaranteed by libyaml's grammar */
    const container_t *closed = &self->open[--self->depth];
    return !closed->merged ||
           record_loader_merge (self->loader, closed->node, closed->merged, self->depth);
}

static bool read_alias (reader_t *self, const char *name, int line)
{
    record_node_t *node = find_anchor (self, name);
    if (!node) {
        record_fault (
            self->loader->faults, self->loader->arena, "", line,
            "no anchor &%.40s comes before this alias: add it, or quote text that begins with *",
            name);
        return false;
    }
    if (wants_key (self))
        return refuse (self, line, "expected a name and a colon, found an alias as a name");
    for (size_t i = 0; i < self->depth; i++)
        if (self->open[i].node == node)
            return refuse (self, line, "an alias cannot stand inside the value that it names");
    node->aliased = true;
    return place_node (
        self, record_loader_copy (self->loader, node, line, find_parent (self), self->depth), NULL);
}

/*  Scalars, lists and maps can all have tags. */
static bool refuse_tag (reader_t *self, const yaml_char_t *tag, int line)
{
    return !tag ||
           refuse (self, line,
                   "tags (!name) are not read: leave it out, or quote text that begins with !");
}

/*  Handles one event. Returns false if it found an error. */
static bool read_event (reader_t *self, const yaml_event_t *event)
{
    int line = (int)event->start_mark.line + 1;
    switch (event->type) {
    case YAML_DOCUMENT_START_EVENT:
        return ++self->documents == 1 ||
               refuse (self, line, "a second document: one file holds one document");
    case YAML_ALIAS_EVENT:
        return read_alias (self, (const char *)event->data.alias.anchor, line);
    case YAML_SCALAR_EVENT:
        return refuse_tag (self, event->data.scalar.tag, line) && read_scalar (self, event, line);
    case YAML_SEQUENCE_START_EVENT:
        return refuse_tag (self, event->data.sequence_start.tag, line) &&
               open_container (self, RECORD_NODE_LIST, event->data.sequence_start.anchor, line);
    case YAML_MAPPING_START_EVENT:
        return refuse_tag (self, event->data.mapping_start.tag, line) &&
               open_container (self, RECORD_NODE_MAP, event->data.mapping_start.anchor, line);
    case YAML_SEQUENCE_END_EVENT:
    case YAML_MAPPING_END_EVENT:
        return close_container (self);
    default:
        return true;
    }
}

/*  Returns the line of an error. Those of control characters have only an offset. */
static size_t find_problem_line (const yaml_parser_t *parser, const char *text, size_t size)
{
    size_t line = 1;
    if (parser->error != YAML_READER_ERROR)
        return 1 + (parser->problem_mark.line || parser->problem_mark.column
                        ? parser->problem_mark.line
                        : parser->mark.line);
    for (size_t i = 0; i < parser->problem_offset && i < size; i++)
        line += text[i] == '\n';
    return line;
}

static void refuse_syntax (reader_t *self, const yaml_parser_t *parser, const char *text,
                           size_t size)
{
    size_t line = find_problem_line (parser, text, size);
    const char *advice = "";
    if (parser->error == YAML_READER_ERROR)
        advice = "; remove that character";
    else if (parser->error == YAML_SCANNER_ERROR && *parser->buffer.pointer == '\t')
        advice = "; indent with spaces, not with tabs";
    else if (memmem (text, size, "\xc2\xa0", 2))
        advice = "; the file has no-break spaces, as text from a web page does: type normal ones";
    else if (memmem (text, size, "```", 3))
        advice = "; remove the lines with ``` of Markdown";
    else if (parser->problem && strstr (parser->problem, "mapping values are not allowed"))
        advice = "; put a value that contains \": \" in quotes, or check the indentation";
    self->malformed = true;
    record_fault (self->loader->faults, self->loader->arena, "", (int)line, "not YAML: %s%s%s%s",
                  parser->context ? parser->context : "", parser->context ? ": " : "",
                  parser->problem ? parser->problem : "out of memory", advice);
}

static void read_document (reader_t *self, const char *text, size_t size)
{
    yaml_parser_t parser;
    if (!yaml_parser_initialize (&parser)) {
        refuse (self, 0, "no memory to read the document");
        return;
    }
    yaml_parser_set_input_string (&parser, (const unsigned char *)text, size);
    bool more = true;
    while (more) {
        yaml_event_t event;
        if (!yaml_parser_parse (&parser, &event)) {
            refuse_syntax (self, &parser, text, size);
            break;
        }
        more = event.type != YAML_STREAM_END_EVENT && read_event (self, &event);
        yaml_event_delete (&event);
    }
    yaml_parser_delete (&parser);
}

int record_from_yaml (const record_t *record, const char *text, size_t size, unsigned flags,
                      arena_t *arena, void *value, record_faults_t *faults)
{
    record_loader_t loader;
    record_loader_init (&loader, flags, arena, faults);
    reader_t reader = {.loader = &loader};
    text = text ? text : ""; /* libyaml asserts that it is not NULL */
    int bad_line = size > RECORD_DOCUMENT_MAX ? 0 : utf8_find_bad_line (text, size);
    if (size > RECORD_DOCUMENT_MAX)
        record_fault (faults, arena, "", 0, "the document has %zu bytes: at most %d are read", size,
                      RECORD_DOCUMENT_MAX);
    else if (bad_line)
        refuse (&reader, bad_line, UTF8_EXPECTED);
    else
        read_document (&reader, text, size);
    /*  Not all JSON is YAML 1.1: it writes an emoji as two escapes, for example. */
    size_t mark = utf8_mark_size (text, size);
    json_t *json = reader.malformed
                       ? json_loadb (text + mark, size - mark, JSON_REJECT_DUPLICATES, NULL)
                       : NULL;
    if (json) {
        arena_reset (&loader.scratch);
        faults->count = loader.faults_before;
        int rc = record_from_json (record, json, flags, arena, value, faults);
        json_decref (json);
        return rc;
    }
    /* An empty file is a document without fields. */
    if (!reader.root && faults->count == loader.faults_before)
        reader.root = record_loader_node (&loader, RECORD_NODE_NULL, 1, NULL);
    return record_loader_finish (&loader, record, reader.root, value);
}

/*  ---- to YAML ----------------------------------------------------------- */

/*  Returns whether no YAML reader needs quotes for the text: it is not a number, boolean or
    null. */
static bool is_word (const char *text)
{
    static const char *const reserved[] = {"true", "false", "null", "yes", "no", "on",
                                           "off",  "y",     "n",    "inf", "nan"};
    if (!isalpha ((unsigned char)*text) && *text != '/')
        return false;
    for (const char *at = text; *at; at++)
        if (!isalnum ((unsigned char)*at) && !strchr ("_-./", *at))
            return false;
    for (size_t i = 0; i < sizeof reserved / sizeof *reserved; i++)
        if (strcasecmp (text, reserved[i]) == 0)
            return false;
    return true;
}

/*  Writes text in double quotes, on one line. Escapes what libyaml treats as a line break or
    rejects. */
static void quoted (const char *text, buffer_t *out)
{
    static const struct {
        const char *bytes;
        const char *escape;
    } escapes[] = {
        {"\"", "\\\""},
        {"\\", "\\\\"},
        {"\n", "\\n"},
        {"\t", "\\t"},
        {"\xe2\x80\xa8", "\\L"},
        {"\xe2\x80\xa9", "\\P"},
        {"\xef\xbb\xbf", "\\uFEFF"},
        {"\xef\xbf\xbe", "\\uFFFE"},
        {"\xef\xbf\xbf", "\\uFFFF"},
    };
    buffer_append (out, "\"", 1);
    const char *plain = text;
    for (const char *at = text; *at;) {
        size_t skip = 0;
        for (size_t i = 0; i < sizeof escapes / sizeof *escapes && skip == 0; i++) {
            size_t length = strlen (escapes[i].bytes);
            if (strncmp (at, escapes[i].bytes, length) == 0) {
                buffer_append (out, plain, (size_t)(at - plain));
                buffer_append (out, escapes[i].escape, strlen (escapes[i].escape));
                skip = length;
            }
        }
        at += skip ? skip : 1;
        if (skip)
            plain = at;
    }
    buffer_append (out, plain, strlen (plain));
    buffer_append (out, "\"", 1);
}

static void put_text (const char *text, buffer_t *out)
{
    if (text && is_word (text))
        buffer_append (out, text, strlen (text));
    else
        quoted (text ? text : "", out);
}

static void indent (size_t depth, buffer_t *out)
{
    for (size_t i = 0; i < depth; i++)
        buffer_append (out, "  ", 2);
}

static void put_real (double value, buffer_t *out)
{
    char text[40];
    record_real_text (value, text, sizeof text);
    buffer_append (out, text, strlen (text));
}

static void put_base64 (const record_bytes_t *bytes, buffer_t *out)
{
    size_t size = sodium_base64_encoded_len (bytes->size, sodium_base64_VARIANT_ORIGINAL);
    buffer_append (out, "\"", 1);
    uint8_t *room = buffer_reserve (out, size);
    if (!room)
        return;
    sodium_bin2base64 ((char *)room, size, bytes->data, bytes->size,
                       sodium_base64_VARIANT_ORIGINAL);
    out->size += size - 1; /* without the NUL */
    buffer_append (out, "\"", 1);
}

static void put_key (const record_key_t *key, buffer_t *out)
{
    char text[2 * sizeof key->bytes + 1];
    sodium_bin2hex (text, sizeof text, key->bytes, sizeof key->bytes);
    quoted (record_key_is_zero (key) ? "" : text, out);
}

static void put_scalar (const record_field_t *field, const void *member, buffer_t *out)
{
    switch (field->type) {
    case RECORD_TYPE_BOOL:
        buffer_printf (out, "%s", *(const bool *)member ? "true" : "false");
        break;
    case RECORD_TYPE_INT:
    case RECORD_TYPE_UINT:
        buffer_printf (out, "%s", record_integer_text (field, member).text);
        break;
    case RECORD_TYPE_REAL:
        put_real (*(const double *)member, out);
        break;
    case RECORD_TYPE_ENUM:
        put_text (record_choice_name (field->choices, *(const int *)member), out);
        break;
    case RECORD_TYPE_BYTES:
        put_base64 (member, out);
        break;
    case RECORD_TYPE_KEY:
        put_key (member, out);
        break;
    default:
        put_text (*(const char *const *)member, out);
        break;
    }
}

static void put_strings (const record_strings_t *strings, size_t depth, buffer_t *out)
{
    buffer_append (out, "\n", 1);
    for (size_t i = 0; i < strings->count; i++) {
        indent (depth + 1, out);
        buffer_append (out, "- ", 2);
        put_text (strings->items[i], out);
        buffer_append (out, "\n", 1);
    }
}

static void put_ints (const record_ints_t *ints, buffer_t *out)
{
    buffer_append (out, " [", 2);
    for (size_t i = 0; i < ints->count; i++)
        buffer_printf (out, "%s%" PRId64, i ? ", " : "", ints->items[i]);
    buffer_append (out, "]\n", 2);
}

static void put_map (const record_map_t *map, bool hidden, size_t depth, buffer_t *out)
{
    /* YAML's simple keys have at most 1,024 characters, including escapes; "? " has no such
       limit. */
    enum { SIMPLE_KEY_MAX = 128 };
    buffer_append (out, "\n", 1);
    for (size_t i = 0; i < map->count; i++) {
        bool simple = !map->items[i].key || strlen (map->items[i].key) <= SIMPLE_KEY_MAX;
        indent (depth + 1, out);
        if (!simple)
            buffer_append (out, "? ", 2);
        put_text (map->items[i].key, out);
        if (!simple) {
            buffer_append (out, "\n", 1);
            indent (depth + 1, out);
        }
        buffer_append (out, ": ", 2);
        put_text (hidden ? RECORD_HIDDEN : map->items[i].value, out);
        buffer_append (out, "\n", 1);
    }
}

static bool put_fields (const record_t *record, const void *value, unsigned flags, size_t depth,
                        bool indented, buffer_t *out);

static void put_records (const record_field_t *field, const void *member, unsigned flags,
                         size_t depth, buffer_t *out)
{
    record_list_t list = record_list_load (member);
    buffer_append (out, "\n", 1);
    for (size_t i = 0; i < list.count; i++) {
        indent (depth + 1, out);
        buffer_append (out, "- ", 2);
        if (!put_fields (field->record, (char *)list.items + i * field->record->size, flags,
                         depth + 2, true, out))
            buffer_append (out, "{}\n", 3);
    }
}

/*  Writes everything after "name:". */
static void put_value (const record_field_t *field, const void *member, unsigned flags,
                       size_t depth, buffer_t *out)
{
    bool hidden = (field->flags & RECORD_SECRET) && !(flags & RECORD_SHOW_SECRETS);
    if (hidden && field->type != RECORD_TYPE_MAP) {
        buffer_printf (out, " \"" RECORD_HIDDEN "\"\n");
        return;
    }
    switch (field->type) {
    case RECORD_TYPE_RECORD:
        buffer_append (out, "\n", 1);
        put_fields (field->record, member, flags, depth + 1, false, out);
        break;
    case RECORD_TYPE_STRINGS:
        put_strings (member, depth, out);
        break;
    case RECORD_TYPE_INTS:
        put_ints (member, out);
        break;
    case RECORD_TYPE_MAP:
        put_map (member, hidden, depth, out);
        break;
    case RECORD_TYPE_RECORDS:
        put_records (field, member, flags, depth, out);
        break;
    default:
        buffer_append (out, " ", 1);
        put_scalar (field, member, out);
        buffer_append (out, "\n", 1);
        break;
    }
}

/*  Writes the fields that do not have their default. Returns false if there are none. indented: the
    first line is already indented, after the dash of a list. */
static bool put_fields (const record_t *record, const void *value, unsigned flags, size_t depth,
                        bool indented, buffer_t *out)
{
    bool any = false;
    for (size_t i = 0; i < record->field_count; i++) {
        const record_field_t *field = &record->fields[i];
        const void *member = record_member (field, value);
        if (!(field->flags & RECORD_REQUIRED) && record_field_is_default (field, member))
            continue;
        if (any || !indented)
            indent (depth, out);
        any = true;
        buffer_printf (out, "%s:", field->name);
        put_value (field, member, flags, depth, out);
    }
    return any;
}

void record_to_yaml (const record_t *record, const void *value, unsigned flags, buffer_t *out)
{
    if (!put_fields (record, value, flags, 0, false, out))
        buffer_append (out, "{}\n", 3);
}
