/*  upgrade - GET /api/v1/tunnel: turns a connection of the API into a WebSocket for the door

    A node behind a firewall that passes only HTTPS sends in it what it would send to the API port:
    CurveZMQ, or the ticket of a tunnel. The request needs no token, because the door treats these
    bytes as a new anonymous connection from the same address. Source: RFC 6455, section 4.2.
*/
#pragma once

#include "actors/gateway/http/connection.h"
#include "transport/connect/websocket.h"
#include "transport/connect/websockets.h"

/*  The response. The headers point into this struct and into the request. */
typedef struct {
    const char *fault; /* why the status is 400; NULL: it is 101 */
    record_pair_t items[5];
    record_map_t headers;
    char accept[WEBSOCKET_ACCEPT_SIZE];
} http_upgrade_t;

/*  Checks a request whose head has just arrived. address: of the client. */
void http_upgrade_begin (http_upgrade_t *self, const http_connection_t *connection,
                         const char *address);

/*  Passes the connection on, after the response was sent. Then only free the stream. */
void http_upgrade_end (websockets_t *websockets, context_t *ctx, tls_stream_t *stream);
