/*  chunks_private - the state of the chunks actor, shared by its files

        chunks.c   the behaviour
        voters.c   the masters of the cluster, and when a majority of them has a chunk
        copy.c     stores chunks here and on the other masters
        deliver.c  sends chunks
        search.c   finds out which chunks are missing
        collect.c  compares the store with the ledger
        runs.c     records the files of runs in the ledger
*/
#pragma once

#include "actors/chunks/chunks.h"
#include "actors/chunks/gather.h"
#include "actors/chunks/window.h"
#include "runtime/key_table.h"

/*  ---- voters.c ------------------------------------------------------------------------------ */

enum { VOTERS_MAX = 64, COPIES_AHEAD = 2, COPIES_WAITING_MAX = 256 };

/*  A set of masters: bit i is voters.items[i]. */
typedef uint64_t voter_set_t;

/*  A master. This one is the first. */
typedef struct {
    record_key_t key;
    bool connected;
    bool votes, votes_outgoing; /* as in conf_member_t */
    /*  Chunks that are copied to it, oldest first; the first `sent` are on their way. */
    ARRAY (record_key_t) copies;
    uint64_t correlations[COPIES_AHEAD];
    size_t sent;
} voter_t;

typedef struct {
    voter_t items[VOTERS_MAX];
    size_t count;
} voters_t;

typedef struct chunks chunks_t;

/*  Reads from the ledger which masters vote. */
void voters_read (chunks_t *self, context_t *ctx);
/*  Returns the number of a master, which is added if it is new; VOTERS_MAX if there are too
    many. */
size_t voters_find (voters_t *self, const record_key_t *key);
/*  Returns whether these masters are a majority of the voting ones. */
bool voters_are_majority (const voters_t *self, voter_set_t set);

/*  ---- copy.c -------------------------------------------------------------------------------- */

enum { PUTS_MAX = 256 };

/*  A chunk that a majority must store before its sender gets a reply. */
typedef struct {
    message_t *request;
    record_key_t name;
    voter_set_t stored;   /* the masters that have it on disk */
    size_t open;          /* masters that were asked and have not answered */
    nexus_error_t reason; /* why the last master that refused did so */
} put_t;

void copy_take_put (chunks_t *self, context_t *ctx, const message_t *message);
/*  Copies a chunk to the other masters that are connected. Returns their number. A master that is
    too slow gets the chunk later: see collect.c. */
size_t copy_to_others (chunks_t *self, const record_key_t *name);
/*  Makes the chunks of this turn durable, and confirms them. */
void copy_flush (chunks_t *self, context_t *ctx);
/*  Returns false if the reply is not for copy.c. */
bool copy_take_reply (chunks_t *self, context_t *ctx, const message_t *reply);
void copy_stop (chunks_t *self);

/*  ---- deliver.c ------------------------------------------------------------------------------ */

enum { DELIVER_WAITING_MAX = 1024, DELIVER_WAITING_NODE_MAX = 32 };

typedef struct {
    ARRAY (message_t *) waiting;  /* for the bandwidth, oldest first */
    ARRAY (message_t *) fetching; /* for a chunk from another master */
    int64_t budget;               /* bytes that may be sent now; negative after a chunk */
    int64_t budget_ns;            /* when the budget was last increased */
    uint64_t timer;               /* 0: none */
    metric_t *bytes;
} deliver_t;

void deliver_start (chunks_t *self, context_t *ctx);
void deliver_take_get (chunks_t *self, context_t *ctx, const message_t *message);
void deliver_take_end (chunks_t *self, context_t *ctx, const fetched_t *end);
void deliver_timer (chunks_t *self, context_t *ctx);
void deliver_stop (chunks_t *self);

/*  ---- search.c ------------------------------------------------------------------------------ */

enum { SEARCHES_MAX = 64 };

/*  A question which chunks a majority does not have. */
typedef struct {
    message_t *request;  /* file_chunks_find, bundle_check or run_files */
    gather_t *gather;    /* brings the list of files of a bundle; NULL: none is needed */
    record_key_t *names; /* the chunks ... */
    voter_set_t *stored; /* ... and the masters that have each */
    size_t count;
    size_t total;                   /* of the bundle; count gets smaller with each repetition */
    bool repeated;                  /* waits to ask again, because chunks are being copied */
    uint64_t questions[VOTERS_MAX]; /* correlation of the question to each master; 0: none */
    size_t open;
} search_t;

void search_take_find (chunks_t *self, context_t *ctx, const message_t *message);
void search_take_check (chunks_t *self, context_t *ctx, const message_t *message);
bool search_take_reply (chunks_t *self, context_t *ctx, const message_t *reply);
void search_take_end (chunks_t *self, context_t *ctx, const fetched_t *end);
/*  Asks again for the chunks that were being copied. */
void search_timer (chunks_t *self, context_t *ctx);
void search_stop (chunks_t *self);

/*  ---- collect.c ----------------------------------------------------------------------------- */

/*  A comparison of the store with the ledger. */
typedef struct {
    ARRAY (record_key_t) bundles; /* that jobs of the last week use */
    size_t next;
    gather_t *gather;          /* of the bundle before next */
    ARRAY (record_key_t) keep; /* the chunks of the bundles before that */
    bool incomplete;           /* some bundles can't be read now: delete nothing */
    bool again;                /* something has changed meanwhile */
    uint64_t timer;            /* starts or continues a comparison */
} collect_t;

/*  Starts a comparison after this time, or after the one that runs. */
void collect_soon (chunks_t *self, context_t *ctx, int64_t delay_ms);
void collect_timer (chunks_t *self, context_t *ctx);
void collect_take_end (chunks_t *self, context_t *ctx, const fetched_t *end);
void collect_stop (chunks_t *self);

/*  ---- runs.c -------------------------------------------------------------------------------- */

typedef struct {
    message_t *request;
    uint64_t proposal; /* correlation of the command */
} run_request_t;

/*  Records the outputs that a run_files names. All of them are stored. */
void runs_record (chunks_t *self, context_t *ctx, const message_t *message);
bool runs_take_reply (chunks_t *self, context_t *ctx, const message_t *reply);
void runs_stop (chunks_t *self);

/*  ---- chunks.c ------------------------------------------------------------------------------ */

enum {
    WORKER_REQUESTS_MAX = 2 * WINDOW_MAX, /* that may wait at a time */
    WORKER_PART = 4, /* a worker may store this part of the store's limit in a day ... */
    /*  ... or of checkpoints in this time. Chunks of a checkpoint that were not used for so long are
        deleted, if the ledger does not list it. While a checkpoint travels, its worker asks for its
        chunks more often than that (pack.c), and this counts as use. */
    CHECKPOINT_UNUSED_MS = 300000
};

/*  Returns the limit for the whole store. */
uint64_t chunks_bytes_max (const chunks_t *self);

struct chunks {
    const chunks_args_t *args;
    chunk_store_t *store;
    fetcher_t fetcher;
    voters_t voters;
    ARRAY (put_t *) puts;
    ARRAY (message_t *) unflushed; /* copies from other masters that must be confirmed */
    deliver_t deliver;
    ARRAY (search_t *) searches;
    collect_t collect;
    ARRAY (run_request_t) runs;
    key_table_t allowances; /* of workers: allowance_t */
    metric_t *bytes_metric;
    uint8_t data[CHUNK_BYTES_MAX];
};

enum { TIMER_POLL, TIMER_DELIVER, TIMER_COLLECT, TIMER_SEARCH };
