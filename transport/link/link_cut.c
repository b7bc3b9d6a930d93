/*  During a drill, the connections to the other side are muted, none is dialled (link_attempt.c), and
    the hello of a new one is dropped. Both ends of a connection do that. A rank knows nothing of the
    drill, but each of its connections ends at a worker that does. */
#include "transport/link/link_flows.h"

static void mute_connection (link_t *self, const connection_t *connection)
{
    const bundle_t *bundle = connection->bundle;
    if (!connection->open)
        return;
    cut_mute (&self->cut, connection->fd);
    for (size_t i = 1; bundle && i < FLOWS_MAX; i++) {
        const link_flow_t *flow = &bundle->slots[i];
        if (flow->open)
            cut_mute (&self->cut, flow->way ? flow->way->socket.fd : flow->fd);
    }
}

void link_cut_tick (link_t *self)
{
    if (!cut_update (&self->cut, context_now (self->ctx)))
        return;
    for (peer_t *peer = self->peers; peer; peer = peer->next) {
        if (!link_cut_blocks (self, peer))
            continue;
        /*  After the end of a connection, its descriptor may belong to another one. */
        if (peer->dial && peer->out.open)
            receive_client_events (self, self->ctx, peer->dial->socket.monitor, -1, POLLIN);
        mute_connection (self, &peer->in);
        mute_connection (self, &peer->out);
    }
}
