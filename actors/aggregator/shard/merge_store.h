/*  merge_store - the tensors of elastic merges, and their memory

        store -> tensors (a name in one timeline) -> chunks (those of this part)

    The *state* of a chunk is the same on both copies, and changes only by a step (merge_math.h).
    The rest of a chunk exists only at the copy in use. Contributions are added as they arrive, so
    a chunk has a fixed number of arrays, however many ranks there are. All but the parameters and the
    mean of a proposal may be spilled (spilling.h).
*/
#pragma once

#include "actors/aggregator/shard/merge_round.h"
#include "actors/aggregator/shard/part.h"
#include "actors/protocol/rules/kept_changes.h"

enum { MERGE_TENSORS_MAX = 1024 };

/*  The sum of weight * difference over some contributions. */
typedef struct {
    payload_t *data; /* NULL: all 0 */
    double weight;
} weighted_sum_t;

/*  An encoded change, and the chunk_hash of the parameters to which it applies. */
typedef struct {
    payload_t *payload;
    uint64_t hash;
} change_t;

typedef struct {
    uint64_t stamp;        /* names this state */
    payload_t *parameters; /* NULL: there is no state */
    uint64_t version;
    uint64_t hash; /* of the parameters; 0: not computed yet */
    uint64_t first_version; /* that a rank has given */
    uint64_t round;         /* the last one that was closed */
    bool restored;          /* it was read from disk, and no step has followed */
    payload_t *moments;     /* of the optimizer; NULL: all 0 */
    size_t moment_arrays;
    payload_t *residual; /* what encoded changes have lost; NULL: nothing */
    weighted_sum_t late; /* counts in the next round */
    /*  Those that have led to this version, the oldest first. They are smaller than the parameters. */
    change_t changes[KEPT_CHANGES_MAX];
    size_t change_count;
    data_codec_t change_codec;
} chunk_state_t;

/*  A step that waits for the other copy. */
typedef struct {
    uint64_t stamp; /* of the state after it; 0: there is no step */
    merge_step_t step;
    payload_t *mean; /* or NULL */
} proposal_t;

/*  Where a message of the other copy stands among its messages. */
typedef struct {
    uint64_t start, serial;
} message_order_t;

typedef enum { COPY_UNKNOWN, COPY_LACKS, COPY_HAS } copy_knowledge_t;

typedef struct merged_tensor merged_tensor_t;
typedef struct merged_chunk merged_chunk_t;

struct merged_chunk {
    merged_tensor_t *tensor;
    uint64_t number; /* in its tensor */
    size_t count;    /* elements */
    chunk_state_t state;
    merge_round_t round;   /* its tallies belong to the state */
    message_order_t order; /* of the last message about it */
    uint64_t bytes;        /* as the quota counts them */

    /*  Of the copy in use: */
    weighted_sum_t open, late; /* of the seats in these stages */
    payload_t *mean_residual;  /* what encoded means have lost; NULL: nothing */
    bool avoids_int2;          /* a contribution since the last round has not wanted it */
    proposal_t proposal;
    ARRAY (asker_t) readers; /* they wait until the other copy has the state */
    copy_knowledge_t copy;   /* whether it has */
    transfer_t *transfer;    /* to the other copy; or NULL */
    int64_t transfer_ns;     /* when that began */
    bool is_busy;
    TAILQ_ENTRY (merged_chunk) busy, uncopied;
};

struct merged_tensor {
    char name[TENSOR_NAME_MAX + 1];
    int64_t shape;
    round_terms_t terms;   /* name, size and timeline; the last codec that is not int2 */
    message_order_t order; /* of the message that has brought this timeline */
    bool is_offered;       /* a rank has offered a chunk that was wanted */
    absences_t absences;
    tensor_rounds_t rounds;
    size_t count;
    merged_chunk_t *chunks[]; /* by chunk / parts; NULL: it has no state */
};

typedef struct {
    part_t *part;
    ARRAY (merged_tensor_t *) tensors;
    TAILQ_HEAD (, merged_chunk) busy;     /* ranks wait for them */
    TAILQ_HEAD (, merged_chunk) uncopied; /* the other copy is not known to have their state */
} merge_store_t;

/*  The store must not move afterwards. */
void merge_store_init (merge_store_t *self, part_t *part);
/*  Frees all tensors. The store stays usable. */
void merge_store_clear (merge_store_t *self);

/*  Returns the tensor with the name of the terms, in any timeline; or NULL. */
merged_tensor_t *merge_store_find (const merge_store_t *self, const round_terms_t *terms);
/*  Adds a tensor without chunks, and frees the one that had its name. Returns NULL with an error if
    there is no room. */
merged_tensor_t *merge_store_add (merge_store_t *self, const round_terms_t *terms,
                                  nexus_error_t *error);
/*  Returns a chunk, or NULL. Accepts NULL. */
merged_chunk_t *merge_store_find_chunk (const merge_store_t *self, const merged_tensor_t *tensor,
                                        uint64_t number);
/*  Returns the chunk with nothing but its readers; adds it if needed. The caller gives it a state. */
merged_chunk_t *merge_store_renew_chunk (merge_store_t *self, merged_tensor_t *tensor,
                                         uint64_t number);

typedef struct {
    size_t tensor, local;
} merge_cursor_t;
/*  Returns the next chunk of the store, or NULL. A cursor begins all zero. */
merged_chunk_t *merge_store_next (const merge_store_t *self, merge_cursor_t *cursor);

/*  Spills the arrays of a chunk, counts its memory, and lists it if ranks wait for it. Call it after
    each change. */
void merge_store_settle (merge_store_t *self, merged_chunk_t *chunk);
/*  Records whether the other copy has the state. Stops the transfer to it. */
void merge_store_set_copy (merge_store_t *self, merged_chunk_t *chunk, copy_knowledge_t copy);
/*  Forgets the contributions that are not in the state. */
void merge_store_abandon (merge_store_t *self, merged_chunk_t *chunk);

void weighted_sum_free (weighted_sum_t *self);
void proposal_free (proposal_t *self);

/*  Returns the invariant that the store violates, or NULL. Reads everything. */
const char *merge_store_check (const merge_store_t *self);
