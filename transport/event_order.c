#include "transport/event_order.h"

#include "runtime/array.h"

#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

typedef union {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
} local_t;

struct event_order {
    ARRAY (int) open; /* by descriptor: how many connections were accepted, less those that ended */
    ARRAY (local_t) listeners;
};

event_order_t *event_order_new (void)
{
    return memory_new (sizeof (event_order_t));
}

void event_order_destroy (event_order_t **self_p)
{
    event_order_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    array_free (&self->open);
    array_free (&self->listeners);
    free (self);
}

static bool read_local (int fd, local_t *ret_local)
{
    memset (ret_local, 0, sizeof *ret_local);
    return getsockname (fd, &ret_local->any, &(socklen_t){sizeof *ret_local}) == 0;
}

void event_order_listening (event_order_t *self, int fd)
{
    local_t local;
    if (read_local (fd, &local))
        *array_add (&self->listeners) = local;
}

static int *count_of (event_order_t *self, int fd)
{
    array_extend (&self->open, (size_t)fd + 1);
    return &self->open.items[fd];
}

bool event_order_accepted (event_order_t *self, int fd)
{
    if (fd < 0)
        return false;
    /*  libzmq reports no end for a connection that the socket itself has dropped. */
    int *count = count_of (self, fd);
    *count += *count < 1;
    return *count == 1;
}

bool event_order_ended (event_order_t *self, int fd)
{
    return fd >= 0 && --*count_of (self, fd) == 0;
}

static bool listens_at (const local_t *listener, const local_t *local)
{
    if (listener->any.sa_family != local->any.sa_family)
        return false;
    if (local->any.sa_family == AF_INET)
        return listener->v4.sin_port == local->v4.sin_port &&
               (listener->v4.sin_addr.s_addr == INADDR_ANY ||
                listener->v4.sin_addr.s_addr == local->v4.sin_addr.s_addr);
    return local->any.sa_family == AF_INET6 && listener->v6.sin6_port == local->v6.sin6_port &&
           (IN6_IS_ADDR_UNSPECIFIED (&listener->v6.sin6_addr) ||
            IN6_ARE_ADDR_EQUAL (&listener->v6.sin6_addr, &local->v6.sin6_addr));
}

/*  The connection may have ended, and then its descriptor may be anything else. */
bool event_order_is_due (const event_order_t *self, int fd)
{
    local_t local, peer;
    if (fd < 0 || ((size_t)fd < self->open.count && self->open.items[fd] > 0) ||
        !read_local (fd, &local) || getpeername (fd, &peer.any, &(socklen_t){sizeof peer}) == -1)
        return false;
    for (size_t i = 0; i < self->listeners.count; i++)
        if (listens_at (&self->listeners.items[i], &local))
            return true;
    return false;
}
