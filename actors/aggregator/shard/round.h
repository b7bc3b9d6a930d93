/*  round - one chunk of one step: its contributions, and the next action

        open ---- all have contributed ----> closed ---- the result may leave ----> done
          ^                                     |
          +---- a relay takes its sum back -----+

    A round is pure: it has no context, clock or socket, and computes no sum. An event goes in, and
    a decision comes out, which the caller carries out:

        round_take_push   a member has sent something       -> round_verdict_t
        round_poll        time has passed, or data has come -> round_progress_t
        round_regroup     there is a new view               -> whether a contribution was dropped

    While it has contributions, a round holds the roster of its group. All zero is an open round.
*/
#pragma once

#include "actors/aggregator/shard/roster.h"
#include "runtime/array.h"

/*  The memory that a shard holds. */
typedef struct {
    uint64_t bytes, bytes_max;
    uint64_t (*find_spare) (void); /* as in shard_host_t; or NULL */
    uint64_t spare;                /* its last answer */
    bool is_short;                 /* that was the reason of the last refusal */
    uint64_t granted;              /* up to so many bytes, it need not be asked again */
} quota_t;

/*  Returns whether the shard may have so many more bytes, and its worker can spare them. */
bool quota_allows (quota_t *self, uint64_t size);
/*  Lets the next growth ask the worker again, because others may have taken its memory. */
void quota_expire (quota_t *self);
/*  Counts bytes. Returns false if they are not allowed. */
bool quota_take (quota_t *self, uint64_t size);
void quota_give (quota_t *self, uint64_t size);

/*  Data that a member has sent. */
typedef struct {
    payload_t *payload; /* or NULL */
    double weight;
    uint64_t step; /* of the push */
    uint8_t codec;
    bool is_lent; /* the payload is in the memory of the rank, which can change it */
} summand_t;

/*  A member's place in a round. */
typedef struct {
    summand_t own;
    uint64_t ticket;
    uint64_t incarnation; /* of the member when it came */
    int64_t arrived_ns;
    bool present;
    bool is_announced; /* the member waits for others, to add with them */
    bool has_base, wants_int2;
    bool missed; /* the round was complete without it */
} contribution_t;

/*  With a quorum: the steps of a member's last contributions to a chunk. */
typedef struct {
    uint64_t accepted; /* it is late, and waits for the next result, if it is not counted */
    uint64_t counted;  /* it is in the newest result */
} tally_t;
typedef ARRAY (tally_t) tallies_t; /* by member; empty: no round has counted anything */

typedef enum { ROUND_OPEN, ROUND_CLOSED, ROUND_DONE } round_state_t;

enum { HOLDER_COPY = UINT16_MAX }; /* the other copy of this shard */

typedef struct {
    uint8_t state;
    uint8_t reduced_codec;
    uint8_t encoded_codec;
    bool is_change;  /* encoded is the change to the version before */
    bool restored;   /* the result was read from disk */
    bool combined;   /* the members have added their contributions themselves */
    uint16_t holder; /* a member that has the result, plus 1; HOLDER_COPY; 0: none is known */
    const roster_t *roster;  /* NULL if members is */
    contribution_t *members; /* as roster->members; NULL: none yet, or done */
    payload_t *reduced;      /* of a closed round: the sum, or the mean gradient */
    payload_t *result;       /* in the tensor's type; or NULL. An older version may be spilled. */
    payload_t *encoded;      /* the same for other workers; or NULL. It may be spilled. */
    uint64_t told;           /* bit n: the result was sent to the members n, n + 64, ... */
    uint64_t holder_ticket;
    double weight; /* of reduced */
    /*  When the last contribution came; also those of other workers, if a relay knows it. */
    int64_t closed_ns;
    /*  When a question is repeated; when a quorum is enough; when a closed round is done without
        the second copy. */
    int64_t due_ns;
} round_t;

/*  Returns the size of the list of members: 0 if there is no contribution. */
static inline size_t round_size (const round_t *self)
{
    return self->roster ? self->roster->ranks : 0;
}

/*  Returns whether all members that have contributed want int2. */
bool round_wants_int2 (const round_t *self);
/*  Returns whether one rank sends the data that all get. */
bool round_is_broadcast (const round_terms_t *terms);

/*  ---- pushes --------------------------------------------------------------------------------- */

typedef struct {
    const chunk_push_t *push;
    bool misses;    /* with a quorum: no contribution of this member to this step has counted */
    uint64_t relay; /* incarnation of this relay; 0: this is a shard */
} round_push_t;

typedef enum {
    VERDICT_MISSING,  /* answer that the contribution is not here */
    VERDICT_ALONE,    /* answer that the member must contribute alone */
    VERDICT_KNOWN,    /* answer that the result which it offers is not needed */
    VERDICT_PENDING,  /* answer that the round waits */
    VERDICT_DELIVER,  /* send the result */
    VERDICT_DIVIDE,   /* tell all to contribute alone, call round_clear, and ask again */
    VERDICT_LATE,     /* add it to the next round */
    VERDICT_HOLD,     /* record the member that has the result */
    VERDICT_ADOPT,    /* take over the result in its payload */
    VERDICT_ANNOUNCE, /* call round_announce */
    VERDICT_ADD       /* check the payload, and call round_add */
} round_verdict_t;

/*  Decides about a push that is no read. A member that waits for the result is noted. */
round_verdict_t round_take_push (round_t *self, const round_push_t *event);

/*  Prepares the round for contributions, with this roster if it has none. Returns false if there is
    no memory. The next three functions need it. */
bool round_enrol (round_t *self, quota_t *quota, const roster_t *roster);
/*  Adds a contribution, and retains its payload. Returns false if there is no memory. */
bool round_add (round_t *self, quota_t *quota, const chunk_push_t *push, const summand_t *summand,
                int64_t now_ns);
/*  Notes that a member waits for the others of its relay. Returns whether that was known. */
bool round_announce (round_t *self, const chunk_push_t *push);
/*  Notes that a member gets the result of this closed round, although it has not contributed. */
void round_await (round_t *self, const chunk_push_t *push);

/*  ---- progress ------------------------------------------------------------------------------- */

typedef enum {
    PROGRESS_WAIT,
    PROGRESS_GRACE,    /* there is a quorum: poll again at due_ns */
    PROGRESS_COMPLETE, /* compute the result, and call round_close */
    PROGRESS_DIVIDE,   /* a rank has ended without confirming the combined sum: as VERDICT_DIVIDE */
    PROGRESS_CORRUPT   /* not exactly one rank has sent the combined sum: refuse all */
} round_progress_t;

/*  tallies: of the chunk; may be NULL. */
round_progress_t round_poll (round_t *self, const round_terms_t *terms, const aggregation_t *job,
                             const tallies_t *tallies, int64_t now_ns);
/*  Returns the ranks that have ended, and of which no contribution is known to be here. */
size_t round_count_absent (const round_t *self);
void round_close (round_t *self);
/*  Makes a closed round open again, with its contributions. */
void round_reopen (round_t *self);
/*  Ends the round with its result. The members stay until round_clear, to get their answers. */
void round_finish (round_t *self);

/*  ---- members -------------------------------------------------------------------------------- */

/*  Continues with a newer roster of the same group, and drops what replaced members have sent; with
    is_deposed, what all members have sent that still run. Returns whether one of them was present. */
bool round_regroup (round_t *self, quota_t *quota, const roster_t *roster, bool is_deposed);
/*  Forgets all contributions, and the roster. */
void round_clear (round_t *self, quota_t *quota);
/*  Frees all that the round has, and makes it an open round. */
void round_free (round_t *self, quota_t *quota);

/*  ---- invariants ----------------------------------------------------------------------------- */

/*  Returns the invariant that the round violates, or NULL. */
const char *round_check (const round_t *self);
/*  Returns what it has taken from the quota. */
uint64_t round_count_bytes (const round_t *self);
