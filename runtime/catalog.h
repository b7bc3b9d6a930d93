/*  catalog - the kinds of messages that nodes accept from each other, and from which roles

    A link drops a message if its kind is not in the catalog, or if the role of its sender may not
    send it. The reference page, the golden bytes and the fuzz seeds are generated from this table.
*/
#pragma once

#include "runtime/message.h"

/*  The connection on which a worker sends a kind of message to a master. */
typedef enum { CHANNEL_CONTROL, CHANNEL_FILES, CHANNEL_LOGS, CHANNELS } channel_t;

typedef struct {
    const record_t *kind;
    unsigned senders; /* ROLE_BIT values of the roles that may send it */
    channel_t channel;
} catalog_entry_t;

typedef struct {
    const catalog_entry_t *entries; /* ascending by kind id */
    size_t count;
} catalog_t;

/*  Returns the entry of that kind, or NULL. */
const catalog_entry_t *catalog_find (const catalog_t *self, uint16_t id);
