/*  tunnel - lets a browser on this machine reach the masters without their certificates

    A browser knows neither the cluster's authority nor its other masters. The tunnel listens on
    127.0.0.1 and passes on each connection to a master: over TLS, after it has checked the
    certificate as every command does. If a master fails, new connections go to another one.

    The connections to 127.0.0.1 are not encrypted, and every user of this machine can open them.
    The API still asks each of them for a token. If the user has a client certificate instead, the
    tunnel shows it only for connections whose first request has self->token, which is random.
*/
#pragma once

#include "cli/client/cluster_access.h"

#include <stdint.h>

typedef struct {
    const cluster_access_t *access;
    char token[256]; /* what the browser must send */
    int fd;
    uint16_t port;
    _Atomic size_t endpoint; /* the master that answered last */
    _Atomic int open;        /* connections */
} tunnel_t;

enum { TUNNEL_CONNECTIONS_MAX = 64 };

/*  Returns a socket that listens on 127.0.0.1, or -1. A *port of 0 is replaced by a free one. */
int tunnel_listen (uint16_t *port, nexus_error_t *error);

/*  Listens on a port; 0: any free one, then self->port has its number. The texts that *access
    points to must outlive the tunnel. */
int tunnel_open (tunnel_t *self, const cluster_access_t *access, uint16_t port,
                 nexus_error_t *error);

/*  Passes on connections, each in a thread. Returns only on an error. */
int tunnel_run (tunnel_t *self, nexus_error_t *error);
