/*  role - what the actor does with its part: it is a relay, a collector, or one of the two copies */
#pragma once

#include "actors/aggregator/shard/part.h"

typedef struct {
    size_t size; /* of the state, which is zeroed */
    /*  Sets the events of the part's uplink. set_view follows. */
    void (*start) (void *state, part_t *part);
    /*  Takes over the state of the worker's former process, if there is one. set_view follows.
        May be NULL. */
    void (*adopt) (void *state, context_t *ctx);
    /*  The part has a new view: regroups the rounds, and chooses the peer. */
    void (*set_view) (void *state, context_t *ctx);
    /*  Gets the messages that the actor does not handle itself. */
    void (*receive) (void *state, context_t *ctx, const message_t *message);
    /*  Looks for rounds whose time has come. */
    void (*poll) (void *state, context_t *ctx);
    /*  Called every UPLINK_TICK_MS, after poll. May be NULL. */
    void (*tick) (void *state, context_t *ctx);
    /*  Adds to a measurement. May be NULL. */
    void (*describe) (const void *state, exchange_profile_t *profile);
    /*  Returns the invariant of this role that the round violates, or NULL. NULL: it has no rounds. */
    const char *(*check_round) (const void *state, const place_t *place);
    /*  The same for what the role has beside rounds. May be NULL. */
    const char *(*check) (const void *state);
    void (*stop) (void *state);
} shard_role_t;

/*  A copy of a part. It is in use (primary.h), or it is the second copy (standby.h). */
extern const shard_role_t copy_role;
/*  Forwards the sum of a worker's or a site's ranks to the shard, and hands the result back. */
extern const shard_role_t relay_role;
/*  The relay of a site in an elastic job. */
extern const shard_role_t collector_role;
