#include "actors/protocol/overtaking.h"

#include "actors/protocol/messages/coordination.h"
#include "actors/protocol/messages/data.h"

enum { SMALL_BYTES = 8 << 10, SMALL_ELEMENTS = SMALL_BYTES / sizeof (float) };

/*  A question must stay behind its contribution, or the shard would ask for that again. So all pushes
    of a tensor overtake, or none. */
static bool is_of_small_tensor (const chunk_push_t *push)
{
    return push->terms.count <= SMALL_ELEMENTS;
}

/*  The other answers must stay behind a result that the shard has sent before. "sent" without that
    result means that it was lost. */
static bool is_good_news (const chunk_result_t *result)
{
    return result->ticket && (result->status == CHUNK_DONE || result->status == CHUNK_PENDING);
}

bool message_may_overtake (const message_t *message)
{
    const chunk_push_t *push = message_body (message, chunk_push);
    const chunk_result_t *result = message_body (message, chunk_result);
    if (push)
        return is_of_small_tensor (push);
    if (result)
        return is_good_news (result) &&
               (!message->payload || message->payload->size <= SMALL_BYTES);
    return message_body (message, rank_report) || message_body (message, rank_directive);
}
