#include "transport/flows/reassembly.h"

#include "runtime/planted.h"

typedef struct partial_frame {
    whole_frame_t frame;
    size_t size;
    uint8_t *payload_data; /* NULL if the payload is that of the only piece */
    size_t missing;        /* units */
    bool arrived[];        /* for each unit */
} partial_frame_t;

static size_t units_of (uint64_t bytes)
{
    return (size_t)((bytes + FLOW_UNIT - 1) / FLOW_UNIT);
}

static uint64_t end_of (const reassembly_t *self, const partial_frame_t *partial)
{
    return partial->frame.position + partial->size + self->limits.frame_cost;
}

/*  Returns the index of the first frame that does not begin before the position. */
static size_t find_index (const reassembly_t *self, uint64_t position)
{
    size_t low = 0, high = self->frames.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (self->frames.items[middle]->frame.position < position)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static bool has_room (const reassembly_t *self, const flow_piece_t *header, size_t index,
                      uint64_t next)
{
    uint64_t size = header->head_size + header->payload_size;
    uint64_t end = header->position + size + self->limits.frame_cost;
    return size <= self->limits.frame_max &&
           (header->position - next < self->limits.window || PLANTED (WINDOW_NOT_ENFORCED)) &&
           (index == 0 || end_of (self, self->frames.items[index - 1]) <= header->position) &&
           (index == self->frames.count || end <= self->frames.items[index]->frame.position);
}

static partial_frame_t *new_partial (const piece_t *piece)
{
    const flow_piece_t *header = &piece->header;
    size_t size = header->head_size + header->payload_size;
    partial_frame_t *partial = memory_new (sizeof *partial + units_of (size));
    partial->size = size;
    partial->missing = units_of (size);
    partial->frame = (whole_frame_t){.position = header->position,
                                     .head = memory_grow (NULL, header->head_size),
                                     .head_size = header->head_size};
    if (piece->payload.size && piece->head.size + piece->payload.size == size)
        partial->frame.payload = payload_retain (piece->owner);
    else if (header->has_payload)
        partial->frame.payload = payload_alloc (header->payload_size, &partial->payload_data);
    return partial;
}

static bool is_of_frame (const flow_piece_t *header, const partial_frame_t *partial)
{
    return header->head_size == partial->frame.head_size &&
           header->head_size + header->payload_size == partial->size &&
           header->has_payload == (partial->frame.payload != NULL);
}

static void fill (partial_frame_t *partial, const piece_t *piece)
{
    size_t offset = piece->header.offset, payload_offset = offset + piece->head.size;
    size_t before = partial->missing;
    for (size_t i = offset / FLOW_UNIT; i < units_of (payload_offset + piece->payload.size); i++) {
        if (!partial->arrived[i] || (PLANTED (REPEAT_COUNTS_TWICE) && partial->missing))
            partial->missing--;
        partial->arrived[i] = true;
    }
    if (partial->missing == before)
        return;
    if (piece->head.size)
        memcpy (partial->frame.head + offset, piece->head.data, piece->head.size);
    if (piece->payload.size && partial->payload_data)
        memcpy (partial->payload_data + (payload_offset - partial->frame.head_size),
                piece->payload.data, piece->payload.size);
}

int reassembly_add (reassembly_t *self, const piece_t *piece, uint64_t next)
{
    const flow_piece_t *header = &piece->header;
    if (header->position < next)
        return 0;
    size_t index = find_index (self, header->position);
    if (index == self->frames.count ||
        self->frames.items[index]->frame.position != header->position) {
        if (!has_room (self, header, index, next))
            return -1;
        partial_frame_t *partial = new_partial (piece);
        *array_insert (&self->frames, index) = partial;
        self->bytes += partial->size;
    }
    if (!is_of_frame (header, self->frames.items[index]))
        return -1;
    fill (self->frames.items[index], piece);
    return 0;
}

static whole_frame_t take_first (reassembly_t *self)
{
    partial_frame_t *partial = self->frames.items[0];
    whole_frame_t frame = partial->frame;
    self->bytes -= partial->size;
    array_remove (&self->frames, 0);
    free (partial);
    return frame;
}

static void drop_first (reassembly_t *self)
{
    whole_frame_t frame = take_first (self);
    whole_frame_free (&frame);
}

bool reassembly_take (reassembly_t *self, uint64_t next, whole_frame_t *ret_frame)
{
    /*  A faulty peer has sent a plain frame in the place of these. */
    while (self->frames.count && self->frames.items[0]->frame.position < next)
        drop_first (self);
    if (!self->frames.count || self->frames.items[0]->missing ||
        (self->frames.items[0]->frame.position != next && !PLANTED (FRAME_SKIPS_GAP)))
        return false;
    *ret_frame = take_first (self);
    return true;
}

void reassembly_free (reassembly_t *self)
{
    while (self->frames.count)
        drop_first (self);
    array_free (&self->frames);
}

void whole_frame_free (whole_frame_t *frame)
{
    free (frame->head);
    payload_release (&frame->payload);
    *frame = (whole_frame_t){0};
}
