/*  aliases - expands the aliases (*name) and merge keys (<<) of YAML in the tree of a document

    A few lines of aliases can stand for gigabytes. So each copy counts towards the limits of the
    document: the number of its values, its depth and the size of its text. */
#include "runtime/record/record_private.h"

enum { COPIED_MAX = 4 * RECORD_DOCUMENT_MAX }; /* bytes of text */

record_node_t *record_loader_copy (record_loader_t *self, const record_node_t *node, int line,
                                   record_node_t *parent, size_t depth)
{
    bool container = node->kind == RECORD_NODE_LIST || node->kind == RECORD_NODE_MAP;
    self->copied += node->size + node->key_size;
    if (self->copied > COPIED_MAX || (container && depth == RECORD_DEPTH_MAX)) {
        record_fault (self->faults, self->arena, "", line,
                      "with its aliases the document is too large: at most %d levels and %d MiB",
                      RECORD_DEPTH_MAX, COPIED_MAX >> 20);
        return NULL;
    }
    record_node_t *copy = record_loader_node (self, node->kind, line, parent);
    if (!copy)
        return NULL;
    *copy = (record_node_t){.kind = node->kind,
                            .line = node->line,
                            .key_line = node->key_line,
                            .key = node->key,
                            .key_size = node->key_size,
                            .text = node->text,
                            .size = node->size};
    for (const record_node_t *child = node->first; child; child = child->next)
        if (!record_loader_copy (self, child, line, copy, depth + 1))
            return NULL;
    return copy;
}

/*  Adds the entries of source whose keys are not in the set keys. */
static bool add_entries (record_loader_t *self, record_node_t *map, const record_node_t *source,
                         int line, json_t *keys, size_t depth)
{
    if (source->kind != RECORD_NODE_MAP) {
        record_fault (self->faults, self->arena, "", line,
                      "<< takes a map or a list of maps, for example <<: *defaults");
        return false;
    }
    for (const record_node_t *entry = source->first; entry; entry = entry->next)
        if (!json_object_get (keys, entry->key) &&
            !record_loader_copy (self, entry, line, map, depth + 1))
            return false;
    /*  Only now, so that a key which source has twice is reported later. */
    for (const record_node_t *entry = source->first; entry; entry = entry->next)
        json_object_set_new_nocheck (keys, entry->key, json_true ());
    return true;
}

bool record_loader_merge (record_loader_t *self, record_node_t *map, const record_node_t *merged,
                          size_t depth)
{
    json_t *keys = json_object ();
    for (const record_node_t *entry = map->first; entry; entry = entry->next)
        json_object_set_new_nocheck (keys, entry->key, json_true ());
    bool list = merged->kind == RECORD_NODE_LIST, good = true;
    for (const record_node_t *source = list ? merged->first : merged; source && good;
         source = source->next)
        good = add_entries (self, map, source, merged->key_line, keys, depth);
    json_decref (keys);
    return good;
}
