/*  releases - keeps masters that differ by two releases out of each other's Raft group

    The older one would apply entries differently, or lead without what the ledger needs. So it gets no
    vote and no entry, and its messages are ignored: it counts as down. "gateway" logs the reason.
*/
#include "actors/election/election_private.h"
#include "actors/protocol/rules/release_gap.h"

enum { ASK_MS = 1000, ANSWER_MS = 30000 };

static void ask_release (context_t *ctx, election_peer_t *peer)
{
    const address_t gateway = address_remote (&peer->key, "gateway", 0);
    if (election_now_ms (ctx) < peer->ask_again_ms)
        return;
    peer->ask_again_ms = election_now_ms (ctx) + ASK_MS;
    (void)context_request (ctx, &gateway, &gateway_probe_record, &(gateway_probe_t){0}, ANSWER_MS);
}

bool election_release_admits (election_peer_t *peer, const consensus_t *record)
{
    peer->release = record->release;
    return release_fits (peer->release);
}

bool election_release_may_send (context_t *ctx, election_peer_t *peer, uint64_t type)
{
    if (!peer->release) /* its answer to a heartbeat or to a vote shows it */
        return type != RAFT_MSG_APP && type != RAFT_MSG_SNAP;
    if (!release_fits (peer->release))
        ask_release (ctx, peer); /* a learner stays silent after its upgrade */
    return release_fits (peer->release);
}

void election_release_answered (election_t *self, context_t *ctx, const message_t *reply)
{
    election_peer_t *peer = election_peer (self, election_id (&reply->from.node));
    if (!peer)
        return;
    peer->release = ((const gateway_state_t *)reply->body)->release;
    if (release_fits (peer->release))
        election_admission_announce (self, ctx, peer->id); /* its greeting was ignored */
}
