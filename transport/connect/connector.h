/*  connector - opens the connections that libzmq cannot open

    Each request runs on a short-lived thread (outbound.h), so the actor never waits, and a slow name
    server or peer delays no other request. WebSockets end when the actor does.
*/
#pragma once

#include "runtime/behaviour.h"

enum { CONNECTOR_ATTEMPTS_MAX = 512 }; /* at a time; more are refused, flows from half of it on */

/*  Takes no arguments. A node may have several, with any names. */
extern const behaviour_t connector_behaviour;

/* clang-format off */

#define CONNECT_WAYS(E) \
    E (CONNECT_TCP, "tcp")             /* through the proxy of the environment, if that applies */ \
    E (CONNECT_WEBSOCKET, "websocket") /* the same, and then TLS and a WebSocket to a master's door */
RECORD_ENUM (connect_way, CONNECT_WAYS)

/*  A request to "connector"; its deadline ends the attempt. The reply is a done with the socket
    (handover.h), or a failure whose text is only the reason: "connection refused". For a WebSocket the
    socket is a local one, and its origin has the address and the socket of the outer connection. */
#define CONNECT_OPEN(F) \
    F (STRING, host, _, .max = 255, .doc = "A name, or an address without brackets.") \
    F (UINT, port, _, .max = 65535, .doc = "Port.") \
    F (ENUM, way, connect_way, .doc = "How the bytes travel.") \
    F (BOOL, small_segments, _, .doc = "Send and receive no segment of more than 1,200 bytes.") \
    F (BOOL, direct, _, .doc = "Use no proxy, even if one applies (proxy.h).") \
    F (BOOL, flow, _, .since = 2, .doc = "It is a further flow, which must leave room for first connections.") \
    F (BOOL, tiny_segments, _, .since = 5, .doc = "With small_segments: none of more than 536 bytes.")
RECORD_DECLARE (connect_open, CONNECT_OPEN)

/* clang-format on */
