/*  link_flows - the sockets of a connection's further flows (flows/flows.h)

    A connection of a data lane gets a bundle when it first needs one. The node that has dialled the
    connection also dials its flows, and all of them end with it.

    link_flows.c       the bundle: sends on its flows, accepts and closes them
    link_flows_dial.c  opens as many as are wanted, by the way of the connection
    link_pieces.c      receives on them
    link_drain.c       waits for what is on its way before the connection closes
*/
#pragma once

#include "runtime/clock.h"
#include "transport/flows/flows.h"
#include "transport/flows/tls_flow.h"
#include "transport/link/link_private.h"

typedef struct {
    bool open;       /* both ends have sent flow_open */
    uint64_t number; /* 0: the slot is free */
    way_t *way;      /* if this node dials it: its attempt, and its socket */
    /*  If the peer has dialled it: */
    uint8_t route[ROUTE_SIZE];
    int fd;
    uint64_t cookie; /* of the socket: libzmq may have closed the descriptor */
    record_key_t tls_key; /* of its flow_open */
    tls_flow_t *tls;      /* or NULL; it replaces way and route, and has fd */
    uint64_t expected;    /* memory for its pieces that are on their way */
    uint64_t acknowledged; /* bytes, by the peer's kernel; only read while the flow is quiet */
} link_flow_t;

struct link_bundle {
    link_t *link;
    peer_t *peer;
    connection_t *connection; /* NULL: it has ended, and is freed at the end of the turn */
    flows_t *flows;
    link_flow_t slots[FLOWS_MAX]; /* the first one is not used: it is the connection */
    size_t used;                  /* slots */
    bool due;                     /* it is in the link's list of bundles to flush */
    uint64_t bytes;               /* of pieces on further flows, in both directions */
    uint64_t repeated;            /* bytes, as far as the metric has them */
    uint64_t received;            /* bytes of pieces from the peer */
    peer_progress_t reported;     /* the totals at the last report */
    int64_t reported_us;          /* when that was */
    int64_t tls_retry_ms;         /* no TLS flow is dialled before that */
    unsigned tls_failures;        /* lately */

    /* link_flows_dial.c */
    uint64_t dials;
    uint64_t sampled_bytes;
    int64_t sampled_ms;
    bool is_fast; /* although it is far */
    unsigned failures; /* lately */
    int64_t retry_ms;  /* no flow is dialled before that */
};

/*  The clock of the context stands still while the link stops. */
static inline int64_t link_now_us (void)
{
    return clock_now_ns () / 1000;
}

/*  Makes sure that the bundle is flushed at the end of the turn. */
static inline void bundle_touch (bundle_t *bundle)
{
    if (!bundle->due)
        *array_add (&bundle->link->due_bundles) = bundle;
    bundle->due = true;
}

/*  Parts a connection from its bundle, if it has one. The caller may be working with the bundle, so
    that lasts until the end of the turn. */
static inline void connection_end_bundle (connection_t *connection)
{
    if (!connection->bundle)
        return;
    bundle_touch (connection->bundle);
    connection->bundle->connection = NULL;
    connection->bundle = NULL;
}

/*  ---- link_flows.c --------------------------------------------------------- */

/*  Returns the bundle of an open connection; NULL if the peer knows no flows. */
bundle_t *bundle_upsert (link_t *self, peer_t *peer, connection_t *connection);
/*  Passes self->frame and the payload, which may be NULL, to the flows. Returns false if they must
    go as a plain frame. */
bool bundle_send (link_t *self, peer_t *peer, connection_t *connection, payload_t *payload);
/*  Sends what has not arrived yet on the connection itself, which is about to close. */
void bundle_finish (connection_t *connection);

/*  Uses a flow for which both ends have sent flow_open. */
void bundle_open_flow (bundle_t *bundle, size_t slot, int fd);
void bundle_close_flow (bundle_t *bundle, size_t slot);
/*  Takes the answer to the flow_open of a dialled flow. */
void bundle_take_answer (bundle_t *bundle, size_t slot, const flow_open_t *open);
/*  Sends flow_open. Returns -1 on failure. */
int bundle_greet (bundle_t *bundle, size_t slot);
/*  Adds a flow that the peer has dialled, or ends it. */
void bundle_accept (link_t *self, peer_t *peer, const connection_t *from, const flow_open_t *open);
/*  Returns the slot of the accepted flow with this route, or 0. bundle may be NULL. */
size_t bundle_find_route (const bundle_t *bundle, const uint8_t route[ROUTE_SIZE]);
/*  Returns the open connections of a connection, with itself. */
size_t bundle_count (const connection_t *connection);
size_t bundle_count_tls (const connection_t *connection);

/*  Handles the end of a connection that a peer has opened, if it was a flow. */
void bundles_note_end (link_t *self, int fd);
/*  Flushes the bundles that were touched, and frees those that have ended. */
void bundles_end_turn (link_t *self);
/*  Call it every FLOWS_STEP_MS. */
void bundles_step (link_t *self);

/*  ---- link_flows_dial.c ---------------------------------------------------- */

/*  Fills in what the hello of a new connection says about flows. */
void flows_dial_offer (link_t *self, dial_t *dial);
/*  Opens and closes flows. Call it every FLOWS_STEP_MS. */
void flows_dial_step (link_t *self, dial_t *dial);
/*  Returns false if the reply is not for a flow of this dial. */
bool flows_dial_take_reply (link_t *self, dial_t *dial, const message_t *reply);
/*  Returns the bundle with this socket or monitor of a dialled flow, or NULL. */
bundle_t *flows_dial_find (link_t *self, const void *socket, size_t *ret_slot);

/*  ---- link_pieces.c -------------------------------------------------------- */

/*  Takes a flow_piece that has come on the flow in this slot. bulk may be NULL. */
void pieces_receive (link_t *self, peer_t *peer, connection_t *connection, size_t slot,
                     zmq_msg_t *head, zmq_msg_t *bulk);
poll_fn pieces_receive_tls; /* for tls_pool_fd */
/*  Pieces that are missing would hold up all later frames, so a wrong one ends the connection. */
void pieces_end_connection (link_t *self, peer_t *peer, connection_t *connection);

/*  ---- link_drain.c --------------------------------------------------------- */

/*  Returns whether a connection may close: its peer has all that was sent and that waits, or will not
    say so. Otherwise asks the peer; call it again later. */
bool drain_is_done (link_t *self, peer_t *peer, connection_t *connection);
/*  For a link that stops: serves its sockets until that holds for all connections, or for 3 s. */
void drain_all (link_t *self);
