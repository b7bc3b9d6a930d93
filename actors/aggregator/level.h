/*  level - which ranks are summed together before their sum travels on

    Contributions are added on the way to their shard, so that little data leaves a machine or a
    site:

        ranks of one worker -> relay of that worker -> relay of its site -> shard

    A *relay* adds contributions to one part of the tensors. A worker has relays if it runs several
    ranks of the job. If ranks run in several sites, each site where they run on several workers has
    relays, too: for each part on one of these workers. A single rank or worker needs no relay.

    The masters do not place relays. Ranks, relays and shards derive them from the group's view, so
    all of them come to the same result.

    The order of additions is by rank within a worker, then by the lowest rank of each worker, then
    of each site. So the result has the same bits wherever the shards are. With aggregation.exact
    there are no relays, and the bits do not depend on the place of the ranks either. Jobs with a
    quorum have no relays, because their rounds count single ranks.

    So do those of elastic jobs, where each rank is a member of the shard. But a site with several ranks
    has a *collector* for each part whose shard is elsewhere: a relay of the site that ranks may use for
    their merges, and can do without.

    Pure functions.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/data.h"

/*  A relay. If the kind is RELAY_NONE, it stands for the shard. */
typedef struct {
    relay_kind_t kind;
    record_key_t worker; /* on which it runs */
} relay_t;

/*  A contributor to a shard or to a relay: a rank, or a relay. */
typedef struct {
    bool exists;          /* false: another member includes this rank, or no member does */
    bool done;            /* it has ended, and does not contribute any more */
    relay_kind_t relay;   /* RELAY_NONE: it is a rank */
    record_key_t key;     /* of the process that sends its contributions; zero: it does not run */
    record_key_t node;    /* the worker on which that runs */
    uint64_t incarnation; /* changes when one of its ranks is replaced */
    record_key_t collector; /* at a shard: the worker that may send its merges; zero: none */
    size_t
        included_by; /* the member that includes this rank, also if exists is false; or LEVEL_NONE */
} member_t;
#define LEVEL_NONE SIZE_MAX

/*  Returns the index in view->shards of the copy of this part that is in use: the first one that is
    ready, unless the second one is ready and preferred. If none is ready, returns the first one. */
size_t level_copy_in_use (const group_view_t *view, size_t part);
/*  Returns the other copy of a shard's part, or the shard itself if there is only one. */
size_t level_other_copy (const group_view_t *view, size_t shard);

/*  Where the ranks of a view run. */
typedef struct level level_t;

/*  The view must outlive it. */
level_t *level_new (const group_view_t *view);
void level_destroy (level_t **self_p);

/*  Returns whether this relay exists. */
bool level_has_relay (const level_t *self, size_t part, const relay_t *relay);
/*  Return where a rank, or a relay, sends its contributions to a part. */
relay_t level_above_rank (const level_t *self, size_t part, size_t rank);
relay_t level_above_relay (const level_t *self, size_t part, const relay_t *relay);
/*  Returns the collector of a rank; its kind is RELAY_NONE if there is none. */
relay_t level_find_collector (const level_t *self, size_t part, size_t rank);

/*  Fills in the members of a relay or shard, by their lowest ranks: members has one item for each
    rank of the job. */
void level_list_members (const level_t *self, size_t part, const relay_t *relay, member_t *members);
