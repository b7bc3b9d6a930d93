/*  meter - the actor that tells the leader what a worker and its ranks send to each site

    The pacer sends it counts by peer (tally.h), and the agent sends it the groups of the worker's
    jobs. From these it finds the site of each peer and the job of each count, when the leader asks
    (actors/protocol/messages/traffic.h).

    Files and logs do not name their job. They are divided equally among the jobs of the worker.
*/
#pragma once

#include "runtime/behaviour.h"

/*  "meter". Takes no arguments. */
extern const behaviour_t meter_behaviour;
