#include "actors/aggregator/shard/momentum.h"

#include "actors/aggregator/shard/answers.h"
#include "actors/aggregator/shard/spilling.h"

#include <stdio.h>
#include <string.h>

bool momentum_is_read (const chunk_push_t *push, char name[TENSOR_NAME_MAX + 1],
                       round_terms_t *ret_terms)
{
    if (push->mode != PUSH_READ || push->terms.operation != OPERATION_UPDATE)
        return false;
    const char *whole = data_tensor_name (&push->terms);
    const size_t length = strlen (whole), suffix = strlen (MOMENTUM_SUFFIX);
    if (length <= suffix || strcmp (whole + length - suffix, MOMENTUM_SUFFIX) != 0)
        return false;
    snprintf (name, TENSOR_NAME_MAX + 1, "%.*s", (int)(length - suffix), whole);
    *ret_terms = push->terms;
    ret_terms->tensor = name;
    return true;
}

void momentum_send (part_t *self, context_t *ctx, const chunk_push_t *push, payload_t *array)
{
    const size_t count = chunk_count (push->terms.count, self->store.args.chunk_bytes, push->chunk);
    payload_t *loaded = spilling_load (self, array);
    /*  The next merge changes the state in place. */
    payload_t *copy = loaded ? spilling_new (loaded->data, loaded->size) : NULL;
    payload_release (&loaded);
    spilling_open (self, &copy, count);
    const chunk_result_t done = {.ticket = push->ticket, .status = CHUNK_DONE, .codec = CODEC_NONE};
    answer_member (self, ctx, push->member, &done, copy);
    payload_release (&copy);
}
