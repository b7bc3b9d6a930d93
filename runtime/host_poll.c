#include "runtime/host_private.h"

#include "runtime/clock.h"

#include <assert.h>
#include <errno.h>
#include <sys/epoll.h>
#include <unistd.h>

#define POLL_INTERVAL_NS 200000

/*  Each ppoll costs time for every descriptor, and a lane has two for each flow. So libzmq's
    sockets after the first few are in an epoll set. Other descriptors are not: they may be files,
    and change their events often. */
#define POLLED_MAX   16
#define EPOLL_EVENTS 256

enum { FD_INBOX, FD_PIPE, FD_EPOLL, FD_WATCHES };

void poller_init (poller_t *self)
{
    *self = (poller_t){.changed = true, .epoll_fd = -1};
}

static void close_epoll (poller_t *self)
{
    if (self->epoll_fd != -1)
        close (self->epoll_fd);
    self->epoll_fd = -1;
    for (size_t i = 0; i < self->watches.count; i++)
        self->watches.items[i].in_epoll = false;
}

void poller_free (poller_t *self)
{
    close_epoll (self);
    array_free (&self->watches);
    array_free (&self->fds);
    array_free (&self->by_fd);
}

/*  Returns false if the kernel refuses: then ppoll takes the descriptor. */
static bool add_to_epoll (poller_t *self, int fd)
{
    if (self->epoll_fd == -1)
        self->epoll_fd = epoll_create1 (EPOLL_CLOEXEC);
    struct epoll_event event = {.events = EPOLLIN, .data.fd = fd};
    return epoll_ctl (self->epoll_fd, EPOLL_CTL_ADD, fd, &event) == 0;
}

static void remove_watch (poller_t *self, watch_t *watch)
{
    /*  A closed descriptor stays in the set while a forked process has a copy: make a new set. */
    if (watch->in_epoll && epoll_ctl (self->epoll_fd, EPOLL_CTL_DEL, watch->fd, NULL) == -1)
        close_epoll (self);
    watch->actor->polls--;
    *watch = (watch_t){.fd = -1};
    self->changed = true;
}

static watch_t *find_watch (host_t *self, const actor_t *actor, const void *socket, int fd)
{
    for (size_t i = 0; i < self->poller.watches.count; i++) {
        watch_t *watch = &self->poller.watches.items[i];
        if (watch->actor == actor && watch->socket == socket && (socket || watch->fd == fd))
            return watch;
    }
    return NULL;
}

void host_watch (actor_t *actor, void *socket, int fd, short events, poll_fn *ready)
{
    host_t *self = actor->host;
    if (socket) {
        socket = zsock_resolve (socket);
        size_t size = sizeof fd;
        int rc = zmq_getsockopt (socket, ZMQ_FD, &fd, &size);
        assert (rc == 0);
    }
    watch_t *watch = find_watch (self, actor, socket, fd);
    if (!events) {
        if (watch)
            remove_watch (&self->poller, watch);
        return;
    }
    assert (ready);
    if (!watch) {
        watch = array_add (&self->poller.watches);
        *watch = (watch_t){.socket = socket, .fd = fd, .actor = actor};
        actor->polls++;
    }
    watch->events = events;
    watch->ready = ready;
    watch->stale = socket != NULL;
    watch->found = false;
    self->poller.changed = true;
}

void host_unwatch (actor_t *actor)
{
    host_t *self = actor->host;
    for (size_t i = 0; i < self->poller.watches.count && actor->polls; i++)
        if (self->poller.watches.items[i].actor == actor)
            remove_watch (&self->poller, &self->poller.watches.items[i]);
}

/*  Returns the events of a libzmq socket. Its descriptor only signals that something has
    changed. */
static short socket_events (void *socket)
{
    int events = 0;
    size_t size = sizeof events;
    if (zmq_getsockopt (socket, ZMQ_EVENTS, &events, &size) == -1)
        return 0;
    return (short)((events & ZMQ_POLLIN ? POLLIN : 0) | (events & ZMQ_POLLOUT ? POLLOUT : 0));
}

void host_sockets_used (const actor_t *actor)
{
    host_t *self = actor->host;
    for (size_t i = 0; i < self->poller.watches.count; i++)
        if (self->poller.watches.items[i].actor == actor &&
            !(self->poller.watches.items[i].events & POLL_DRAINS))
            self->poller.watches.items[i].stale = self->poller.watches.items[i].socket != NULL;
}

void host_used (actor_t *actor, void *socket)
{
    watch_t *watch = find_watch (actor->host, actor, socket, -1);
    if (watch)
        watch->stale = true;
}

/*  Asks libzmq about sockets whose descriptors may miss events. This costs system calls, so other
    sockets are not asked. */
static bool sockets_ready (host_t *self)
{
    bool ready = false;
    for (size_t i = 0; i < self->poller.watches.count; i++) {
        watch_t *watch = &self->poller.watches.items[i];
        if (!watch->actor || !watch->stale)
            continue;
        watch->stale = false;
        watch->found = socket_events (watch->socket) & watch->events;
        ready = ready || watch->found;
    }
    return ready;
}

static void compact_watches (host_t *self)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->poller.watches.count; i++)
        if (self->poller.watches.items[i].actor)
            self->poller.watches.items[kept++] = self->poller.watches.items[i];
    self->poller.watches.count = kept;
}

/*  Fills the list for ppoll if a watch has changed. */
static void fill_fds (host_t *self)
{
    poller_t *poller = &self->poller;
    if (!poller->changed)
        return;
    poller->changed = false;
    compact_watches (self);
    poller->fds.count = 0;
    array_extend (&poller->fds, FD_WATCHES);
    for (size_t i = 0; i < poller->watches.count; i++) {
        watch_t *watch = &poller->watches.items[i];
        if (watch->socket && !watch->in_epoll && i >= POLLED_MAX)
            watch->in_epoll = add_to_epoll (poller, watch->fd);
        if (watch->in_epoll) {
            array_extend (&poller->by_fd, (size_t)watch->fd + 1);
            poller->by_fd.items[watch->fd] = i;
        } else
            *array_add (&poller->fds) =
                (struct pollfd){watch->fd, watch->socket ? POLLIN : watch->events, 0};
    }
    poller->fds.items[FD_INBOX] = (struct pollfd){inbox_fd (self->inbox), POLLIN, 0};
    poller->fds.items[FD_PIPE] = (struct pollfd){zsock_fd (self->pipe), POLLIN, 0};
    poller->fds.items[FD_EPOLL] = (struct pollfd){poller->epoll_fd, POLLIN, 0};
}

/*  Gives the watches what ppoll has found. */
static void note_events (poller_t *self)
{
    const struct pollfd *next = &self->fds.items[FD_WATCHES];
    for (size_t i = 0; i < self->watches.count; i++)
        if (!self->watches.items[i].in_epoll)
            self->watches.items[i].polled = next++->revents;
    if (!self->fds.items[FD_EPOLL].revents)
        return;
    struct epoll_event events[EPOLL_EVENTS];
    for (int i = epoll_wait (self->epoll_fd, events, EPOLL_EVENTS, 0); i > 0; i--)
        self->watches.items[self->by_fd.items[events[i - 1].data.fd]].polled = POLLIN;
}

/*  Returns the events for which the watch must be called. */
static short events_of (watch_t *watch)
{
    bool found = watch->found;
    short polled = watch->polled;
    watch->found = false;
    watch->polled = 0;
    if (!watch->socket)
        return polled & (watch->events | POLLERR | POLLHUP | POLLNVAL);
    if (found || (polled && watch->events & POLL_DRAINS))
        return watch->events & (POLLIN | POLLOUT);
    return polled ? socket_events (watch->socket) & watch->events : 0;
}

static void dispatch (host_t *self)
{
    /* A callback may add watches after the last one, and remove any (actor is NULL). */
    for (size_t i = 0, count = self->poller.watches.count; i < count; i++) {
        watch_t watch = self->poller.watches.items[i];
        if (!(watch.polled || watch.found) || !watch.actor || watch.actor->ending)
            continue;
        short events = events_of (&self->poller.watches.items[i]);
        if (!events)
            continue;
        if (watch.socket && !(watch.events & POLL_DRAINS))
            self->poller.watches.items[i].stale = true; /* the callback may leave data in it */
        host_enter (watch.actor, 0);
        watch.ready (watch.actor->state, &watch.actor->context, watch.socket, watch.fd, events);
        host_touch (watch.actor);
        sender_wake (&self->sender);
    }
}

/*  Returns the nanoseconds until the next timer, or 0 if something else is to be done. */
static int64_t time_to_sleep (host_t *self)
{
    if (sockets_ready (self) || self->ready_first)
        return 0;
    int64_t next = timers_next (self->timers);
    int64_t left = next == INT64_MAX ? next : next - clock_now_ns ();
    return left > 0 && inbox_sleep (self->inbox) ? left : 0;
}

bool host_poll_is_due (const host_t *self)
{
    return clock_now_ns () - self->poller.polled_ns >= POLL_INTERVAL_NS;
}

void host_poll (host_t *self)
{
    int64_t left = time_to_sleep (self);
    struct timespec ts = {left / 1000000000, left % 1000000000};
    fill_fds (self);
    struct pollfd *fds = self->poller.fds.items;
    int rc = 0;
    if (left > 0 || host_poll_is_due (self)) {
        rc = ppoll (fds, self->poller.fds.count, left == INT64_MAX ? NULL : &ts, NULL);
        assert (rc != -1 || errno == EINTR || errno == ENOMEM);
        self->poller.polled_ns = clock_now_ns ();
    }
    if (rc > 0)
        note_events (&self->poller);
    inbox_wake (self->inbox, rc > 0 && fds[FD_INBOX].revents);
    if (rc > 0 && fds[FD_PIPE].revents)
        host_read_pipe (self);
    if (self->root)
        dispatch (self);
}
