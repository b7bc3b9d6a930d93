/*  lap - a rank fetches all of the model once, and spreads the group's rounds over that time

    kept_changes.h says how many rounds a lap allows. The rank releases them as its bytes arrive, so the
    rule needs no rate. A lap that does not advance limits nothing.

    All zero is no lap. Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/sends.h"

typedef struct {
    uint64_t rounds; /* that the group may open meanwhile; 0: there is no lap */
    uint64_t opened; /* the newest round at its beginning */
    uint64_t serial; /* of the last send before it */
    double share;    /* of the model that has arrived, from 0 to 1 */
    int64_t advanced_ns, longest_pause_ns;
} lap_t;

/*  behind: as for kept_changes_allow_rounds. */
void lap_begin (lap_t *self, const group_counters_t *counters, uint64_t behind, uint64_t serial,
                int64_t now_ns);
/*  Notes that this share of the model has arrived. */
void lap_advance (lap_t *self, double share, int64_t now_ns);
/*  Returns the share of the fragments whose merges have begun and ended in the lap. */
double lap_count_merged (const lap_t *self, const sends_t *sends);
/*  Returns whether no byte has arrived for much longer than ever before. */
bool lap_is_stuck (const lap_t *self, int64_t now_ns);
/*  Returns the last round that the group may open now; 0: there is no lap. */
uint64_t lap_limit (const lap_t *self, uint64_t fragments);
