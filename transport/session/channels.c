#include "transport/session/channels.h"

#include <assert.h>
#include <string.h>

enum { CREDIT_STEP = CHANNEL_WINDOW / 8 };

void channels_free (channels_t *self)
{
    for (size_t i = 0; i < CHANNELS_MAX; i++)
        buffer_free (&self->items[i].waiting);
    buffer_free (&self->unsent);
}

void channels_tell (channels_t *self, frame_t frame)
{
    assert (frame.size <= FRAME_MAX);
    const uint8_t header[FRAME_HEADER] = {frame.type, frame.channel, (uint8_t)(frame.size >> 8),
                                          (uint8_t)frame.size};
    buffer_append (&self->unsent, header, sizeof header);
    if (frame.size)
        buffer_append (&self->unsent, frame.data, frame.size);
}

static void check_invariants (const channel_t *channel)
{
    assert (channel->credit <= CHANNEL_WINDOW);
    assert (channel->granted + channel_count_waiting (channel) <= CHANNEL_WINDOW);
    assert (channel->delivers || !channel->waiting.data);
    assert ((channel->sends || channel->delivers) == (channel->is_used && !channel->sent_close));
}

/*  Sends the frames that the state of a channel calls for. */
static void settle (channels_t *self, uint8_t number)
{
    channel_t *channel = &self->items[number];
    if (!channel->delivers || (channel->got_end && !channel_count_waiting (channel))) {
        channel->delivers = false;
        channel->delivered = 0;
        buffer_free (&channel->waiting);
    }
    if (!channel->sends && !channel->delivers && !channel->sent_close) {
        channel->sent_close = true;
        channels_tell (self, (frame_t){FRAME_CLOSE, number, NULL, 0});
    }
    const size_t room = CHANNEL_WINDOW - channel->granted - channel_count_waiting (channel);
    if (room >= CREDIT_STEP && !channel->sent_close) {
        const uint8_t bytes[] = {0, (uint8_t)(room >> 16), (uint8_t)(room >> 8), (uint8_t)room};
        channel->granted += room;
        channels_tell (self, (frame_t){FRAME_CREDIT, number, bytes, sizeof bytes});
    }
    if (channel->sent_close && channel->got_close)
        *channel = (channel_t){.is_used = false};
    check_invariants (channel);
}

void channels_open (channels_t *self, uint8_t number, bool sends, bool delivers)
{
    assert (number < CHANNELS_MAX && !self->items[number].is_used);
    self->items[number] = (channel_t){.is_used = true,
                                      .sends = sends,
                                      .delivers = delivers,
                                      .credit = CHANNEL_WINDOW,
                                      .granted = CHANNEL_WINDOW};
    settle (self, number);
}

void channels_send (channels_t *self, uint8_t number, const uint8_t *data, size_t size)
{
    channel_t *channel = &self->items[number];
    assert (channel->sends && size <= channel->credit);
    channels_tell (self, (frame_t){size ? FRAME_DATA : FRAME_END, number, data, size});
    channel->credit -= size;
    channel->sends = size > 0;
    settle (self, number);
}

void channels_deliver (channels_t *self, uint8_t number, size_t size)
{
    channel_t *channel = &self->items[number];
    assert (channel->delivers && size <= channel_count_waiting (channel));
    channel->delivers = size > 0;
    channel->delivered += size;
    const size_t left = channel_count_waiting (channel);
    if (size && left <= channel->delivered) {
        memmove (channel->waiting.data, channel->waiting.data + channel->delivered, left);
        channel->waiting.size = left;
        channel->delivered = 0;
    }
    settle (self, number);
}

static bool take_data (channel_t *channel, const frame_t *frame)
{
    if (channel->got_end || frame->size > channel->granted)
        return false;
    channel->granted -= frame->size;
    if (channel->delivers && frame->size)
        buffer_append (&channel->waiting, frame->data, frame->size);
    return !channel->waiting.failed;
}

static bool take_credit (channel_t *channel, const frame_t *frame)
{
    const uint8_t *bytes = frame->data;
    if (frame->size != 4 || bytes[0])
        return false;
    channel->credit += (size_t)bytes[1] << 16 | (size_t)bytes[2] << 8 | bytes[3];
    return channel->credit <= CHANNEL_WINDOW;
}

static bool take_frame (channels_t *self, const frame_t *frame)
{
    if (frame->channel >= CHANNELS_MAX)
        return false;
    channel_t *channel = &self->items[frame->channel];
    if (frame->type == FRAME_OPEN && channel->is_used)
        return false;
    if (frame->type >= FRAME_OPEN) {
        self->take (self->owner, frame);
        return true;
    }
    if (!channel->is_used || channel->got_close ||
        (frame->type == FRAME_DATA && !take_data (channel, frame)) ||
        (frame->type == FRAME_CREDIT && !take_credit (channel, frame)))
        return false;
    channel->got_close = frame->type == FRAME_CLOSE;
    channel->got_end |= frame->type == FRAME_END || channel->got_close;
    channel->sends &= !channel->got_close;
    settle (self, frame->channel);
    return true;
}

/*  Returns the size of the partial frame, as far as it is known. */
static size_t count_whole (const channels_t *self)
{
    return FRAME_HEADER + (self->partial_size < FRAME_HEADER
                               ? 0
                               : (size_t)self->partial[2] << 8 | self->partial[3]);
}

bool channels_receive (channels_t *self, const uint8_t *data, size_t size)
{
    for (size_t at = 0; at < size;) {
        const size_t missing = count_whole (self) - self->partial_size;
        const size_t part = missing < size - at ? missing : size - at;
        memcpy (self->partial + self->partial_size, data + at, part);
        self->partial_size += part;
        at += part;
        if (self->partial_size < count_whole (self))
            continue;
        const frame_t frame = {self->partial[0], self->partial[1], self->partial + FRAME_HEADER,
                               self->partial_size - FRAME_HEADER};
        self->partial_size = 0;
        if (!take_frame (self, &frame) || self->unsent.size > CHANNELS_UNSENT_MAX)
            return false;
    }
    return true;
}
