/*  timelines - which rank begins a timeline, and its number

    A timeline is one history of the parameters. The first start and each restore from a checkpoint begin
    a higher one. A restore loses work, so a founder is chosen only after all ranks that could know a
    timeline have reported, or have been silent for long.

    A founder keeps its task while its reports arrive, however long its model travels. On some lanes they wait
    behind that model. So each founder that replaces a silent one may be silent for twice as long.

    Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/peers.h"

typedef struct {
    int founder;      /* a rank, or PEER_NONE */
    int awaited;      /* a rank that delays the choice, or PEER_NONE */
    uint64_t founded; /* the highest timeline that a rank has begun */
    int64_t since_ns; /* when a rank first needed a timeline; 0: none does */
    int replaced;     /* silent founders since then */
    bool has_chosen;  /* this coordinator has chosen a founder before */
} timelines_t;

/*  is_first_start: no rank and no shard of the job has been replaced yet. */
void timelines_choose (timelines_t *self, const peers_t *peers, const position_t *position,
                       bool is_first_start, int64_t now_ns);
/*  Returns a number above the known one. It differs from those of other ranks, and is above those of
    earlier epochs, even if all who knew them are lost. */
uint64_t timelines_next (uint64_t known, uint64_t epoch, uint64_t rank, uint64_t world);
