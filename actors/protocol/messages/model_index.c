/*  model_index - where the checkpoint of a training has the tensors of its model

    A tree of jansson takes ten times the memory of its text, and more for hostile text. So this file
    walks the outer object and the list of tensors itself, and lets jansson parse one value at a time.
*/
#include "actors/protocol/messages/model_index.h"

#include "actors/protocol/messages/model_download.h"
#include "runtime/array.h"
#include "storage/chunk_name.h"
#include "storage/little_endian.h"

#include <inttypes.h>

enum { VALUE_BYTES_MAX = 65536, KEYS_MAX = 256, NAME_BYTES_MAX = 1024, DIMENSIONS_MAX = 64 };
enum { PART_NAME_BYTES_MAX = 100 };
/*  Of all tensors together. Tied ones count each time, so the size of the file is no limit. */
#define MODEL_BYTES_MAX ((uint64_t)1 << 42)

/*  F32 comes first, and then the two types that it may be stored for. */
static const model_dtype_t dtypes[] = {{"F32", 4}, {"F16", 2}, {"BF16", 2},    {"F64", 8},
                                       {"C64", 8}, {"U8", 1},  {"I8", 1},      {"BOOL", 1},
                                       {"U16", 2}, {"I16", 2}, {"U32", 4},     {"I32", 4},
                                       {"U64", 8}, {"I64", 8}, {"F8_E4M3", 1}, {"F8_E5M2", 1}};

typedef struct {
    const char *at, *end;
    uint64_t data_bytes;  /* of the file, before the index */
    uint64_t model_bytes; /* of the tensors so far */
    json_t *facts;        /* all keys but "tensors" */
    ARRAY (model_tensor_t) tensors;
    arena_t *arena;
    nexus_error_t *error;
} parser_t;

int model_index_locate (const uint8_t end[MODEL_INDEX_END_BYTES], uint64_t file_size,
                        uint64_t *ret_offset, size_t *ret_size, nexus_error_t *error)
{
    if (file_size < MODEL_INDEX_END_BYTES || memcmp (end + 8, MODEL_INDEX_MAGIC, 8) != 0)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "the checkpoint has no index of its model");
    uint64_t size = get_u64 (end);
    if (!size || size > MODEL_INDEX_BYTES_MAX || size > file_size - MODEL_INDEX_END_BYTES)
        return nexus_error_set (error, NEXUS_CORRUPT,
                                "the index of the model is damaged: it claims %" PRIu64
                                " bytes in a file of %" PRIu64,
                                size, file_size);
    *ret_offset = file_size - MODEL_INDEX_END_BYTES - size;
    *ret_size = (size_t)size;
    return 0;
}

/*  ---- JSON ------------------------------------------------------------------------------------ */

static int fail (parser_t *self, const char *expected)
{
    return nexus_error_set (self->error, NEXUS_CORRUPT, "expected %s", expected);
}

static void skip_space (parser_t *self)
{
    while (self->at < self->end && *self->at && strchr (" \t\r\n", *self->at))
        self->at++;
}

static bool take (parser_t *self, char sign)
{
    skip_space (self);
    bool found = self->at < self->end && *self->at == sign;
    self->at += found;
    return found;
}

/*  Returns a new reference, or NULL. */
static json_t *take_value (parser_t *self)
{
    json_error_t error;
    size_t left = (size_t)(self->end - self->at);
    json_t *value =
        json_loadb (self->at, left < VALUE_BYTES_MAX ? left : VALUE_BYTES_MAX,
                    JSON_DECODE_ANY | JSON_DISABLE_EOF_CHECK | JSON_REJECT_DUPLICATES, &error);
    if (value)
        self->at += error.position;
    return value;
}

static bool is_count (const json_t *value)
{
    return json_is_integer (value) && json_integer_value (value) >= 0;
}

static const char *text_of (const json_t *value)
{
    return json_is_string (value) ? json_string_value (value) : "";
}

/*  ---- tensors --------------------------------------------------------------------------------- */

static const model_dtype_t *find_dtype (const json_t *name)
{
    for (size_t i = 0; i < sizeof (dtypes) / sizeof (*dtypes); i++)
        if (strcmp (text_of (name), dtypes[i].name) == 0)
            return &dtypes[i];
    return NULL;
}

static int read_shape (parser_t *self, const json_t *shape, model_tensor_t *tensor)
{
    size_t count = json_array_size (shape);
    if (!json_is_array (shape) || count > DIMENSIONS_MAX)
        return fail (self, "a shape of at most 64 dimensions");
    tensor->shape = (record_ints_t){arena_alloc (self->arena, count * sizeof (int64_t) + 1), count};
    tensor->count = 1;
    for (size_t i = 0; i < count && tensor->shape.items; i++) {
        const json_t *length = json_array_get (shape, i);
        tensor->shape.items[i] = json_integer_value (length);
        if (!is_count (length) ||
            __builtin_mul_overflow (tensor->count, tensor->shape.items[i], &tensor->count))
            return fail (self, "a shape of numbers from 0, whose product has 64 bits");
    }
    return 0;
}

static bool is_tensor_name (const char *name)
{
    return *name && strlen (name) <= NAME_BYTES_MAX && record_text_valid (name, strlen (name)) &&
           strcmp (name, "__metadata__") != 0;
}

/*  Returns whether so many elements at this offset are aligned, and end before the index. */
static bool is_inside (const parser_t *self, const json_t *offset, uint64_t count, size_t bytes)
{
    const uint64_t first = (uint64_t)json_integer_value (offset);
    return is_count (offset) && first <= self->data_bytes && first % bytes == 0 &&
           count <= (self->data_bytes - first) / bytes;
}

static int read_variants (parser_t *self, const json_t *json, model_tensor_t *tensor)
{
    static const char *const keys[MODEL_ALIASES] = {
        [MODEL_ALIAS_WHOLE] = "whole", [MODEL_ALIAS_ADAPTER] = "adapter"};
    for (size_t i = 0; i < MODEL_ALIASES; i++) {
        const json_t *alias = json_object_get (json, keys[i]);
        if (alias && !is_tensor_name (text_of (alias)))
            return fail (self, "the name of a tensor for whole and adapter");
        tensor->aliases[i] = alias ? arena_strdup (self->arena, text_of (alias)) : NULL;
    }
    const json_t *average = json_object_get (json, "average");
    tensor->has_average = average != NULL;
    tensor->average = (uint64_t)json_integer_value (average);
    if (average && !is_inside (self, average, tensor->count, tensor->dtype->bytes))
        return fail (self, "an aligned average that lies before the index");
    return 0;
}

static int read_tensor (parser_t *self, const json_t *json, model_tensor_t *tensor)
{
    const char *name = text_of (json_object_get (json, "name"));
    const json_t *offset = json_object_get (json, "offset");
    if (!is_tensor_name (name))
        return fail (self, "an object with a name of 1 to 1024 bytes, other than __metadata__");
    tensor->name = arena_strdup (self->arena, name);
    tensor->dtype = find_dtype (json_object_get (json, "dtype"));
    tensor->stored = find_dtype (json_object_get (json, "stored"));
    bool narrows = tensor->stored == &dtypes[0] &&
                   (tensor->dtype == &dtypes[1] || tensor->dtype == &dtypes[2]);
    if (!tensor->dtype || (tensor->stored != tensor->dtype && !narrows))
        return fail (self,
                     "a dtype of safetensors, stored as itself, or F16 or BF16 stored as F32");
    if (read_shape (self, json_object_get (json, "shape"), tensor))
        return -1;
    tensor->offset = (uint64_t)json_integer_value (offset);
    if (!is_inside (self, offset, tensor->count, tensor->stored->bytes))
        return fail (self, "aligned values that lie before the index");
    uint64_t bytes = tensor->count * tensor->dtype->bytes;
    if (bytes > MODEL_BYTES_MAX - self->model_bytes)
        return fail (self, "a model of at most 4 TiB");
    self->model_bytes += bytes;
    return read_variants (self, json, tensor);
}

static int take_tensors (parser_t *self)
{
    if (self->tensors.count || !take (self, '['))
        return fail (self, "one list of tensors");
    if (take (self, ']'))
        return 0;
    do {
        if (self->tensors.count == MODEL_TENSORS_MAX)
            return fail (self, "at most 200000 tensors");
        json_t *json = take_value (self);
        int rc = read_tensor (self, json, array_add (&self->tensors));
        json_decref (json);
        if (rc)
            return nexus_error_prefix (self->error, "tensor %zu: ", self->tensors.count - 1);
    } while (take (self, ','));
    return take (self, ']') ? 0 : fail (self, "the end of the tensors");
}

static int compare_names (const void *a, const void *b)
{
    return strcmp (((const model_tensor_t *)a)->name, ((const model_tensor_t *)b)->name);
}

bool model_tensors_sort (model_tensor_t *tensors, size_t count)
{
    qsort (tensors, count, sizeof (*tensors), compare_names);
    for (size_t i = 1; i < count; i++)
        if (compare_names (&tensors[i - 1], &tensors[i]) == 0)
            return false;
    return true;
}

static int keep_tensors (parser_t *self, model_index_t *index)
{
    size_t count = index->tensor_count = self->tensors.count;
    if (!count)
        return fail (self, "at least one tensor");
    index->tensors = arena_copy (self->arena, self->tensors.items, count * sizeof (model_tensor_t));
    if (self->arena->failed)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED, "no memory for %zu tensors", count);
    if (!model_tensors_sort (index->tensors, count))
        return fail (self, "each name of a tensor once");
    return 0;
}

/*  ---- parts ----------------------------------------------------------------------------------- */

static uint64_t read_count (const parser_t *self, const char *key)
{
    const json_t *value = json_object_get (self->facts, key);
    return is_count (value) ? (uint64_t)json_integer_value (value) : 0;
}

static uint64_t find_end (const model_part_t *part)
{
    const uint64_t bytes = part->count * sizeof (float);
    return part->stored + (bytes + CHUNK_BYTES_MAX - 1) / CHUNK_BYTES_MAX * CHUNK_BYTES_MAX;
}

static int read_part (parser_t *self, const json_t *json, const model_part_t *before,
                      model_part_t *part)
{
    const char *name = text_of (json_object_get (json, "name"));
    const json_t *count = json_object_get (json, "count"), *offset = json_object_get (json, "offset");
    if (!*name || strlen (name) > PART_NAME_BYTES_MAX || !record_text_valid (name, strlen (name)) ||
        !is_count (count) || !is_count (offset))
        return fail (self, "parts with a name of 1 to 100 bytes, a count and an offset");
    *part = (model_part_t){arena_strdup (self->arena, name), (uint64_t)json_integer_value (count),
                           (uint64_t)json_integer_value (offset)};
    part->stored = before ? find_end (before) : part->offset;
    if (!part->count || part->count > self->data_bytes / sizeof (float) ||
        part->offset % sizeof (float) || part->stored % CHUNK_BYTES_MAX ||
        part->offset > part->stored || find_end (part) > self->data_bytes ||
        (before && part->offset < before->offset + before->count * sizeof (float)))
        return fail (self, "aligned parts that follow each other before the index");
    return 0;
}

static int read_regions (parser_t *self, model_index_t *index)
{
    const json_t *parts = json_object_get (self->facts, "parts");
    const size_t count = json_array_size (parts);
    model_base_t *base = &index->base;
    if (count > MODEL_PARTS_MAX)
        return fail (self, "at most 1024 parts");
    *base = (model_base_t){arena_alloc (self->arena, (count + 1) * sizeof (model_part_t)), count,
                           read_count (self, "timeline"), read_count (self, "step"),
                           read_count (self, "series")};
    if (!base->parts)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED, "no memory for %zu parts", count);
    for (size_t i = 0; i < count; i++)
        if (read_part (self, json_array_get (parts, i), i ? &base->parts[i - 1] : NULL,
                       &base->parts[i]))
            return -1;
    const uint64_t optional = read_count (self, "optional");
    if (!optional)
        return 0;
    if (optional % CHUNK_BYTES_MAX || self->data_bytes % CHUNK_BYTES_MAX ||
        optional > self->data_bytes || (count && optional < find_end (&base->parts[count - 1])))
        return fail (self, "an optional region of whole chunks between the parts and the index");
    index->optional_offset = optional;
    index->optional_bytes = self->data_bytes - optional;
    return 0;
}

uint64_t model_base_locate (const model_base_t *self, uint64_t offset, uint64_t *left)
{
    for (size_t i = 0; i < self->count && self->parts[i].offset <= offset; i++) {
        const model_part_t *part = &self->parts[i];
        const uint64_t end = part->offset + part->count * sizeof (float);
        if (offset >= end)
            continue;
        *left = end - offset < *left ? end - offset : *left;
        return part->stored + offset - part->offset;
    }
    return offset;
}

/*  ---- the folder ------------------------------------------------------------------------------ */

static int add_small_file (parser_t *self, const json_t *json, model_index_t *index)
{
    const char *name = text_of (json_object_get (json, "name"));
    const json_t *offset = json_object_get (json, "offset");
    const json_int_t size = json_integer_value (json_object_get (json, "size"));
    if (!model_file_name_is_safe (name) || strstr (name, ".safetensors"))
        return fail (self, "files with plain names, such as config.json");
    if (size < 1 || !is_inside (self, offset, (uint64_t)size, 1))
        return fail (self, "files that are not empty, and lie before the index");
    for (size_t i = 0; i < index->file_count; i++)
        if (strcmp (name, index->files[i].name) == 0)
            return fail (self, "each name of a file once");
    const char *copy = arena_strdup (self->arena, name);
    if (self->arena->failed)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED, "no memory for the name of a file");
    index->files[index->file_count++] =
        (model_small_file_t){copy, (uint64_t)json_integer_value (offset), (uint64_t)size};
    return 0;
}

static int read_note (parser_t *self, const char *key, const char **ret_text)
{
    const char *text = text_of (json_object_get (self->facts, key));
    if (strlen (text) > MODEL_NOTE_MAX || !record_text_valid (text, strlen (text)))
        return fail (self, "notes of at most 1000 bytes without control characters");
    *ret_text = arena_strdup (self->arena, text);
    return 0;
}

static int read_folder (parser_t *self, model_index_t *index)
{
    const json_t *files = json_object_get (self->facts, "files");
    const size_t count = json_array_size (files);
    if (count > MODEL_FILES_MAX - MODEL_ALIASES)
        return fail (self, "at most 30 files");
    index->files = arena_alloc (self->arena, (count + 1) * sizeof (model_small_file_t));
    if (!index->files)
        return nexus_error_set (self->error, NEXUS_EXHAUSTED, "no memory for %zu files", count);
    for (size_t i = 0; i < count; i++)
        if (add_small_file (self, json_array_get (files, i), index))
            return -1;
    if (read_note (self, "left_out", &index->left_out) ||
        read_note (self, "folder_note", &index->folder_note) ||
        read_note (self, "average", &index->average))
        return -1;
    if (!files)
        index->folder_note = "a rank of release 0.4.0 has saved the model, so it has neither frozen "
                             "parameters nor a configuration";
    return 0;
}

/*  ---- the whole ------------------------------------------------------------------------------- */

static int take_member (parser_t *self)
{
    json_t *key = take_value (self), *value = NULL;
    int rc = 0;
    if (!json_is_string (key) || !take (self, ':'))
        rc = fail (self, "a key");
    else if (strcmp (text_of (key), "tensors") == 0)
        rc = take_tensors (self);
    else if (!(value = take_value (self)))
        rc = fail (self, "a value in JSON of at most 64 KiB");
    else if ((!json_is_array (value) && !json_is_object (value)) ||
             !strcmp (text_of (key), "parts") || !strcmp (text_of (key), "files"))
        json_object_set (self->facts, text_of (key), value);
    json_decref (key);
    json_decref (value);
    return rc;
}

static int take_object (parser_t *self)
{
    size_t keys = 0;
    if (!take (self, '{'))
        return fail (self, "an object");
    do
        if (take_member (self))
            return -1;
    while (++keys < KEYS_MAX && take (self, ','));
    bool closed = take (self, '}');
    skip_space (self);
    return closed && self->at == self->end ? 0 : fail (self, "the end of the object");
}

static int read_facts (parser_t *self, model_index_t *index)
{
    static const char *const kinds[] = {
        [MODEL_FIXED] = "fixed", [MODEL_ELASTIC] = "elastic", [MODEL_SYNCHRONOUS] = "synchronous"};
    static const record_choices_t choices = {"kind", kinds, sizeof (kinds) / sizeof (*kinds)};
    const json_t *progress = json_object_get (self->facts, "progress"),
                 *saved = json_object_get (self->facts, "saved_ms"),
                 *ranks = json_object_get (self->facts, "ranks"),
                 *processes = json_object_get (self->facts, "processes"),
                 *loss = json_object_get (self->facts, "loss");
    int kind = record_choice_value (&choices, text_of (json_object_get (self->facts, "kind")));
    if (!is_count (progress) || !is_count (saved) || !is_count (ranks) || !is_count (processes))
        return fail (self, "integers from 0 for progress, saved_ms, ranks and processes");
    if (kind < 0)
        return fail (self, "the kind fixed, elastic or synchronous");
    *index = (model_index_t){.progress = (uint64_t)json_integer_value (progress),
                             .saved_ms = json_integer_value (saved),
                             .loss = json_number_value (loss),
                             .has_loss = json_is_number (loss),
                             .final = json_is_true (json_object_get (self->facts, "final")),
                             .kind = (model_training_t)kind,
                             .ranks = (uint64_t)json_integer_value (ranks),
                             .processes = (uint64_t)json_integer_value (processes)};
    return 0;
}

int model_index_parse (const void *json, size_t size, uint64_t offset, arena_t *arena,
                       model_index_t *ret_index, nexus_error_t *error)
{
    parser_t self = {.at = json,
                     .end = (const char *)json + size,
                     .data_bytes = offset,
                     .facts = json_object (),
                     .arena = arena,
                     .error = error};
    model_index_t index = {0};
    bool failed = take_object (&self) || read_facts (&self, &index) ||
                  read_regions (&self, &index) || read_folder (&self, &index) ||
                  keep_tensors (&self, &index);
    json_decref (self.facts);
    array_free (&self.tensors);
    if (failed)
        return nexus_error_prefix (error, "cannot read the index of the model: ");
    *ret_index = index;
    return 0;
}
