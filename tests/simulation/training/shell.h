/*  shell - lets libnexus run on the simulator

    The linker gives the unchanged library these in place of its runtime, its links, its clocks and its
    waits (tests/CMakeLists.txt). So the functions of nexus.h, and the actors of a rank, are the real ones.
*/
#pragma once

#include "tests/simulation/training/world.h"

/*  Says whose calls of libnexus follow. */
WORLD_EXPORT void shell_enter (unsigned node);

/*  Sends a request to an actor of a node, and waits. Returns the reply, or NULL after the timeout. */
message_t *shell_ask (unsigned node, const address_t *to, const record_t *kind, const void *body,
                      int64_t timeout_ms);
/*  Takes the replies to such requests. For simulator_outside_t. */
bool shell_take_reply (void *context, unsigned node, message_t *message);
