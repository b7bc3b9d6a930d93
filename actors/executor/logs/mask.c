/*  mask - replaces the secrets of a task by *** in what it prints */
#include "actors/executor/logs/mask.h"

#include "actors/executor/task_secrets.h"
#include "actors/protocol/tables/secret.h"
#include "runtime/array.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    LINE_MIN = 8,      /* shorter lines of a value, such as "}," in JSON, occur in any output */
    ESCAPED_MAX = 1024 /* longer values are not put into URLs, and have lines of their own */
};

/*  A node of the trie: the start of one or more patterns. Node 0 is the root, and means "none" as a
    child or sibling. */
typedef struct {
    uint32_t child, sibling;
    uint32_t fallback; /* the longest proper end of this text that is a node, too */
    uint32_t depth;
    uint32_t match; /* size of the longest pattern that ends here; 0: none */
    uint8_t byte;
} node_t;

/*  A byte that is not shown yet. */
typedef struct {
    uint32_t match; /* size of the longest pattern that begins here; 0: none */
    uint8_t byte;
} held_t;

struct mask {
    ARRAY (node_t) nodes;
    uint32_t first[256]; /* the children of the root, where most output stays */
    uint32_t state;
    ARRAY (held_t) held;
    size_t hidden; /* so many of the next bytes belong to the last *** */
    ARRAY (uint8_t) shown;
};

static uint32_t find_child (const mask_t *self, uint32_t node, uint8_t byte)
{
    if (!node)
        return self->first[byte];
    uint32_t child = self->nodes.items[node].child;
    while (child && self->nodes.items[child].byte != byte)
        child = self->nodes.items[child].sibling;
    return child;
}

static uint32_t advance (const mask_t *self, uint32_t node, uint8_t byte)
{
    while (node && !find_child (self, node, byte))
        node = self->nodes.items[node].fallback;
    return find_child (self, node, byte);
}

/*  ---- patterns -------------------------------------------------------------------------- */

static void add_pattern (mask_t *self, const char *text, size_t size)
{
    uint32_t node = 0;
    for (size_t i = 0; i < size; i++) {
        uint8_t byte = (uint8_t)text[i];
        uint32_t child = find_child (self, node, byte);
        if (!child) {
            const node_t added = {
                .sibling = self->nodes.items[node].child, .depth = (uint32_t)i + 1, .byte = byte};
            child = self->nodes.items[node].child = (uint32_t)self->nodes.count;
            *array_add (&self->nodes) = added;
        }
        if (!node)
            self->first[byte] = child;
        node = child;
    }
    self->nodes.items[node].match = (uint32_t)size;
}

/*  Adds the value as Python's quote (value, safe="") and json.dumps write it. */
static void add_escaped (mask_t *self, const char *value)
{
    static const char plain[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~";
    char url[3 * ESCAPED_MAX + 1];
    size_t size = 0;
    for (const char *c = value; *c; c++)
        if (strchr (plain, *c))
            url[size++] = *c;
        else
            size += (size_t)snprintf (url + size, 4, "%%%02X", (unsigned char)*c);
    add_pattern (self, url, size);
    json_t *json = json_string (value);
    char *quoted = json ? json_dumps (json, JSON_ENCODE_ANY) : NULL;
    if (quoted)
        add_pattern (self, quoted + 1, strlen (quoted) - 2);
    free (quoted);
    json_decref (json);
}

/*  Programs put a prefix before each line, or change the line ends and the indentation. */
static void add_lines (mask_t *self, const char *value)
{
    for (const char *line = value; *line;) {
        line += strspn (line, " \t\n");
        size_t size = strcspn (line, "\n"), trimmed = size;
        while (trimmed && (line[trimmed - 1] == ' ' || line[trimmed - 1] == '\t'))
            trimmed--;
        if (trimmed >= LINE_MIN)
            add_pattern (self, line, trimmed);
        line += size;
    }
}

static void add_value (mask_t *self, const char *value)
{
    size_t size = strlen (value);
    while (size && value[size - 1] == '\n')
        size--; /* the line that the program prints keeps its end */
    if (size < SECRET_MASKED_MIN)
        return;
    add_pattern (self, value, size);
    add_lines (self, value);
    if (strlen (value) <= ESCAPED_MAX)
        add_escaped (self, value);
}

/*  Goes breadth first, because a node's fallback is nearer to the root than the node. */
static void link_fallbacks (mask_t *self)
{
    node_t *nodes = self->nodes.items;
    uint32_t *queue = memory_new (self->nodes.count * sizeof (*queue));
    for (size_t at = 0, count = 1; at < count; at++) {
        uint32_t parent = queue[at];
        for (uint32_t child = nodes[parent].child; child; child = nodes[child].sibling) {
            node_t *node = &nodes[child];
            node->fallback = parent ? advance (self, nodes[parent].fallback, node->byte) : 0;
            node->match = node->match ? node->match : nodes[node->fallback].match;
            queue[count++] = child;
        }
    }
    free (queue);
}

mask_t *mask_new (const record_bytes_t *secrets)
{
    if (!secrets->size)
        return NULL;
    mask_t *self = memory_new (sizeof (*self));
    size_t offset = 0;
    *array_add (&self->nodes) = (node_t){0};
    for (const char *value; (value = task_secrets_next (secrets, &offset));)
        add_value (self, value);
    link_fallbacks (self);
    return self;
}

void mask_destroy (mask_t **self_p)
{
    mask_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    array_free (&self->nodes);
    array_free (&self->held);
    array_free (&self->shown);
    free (self);
}

/*  ---- output ---------------------------------------------------------------------------- */

static void hold (mask_t *self, uint8_t byte)
{
    const node_t *nodes = self->nodes.items;
    *array_add (&self->held) = (held_t){.byte = byte};
    self->state = advance (self, self->state, byte);
    uint32_t match = nodes[self->state].match;
    if (match)
        self->held.items[self->held.count - match].match = match;
    while (self->state && !nodes[self->state].child) /* no pattern continues from there */
        self->state = nodes[self->state].fallback;
}

static void show (mask_t *self, held_t held)
{
    for (int i = 0; held.match && !self->hidden && i < 3; i++)
        *array_add (&self->shown) = '*';
    if (held.match > self->hidden)
        self->hidden = held.match;
    if (self->hidden)
        self->hidden--;
    else
        *array_add (&self->shown) = held.byte;
}

record_bytes_t mask_take (mask_t *self, record_bytes_t piece, bool end)
{
    if (!self)
        return piece;
    for (size_t i = 0; i < piece.size; i++)
        hold (self, piece.data[i]);
    if (end)
        self->state = 0;
    size_t kept = self->nodes.items[self->state].depth, ready = self->held.count - kept;
    self->shown.count = 0;
    for (size_t i = 0; i < ready; i++)
        show (self, self->held.items[i]);
    if (ready)
        memmove (self->held.items, self->held.items + ready, kept * sizeof (held_t));
    self->held.count = kept;
    return (record_bytes_t){self->shown.items, self->shown.count};
}

size_t mask_get_held (const mask_t *self, buffer_t *held)
{
    for (size_t i = 0; self && i < self->held.count; i++)
        buffer_append (held, &self->held.items[i].byte, 1);
    return self ? self->hidden : 0;
}

void mask_set_hidden (mask_t *self, size_t hidden)
{
    if (self)
        self->hidden = hidden;
}

char *mask_text (const record_bytes_t *secrets, const char *text)
{
    mask_t *self = mask_new (secrets);
    record_bytes_t shown =
        mask_take (self, (record_bytes_t){(const uint8_t *)text, strlen (text)}, true);
    char *copy = memory_new (shown.size + 1);
    if (shown.size)
        memcpy (copy, shown.data, shown.size);
    mask_destroy (&self);
    return copy;
}
