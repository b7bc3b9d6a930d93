/*  grants - which rank trains which batches

    A batch is merged if the position says so, trained or leased if a rank says so, and else free. So the
    batches of a rank that leaves the view, or drops them, are free without any further step.

    The batches of a stalled or silent rank are leased again only when nothing else is free. So a rank
    that returns before the end of the pass has lost nothing.

    Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/peers.h"

typedef struct {
    intervals_t
        untrained; /* up to the end of the open pass: neither done nor in a healthy rank's model */
    intervals_t free;    /* of these: what no rank has */
    intervals_t stalled; /* of these: what only ranks have that are not healthy */
} grants_t;

/*  Derives the sets, and removes from each rank's leases what others have trained. */
void grants_count (grants_t *self, peers_t *peers, const position_t *position);
/*  Gives leases to the ranks that want some. Call it after grants_count. */
void grants_make (grants_t *self, peers_t *peers, const position_t *position, int64_t now_ns);
/*  Returns whether the open pass must end because loops have left it: all before the place of rank 0 is trained,
    or no rank is left to train it. *ret_batches gets that place, or else the furthest one. */
bool grants_is_left (const grants_t *self, const peers_t *peers, const position_t *position,
                     uint64_t *ret_batches);
/*  Ends all leases, at the end of a pass or of a timeline. */
void grants_clear (peers_t *peers);
void grants_free (grants_t *self);
