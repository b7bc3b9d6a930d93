/*  host_sites - which sites may get the first copy of an aggregator

    The sites compete by these rules:

    1. the fewest tunnels (reach_table.h);
    2. it has ranks of the job, because every other site adds traffic;
    3. it has two hosts, so that the second copy stays inside;
    4. the shortest time for the bytes of a round;
    5. the shortest round trip to the farthest site with ranks;
    6. the lowest price of these bytes. With prefer: cheap, this comes before 4.

    For 4, each site has one link, as fast as the highest rate that has left the site. The parts of the
    parameters are equally large. For each part, each site with ranks sends one sum to the host and gets one
    result; without relays (actors/aggregator/level.h), each rank does. The slowest link decides.

    Pure.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

typedef struct host_sites host_sites_t;

/*  ranks is by site, detours by worker. Returns NULL if the arena is full. */
host_sites_t *host_sites_new (const cluster_state_t *cluster, const cluster_job_t *job,
                              const size_t *ranks, const size_t *detours, arena_t *arena);

/*  Notes that the site serves a part. */
void host_sites_add (host_sites_t *self, size_t site);

/*  Returns for each site whether it is among the best for one more part. The next call overwrites it. */
const bool *host_sites_choose (host_sites_t *self);
