#include "transport/paths/detour_leg.h"

#include "transport/paths/directory.h"
#include "transport/handover.h"
#include "transport/connect/proxy.h"
#include "transport/door/tunnel_host.h"

#include <errno.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    CONNECT_MS = 8000,
    NEXT_ADDRESS_MS = 1000,
    ZMTP_GREETING = 0xff /* the first byte of a lane */
};

/*  ---- waiting for sockets ------------------------------------------------------ */

void leg_poll_watch (leg_poll_t *self, int fd, uint32_t events)
{
    /*  If this fails, the deadline of the owner ends the wait. */
    epoll_ctl (self->epoll_fd, EPOLL_CTL_ADD, fd,
               &(struct epoll_event){.events = events, .data.fd = fd});
}

void leg_poll_forget (leg_poll_t *self, int fd)
{
    epoll_ctl (self->epoll_fd, EPOLL_CTL_DEL, fd, NULL);
    for (size_t i = 0; i < self->ready_count; i++)
        if (self->ready[i] == fd)
            self->ready[i] = -1;
}

void leg_poll_close (leg_poll_t *self, int *fd_p)
{
    if (*fd_p == -1)
        return;
    leg_poll_forget (self, *fd_p);
    close (*fd_p);
    *fd_p = -1;
}

void leg_poll_update (leg_poll_t *self)
{
    struct epoll_event events[LEG_READY_MAX];
    int count = epoll_wait (self->epoll_fd, events, LEG_READY_MAX, 0);
    self->ready_count = count > 0 ? (size_t)count : 0;
    for (size_t i = 0; i < self->ready_count; i++)
        self->ready[i] = events[i].data.fd;
}

bool leg_poll_is_ready (const leg_poll_t *self, int fd)
{
    for (size_t i = 0; fd != -1 && i < self->ready_count; i++)
        if (self->ready[i] == fd)
            return true;
    return false;
}

int leg_read (const leg_poll_t *poll, int fd, int expected)
{
    uint8_t byte = 0;
    if (!leg_poll_is_ready (poll, fd))
        return LEG_NOTHING;
    ssize_t size = recv (fd, &byte, 1, MSG_DONTWAIT | MSG_PEEK);
    if (size == 1 && byte == expected)
        size = recv (fd, &byte, 1, MSG_DONTWAIT);
    if (size == 1)
        return byte;
    return size == -1 && (errno == EAGAIN || errno == EINTR) ? LEG_NOTHING : LEG_ENDED;
}

/*  The few bytes always fit into a new socket. */
bool leg_write (int fd, const void *data, size_t size)
{
    return send (fd, data, size, MSG_DONTWAIT | MSG_NOSIGNAL) == (ssize_t)size;
}

/*  ---- a leg -------------------------------------------------------------------- */

leg_t leg_make (const record_key_t *ticket)
{
    return (leg_t){.ticket = ticket ? *ticket : (record_key_t){{0}}, .fd = -1};
}

static void close_sockets (leg_t *self, leg_poll_t *poll)
{
    for (size_t i = 0; i < self->sockets.count; i++)
        leg_poll_close (poll, &self->sockets.items[i].fd);
    array_free (&self->sockets);
}

void leg_close (leg_t *self, leg_poll_t *poll)
{
    close_sockets (self, poll);
    leg_poll_close (poll, &self->fd);
}

bool leg_parse (const char *endpoint, host_port_t *ret_server)
{
    return strncmp (endpoint, "tcp://", 6) == 0 &&
           host_port_parse (endpoint + 6, strlen (endpoint + 6), ret_server);
}

void leg_connect (leg_t *self, leg_poll_t *poll, const connect_open_t *open)
{
    address_t connector = address_local (LEG_CONNECTOR, 0);
    leg_door_t door = {.direct = open->direct};
    host_port_text (open->host, (uint16_t)open->port, door.address);
    if (*self->door.address &&
        (door.direct != self->door.direct || strcmp (door.address, self->door.address) != 0))
        return;
    connect_open_t request = *open;
    request.flow = self->flow;
    leg_socket_t *socket = array_add (&self->sockets);
    *socket = (leg_socket_t){.door = door, .fd = -1};
    socket->request = context_request (poll->ctx, &connector, &connect_open_record, &request,
                                       open->way == CONNECT_TCP ? CONNECT_MS : 2 * CONNECT_MS);
}

void leg_connect_all (leg_t *self, leg_poll_t *poll, const record_strings_t *endpoints)
{
    for (size_t i = 0; i < endpoints->count; i++) {
        host_port_t server;
        if (!leg_parse (endpoints->items[i], &server))
            continue;
        connect_open_t open = {.host = server.host, .port = server.port, .small_segments = true};
        if (proxy_applies (server.host, server.port))
            leg_connect (self, poll, &open);
        open.direct = true;
        leg_connect (self, poll, &open);
    }
}

static void note_failure (leg_t *self, const leg_socket_t *socket, const char *reason)
{
    directory_add_failure (self->failures, sizeof self->failures, "%s: %s", socket->door.address,
                           reason);
}

bool leg_take_reply (leg_t *self, const message_t *reply)
{
    for (size_t i = 0; i < self->sockets.count; i++) {
        leg_socket_t *socket = &self->sockets.items[i];
        if (socket->request != reply->correlation)
            continue;
        const failure_t *failure = message_body (reply, failure);
        socket->request = 0;
        if (failure)
            note_failure (self, socket,
                          failure->code == NEXUS_DEADLINE ? "connection timed out" : failure->text);
        else
            socket->fd = handover_take (reply, &socket->origin);
        return true;
    }
    return false;
}

static void begin_to_wait (leg_t *self, leg_poll_t *poll, leg_socket_t *socket)
{
    uint8_t head[sizeof TUNNEL_MAGIC - 1 + sizeof self->ticket];
    memcpy (head, TUNNEL_MAGIC, sizeof TUNNEL_MAGIC - 1);
    memcpy (head + sizeof TUNNEL_MAGIC - 1, &self->ticket, sizeof self->ticket);
    if (!record_key_is_zero (&self->ticket))
        leg_write (socket->fd, head, sizeof head); /* reading shows a failure */
    socket->waits = true;
    self->next_ns = context_now (poll->ctx) + MS_TO_NS (NEXT_ADDRESS_MS);
    leg_poll_watch (poll, socket->fd, EPOLLIN);
}

/*  Returns true if the socket works. */
static bool read_first_byte (leg_t *self, leg_poll_t *poll, leg_socket_t *socket)
{
    bool lane = record_key_is_zero (&self->ticket);
    int byte = leg_read (poll, socket->fd, lane ? LEG_NOTHING : TUNNEL_JOINED);
    if (byte == LEG_NOTHING)
        return false;
    if (byte == (lane ? ZMTP_GREETING : TUNNEL_JOINED))
        return true;
    note_failure (self, socket,
                  byte != LEG_ENDED ? "another program answers there"
                  : lane            ? "the connection was closed"
                         : "the ticket was refused, or a firewall closed the connection");
    leg_poll_close (poll, &socket->fd);
    self->next_ns = 0;
    return false;
}

detour_outcome_t leg_step (leg_t *self, leg_poll_t *poll)
{
    bool pending = false;
    for (size_t i = 0; i < self->sockets.count; i++) {
        leg_socket_t *socket = &self->sockets.items[i];
        if (!socket->waits || socket->fd == -1 || !read_first_byte (self, poll, socket))
            continue;
        self->fd = socket->fd;
        self->origin = socket->origin;
        self->door = socket->door;
        socket->fd = -1;
        close_sockets (self, poll);
    }
    for (size_t i = 0; i < self->sockets.count; i++) {
        leg_socket_t *socket = &self->sockets.items[i];
        if (socket->fd != -1 && !socket->waits && context_now (poll->ctx) >= self->next_ns)
            begin_to_wait (self, poll, socket);
        pending |= socket->request || socket->fd != -1;
    }
    return self->fd != -1 ? DETOUR_WORKS : pending ? DETOUR_PENDING : DETOUR_FAILED;
}
