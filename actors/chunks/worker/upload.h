/*  upload - sends files of a working directory to the masters as a bundle, and records its name

        new --> waiting <--> [measuring] --> sending --> recording --> done
                                  ^             |           |
                                  +-- paused <--+-----------+

    Reading, asking which chunks the masters lack, and sending these overlap. After a failure the next
    master is asked. Only chunks that the masters lack are sent, so nothing is sent twice, also after a
    restart of the worker.

    A policy decides which files travel, and what a refusal means. The owner gives an upload its turn,
    passes events to it, and looks at its state after each one.
*/
#pragma once

#include "actors/chunks/window.h"
#include "actors/chunks/worker/outgoing.h"
#include "actors/chunks/worker/progress.h"
#include "actors/chunks/worker/workspace.h"

typedef struct upload upload_t;

typedef enum {
    UPLOAD_NEW,       /* its files are not chosen yet */
    UPLOAD_WAITING,   /* it has given up its turn */
    UPLOAD_MEASURING, /* it asks the masters how much room they have */
    UPLOAD_SENDING,
    UPLOAD_RECORDING,
    UPLOAD_PAUSED, /* after a failure, or until its policy is ready */
    UPLOAD_DONE    /* its request has the reply */
} upload_state_t;

typedef enum {
    UPLOAD_AS_USUAL, /* try again if the failure may pass */
    UPLOAD_RETRY,
    UPLOAD_BEGIN_AGAIN, /* with fewer files */
    UPLOAD_GIVE_UP
} upload_verdict_t;

typedef struct {
    const char *actor;             /* of the masters */
    const char *reading, *sending; /* for reports of the progress */
    /*  At this interval the upload asks for all chunks again, so that the masters keep them. 0: never. */
    int64_t refresh_ms;
    bool only_chunks; /* no bundle is recorded, and no progress is reported */
    /*  Fills entries. Returns 1, 0 if there is nothing to record, or -1. */
    int (*choose) (upload_t *self, int64_t now_ms, nexus_error_t *error);
    /*  Adds the list to the chunks when all files are read, and completes result. Returns as choose. */
    int (*list) (upload_t *self, int64_t now_ms, nexus_error_t *error);
    /*  Is called when the upload ends. error is NULL after a success; the function may change it.
        If it sets begins_again, the request gets no reply yet, and choose follows in another turn. */
    void (*end) (upload_t *self, int64_t now_ms, nexus_error_t *error);

    /*  The others may be NULL. */

    /*  Returns true if the files fit into so many bytes. With must, it makes them fit. */
    bool (*fit) (upload_t *self, uint64_t room, bool must);
    /*  Judges the failure of a request. source is the file of a refused chunk, or NULL. */
    upload_verdict_t (*judge) (upload_t *self, const record_t *kind, const source_t *source,
                               const nexus_error_t *error);
    /*  Is called every second after choose. */
    void (*poll) (upload_t *self, int64_t now_ns);
    /*  Returns false while other nodes send for this upload. It then pauses, and gives up its turn. */
    bool (*is_ready) (upload_t *self, context_t *ctx);
    /*  Gets the messages of these nodes. */
    void (*take) (upload_t *self, context_t *ctx, const message_t *message);
    /*  Is called before the upload is freed, also if it has not ended. */
    void (*release) (upload_t *self, context_t *ctx);
} upload_policy_t;

/*  A request to a master. */
typedef struct {
    uint64_t correlation;
    const record_t *kind;
    record_key_t master;
    int64_t asked_ns;
    size_t first, end; /* the pieces that it is about */
    bool is_padded;    /* its chunk has travelled without the zeros at its end */
} upload_question_t;

struct upload {
    const upload_policy_t *policy;
    workspace_t *space;
    message_t *request;
    const bundle_pack_t *order; /* its body */
    const char *name;           /* JOB.RANK */
    arena_t arena;              /* of the files and the result */

    /*  The policy sets these. */
    bool urgent;              /* a rank waits for it */
    bool keeps_turn;          /* it never yields, because that rank has a time limit */
    bool gives_way;           /* it is dropped when its rank waits for newer files */
    bool begins_again;
    int64_t bytes_per_second; /* 0: no limit */
    uint64_t helped_bytes;    /* that other nodes have sent while it is not ready */
    uint64_t later_bytes;     /* that follow when it begins again; its progress counts them */
    bundle_entries_t entries;
    outgoing_t outgoing;
    bundle_packed_t result;
    run_files_t run;   /* what the ledger gets besides order and result */
    bool listed;       /* the list is among the chunks; the policy clears it if it drops them */
    unsigned refusals; /* that the policy has counted since a chunk was stored */

    /*  The owner sets these. */
    bool yields;          /* give up the turn as soon as no request is open */
    uint64_t promised;    /* bytes of the masters' room that other uploads will take */
    int64_t overtaken_ns; /* when it was first overtaken after its last whole turn; 0: never */

    upload_state_t state;
    bool is_held;           /* the policy is not ready */
    uint64_t total;         /* size of the files that were chosen */
    ARRAY (uint64_t) rooms; /* the free bytes of each master that has answered, largest first */
    size_t rooms_asked;
    record_key_t master; /* that gets the chunks */
    size_t choice;       /* which master is tried */
    ARRAY (upload_question_t) open;
    size_t found; /* the masters were asked for the pieces before this one */
    size_t next;  /* the pieces before this one are sent, or need not be */
    window_t window;
    progress_t progress;
    int64_t found_ns;  /* when the masters were asked for the first piece; 0: not yet */
    int64_t next_ns;   /* when bytes_per_second allows the next chunk */
    int64_t stored_ns; /* when the last chunk was stored */
    int64_t answer_ms; /* how long the last answer took */
    unsigned failures; /* since the last success */
    uint64_t timer;    /* for the pause, the next step of reading, or the bandwidth; 0: none */
};

/*  Returns a zeroed struct of this size that begins with an upload. request is a bundle_pack. */
void *upload_new (size_t size, const upload_policy_t *policy, workspace_t *space,
                  const message_t *request);
/*  Sends no reply, and does not tell the policy. */
void upload_destroy (upload_t **self_p, context_t *ctx);

/*  Gives a new or waiting upload its turn. */
void upload_begin (upload_t *self, context_t *ctx);
/*  Takes its turn away at once. What it has read and stored is kept. */
void upload_interrupt (upload_t *self, context_t *ctx);
/*  Ends it. error is NULL after a success. */
void upload_end (upload_t *self, context_t *ctx, const nexus_error_t *error);

/*  Ignores a reply that is not for this upload. */
void upload_take_reply (upload_t *self, context_t *ctx, const message_t *reply);
/*  Notes that the connection to a master has changed. Requests to it are sent again. */
void upload_take_peer (upload_t *self, context_t *ctx, const record_key_t *master, bool up);
void upload_timer (upload_t *self, context_t *ctx);
/*  Reports the progress. Call it every second. */
void upload_poll (upload_t *self, context_t *ctx);

/*  Returns the invariant that does not hold, or NULL. */
const char *upload_check (const upload_t *self);
