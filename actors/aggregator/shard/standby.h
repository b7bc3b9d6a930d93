/*  standby - the second copy: it applies what the copy in use sends

    It gets the mean gradient of each update, and so computes the same parameters and the same state
    of the optimizer. If it lacks the version before, it gets the whole state of the chunk instead.
    The role has no state beyond the part. Functions return the status of the answer.
*/
#pragma once

#include "actors/aggregator/shard/part.h"
#include "actors/protocol/messages/replica.h"

chunk_status_t standby_take_update (part_t *self, context_t *ctx, const replica_update_t *update,
                                    payload_t *gradient);
/*  The payload has the parameters, then the optimizer's state, then the residual. */
chunk_status_t standby_take_state (part_t *self, context_t *ctx, const replica_state_t *state,
                                   const payload_t *payload);
/*  gradient may be NULL: then the other copy asks whether it has arrived. */
chunk_status_t standby_take_late (part_t *self, const replica_late_t *late, payload_t *gradient);
chunk_status_t standby_take_probe (const part_t *self, const replica_probe_t *probe);
/*  Takes over a state even if there is a newer one. Returns false if it is wrong, or if that version
    is here already. */
bool standby_load_state (part_t *self, context_t *ctx, const replica_state_t *state,
                         const payload_t *payload);
