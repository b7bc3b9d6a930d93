/*  tcp_table - the TCP sockets of this machine, as /proc/net/tcp and tcp6 list them */
#pragma once

#include "runtime/array.h"

#include <netinet/tcp.h>
#include <stdint.h>

typedef struct {
    uint8_t local[16], remote[16]; /* IPv4 as ::ffff:A.B.C.D */
    uint16_t local_port, remote_port;
    uint8_t state; /* TCP_LISTEN, TCP_SYN_SENT ... */
    uint64_t inode;
} tcp_socket_t;
typedef ARRAY (tcp_socket_t) tcp_table_t;

/*  Appends all sockets of the network namespace. A table that cannot be read counts as empty. */
void tcp_table_read (tcp_table_t *self);
/*  Appends only those that listen. */
void tcp_table_read_listeners (tcp_table_t *self);
