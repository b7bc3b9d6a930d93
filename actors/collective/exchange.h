/*  exchange - one open call of a member: runs its plan, piece by piece

    A task takes its next piece when each source has delivered it, and when its stream has room in the
    window. Until the exchange is *agreed* (the other members have started the same call), it sends only
    a few bytes. So a receiver keeps little for calls that it has not started.

    An exchange is *over* when it is agreed and all tasks are complete, or when it has failed; and in
    both cases only when p2p no longer reads the caller's memory. Pieces of long streams are loans
    (transport/loan.h), which end with the call.
*/
#pragma once

#include "actors/collective/plan.h"
#include "actors/collective/post.h"
#include "actors/collective/queues.h"

/*  A call of the program. It belongs to the actor from comm_start until ended is called. */
typedef struct comm_call comm_call_t;
struct comm_call {
    comm_arguments_t arguments; /* checked; a receive that succeeds sets peer */
    int64_t timeout_ms;         /* without progress; 0: that of the actor */
    bool listens;               /* the program does not wait for it, so it is no stall */
    void (*ended) (comm_call_t *self, context_t *ctx); /* on the actor's thread */
    void *context;                                     /* for ended */
    nexus_error_t error;                               /* code NEXUS_OK: success */
};

typedef struct exchange exchange_t;

/*  How another communicator differs, in which a member waits. NEVER: it has used this one. */
enum { STRANGER_NONE, STRANGER_NAME, STRANGER_RANKS, STRANGER_NEVER };

/*  What the calls of one communicator share. */
typedef struct {
    post_t *post;
    comm_id_t id;
    char name[48]; /* its beginning, for errors */
    layout_t layout;
    char **absences;     /* by member: why no more parcels of it will come; or NULL */
    int64_t progress_ns; /* of any exchange */
    int64_t *message_ns; /* by member: the same, of sends to it and receives from it */
    uint8_t *strangers;  /* by member: one of STRANGER_... */
    bool changed;        /* an exchange may be over */
    ARRAY (exchange_t *) changed_messages; /* the sends and receives among these */
} comm_scope_t;

/*  A parcel that has arrived before its call. */
typedef struct {
    size_t rank;
    comm_head_t head; /* owns its text */
    payload_t *data;
    post_peer_t *peer; /* counts it, while it has this attempt */
    uint64_t attempt;
} early_t;

typedef struct exchange_task exchange_task_t;
typedef struct exchange_inlet exchange_inlet_t;
typedef struct exchange_piece exchange_piece_t;

struct exchange {
    comm_scope_t *scope;
    comm_call_t *call;
    comm_head_t head; /* of its pieces */
    bool agreed;
    size_t allowance;    /* bytes that it may still send before it is agreed */
    int64_t progress_ns; /* when it has sent or received something last */
    bool probed;
    bool *heard; /* of a collective, by member: it has started the call */
    size_t unheard;
    char *late; /* what the coordinator waits for; or NULL */

    plan_t plan;
    exchange_task_t *tasks;   /* as in the plan; NULL: there is no plan yet */
    exchange_inlet_t *inlets; /* as the plan's sources */
    size_t *lookup;           /* their indexes, sorted by rank and stream */
    size_t tasks_left;
    exchange_piece_t *unsent; /* a list */
    ARRAY (payload_t *) loans; /* of the caller's memory; p2p or the lane may still have them */

    /*  Of a send or a receive. */
    bool changed;   /* it is in changed_messages */
    size_t index;   /* among the open ones */
    uint64_t order; /* of its start */
    queues_link_t link;
};

/*  Keeps a copy of a parcel, and counts it for its sender. Release it with early_free. */
early_t early_keep (post_t *post, size_t rank, const comm_head_t *head, payload_t *data);
void early_free (early_t *self);

exchange_t *exchange_new (comm_scope_t *scope, context_t *ctx, comm_call_t *call, uint64_t number);
/*  Ends the call, and frees the exchange. */
void exchange_end (exchange_t **self_p, context_t *ctx);

/*  Makes the plan, and sends what may be sent. */
void exchange_start (exchange_t *self, context_t *ctx);
void exchange_agree (exchange_t *self, context_t *ctx);
/*  Continues long copies within this member, which pause so that other work is not delayed. */
void exchange_resume (exchange_t *self, context_t *ctx);
/*  Takes a piece or a grant. Returns -1 with a reason if it does not fit the plan. */
int exchange_receive (exchange_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                      payload_t *data, nexus_error_t *error);
/*  Takes the context of p2p's event sent (). */
void exchange_sent (void *context, context_t *ctx);
/*  Sends a head of this call without data. text may be NULL. */
void exchange_tell (const exchange_t *self, context_t *ctx, const size_t *ranks, size_t count,
                    comm_kind_t kind, const char *text);
/*  Stops the call, and tells nobody. The first failure counts. */
void exchange_fail (exchange_t *self, context_t *ctx, nexus_code_t code, const char *reason);

bool exchange_has_failed (const exchange_t *self);
bool exchange_is_over (const exchange_t *self);
/*  Sets the flags of the members that have got a piece. */
void exchange_mark_reached (const exchange_t *self, bool *members);
/*  Sets the flags of the members from which a piece is missing, or for which one is left. */
void exchange_mark_needed (const exchange_t *self, bool *members);
/*  Sets the flags of the members whose pieces, grants or confirmations the tasks wait for now. */
void exchange_mark_awaited (const exchange_t *self, bool *members);
