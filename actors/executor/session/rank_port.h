/*  rank_port - connects to a TCP port only if a process of the rank listens on it

    Jobs share the machine's network. So it looks up which process has each socket of the port, before each connection.
*/
#pragma once

#include "runtime/error.h"
#include "transport/tcp_table.h"

#include <sys/types.h>

/*  Set the first two members. */
typedef struct {
    pid_t shim; /* its descendants are the rank */
    uint16_t number;
    tcp_socket_t listener; /* as found last */
} rank_port_t;

/*  Returns -1 with an error that names the ports of the rank. */
int rank_port_find (rank_port_t *self, nexus_error_t *error);
/*  Returns a non-blocking socket, or -1. */
int rank_port_connect (rank_port_t *self, nexus_error_t *error);
