/*  participant - the actor that takes part in a drill for its node

    On a drill_order it tells the actors with connections which nodes are on the other side, and until
    when (transport/cut.h). Then it measures, and answers each drill_ask. It keeps all of that in memory.

    On a worker, "agent" sends it each assignment and the exchange_profile of each rank.

    Actor name: "drill".
*/
#pragma once

#include "runtime/behaviour.h"
#include "storage/tables.h"

typedef struct {
    tables_t *tables; /* of a master; NULL on a worker */
    bool has_tunnels; /* the actor "tunnels" runs */
} drill_participant_args_t;

extern const behaviour_t drill_participant_behaviour;
