/*  exchange - the open calls of a rank, and its way to the aggregators

    The state on which the parts of the contributor work. Each part calls only those below it:

    contributor           its life: the view, joining, leaving
    contributor_metrics   metric values and measurements on their way to the agent
    contributor_calls     starts calls, takes their results, ends them
    contributor_merge     calls on a base, and its chunks for a shard that has lost them
    contributor_first     a base that has the first parameters already, in part or as a whole
    contributor_sum       the GPUs of a worker add their contributions first
    contributor_gpu       tensors on GPUs: copied, encoded and decoded there in the background
    contributor_payloads  the form in which data travels: shared memory, encoded, or as it is
    exchange              calls and their chunks on the way
    contributor_series, base, deadlines, window
                          know nothing of the others
*/
#pragma once

#include "actors/aggregator/codec_auto.h"
#include "actors/aggregator/contributor/contributor.h"
#include "actors/aggregator/contributor/contributor_series.h"
#include "actors/aggregator/contributor/deadlines.h"
#include "actors/aggregator/contributor/window.h"
#include "actors/aggregator/uplink.h"

#include <stdatomic.h>

/*  Chunks that each call may have on their way, so that none blocks another. */
enum { FLIGHTS_MIN = 4 };
#define LEAVE_STEP UINT64_MAX /* the barrier of ranks that leave */

/*  A call that is open. */
typedef struct {
    contributor_call_t *call;
    series_t *series;
    uint64_t order; /* in which it was started */
    uint64_t chunks;
    uint64_t next;    /* the first chunk that was not sent, or not offered for a sum */
    push_mode_t mode; /* of the chunks from there on */
    uint64_t flights; /* on their way */
    uint64_t done;
    uint64_t missing;        /* chunks of which a shard has no parameters (yet) */
    uint64_t oldest, newest; /* steps of the results */
    uint64_t reading;        /* of a call that reads: 0 the newest version; else a version + 1 */
    uint64_t *versions;      /* of such a call: by chunk, plus 1; 0: there are none yet */
    bool *restored;          /* of such a call, by chunk: the version was read from disk */
    bool *known;             /* of such a call, by chunk: the base has version 0; or NULL */
    size_t on_gpu;           /* works of GPUs for this call that are not done */
    int64_t ended_ns;        /* 0: the call is open. Otherwise it waits for them only */
    bool begun;              /* sums_pump has decided about it */
    bool awaits_input;       /* the program's stream may still write it */
    uint64_t combined;       /* as in its pushes; 0: this rank contributes alone */
    size_t segments;         /* that were offered for a sum, and are not added yet */
    bool has_sent_sums;
    bool is_plain; /* its GPU has had no memory to encode it */
    bool has_loan; /* its results are kept in its output */
    bool *settled; /* by chunk: there is a result. NULL: it was never combined */
    float *first;  /* of such a call: the program's parameters, if rank 0 may need them again */
    int64_t progress_ns;
    int64_t missing_ns; /* of a call that only reads: since then, all answers are "missing" */
    int64_t unhindered_ns; /* of a merge: when its last answer would have come without other ranks */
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
    uint64_t delivered; /* window_t.delivered then */
    bool is_lent;       /* an aggregator may read the payload in shared memory */
    bool offers_base;   /* a chunk of the series' base ... */
    bool is_wanted;     /* ... that the shard has asked for */
    int64_t given_ns;   /* when it was sent last; 0: never */
} flight_t;

typedef struct gpus gpus_t;
typedef struct sums sums_t;

typedef struct {
    const contributor_args_t *args;
    address_t agent;
    group_view_t view;
    bool has_view;
    model_size_t model;    /* the largest one that the program has announced */
    int64_t asked_at;      /* when the view was asked for last */
    const char *dismissal; /* why this process is no member any more; NULL: it is one */
    deadlines_t deadlines;
    int64_t lacked_ranks_ns; /* when an elastic job lacked ranks for an update last */

    uplink_t up; /* peers by part: its shard; then its collector; then its second copy on this worker */
    window_t window;
    size_t fetching;       /* bytes that are on their way from GPUs */
    size_t giving;         /* chunks of bases that are on their way to a shard */
    int64_t gave_ns;       /* when one of them has arrived last */
    codec_auto_t encoding; /* on the way to other workers */
    gpus_t *gpus;          /* NULL: no tensor was on a GPU */
    sums_t *sums;

    size_t leased; /* bytes of results that the worker keeps in shared memory for this rank */

    series_table_t series;
    ARRAY (open_t *) open;  /* by priority, then in the order of their start */
    ARRAY (open_t *) ended; /* calls that GPUs still work for */
    uint64_t orders;
    bool failed;        /* the last call */
    uint64_t succeeded; /* calls */
    profiler_t profiler;
    int64_t open_since_ns, open_ns; /* while calls were open */
} exchange_t;

void exchange_ask_view (exchange_t *self, context_t *ctx);
/*  Returns how many ranks an elastic job lacks for gang.min. */
size_t exchange_count_missing_ranks (const exchange_t *self);
/*  Writes what the group waits for: "rank 2 (not running)". open may be NULL. */
void exchange_describe_wait (const exchange_t *self, const open_t *open, char text[300]);
/*  Returns the log for lines that say why the rank waits. */
log_t *exchange_notices (const exchange_t *self, const context_t *ctx);
/*  Returns how long the program has waited for calls since its start. */
int64_t exchange_blocked_ns (const exchange_t *self);

/*  ---- calls ---------------------------------------------------------------------------------- */

/*  Returns whether the call is the barrier of a rank that leaves. */
bool exchange_is_leaving (const contributor_call_t *call);
void exchange_add_call (exchange_t *self, context_t *ctx, open_t *open);
/*  Ends a call and its transfers. The program is told, and open is freed, when no GPU works for it. */
void exchange_end_call (exchange_t *self, context_t *ctx, open_t *open);
/*  A GPU has done what it had to do for a call. Returns whether the call is open; otherwise it is not valid any
    more. */
bool exchange_end_work (exchange_t *self, context_t *ctx, open_t *open);
/*  Tells the program about ended calls for which a GPU has been busy for too long. */
void exchange_check_ended (const exchange_t *self, context_t *ctx);
/*  The program takes back a lent tensor. Open calls keep copies from now on. */
void exchange_reclaim (exchange_t *self, const void *data);

/*  ---- chunks --------------------------------------------------------------------------------- */

/*  Returns whether the window has room, beside so many bytes that will be sent. */
bool exchange_has_room (const exchange_t *self, uint64_t reserved);
/*  Returns whether the next hop of a chunk is on another worker. */
bool exchange_is_remote (const exchange_t *self, uint64_t chunk);
/*  Return the first element of a chunk, and how many it has. */
uint64_t exchange_first_element (const exchange_t *self, const flight_t *flight);
size_t exchange_count (const exchange_t *self, const flight_t *flight);

flight_t *exchange_new_flight (const exchange_t *self, context_t *ctx, open_t *open, uint64_t chunk,
                               push_mode_t mode, chunk_push_t *ret_push);
/*  Afterwards no link reads the flight's part of the program's tensor. */
void exchange_end_loan (flight_t *flight);
/*  Frees a flight, with its memory. */
void exchange_free_flight (exchange_t *self, flight_t *flight);
/*  Sends a chunk with data. It takes room in the window. */
void exchange_send (exchange_t *self, context_t *ctx, flight_t *flight, const chunk_push_t *push);
/*  Sends a push that takes no room. */
void exchange_send_empty (exchange_t *self, context_t *ctx, flight_t *flight,
                          const chunk_push_t *push);
/*  Ends the transfers of a call without a result: all, or only its announcement. */
void exchange_cancel_flights (exchange_t *self, open_t *open, bool all);
