#include "actors/executor/session/rank_port.h"

#include "actors/executor/resources/memory_usage.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

enum { CONNECT_S = 5 };

typedef ARRAY (uint64_t) inodes_t;

static void add_sockets (inodes_t *inodes, pid_t pid)
{
    static const char prefix[] = "socket:[";
    char path[40];
    (void)snprintf (path, sizeof path, "/proc/%d/fd", (int)pid);
    DIR *dir = opendir (path);
    if (!dir)
        return;
    for (const struct dirent *entry; (entry = readdir (dir));) {
        char target[40] = "";
        if (readlinkat (dirfd (dir), entry->d_name, target, sizeof target - 1) > 0 &&
            !strncmp (target, prefix, strlen (prefix)))
            *array_add (inodes) = strtoull (target + strlen (prefix), NULL, 10);
    }
    closedir (dir);
}

static inodes_t list_sockets (pid_t shim)
{
    process_list_t list = {.all.count = 0};
    inodes_t inodes = {0};
    process_list_update (&list);
    for (size_t i = 0; i < list.all.count; i++)
        if (process_list_find_branch (&list, shim, list.all.items[i].pid))
            add_sockets (&inodes, list.all.items[i].pid);
    process_list_free (&list);
    return inodes;
}

static bool contains (const inodes_t *inodes, uint64_t inode)
{
    for (size_t i = 0; i < inodes->count; i++)
        if (inodes->items[i] == inode)
            return true;
    return false;
}

static int choose_listener (rank_port_t *self, const tcp_table_t *listeners, nexus_error_t *error)
{
    inodes_t own = list_sockets (self->shim);
    char ports[200] = "";
    bool has_own = false, has_foreign = false;
    for (size_t i = 0; i < listeners->count; i++) {
        const tcp_socket_t *socket = &listeners->items[i];
        const size_t used = strlen (ports);
        if (!contains (&own, socket->inode))
            has_foreign |= socket->local_port == self->number;
        else if (socket->local_port == self->number && !has_own) {
            has_own = true;
            self->listener = *socket;
        } else if (used + 8 < sizeof ports)
            (void)snprintf (ports + used, sizeof ports - used, " %u", socket->local_port);
    }
    array_free (&own);
    if (!has_own)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "the rank does not listen on port %u; its ports:%s", self->number,
                                *ports ? ports : " none");
    return has_foreign ? nexus_error_set (error, NEXUS_CONFLICT,
                                          "another program of the machine also listens on port %u: "
                                          "let the rank use another port",
                                          self->number)
                       : 0;
}

int rank_port_find (rank_port_t *self, nexus_error_t *error)
{
    tcp_table_t listeners = {0};
    size_t known = 0, all = 0;
    tcp_table_read_listeners (&listeners);
    for (size_t i = 0; i < listeners.count; i++) {
        all += listeners.items[i].local_port == self->number;
        known += listeners.items[i].inode == self->listener.inode;
    }
    const int rc = known == 1 && all == 1 ? 0 : choose_listener (self, &listeners, error);
    array_free (&listeners);
    return rc;
}

/*  It binds first. That fails for an address of another machine, on which IP_FREEBIND lets a job listen. */
static int connect_to (const tcp_socket_t *listener)
{
    struct sockaddr_in6 six = {.sin6_family = AF_INET6};
    struct sockaddr_in four = {.sin_family = AF_INET};
    memcpy (&six.sin6_addr, listener->local, sizeof six.sin6_addr);
    memcpy (&four.sin_addr, listener->local + 12, sizeof four.sin_addr);
    const bool is_four = IN6_IS_ADDR_V4MAPPED (&six.sin6_addr);
    const struct sockaddr *address = is_four ? (void *)&four : (void *)&six; /* any: loopback */
    const socklen_t size = is_four ? sizeof four : sizeof six;
    const int fd = socket (address->sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -1;
    setsockopt (fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof (int));
    setsockopt (fd, SOL_SOCKET, SO_SNDTIMEO, &(struct timeval){.tv_sec = CONNECT_S},
                sizeof (struct timeval));
    const bool is_local = !bind (fd, address, size);
    four.sin_port = six.sin6_port = htons (listener->local_port);
    if (is_local && !connect (fd, address, size) && !fcntl (fd, F_SETFL, O_NONBLOCK))
        return fd;
    close (fd);
    return -1;
}

int rank_port_connect (rank_port_t *self, nexus_error_t *error)
{
    if (rank_port_find (self, error))
        return -1;
    int fd = connect_to (&self->listener);
    if (fd < 0 && errno != EINPROGRESS && !memcmp (self->listener.local, &in6addr_any, 16))
        /*  Containers often lack ::1. */
        fd = connect_to (&(tcp_socket_t){.local = {[10] = 0xff, 0xff}, .local_port = self->number});
    if (fd < 0)
        return nexus_error_set (error, NEXUS_UNAVAILABLE,
                                "cannot connect to port %u of the rank: %s", self->number,
                                strerror (errno == EINPROGRESS ? ETIMEDOUT : errno));
    return fd;
}
