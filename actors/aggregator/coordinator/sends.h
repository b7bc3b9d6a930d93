/*  sends - which rounds one rank has sent, for each fragment

    All zero has no fragments. Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/intervals.h"
#include "actors/protocol/messages/coordination.h"

/*  One send of a fragment. */
typedef struct {
    uint64_t round;
    uint64_t serial;  /* it was the rank's n-th send */
    uint64_t batches; /* that the rank had trained then */
} send_t;

typedef struct {
    send_t begun, ended; /* they differ while it is on its way */
    int64_t begun_ns;
    bool waits;
    uint64_t closing_weight,
        passes; /* of its last push, if that was in time to close that many passes */
} fragment_sends_t;

typedef struct {
    fragment_sends_t fragments[COORDINATION_FRAGMENTS_MAX];
    uint64_t count;  /* of the fragments */
    uint64_t serial; /* of the last send */
    uint64_t flying; /* sends on their way */
} sends_t;

/*  Begins with a base that has all rounds up to this one. */
void sends_init (sends_t *self, uint64_t count, uint64_t round, uint64_t batches);

/*  Lets the rank owe the cycle that ends with this round again. No send may be on its way. */
void sends_rewind (sends_t *self, uint64_t round);

/*  Returns the last round of a fragment up to this one; 0: none. */
uint64_t sends_last_round (const sends_t *self, uint64_t fragment, uint64_t round);
fragment_sends_t *sends_of_round (sends_t *self, uint64_t round);
bool sends_is_flying (const fragment_sends_t *fragment);
/*  Returns the lowest round, serial and batches among the ended sends of all fragments. */
send_t sends_lowest_ended (const sends_t *self);

/*  What decides which rounds a rank owes. */
typedef struct {
    uint64_t opened;
    uint64_t closing;  /* the last round of the cycle that ends a pass */
    uint64_t required; /* beyond this round, a fragment without new batches is not sent */
    uint64_t batches;
} duties_t;

bool sends_owes (const sends_t *self, const duties_t *duties);
/*  Returns the round to send next; 0: none. */
uint64_t sends_choose (const sends_t *self, const duties_t *duties);
