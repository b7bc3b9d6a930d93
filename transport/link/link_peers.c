#include "transport/link/link_flows.h"

#include <assert.h>
#include <stdlib.h>

/*  ---- the table ------------------------------------------------------------ */

/*  Keys are random and only permitted ones are in the table, so their first bytes serve as a
    hash. */
static peer_t **bucket_of (link_t *self, const record_key_t *key)
{
    return &self->buckets[(key->bytes[0] | key->bytes[1] << 8) % BUCKETS];
}

peer_t *peer_find (link_t *self, const record_key_t *key)
{
    peer_t *peer = *bucket_of (self, key);
    while (peer && !record_key_equal (&peer->key, key))
        peer = peer->bucket_next;
    return peer;
}

static bool find_in_keyring (link_t *self, const record_key_t *key, keyring_entry_t *ret_entry)
{
    return keyring_find (self->config->keyring, self->config->domain, key,
                         NS_TO_MS (context_now (self->ctx)), ret_entry);
}

bool peer_is_permitted (link_t *self, peer_t *peer)
{
    uint64_t generation = keyring_generation (self->config->keyring);
    int64_t end = peer->entry.not_after_ms;
    if (peer->generation != generation ||
        (peer->permitted && end && NS_TO_MS (context_now (self->ctx)) >= end)) {
        peer->permitted = find_in_keyring (self, &peer->key, &peer->entry);
        peer->generation = generation;
    }
    return peer->permitted;
}

static peer_t *add_peer (link_t *self, const keyring_entry_t *entry, uint64_t generation)
{
    peer_t *peer = memory_new (sizeof *peer);
    peer->key = entry->key;
    peer->entry = *entry;
    peer->generation = generation;
    peer->permitted = true;
    peer->out.fd = peer->in.fd = -1;
    peer->backlog = backlog_new ();
    peer->next = self->peers;
    if (peer->next)
        peer->next->previous = peer;
    self->peers = peer;
    return peer;
}

peer_t *peer_find_or_add (link_t *self, const record_key_t *key)
{
    peer_t *peer = peer_find (self, key);
    if (peer)
        return peer_is_permitted (self, peer) ? peer : NULL;
    uint64_t generation = keyring_generation (self->config->keyring);
    keyring_entry_t entry;
    if (!find_in_keyring (self, key, &entry))
        return NULL;
    peer = add_peer (self, &entry, generation);
    if (self->config->processes && entry.role == ROLE_MASTER)
        peer->service_known = last_processes_highest (self->config->processes, key);
    peer->bucket_next = *bucket_of (self, key);
    *bucket_of (self, key) = peer;
    return peer;
}

/*  A channel is in the list of peers, before its first peer, but it is not found by its key. */
peer_t *peer_upsert_channel (link_t *self, peer_t *first, channel_t channel)
{
    if (!first->channels[channel]) {
        first->channels[channel] = add_peer (self, &first->entry, first->generation);
        first->channels[channel]->first = first;
        first->channels[channel]->channel = channel;
    }
    return first->channels[channel];
}

bool link_cut_blocks (const link_t *self, const peer_t *peer)
{
    return cut_blocks (&self->cut, &peer->key, context_now (self->ctx));
}

bool peer_is_unused (const peer_t *peer)
{
    for (size_t i = 0; i < CHANNELS; i++)
        if (peer->channels[i])
            return false;
    return !peer->dial && !peer->waiting && !peer->in.open && !peer->up;
}

void peer_forget (link_t *self, peer_t *peer)
{
    assert (peer_is_unused (peer));
    peer_t **at =
        peer->first ? &peer->first->channels[peer->channel] : bucket_of (self, &peer->key);
    while (*at != peer)
        at = &(*at)->bucket_next;
    *at = peer->bucket_next;
    if (peer->next)
        peer->next->previous = peer->previous;
    if (peer->previous)
        peer->previous->next = peer->next;
    else
        self->peers = peer->next;
    link_queue_free (&peer->queue);
    link_queue_free (&peer->urgent);
    link_intake_clear (&peer->in.intake);
    link_intake_clear (&peer->out.intake);
    backlog_release (&peer->backlog);
    buffer_free (&peer->pieces);
    free (peer);
}

/*  ---- connected and disconnected --------------------------------------------- */

peer_event_t peer_event_of (const peer_t *peer)
{
    const connection_t *route = peer->route ? peer->route : &peer->in;
    static const way_name_t no_way;
    const way_name_t *way = route == &peer->out ? &peer->dial->dialer.way : &no_way;
    return (peer_event_t){
        .node = peer->key,
        .role = (int)peer->entry.role,
        .up = peer->up,
        .address = route->address,
        .name = peer->name,
        .incarnation = peer->claim.incarnation,
        .endpoint = route == &peer->out ? way->endpoint : "",
        .websocket = way->kind == WAY_WEBSOCKET,
        .proxy = way->kind == WAY_PROXY,
        .channels = peer->offers_channels,
    };
}

static void report (link_t *self, peer_t *peer, bool up)
{
    if (peer->up == up)
        return;
    peer->up = up;
    if (peer->first) /* subscribers know nothing of channels */
        return;
    peer->interrupted = false;
    self->up_count = up ? self->up_count + 1 : self->up_count - 1;
    metric_set (self->metrics.peers, (double)self->up_count);
    log_info (context_log (self->ctx), up ? "peer connected" : "peer disconnected", LOG_PEER (peer),
              LOG_TEXT ("role", record_choice_name (&role_choices, (int)peer->entry.role)),
              LOG_TEXT ("address", peer->route ? peer->route->address : ""));
    peer_event_t event = peer_event_of (peer);
    subscribers_send (&self->subscribers, self->ctx, SUBSCRIBE_ALL, &peer_event_record, &event);
}

/*  A route is kept as long as it is open: on another one, messages could overtake earlier ones. */
void peer_update (link_t *self, peer_t *peer)
{
    if (!peer->route || !peer->route->open)
        peer->route = peer->out.open ? &peer->out : peer->in.open ? &peer->in : NULL;
    report (self, peer, peer->route != NULL);
}

void peer_close_connection (link_t *self, peer_t *peer, connection_t *connection)
{
    peer->interrupted |= connection->open;
    connection_end_bundle (connection);
    if (!self->config->data) /* the peer of a lane hangs up when its frames have arrived */
        link_intake_clear (&connection->intake);
    connection->open = false;
    connection->fd = -1;
    if (peer->route == connection)
        peer_update (self, peer);
}

void peer_report_interruption (link_t *self, peer_t *peer)
{
    if (peer->interrupted && peer->up) {
        peer_event_t event = peer_event_of (peer);
        subscribers_send (&self->subscribers, self->ctx, SUBSCRIBE_ALL, &peer_event_record, &event);
    }
    peer->interrupted = false;
}

/*  ---- dropped messages --------------------------------------------------------- */

/* clang-format off */
const drop_reason_t link_drop_reasons[DROPS] = {
    [DROP_UNAUTHENTICATED] = {"unauthenticated", "the connection has no authenticated key", NEXUS_DENIED},
    [DROP_REVOKED]      = {"revoked",      "the key of this node is not permitted here", NEXUS_DENIED},
    [DROP_ROUTE]        = {"route",        "the peer has chosen its own routing id", NEXUS_INVALID},
    [DROP_NO_HELLO]     = {"no_hello",     "the latest hello of this peer came on another connection", NEXUS_INVALID},
    [DROP_MALFORMED]    = {"malformed",    "the message is malformed", NEXUS_INVALID},
    [DROP_UNKNOWN_KIND] = {"unknown_kind", "this kind of message is unknown here: the nodes may have different versions of Nexus", NEXUS_INVALID},
    [DROP_ROLE]         = {"role",         "a node with this role may not send this kind of message", NEXUS_DENIED},
    [DROP_VERSION]      = {"version",      "the peer has another version of the protocol", NEXUS_INVALID},
    [DROP_DEADLINE]     = {"deadline",     "there was no connection to this node in time", NEXUS_UNAVAILABLE},
    [DROP_QUEUE_FULL]   = {"queue_full",   "too many messages wait for this node", NEXUS_UNAVAILABLE},
    [DROP_TOO_LARGE]    = {"too_large",    "the message is larger than a frame may be", NEXUS_INVALID},
    [DROP_UNKNOWN_PEER] = {"unknown_peer", "the key of this node is not known here", NEXUS_UNAVAILABLE},
    [DROP_FORWARDED]    = {"forwarded",    "a request of another node cannot be forwarded", NEXUS_INVALID},
    [DROP_HANGUP]       = {"hangup",       "the connection to this node was closed here", NEXUS_UNAVAILABLE},
    [DROP_FLOOD]        = {"flood",        "too many messages of this joiner wait here", NEXUS_EXHAUSTED},
    [DROP_DUPLICATE]    = {"duplicate",    "another process uses the same key", NEXUS_DUPLICATE},
};
/* clang-format on */

/*  The keys of ranks, and all keys of a lane, come and go with their jobs. */
static bool has_key_for_a_job (const link_t *self, const peer_t *peer)
{
    return self->config->data || peer->entry.role == ROLE_TASK ||
           (peer == &self->unknown && !self->config->processes);
}

/*  Returns whether correct nodes cause such a drop, so that nobody needs to act. */
static bool is_harmless (const link_t *self, const peer_t *peer, drop_t reason)
{
    switch (reason) {
    case DROP_UNKNOWN_PEER: /* an actor here has not heard yet that the peer has left */
    case DROP_HANGUP:
    case DROP_DEADLINE: /* the peer has stopped; if it stays away, the dialer or the registry warns */
        return true;
    case DROP_REVOKED: /* it was on its way at the end of the job */
        return !peer->permitted && has_key_for_a_job (self, peer);
    case DROP_ROLE: /* a removed worker learns that late */
        return peer->entry.role == ROLE_REMOVED;
    default:
        return false;
    }
}

void link_drop (link_t *self, peer_t *peer, drop_t reason, const char *detail)
{
    if (!peer)
        peer = &self->unknown;
    metric_add (self->metrics.dropped[reason], 1);
    uint64_t times = log_repeat_due (&peer->dropped[reason], context_now (self->ctx));
    const bool harmless = is_harmless (self, peer, reason);
    if (times)
        log_at (context_log (self->ctx), harmless ? LOG_LEVEL_INFO : LOG_LEVEL_WARNING,
                "dropped a message", LOG_TEXT ("reason", link_drop_reasons[reason].name),
                LOG_TEXT ("why", link_drop_reasons[reason].text), LOG_TEXT ("detail", detail),
                LOG_PEER (peer), LOG_UINT ("times", times));
}
