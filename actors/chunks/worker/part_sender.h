/*  part_sender - sends the part of a model that an aggregator on this worker has to the masters

        reading --> sending --> done
           |          | ^        |
           +> failed <+ +--------+   every two minutes, so that the masters keep the chunks

    It first copies the chunks from the shard into a file without a name. So the shard trains on, and
    needs no further memory, however slow the uplink is. actors/protocol/messages/part_save.h has the messages.
*/
#pragma once

#include "actors/chunks/worker/upload_queue.h"

typedef struct part_send part_send_t;

typedef struct {
    workspace_t *space;
    upload_queue_t *uploads;
    ARRAY (part_send_t *) sends;
} part_sender_t;

/*  Takes a part_save. */
void part_sender_take_order (part_sender_t *self, context_t *ctx, const message_t *message);
/*  Returns false if the reply is not for this module. */
bool part_sender_take_reply (part_sender_t *self, context_t *ctx, const message_t *reply);
/*  Ends the orders that are not repeated any more. Call it every second. */
void part_sender_poll (part_sender_t *self, context_t *ctx);
/*  Call it after the uploads have stopped. */
void part_sender_stop (part_sender_t *self, context_t *ctx);
