/*  comm - one communicator of a rank: its calls, their waits, and its end */
#pragma once

#include "actors/aggregator/contributor/deadlines.h"
#include "actors/collective/collectives.h"
#include "actors/collective/messages.h"

typedef struct {
    comm_scope_t scope;
    collectives_t collectives;
    messages_t messages;
    bool *waiting;  /* by member: it has said that it waits for this one */
    bool destroyed; /* it only waits for the end of its calls */
} comm_t;

/*  The open call that has made progress last. */
typedef struct {
    int64_t since_ns;
    const exchange_t *exchange; /* NULL: there is none */
} comm_wait_t;

enum { COMM_WAIT_TEXT_MAX = 200 };

comm_t *comm_new (post_t *post, const group_view_t *view, const char *name,
                  const record_ints_t *ranks, const comm_id_t *id);
/*  Fails the calls, and tells the members that wait for this one. */
void comm_close (comm_t *self, context_t *ctx, const char *reason);
/*  Ends the calls that are left. Close it first. */
void comm_destroy (comm_t **self_p, context_t *ctx);
bool comm_is_idle (const comm_t *self);

void comm_start (comm_t *self, context_t *ctx, comm_call_t *call);
void comm_receive (comm_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                   payload_t *data);
/*  Fails the calls that need this rank, now and later. why: "has ended". */
void comm_lose (comm_t *self, context_t *ctx, size_t rank, const char *why);
/*  Ends the calls that are over. */
void comm_reap (comm_t *self, context_t *ctx);

/*  Fails the calls that have waited too long. Updates *wait if one has made progress later. */
void comm_tick (comm_t *self, context_t *ctx, const deadlines_t *deadlines, int64_t timeout_ms,
                comm_wait_t *wait);
/*  Takes a parcel for a communicator that this rank has not made. Its sender may have given this one
    another name or other ranks. That is no error yet, but the texts of waits say it until it is forgotten. */
void comm_note_stranger (comm_t *self, const early_t *parcel);
void comm_forget_strangers (comm_t *self);
/*  Writes for whom a call waits: "ranks 2, 3 (not in this call yet)". */
void comm_describe_wait (const exchange_t *exchange, char text[COMM_WAIT_TEXT_MAX]);
