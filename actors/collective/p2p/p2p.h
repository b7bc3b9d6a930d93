/*  p2p - parcels between the ranks of a job

    A *parcel* is a short head and up to 1 MiB of data. It arrives exactly once, and in the order in
    which its sender has sent it, also if connections break. p2p is a part of the actor
    "communicator" of a rank, and reports to it through p2p_events_t.

    Ranks listen on no port. A parcel for a rank on another worker goes to the actor "forwarder" of
    that worker (forwarder.h). Ranks of one worker use shared memory if they have it.

    docs/internals/communicators.md describes the protocol.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"
#include "transport/shared_memory.h"

/*  The name of the owner's actor in each rank. Its instance is 0. */
#define P2P_ACTOR "communicator"

enum { P2P_DATA_MAX = 1 << 20, P2P_HEAD_MAX = 512, P2P_TICK_MS = 100 };

typedef struct p2p p2p_t;

/*  The owner may call p2p_send in each of them, but not p2p_destroy. */
typedef struct {
    /*  A parcel has arrived. head is valid during the call. data is NULL if it is empty, and aligned
        to 8 bytes. It may be in shared memory, and may be retained; release it on the actor's thread.
        Retaining never blocks later parcels: the owner bounds what others may send before it is ready,
        and p2p only bounds what is in flight. */
    void (*received) (void *owner, context_t *ctx, size_t rank, const record_bytes_t *head,
                      payload_t *data);
    /*  The data of p2p_send is no longer read. Small parcels are copied, so this comes without a round
        trip. Called once for each p2p_send, but never from within it. */
    void (*sent) (void *owner, context_t *ctx, void *context);
    /*  That rank has ended or was replaced. All that it has sent and that can still arrive was
        received. Parcels for it that were not delivered get sent (). */
    void (*lost) (void *owner, context_t *ctx, size_t rank, const char *why);
} p2p_events_t;

/*  p2p keeps the pointer to it. memory may be set later on the actor's thread, or stay NULL. */
typedef struct {
    const char *job_id;
    uint64_t rank, attempt;
    record_key_t agent; /* the key of this rank's worker */
    memory_client_t *memory;
} p2p_args_t;

p2p_t *p2p_new (context_t *ctx, const p2p_args_t *args, const p2p_events_t *events, void *owner);
/*  Begins to receive; p2p_send does that, too. Until then, parcels for this rank wait at its worker. A
    rank may join several times, also in several programs: its n-th p2p that starts talks to the n-th
    of the other ranks. */
void p2p_start (p2p_t *self, context_t *ctx);
/*  Drops what was not delivered, without events. Accepts NULL. */
void p2p_destroy (p2p_t **self_p, context_t *ctx);

/*  The view is borrowed until the next one. */
void p2p_set_view (p2p_t *self, context_t *ctx, const group_view_t *view);
/*  Call it with each message. Returns false if the message is not for p2p. */
bool p2p_receive (p2p_t *self, context_t *ctx, const message_t *message);
/*  Call it at the end of each turn, after the last p2p_send. Any event may come from it, and
    what the owner sends there leaves in the same turn. */
void p2p_end_turn (p2p_t *self, context_t *ctx);
/*  Call it every P2P_TICK_MS. */
void p2p_tick (p2p_t *self, context_t *ctx);

/*  Queues a parcel for one or more other ranks, each named once; never blocks. It crosses to each other
    worker once, however many of the ranks run there. head is copied. A parcel for a rank that does not
    run yet waits for it. */
void p2p_send (p2p_t *self, context_t *ctx, const size_t *ranks, size_t count,
               const record_bytes_t *head, const void *data, size_t size, void *context);
/*  Does the same without a copy for other workers. The owner keeps its reference until sent (). The bytes must not
    change until the ranks have them. The lane may release the payload later, on another thread. It may be a loan. */
void p2p_send_payload (p2p_t *self, context_t *ctx, const size_t *ranks, size_t count,
                       const record_bytes_t *head, payload_t *data, void *context);
/*  Copies what has not left of the parcels with this context, so that their sent () comes in the next
    p2p_end_turn. They are still delivered. */
void p2p_detach (p2p_t *self, context_t *ctx, void *context);
/*  Returns the number of parcels that a receiver has yet to acknowledge. */
size_t p2p_count_undelivered (const p2p_t *self);
/*  Returns true if all parcels are acknowledged, or their receivers lost: the rank may leave. */
bool p2p_is_delivered (const p2p_t *self);

/*  Returns -1 with NEXUS_UNAVAILABLE if that rank's worker has no lane to forward parcels. */
int p2p_check (const group_view_t *view, size_t rank, nexus_error_t *error);
