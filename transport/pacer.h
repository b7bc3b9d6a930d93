/*  pacer - the actor that limits what a worker sends over slow links

    A worker has one pacer. It measures all connections that leave the machine, and sets their rates
    (pace.h). The lane starts it, and links tell it about their connections, also about bridged ones.
    An actor that opens the end of a tunnel tells it about the outer socket:

        pacer_watch (ctx, outer_fd, &peer_key, PACE_TUNNEL);
*/
#pragma once

#include "runtime/behaviour.h"

/*  What a connection carries. */
#define PACE_KINDS(E)                                                              \
    E (PACE_TENSORS, "tensors")                                                    \
    E (PACE_TUNNEL, "tunnel") /* tensors, which another socket or process reads */ \
    E (PACE_FILES, "files")   /* checkpoints and outputs */                        \
    E (PACE_LOGS, "logs")                                                          \
    E (PACE_CONTROL, "control") /* is measured, but never limited */
RECORD_ENUM (pace_kind, PACE_KINDS)

/*  Paces a connected TCP socket until it is closed. The caller keeps the descriptor, and may close
    it at any time. peer is the node at the far end of the path, not the host of a tunnel. A socket
    may be named more than once. Call it only in a process that has a lane: not on a master. */
void pacer_watch (context_t *ctx, int fd, const record_key_t *peer, pace_kind_t kind);

/* clang-format off */

/*  What pacer_watch sends to the local "pacer". */
#define PACE_WATCH(F) \
    F (UINT, fd, _, .doc = "The descriptor.") \
    F (UINT, cookie, _, .doc = "The kernel's number of its socket.") \
    F (KEY, peer, _, .doc = "The node at the far end.") \
    F (ENUM, kind, pace_kind, .doc = "What it carries.")
RECORD_DECLARE (pace_watch, PACE_WATCH)

/* clang-format on */
