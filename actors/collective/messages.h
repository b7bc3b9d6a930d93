/*  messages - matches the sends and receives of a communicator

    A send begins with an *envelope*. A small send carries its data in it, and ends without its
    receive. A large one is an offer, and its data follows when a receive has matched. A receive takes
    the first envelope with its peer and tag; an envelope takes the first such receive.
*/
#pragma once

#include "actors/collective/exchange.h"

typedef struct {
    early_t parcel;
    size_t index; /* in envelopes */
    queues_link_t by_peer, by_tag, by_number;
} envelope_t;

typedef struct {
    comm_scope_t *scope;
    ARRAY (exchange_t *) open;      /* sends and receives, in any order */
    ARRAY (envelope_t *) envelopes; /* that no receive has taken, in any order */
    queues_t queues;                /* finds both */
    uint64_t next;                  /* the number of the next send */
    uint64_t started;               /* calls */
} messages_t;

/*  Ends all calls, which must have failed. */
void messages_free (messages_t *self, context_t *ctx);

void messages_start (messages_t *self, context_t *ctx, comm_call_t *call);
/*  rank is a member. */
void messages_receive (messages_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                       payload_t *data);
/*  Ends the calls that are over. */
void messages_reap (messages_t *self, context_t *ctx);

/*  Fails an open call, and its counterpart if that knows of it. */
void messages_abort (messages_t *self, exchange_t *exchange, context_t *ctx, nexus_code_t code,
                     const char *reason);
/*  Fails all calls, and drops the envelopes. */
void messages_cancel (messages_t *self, context_t *ctx, const char *reason);
/*  Fails the calls that need a member which is absent. */
void messages_check_members (messages_t *self, context_t *ctx);
/*  Sets the flags of the members that a call waits for. */
void messages_mark_awaited (const exchange_t *exchange, bool *members);
