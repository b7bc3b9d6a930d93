#include "transport/flows/backlog.h"

#include "transport/loan.h"

#include <assert.h>

struct kept_frame {
    kept_frame_t *next;
    uint64_t position;
    payload_t *payload;
    size_t head_size, size;
    size_t cut, arrived; /* bytes */
    uint8_t head[];
};

void flow_backlog_add (flow_backlog_t *self, uint64_t position, const record_bytes_t *head,
                  payload_t *payload)
{
    assert (head->size);
    kept_frame_t *frame = memory_grow (NULL, sizeof *frame + head->size);
    *frame = (kept_frame_t){.position = position,
                            .payload = payload ? payload_retain (payload) : NULL,
                            .head_size = head->size,
                            .size = head->size + (payload ? payload->size : 0)};
    memcpy (frame->head, head->data, head->size);
    *(self->first ? &self->last->next : &self->first) = frame;
    self->last = frame;
    if (!self->uncut)
        self->uncut = frame;
    self->bytes += frame->size;
}

uint64_t backlog_cut (flow_backlog_t *self, size_t size)
{
    kept_frame_t *frame = self->uncut;
    if (!frame)
        return 0;
    /*  A payload is mostly a power of two, so the head would leave a tiny last piece. */
    if (frame->size - frame->cut < size + FLOW_UNIT / 2)
        size = frame->size - frame->cut;
    *array_add (&self->pieces) = (open_piece_t){.frame = frame, .offset = frame->cut, .size = size};
    self->orphans++;
    frame->cut += size;
    if (frame->cut == frame->size)
        self->uncut = frame->next;
    return self->forgotten + self->pieces.count;
}

static open_piece_t *find (const flow_backlog_t *self, uint64_t number)
{
    if (number <= self->forgotten)
        return NULL;
    assert (number - self->forgotten <= self->pieces.count);
    open_piece_t *piece = &self->pieces.items[number - self->forgotten - 1];
    return piece->frame ? piece : NULL;
}

const open_piece_t *backlog_find (const flow_backlog_t *self, uint64_t number)
{
    return find (self, number);
}

uint64_t backlog_find_orphan (const flow_backlog_t *self)
{
    for (size_t i = 0; self->orphans && i < self->pieces.count; i++)
        if (self->pieces.items[i].frame && !self->pieces.items[i].carriers)
            return self->forgotten + i + 1;
    return 0;
}

static piece_t slice (const kept_frame_t *frame, size_t offset, size_t size)
{
    size_t head = offset < frame->head_size ? frame->head_size - offset : 0;
    piece_t piece = {.header = {.position = frame->position,
                                .head_size = frame->head_size,
                                .has_payload = frame->payload != NULL,
                                .payload_size = frame->size - frame->head_size,
                                .offset = offset},
                     .owner = frame->payload};
    if (head)
        piece.head = (record_bytes_t){frame->head + offset, head < size ? head : size};
    if (frame->payload && size > head)
        piece.payload = (record_bytes_t){
            loan_origin (frame->payload) + (offset + head - frame->head_size), size - head};
    return piece;
}

piece_t flow_backlog_bytes (const flow_backlog_t *self, uint64_t number)
{
    const open_piece_t *piece = find (self, number);
    assert (piece);
    return slice (piece->frame, piece->offset, piece->size);
}

void backlog_add_carrier (flow_backlog_t *self, uint64_t number)
{
    open_piece_t *piece = find (self, number);
    if (piece && piece->carriers++ == 0)
        self->orphans--;
}

void backlog_remove_carrier (flow_backlog_t *self, uint64_t number)
{
    open_piece_t *piece = find (self, number);
    if (piece && --piece->carriers == 0)
        self->orphans++;
}

static void drop_first_frame (flow_backlog_t *self)
{
    kept_frame_t *frame = self->first;
    self->first = frame->next;
    payload_release (&frame->payload);
    free (frame);
}

void backlog_confirm (flow_backlog_t *self, uint64_t number)
{
    open_piece_t *piece = find (self, number);
    if (!piece)
        return;
    piece->frame->arrived += piece->size;
    piece->frame = NULL;
    self->orphans -= !piece->carriers;
    self->bytes -= piece->size;
    self->arrived += piece->size;
    size_t done = 0;
    while (done < self->pieces.count && !self->pieces.items[done].frame)
        done++;
    self->forgotten += done;
    self->pieces.count -= done;
    if (done)
        memmove (self->pieces.items, self->pieces.items + done, self->pieces.count * sizeof *piece);
    while (self->first && self->first->arrived == self->first->size)
        drop_first_frame (self);
}

void backlog_each_frame (const flow_backlog_t *self, bool (*visit) (void *context, piece_t *piece),
                         void *context)
{
    for (const kept_frame_t *frame = self->first; frame; frame = frame->next) {
        piece_t piece = slice (frame, 0, frame->size);
        if (frame->arrived < frame->size && !visit (context, &piece))
            return;
    }
}

void backlog_free (flow_backlog_t *self)
{
    while (self->first)
        drop_first_frame (self);
    array_free (&self->pieces);
    *self = (flow_backlog_t){0};
}
