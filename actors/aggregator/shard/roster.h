/*  roster - the members of a group at one shard or relay, as one view shows them

    A roster never changes. Each round that has contributions holds one, so a view of another size
    does not change who takes part in it. A later view gives the round another roster of the same
    group, in which processes may be replaced or have ended.

    Pure. Rosters are counted references, for one thread.
*/
#pragma once

#include "actors/aggregator/level.h"

typedef struct {
    size_t references;
    size_t ranks;       /* of the group; they are the ranks below this number */
    size_t ended;       /* of them: they have succeeded, or have left the view */
    bool has_all_ranks; /* no rank contributes elsewhere, so a mean can be completed here */
    bool is_elastic;    /* no round waits for a rank that does not run */
    member_t members[]; /* by lowest rank; one item for each rank */
} roster_t;

/*  Lists the members of the group with so many ranks, at this relay or shard. Ranks that the view
    does not have are no members. */
const roster_t *roster_new (const group_view_t *view, size_t part, const relay_t *relay,
                            size_t ranks);
const roster_t *roster_retain (const roster_t *self);
/*  Accepts NULL. */
void roster_release (const roster_t **self_p);

/*  Returns whether the contributions of a member do not count any more. What a rank contributed
    before it ended counts; what it contributed before it was replaced does not. */
bool roster_is_replaced (const roster_t *before, const roster_t *now, size_t member);
