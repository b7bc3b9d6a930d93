#include "transport/link/link_intake.h"

#include "runtime/planted.h"

#include <assert.h>

static bool link_intake_is_full (const link_intake_sink_t *sink)
{
    return backlog_bytes (sink->backlog) >= sink->backlog_max && !PLANTED (BACKLOG_UNLIMITED);
}

/*  Returns true if the whole frame is delivered. */
static bool deliver_frame (const link_intake_sink_t *sink, link_intake_frame_t *frame)
{
    while (frame->rest.at != frame->rest.end && (frame->overtakes || !link_intake_is_full (sink)))
        sink->deliver (sink->context, &frame->rest, frame->bulk);
    return frame->rest.at == frame->rest.end;
}

static void hold (link_intake_t *self, link_intake_frame_t frame)
{
    const size_t size = (size_t)(frame.rest.end - frame.rest.at);
    uint8_t *bytes = memcpy (memory_grow (NULL, size), frame.rest.at, size);
    frame.rest = (link_frame_t){bytes, bytes + size};
    if (frame.bulk)
        payload_retain (frame.bulk);
    *array_add (&self->items) = (link_intake_item_t){frame, bytes};
    self->cost += frame.cost;
}

static void remove_first (link_intake_t *self)
{
    link_intake_item_t *item = &self->items.items[0];
    self->cost -= item->frame.cost;
    payload_release (&item->frame.bulk);
    free (item->bytes);
    array_remove (&self->items, 0);
}

void link_intake_add (link_intake_t *self, const link_intake_sink_t *sink,
                      link_intake_frame_t frame)
{
    if (!self->items.count || frame.overtakes || PLANTED (FRAME_PASSES_HELD))
        deliver_frame (sink, &frame);
    if (frame.rest.at != frame.rest.end)
        hold (self, frame);
}

void link_intake_resume (link_intake_t *self, const link_intake_sink_t *sink)
{
    while (self->items.count && deliver_frame (sink, &self->items.items[0].frame))
        remove_first (self);
}

uint64_t link_intake_credit (const link_intake_t *self, uint64_t received)
{
    assert (self->cost <= received);
    return PLANTED (HELD_FRAME_CREDITED) ? received : received - self->cost;
}

void link_intake_clear (link_intake_t *self)
{
    while (self->items.count)
        remove_first (self);
    assert (!self->cost);
    array_free (&self->items);
}
