/*  chunks_private - the state of the chunks actor, shared by its files

        chunks.c   the behaviour
        voters.c   the masters of the cluster, and when a majority of them has a chunk
        copy.c     stores chunks here and on the other masters
        room.c     how much more this master can store
        spare.c    gives up earlier models when the masters are full
        budget.c   how much of that one worker may take
        deliver.c  sends chunks
        search.c   finds out which chunks are missing
        collect.c  compares the store with the ledger
        usage.c    tells the gateway which jobs use the store
        runs.c     records the files of runs in the ledger, and reads them
*/
#pragma once

#include "actors/chunks/chunks.h"
#include "actors/chunks/gather.h"
#include "actors/chunks/window.h"
#include "runtime/key_table.h"

/*  ---- voters.c ------------------------------------------------------------------------------ */

enum { VOTERS_MAX = 64, COPIES_WAITING_MAX = 256 };

/*  A set of masters: bit i is voters.items[i]. */
typedef uint64_t voter_set_t;

/*  A master. This one is the first. */
typedef struct {
    record_key_t key;
    bool connected;
    bool votes, votes_outgoing; /* as in conf_member_t */
    /*  Chunks that are copied to it, oldest first; the first `sent` are on their way. */
    ARRAY (record_key_t) copies;
    struct {
        uint64_t correlation;
        int64_t asked_ns;
    } open[WINDOW_MAX];
    size_t sent;
    window_t window;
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
    bool written;         /* here, but not flushed yet */
    nexus_error_t reason; /* why the last master that refused did so */
} put_t;

void copy_take_put (chunks_t *self, context_t *ctx, const message_t *message);
/*  Stores or refuses the chunks that have waited for a comparison to make room. */
void copy_resume (chunks_t *self, context_t *ctx);
/*  Copies a chunk to the other masters that are connected. Returns their number. A master that is
    too slow gets the chunk later: see collect.c. */
size_t copy_to_others (chunks_t *self, const record_key_t *name);
/*  Makes the chunks of this turn durable, and confirms them. */
void copy_flush (chunks_t *self, context_t *ctx);
/*  Returns false if the reply is not for copy.c. */
bool copy_take_reply (chunks_t *self, context_t *ctx, const message_t *reply);
void copy_stop (chunks_t *self);

/*  ---- room.c -------------------------------------------------------------------------------- */

/*  What the last comparison with the ledger has kept. */
typedef enum { USE_OUTPUTS, USE_JOBS, USE_OTHER, USES } use_t;

typedef struct {
    uint64_t used[USES]; /* bytes */
    int64_t refused_ms;  /* when an upload was last refused, as chunk_store_now_ms; 0: never */
    int64_t made_ns;     /* when a comparison last made room */
    int64_t pause_ns;    /* no comparison makes room before, because the last one has not */
    int64_t dropped_ns;  /* when spare.c last gave up models; 0: never */
    uint64_t dropped_bytes; /* their size, with those shortly before */
    uint64_t spare_bytes;   /* in the store of files: what models could free of its disk */
} room_t;

/*  Returns the limit for the store itself. A full master can still fetch lists of files. */
uint64_t room_store_limit (const chunks_t *self);
/*  Returns how many more bytes of files may be stored. */
uint64_t room_find (const chunks_t *self);
/*  Returns whether a chunk may be stored. Workers leave some room for the files of new jobs. */
bool room_allows (const chunks_t *self, size_t size, bool from_worker);
/*  Return the most that one job, or one run, could store if all other files were deleted. */
uint64_t room_for_job (const chunks_t *self);
uint64_t room_for_run (const chunks_t *self);
/*  Returns the same for a run now, without what is known not to give way. */
uint64_t room_left_for_run (const chunks_t *self, context_t *ctx);
/*  Returns true if the disk leaves less room than the operator's limit. */
bool room_lacks_disk (const chunks_t *self);
/*  Says what is full, what uses it, and what to do. The code is NEXUS_EXHAUSTED. */
void room_explain (const chunks_t *self, nexus_error_t *error);
/*  Notes that an upload was refused, so that its chunks give way. */
void room_note_refusal (chunks_t *self);

/*  ---- spare.c ------------------------------------------------------------------------------- */

/*  Is called when the masters have no room for a chunk. Returns true if they are making some, so that the
    sender should try again. */
bool spare_give_way (chunks_t *self, context_t *ctx, const file_chunk_put_t *put);
/*  Updates room.spare_bytes. */
void spare_measure (chunks_t *self);

/*  ---- budget.c ------------------------------------------------------------------------------ */

typedef struct {
    bool applies;        /* the store has outputs, and the cluster has several workers */
    key_table_t workers; /* what each has stored today */
} budget_t;

/*  Counts the workers of the cluster, and forgets what was stored a day ago. */
void budget_refresh (chunks_t *self, context_t *ctx);
/*  Returns how many more bytes a worker may store today. NULL is a sender that is no worker. */
uint64_t budget_find_left (const chunks_t *self, const record_key_t *worker);
/*  Counts a new chunk. */
void budget_spend (chunks_t *self, context_t *ctx, const record_key_t *worker, size_t size);
/*  Says what the budget is. The code is NEXUS_EXHAUSTED. */
void budget_explain (const chunks_t *self, nexus_error_t *error);
void budget_stop (chunks_t *self);

/*  ---- deliver.c ------------------------------------------------------------------------------ */

enum { DELIVER_WAITING_MAX = 1024, DELIVER_WAITING_NODE_MAX = 32 };

typedef struct {
    ARRAY (message_t *) waiting;  /* for the bandwidth, oldest first */
    ARRAY (message_t *) fetching; /* for a chunk from another master */
    int64_t budget;               /* bytes that may be sent now; negative after a chunk */
    int64_t budget_ns;            /* when the budget was last increased */
    uint64_t timer;               /* 0: none */
    int64_t read_ns;              /* when a worker last asked for a chunk; 0: never */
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
    size_t next, batch;             /* the masters are asked for `batch` chunks from `next` on */
    size_t total;                   /* of the bundle; count gets smaller with each repetition */
    uint64_t timer;                 /* waits to ask for the next batch, or again; 0: none */
    uint64_t questions[VOTERS_MAX]; /* correlation of the question to each master; 0: none */
    size_t open;
} search_t;

void search_take_find (chunks_t *self, context_t *ctx, const message_t *message);
void search_take_check (chunks_t *self, context_t *ctx, const message_t *message);
bool search_take_reply (chunks_t *self, context_t *ctx, const message_t *reply);
void search_take_end (chunks_t *self, context_t *ctx, const fetched_t *end);
void search_timer (chunks_t *self, context_t *ctx, uint64_t timer);
void search_stop (chunks_t *self);

/*  ---- collect.c ----------------------------------------------------------------------------- */

/*  A bundle or a chunk, and why it is kept. */
typedef struct {
    use_t use;        /* USE_OTHER: only jobs that have ended have it as their files ... */
    int64_t ended_ms; /* ... the last one until then. Or: a replaced checkpoint, and its check */
    uint64_t job;     /* number of the job; 0: none */
    bool may_be_gone; /* releases before 0.7.0 have deleted outputs after files.keep */
} need_t;

typedef struct {
    record_key_t name;
    need_t claim;
    const char *part; /* as in gather_t */
} claimed_bundle_t;

typedef struct {
    uint64_t prefix; /* of the name: a collision only keeps a chunk longer */
    int64_t rank;    /* its claim as one number; the higher one is stronger */
    uint64_t job;    /* that has this claim */
} claimed_chunk_t;

/*  A bundle that was checked, and that the ledger may be about to list. */
typedef struct {
    record_key_t name;
    int64_t checked_ms; /* as chunk_store_now_ms */
    int64_t checked_ns;
} pin_t;

/*  A comparison of the store with the ledger. */
typedef struct {
    bool running;
    bool tight;       /* the store is full: fetch no files, and delete all that may give way */
    int64_t begun_ms; /* as chunk_store_now_ms */
    ARRAY (claimed_bundle_t) bundles; /* that jobs use */
    arena_t parts;                    /* of these bundles */
    size_t next;
    gather_t *gather;             /* of the bundle before next: its list, and then ... */
    record_key_t *missing;        /* ... these chunks */
    ARRAY (claimed_chunk_t) keep; /* the chunks of the bundles so far */
    size_t sorted;                /* so many of them are in order, each once */
    ARRAY (pin_t) pins;
    bool incomplete; /* some bundles can't be read now: delete nothing */
    bool again;      /* something has changed meanwhile */
    /*  The newest purge that the last comparison has seen, and the newest whose chunks are deleted. */
    uint64_t purge_seen, purge_done;
    int64_t purged_ns; /* when purge_done last changed */
    bool purge_pinned; /* a bundle of a purged job was checked a moment ago */
    uint64_t timer;  /* starts or continues a comparison */
} collect_t;

/*  Starts a comparison after this time, or after the one that runs. */
void collect_soon (chunks_t *self, context_t *ctx, int64_t delay_ms);
/*  Starts a comparison if a purge or a question of the gateway waits for one. */
void collect_poll (chunks_t *self, context_t *ctx);
/*  Returns true if the ledger has a purge whose chunks are not deleted yet. */
bool collect_awaits_purge (const chunks_t *self);
/*  Starts a comparison that makes room. It calls copy_resume at its end, in a later turn. */
void collect_make_room (chunks_t *self, context_t *ctx);
/*  Keeps the chunks of a bundle until the ledger can be expected to list it. */
void collect_pin (chunks_t *self, context_t *ctx, const record_key_t *bundle);
void collect_timer (chunks_t *self, context_t *ctx);
void collect_take_end (chunks_t *self, context_t *ctx, const fetched_t *end);
void collect_stop (chunks_t *self);

/*  ---- usage.c ------------------------------------------------------------------------------- */

typedef ARRAY (int64_t) job_bytes_t; /* by the number of the job; entry 0: of no job */

typedef struct {
    ARRAY (message_t *) waiting; /* questions, oldest first */
    size_t covered;              /* so many of them came before the last comparison began */
    job_bytes_t stored, freed;   /* as in store_usage_t */
} usage_t;

void usage_take_get (chunks_t *self, context_t *ctx, const message_t *message);
void usage_count (job_bytes_t *self, uint64_t job, uint64_t bytes);
/*  Answers the questions that the comparison which has just ended covers. */
void usage_reply (chunks_t *self, context_t *ctx);
void usage_stop (chunks_t *self);

/*  ---- runs.c -------------------------------------------------------------------------------- */

typedef struct {
    message_t *request;
    uint64_t question; /* correlation of the command, or of the read barrier */
} run_request_t;

/*  Records the outputs that a run_files names. All of them are stored. */
void runs_record (chunks_t *self, context_t *ctx, const message_t *message);
void runs_take_get (chunks_t *self, context_t *ctx, const message_t *message);
bool runs_take_reply (chunks_t *self, context_t *ctx, const message_t *reply);
void runs_stop (chunks_t *self);

/*  ---- chunks.c ------------------------------------------------------------------------------ */

enum {
    WORKER_REQUESTS_MAX = 2 * WINDOW_MAX, /* that may wait at a time */
    /*  Chunks of a checkpoint that were not used for so long are deleted, if the ledger does not list
        it. While a checkpoint travels, its worker asks for its chunks more often than that,
        and this counts as use. */
    CHECKPOINT_UNUSED_MS = 300000
};

struct chunks {
    const chunks_args_t *args;
    chunk_store_t *store;
    fetcher_t fetcher;
    voters_t voters;
    ARRAY (put_t *) puts;
    ARRAY (message_t *) unflushed; /* copies from other masters that must be confirmed */
    ARRAY (message_t *) parked;    /* chunks that wait for room */
    deliver_t deliver;
    ARRAY (search_t *) searches;
    collect_t collect;
    ARRAY (run_request_t) runs;
    usage_t usage;
    room_t room;
    budget_t budget;
    metric_t *bytes_metric;
    uint8_t data[CHUNK_BYTES_MAX];
};

enum { TIMER_POLL, TIMER_DELIVER, TIMER_COLLECT, TIMER_SEARCH };
