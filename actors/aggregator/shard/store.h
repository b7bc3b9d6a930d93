/*  store - the rounds that are open or kept, and their memory

        store -> series (an operation on a tensor) -> steps -> rounds (the chunks of this part)

    A series keeps its last results for ranks that restart. The store keeps all parameters, and the
    series of the last NAMES_KEPT other names. It remembers what it has dropped, so that a round
    which is repeated too late fails instead of giving another result.

    No context and no clock.
*/
#pragma once

#include "actors/aggregator/profiler.h"
#include "actors/aggregator/shard/round.h"
#include "actors/aggregator/uplink.h"
#include "storage/spill.h"

#include <sys/queue.h>

enum {
    STEPS_MAX = 10,     /* of a series: those that are kept, and those that are open */
    BLOCK_ROUNDS = 256, /* are allocated together, with the first push about one of them */
    NAMES_KEPT = 16384, /* series of collectives; more only while they have open rounds */
};

/*  A step of a series. */
typedef struct {
    round_terms_t terms;
    arena_t arena;     /* of terms and fault */
    const char *fault; /* how the ranks' calls differ; NULL: they agree */
    int64_t fault_ns;  /* when that is forgotten, so that the calls can be repeated */
    size_t ranks;      /* of its group */
    size_t count;      /* chunks of this part */
    size_t done;       /* of them */
    uint64_t bytes;    /* of their results */
    uint64_t spilled;  /* of these bytes */
    round_t *blocks[]; /* by chunk / parts / BLOCK_ROUNDS; NULL: no push was about them */
} step_t;

/*  With a quorum: a gradient that has missed its update (lates.h). */
typedef struct {
    size_t member;
    summand_t summand;
    /*  Of the copy in use: */
    uint64_t ticket; /* of the push; 0: it is answered */
    bool has_base;
    bool is_copied;       /* the other copy has it */
    transfer_t *transfer; /* to that copy; or NULL */
    int64_t due_ns;       /* when the rank is answered without that copy */
} late_t;

/*  Arrays of floats, which may be spilled (spilling.h). NULL stands for all 0. */
enum {
    SLOT_STATE,        /* of the optimizer */
    SLOT_RESIDUAL,     /* what encoded results have lost so far */
    SLOT_SUM_RESIDUAL, /* the same of round->reduced */
    SLOT_ARRAYS
};

/*  What a chunk of parameters has beyond the parameters themselves. */
typedef struct {
    payload_t *arrays[SLOT_ARRAYS];
    uint64_t bytes;    /* of them, as the quota counts them */
    double sum_weight; /* of the sum that has left its residual */
    uint64_t copied;   /* the step that the other copy has, plus 1 */
    bool has_base;     /* it has the parameters of the version before */
    bool copying;      /* it is on its way there */
    tallies_t tallies;
    ARRAY (late_t) lates;
} slot_t;

/*  Most blocks of a series are empty if a rank only claims that its tensor is large. */
typedef struct {
    ARRAY (slot_t) slots;
} slot_block_t;

/*  The rounds of one operation on one tensor. */
typedef struct series series_t;
struct series {
    TAILQ_ENTRY (series) order; /* by the begin of the last step */
    series_t *next;             /* in its bucket */
    uint64_t hash;              /* of operation and tensor */
    uint64_t number;            /* so many series were added before it */
    int operation;
    char tensor[TENSOR_NAME_MAX + 1];
    ARRAY (slot_block_t) blocks; /* by chunk / parts / BLOCK_ROUNDS */
    step_t *steps[STEPS_MAX];    /* ascending */
    size_t step_count;
    uint64_t forgotten; /* results of steps below this one may have been dropped */
    size_t absent;      /* ranks that have ended, and are missing in all results ... */
    uint64_t since;     /* ... from this step on */
    bool is_first;      /* of a relay: a push has had that flag */
    tensor_rounds_t rounds;
};

/*  A chunk of a series, as functions pass it on. If round is NULL, it stands for none. */
typedef struct {
    series_t *series;
    step_t *step;
    size_t local; /* chunk / parts */
    round_t *round;
} place_t;

typedef struct {
    size_t part, parts;
    uint64_t chunk_bytes;
    uint64_t bytes_max;
    /*  Called before a step is freed. */
    void (*forget) (void *owner, const step_t *step);
    void *owner;
} store_args_t;

typedef struct {
    store_args_t args;
    size_t ranks; /* of the view: the group of a new step whose terms name none */
    quota_t quota;
    TAILQ_HEAD (, series) all;
    ARRAY (series_t *) buckets;
    uint64_t merged_bytes;     /* of the quota: what merge_store.h or a collector holds */
    size_t count, collectives; /* series; those that are not parameters */
    size_t lates;              /* in all slots */
    uint64_t added;            /* series so far */
    uint64_t versions;         /* chunks of parameters that were finished so far */
    uint8_t *dropped;          /* a Bloom filter of the series that were dropped; or NULL */
    bool lacks_disk;           /* an array could not be spilled */
    bool keeps_steps;          /* during store_visit_open */
} store_t;

/*  The store must not move afterwards. */
void store_init (store_t *self, const store_args_t *args);
void store_free (store_t *self);
/*  Frees all parameters. */
void store_free_updates (store_t *self);
/*  Sets the error for memory that the quota has refused. */
void store_refuse_memory (const store_t *self, nexus_error_t *error);

/* NOLINTBEGIN(bugprone-macro-parentheses): the argument is the name of a new variable */
#define STORE_EACH_SERIES(series, store)                         \
    for (series_t *series = TAILQ_FIRST (&(store)->all); series; \
         series = TAILQ_NEXT (series, order))
/* NOLINTEND(bugprone-macro-parentheses) */

/*  ---- finding a round ------------------------------------------------------------------------ */

/*  Finds the place of a chunk; creates it if create is set. Returns false if there is none; with an
    error if it cannot be created. Creating may free other steps and series. */
bool store_find (store_t *self, const round_terms_t *terms, uint64_t chunk, bool create,
                 place_t *ret_place, nexus_error_t *error);
/*  Returns the rounds of an operation on a tensor, or NULL. */
series_t *store_find_series (const store_t *self, const round_terms_t *terms);
/*  Returns the number of a place's chunk in its tensor, and its elements. */
uint64_t store_chunk (const store_t *self, const place_t *place);
size_t store_elements (const store_t *self, const place_t *place);

/*  Returns a chunk in this step. */
place_t series_place (series_t *series, uint64_t step, size_t local);
/*  Returns the newest result of a chunk. Accepts NULL. */
place_t series_newest (series_t *series, size_t local);
/*  Returns the parameters before this update, which may be spilled; NULL if they are not kept here. */
payload_t *series_find_base (const place_t *place);
/*  Returns a round, or NULL if no push was about it. */
round_t *step_find_round (const step_t *step, size_t local);
/*  Returns the first such round from *local on, and sets *local to it; or NULL. */
round_t *step_next_round (const step_t *step, size_t *local);

/*  Calls visit for each round that has contributions, and then removes steps that are not needed. */
typedef void (store_visit_fn) (void *owner, context_t *ctx, const place_t *place);
void store_visit_open (store_t *self, int64_t now_ns, store_visit_fn *visit, void *owner,
                       context_t *ctx);

/*  ---- slots ---------------------------------------------------------------------------------- */

slot_t *series_slot (series_t *series, size_t local);
/*  Returns the first slot from *local on, and sets *local to it; or NULL. */
slot_t *series_next_slot (const series_t *series, size_t *local);
/*  Frees what the slot has, except its late gradients. */
void store_clear_slot (store_t *self, slot_t *slot);
/*  Counts the memory of its arrays anew. */
void store_count_slot (store_t *self, slot_t *slot);
void store_remove_late (store_t *self, slot_t *slot, size_t i);
/*  Returns the tally of a member; adds it if needed. */
tally_t *slot_tally (slot_t *self, size_t member);

/*  ---- results -------------------------------------------------------------------------------- */

/*  Ends a round with the result that it has, and counts the memory of that. */
void store_finish (store_t *self, const place_t *place);
/*  Reports that the result of a round that is done has been spilled. */
void store_count_spilled (store_t *self, const place_t *place);
/*  Returns false if this complete round may repeat one whose result was dropped, and lacks ranks
    that took part then. Otherwise notes which ranks it lacks. */
bool series_admit_result (const place_t *place);
/*  Lets the next store_trim forget that calls have differed, so that they can be repeated. */
void store_expire_faults (store_t *self);
/*  Removes steps that are no longer needed. */
void store_trim (store_t *self, series_t *series, int64_t now_ns);
/*  Frees what was read from disk of a chunk, if no update has followed. */
void store_drop_restored (store_t *self, series_t *series, size_t local);

/*  Returns the invariant that the store or one of its rounds violates, or NULL. Reads everything. */
const char *store_check (const store_t *self);
