/*  Files and logs go to a master on connections of their own, so that a heartbeat never waits for
    them, and the pacer can slow them down. A channel is a peer_t with the key of its master: it has
    its own queue, and is dialled in the same ways. It opens with its first message, and closes when it
    is idle. Replies come on the control connection. */
#include "transport/link/link_private.h"

enum {
    SMALL_BYTES = 8 << 10, /* such a message takes the control connection while its channel opens */
    OPEN_MS = 5000,        /* after this time, all messages do */
    IDLE_MS = 600000
};

/*  ---- on a worker ---------------------------------------------------------------- */

static bool is_overdue (const link_t *self, const peer_t *channel)
{
    return context_now (self->ctx) - channel->open_ns > MS_TO_NS (OPEN_MS);
}

peer_t *channel_choose (link_t *self, peer_t *peer, const message_t *message)
{
    if (!self->config->channels || !peer->offers_channels || !peer->out.open ||
        !self->claim.service)
        return peer;
    const catalog_entry_t *entry = catalog_find (self->config->catalog, message->kind->id);
    if (!entry || !entry->channel || message->payload)
        return peer;
    peer_t *channel = peer_upsert_channel (self, peer, entry->channel);
    channel->used_ns = context_now (self->ctx);
    if (!channel->dial) {
        channel->open_ns = channel->used_ns;
        DIAL_STEP (self, channel, DIAL_START_BESIDE, .other = &peer->dial->dialer);
    }
    bool waits = message->size > SMALL_BYTES && !is_overdue (self, channel);
    return channel->route || waits ? channel : peer;
}

void channels_follow_dial (link_t *self, peer_t *peer)
{
    for (size_t i = 0; i < CHANNELS; i++)
        if (peer->channels[i] && peer->channels[i]->dial)
            DIAL_STEP (self, peer->channels[i], DIAL_START_BESIDE, .other = &peer->dial->dialer);
}

void channel_tick (link_t *self, peer_t *channel)
{
    peer_t *first = channel->first;
    int64_t now = context_now (self->ctx);
    first->interrupted |= channel->interrupted && channel->dial;
    channel->interrupted = false;
    if (channel->route)
        channel->open_ns = now;
    if (!first->dial || !first->offers_channels || (!first->route && !channel->route) ||
        now - channel->used_ns > MS_TO_NS (IDLE_MS))
        dial_stop (self, channel);
    if (!channel->route && (!channel->dial || is_overdue (self, channel)))
        send_move (self, channel, first);
}

/*  ---- on a master ---------------------------------------------------------------- */

/*  The control connection decides which process may use a key. */
static bool is_of_accepted_process (const peer_t *first, uint64_t incarnation)
{
    return first->up && first->claim.incarnation == incarnation;
}

peer_t *channel_accept (link_t *self, peer_t *peer, const link_hello_t *hello)
{
    if (!self->config->processes || peer->entry.role != ROLE_WORKER ||
        !is_of_accepted_process (peer, hello->incarnation))
        return NULL;
    peer_t *channel = peer_upsert_channel (self, peer, (channel_t)hello->channel);
    channel->version = hello->version;
    channel->claim.incarnation = hello->incarnation;
    return channel;
}

peer_t *channel_of_route (peer_t *peer, const uint8_t route[ROUTE_SIZE])
{
    for (size_t i = 0; i < CHANNELS; i++) {
        peer_t *channel = peer->channels[i];
        if (channel && channel->in.open && memcmp (channel->in.route, route, ROUTE_SIZE) == 0 &&
            channel->claim.incarnation == peer->claim.incarnation)
            return channel;
    }
    return peer;
}
