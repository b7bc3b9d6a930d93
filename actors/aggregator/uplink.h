/*  uplink - delivers chunks to shards, exactly once, and receives the results

    It is the sender's half of the protocol in actors/protocol/messages/data.h, for everything that sends to
    a shard: the contributor of a rank, the relay of a worker, and a shard that keeps its copy up to
    date. It is part of its owner's actor, and reports to it through uplink_events_t.

    Each chunk on its way is a *transfer*. If no answer comes, the uplink first asks what the shard
    has: data travels again only if it was lost. If a shard is replaced or restarted, its transfers
    start again, and the owner is told, because the new shard may need results that the owner still
    has.

    A transfer may try a *detour* first: a peer that can deliver it, but need not. Unless that answers
    "done" or "pending", the transfer starts again with its own peer.

    The lower half of a ticket is the *slot* of its transfer. A shard keeps a result in shared memory
    until a push has the same slot again. So the owner must read such a result in `ended`, before it
    starts another transfer, or call uplink_reserve. A slot stays with its peer: a shard does not see
    the pushes to other shards, and would keep the old result.
*/
#pragma once

#include "actors/aggregator/level.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"

typedef struct {
    record_key_t node;   /* its worker; zero: it has none */
    uint64_t instance;   /* of the actor "shard" there */
    uint64_t shard;      /* its index */
    uint64_t generation; /* its incarnation */
    bool ready;
} shard_address_t;

typedef struct {
    /*  The round, chunk and mode are the owner's, and their texts must live as long as the
        transfer. The uplink sets the other fields. */
    chunk_push_t push;
    int kind;      /* the owner's, if it sends messages of its own */
    void *context; /* the owner's */
    size_t bytes;  /* what it adds to uplink_t.bytes */
    size_t peer;
    size_t detour; /* a peer to try first; 0: none, or none any more */
    int64_t bypassed_ns; /* set when it leaves a silent detour */

    /*  For the uplink only. */
    int64_t due_ns; /* when it is sent, or asked about */
    uint8_t tries;
    bool sent;
    bool answered; /* its last push */
    bool lost; /* its result was lost, or may have got lost with its connection */
} transfer_t;

typedef struct {
    /*  Returns the payload, or NULL if there is none, and sets push->codec, weight, place and size.
        Called for each time that the data is sent. */
    payload_t *(*load) (void *owner, context_t *ctx, transfer_t *transfer, chunk_push_t *push);
    /*  The transfer has ended: result->status is done or refused; after a combined contribution or a
        collection also alone; after a push that is no contribution also missing. The transfer is valid during the call. */
    void (*ended) (void *owner, context_t *ctx, transfer_t *transfer, const chunk_result_t *result,
                   payload_t *payload);
    /*  Frees the context of a transfer that ends without a result. NULL: there is nothing to
        free. */
    void (*dropped) (void *owner, transfer_t *transfer);
    /*  This shard is another one, or was restarted, and may have lost what it had. */
    void (*replaced) (void *owner, context_t *ctx, size_t peer);
    /*  A shard knows another view of the group: ask for the newest one. May be NULL. */
    void (*outdated) (void *owner, context_t *ctx);
    /*  The shard wants what a transfer offers. Returns false to keep it waiting, until it asks again or
        the owner calls uplink_give. NULL: it never waits. */
    bool (*may_give) (void *owner, context_t *ctx, transfer_t *transfer);
    /*  Returns the payload of an offer of the first parameters, or NULL. May be NULL. */
    payload_t *(*name_offer) (void *owner, const transfer_t *transfer);
} uplink_events_t;

typedef struct {
    shard_address_t address;
    uint64_t start;    /* as in its results; 0: not known */
    int64_t heard_ns;  /* when its last result came */
    bool changed;      /* it is another one than when it was ready last */
    bool misses_offers; /* there was no path to it while the owner offered its results */
    int64_t avoided_until_ns; /* as a detour, because it has not answered */
    char waiting[300]; /* what it waits for, as it said last */
    const transfer_t *awaited; /* of which it said that; or NULL */
} uplink_peer_t;

typedef ARRAY (size_t) uplink_slots_t;

typedef struct {
    const uplink_events_t *events;
    /*  Sends a message of the owner instead of a push in that mode; then load is not used. NULL: the
        uplink sends chunk_push. */
    void (*send) (void *owner, context_t *ctx, const address_t *to, const transfer_t *transfer,
                  push_mode_t mode);
    void *owner;
    const char *job_id;
    uint64_t member, incarnation; /* of the owner */
    uint64_t release;             /* as in its pushes */
    uint64_t epoch;
    ARRAY (uplink_peer_t) peers;
    ARRAY (transfer_t *) transfers; /* by the lower half of the ticket; NULL: free */
    ARRAY (size_t) slot_peers;      /* by slot: the only peer that uses it */
    ARRAY (uplink_slots_t) free;    /* by peer */
    size_t count; /* of the transfers */
    size_t bytes; /* of all of them */
    uint64_t tickets;
} uplink_t;

/*  Call it every UPLINK_TICK_MS: sends what is due. */
enum { UPLINK_TICK_MS = 100 };
void uplink_tick (uplink_t *self, context_t *ctx);
/*  Returns the address of a part's shard in use, or of a relay on the way there. */
shard_address_t uplink_find_address (const group_view_t *view, size_t part, const relay_t *relay);
/*  Sets the shard that peer number i is now. Adds peers as needed. */
void uplink_set_peer (uplink_t *self, context_t *ctx, size_t i, const shard_address_t *address);
/*  Sets the member that the owner is for the shards. After a change, they have dropped its open
    contributions: all are sent again. */
void uplink_set_identity (uplink_t *self, context_t *ctx, uint64_t member, uint64_t incarnation);
/*  Handles a result. Returns false if it is not for this uplink, or not from its shard. */
bool uplink_receive (uplink_t *self, context_t *ctx, const message_t *message,
                     const chunk_result_t *result);
/*  The connection to this node was opened again: what was sent over the old one may be lost. */
void uplink_reconnected (uplink_t *self, context_t *ctx, const record_key_t *node);
void uplink_free (uplink_t *self);

/*  Starts a transfer to peer number i. It is sent as soon as that shard is ready. */
transfer_t *uplink_send (uplink_t *self, context_t *ctx, size_t peer, const chunk_push_t *push,
                         void *context, size_t bytes);
/*  Does the same with the owner's fields of a transfer. If its mode is PUSH_RESULT, it delivers data as
    a contribution does, but ends if the answer is "missing". */
transfer_t *uplink_start (uplink_t *self, context_t *ctx, const transfer_t *with);
/*  Keeps the slot of the transfer that has just ended, and so its result in shared memory, until
    uplink_unreserve. Call it in `ended`, before another transfer starts. */
void uplink_reserve (uplink_t *self, uint64_t ticket);
void uplink_unreserve (uplink_t *self, uint64_t ticket);
/*  Sends what a transfer offers, if may_give agrees. */
void uplink_give (uplink_t *self, context_t *ctx, transfer_t *transfer);
/*  Ends a transfer without a result. */
void uplink_cancel (uplink_t *self, transfer_t *transfer);
