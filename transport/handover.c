#include "transport/handover.h"

#include "runtime/memory.h"

#include <stdlib.h>
#include <unistd.h>

typedef struct {
    int fd; /* -1: taken */
    origin_t origin;
} handover_t;

static void release (void *context)
{
    handover_t *self = context;
    if (self->fd != -1)
        close (self->fd);
    free (self);
}

payload_t *handover_new (int fd, const origin_t *origin)
{
    handover_t *self = memory_new (sizeof *self);
    *self = (handover_t){.fd = fd, .origin = {.wire = fd}};
    if (origin)
        self->origin = *origin;
    else
        origin_of (fd, &self->origin);
    return payload_new ("", 0, release, self);
}

int handover_take (const message_t *message, origin_t *ret_origin)
{
    if (!message->payload || message->payload->release != release)
        return -1;
    handover_t *self = message->payload->context;
    int fd = self->fd;
    self->fd = -1;
    if (ret_origin)
        *ret_origin = self->origin;
    return fd;
}

int handover_unwrap (payload_t *payload)
{
    const int fd = handover_take (&(message_t){.payload = payload}, NULL);
    if (payload)
        payload_release (&payload);
    return fd;
}
