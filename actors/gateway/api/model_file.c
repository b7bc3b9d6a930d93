/*  model_file - the safetensors file of a model, as a view of the checkpoint that has its values */
#include "actors/gateway/api/model_file.h"

#include "actors/aggregator/kernels/kernel.h"
#include "runtime/array.h"
#include "storage/chunk_name.h"
#include "storage/little_endian.h"

#include <assert.h>
#include <inttypes.h>
#include <time.h>

enum { LENGTH_BYTES = 8, HALF_BYTES = 2 };

/*  A tensor that has elements. */
typedef struct {
    uint64_t end;    /* in the file, after the header. It begins at the end of the one before */
    uint64_t source; /* where it begins in the checkpoint */
    bool narrows;    /* from float32 to ... */
    data_type_t type;
} extent_t;

struct model_file {
    buffer_t header;
    ARRAY (extent_t) extents;
    model_base_t base; /* without the names of its parts */
};

/*  ---- the layout ------------------------------------------------------------------------------ */

/*  Large elements come first, so that all are aligned: safetensors allows no gaps. Within a size, the
    order is that of the checkpoint, so that a download reads few chunks twice. */
static int compare_places (const void *a, const void *b)
{
    const model_tensor_t *x = a, *y = b;
    if (x->dtype->bytes != y->dtype->bytes)
        return x->dtype->bytes > y->dtype->bytes ? -1 : 1;
    if (x->offset != y->offset)
        return x->offset < y->offset ? -1 : 1;
    return strcmp (x->name, y->name);
}

static void write_text (buffer_t *out, const char *text)
{
    buffer_append (out, "\"", 1);
    for (const char *at = text; *at; at++)
        if (*at == '"' || *at == '\\' || (unsigned char)*at < ' ')
            buffer_printf (out, "\\u%04x", (unsigned)*at);
        else
            buffer_append (out, at, 1);
    buffer_append (out, "\"", 1);
}

/*  Transformers loads a file only if its format is "pt". */
static void write_metadata (buffer_t *out, const model_index_t *index, const char *job_id,
                            const char *model_id)
{
    char time[40] = "";
    struct tm fields;
    time_t seconds = index->saved_ms / 1000;
    if (gmtime_r (&seconds, &fields))
        (void)strftime (time, sizeof (time), "%Y-%m-%dT%H:%M:%SZ", &fields);
    buffer_printf (out, MODEL_FILE_START "%s\",\"format\":\"pt\",\"job\":", model_id);
    write_text (out, job_id);
    if (*index->average) {
        buffer_printf (out, ",\"average\":");
        write_text (out, index->average);
    }
    buffer_printf (out, ",\"progress\":\"%" PRIu64 "\",\"time\":\"%s\"}", index->progress, time);
}

static void add_tensor (model_file_t *self, const model_tensor_t *tensor)
{
    buffer_t *out = &self->header;
    uint64_t begin = self->extents.count ? self->extents.items[self->extents.count - 1].end : 0;
    uint64_t end = begin + tensor->count * tensor->dtype->bytes;
    buffer_append (out, ",", 1);
    write_text (out, tensor->name);
    buffer_printf (out, ":{\"dtype\":\"%s\",\"shape\":[", tensor->dtype->name);
    for (size_t i = 0; i < tensor->shape.count; i++)
        buffer_printf (out, "%s%" PRId64, i ? "," : "", tensor->shape.items[i]);
    buffer_printf (out, "],\"data_offsets\":[%" PRIu64 ",%" PRIu64 "]}", begin, end);
    if (end > begin)
        *array_add (&self->extents) =
            (extent_t){end, tensor->offset, tensor->stored != tensor->dtype,
                       strcmp (tensor->dtype->name, "F16") ? TYPE_BFLOAT16 : TYPE_FLOAT16};
}

model_file_t *model_file_new (const model_index_t *index, const char *job_id, const char *model_id,
                              nexus_error_t *error)
{
    model_file_t *self = memory_new (sizeof (*self));
    buffer_t *header = &self->header;
    size_t bytes = index->tensor_count * sizeof (model_tensor_t);
    model_tensor_t *tensors = memory_try (NULL, bytes);
    header->failed = !tensors;
    self->base.parts = memory_new ((index->base.count + 1) * sizeof (model_part_t));
    for (; self->base.count < index->base.count; self->base.count++) {
        self->base.parts[self->base.count] = index->base.parts[self->base.count];
        self->base.parts[self->base.count].name = NULL;
    }
    if (tensors)
        qsort (memcpy (tensors, index->tensors, bytes), index->tensor_count, sizeof (*tensors),
               compare_places);
    buffer_printf (header, "%*s", LENGTH_BYTES, "");
    write_metadata (header, index, job_id, model_id);
    for (size_t i = 0; tensors && i < index->tensor_count; i++)
        add_tensor (self, &tensors[i]);
    free (tensors);
    buffer_printf (header, "}%*s", (int)(7 - header->size % 8), "");
    if (header->failed) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the names of %zu tensors",
                         index->tensor_count);
        model_file_destroy (&self);
    } else
        put_u64 (header->data, header->size - LENGTH_BYTES);
    return self;
}

model_file_t *model_file_new_small (const model_small_file_t *small)
{
    model_file_t *self = memory_new (sizeof (*self));
    *array_add (&self->extents) = (extent_t){.end = small->size, .source = small->offset};
    return self;
}

void model_file_destroy (model_file_t **self_p)
{
    model_file_t *self = *self_p;
    if (!self)
        return;
    buffer_free (&self->header);
    array_free (&self->extents);
    free (self->base.parts);
    free (self);
    *self_p = NULL;
}

uint64_t model_file_size (const model_file_t *self)
{
    size_t count = self->extents.count;
    return self->header.size + (count ? self->extents.items[count - 1].end : 0);
}

size_t model_file_memory (const model_file_t *self)
{
    return self->header.capacity + self->extents.capacity * sizeof (extent_t);
}

/*  ---- ranges ---------------------------------------------------------------------------------- */

/*  Where a byte after the header comes from. */
typedef struct {
    const extent_t *extent;
    size_t chunk;
    size_t at;     /* in the chunk: the byte, or the element that narrows to it */
    bool odd;      /* it is the second byte of a narrowed element */
    uint64_t left; /* bytes of the file from here that are in this tensor and this chunk */
} place_t;

static place_t find_place (const model_file_t *self, uint64_t offset)
{
    const extent_t *extents = self->extents.items;
    assert (offset >= self->header.size && offset < model_file_size (self));
    offset -= self->header.size;
    size_t low = 0, high = self->extents.count - 1;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (extents[middle].end <= offset)
            low = middle + 1;
        else
            high = middle;
    }
    const extent_t *extent = &extents[low];
    uint64_t within = offset - (low ? extents[low - 1].end : 0);
    uint64_t source =
        extent->source + (extent->narrows ? within / HALF_BYTES * sizeof (float) : within);
    uint64_t stored_left = UINT64_MAX;
    source = model_base_locate (&self->base, source, &stored_left);
    place_t place = {extent, (size_t)(source / CHUNK_BYTES_MAX), source % CHUNK_BYTES_MAX,
                     extent->narrows && within % HALF_BYTES, extent->end - offset};
    /*  Elements are aligned, so none is in two chunks. */
    size_t in_chunk = CHUNK_BYTES_MAX - place.at;
    in_chunk = stored_left < in_chunk ? (size_t)stored_left : in_chunk;
    in_chunk = in_chunk / (extent->narrows ? 2 : 1) - place.odd;
    place.left = in_chunk < place.left ? in_chunk : place.left;
    return place;
}

model_span_t model_file_find (const model_file_t *self, uint64_t offset, size_t size_max)
{
    place_t place = offset < self->header.size
                        ? (place_t){.chunk = MODEL_FILE_HEADER, .left = self->header.size - offset}
                        : find_place (self, offset);
    return (model_span_t){place.chunk, place.left < size_max ? (size_t)place.left : size_max};
}

/*  A range may begin and end within an element. */
static void narrow (const place_t *place, const uint8_t *in, size_t size, uint8_t *out)
{
    uint8_t half[HALF_BYTES];
    if (place->odd) {
        kernel_narrow (place->extent->type, in, 1, half);
        *out++ = half[1];
        in += sizeof (float);
        size--;
    }
    kernel_narrow (place->extent->type, in, size / HALF_BYTES, out);
    if (size % HALF_BYTES) {
        kernel_narrow (place->extent->type, in + size / HALF_BYTES * sizeof (float), 1, half);
        out[size - 1] = half[0];
    }
}

void model_file_copy (const model_file_t *self, uint64_t offset, size_t size, const uint8_t *chunk,
                      uint8_t *out)
{
    assert (size && model_file_find (self, offset, size).size == size);
    if (offset < self->header.size) {
        memcpy (out, self->header.data + offset, size);
        return;
    }
    place_t place = find_place (self, offset);
    if (place.extent->narrows)
        narrow (&place, chunk + place.at, size, out);
    else
        memcpy (out, chunk + place.at, size);
}
