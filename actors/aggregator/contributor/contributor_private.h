/*  contributor_private - what the files of the contributor share

    contributor.c            its life: the view, joining, leaving
    contributor_calls.c      open calls: chunks on their way, results
    contributor_payloads.c   the form in which data travels: shared memory, encoded, or as it is
    contributor_gpu.c        tensors on GPUs: copied, encoded and decoded there in the background
    contributor_sum.c        the GPUs of a worker add their contributions first
    contributor_series.c     what is remembered about a tensor between its calls
    contributor_metrics.c    metric values and measurements on their way to the agent
*/
#pragma once

#include "actors/aggregator/codec_auto.h"
#include "actors/aggregator/contributor/contributor.h"
#include "actors/aggregator/contributor/deadlines.h"
#include "actors/aggregator/level.h"
#include "actors/aggregator/profiler.h"
#include "actors/aggregator/uplink.h"

#include <stdatomic.h>

enum {
    POINTS_MAX = 1024,
    KEPT_MAX = 2,    /* steps whose results are kept */
    FLIGHTS_MIN = 4, /* chunks that each call may have on their way, so that none blocks another */
};
#define WINDOW_BYTES ((uint64_t)32 << 20) /* of all calls */
#define LEAVE_STEP   UINT64_MAX           /* the barrier of ranks that leave */

/*  Results of a step, as they arrived. */
typedef struct {
    round_terms_t terms; /* its texts belong to the series */
    struct {
        payload_t *payload; /* or NULL */
        uint8_t codec;
        bool there;
    } * chunks;
    size_t count;
} kept_t;

/*  What encoding on a GPU has lost. */
typedef struct {
    const cuda_module_t *cuda;
    int gpu;
    float *data; /* in its memory; NULL: nothing */
    uint64_t count;
} gpu_residual_t;

/*  What is remembered about an operation on a tensor. */
typedef struct {
    int operation;
    char tensor[TENSOR_NAME_MAX + 1];
    int64_t shape[TENSOR_DIMENSIONS_MAX];
    uint64_t version;   /* of the parameters */
    bool has_version;   /* they were read */
    bool is_mixed;      /* the chunks of the program may have different versions */
    uint64_t last_step; /* the highest one that was completed, plus 1 */
    size_t open;        /* calls */
    tensor_rounds_t rounds;
    float *residual;       /* what encoding has lost; NULL: nothing */
    uint64_t count;        /* elements of residual */
    gpu_residual_t on_gpu; /* the same for tensors on a GPU */
    kept_t kept[KEPT_MAX];
} series_t;

/*  A call that is open. */
typedef struct {
    contributor_call_t *call;
    series_t *series;
    uint64_t order; /* in which it was started */
    uint64_t chunks;
    uint64_t next;    /* the first chunk that was not sent, or not offered for a sum */
    uint64_t flights; /* on their way */
    uint64_t done;
    uint64_t missing;        /* chunks of which a shard has no parameters (yet) */
    uint64_t oldest, newest; /* steps of the results */
    uint64_t reading;        /* of a call that reads: 0 the newest version; else a version + 1 */
    uint64_t *versions;      /* of such a call: by chunk, plus 1; 0: there are none yet */
    bool *restored;          /* of such a call, by chunk: the version was read from disk */
    size_t on_gpu;           /* works of GPUs for this call that are not done */
    int64_t ended_ns;        /* 0: the call is open. Otherwise it waits for them only */
    bool begun;              /* sums_pump has decided about it */
    bool awaits_input;       /* the program's stream may still write it */
    uint64_t combined;       /* as in its pushes; 0: this rank contributes alone */
    size_t segments;         /* that were offered for a sum, and are not added yet */
    bool has_sent_sums;
    bool *settled;           /* by chunk: there is a result. NULL: it was never combined */
    float *first; /* of such a call: the program's parameters, if rank 0 may need them again */
    int64_t progress_ns;
} open_t;

/*  A chunk on its way. */
typedef struct {
    open_t *open; /* NULL: a result that a shard may need */
    series_t *series;
    uint64_t chunk;
    void *staged;       /* the data in shared memory, if it was copied there */
    payload_t *payload; /* the data to be sent; NULL: not made yet */
    uint8_t codec;
    int64_t begun_ns;
    bool is_lent; /* an aggregator may read the payload in shared memory */
} flight_t;

typedef struct {
    char name[64];
    uint64_t step;
    double value;
    int64_t time_ms;
    int64_t reported_at;
} point_t;

/*  What the communicator has reported last. */
typedef struct {
    char waits_for[300]; /* "": it has no open call */
    int64_t progress_ns;
    tensor_rounds_t rounds;
} communicator_state_t;

typedef struct gpus gpus_t;
typedef struct sums sums_t;

typedef struct {
    const contributor_args_t *args;
    address_t agent;
    arena_t arena; /* of the view */
    group_view_t view;
    bool has_view;
    bool replaced;         /* another attempt of this rank runs */
    uplink_t up;           /* a peer for each part */
    record_key_t *dialled; /* by part */

    message_t *join;
    int64_t join_since_ns, join_ms;
    deadlines_t deadlines;
    communicator_state_t communicator;
    int64_t asked_at; /* when the view was asked for last */
    message_t *leave;
    contributor_call_t leaving; /* the barrier */
    bool leave_flushes;
    int64_t leave_until;

    codec_auto_t encoding; /* on the way to other workers */
    gpus_t *gpus;          /* NULL: no tensor was on a GPU */
    sums_t *sums;
    ARRAY (series_t *) series;
    ARRAY (open_t *) open;  /* by priority, then in the order of their start */
    ARRAY (open_t *) ended; /* calls that GPUs still work for */
    uint64_t orders;
    bool failed;        /* the last call */
    uint64_t succeeded; /* calls */

    point_t points[POINTS_MAX];
    size_t point_count;
    size_t points_sent;
    uint64_t metrics_request; /* 0: none */
    int64_t metrics_at;
    uint64_t traffic_told;

    profiler_t profiler;
    int64_t open_since_ns, open_ns; /* while calls were open */
    uint64_t profile_told;          /* the last measurement that the agent has */
    bool stall_told;
    int64_t profile_at;
} contributor_t;

/*  ---- contributor.c -------------------------------------------------------------------------- */

void contributor_ask_view (contributor_t *self, context_t *ctx);
/*  Writes what the group waits for: "rank 2 (not running)". */
void contributor_waits_for (const contributor_t *self, const open_t *open, char text[300]);

/*  ---- contributor_calls.c -------------------------------------------------------------------- */

void contributor_start_call (contributor_t *self, context_t *ctx, contributor_call_t *call);
/*  Returns how long the program has waited for calls since its start. */
int64_t contributor_blocked_ns (const contributor_t *self);
/*  Returns the log for lines that say why the rank waits. */
log_t *contributor_notices (const contributor_t *self, const context_t *ctx);
/*  Sends what may be sent. */
void contributor_pump_calls (contributor_t *self, context_t *ctx);
/*  Ends calls that have waited too long. */
void contributor_check_calls (contributor_t *self, context_t *ctx);
void contributor_fail_calls (contributor_t *self, context_t *ctx, nexus_code_t code,
                             const char *text);
void contributor_fail_call (contributor_t *self, context_t *ctx, open_t *open, nexus_code_t code,
                            const char *text);
/*  A GPU has done what it had to do for a call. Returns whether the call is open; otherwise it is not valid any
    more. */
bool contributor_end_work (contributor_t *self, context_t *ctx, open_t *open);
/*  Sends a contribution that has come from a GPU. */
void contributor_send_fetched (contributor_t *self, context_t *ctx, flight_t *flight,
                               const chunk_push_t *push);
/*  Sends the sum of a chunk over the ranks of this worker. It is on the GPU of the stream. */
void contributor_send_sum (contributor_t *self, context_t *ctx, open_t *open, uint64_t chunk,
                           cuda_stream_t *stream, const void *sum, data_codec_t codec);
/*  Tells the relay that this rank waits for the other ranks of its worker, to add the call with them. */
void contributor_announce (contributor_t *self, context_t *ctx, open_t *open);
/*  Says that the contribution to a chunk is in the sum that another rank sends. */
void contributor_send_share (contributor_t *self, context_t *ctx, open_t *open, uint64_t chunk);
/*  Ends a transfer of a contribution without a result. */
void contributor_cancel_flight (contributor_t *self, transfer_t *transfer);
/*  Continues after a result was written, or could not be (rc -1). */
void contributor_complete_result (contributor_t *self, context_t *ctx, flight_t *flight,
                                  const chunk_result_t *result, payload_t *payload, int rc);
extern const uplink_events_t contributor_events;

/*  ---- contributor_payloads.c ----------------------------------------------------------------- */

/*  Returns the contribution of a flight, and describes it in push: a payload, or a place in shared
    memory. */
payload_t *payloads_load (contributor_t *self, const transfer_t *transfer, flight_t *flight,
                          chunk_push_t *push);
/*  Writes a result into the output of the call. Returns -1 if it is not valid. */
int payloads_store (contributor_t *self, const flight_t *flight, const chunk_result_t *result,
                    const payload_t *payload);
/*  Returns a copy of a result in shared memory. */
payload_t *payloads_copy_result (const contributor_t *self, const chunk_result_t *result);
/*  Return the first element of a chunk, and how many it has. */
uint64_t payloads_first_element (const contributor_t *self, const flight_t *flight);
size_t payloads_count (const contributor_t *self, const flight_t *flight);
/*  Returns the data that this rank contributes, or NULL if it gives none. */
const uint8_t *payloads_find_data (const contributor_t *self, const flight_t *flight);
/*  Returns the codec that has the form of the tensor's own type; CODEC_NONE if the contribution must be converted or
    weighted. */
data_codec_t payloads_own_codec (const contributor_call_t *call);
/*  Returns the seed for encoding a chunk. */
uint64_t payloads_seed (const contributor_t *self, const flight_t *flight);
/*  Returns whether one rank sends the data that all get. */
bool payloads_are_copied (const round_terms_t *terms);
/*  Frees a flight, with its memory. */
void payloads_free_flight (contributor_t *self, flight_t *flight);

/*  ---- contributor_gpu.c ---------------------------------------------------------------------- */

/*  Begins to copy a contribution from a GPU. When it is there, contributor_send_fetched is called. Returns false if
    nothing that it needs is on a GPU. verified: the parameters whose hash goes into the push; or NULL. */
bool gpus_fetch (contributor_t *self, context_t *ctx, flight_t *flight, const chunk_push_t *push,
                 const float *verified);
/*  Does the same with a sum that this GPU has computed. */
void gpus_fetch_sum (contributor_t *self, context_t *ctx, flight_t *flight,
                     const chunk_push_t *push, cuda_stream_t *stream, const void *sum,
                     data_codec_t codec);
/*  Begins to write a result to a GPU. Then contributor_complete_result is called. Returns false if the output is not
    on a GPU. */
bool gpus_store (contributor_t *self, context_t *ctx, flight_t *flight,
                 const chunk_result_t *result, payload_t *payload);
/*  Copies all of a tensor between a GPU and main memory, in the order of the results. */
void gpus_copy (contributor_t *self, context_t *ctx, open_t *open, void *to, const void *from);
/*  Continues with what GPUs have done. */
void gpus_take_done (contributor_t *self, context_t *ctx);
/*  Fails all calls that wait for a GPU. */
void gpus_abandon (contributor_t *self, context_t *ctx, const nexus_error_t *error);
/*  Returns the bytes that are on their way from GPUs. */
size_t gpus_fetching (const contributor_t *self);
void gpus_free_residual (gpu_residual_t *residual);
/*  Waits until the GPUs have done all work. */
void gpus_stop (contributor_t *self, context_t *ctx);

/*  ---- contributor_sum.c ---------------------------------------------------------------------- */

void sums_start (contributor_t *self, context_t *ctx);
void sums_stop (contributor_t *self, context_t *ctx);
void sums_set_view (contributor_t *self, context_t *ctx, const level_t *level);
/*  Returns true if the GPUs of this worker add the call first, and offers as much of it as the window allows. Its
    chunks are then sent from here, until open->combined becomes 0. Nothing may read the input while
    open->awaits_input is set. */
bool sums_pump (contributor_t *self, context_t *ctx, open_t *open);
/*  Forgets a call that ends. */
void sums_forget (contributor_t *self, open_t *open);
/*  Handles the answer to a contribution. Returns false if the call does not need it. */
bool sums_take_answer (contributor_t *self, const transfer_t *transfer,
                       const chunk_result_t *result);
void sums_take_order (contributor_t *self, context_t *ctx, const sum_order_t *order);
/*  Continues with what GPUs have done. */
void sums_take_done (contributor_t *self, context_t *ctx);
void sums_tick (contributor_t *self, context_t *ctx);

/*  ---- contributor_series.c ------------------------------------------------------------------- */

series_t *series_find_or_add (contributor_t *self, const round_terms_t *terms);
/*  Keeps the result of a chunk, in case a shard loses it. */
void series_keep (series_t *series, const round_terms_t *terms, uint64_t chunk, uint64_t chunks,
                  const chunk_result_t *result, payload_t *payload);
/*  Tells a new shard which results this rank still has. */
void series_offer (contributor_t *self, context_t *ctx, size_t part);
/*  Returns the kept result that a shard asks for, or NULL. */
payload_t *series_load_kept (const series_t *series, const transfer_t *transfer,
                             chunk_push_t *push);
void series_free_all (contributor_t *self);

/*  ---- contributor_metrics.c ------------------------------------------------------------------ */

void metrics_report (contributor_t *self, context_t *ctx, const contributor_report_t *report);
void metrics_take_progress (contributor_t *self, context_t *ctx, const exchange_progress_t *report);
void metrics_flush (contributor_t *self, context_t *ctx);
void metrics_answer (contributor_t *self, const message_t *message);
bool metrics_delivered (const contributor_t *self);
/*  Sends the agent the last measurement, if it is new, and whether the calls make progress. */
void metrics_send_profile (contributor_t *self, context_t *ctx);
