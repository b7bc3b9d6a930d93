/*  rendezvous - decides which sums the ranks of a worker compute themselves, and in which order

    GPUs add with NCCL. All ranks must begin the same sums in the same order, and must know the id
    under which NCCL connects them. The relay for part 0 of a worker decides that, because it knows
    the ranks and their keys:

    1. Each rank says whether it can take part. The lowest rank sends the id.
    2. When all can, they get the id and connect.
    3. Each rank offers the sums for which it has the data. When all have offered the same sum, it
       gets the next number. All ranks compute the sums by number.

    A rank can withdraw an offer. If that comes too late, it has no valid data for a sum that the
    others begin. Then it says that it cannot take part.

    If a rank cannot take part, all contribute alone (round.c) until other ranks belong to
    the relay. Numbers and ids are valid for one incarnation and one start of the relay.

    Ranks repeat their offers, so a lost message does no harm. Each rank has at most SUMS_MAX offers.
    No I/O, no clock.
*/
#pragma once

#include "actors/aggregator/level.h"
#include "runtime/array.h"

/*  A rank. */
typedef struct {
    size_t rank;
    bool can_sum;   /* it has said so */
    bool is_behind; /* it must get a sum_order */
    uint64_t next;  /* the first number that it may not know */
    int64_t sums[SUMS_MAX];
    size_t count; /* of sums */
} participant_t;

typedef struct {
    uint64_t start; /* of the relay; set it once */
    uint64_t incarnation;
    ARRAY (participant_t) participants; /* by rank */
    uint8_t id[128];
    size_t id_size;  /* 0: not known */
    char fault[240]; /* why all contribute alone; empty: they need not */
    bool has_failed; /* the reason is that a rank cannot take part, not that it has ended */
    uint64_t first;  /* number of sums[0] */
    int64_t sums[SUMS_MAX];
    size_t count; /* of sums */
} rendezvous_t;

/*  Takes over the ranks of the relay. If it has another incarnation than before, everything begins
    again. members: world items, by rank. */
void rendezvous_set_members (rendezvous_t *self, uint64_t incarnation, const member_t *members,
                             size_t world);
/*  Handles an offer. The sender is checked: it is that member. */
void rendezvous_take_offer (rendezvous_t *self, const sum_offer_t *offer);
/*  Returns true, and a message for a rank, if one must be sent. Its texts belong to the
    rendezvous. */
bool rendezvous_next_order (rendezvous_t *self, size_t *ret_rank, sum_order_t *ret_order);
void rendezvous_free (rendezvous_t *self);
