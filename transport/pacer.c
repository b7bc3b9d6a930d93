/*  pacer - the actor that limits what a worker sends over slow links */
#include "transport/pacer.h"

#include <sys/socket.h>

RECORD_ENUM_DEFINE (pace_kind, PACE_KINDS)

#define RECORD_SELF pace_watch_t
RECORD_DEFINE (pace_watch, 300, 0, "Names a socket that is paced.", PACE_WATCH)
#undef RECORD_SELF

void pacer_watch (context_t *ctx, int fd, const record_key_t *peer, pace_kind_t kind)
{
    address_t pacer = address_local ("pacer", 0);
    pace_watch_t watch = {.fd = (uint64_t)fd, .peer = *peer, .kind = (int)kind};
    socklen_t size = sizeof watch.cookie;
    if (getsockopt (fd, SOL_SOCKET, SO_COOKIE, &watch.cookie, &size) == 0)
        context_send (ctx, &pacer, &pace_watch_record, &watch);
}
