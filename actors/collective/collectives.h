/*  collectives - matches the collective calls of a communicator by their order

    A collective is agreed when all members have started it with equal terms. In a small group, each
    member sends at least one parcel to each other one, and any parcel says so. In a large group,
    member 0 is the *coordinator*: all tell it, and it tells all. Neither way depends on the operation,
    so calls that do not match always meet.

    Calls start in their order, a bounded number at a time. A member whose call fails tells all
    others.
*/
#pragma once

#include "actors/collective/exchange.h"

typedef struct {
    comm_scope_t *scope;
    ARRAY (comm_call_t *) queued;
    ARRAY (exchange_t *) open; /* by number */
    uint64_t next;             /* the number of the first queued call */
    ARRAY (early_t) early;
    char *broken;         /* why the members have lost their common order; NULL: they have not */
    uint64_t broken_from; /* the first call that this concerns */
} collectives_t;

/*  Ends all calls, which must have failed. */
void collectives_free (collectives_t *self, context_t *ctx);

void collectives_start (collectives_t *self, context_t *ctx, comm_call_t *call);
/*  rank is a member. */
void collectives_receive (collectives_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                          payload_t *data);
void collectives_resume (collectives_t *self, context_t *ctx);
/*  Ends the calls that are over, and starts queued ones. */
void collectives_reap (collectives_t *self, context_t *ctx);

/*  Fails an open call on all members. */
void collectives_abort (exchange_t *exchange, context_t *ctx, nexus_code_t code,
                        const char *reason);
/*  Fails all calls, also the queued ones. */
void collectives_cancel (collectives_t *self, context_t *ctx, const char *reason);
/*  Fails the calls that need a member which is absent. */
void collectives_check_members (collectives_t *self, context_t *ctx);
/*  Sets the flags of the members that a call waits for. */
void collectives_mark_awaited (const exchange_t *exchange, bool *members);
/*  If this member is the coordinator of a call that waits, tells the others for whom. */
void collectives_report_late (const exchange_t *exchange, context_t *ctx, const char *whom);
