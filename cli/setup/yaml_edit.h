/*  yaml_edit - changes fields in a YAML document, and keeps all other bytes

    People edit the configuration files that commands also write. Their comments, order and spelling
    must stay. libyaml's emitter drops comments, so this module only takes positions from libyaml.
*/
#pragma once

#include "runtime/record/record.h"

/*  Appends text to out, changed so that it has the value after. before is what record_from_yaml has
    read from text. A list or a map that differs is replaced as a whole. Returns false if the
    document cannot be changed in place, such as JSON, or a changed value with an alias. Then out
    is of no use. */
bool yaml_edit (const record_t *record, const char *text, size_t size, const void *before,
                const void *after, buffer_t *out);

/*  Appends the fields that differ: "resources.cpu, labels". */
void yaml_edit_list_changes (const record_t *record, const void *before, const void *after,
                             buffer_t *out);
