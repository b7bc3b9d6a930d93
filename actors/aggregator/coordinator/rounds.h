/*  rounds - which rounds may open, whom they expect, and for how long

    The fastest rank opens the ordinary rounds itself, so their pace does not depend on the way to the
    coordinator. The coordinator sets a limit: no healthy rank may fall so far behind that the shards
    reject it. A rank that reads the model or catches up sets a limit of its own (lap.h). All this holds
    only for prompt ranks (roles.h).

    Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/peers.h"

/*  Cycles that a rank may be behind while ranks train during rounds. An old push has a high weight then, so
    this is less than the shards permit. */
enum { ROUNDS_LAG_CYCLES = 2 };

typedef struct {
    intervals_t expected; /* ranks */
    uint64_t grace_ns;
} plan_for_round_t;

typedef struct {
    uint64_t limit;      /* the last ordinary round that may open */
    bool may_open_cycle; /* one round of each fragment, at once */
    int last;            /* the rank whose merges are furthest behind; or PEER_NONE */
    uint64_t link_rate;  /* the usual one, in bytes a second; 0: it is not slow */
    plan_for_round_t ordinary, closing;
} rounds_t;

/*  Call it after peers_count. */
void rounds_plan (rounds_t *self, const peers_t *peers, const position_t *position);
/*  Opens the cycle that a rank requests, if one may open. */
void rounds_open_requested (const rounds_t *self, const peers_t *peers, position_t *position);
/*  Returns whether the newest closing cycle has merged the work of all healthy ranks, and then seals it. If
    one of them was late in it, or has trained on after it, opens another one. */
bool rounds_close (const rounds_t *self, const peers_t *peers, position_t *position);
void rounds_free (rounds_t *self);
