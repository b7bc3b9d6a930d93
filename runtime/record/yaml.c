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

typedef struct {
    yaml_emitter_t emitter;
    yaml_event_t event;
    unsigned flags;
    buffer_t *out;
} writer_t;

static int append_output (void *out, unsigned char *text, size_t size)
{
    buffer_append (out, text, size);
    return 1;
}

/*  Writes self->event. is_made: the result of the function that has initialized it. */
static void emit (writer_t *self, int is_made)
{
    if (is_made && self->out->failed)
        yaml_event_delete (&self->event);
    else if (!is_made || !yaml_emitter_emit (&self->emitter, &self->event))
        self->out->failed = true;
}

static void put_scalar (writer_t *self, const char *text, yaml_scalar_style_t style)
{
    emit (self, yaml_scalar_event_initialize (&self->event, NULL, NULL, (yaml_char_t *)text, -1,
                                              true, true, style));
}

static void put_plain (writer_t *self, const char *text)
{
    put_scalar (self, text, YAML_PLAIN_SCALAR_STYLE);
}

static void put_text (writer_t *self, const char *text)
{
    text = text ? text : "";
    put_scalar (self, text,
                is_word (text) ? YAML_PLAIN_SCALAR_STYLE : YAML_DOUBLE_QUOTED_SCALAR_STYLE);
}

static void put_base64 (writer_t *self, const record_bytes_t *bytes)
{
    size_t size = sodium_base64_encoded_len (bytes->size, sodium_base64_VARIANT_ORIGINAL);
    char *text = malloc (size);
    if (text)
        put_scalar (self,
                    sodium_bin2base64 (text, size, bytes->data, bytes->size,
                                       sodium_base64_VARIANT_ORIGINAL),
                    YAML_DOUBLE_QUOTED_SCALAR_STYLE);
    self->out->failed |= !text;
    free (text);
}

static void begin_map (writer_t *self)
{
    emit (self, yaml_mapping_start_event_initialize (&self->event, NULL, NULL, true,
                                                     YAML_BLOCK_MAPPING_STYLE));
}

static void put_fields (writer_t *self, const record_t *record, const void *value);

static void put_list (writer_t *self, const record_field_t *field, const void *member)
{
    record_list_t list = record_list_load (member);
    char number[24];
    emit (self, yaml_sequence_start_event_initialize (&self->event, NULL, NULL, true,
                                                      field->type == RECORD_TYPE_INTS
                                                          ? YAML_FLOW_SEQUENCE_STYLE
                                                          : YAML_BLOCK_SEQUENCE_STYLE));
    for (size_t i = 0; i < list.count; i++)
        if (field->type == RECORD_TYPE_RECORDS)
            put_fields (self, field->record, (char *)list.items + i * field->record->size);
        else if (field->type == RECORD_TYPE_STRINGS)
            put_text (self, ((const char **)list.items)[i]);
        else {
            snprintf (number, sizeof number, "%" PRId64, ((const int64_t *)list.items)[i]);
            put_plain (self, number);
        }
    emit (self, yaml_sequence_end_event_initialize (&self->event));
}

static void put_map (writer_t *self, const record_map_t *map, bool hidden)
{
    begin_map (self);
    for (size_t i = 0; i < map->count; i++) {
        put_text (self, map->items[i].key);
        put_text (self, hidden ? RECORD_HIDDEN : map->items[i].value);
    }
    emit (self, yaml_mapping_end_event_initialize (&self->event));
}

static void put_value (writer_t *self, const record_field_t *field, const void *member)
{
    char text[2 * sizeof (record_key_t) + 1] = "";
    bool hidden = (field->flags & RECORD_SECRET) && !(self->flags & RECORD_SHOW_SECRETS);
    if (hidden && field->type != RECORD_TYPE_MAP) {
        put_text (self, RECORD_HIDDEN);
        return;
    }
    switch (field->type) {
    case RECORD_TYPE_BOOL:
        put_plain (self, *(const bool *)member ? "true" : "false");
        break;
    case RECORD_TYPE_INT:
    case RECORD_TYPE_UINT:
        put_plain (self, record_integer_text (field, member).text);
        break;
    case RECORD_TYPE_REAL:
        record_real_text (*(const double *)member, text, sizeof text);
        put_plain (self, text);
        break;
    case RECORD_TYPE_ENUM:
        put_text (self, record_choice_name (field->choices, *(const int *)member));
        break;
    case RECORD_TYPE_BYTES:
        put_base64 (self, member);
        break;
    case RECORD_TYPE_KEY:
        if (!record_key_is_zero (member))
            sodium_bin2hex (text, sizeof text, member, sizeof (record_key_t));
        put_scalar (self, text, YAML_DOUBLE_QUOTED_SCALAR_STYLE);
        break;
    case RECORD_TYPE_RECORD:
        put_fields (self, field->record, member);
        break;
    case RECORD_TYPE_MAP:
        put_map (self, member, hidden);
        break;
    case RECORD_TYPE_STRINGS:
    case RECORD_TYPE_INTS:
    case RECORD_TYPE_RECORDS:
        put_list (self, field, member);
        break;
    default:
        put_text (self, *(const char *const *)member);
        break;
    }
}

/*  Writes the fields that do not have their default. */
static void put_fields (writer_t *self, const record_t *record, const void *value)
{
    begin_map (self);
    for (size_t i = 0; i < record->field_count; i++) {
        const record_field_t *field = &record->fields[i];
        const void *member = record_member (field, value);
        if (!(field->flags & RECORD_REQUIRED) && record_field_is_default (field, member))
            continue;
        put_plain (self, field->name);
        put_value (self, field, member);
    }
    emit (self, yaml_mapping_end_event_initialize (&self->event));
}

void record_to_yaml (const record_t *record, const void *value, unsigned flags, buffer_t *out)
{
    writer_t self = {.flags = flags, .out = out};
    out->failed |= !yaml_emitter_initialize (&self.emitter);
    yaml_emitter_set_output (&self.emitter, append_output, out);
    yaml_emitter_set_unicode (&self.emitter, true);
    yaml_emitter_set_width (&self.emitter, -1); /* scripts read these files by lines */
    emit (&self, yaml_stream_start_event_initialize (&self.event, YAML_UTF8_ENCODING));
    emit (&self, yaml_document_start_event_initialize (&self.event, NULL, NULL, NULL, true));
    put_fields (&self, record, value);
    emit (&self, yaml_document_end_event_initialize (&self.event, true)); /* also flushes */
    yaml_emitter_delete (&self.emitter);
    out->size = out->failed ? 0 : out->size;
}
