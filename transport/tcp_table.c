/*  tcp_table - the TCP sockets of this machine, as /proc/net/tcp and tcp6 list them */
#include "transport/tcp_table.h"

#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/*  The kernel prints each 4 bytes of an address as a number in the machine's byte order. */
static bool read_address (const char *hex, uint8_t address[16])
{
    size_t words = strlen (hex) / 8;
    if (words != 1 && words != 4)
        return false;
    memset (address, 0, 16);
    address[10] = address[11] = 0xff;
    for (size_t i = 0; i < words; i++) {
        char digits[9] = "";
        memcpy (digits, hex + 8 * i, 8);
        uint32_t word = (uint32_t)strtoul (digits, NULL, 16);
        memcpy (address + 4 * (4 - words + i), &word, 4);
    }
    return true;
}

static void read_file (tcp_table_t *self, const char *path, bool only_listeners)
{
    char line[512], local[33], remote[33], local_port[5], remote_port[5], state[3], inode[21];
    FILE *file = fopen (path, "re");
    while (file && fgets (line, sizeof (line), file)) {
        tcp_socket_t row;
        if (sscanf (line, "%*s %32[0-9A-F]:%4s %32[0-9A-F]:%4s %2s %*s %*s %*s %*s %*s %20s", local,
                    local_port, remote, remote_port, state, inode) != 6 ||
            !read_address (local, row.local) || !read_address (remote, row.remote))
            continue;
        row.local_port = (uint16_t)strtoul (local_port, NULL, 16);
        row.remote_port = (uint16_t)strtoul (remote_port, NULL, 16);
        row.state = (uint8_t)strtoul (state, NULL, 16);
        row.inode = strtoull (inode, NULL, 10);
        if (!only_listeners || row.state == TCP_LISTEN)
            *array_add (self) = row;
    }
    if (file)
        (void)fclose (file);
}

void tcp_table_read (tcp_table_t *self)
{
    read_file (self, "/proc/net/tcp", false);
    read_file (self, "/proc/net/tcp6", false);
}

static void add_listener (tcp_table_t *self, const struct inet_diag_msg *found)
{
    const size_t size = found->idiag_family == AF_INET ? 4 : 16;
    tcp_socket_t row = {.local = {[10] = 0xff, 0xff},
                        .local_port = ntohs (found->id.idiag_sport),
                        .state = TCP_LISTEN,
                        .inode = found->idiag_inode};
    memcpy (row.local + sizeof row.local - size, found->id.idiag_src, size);
    *array_add (self) = row;
}

/*  See sock_diag(7). Returns false if the kernel lacks it. */
static bool ask_kernel (tcp_table_t *self, int fd, uint8_t family)
{
    const struct {
        struct nlmsghdr header;
        struct inet_diag_req_v2 body;
    } request = {{sizeof request, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST | NLM_F_DUMP},
                 {family, IPPROTO_TCP, .idiag_states = 1 << TCP_LISTEN}};
    struct nlmsghdr answer[2048];
    ssize_t size = send (fd, &request, sizeof request, 0);
    while (size > 0 && (size = recv (fd, answer, sizeof answer, 0)) > 0) {
        size_t left = (size_t)size;
        for (struct nlmsghdr *at = answer; NLMSG_OK (at, left); at = NLMSG_NEXT (at, left)) {
            if (at->nlmsg_type != SOCK_DIAG_BY_FAMILY)
                return at->nlmsg_type == NLMSG_DONE && !*(int *)NLMSG_DATA (at);
            add_listener (self, NLMSG_DATA (at));
        }
    }
    return false;
}

/*  To read the files takes milliseconds, because the kernel visits its whole table of connections. */
void tcp_table_read_listeners (tcp_table_t *self)
{
    const int fd = socket (AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (fd < 0 || !ask_kernel (self, fd, AF_INET))
        read_file (self, "/proc/net/tcp", true);
    if (fd < 0 || !ask_kernel (self, fd, AF_INET6))
        read_file (self, "/proc/net/tcp6", true);
    if (fd >= 0)
        close (fd);
}
