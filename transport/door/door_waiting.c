/*  door_waiting - limits the connections that have not shown yet what they are for */
#include "transport/door/door_waiting.h"

#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

void door_waiting_init (door_waiting_t *self, int epoll_fd, metric_t *cut)
{
    *self = (door_waiting_t){
        .max = descriptors_share (DOOR_WAITING_MAX, 16), .epoll_fd = epoll_fd, .cut = cut};
}

void door_waiting_free (door_waiting_t *self)
{
    while (self->list.count)
        close (door_waiting_take (self, self->list.count - 1).fd);
    array_free (&self->list);
}

door_waiter_t door_waiting_take (door_waiting_t *self, size_t index)
{
    door_waiter_t waiter = self->list.items[index];
    array_remove (&self->list, index);
    if (self->epoll_fd != -1)
        (void)epoll_ctl (self->epoll_fd, EPOLL_CTL_DEL, waiter.fd, NULL);
    return waiter;
}

/*  After a clean close, the kernel would keep the state of the connection for a minute. */
void door_waiting_cut (door_waiting_t *self, size_t index)
{
    const struct linger at_once = {1, 0};
    int fd = door_waiting_take (self, index).fd;
    (void)setsockopt (fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
    metric_add (self->cut, 1);
    close (fd);
}

/*  Finds the oldest silent connection, or else the oldest one. With an origin, only those of its
    sender count. */
static size_t find_oldest (const door_waiting_t *self, const origin_t *origin, size_t *ret_count)
{
    size_t oldest = 0, silent = SIZE_MAX;
    uint32_t sender = origin ? origin_hash (origin) : 0;
    *ret_count = 0;
    for (size_t i = self->list.count; i-- > 0;) {
        if (origin && origin_hash (&self->list.items[i].origin) != sender)
            continue;
        oldest = i;
        silent = self->list.items[i].silent ? i : silent;
        ++*ret_count;
    }
    return silent == SIZE_MAX ? oldest : silent;
}

void door_waiting_add (door_waiting_t *self, const door_waiter_t *waiter)
{
    size_t count, oldest = find_oldest (self, &waiter->origin, &count);
    if (count >= DOOR_WAITING_PER_ADDRESS_MAX || count > (self->max - 1) / 2)
        door_waiting_cut (self, oldest);
    else if (self->list.count >= self->max)
        door_waiting_cut (self, find_oldest (self, NULL, &count));
    *array_add (&self->list) = *waiter;
    struct epoll_event event = {.events = EPOLLIN | EPOLLRDHUP | EPOLLET, .data.fd = waiter->fd};
    if (self->epoll_fd != -1 && epoll_ctl (self->epoll_fd, EPOLL_CTL_ADD, waiter->fd, &event) == -1)
        door_waiting_cut (self, self->list.count - 1);
}

void door_waiting_expire (door_waiting_t *self, int64_t before_ns)
{
    for (size_t i = self->list.count; i-- > 0;)
        if (self->list.items[i].since_ns < before_ns)
            door_waiting_cut (self, i);
}
