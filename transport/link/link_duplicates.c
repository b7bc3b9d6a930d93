/*  A copied disk contains a copied key. When a process says hello while another one with its key is
    connected, it must connect again later, and the other one is asked for a hello. If the other one
    has ended, its connection closes, and the new process is accepted. If it answers,
    runtime/claim.h decides which one stays, and the other one gets a refusal with both addresses. A
    master also rejects an earlier process of a master whose later process was active, even if that
    one has ended. */
#include "transport/link/link_private.h"

#define ANSWER_NS MS_TO_NS (30000) /* for so long, an answer proves that a process is alive */

static const link_refusal_t connect_again = {.final = false};

static claim_t claim_of (const link_hello_t *hello)
{
    return (claim_t){hello->incarnation,
                     hello->service,
                     hello->progress,
                     {hello->log, hello->last_service, hello->last_incarnation}};
}

/*  ---- earlier processes of a master ------------------------------------------------- */

/*  Returns whether this node stores which process with that key was active last. */
static bool is_stored (const link_t *self, const peer_t *peer, const claim_t *claim)
{
    return self->config->processes && peer->entry.role == ROLE_MASTER && claim->before.log;
}

static bool is_superseded (const link_t *self, const peer_t *peer, const claim_t *claim)
{
    if (!is_stored (self, peer, claim))
        return false;
    claim_mark_t last =
        last_processes_find (self->config->processes, &peer->key, claim->before.log);
    return claim_is_superseded (claim, &last);
}

/*  Returns false if the claim can't be stored: then the process must not be accepted. */
static bool note_claim (link_t *self, peer_t *peer, const claim_t *claim)
{
    nexus_error_t error;
    claim_mark_t mark = claim_mark (claim);
    if (claim->service && is_stored (self, peer, claim) &&
        last_processes_note (self->config->processes, &peer->key, &mark, &error)) {
        uint64_t times = log_repeat_due (&peer->contested, context_now (self->ctx));
        if (times)
            log_error (context_log (self->ctx),
                       "cannot accept a restarted master, because this node cannot write that to "
                       "its disk",
                       LOG_PEER (peer), LOG_TEXT ("reason", error.text), LOG_UINT ("times", times));
        return false;
    }
    /*  A hello from before the process was active may arrive later, on another connection. */
    if (peer->claim.incarnation != claim->incarnation || claim->service)
        peer->claim = *claim;
    if (peer->service_known < mark.service)
        peer->service_known = mark.service;
    return true;
}

/*  ---- refusals ------------------------------------------------------------------------ */

static void refuse (link_t *self, peer_t *peer, connection_t *connection,
                    const link_refusal_t *refusal)
{
    connection_send_record (self, peer, connection, &link_refusal_record, refusal);
}

static void log_refusal (link_t *self, peer_t *peer, const char *text,
                         const link_refusal_t *refusal)
{
    metric_add (self->metrics.dropped[DROP_DUPLICATE], 1);
    uint64_t times = log_repeat_due (&peer->contested, context_now (self->ctx));
    if (times)
        log_error (context_log (self->ctx), text, LOG_PEER (peer),
                   LOG_TEXT ("accepted", refusal->stays), LOG_TEXT ("rejected", refusal->goes),
                   LOG_UINT ("times", times));
}

/*  Makes a final refusal, and logs it. */
static link_refusal_t choose (link_t *self, peer_t *peer, const connection_t *stays,
                              const connection_t *goes, char text[2][256])
{
    link_refusal_t refusal = {.final = true,
                              .stays = connection_address (stays->fd, stays->address, text[0]),
                              .goes = connection_address (goes->fd, goes->address, text[1])};
    log_refusal (
        self, peer,
        "two processes use the same key; one is rejected. If its machine or directory is "
        "a copy, give the copy a key of its own (docs/operate/masters.md, \"Copied machines\")",
        &refusal);
    return refusal;
}

static const connection_t *holder_of (const peer_t *peer)
{
    return peer->in.open ? &peer->in : &peer->out;
}

/*  Rejects the process that is connected. */
static void refuse_holder (link_t *self, peer_t *peer, const connection_t *newcomer)
{
    char text[2][256];
    link_refusal_t refusal = choose (self, peer, newcomer, holder_of (peer), text);
    if (peer->in.open) {
        refuse (self, peer, &peer->in, &refusal);
        peer_close_connection (self, peer, &peer->in);
    }
    if (peer->out.open) {
        refuse (self, peer, &peer->out, &refusal);
        DIAL_STEP (self, peer, DIAL_REFUSED);
    }
}

static void refuse_newcomer (link_t *self, peer_t *peer, connection_t *newcomer)
{
    char text[2][256];
    link_refusal_t refusal = choose (self, peer, holder_of (peer), newcomer, text);
    refuse (self, peer, newcomer, &refusal);
}

static void refuse_superseded (link_t *self, peer_t *peer, connection_t *connection)
{
    char text[256];
    link_refusal_t refusal = {.final = true,
                              .superseded = true,
                              .goes =
                                  connection_address (connection->fd, connection->address, text)};
    log_refusal (self, peer,
                 "rejected a master: another process with its key was active later, so its "
                 "directory lacks acknowledged changes. Remove this master, and let it join again "
                 "with an empty directory",
                 &refusal);
    refuse (self, peer, connection, &refusal);
}

/*  ---- decisions ----------------------------------------------------------------------- */

/*  Several nodes may use one join token at the same time. */
static bool is_alone (const peer_t *peer, uint64_t incarnation)
{
    return peer->entry.role == ROLE_JOINER || (!peer->in.open && !peer->out.open) ||
           peer->claim.incarnation == incarnation;
}

bool duplicate_exists (const peer_t *peer, const link_hello_t *hello)
{
    return !is_alone (peer, hello->incarnation);
}

static void ask_holder (link_t *self, peer_t *peer)
{
    connection_t *const connections[] = {&peer->in, &peer->out};
    for (size_t i = 0; i < 2; i++)
        if (connections[i]->open)
            connection_send_hello (self, peer, connections[i], HELLO_ASKS);
}

static claim_verdict_t judge (link_t *self, peer_t *peer, const claim_t *claim)
{
    int64_t now = context_now (self->ctx);
    bool answered = peer->answered_ns && now - peer->answered_ns < ANSWER_NS;
    bool alone = is_alone (peer, claim->incarnation);
    claim_verdict_t verdict = claim_judge (alone ? NULL : &peer->claim, answered, claim);
    if (verdict != CLAIM_ASK)
        return verdict;
    ask_holder (self, peer); /* this closes connections that have ended */
    return is_alone (peer, claim->incarnation) ? CLAIM_ACCEPT : CLAIM_ASK;
}

bool duplicate_check (link_t *self, peer_t *peer, connection_t *connection,
                      const link_hello_t *hello)
{
    claim_t claim = claim_of (hello);
    claim_verdict_t verdict = judge (self, peer, &claim);
    if ((verdict == CLAIM_ACCEPT || verdict == CLAIM_REPLACE) &&
        is_superseded (self, peer, &claim)) {
        refuse_superseded (self, peer, connection);
        return false;
    }
    if (verdict == CLAIM_REFUSE) {
        refuse_newcomer (self, peer, connection);
        return false;
    }
    if (verdict == CLAIM_REPLACE)
        refuse_holder (self, peer, connection);
    if (verdict != CLAIM_ASK) {
        if (peer->claim.incarnation != claim.incarnation)
            peer->answered_ns = 0;
        if (peer->in.open && connection != &peer->out && peer->entry.role != ROLE_JOINER)
            peer->interrupted = true; /* the new connection replaces that one */
        if (note_claim (self, peer, &claim))
            return true;
    }
    refuse (self, peer, connection, &connect_again);
    return false;
}

static void end_connection (link_t *self, peer_t *peer, connection_t *connection)
{
    if (connection == &peer->out)
        DIAL_STEP (self, peer, DIAL_REFUSED);
    else
        peer_close_connection (self, peer, connection);
}

void duplicate_hello_repeated (link_t *self, peer_t *peer, connection_t *connection,
                               const link_hello_t *hello)
{
    claim_t claim = claim_of (hello);
    if (hello->incarnation != peer->claim.incarnation)
        return;
    if (is_superseded (self, peer, &claim)) { /* both became active, on different nodes */
        refuse_superseded (self, peer, connection);
        end_connection (self, peer, connection);
    } else if (!note_claim (self, peer, &claim))
        end_connection (self, peer, connection);
    else if (hello->asks)
        connection_send_hello (self, peer, connection, HELLO_ANSWERS);
    else if (hello->answers)
        peer->answered_ns = context_now (self->ctx);
}
