/*  carry_over - keeps what a shard or a relay has computed through a restart of its worker

    Unlike a saved state (saved.h), it has all that later results depend on: results of collectives,
    residuals, and late gradients. So the job gets the same bits, and needs no second copy. Open rounds
    are left out, because their members send them again to a shard that has restarted.

    merged is NULL for a relay.
*/
#pragma once

#include "actors/aggregator/shard/merge_store.h"

/*  Returns whether the worker can spare the memory for a copy of all that the part holds. */
bool carry_over_fits (part_t *part);
void carry_over_write (part_t *part, merge_store_t *merged);
/*  Takes over what the former process has written. Returns false if that has no such shard. */
bool carry_over_read (part_t *part, merge_store_t *merged);
/*  Replaces the sum of a relay's round by the one that the former process has encoded. Returns false if
    there is none. A second encoding would count what it loses twice. */
bool carry_over_reuse_sum (part_t *part, const place_t *place);
void carry_over_free (part_t *part);
