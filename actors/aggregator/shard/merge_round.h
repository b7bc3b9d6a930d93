/*  merge_round - who takes part in the elastic rounds of one chunk, and when a round closes

    Each contribution gets a *seat*, until both copies have it:

        open ---- the round closes ----> proposed ---- both copies have the step ----> a tally
        late ---- no step is on its way ----^

    A *tally* is the last contribution of a rank that both copies have. It recognises a repeated
    push, also at the other copy. Seats exist only at the copy in use: ranks repeat their pushes
    if it is lost.

    Pure: no context, clock or socket, and no sum. All zero is a chunk without contributions.
*/
#pragma once

#include "actors/aggregator/shard/roster.h"
#include "actors/protocol/messages/replica.h"
#include "runtime/array.h"

/*  A rank that waits for an answer, and what it has of the chunk. */
typedef struct {
    uint64_t member, incarnation, ticket;
    uint64_t version, hash;
    uint64_t sequence; /* of its contribution; 0: it has sent none */
    bool is_collected; /* the ticket is that of its collector */
    bool wants_int2;
} asker_t;

typedef enum { SEAT_OPEN, SEAT_LATE, SEAT_PROPOSED } seat_stage_t;

typedef struct {
    merge_tally_t tally;
    asker_t asker;
    seat_stage_t stage;
    int64_t arrived_ns;
    int64_t waited_ns; /* until its round closed */
} seat_t;

typedef struct {
    merge_tally_t tally; /* sequence 0: none */
    bool is_told;        /* this copy has sent the answer */
} kept_tally_t;

/*  By rank: the last round of a tensor whose time it has missed in one of the chunks. */
typedef ARRAY (uint64_t) absences_t;

typedef struct {
    uint64_t closed;              /* the last round that was closed, here or on both copies */
    uint64_t number;              /* of the open round; 0: none is open */
    update_terms_t update;        /* of the open round */
    bool has_weight;              /* a push with a weight has set update */
    int64_t due_ns;               /* when it closes at the latest */
    ARRAY (uint8_t) expected;     /* as in a push, without the ranks that have delivered */
    ARRAY (seat_t) seats;         /* at most one of each rank */
    ARRAY (kept_tally_t) tallies; /* by rank */
} merge_round_t;

typedef enum {
    MERGE_MISSING, /* answer that the contribution is not here */
    MERGE_PENDING, /* it has a seat: answer that it waits */
    MERGE_SENT,    /* answer that the result is on its way */
    MERGE_DELIVER, /* it has a tally: send the newest version */
    MERGE_ALONE,   /* of a collection: its ranks must come one by one */
    MERGE_NEW      /* check the payload, and call merge_round_add */
} merge_verdict_t;

asker_t merge_asker (const chunk_push_t *push);
/*  Decides about a contribution, or a question about one. A seat gets the ticket of the push,
    but a collection does not replace that of a rank. */
merge_verdict_t merge_round_judge (merge_round_t *self, const chunk_push_t *push);
/*  Gives a new contribution a seat, and returns that; of a collection, one of its equal seats. The chunk has this version, and has begun
    here with first_version. */
const seat_t *merge_round_add (merge_round_t *self, const chunk_push_t *push, uint64_t version,
                               uint64_t first_version, int64_t now_ns);

/*  Returns the first rank from this one on that the open round waits for, or LEVEL_NONE. */
size_t merge_round_find_awaited (const merge_round_t *self, const roster_t *roster,
                                 const absences_t *absences, size_t rank);
/*  Decides whether a step follows: one that closes the open round, or else one that stores late
    contributions. If so, sets the round, update and tallies of the step. The caller frees the
    tallies. Call it only if no seat is proposed. */
bool merge_round_propose (merge_round_t *self, const roster_t *roster, absences_t *absences,
                          int64_t now_ns, merge_step_t *ret_step);
/*  Records contributions that both copies have. */
void merge_round_count (merge_round_t *self, const merge_tally_t *tallies, size_t count);
/*  Removes a proposed seat. Returns false if there is none. */
bool merge_round_take_proposed (merge_round_t *self, seat_t *ret_seat);
/*  Returns the tally of this process, or NULL. */
kept_tally_t *merge_round_find_tally (merge_round_t *self, uint64_t member, uint64_t incarnation);

/*  Reports that a rank is another process now. The open round does not wait for that. */
void merge_round_excuse (merge_round_t *self, size_t rank);
/*  Forgets all seats and the open round. closed: the last round that both copies have closed. */
void merge_round_abandon (merge_round_t *self, uint64_t closed);
void merge_round_free (merge_round_t *self);
uint64_t merge_round_count_bytes (const merge_round_t *self);
