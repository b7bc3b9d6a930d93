/*  coordinator - the actor that assigns the work of an elastic job

    The aggregator runs one beside each copy of part 0, with the instance of that shard. Both take the
    ranks' reports, and the one beside the copy in use decides. machine.h has the logic.

    Takes: group_view from "aggregator", rank_report from ranks.
    Sends: rank_directive to "participant" in the ranks.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"

typedef struct {
    uint64_t index;           /* of its shard */
    const group_view_t *view; /* only its start function reads it */
} coordinator_args_t;

extern const behaviour_t coordinator_behaviour;
