/*  contributor_series - what is remembered about a tensor between its calls

    Results. Other ranks may still need a result that this rank has, if a shard is lost before all
    ranks have got it. The results of the last two steps are kept as the payloads in which they
    arrived, so that costs no copy. If the program has lent its tensor, they are kept there instead.

    Limits. A program may use a new name in each step. So the names that were not used for the
    longest time lose their results and residuals if all tensors together exceed a budget. It has
    room for four of the largest tensor, and for twice those that are in use together. If a name
    returns after such a loss, the program needs more, and the budget grows. Beyond SERIES_MAX
    names, the oldest one is forgotten. Parameters stay, as they do on the aggregators.
*/
#pragma once

#include "actors/aggregator/contributor/base.h"
#include "actors/aggregator/cuda/module.h"
#include "actors/aggregator/profiler.h"
#include "actors/protocol/messages/data.h"

#include <sys/queue.h>

enum {
    KEPT_MAX = 2, /* steps whose results are kept */
    SERIES_MAX = 65536,
};
#define SERIES_BUDGET_BYTES ((uint64_t)512 << 20) /* at first; measured as float32 */

typedef struct {
    payload_t *payload;  /* or NULL */
    const void *loan;    /* NULL: none. Else the result is in this tensor of the program ... */
    size_t offset, size; /* ... at these bytes */
    uint8_t codec;
    bool there;
    bool is_leased; /* the payload may not leave this thread */
} kept_chunk_t;

/*  Results of a step. */
typedef struct {
    round_terms_t terms; /* its texts belong to the series */
    kept_chunk_t *chunks;
    size_t count;
} kept_t;

/*  What encoding has lost. */
typedef struct {
    float *data; /* NULL: nothing */
    uint64_t count, chunks;
    double *weights;           /* by chunk: what its elements are multiplied by; 0: nothing yet */
    const cuda_module_t *cuda; /* NULL: data is in main memory */
    int gpu;
} residual_t;

/*  What is remembered about an operation on a tensor. */
typedef struct series {
    int operation;
    char tensor[TENSOR_NAME_MAX + 1];
    int64_t shape[TENSOR_DIMENSIONS_MAX];
    uint64_t version;   /* of the parameters */
    bool has_version;   /* they were read */
    bool is_mixed;      /* the chunks of the program may have different versions */
    uint64_t last_step; /* the highest one that was completed, plus 1 */
    size_t open;        /* calls */
    size_t users;       /* calls, offers and loans that point to it */
    tensor_rounds_t rounds;
    residual_t residual, on_gpu;
    double weight; /* of the last call on a GPU; 0: there was none */
    bool has_sums; /* that call has sent encoded sums of several GPUs, and nothing else */
    kept_t kept[KEPT_MAX];
    base_t base; /* of merges, instead of results and a residual */

    /*  For the table only. */
    TAILQ_ENTRY (series) link;
    struct series_list *list;
    uint64_t bytes; /* of the tensor, as they count in the budget */
} series_t;

typedef struct {
    const void *data;
    series_t *series; /* whose results are there; or NULL */
} loan_t;

typedef struct {
    void *tree; /* for tsearch */
    /*  The one that was not used for the longest time is first. */
    TAILQ_HEAD (series_list, series) recent, stripped, parameters;
    size_t count;   /* of recent and stripped ones */
    uint64_t bytes; /* of recent ones */
    uint64_t budget;
    ARRAY (loan_t) loans;
} series_table_t;

void series_table_init (series_table_t *self);
void series_table_free (series_table_t *self);
/*  Returns the series of a call. It stays valid until the next use of the table, or while it has users. */
series_t *series_use (series_table_t *self, const round_terms_t *terms);

/*  Keeps the result of a chunk, in case a shard loses it. Retains its payload. */
void series_keep (series_t *series, const round_terms_t *terms, uint64_t chunk, uint64_t chunks,
                  const kept_chunk_t *result);
/*  Returns the kept result that a shard asks for, and sets its codec in push; or NULL. */
payload_t *series_load_kept (const series_t *series, chunk_push_t *push);
typedef void (series_offer_fn) (void *owner, series_t *series, const chunk_push_t *push);
/*  Calls offer for each kept result of a part, and for each of its chunks in a base. */
void series_list_kept (const series_table_t *self, size_t part, size_t parts,
                       series_offer_fn *offer, void *owner);

/*  Makes an array the base of a series, and of no other one. */
void series_begin_base (series_table_t *self, series_t *series, const float *data,
                        const round_terms_t *terms, uint64_t chunk_bytes);

/*  The program lends the tensor at this address, or takes it or a base back: see nexus_lend. */
void series_lend (series_table_t *self, const void *data);
void series_reclaim (series_table_t *self, const void *data);
/*  A call will write to this address. Returns whether its results may be kept there. */
bool series_use_loan (series_table_t *self, series_t *series, const void *data);

/*  Records the weight of a chunk that is encoded now. Returns the factor for its residual: in a mean, what was
    lost counts with the weight of the contribution that carries it. */
double residual_reweigh (residual_t *self, const round_terms_t *terms, uint64_t chunk,
                         double weight);
void residual_free (residual_t *self);
