/*  channels_fuzz - the frames of a session keep the invariants, and the answer does not depend on how they are cut */
#include "transport/session/channels.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

/*  The other frames stand for what the owner does. */
static void take (void *owner, const frame_t *frame)
{
    channels_t *self = owner;
    const channel_t *channel = &self->items[frame->channel];
    if (frame->type == FRAME_OPEN)
        channels_open (self, frame->channel, !(frame->size & 1), !(frame->size & 2));
    else if (frame->type & 1 && channel->sends && frame->size <= channel->credit)
        channels_send (self, frame->channel, frame->data, frame->size);
    else if (channel->delivers && frame->size <= channel_count_waiting (channel))
        channels_deliver (self, frame->channel, frame->size);
}

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    static channels_t whole, cut;
    whole = (channels_t){.take = take, .owner = &whole};
    cut = (channels_t){.take = take, .owner = &cut};
    bool is_valid = true;
    for (size_t i = 0; is_valid && i < size; i++)
        is_valid = channels_receive (&cut, data + i, 1);
    const bool is_whole_valid = channels_receive (&whole, data, size);
    assert (is_valid == is_whole_valid && whole.unsent.size == cut.unsent.size);
    assert (!cut.unsent.size || !memcmp (whole.unsent.data, cut.unsent.data, cut.unsent.size));
    channels_free (&whole);
    channels_free (&cut);
    return 0;
}
