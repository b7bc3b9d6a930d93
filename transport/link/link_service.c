/*  This process sends messages only when the masters have accepted it: see runtime/claim.h. */
#include "transport/link/link_private.h"

void service_announce (link_t *self, peer_t *peer, connection_t *connection)
{
    if (self->config->processes && self->claim.service && peer->entry.role == ROLE_MASTER &&
        connection->open && !connection->service_sent)
        connection_send_hello (self, peer, connection, HELLO_FIRST);
}

/*  Makes this process active. Its directory must know that before any other node does. */
static bool become_active (link_t *self)
{
    claim_t claim = self->claim;
    last_processes_t *processes = self->config->processes;
    nexus_error_t error;
    if (claim.before.service > self->service_known)
        self->service_known = claim.before.service;
    claim.service = self->service_known + 1;
    claim_mark_t mark = claim_mark (&claim);
    if (processes && last_processes_note_own (processes, &mark, &error)) {
        context_fail (self->ctx, &error);
        return false;
    }
    self->claim = claim;
    for (peer_t *peer = self->peers; peer; peer = peer->next) {
        service_announce (self, peer, &peer->in);
        service_announce (self, peer, &peer->out);
    }
    return true;
}

bool service_may_send (link_t *self)
{
    if (self->claim.service)
        return true;
    return claim_may_serve (&self->wait, self->witnesses, self->config->witness_count,
                            context_now (self->ctx)) &&
           become_active (self);
}

void service_note_witness (link_t *self, peer_t *peer, witness_t answer)
{
    const link_config_t *config = self->config;
    size_t i = 0;
    if (self->claim.service)
        return;
    while (i < config->witness_count && !record_key_equal (&config->witnesses[i], &peer->key))
        i++;
    /*  The masters may have changed while this node was down: a new master replaces one that can't
        be reached. */
    if (i == config->witness_count && answer == WITNESS_ACCEPTS && !peer->accepts_us &&
        peer->entry.role == ROLE_MASTER)
        for (i = 0; i < config->witness_count && self->witnesses[i] != WITNESS_UNREACHABLE;)
            i++;
    if (i < config->witness_count) {
        self->witnesses[i] = (uint8_t)answer;
        peer->accepts_us |= answer == WITNESS_ACCEPTS;
    }
    /*  A node without witnesses becomes active with the first peer that accepts it. */
    if (answer == WITNESS_ACCEPTS || config->witness_count)
        service_may_send (self);
}

void service_note_known (link_t *self, const peer_t *peer, uint64_t service)
{
    bool counts = peer->entry.role == ROLE_MASTER || self->config->witness_count == 0;
    if (counts && service > self->service_known)
        self->service_known = service;
}

bool service_continues (link_t *self, const peer_t *peer, const link_refusal_t *refusal)
{
    nexus_error_t error;
    /*  Only a master can decide that this process must end. */
    if (!refusal->final || peer->entry.role != ROLE_MASTER)
        return true;
    if (refusal->superseded && self->config->processes)
        last_processes_give_up (self->config->processes, &error);
    else if (self->config->witness_count)
        nexus_error_set (
            &error, NEXUS_DUPLICATE,
            "another process uses the key of %s: it is connected from %.64s, and this "
            "process from %.64s. This process ends. If this machine or its directory "
            "is a copy, give the copy a key of its own (docs/operate/masters.md, \"Copied "
            "machines\"). If it is not, stop the other process first",
            self->config->name, refusal->stays ? refusal->stays : "",
            refusal->goes ? refusal->goes : "");
    else
        return true;
    context_fail (self->ctx, &error);
    return false;
}
