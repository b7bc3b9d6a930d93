/*  host_sites - which sites serve the parts of a job, and which get their second copies

    A site has a *lag* against the usual uplink of the sites with ranks (actors/protocol/rules/slow_link.h); with
    prefer: cheap, none has. The *candidates* are the sites that work need not leave for another one, and of these
    the ones that need the fewest tunnels (reach_table.h). One without ranks of the job is
    *spare*. It stays a candidate only if no candidate has ranks, or if its link is tested and spare sites make
    an exchange HOST_SITES_GAIN times as fast. The candidates compete for one part after another:

    1. the shortest exchange (actors/protocol/rules/exchange_time.h);
    2. the shortest time of the site's own link, so that the others share the work beside a very slow one;
    3. the shortest round trip to the farthest site with ranks;
    4. the lowest price of the bytes. With prefer: cheap, this comes first.

    The estimate puts a second copy at the same site if that has two hosts. A site of which no rate is known
    counts as the fastest one with ranks.

    Pure.
*/
#pragma once

#include "actors/protocol/rules/exchange_time.h"
#include "actors/protocol/rules/slow_link.h"
#include "actors/scheduler/cluster_state.h"

/*  Rates are known only so well. A smaller gain uses no spare site, and starts no move. */
#define HOST_SITES_GAIN 1.25

typedef struct host_sites host_sites_t;

/*  ranks is by site, detours by worker. most says by site how many parts it can serve; NULL: all. Returns NULL
    if the arena is full. */
host_sites_t *host_sites_new (const cluster_state_t *cluster, const cluster_job_t *job,
                              const size_t *ranks, const size_t *detours, const size_t *most,
                              arena_t *arena);

/*  Returns by site how many parts it would serve if all were placed now. Parts without room are left out. */
const size_t *host_sites_list_shares (const host_sites_t *self);
/*  Estimates an exchange in which each site serves so many parts. */
exchange_time_t host_sites_estimate (const host_sites_t *self, const size_t *parts);

double host_sites_get_lag (const host_sites_t *self, size_t site);

/*  Notes that the site serves a part. */
void host_sites_add (host_sites_t *self, size_t site);
/*  Notes that the site has the second copy of a part that another site serves. */
void host_sites_add_copy (host_sites_t *self, size_t site);

/*  Returns for each site whether it is among the best for one more part. Only those compete for which has_room
    is true. The next call overwrites the result. */
const bool *host_sites_choose (host_sites_t *self, const bool *has_room);
/*  Returns the time of a site's downlink with so many further second copies; 0 if all ranks are at one site. */
double host_sites_time_copies (const host_sites_t *self, size_t site, size_t more);
