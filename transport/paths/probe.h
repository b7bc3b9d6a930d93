/*  probe - tests whether a node answers at an address

    It sends the first message of the CurveZMQ handshake, and checks the answer, which only the owner
    of the key can make. Then it closes the connection. So it needs no permission there, and the node
    counts one failed handshake.

    An I/O actor. It takes no arguments.
*/
#pragma once

#include "runtime/behaviour.h"

/* clang-format off */

/*  A request of a master or a local actor. The reply is a probe_answer, or a failure with the reason
    if the node answers nowhere. */
#define PROBE_ASK(F) \
    F (KEY, node, _, .doc = "The ID of the node.") \
    F (STRINGS, endpoints, _, .max = 8, .doc = "tcp://HOST:PORT; all are tried at once.") \
    F (UINT, timeout_ms, _, .max = 30000, .unit = "ms", .doc = "How long to wait.") \
    F (KEY, credential, _, .since = 2, .doc = "The key that the node must show; zero: its ID.") \
    F (KEY, next_credential, _, .since = 2, .doc = "Another key that it may show instead; zero: none.")
RECORD_DECLARE (probe_ask, PROBE_ASK)

#define PROBE_ANSWER(F) \
    F (STRING, endpoint, _, .max = 255, .doc = "Where it has answered first.") \
    F (UINT, round_trip_us, _, .unit = "us", .doc = "The shortest round trip of that connection.")
RECORD_DECLARE (probe_answer, PROBE_ANSWER)

/* clang-format on */

extern const behaviour_t probe_behaviour; /* "probe" */
