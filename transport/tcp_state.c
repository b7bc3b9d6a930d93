#include "transport/tcp_state.h"

#include <errno.h>
#include <linux/sock_diag.h>
#include <linux/sockios.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

bool tcp_state_read (int fd, tcp_state_t *ret_state)
{
    struct tcp_info info = {0};
    socklen_t size = sizeof info;
    if (getsockopt (fd, IPPROTO_TCP, TCP_INFO, &info, &size) == -1)
        return false;
    *ret_state = (tcp_state_t){.received = info.tcpi_bytes_received,
                               .acknowledged = info.tcpi_bytes_acked,
                               .segments = info.tcpi_segs_in,
                               .round_trip_us = info.tcpi_rtt,
                               .base_us = info.tcpi_min_rtt ? info.tcpi_min_rtt : info.tcpi_rtt,
                               .is_blind = !info.tcpi_segs_in};
    return true;
}

bool tcp_state_has_gap (int fd)
{
    uint32_t memory[SK_MEMINFO_VARS];
    socklen_t size = sizeof memory;
    int readable;
    return getsockopt (fd, SOL_SOCKET, SO_MEMINFO, memory, &size) == 0 &&
           memory[SK_MEMINFO_RMEM_ALLOC] > 0 && ioctl (fd, SIOCINQ, &readable) == 0 && !readable;
}

bool tcp_state_has_lost_address (int fd)
{
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } own = {.v6 = {0}};
    socklen_t size = sizeof own;
    if (getsockname (fd, &own.any, &size) == -1)
        return false;
    own.v4.sin_port = 0; /* at the same place in both families */
    int probe = socket (own.any.sa_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (probe == -1)
        return false;
    bool lost = bind (probe, &own.any, size) == -1 && errno == EADDRNOTAVAIL;
    close (probe);
    return lost;
}
