/*  channel_io - copies between descriptors and the channels of a session

    For programs with one thread, which block or ignore SIGPIPE: the two ends of nexus job exec and forward.
*/
#pragma once

#include "transport/session/channels.h"

#include <poll.h>
#include <sys/types.h>

/*  The connection. Its functions do not wait. They return a number of bytes, 0 if they would have to wait, or -1
    at the end. After a 0, write gets the same bytes again, and perhaps more. NULL: fd is a plain socket. */
typedef struct {
    int fd;
    ssize_t (*read) (void *state, uint8_t *data, size_t size);
    ssize_t (*write) (void *state, const uint8_t *data, size_t size);
    void *state;
} wire_t;

typedef struct {
    int source, sink; /* or -1; the same for a TCP connection */
    bool has_shut;
    int failure; /* the errno with which one of them has ended, or 0 */
} channel_ends_t;

typedef struct {
    channels_t channels;
    channel_ends_t ends[CHANNELS_MAX];
    wire_t wire;
    bool has_ended; /* the connection; what has arrived is still delivered */
} channel_io_t;

enum { CHANNEL_IO_OTHERS_MAX = 2 };

channel_io_t *channel_io_new (wire_t wire, void (*take) (void *owner, const frame_t *frame),
                              void *owner);
/*  Resets the TCP connections that are left, so that nobody takes their bytes as complete. The wire stays open. */
void channel_io_destroy (channel_io_t **self_p);

/*  Opens a channel, and takes over its descriptors. A sink must be a socket, a file, or non-blocking. */
void channel_io_attach (channel_io_t *self, uint8_t number, int source, int sink);
/*  Waits until there is work, or an event of the others, for at most 1 s. Then it does the work. */
void channel_io_turn (channel_io_t *self, struct pollfd *others, size_t count);
/*  Sends as much as the connection takes now. */
void channel_io_flush (channel_io_t *self);
