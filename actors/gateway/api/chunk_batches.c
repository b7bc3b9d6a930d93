/*  chunk_batches - the operations on several chunks at once */
#include "actors/gateway/api/handlers.h"

#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/chunk_batch.h"

#include <sodium.h>
#include <string.h>

enum {
    CHUNK_MS = 30000,
    HASH_DIGITS = 2 * sizeof (record_key_t),
    PUTS_AHEAD = 8 /* a master flushes once for those of all calls, but limits their number */
};

/*  The state of a call. */
typedef struct {
    record_key_t names[CHUNK_BATCH_MAX];
    record_bytes_t chunks[CHUNK_BATCH_MAX];
    size_t count, next;
    size_t bytes; /* of the chunks that were read */
} batch_t;

static int ask (call_t *call, const record_t *kind, const void *body, call_step_t *next)
{
    address_t chunks = address_local ("chunks", 0);
    return call_ask (call, &chunks, kind, body, CHUNK_MS, next);
}

static int fail_memory (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "no memory for a batch of chunks");
}

/*  ---- storing ----------------------------------------------------------------------------- */

static int put_next (call_t *call)
{
    batch_t *batch = call->state;
    int rc = 0;
    for (size_t i = 0; i < call->answered.count; i++) {
        const failure_t *failure = message_body (call->answered.items[i].reply, failure);
        if (failure)
            return nexus_error_set (&call->error, (nexus_code_t)failure->code, "%s", failure->text);
    }
    for (size_t i = 0; i < PUTS_AHEAD && batch->next < batch->count && rc >= 0; i++)
        rc = ask (call, &file_chunk_put_record,
                  &(file_chunk_put_t){.data = batch->chunks[batch->next++]}, put_next);
    return rc;
}

int api_put_chunks (call_t *call)
{
    const record_bytes_t *data = &((const chunk_batch_t *)call->input)->data;
    batch_t *batch = call->state = arena_alloc (&call->arena, sizeof (*batch));
    if (!batch)
        return fail_memory (call);
    int count = chunk_batch_split (data->data, data->size, batch->chunks, &call->error);
    if (count < 0)
        return -1;
    batch->count = (size_t)count;
    return put_next (call);
}

/*  ---- reading ----------------------------------------------------------------------------- */

static int take_chunk (call_t *call);

/*  One chunk after the other, so that a call needs little memory whatever it names. */
static int get_next (call_t *call)
{
    const batch_t *batch = call->state;
    file_chunk_get_t get = {.name = batch->names[batch->next], .unchecked = true};
    return ask (call, &file_chunk_get_record, &get, take_chunk);
}

static int show_batch (call_t *call)
{
    const batch_t *batch = call->state;
    size_t size = batch->bytes + batch->next * CHUNK_BATCH_HEAD_BYTES;
    /*  It is large enough, so the buffer never moves the arena's memory. */
    buffer_t out = {.data = arena_alloc (&call->arena, size + 1), .capacity = size};
    if (!out.data)
        return fail_memory (call);
    for (size_t i = 0; i < batch->next; i++)
        chunk_batch_append (&out, batch->chunks[i].data, batch->chunks[i].size);
    ((chunk_batch_t *)call->output)->data = (record_bytes_t){out.data, out.size};
    return 0;
}

static int take_chunk (call_t *call)
{
    batch_t *batch = call->state;
    const file_chunk_t *chunk = call_reply (call, file_chunk);
    if (!chunk || !chunk->data.size || batch->bytes + chunk->data.size > CHUNK_BYTES_MAX)
        return show_batch (call);
    record_bytes_t *kept = &batch->chunks[batch->next++];
    *kept = chunk->data;
    batch->bytes += kept->size;
    if (batch->next == batch->count)
        return show_batch (call);
    kept->data =
        arena_copy (&call->arena, kept->data, kept->size); /* the reply ends with this step */
    return kept->data ? get_next (call) : fail_memory (call);
}

int api_get_chunks (call_t *call)
{
    const char *text = ((const chunk_batch_query_t *)call->input)->hashes;
    batch_t *batch = call->state = arena_alloc (&call->arena, sizeof (*batch));
    if (!batch)
        return fail_memory (call);
    do {
        if (batch->count == CHUNK_BATCH_MAX || strcspn (text, ",") != HASH_DIGITS ||
            sodium_hex2bin (batch->names[batch->count++].bytes, sizeof (record_key_t), text,
                            HASH_DIGITS, NULL, NULL, NULL))
            return nexus_error_set (&call->error, NEXUS_INVALID,
                                    "hashes: expected up to %d hashes of 64 hex digits with commas "
                                    "between them; found \"%.70s\"",
                                    CHUNK_BATCH_MAX, text);
        text += HASH_DIGITS;
    } while (*text++);
    return get_next (call);
}
