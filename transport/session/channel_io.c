#include "transport/session/channel_io.h"

#include "runtime/memory.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { TURN_MS = 1000 };

static bool must_wait (ssize_t result)
{
    return result < 0 && (errno == EAGAIN || errno == EINTR);
}

static ssize_t read_plain (void *fd, uint8_t *data, size_t size)
{
    const ssize_t got = recv (*(int *)fd, data, size, MSG_DONTWAIT);
    if (must_wait (got))
        return 0;
    return got ? got : -1;
}

static ssize_t write_plain (void *fd, const uint8_t *data, size_t size)
{
    ssize_t sent = send (*(int *)fd, data, size, MSG_DONTWAIT);
    if (sent < 0 && errno == ENOTSOCK)
        sent = write (*(int *)fd, data, size);
    return must_wait (sent) ? 0 : sent;
}

channel_io_t *channel_io_new (wire_t wire, void (*take) (void *owner, const frame_t *frame),
                              void *owner)
{
    channel_io_t *self = memory_new (sizeof *self);
    self->channels.take = take;
    self->channels.owner = owner;
    self->wire = wire.read ? wire : (wire_t){wire.fd, read_plain, write_plain, &self->wire.fd};
    for (size_t i = 0; i < CHANNELS_MAX; i++)
        self->ends[i] = (channel_ends_t){.source = -1, .sink = -1};
    return self;
}

static void close_ends (channel_ends_t *ends)
{
    if (ends->source >= 0)
        close (ends->source);
    if (ends->sink >= 0 && ends->sink != ends->source)
        close (ends->sink);
    ends->source = ends->sink = -1;
}

static bool is_connection (const channel_ends_t *ends)
{
    return ends->sink >= 0 && ends->sink == ends->source;
}

void channel_io_destroy (channel_io_t **self_p)
{
    channel_io_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    for (channel_ends_t *ends = self->ends; ends < self->ends + CHANNELS_MAX; ends++) {
        if (is_connection (ends) && !ends->has_shut)
            setsockopt (ends->sink, SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1},
                        sizeof (struct linger));
        close_ends (ends);
    }
    channels_free (&self->channels);
    free (self);
}

void channel_io_attach (channel_io_t *self, uint8_t number, int source, int sink)
{
    close_ends (&self->ends[number]); /* of a channel that has ended in this turn */
    self->ends[number] = (channel_ends_t){.source = source, .sink = sink};
    channels_open (&self->channels, number, source >= 0, sink >= 0);
}

/*  If the connection has ended, reading shows that, after the peer's last bytes. */
void channel_io_flush (channel_io_t *self)
{
    buffer_t *unsent = &self->channels.unsent;
    size_t at = 0;
    self->has_ended |= unsent->failed;
    for (ssize_t sent = 1; sent > 0 && at < unsent->size;) {
        sent = self->wire.write (self->wire.state, unsent->data + at, unsent->size - at);
        at = sent < 0 ? unsent->size : at + (size_t)sent;
    }
    unsent->size -= at;
    if (at)
        memmove (unsent->data, unsent->data + at, unsent->size);
}

/*  Reads until nothing is left, because poll does not see what TLS has received. Credit limits that. */
static void read_wire (channel_io_t *self)
{
    uint8_t data[FRAME_MAX];
    for (ssize_t got = 1; got > 0 && !self->has_ended;) {
        got = self->wire.read (self->wire.state, data, sizeof data);
        self->has_ended = got < 0 || !channels_receive (&self->channels, data, (size_t)got);
    }
}

static void read_source (channel_io_t *self, uint8_t number)
{
    uint8_t data[FRAME_MAX];
    const size_t credit = self->channels.items[number].credit;
    const ssize_t got =
        read (self->ends[number].source, data, credit < sizeof data ? credit : sizeof data);
    if (must_wait (got))
        return;
    if (got < 0)
        self->ends[number].failure = errno;
    channels_send (&self->channels, number, data, got < 0 ? 0 : (size_t)got);
}

static void write_sink (channel_io_t *self, uint8_t number)
{
    const channel_t *channel = &self->channels.items[number];
    channel_ends_t *ends = &self->ends[number];
    const size_t size = channel_count_waiting (channel);
    const ssize_t sent =
        size ? write_plain (&ends->sink, channel->waiting.data + channel->delivered, size) : 0;
    if (sent < 0)
        ends->failure = errno;
    if (sent)
        channels_deliver (&self->channels, number, sent < 0 ? 0 : (size_t)sent);
    if (!channel->delivers && !channel->sends)
        close_ends (ends);
    else if (!channel->delivers && is_connection (ends) && !ends->has_shut)
        ends->has_shut = !shutdown (ends->sink, SHUT_WR);
}

void channel_io_turn (channel_io_t *self, struct pollfd *others, size_t count)
{
    enum { SINKS = CHANNELS_MAX, WIRE = 2 * CHANNELS_MAX, OTHERS };
    struct pollfd fds[OTHERS + CHANNEL_IO_OTHERS_MAX];
    assert (count <= CHANNEL_IO_OTHERS_MAX);
    channel_io_flush (self);
    const bool is_full = self->channels.unsent.size > 0;
    for (size_t i = 0; i < CHANNELS_MAX; i++) {
        const channel_t *channel = &self->channels.items[i];
        const bool reads = channel->sends && channel->credit && !is_full && !self->has_ended;
        fds[i] = (struct pollfd){reads ? self->ends[i].source : -1, POLLIN, 0};
        fds[SINKS + i] =
            (struct pollfd){channel_count_waiting (channel) ? self->ends[i].sink : -1, POLLOUT, 0};
    }
    fds[WIRE] = (struct pollfd){self->has_ended ? -1 : self->wire.fd,
                                is_full ? POLLIN | POLLOUT : POLLIN, 0};
    for (size_t i = 0; i < count; i++)
        fds[OTHERS + i] = (struct pollfd){others[i].fd, others[i].events, 0};
    (void)poll (fds, OTHERS + count, TURN_MS);
    memcpy (others, fds + OTHERS, count * sizeof *others);
    for (unsigned i = 0; i < CHANNELS_MAX; i++)
        if (fds[i].revents)
            read_source (self, (uint8_t)i);
    read_wire (self);
    for (unsigned i = 0; i < CHANNELS_MAX; i++)
        write_sink (self, (uint8_t)i);
}
