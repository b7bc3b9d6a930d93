/*  post - sends the parcels of all communicators of a rank, and knows what has become of other ranks */
#pragma once

#include "actors/collective/p2p/p2p.h"
#include "actors/collective/terms.h"

/*  The data of a timer after which the actor calls exchange_resume. */
enum { POST_TIMER_RESUME = 1 };

typedef struct {
    uint64_t attempt;
    char *lost;        /* why; NULL: it is not */
    size_t eager_sent; /* bytes of messages to it that it has not confirmed as used */
    size_t eager_used; /* bytes of its messages that are used, and not yet confirmed */
    size_t kept;       /* bytes of its parcels that wait for their calls */
    size_t host;       /* equal for the ranks of one worker */
} post_peer_t;

typedef struct {
    uint64_t within, between; /* bytes of data: on this worker, and to or from others */
} post_traffic_t;

typedef struct {
    p2p_t *p2p;
    size_t rank, world;
    post_peer_t *peers; /* by rank */
    post_traffic_t sent, received;
    uint64_t succeeded; /* calls */
    bool has_failed;    /* the last call that was not cancelled */
    uint64_t *marks;    /* by host: the last parcel that has crossed to it */
    uint64_t parcels;
    bool resumes; /* that timer runs */
    buffer_t encoded;
} post_t;

void post_init (post_t *self, p2p_t *p2p, size_t rank, size_t world);
void post_free (post_t *self);
/*  Forgets what it knows of ranks that have a new attempt. */
void post_set_view (post_t *self, const group_view_t *view);
/*  Starts the timer POST_TIMER_RESUME, unless it runs. */
void post_ask_turn (post_t *self, context_t *ctx);

/*  Sends a parcel to other ranks, as p2p_send does; with a payload that has the data, as p2p_send_payload. */
void post_send (post_t *self, context_t *ctx, const size_t *ranks, size_t count,
                const comm_head_t *head, const record_bytes_t *data, payload_t *payload,
                void *context);
/*  Sends a head without data. Does nothing if count is 0. */
void post_tell (post_t *self, context_t *ctx, const size_t *ranks, size_t count,
                const comm_head_t *head);
void post_count_received (post_t *self, size_t rank, size_t size);

/*  A message may go before its receive has started only within a budget for each pair of ranks. This
    takes size bytes from it, or returns false. */
bool post_take_credit (post_t *self, size_t rank, size_t size);
/*  Reports that such a message of a rank needs no memory any more. */
void post_return_credit (post_t *self, context_t *ctx, size_t rank, size_t size);
/*  Takes a COMM_CREDIT. */
void post_add_credit (post_t *self, size_t rank, size_t bytes);
