/*  restore_point - the position that a rank may write into a checkpoint, with its base

    A push that came late is merged, but changes the parameters only in the next round. So a position
    waits until the rank has the result of a later round of each fragment. All zero has no position.
    Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/position.h"
#include "actors/aggregator/coordinator/sends.h"

typedef struct {
    buffer_t ready; /* from position_save; empty: none yet */
    buffer_t waiting;
    uint64_t serial, opened; /* the last send and round when waiting was taken */
    uint64_t covered;        /* a bit for each fragment whose base has caught up since */
} restore_point_t;

void restore_point_free (restore_point_t *self);
/*  Lets this position wait, unless an older one will be ready sooner. */
void restore_point_offer (restore_point_t *self, const position_t *position, const sends_t *sends);
/*  Notes that the base has the result of an accepted send. */
void restore_point_cover (restore_point_t *self, const send_t *send, uint64_t fragments,
                          bool is_late);
