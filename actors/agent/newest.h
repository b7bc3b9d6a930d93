/*  newest - keeps the newest message of one kind. The slot is NULL at first; message_release empties it. */
#pragma once

#include "runtime/message.h"

static inline void newest_keep (message_t **slot, const message_t *message)
{
    message_release (slot);
    *slot = message_retain ((message_t *)message);
}

/*  Returns NULL if no message has come yet. */
static inline const void *newest_body (const message_t *slot)
{
    return slot ? slot->body : NULL;
}
