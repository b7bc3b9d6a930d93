/*  givers - which member sends a chunk of the first parameters

    Often all ranks have the first parameters already, because they have loaded the same pretrained
    model. So they only offer a chunk, and the shard asks one of them:

    - It asks the nearest member: on its own worker, else in its site, else elsewhere.
    - It waits a moment for a nearer member that has said nothing yet.
    - Members at the same distance share the chunks. Each one is asked for about a second of data, so
      a fast link gives more than a slow one.
    - A member with a slower uplink is not asked for a chunk that it would deliver after the others have
      delivered all. It also waits for faster members that have said nothing yet. If it was asked all the
      same, an idle faster member is asked, too.

        givers_add            a member waits for a chunk       -> givers_verdict_t
        givers_next_request   time has passed, or one of these -> the next offer to accept
        givers_remove         the chunk has arrived            -> the members to answer

    Pure: no context, clock or socket. All zero: nothing is missing.
*/
#pragma once

#include "actors/protocol/messages/data.h"
#include "runtime/array.h"

typedef enum { DISTANCE_WORKER, DISTANCE_SITE, DISTANCE_FAR, DISTANCE_NONE } distance_t;

typedef struct {
    uint64_t incarnation;
    distance_t distance;  /* DISTANCE_NONE: it does not run */
    int64_t chunk_ns;     /* see givers_set_link */
    bool has_offered;
    size_t asked;         /* chunks that it must still send */
    size_t delivered[2];  /* chunks: in the second from counted_ns on, and in the one before */
    int64_t counted_ns;
    int64_t delivered_ns; /* of its last chunk */
    int64_t heard_ns;     /* of its last push */
} giver_t;

/*  A push that waits for a chunk. */
typedef struct {
    size_t member;
    uint64_t ticket;
    push_mode_t mode; /* PUSH_HOLD: the member has the chunk. Otherwise it may lack it. */
    int64_t asked_ns; /* 0: it was not asked to send */
} waiter_t;
typedef ARRAY (waiter_t) waiters_t;

typedef struct {
    char tensor[TENSOR_NAME_MAX + 1];
    uint64_t timeline, chunk;
    waiters_t waiters;
    int64_t heard_ns; /* of its last push */
    bool is_paused;   /* it comes from elsewhere, so no member is asked */
} missing_chunk_t;

typedef struct {
    ARRAY (giver_t) members;
    ARRAY (missing_chunk_t) missing; /* the oldest one first */
    distance_t nearest;              /* of all members */
    /*  When the offers began, or when a member at that distance has pushed last. */
    int64_t nearest_ns;
    int64_t fastest_chunk_ns; /* the lowest chunk_ns of the far members; 0: none is known */
    int64_t fastest_ns;       /* as nearest_ns, of the members that are about so fast */
    int64_t quickest_ns; /* from a request to its chunk; 0: none has come */
    uint64_t timeline;  /* of the last offer ... */
    int64_t offered_ns; /* ... and its time; 0: there was none */
} givers_t;

typedef enum {
    GIVERS_IGNORED, /* nobody offers the chunk: go on as without offers */
    GIVERS_PENDING, /* answer that the push waits */
    GIVERS_ASKED    /* answer that the request was sent */
} givers_verdict_t;

/*  Describes a member. If it is another process now, its pushes are forgotten. */
void givers_set_member (givers_t *self, size_t member, uint64_t incarnation, distance_t distance);
/*  Says how long the uplink of a far member needs to give one chunk to each shard; 0: not known. Call it after
    givers_set_member. */
void givers_set_link (givers_t *self, size_t member, int64_t chunk_ns);
/*  Notes an offer, a read or a contribution for a chunk that the shard lacks. The member must be set. */
givers_verdict_t givers_add (givers_t *self, const chunk_push_t *push, int64_t now_ns);
/*  Returns an offer whose member must send its chunk now, or NULL. It is valid until the next call. */
const waiter_t *givers_next_request (givers_t *self, int64_t now_ns);
/*  Stops or continues the requests for the chunk of this push. Returns false if that changes nothing. */
bool givers_pause (givers_t *self, const chunk_push_t *push, bool is_paused);
/*  Forgets the chunk of this push, because the shard has it. Returns the pushes that have waited for
    it, which the caller frees. */
waiters_t givers_remove (givers_t *self, const chunk_push_t *push, int64_t now_ns);
/*  Forgets chunks that nobody offers or asks for any more. Their members repeat their pushes. */
void givers_expire (givers_t *self, int64_t now_ns);
/*  Forgets everything. The object stays usable. */
void givers_free (givers_t *self);

/*  Returns the invariant that the object violates, or NULL. Reads everything. */
const char *givers_check (const givers_t *self);
