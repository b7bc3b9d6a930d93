#include "transport/cut.h"

#include "transport/pace/pace_socket.h"

#include <asm/socket.h>
#include <errno.h>
#include <linux/filter.h>
#include <netinet/ip.h>
#include <sys/socket.h>

#define RECORD_SELF cut_order_t
RECORD_DEFINE (cut_order, 0, 0, "Drops the traffic with some nodes for a time.", CUT_ORDER)
#undef RECORD_SELF

static int compare_keys (const void *a, const void *b)
{
    return record_key_compare (a, b);
}

void cut_take (cut_t *self, const cut_order_t *order)
{
    size_t count = order->nodes.size / sizeof (record_key_t);
    self->begin_ns = order->begin_ns;
    self->end_ns = order->end_ns;
    self->nodes.count = 0;
    if (!count)
        return;
    array_extend (&self->nodes, count);
    memcpy (self->nodes.items, order->nodes.data, count * sizeof (record_key_t));
    qsort (self->nodes.items, count, sizeof (record_key_t), compare_keys);
}

/*  Makes the kernel drop packets with a lower time to live (RFC 5082). An IPv6 socket may carry IPv4,
    so it gets both limits. */
static bool set_min_ttl (int fd, int ttl)
{
    return setsockopt (fd, IPPROTO_IP, IP_MINTTL, &ttl, sizeof ttl) == 0 &&
           (setsockopt (fd, IPPROTO_IPV6, IPV6_MINHOPCOUNT, &ttl, sizeof ttl) == 0 ||
            errno == ENOPROTOOPT);
}

/*  Newer kernels allow a filter on TCP only with CAP_NET_ADMIN. The limit needs no privilege, but it
    lets a neighbour pass whose default time to live is the highest one. */
static bool drop_packets (int fd)
{
    struct sock_filter drop_all = BPF_STMT (BPF_RET | BPF_K, 0);
    const struct sock_fprog program = {.len = 1, .filter = &drop_all};
    return setsockopt (fd, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof program) == 0 ||
           set_min_ttl (fd, MAXTTL);
}

static bool accept_packets (int fd)
{
    return setsockopt (fd, SOL_SOCKET, SO_DETACH_FILTER, &(int){0}, sizeof (int)) == 0 ||
           set_min_ttl (fd, 0);
}

void cut_free (cut_t *self)
{
    for (int fd = 0; (size_t)fd < self->sockets.count; fd++) {
        const cut_socket_t *socket = &self->sockets.items[fd];
        if (!socket->cookie || socket->cookie != pace_socket_id (fd))
            continue;
        if (!accept_packets (fd) || socket->has_lost)
            shutdown (fd, SHUT_RDWR);
    }
    array_free (&self->sockets);
    array_free (&self->nodes);
    self->begin_ns = self->end_ns = 0;
}

bool cut_update (cut_t *self, int64_t now_ns)
{
    if (self->end_ns && now_ns >= self->end_ns)
        cut_free (self);
    return self->end_ns && now_ns >= self->begin_ns;
}

bool cut_blocks (const cut_t *self, const record_key_t *node, int64_t now_ns)
{
    return self->nodes.count && now_ns >= self->begin_ns && now_ns < self->end_ns &&
           bsearch (node, self->nodes.items, self->nodes.count, sizeof *node, compare_keys);
}

/*  Returns NULL if fd is not a socket. */
static cut_socket_t *mute (cut_t *self, int fd)
{
    uint64_t cookie = fd < 0 ? 0 : pace_socket_id (fd);
    if (!cookie)
        return NULL;
    array_extend (&self->sockets, (size_t)fd + 1);
    cut_socket_t *socket = &self->sockets.items[fd];
    if (socket->cookie == cookie)
        return socket;
    *socket = (cut_socket_t){.cookie = cookie};
    if (!drop_packets (fd))
        shutdown (fd, SHUT_RDWR);
    return socket;
}

void cut_mute (cut_t *self, int fd)
{
    (void)mute (self, fd);
}

void cut_refuse (cut_t *self, int fd)
{
    cut_socket_t *socket = mute (self, fd);
    if (socket)
        socket->has_lost = true;
}
