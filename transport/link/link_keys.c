/*  A node keeps its ID when its key is replaced. A connection belongs to the two keys of its
    handshake, and ends when one of them is retired.

    Peers learn a new key from the masters. A lane also announces it on its connections before it
    switches, so that a peer which is cut off from the masters can connect again. */
#include "transport/link/link_dial.h"
#include "transport/link/link_flows.h"

enum { ANNOUNCE_MS = 3000 }; /* so long, a lane waits for peers to confirm its new key */

/*  ---- the keys of peers ------------------------------------------------------ */

static void end_accepted (link_t *self, peer_t *peer)
{
    accept_read_events (self); /* the descriptor may belong to another connection now */
    connection_shut (peer->in.fd, peer->in.address);
    peer_close_connection (self, peer, &peer->in);
}

void keys_cut_off (link_t *self, peer_t *peer)
{
    dial_stop (self, peer);
    end_accepted (self, peer);
    send_drop_all (self, peer, DROP_REVOKED);
}

void keys_check (link_t *self)
{
    uint64_t generation = keyring_generation (self->config->keyring);
    if (generation == self->generation)
        return;
    self->generation = generation;
    for (peer_t *peer = self->peers; peer; peer = peer->next) {
        if (!peer_is_permitted (self, peer)) {
            keys_cut_off (self, peer);
            continue;
        }
        if (peer->in.open && !keyring_entry_accepts (&peer->entry, &peer->in.credential))
            end_accepted (self, peer);
        if (peer->dial)
            dial_follow_credentials (self, peer->dial);
    }
}

void keys_read_hello (link_t *self, peer_t *peer, connection_t *connection,
                      const link_hello_t *hello)
{
    peer->follows_keys = hello->follows_keys;
    connection->owes_answer &= !hello->answers;
    /*  For control links only the ledger counts. */
    if (self->config->data && peer->entry.role == ROLE_WORKER &&
        !record_key_is_zero (&hello->next_credential))
        keyring_announce (self->config->keyring, self->config->domain, &peer->key,
                          &connection->credential, &hello->next_credential);
}

/*  ---- this node's key -------------------------------------------------------- */

static void switch_key (link_t *self)
{
    nexus_error_t error;
    self->key = self->rekey.key;
    self->rekey.switched_ns = context_now (self->ctx);
    keypair_wipe (&self->rekey.key);
    if (accept_renew (self, &error) == 0) {
        for (peer_t *peer = self->dialled; peer; peer = peer->dial->next)
            DIAL_STEP (self, peer, DIAL_RENEW);
        context_reply (self->ctx, self->rekey.request, &done_record, &(done_t){0});
    } else
        context_fail (self->ctx, &error); /* it starts again with the new key */
    message_release (&self->rekey.request);
}

void keys_step (link_t *self)
{
    if (!self->rekey.request)
        return;
    for (const peer_t *peer = self->peers; peer && link_now_ms (self) < self->rekey.until_ms;
         peer = peer->next)
        if ((peer->in.open && peer->in.owes_answer) || (peer->out.open && peer->out.owes_answer))
            return;
    switch_key (self);
}

static void announce (link_t *self, peer_t *peer, connection_t *connection)
{
    connection->owes_answer = connection->open && peer->follows_keys && !connection->local;
    if (connection->owes_answer)
        connection_send_hello (self, peer, connection, HELLO_ASKS);
}

static void begin_rekey (link_t *self, const message_t *request, const keypair_t *key)
{
    self->rekey.request = message_retain ((message_t *)request);
    self->rekey.key = *key;
    self->rekey.until_ms = link_now_ms (self) + ANNOUNCE_MS;
    if (self->config->rekeyed)
        *self->config->rekeyed = *key;
    for (peer_t *peer = self->peers; peer && self->config->data; peer = peer->next) {
        announce (self, peer, &peer->in);
        announce (self, peer, &peer->out);
    }
    keys_step (self);
}

void keys_rekey (link_t *self, const message_t *request)
{
    keypair_t key;
    keypair_from_secret (&key, &((const link_rekey_t *)request->body)->secret_key);
    if (self->rekey.request)
        switch_key (self);
    if (record_key_equal (&key.public_key, &self->key.public_key))
        context_reply (self->ctx, request, &done_record, &(done_t){0});
    else
        begin_rekey (self, request, &key);
    keypair_wipe (&key);
}

void keys_start (link_t *self)
{
    const keypair_t *rekeyed = self->config->rekeyed;
    self->key =
        rekeyed && !record_key_is_zero (&rekeyed->public_key) ? *rekeyed : *self->config->key;
    self->generation = keyring_generation (self->config->keyring);
}

void keys_stop (link_t *self)
{
    if (self->rekey.request)
        message_release (&self->rekey.request);
    keypair_wipe (&self->rekey.key);
    keypair_wipe (&self->key);
}
