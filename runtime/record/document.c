/*  document - turns the tree of a document into a value, and reports all errors

    The readers of JSON, YAML and Protocol Buffers build the same tree. This file checks it against
    the table of fields and tells the author what is wrong. Messages quote all text that has not
    been checked yet. */
#include "runtime/record/field_hint.h"
#include "runtime/record/record_private.h"
#include "runtime/record/words.h"

#include <assert.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>

/*  An answer of the cluster, such as all metrics of a job, has far more values than a request. */
enum { SCRATCH_MAX = 64 << 20, ANSWER_SCRATCH_MAX = 1 << 30, ANSWER_NODES_MAX = 8 << 20 };

void record_loader_init (record_loader_t *self, unsigned flags, arena_t *arena,
                         record_faults_t *faults)
{
    assert (arena && faults);
    *self = (record_loader_t){
        .flags = flags, .arena = arena, .faults = faults, .faults_before = faults->count};
    arena_init (&self->scratch, flags & RECORD_ALLOW_READONLY ? ANSWER_SCRATCH_MAX : SCRATCH_MAX,
                NULL, 0);
}

record_node_t *record_loader_node (record_loader_t *self, record_node_kind_t kind, int line,
                                   record_node_t *parent)
{
    size_t max = self->flags & RECORD_ALLOW_READONLY ? ANSWER_NODES_MAX : RECORD_NODES_MAX;
    record_node_t *node =
        self->nodes < max ? arena_alloc (&self->scratch, sizeof (record_node_t)) : NULL;
    if (!node) {
        record_fault (self->faults, self->arena, "", line,
                      "the document is too large: at most %zu values", max);
        return NULL;
    }
    self->nodes++;
    node->kind = kind;
    node->line = line;
    if (parent) {
        if (parent->last)
            parent->last->next = node;
        else
            parent->first = node;
        parent->last = node;
        parent->count++;
    }
    return node;
}

/*  Text with a NUL inside is rejected, because C would cut it there. */
static bool is_text (const record_node_t *node)
{
    return (node->kind == RECORD_NODE_TEXT || node->kind == RECORD_NODE_PLAIN) &&
           strlen (node->text) == node->size;
}

/*  ---- messages ---------------------------------------------------------- */

static void found_text (const record_node_t *node, char *text, size_t size)
{
    switch (node->kind) {
    case RECORD_NODE_NULL:
        snprintf (text, size, "nothing");
        break;
    case RECORD_NODE_PLAIN:
    case RECORD_NODE_TEXT:
        record_quote (node->text, node->size, text, size);
        break;
    case RECORD_NODE_NUMBER:
    case RECORD_NODE_BOOL:
        snprintf (text, size, "%s", node->text);
        break;
    case RECORD_NODE_BYTES:
        snprintf (text, size, "%zu bytes", node->size);
        break;
    case RECORD_NODE_LIST:
        snprintf (text, size, "a list of %zu", node->count);
        break;
    case RECORD_NODE_MAP:
        snprintf (text, size, "a map of %zu", node->count);
        break;
    }
}

static void complain (record_loader_t *self, const record_field_t *field, const record_node_t *node,
                      const record_path_t *path)
{
    char expected[300], found[80] = "something else";
    nexus_error_t error;
    uint64_t value;
    if (unit_is_known (field->unit) && is_text (node) &&
        unit_parse (field->unit, node->text, &value, &error)) {
        record_fault_at (self->faults, self->arena, path, node->line, "%s", error.text);
        return;
    }
    record_expected (field, expected, sizeof expected);
    bool needs_map = field->type == RECORD_TYPE_MAP && node->kind != RECORD_NODE_MAP;
    bool needs_text = field->type == RECORD_TYPE_STRING && node->kind == RECORD_NODE_LIST;
    if (!(field->flags & RECORD_SECRET) || node->kind == RECORD_NODE_LIST)
        found_text (node, found, sizeof found);
    record_fault_at (self->faults, self->arena, path, node->line, "expected %s, found %s%s",
                     expected, found,
                     needs_map    ? "; write {NAME: VALUE, ...}"
                     : needs_text ? "; write it without [ ]"
                                  : "");
}

/*  Returns untrusted text in a form that is safe in a path. */
static const char *clean_key (record_loader_t *self, const record_node_t *node)
{
    char quoted[80];
    record_quote (node->key, node->key_size, quoted, sizeof quoted);
    size_t length = strlen (quoted);
    const char *text = arena_strndup (&self->scratch, quoted + 1, length - 2);
    return text ? text : "?";
}

static bool was_said (const record_faults_t *faults, const char *message)
{
    for (size_t i = 0; i < faults->count; i++)
        if (faults->items[i].message && strcmp (faults->items[i].message, message) == 0)
            return true;
    return false;
}

static void complain_unknown (record_loader_t *self, const record_t *record,
                              const record_node_t *node, const record_path_t *path)
{
    char message[400] = "unknown field: ";
    size_t used = strlen (message);
    if (record_faults_full (self->faults))
        return;
    if (!field_hint_write (record, node->key, message + used, sizeof message - used)) {
        for (size_t i = 0; i < record->field_count && used < sizeof message; i++)
            used += (size_t)snprintf (message + used, sizeof message - used, "%s%s",
                                      i ? ", " : "expected one of ", record->fields[i].name);
        if (!record->field_count || was_said (self->faults, message))
            snprintf (message, sizeof message, "unknown field");
    }
    record_fault_at (self->faults, self->arena, path, node->key_line, "%s", message);
}

/*  Returns the field that an error shows as an example. Who writes a name or a list in place of a
    section most likely means the section's list. */
static const char *find_example (const record_t *record, const record_path_t *path)
{
    for (size_t i = 0; path && path->name && i < record->field_count; i++)
        if (record->fields[i].type == RECORD_TYPE_STRINGS)
            return record->fields[i].name;
    return record->field_count ? record->fields[0].name : "";
}

/*  ---- conversion of one field ------------------------------------------- */

static bool is_scalar (const record_node_t *node)
{
    return is_text (node) || node->kind == RECORD_NODE_NUMBER;
}

static bool load_bool (const record_node_t *node, bool *member)
{
    static const char *const words[] = {"false", "true", "no", "yes", "off", "on"}; /* YAML 1.1 */
    if (node->kind != RECORD_NODE_BOOL && node->kind != RECORD_NODE_PLAIN)
        return false;
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        if (strcasecmp (node->text, words[i]) == 0) {
            *member = i % 2;
            return true;
        }
    return false;
}

static bool load_real (const record_field_t *field, const record_node_t *node, double *member)
{
    bool cores = field->unit && strcmp (field->unit, "cores") == 0;
    return is_scalar (node) && (cores ? unit_parse_cores : record_parse_real) (node->text, member);
}

static bool is_added_choice (const record_field_t *field, const record_node_t *node)
{
    return field->added && node && is_text (node) && strcasecmp (node->text, field->added) == 0;
}

static bool load_choice (const record_field_t *field, const record_node_t *node, int *member)
{
    if (is_added_choice (field, node)) {
        *member = record_choice_value (field->choices, field->substitute);
        return true;
    }
    for (*member = 0; is_text (node) && *member < field->choices->count; ++*member)
        if (strcasecmp (node->text, field->choices->names[*member]) == 0)
            return true;
    *member = -1;
    return false;
}

static bool load_key (const record_node_t *node, record_key_t *member)
{
    if (node->kind == RECORD_NODE_BYTES && (!node->size || node->size == sizeof *member)) {
        *member = (record_key_t){0};
        if (node->size)
            memcpy (member, node->text, node->size);
        return true;
    }
    if (!is_text (node))
        return false;
    *member = (record_key_t){0};
    if (node->size == 0)
        return true;
    size_t size;
    return node->size == 2 * sizeof member->bytes &&
           sodium_hex2bin (member->bytes, sizeof member->bytes, node->text, node->size, NULL, &size,
                           NULL) == 0 &&
           size == sizeof member->bytes;
}

static bool load_bytes (record_loader_t *self, const record_node_t *node, record_bytes_t *member)
{
    if (node->kind == RECORD_NODE_BYTES) {
        *member = (record_bytes_t){
            node->size ? arena_copy (self->arena, node->text, node->size) : NULL, node->size};
        return true;
    }
    if (!is_text (node))
        return false;
    size_t room = node->size / 4 * 3 + 3, size;
    uint8_t *data = arena_alloc (&self->scratch, room);
    if (!data || sodium_base642bin (data, room, node->text, node->size, " \n", &size, NULL,
                                    sodium_base64_VARIANT_ORIGINAL))
        return false;
    *member = (record_bytes_t){size ? arena_copy (self->arena, data, size) : NULL, size};
    return true;
}

static bool load_string (record_loader_t *self, const record_node_t *node, const char **member)
{
    if (!is_text (node))
        return false;
    *member = node->size ? arena_strndup (self->arena, node->text, node->size) : "";
    if (!*member)
        *member = ""; /* the arena has failed, so loading ends with an error */
    return true;
}

/*  Reads 2 as "2". */
static bool load_numeral (record_loader_t *self, const record_node_t *node, const char **member)
{
    record_node_t text = *node;
    if (text.kind == RECORD_NODE_NUMBER)
        text.kind = RECORD_NODE_TEXT;
    return load_string (self, &text, member);
}

/*  Reads "SIGTERM" and "term" as "TERM". No prefix remains, so a second reading gives the same. */
static bool load_signal (record_loader_t *self, const record_node_t *node, const char **member)
{
    if (!is_text (node))
        return false;
    const char *text = node->text;
    while (strncasecmp (text, "SIG", 3) == 0)
        text += 3;
    char *name = arena_strdup (self->arena, text);
    for (char *c = name; c && *c; c++)
        if (*c >= 'a' && *c <= 'z')
            *c = (char)(*c - 'a' + 'A');
    *member = name ? name : "";
    return true;
}

/*  Returns whether a duration has no unit. Some tools mean seconds then, others milliseconds, so it
    is an error. Only the numbers of JSON are milliseconds, and text that is too large for them. */
static bool lacks_unit (const record_field_t *field, const record_node_t *node)
{
    int64_t value;
    return field->unit && strcmp (field->unit, "ms") == 0 && is_text (node) &&
           record_parse_int (node->text, &value) && value > 0;
}

/*  Converts a number, text or similar, then checks it like any other value. */
static void load_scalar (record_loader_t *self, const record_field_t *field,
                         const record_node_t *node, const record_path_t *path, void *member)
{
    bool loaded = false;
    if (lacks_unit (field, node)) {
        record_fault_at (self->faults, self->arena, path, node->line,
                         "%.20s has no unit: write %.20ss or %.20sms", node->text, node->text,
                         node->text);
        return;
    }
    switch (field->type) {
    case RECORD_TYPE_BOOL:
        loaded = load_bool (node, member);
        break;
    case RECORD_TYPE_INT:
    case RECORD_TYPE_UINT:
        loaded = is_scalar (node) && record_parse_integer (field, node->text, member);
        break;
    case RECORD_TYPE_REAL:
        loaded = load_real (field, node, member);
        break;
    case RECORD_TYPE_ENUM:
        loaded = load_choice (field, node, member);
        break;
    case RECORD_TYPE_KEY:
        loaded = load_key (node, member);
        break;
    case RECORD_TYPE_BYTES:
        loaded = load_bytes (self, node, member);
        break;
    default:
        loaded = (field->flags & RECORD_SIGNAL    ? load_signal
                  : field->flags & RECORD_NUMERAL ? load_numeral
                                                  : load_string) (self, node, member);
        break;
    }
    if (loaded)
        record_check_field (field, member, path, node->line, self->arena, self->faults);
    else
        complain (self, field, node, path);
}

/*  Returns whether the node is a list (or map) as the field expects, with an allowed number of
    elements. */
static bool check_children (record_loader_t *self, const record_field_t *field,
                            const record_node_t *node, const record_path_t *path)
{
    bool required = field->flags & RECORD_REQUIRED;
    record_node_kind_t kind = field->type == RECORD_TYPE_MAP ? RECORD_NODE_MAP : RECORD_NODE_LIST;
    if (node->kind == kind && record_count_fits (field, node->count) &&
        !(required && node->count == 0))
        return true;
    complain (self, field, node, path);
    return false;
}

/*  Returns the text of an element of a list or map, in the arena. */
static const char *load_element (record_loader_t *self, const record_node_t *node,
                                 const record_path_t *path)
{
    /*  JSON keeps the digits of an integer, but not those of other numbers. */
    bool integer =
        node->kind == RECORD_NODE_NUMBER && !node->text[strspn (node->text, "-0123456789")];
    if (!is_text (node) && !integer) {
        char found[80];
        found_text (node, found, sizeof found);
        record_fault_at (self->faults, self->arena, path, node->line, "expected text, found %s",
                         found);
        return "";
    }
    record_check_text (node->text, node->size, path, node->line, self->arena, self->faults);
    return arena_strndup (self->arena, node->text, node->size);
}

static void load_strings (record_loader_t *self, const record_node_t *node,
                          const record_path_t *path, record_strings_t *member)
{
    const char **items = arena_alloc (self->arena, node->count * sizeof *items);
    if (!items)
        return;
    size_t count = 0;
    for (const record_node_t *child = node->first; child; child = child->next, count++)
        items[count] = load_element (self, child, &(record_path_t){path, NULL, count});
    *member = (record_strings_t){items, count};
}

/*  Loads a list that is written as one text: a command line, or else its only element. */
static void load_text_as_list (record_loader_t *self, const record_field_t *field,
                               const record_node_t *node, const record_path_t *path,
                               record_strings_t *member)
{
    nexus_error_t error;
    size_t faults = self->faults->count;
    const char *text = load_element (self, node, path);
    if (!text || self->faults->count > faults || record_faults_full (self->faults))
        return;
    if (!(field->flags & RECORD_COMMAND))
        *member = (record_strings_t){arena_copy (self->arena, &text, sizeof text), *text != 0};
    else if (words_split (text, self->arena, member, &error)) {
        record_fault_at (self->faults, self->arena, path, node->line, "%s", error.text);
        return;
    }
    if (!self->arena->failed)
        record_check_field (field, member, path, node->line, self->arena, self->faults);
}

static void load_ints (record_loader_t *self, const record_node_t *node, const record_path_t *path,
                       record_ints_t *member)
{
    int64_t *items = arena_alloc (self->arena, node->count * sizeof *items);
    if (!items)
        return;
    size_t count = 0;
    for (const record_node_t *child = node->first; child; child = child->next, count++) {
        if (is_scalar (child) && record_parse_int (child->text, &items[count]))
            continue;
        char found[80];
        found_text (child, found, sizeof found);
        record_fault_at (self->faults, self->arena, &(record_path_t){path, NULL, count},
                         child->line, "expected an integer, found %s", found);
    }
    *member = (record_ints_t){items, count};
}

static int compare_nodes (const void *a, const void *b)
{
    const record_node_t *left = *(const record_node_t *const *)a;
    const record_node_t *right = *(const record_node_t *const *)b;
    int order = strcmp (left->key, right->key);
    return order ? order : (left->key_line > right->key_line) - (left->key_line < right->key_line);
}

static void complain_twice (record_loader_t *self, const record_node_t *node,
                            const record_node_t *before, const record_path_t *path)
{
    record_fault_at (self->faults, self->arena, path, node->key_line,
                     "is given twice (first in line %d): remove one", before->key_line);
}

static void check_map_keys (record_loader_t *self, const record_node_t *node,
                            const record_path_t *path)
{
    const record_node_t **sorted = arena_alloc (&self->scratch, node->count * sizeof *sorted);
    if (!sorted)
        return;
    size_t count = 0;
    for (const record_node_t *child = node->first; child; child = child->next)
        sorted[count++] = child;
    qsort (sorted, count, sizeof *sorted, compare_nodes);
    for (size_t i = 1; i < count; i++)
        if (strcmp (sorted[i - 1]->key, sorted[i]->key) == 0)
            complain_twice (self, sorted[i], sorted[i - 1],
                            &(record_path_t){path, clean_key (self, sorted[i]), 0});
}

static void load_map (record_loader_t *self, const record_node_t *node, const record_path_t *path,
                      record_map_t *member)
{
    record_pair_t *items = arena_alloc (self->arena, node->count * sizeof *items);
    if (!items)
        return;
    size_t count = 0;
    for (const record_node_t *child = node->first; child; child = child->next, count++) {
        record_path_t step = {path, clean_key (self, child), 0};
        record_check_text (child->key, child->key_size, &step, child->key_line, self->arena,
                           self->faults);
        items[count].key = arena_strndup (self->arena, child->key, child->key_size);
        items[count].value = load_element (self, child, &step);
    }
    *member = (record_map_t){items, count};
    check_map_keys (self, node, path);
}

/*  ---- records ----------------------------------------------------------- */

static void load_record (record_loader_t *self, const record_t *record, const record_node_t *node,
                         const record_path_t *path, void *value);

static void load_records (record_loader_t *self, const record_t *record, const record_node_t *node,
                          const record_path_t *path, void *member)
{
    char *items = arena_alloc (self->arena, node->count * record->size);
    if (!items)
        return;
    size_t count = 0;
    for (const record_node_t *child = node->first; child; child = child->next, count++)
        load_record (self, record, child, &(record_path_t){path, NULL, count},
                     items + count * record->size);
    record_list_store (member, items, count);
}

/*  Returns true and adds an error if the value is the placeholder of a secret: the user has copied
    a document that hides it. */
static bool is_hidden (record_loader_t *self, const record_node_t *node, const record_path_t *path)
{
    if (self->flags & RECORD_ALLOW_READONLY || !is_text (node) ||
        strcmp (node->text, RECORD_HIDDEN) != 0)
        return false;
    record_fault_at (self->faults, self->arena, path, node->line,
                     RECORD_HIDDEN " is shown in place of a secret: write the secret itself");
    return true;
}

static void load_field (record_loader_t *self, const record_field_t *field,
                        const record_node_t *node, const record_path_t *path, void *member)
{
    if ((field->flags & RECORD_READONLY) && !(self->flags & RECORD_ALLOW_READONLY)) {
        record_fault_at (self->faults, self->arena, path, node->key_line,
                         "set by the cluster: leave it out");
        return;
    }
    if (field->flags & RECORD_SECRET) {
        if (is_hidden (self, node, path))
            return;
        for (const record_node_t *child = node->kind == RECORD_NODE_MAP ? node->first : NULL; child;
             child = child->next)
            (void)is_hidden (self, child, &(record_path_t){path, clean_key (self, child), 0});
    }
    switch (field->type) {
    case RECORD_TYPE_RECORD:
        load_record (self, field->record, node, path, member);
        break;
    case RECORD_TYPE_STRINGS:
        if (is_text (node))
            load_text_as_list (self, field, node, path, member);
        else if (check_children (self, field, node, path) && node->count > 0)
            load_strings (self, node, path, member);
        break;
    case RECORD_TYPE_INTS:
        if (check_children (self, field, node, path) && node->count > 0)
            load_ints (self, node, path, member);
        break;
    case RECORD_TYPE_MAP:
        if (check_children (self, field, node, path) && node->count > 0)
            load_map (self, node, path, member);
        break;
    case RECORD_TYPE_RECORDS:
        if (check_children (self, field, node, path) && node->count > 0)
            load_records (self, field->record, node, path, member);
        break;
    default:
        load_scalar (self, field, node, path, member);
        break;
    }
}

/*  Handles a field that the document does not contain. */
static void load_missing (record_loader_t *self, const record_field_t *field, int line,
                          const record_path_t *path, void *member)
{
    if ((field->flags & RECORD_READONLY) && !(self->flags & RECORD_ALLOW_READONLY))
        return; /* the cluster will set it */
    if (field->flags & RECORD_REQUIRED) {
        char expected[300];
        record_expected (field, expected, sizeof expected);
        record_fault_at (self->faults, self->arena, path, line, "missing: expected %s", expected);
        return;
    }
    record_check_default (field, member, path, line, self->arena, self->faults);
}

static bool has_value (const record_node_t *node)
{
    return node && node->kind != RECORD_NODE_NULL;
}

/*  Returns whether an entry at the top of a YAML document only holds anchors: its name begins with
    "x-" (Docker Compose) or a dot (GitLab), or an alias uses its value and it is no misspelled field. */
static bool is_template (const record_t *record, const record_node_t *node,
                         const record_path_t *path)
{
    return !path && node->key_line &&
           (strncmp (node->key, "x-", 2) == 0 || *node->key == '.' ||
            (node->aliased && !field_hint_find_nearest (record, node->key)));
}

/*  `given` has the node that sets each field, or NULL. */
static void load_member (record_loader_t *self, const record_t *record, const record_node_t *node,
                         const record_path_t *path, const record_node_t **given, void *value)
{
    const record_field_t *field =
        strlen (node->key) == node->key_size ? record_find_field (record, node->key) : NULL;
    if (!field) {
        if (!(self->flags & RECORD_IGNORE_UNKNOWN) && !is_template (record, node, path))
            complain_unknown (self, record, node,
                              &(record_path_t){path, clean_key (self, node), 0});
        return;
    }
    record_path_t step = {path, field->name, 0};
    const record_node_t **same = &given[field - record->fields];
    if (*same) {
        complain_twice (self, node, *same, &step);
        return;
    }
    *same = node;
    if (has_value (node))
        load_field (self, field, node, &step, record_member_mutable (field, value));
}

/*  Returns whether the document gives the field with this name its default. */
static bool spells_default (const record_t *record, const char *name, const record_node_t **given,
                            const void *value)
{
    const record_field_t *field = record_find_field (record, name);
    return has_value (given[field - record->fields]) &&
           record_field_is_default (field, record_member (field, value));
}

/*  Makes an ENUM with .added agree with its BOOL. If the document names another value, that one counts. */
static void settle_added_choice (const record_t *record, const record_field_t *field,
                                 const record_node_t *node, void *value)
{
    const int substitute = record_choice_value (field->choices, field->substitute);
    int *choice = record_member_mutable (field, value);
    bool *is_added = record_member_mutable (record_find_field (record, field->added), value);
    if (*is_added && record_field_is_default (field, choice))
        *choice = substitute;
    *is_added = is_added_choice (field, node) || (*is_added && *choice == substitute);
}

static void load_record (record_loader_t *self, const record_t *record, const record_node_t *node,
                         const record_path_t *path, void *value)
{
    record_init (record, value);
    if (node->kind != RECORD_NODE_MAP && node->kind != RECORD_NODE_NULL) {
        char found[80];
        found_text (node, found, sizeof found);
        record_fault_at (self->faults, self->arena, path, node->line,
                         "expected fields, for example {%s: ...}, found %s",
                         find_example (record, path), found);
        return;
    }
    const record_node_t **given = arena_alloc (&self->scratch, record->field_count * sizeof *given);
    if (!given)
        return;
    for (const record_node_t *child = node->first; child; child = child->next)
        load_member (self, record, child, path, given, value);
    for (size_t i = 0; i < record->field_count; i++) {
        const record_field_t *field = &record->fields[i];
        void *member = record_member_mutable (field, value);
        if (has_value (given[i]))
            continue;
        load_missing (self, field, given[i] ? given[i]->line : node->line,
                      &(record_path_t){path, field->name, 0}, member);
        if (field->implied_by)
            *(bool *)member = spells_default (record, field->implied_by, given, value);
    }
    for (size_t i = 0; i < record->field_count; i++)
        if (record->fields[i].added)
            settle_added_choice (record, &record->fields[i], given[i], value);
}

int record_loader_finish (record_loader_t *self, const record_t *record, const record_node_t *root,
                          void *value)
{
    record_faults_t *faults = self->faults;
    if (root && faults->count == self->faults_before) {
        void *loaded = arena_alloc (&self->scratch, record->size);
        if (loaded)
            load_record (self, record, root, NULL, loaded);
        if (self->arena->failed || self->scratch.failed)
            record_fault (faults, self->arena, "", root->line,
                          "the document needs more memory than it may take");
        else if (faults->count == self->faults_before && !record_faults_full (faults))
            memcpy (value, loaded, record->size);
    }
    arena_reset (&self->scratch);
    return faults->count > self->faults_before || record_faults_full (faults) ? -1 : 0;
}
