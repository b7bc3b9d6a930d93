/*  yaml_edit - changes fields in a YAML document, and keeps all other bytes */
#include "cli/setup/yaml_edit.h"

#include "runtime/utf8.h"

#include <yaml.h>

typedef struct {
    yaml_document_t document;
    const char *text; /* without a byte order mark */
    size_t size;
    size_t done; /* bytes of text that were copied or replaced */
    const char *line_end;
    buffer_t *out;
} editor_t;

/*  ---- one field ---------------------------------------------------------------------------- */

static const void *member_of (const record_field_t *field, const void *value)
{
    return (const char *)value + field->offset;
}

static bool field_differs (const record_field_t *field, const void *before, const void *after)
{
    return !record_equal (&(record_t){.fields = field, .field_count = 1}, before, after);
}

/*  Writes "name: value", also for a default, without the last line end. The first line is already
    indented. */
static void write_field (editor_t *self, const record_field_t *field, const void *value,
                         size_t column)
{
    record_field_t required = *field;
    buffer_t lines = {0};
    required.flags |= RECORD_REQUIRED;
    record_to_yaml (&(record_t){.fields = &required, .field_count = 1}, value, RECORD_SHOW_SECRETS,
                    &lines);
    for (size_t i = 0; i + 1 < lines.size; i++)
        if (lines.data[i] == '\n')
            buffer_printf (self->out, "%s%*s", self->line_end, (int)column, "");
        else
            buffer_append (self->out, &lines.data[i], 1);
    buffer_free (&lines);
}

/*  ---- positions ------------------------------------------------------------------------------ */

/*  libyaml counts characters, not bytes. */
static size_t offset_of (const editor_t *self, yaml_mark_t mark)
{
    size_t at = 0;
    for (size_t characters = 0; at < self->size; at++)
        if (((uint8_t)self->text[at] & 0xc0) != 0x80 && characters++ == mark.index)
            break;
    return at;
}

static yaml_node_t *node_at (editor_t *self, int index)
{
    return yaml_document_get_node (&self->document, index);
}

static bool is_block_map (const yaml_node_t *node)
{
    return node->type == YAML_MAPPING_NODE && node->data.mapping.style == YAML_BLOCK_MAPPING_STYLE;
}

/*  Returns the end of the node's last value. The node's own end lies after the comments that follow. */
static size_t end_of (editor_t *self, const yaml_node_t *node)
{
    for (;;)
        if (is_block_map (node))
            node = node_at (self, node->data.mapping.pairs.top[-1].value);
        else if (node->type == YAML_SEQUENCE_NODE &&
                 node->data.sequence.style == YAML_BLOCK_SEQUENCE_STYLE)
            node = node_at (self, node->data.sequence.items.top[-1]);
        else
            break;
    size_t end = offset_of (self, node->end_mark);
    while (end && strchr ("\r\n", self->text[end - 1])) /* of a block of text */
        end--;
    return end;
}

static void copy_until (editor_t *self, size_t end)
{
    if (end <= self->done)
        return;
    buffer_append (self->out, self->text + self->done, end - self->done);
    self->done = end;
}

/*  ---- maps ----------------------------------------------------------------------------------- */

static const record_field_t *field_of (editor_t *self, const record_t *record,
                                       const yaml_node_pair_t *pair)
{
    const yaml_node_t *key = node_at (self, pair->key);
    return key->type == YAML_SCALAR_NODE
               ? record_find_field (record, (const char *)key->data.scalar.value)
               : NULL;
}

static bool has_field (editor_t *self, const record_t *record, const yaml_node_t *map,
                       const record_field_t *field)
{
    for (const yaml_node_pair_t *pair = map->data.mapping.pairs.start;
         pair < map->data.mapping.pairs.top; pair++)
        if (field_of (self, record, pair) == field)
            return true;
    return false;
}

/*  Writes the changed fields that the map lacks, after its last line. */
static void append_fields (editor_t *self, const record_t *record, const yaml_node_t *map,
                           const void *before, const void *after)
{
    size_t column = node_at (self, map->data.mapping.pairs.start->key)->start_mark.column;
    size_t end = end_of (self, map);
    while (end < self->size && !strchr ("\r\n", self->text[end]))
        end++;
    for (const record_field_t *field = record->fields; field < record->fields + record->field_count;
         field++) {
        if (!field_differs (field, before, after) || has_field (self, record, map, field))
            continue;
        copy_until (self, end);
        buffer_printf (self->out, "%s%*s", self->line_end, (int)column, "");
        write_field (self, field, after, column);
    }
}

/* NOLINTNEXTLINE(misc-no-recursion): as deep as the table of the record */
static void edit_map (editor_t *self, const record_t *record, const yaml_node_t *map,
                      const void *before, const void *after)
{
    for (const yaml_node_pair_t *pair = map->data.mapping.pairs.start;
         pair < map->data.mapping.pairs.top; pair++) {
        const record_field_t *field = field_of (self, record, pair);
        const yaml_node_t *key = node_at (self, pair->key), *value = node_at (self, pair->value);
        if (!field || !field_differs (field, before, after))
            continue;
        if (field->type == RECORD_TYPE_RECORD && is_block_map (value)) {
            edit_map (self, field->record, value, member_of (field, before),
                      member_of (field, after));
            continue;
        }
        size_t end = end_of (self, value);
        copy_until (self, offset_of (self, key->start_mark));
        write_field (self, field, after, key->start_mark.column);
        self->done = end > self->done ? end : self->done;
    }
    append_fields (self, record, map, before, after);
}

/*  ---- documents ------------------------------------------------------------------------------ */

static bool has_value (const record_t *record, const buffer_t *text, const void *value)
{
    arena_t arena;
    record_faults_t faults = {.count = 0};
    arena_init (&arena, 0, NULL, 0);
    void *found = arena_alloc (&arena, record->size);
    bool equal = !record_from_yaml (record, (const char *)text->data, text->size, 0, &arena, found,
                                    &faults) &&
                 record_equal (record, found, value);
    arena_reset (&arena);
    return equal;
}

bool yaml_edit (const record_t *record, const char *text, size_t size, const void *before,
                const void *after, buffer_t *out)
{
    size_t skip = utf8_mark_size (text, size);
    editor_t self = {.text = text + skip,
                     .size = size - skip,
                     .line_end = memmem (text, size, "\r\n", 2) ? "\r\n" : "\n",
                     .out = out};
    yaml_parser_t parser;
    if (!yaml_parser_initialize (&parser))
        return false;
    yaml_parser_set_encoding (&parser, YAML_UTF8_ENCODING);
    yaml_parser_set_input_string (&parser, (const unsigned char *)self.text, self.size);
    buffer_append (out, text, skip);
    if (yaml_parser_load (&parser, &self.document)) {
        const yaml_node_t *root = yaml_document_get_root_node (&self.document);
        if (root && is_block_map (root))
            edit_map (&self, record, root, before, after);
        yaml_document_delete (&self.document);
    }
    yaml_parser_delete (&parser);
    copy_until (&self, self.size);
    return has_value (record, out, after);
}

/* NOLINTNEXTLINE(misc-no-recursion): as deep as the table of the record */
static void list_changes (const record_t *record, const char *parent, const void *before,
                          const void *after, buffer_t *out)
{
    for (const record_field_t *field = record->fields; field < record->fields + record->field_count;
         field++)
        if (field->type == RECORD_TYPE_RECORD)
            list_changes (field->record, field->name, member_of (field, before),
                          member_of (field, after), out);
        else if (field_differs (field, before, after))
            buffer_printf (out, "%s%s%s%s", out->size ? ", " : "", parent, *parent ? "." : "",
                           field->name);
}

void yaml_edit_list_changes (const record_t *record, const void *before, const void *after,
                             buffer_t *out)
{
    list_changes (record, "", before, after, out);
}
