/*  connector - opens the connections that libzmq cannot open */
#pragma once

#include "runtime/behaviour.h"

/* clang-format off */

#define CONNECT_WAYS(E) \
    E (CONNECT_TCP, "tcp")             /* through the proxy of the environment, if that applies */ \
    E (CONNECT_WEBSOCKET, "websocket") /* the same, and then TLS and a WebSocket to a master's door */
RECORD_ENUM (connect_way, CONNECT_WAYS)

/*  A request to "connector"; its deadline ends the attempt. The reply is a done with the socket
    (handover.h), or a failure with the reason. */
#define CONNECT_OPEN(F) \
    F (STRING, host, _, .max = 255, .doc = "A name, or an address without brackets.") \
    F (UINT, port, _, .max = 65535, .doc = "Port.") \
    F (ENUM, way, connect_way, .doc = "How the bytes travel.") \
    F (BOOL, small_segments, _, .doc = "Send and receive no segment of more than 1,200 bytes.")
RECORD_DECLARE (connect_open, CONNECT_OPEN)

/* clang-format on */
