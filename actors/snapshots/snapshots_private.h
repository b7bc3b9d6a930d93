/*  snapshots_private - the state of the snapshots actor, shared by its files

        snapshots.c  the behaviour; makes snapshots and compacts the log
        serve.c      sends snapshots
        fetch.c      fetches a snapshot
*/
#pragma once

#include "actors/snapshots/snapshots.h"

enum { CHUNK_MAX = 65536 };

/*  ---- serve.c ------------------------------------------------------------------------- */

enum { SERVE_WAITING_MAX = 64, SERVE_READERS_MAX = 16 };

/*  A reader of a snapshot, and the time of its last request. */
typedef struct {
    address_t who;
    uint64_t index;
    int64_t last_ns;
} serve_reader_t;

typedef struct {
    message_t *waiting[SERVE_WAITING_MAX]; /* oldest first */
    size_t waiting_count;
    int64_t budget;    /* bytes that may be sent now; negative after a larger chunk */
    int64_t budget_ns; /* when the budget was last increased */
    uint64_t timer;    /* 0: none */
    uint8_t data[CHUNK_MAX];
    serve_reader_t readers[SERVE_READERS_MAX];
    size_t readers_count;
    metric_t *bytes;
} serve_t;

/*  ---- fetch.c ------------------------------------------------------------------------- */

enum { FETCH_AHEAD = 4 };

typedef enum {
    FETCH_IDLE,
    FETCH_ASKING,  /* asks which snapshot the leader has */
    FETCH_PULLING, /* receives chunks */
    FETCH_FLUSHING /* complete, but not durable yet */
} fetch_state_t;

typedef struct {
    fetch_state_t state;
    record_key_t from;
    snapshot_info_t copy;
    uint64_t have; /* number of first bytes that are stored */
    uint64_t next; /* offset of the next request */
    struct {
        uint64_t correlation;
        uint64_t offset;
    } asked[FETCH_AHEAD]; /* oldest first */
    size_t asked_count;
    int64_t pause_until_ns; /* after a failure */
    uint64_t timer;         /* while flushing */
    metric_t *bytes;
} fetch_t;

/*  ---- snapshots.c ---------------------------------------------------------------------- */

typedef struct {
    const snapshots_args_t *args;
    uint64_t entries, log_bytes, window, bytes_per_second;
    int64_t poll_ns;
    snapshot_info_t copy; /* the durable one, as reported to the election */
    snapshot_info_t made; /* made, but maybe not durable yet */
    uint64_t make_timer;
    message_t *make_request; /* waits for the snapshot that is being made, or NULL */
    uint64_t compacting;     /* correlation of the running log_compact; 0: none */
    int64_t retry_ns;        /* after a failure: no new snapshot before this time */
    int64_t pause_ns;        /* minimum time between two snapshots */
    int64_t made_ns;         /* when the last one was made; 0: never */
    serve_t serve;
    fetch_t fetch;
    metric_t *index_metric, *size_metric, *made_metric;
} snapshots_t;

enum { TIMER_POLL, TIMER_MADE, TIMER_SERVE, TIMER_FETCHED };

/*  Reports a durable snapshot to the election and updates the metrics. */
void snapshots_stored (snapshots_t *self, context_t *ctx, const snapshot_info_t *copy,
                       bool fetched);

void serve_start (snapshots_t *self, context_t *ctx);
void serve_read (snapshots_t *self, context_t *ctx, const message_t *message);
void serve_timer (snapshots_t *self, context_t *ctx);
void serve_end (snapshots_t *self);
/*  Returns the index of the oldest snapshot that is being read; UINT64_MAX: none is. */
uint64_t serve_oldest (snapshots_t *self, context_t *ctx);
/*  Returns a snapshot_chunk that describes the snapshot, without data. */
snapshot_chunk_t serve_header (const snapshot_info_t *copy);

void fetch_start (snapshots_t *self, context_t *ctx);
void fetch_offer (snapshots_t *self, context_t *ctx, const snapshot_fetch_t *offer);
/*  Handles a reply: a chunk or a failure. Returns false if the request was not from fetch.c. */
bool fetch_answer (snapshots_t *self, context_t *ctx, const message_t *message);
void fetch_timer (snapshots_t *self, context_t *ctx);
/*  Stops fetching if this master's own snapshot covers as much. */
void fetch_overtaken (snapshots_t *self, uint64_t index);
