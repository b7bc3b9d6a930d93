/*  downloads - how much a process has downloaded */
#include "actors/executor/stacks/downloads.h"

#include "runtime/array.h"

#include <dirent.h>
#include <linux/inet_diag.h>
#include <linux/rtnetlink.h>
#include <linux/sock_diag.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { RECEIVED_PER_SENT_MIN = 8, STATE_ESTABLISHED = 1 };

typedef ARRAY (uint64_t) inodes_t;

static inodes_t list_sockets (pid_t pid)
{
    char text[64];
    inodes_t inodes = {0};
    (void)snprintf (text, sizeof (text), "/proc/%d/fd", pid);
    DIR *folder = opendir (text);
    if (!folder)
        return inodes;
    for (const struct dirent *entry = readdir (folder); entry; entry = readdir (folder)) {
        const ssize_t size = readlinkat (dirfd (folder), entry->d_name, text, sizeof (text) - 1);
        text[size > 0 ? size : 0] = 0;
        if (!strncmp (text, "socket:[", 8))
            *array_insert (&inodes, inodes.count) = strtoull (text + 8, NULL, 10);
    }
    closedir (folder);
    return inodes;
}

static int64_t count_socket (struct nlmsghdr *header, const inodes_t *inodes)
{
    struct inet_diag_msg *socket = NLMSG_DATA (header);
    struct tcp_info info = {0};
    size_t at = 0;
    while (at < inodes->count && inodes->items[at] != socket->idiag_inode)
        at++;
    size_t left = at < inodes->count ? header->nlmsg_len - NLMSG_LENGTH (sizeof (*socket)) : 0;
    for (struct rtattr *item = (void *)(socket + 1); RTA_OK (item, left);
         item = RTA_NEXT (item, left))
        if (item->rta_type == INET_DIAG_INFO)
            memcpy (&info, RTA_DATA (item),
                    RTA_PAYLOAD (item) < sizeof (info) ? RTA_PAYLOAD (item) : sizeof (info));
    return info.tcpi_bytes_received / RECEIVED_PER_SENT_MIN > info.tcpi_bytes_acked
               ? (int64_t)info.tcpi_bytes_received
               : 0;
}

static int64_t count_family (int kernel, uint8_t family, const inodes_t *inodes)
{
    const struct {
        struct nlmsghdr header;
        struct inet_diag_req_v2 body;
    } request = {{.nlmsg_len = sizeof (request),
                  .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                  .nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP},
                 {.sdiag_family = family,
                  .sdiag_protocol = IPPROTO_TCP,
                  .idiag_ext = 1 << (INET_DIAG_INFO - 1),
                  .idiag_states = 1 << STATE_ESTABLISHED}};
    struct nlmsghdr answer[2048];
    int64_t bytes = 0;
    ssize_t size = send (kernel, &request, sizeof (request), 0);
    while (size > 0 && (size = recv (kernel, answer, sizeof (answer), MSG_DONTWAIT)) > 0) {
        size_t left = (size_t)size;
        for (struct nlmsghdr *at = answer; NLMSG_OK (at, left); at = NLMSG_NEXT (at, left))
            bytes += at->nlmsg_type == SOCK_DIAG_BY_FAMILY ? count_socket (at, inodes) : 0;
    }
    return bytes;
}

int64_t downloads_count_bytes (pid_t pid)
{
    inodes_t inodes = list_sockets (pid);
    const int kernel =
        inodes.count ? socket (AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_SOCK_DIAG) : -1;
    int64_t bytes = 0;
    if (kernel >= 0) {
        bytes = count_family (kernel, AF_INET, &inodes) + count_family (kernel, AF_INET6, &inodes);
        close (kernel);
    }
    array_free (&inodes);
    return bytes;
}
