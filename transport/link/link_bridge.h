/*  link_bridge - lets libzmq use a connection that the connector has opened

    libzmq cannot adopt a socket, so this I/O actor joins it to a port on loopback, and copies the
    bytes. A link starts it on a thread of its own when it first needs a proxy, a WebSocket or small
    segments.
*/
#pragma once

#include "runtime/behaviour.h"

/*  Answers a connect_open (connector.h) with a resolved (resolve.h), whose only endpoint accepts one
    connection, or with a failure. Takes no arguments. */
extern const behaviour_t link_bridge_behaviour;
