/*  To close a connection loses what is on its way: the peer's next acknowledgement makes the kernel
    reset it, and the peer may read its end before its last frames. So a data lane first waits until the
    peer has confirmed all frames. A node of an earlier release cannot be asked for that. */
#include "transport/link/link_dial.h"
#include "transport/link/link_flows.h"

enum { STOP_US = 3000000 }; /* below the time that an actor has to stop */

bool drain_is_done (link_t *self, peer_t *peer, connection_t *connection)
{
    if (connection->sent == connection->acknowledged ||
        stall_is_stalled (&connection->watch.stall, STALL_PATIENCE_MS))
        return true;
    bundle_t *bundle = bundle_upsert (self, peer, connection);
    if (!bundle)
        return true;
    bundle_touch (bundle);
    return flows_confirm (bundle->flows, connection->sent) &&
           !(peer->route == connection && peer->waiting);
}

/*  ---- a link that stops ------------------------------------------------------ */

static bool are_all_done (link_t *self)
{
    bool done = true;
    for (peer_t *peer = self->peers; peer; peer = peer->next) {
        send_flush (self, peer);
        done &= drain_is_done (self, peer, &peer->out);
        done &= drain_is_done (self, peer, &peer->in);
    }
    return done;
}

static void read_dialled (link_t *self, peer_t *peer)
{
    const bundle_t *bundle = peer->out.bundle;
    if (dial_has_ended (peer->dial)) {
        dial_stop (self, peer);
        return;
    }
    receive_client (self, self->ctx, peer->dial->socket.socket, -1, POLLIN);
    for (size_t slot = 1; bundle && slot < FLOWS_MAX; slot++)
        if (bundle->slots[slot].open && bundle->slots[slot].way)
            receive_flow (self, self->ctx, bundle->slots[slot].way->socket.socket, -1, POLLIN);
}

static void read_all (link_t *self)
{
    if (self->server.socket)
        receive_server (self, self->ctx, self->server.socket, -1, POLLIN);
    if (self->tls)
        pieces_receive_tls (self, self->ctx, NULL, tls_pool_fd (self->tls), POLLIN);
    accept_read_events (self);
    for (peer_t *peer = self->peers; peer; peer = peer->next)
        if (peer->out.open)
            read_dialled (self, peer);
}

void drain_all (link_t *self)
{
    int64_t until_us = link_now_us () + STOP_US;
    while (self->config->data && !are_all_done (self) && link_now_us () < until_us) {
        bundles_step (self);
        zmq_poll (NULL, 0, 1);
        read_all (self);
    }
}
