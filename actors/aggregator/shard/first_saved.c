/*  first_saved - gets version 0 of the parameters of a resumed job from the masters */
#include "actors/aggregator/shard/first_saved.h"

#include "actors/protocol/messages/part_save.h"
#include "storage/chunk_name.h"

#include <string.h>

/*  Masters that need longer for the offers of a rank's window are no faster than its uplink. */
enum { FETCH_MS = 20000 };

void first_saved_ask (part_t *self, context_t *ctx, const message_t *offer)
{
    const address_t files = address_local ("task_files", 0);
    const chunk_push_t *push = offer->body;
    part_chunk_fetch_t fetch;
    if (push->mode != PUSH_HOLD || !offer->payload || offer->payload->size != sizeof (fetch.name) ||
        self->lacks_saved || self->store.args.chunk_bytes != CHUNK_BYTES_MAX ||
        !givers_pause (&self->givers, push, true))
        return;
    memcpy (&fetch.name, offer->payload->data, sizeof (fetch.name));
    *array_add (&self->saved_fetches) =
        (saved_fetch_t){context_request (ctx, &files, &part_chunk_fetch_record, &fetch, FETCH_MS),
                        message_retain ((message_t *)offer)};
}

static message_t *make_push (const part_t *self, const message_t *offer, const uint8_t *data)
{
    chunk_push_t push = *(const chunk_push_t *)offer->body;
    const size_t size =
        sizeof (float) * chunk_count (push.terms.count, self->store.args.chunk_bytes, push.chunk);
    uint8_t *room;
    payload_t *payload = payload_alloc (size, &room);
    memcpy (room, data, size);
    push.mode = PUSH_RESULT;
    push.codec = CODEC_NONE;
    message_t *message = message_new (&chunk_push_record, &push, &payload, &offer->to, &offer->from);
    message->role = offer->role;
    return message;
}

bool first_saved_take_reply (part_t *self, const message_t *message, message_t **ret_push)
{
    size_t i = 0;
    if (!(message->flags & MESSAGE_REPLY))
        return false;
    while (i < self->saved_fetches.count &&
           self->saved_fetches.items[i].correlation != message->correlation)
        i++;
    if (i == self->saved_fetches.count)
        return false;
    message_t *offer = self->saved_fetches.items[i].offer;
    array_remove (&self->saved_fetches, i);
    /*  A shorter chunk may be a list, from which a job would learn the names of the chunks of other jobs. */
    const part_chunk_t *chunk = message_body (message, part_chunk);
    const bool has_chunk = chunk && chunk->data.size == CHUNK_BYTES_MAX;
    self->lacks_saved |= !has_chunk;
    const bool is_missing = givers_pause (&self->givers, offer->body, false);
    *ret_push = has_chunk && is_missing ? make_push (self, offer, chunk->data.data) : NULL;
    message_release (&offer);
    return true;
}
