/*  roles - which ranks the common work waits for, by the rates of their links

        prompt   rounds and the end of a pass wait for it
        late     it trains, and exchanges as often as its link permits; nothing waits for it
        idle     it gets no batches, and only follows the model

    The programs choose the rates that divide the roles, because only they know the model and the length of
    the training. For that they get a summary of all ranks, the *link classes*. So each program can make the
    same choice. The rates of the rank with the fastest link count, and that rank is always prompt.

    Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/peers.h"

typedef struct {
    link_class_t items[COORDINATION_CLASSES_MAX]; /* the fastest links first */
    size_t count;
} link_classes_t;

/*  Sets the role of each peer. Needs their health from peers_count. */
void roles_assign (peers_t *peers, const position_t *position);
/*  Returns the lowest present and prompt rank whose uplink is not much slower than that of another such rank; or
    PEER_NONE. At a stop, that uplink carries the optimizers. Needs the roles, and the former leader. */
int roles_choose_leader (const peers_t *peers);
/*  Sums up the ranks that train. Those with similar links form a class. */
link_classes_t roles_list_classes (const peers_t *peers);
