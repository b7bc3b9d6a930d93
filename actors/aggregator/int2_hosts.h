/*  int2_hosts - keeps the codec int2 from workers of release 0.3.0 and before

    Pure functions.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/data.h"

/*  Returns whether this worker of the job can decode int2. NULL: whether all can. */
bool int2_is_known (const group_view_t *view, const record_key_t *node);
/*  Takes over a valid payload in int2, and returns its elements as float32. */
payload_t *int2_expand (payload_t *payload, size_t count);
/*  Takes over the payload of a push, or NULL, and returns the one to send. A shard may have moved to an
    older worker since the payload was encoded; then this changes push->codec. */
payload_t *int2_fit_push (const group_view_t *view, chunk_push_t *push, payload_t *payload);
