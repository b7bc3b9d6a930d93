/*  outbound - opens one TCP connection, directly or through the proxy, and waits for it

    These functions block, at most until the deadline. An actor asks the connector (connector.h),
    which runs them on other threads.

    They do not use libcurl: libnexus runs inside other programs, and libcurl would load 30 libraries
    into them. Also, its version 7.88 waits for a name lookup that has passed the deadline.
*/
#pragma once

#include "runtime/error.h"
#include "transport/connect/host_port.h"
#include "transport/connect/response_head.h"

#include <gnutls/gnutls.h>
#include <sys/socket.h>

/*  A segment of this size passes every link that can carry IPv6. */
enum { OUTBOUND_SMALL_SEGMENT = 1200 };
/*  ... and of this size, a packet of 576 bytes, which every host of IPv4 accepts. */
enum { OUTBOUND_TINY_SEGMENT = 536 };
enum { OUTBOUND_ADDRESSES_MAX = 8 };

typedef struct {
    host_port_t server;
    bool direct;         /* ignores the proxy of the environment (proxy.h) */
    bool small_segments; /* for a path that drops large packets without saying so */
    bool tiny_segments;  /* with small_segments: for one that also drops these */
    int64_t deadline_ns; /* by clock_now_ns */
    const int *cancel;   /* a descriptor that becomes readable to end the wait; or NULL */
} outbound_t;

typedef struct {
    struct sockaddr_storage items[OUTBOUND_ADDRESSES_MAX];
    size_t count;
    int failure; /* of getaddrinfo */
} outbound_addresses_t;

/*  Finds the addresses of a server, in the order in which to try them. */
int outbound_resolve (const outbound_t *self, const host_port_t *server,
                      outbound_addresses_t *ret_addresses, nexus_error_t *error);

/*  Returns a connected, non-blocking descriptor. If the server has several addresses, it starts one
    every 250 ms (RFC 8305). The text of an error is the reason alone: "connection refused". */
int outbound_connect (const outbound_t *self, nexus_error_t *error);

/*  Starts TLS on such a descriptor. Accepts every certificate. Free the result with gnutls_deinit. */
gnutls_session_t outbound_start_tls (const outbound_t *self, int fd, nexus_error_t *error);

/*  Sends (POLLOUT) or receives (POLLIN) exactly size bytes; inside TLS, unless tls is NULL. */
int outbound_transfer (const outbound_t *self, int fd, gnutls_session_t tls, short direction,
                       void *data, size_t size, nexus_error_t *error);

/*  Sends a request, and reads no more than the head of the response. */
int outbound_ask (const outbound_t *self, int fd, gnutls_session_t tls, const char *request,
                  response_head_t *ret_head, nexus_error_t *error);

/*  Upgrades a TLS connection to the WebSocket of a master. *ret_head is the response, also if it is
    a refusal; its status is 0 if there was none. padded: see WEBSOCKET_PADDING_HEADER. */
int outbound_upgrade (const outbound_t *self, int fd, gnutls_session_t tls, bool padded,
                      response_head_t *ret_head, nexus_error_t *error);
