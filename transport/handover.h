/*  handover - a payload that passes a connected socket to another actor of this process

    If the message is dropped, or its receiver does not take the socket, the socket is closed.
*/
#pragma once

#include "runtime/message.h"
#include "transport/origin.h"

/*  Takes over fd. With origin NULL, it is the other end of fd. */
payload_t *handover_new (int fd, const origin_t *origin);
/*  Returns the socket of a message, which belongs to the caller from now on. Returns -1 if there is
    none, or it was taken already. ret_origin may be NULL. */
int handover_take (const message_t *message, origin_t *ret_origin);
/*  Releases a payload that was not sent, and returns its socket; -1 for NULL. */
int handover_unwrap (payload_t *payload);
