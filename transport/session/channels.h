/*  channels - several streams of bytes in one connection, as in SSH (RFC 4254)

    docs/api/sessions.md has the frames. A sender needs credit for its data. So each side always reads the
    connection, and a program that does not read delays neither other channels nor a signal.

    Pure, and the same on both sides. channel_io.h adds descriptors.
*/
#pragma once

#include "runtime/buffer.h"

enum {
    CHANNELS_MAX = 64,
    CHANNEL_WINDOW = 2 << 20, /* the first credit */
    FRAME_HEADER = 4,
    FRAME_MAX = 65535,
    CHANNELS_UNSENT_MAX = 8 << 20 /* more means that the peer asks without reading */
};

typedef enum {
    FRAME_DATA,
    FRAME_CREDIT,
    FRAME_END,
    FRAME_CLOSE,
    FRAME_OPEN, /* this one and the following are for the owner */
    FRAME_RESIZE,
    FRAME_SIGNAL,
    FRAME_EXIT,
    FRAME_ERROR
} frame_type_t;

typedef struct {
    uint8_t type, channel;
    const uint8_t *data;
    size_t size;
} frame_t;

typedef struct {
    bool is_used; /* until both sides have closed it */
    bool sends;
    bool delivers; /* this side wants more bytes, and some wait or may come */
    bool got_end, got_close, sent_close;
    size_t credit;    /* what this side may send */
    size_t granted;   /* what the peer may send */
    buffer_t waiting; /* from delivered on */
    size_t delivered;
} channel_t;

/*  Zero it, and set the first two members. */
typedef struct {
    /*  Gets the frames from FRAME_OPEN on. It must answer that one with channels_open. */
    void (*take) (void *owner, const frame_t *frame);
    void *owner;
    channel_t items[CHANNELS_MAX];
    buffer_t unsent; /* for the peer; the caller removes what it has sent */
    uint8_t partial[FRAME_HEADER + FRAME_MAX];
    size_t partial_size;
} channels_t;

void channels_free (channels_t *self);

/*  Takes bytes from the peer. Returns false if they violate the protocol; then only free it. */
bool channels_receive (channels_t *self, const uint8_t *data, size_t size);
/*  Sends a frame from FRAME_OPEN on. */
void channels_tell (channels_t *self, frame_t frame);

/*  Begins to use a channel. One that neither sends nor delivers is closed at once. */
void channels_open (channels_t *self, uint8_t number, bool sends, bool delivers);
/*  Sends data for which the channel has credit. With size 0 it sends its end. */
void channels_send (channels_t *self, uint8_t number, const uint8_t *data, size_t size);
/*  Removes waiting bytes. With size 0, nobody wants these or later ones. */
void channels_deliver (channels_t *self, uint8_t number, size_t size);

static inline size_t channel_count_waiting (const channel_t *channel)
{
    return channel->waiting.size - channel->delivered;
}
