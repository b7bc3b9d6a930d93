/*  admission - accepts only messages from logs that the cluster knows

    A master that lost its disk comes back with its key, but without its promises: it could vote
    twice in a term, or count as a copy of an entry that it has lost. So each log has an
    incarnation, a random number from its creation. The configuration in the ledger has the
    incarnation of each master. Every message has the sender's incarnation and the one that the
    sender expects of the receiver.

    - A master whose incarnation is not the known one is ignored by all others.
    - The first entry of a cluster, the bootstrap entry, has the incarnations of all initial
      masters. So a master with any entry knows which logs to trust.
    - A master with an empty log and ledger can't know whether it is new or has lost everything. It
      votes for masters that know its incarnation. It helps to start a new cluster only if all
      initial masters report, to its present incarnation, that they are empty as well. (If one of
      them had voted or acknowledged before it lost its disk, the masters that counted this either
      know only its new log or are no longer empty.)

    A master without a known incarnation (it joined later, or the cluster is older than this check)
    is accepted, and the leader records its incarnation. Only then can it become a voter.
*/
#include "actors/election/election_private.h"
#include "actors/protocol/messages/command.h"
#include "actors/protocol/messages/release.h"
#include "storage/raft_log_actor.h"

#include <inttypes.h>
#include <string.h>

/*  Minimum time between two log messages about the same problem. */
enum { COMPLAIN_MS = 60000 };

election_peer_t *election_peer (election_t *self, uint64_t id)
{
    for (size_t i = 0; i < self->peers_count; i++)
        if (self->peers[i].id == id)
            return &self->peers[i];
    return NULL;
}

uint64_t election_on_record (const election_t *self, const record_key_t *key)
{
    /* Until the ledger has the bootstrap entry, the log has it. */
    const conf_member_t *members = self->conf.index ? self->members : self->initial_members;
    size_t count = self->conf.index ? self->conf.members.count : self->initial_members_count;
    for (size_t i = 0; i < count; i++)
        if (record_key_equal (&members[i].key, key))
            return members[i].incarnation;
    return 0;
}

bool election_is_empty (const election_t *self)
{
    return raft_is_empty (self->raft);
}

member_state_t election_member_state (const election_t *self, int64_t now_ms)
{
    if (self->refused_as)
        return MEMBER_STATE_REFUSED;
    if (self->removed)
        return MEMBER_STATE_NOT_MEMBER;
    if (election_is_empty (self))
        return self->args->join                ? MEMBER_STATE_JOINING
               : now_ms < self->log_foreign_ms ? MEMBER_STATE_FOREIGN
                                               : MEMBER_STATE_BOOTSTRAPPING;
    /* A master with a leader may not have read the entry yet that adds it. */
    bool outside = self->conf.index && !self->status.soft.leader &&
                   !election_is_member (raft_conf (self->raft), self->id);
    return outside ? MEMBER_STATE_NOT_MEMBER : MEMBER_STATE_MEMBER;
}

uint64_t election_expected (election_t *self, uint64_t id)
{
    const election_peer_t *peer = election_peer (self, id);
    if (!peer)
        return 0;
    /* A master that has read only part of the log may have an older record of the peer than the
       peer itself has. */
    if (election_is_empty (self) || peer->record_index > self->conf.index)
        return peer->heard;
    return election_on_record (self, &peer->key);
}

/*  ---- bootstrap ----------------------------------------------------------- */

/*  Returns whether all initial masters are empty and know this master's incarnation. */
static bool founders_are_ready (election_t *self)
{
    if (self->args->join)
        return false;
    for (size_t i = 0; i < self->args->masters_count; i++) {
        const election_peer_t *peer = election_peer (self, election_id (&self->args->masters[i]));
        if (peer->id != self->id && !(peer->heard && peer->is_empty && peer->knows_us))
            return false;
    }
    return true;
}

static bool election_founds (const election_t *self)
{
    return self->args->records && self->incarnation;
}

uint64_t election_incarnation (election_t *self, uint64_t id)
{
    const election_peer_t *peer = election_peer (self, id);
    if (id == self->id)
        return self->incarnation;
    uint64_t recorded = peer ? election_on_record (self, &peer->key) : 0;
    return recorded || !peer ? recorded : peer->heard;
}

/*  Reads the initial members from the log's first entry. */
void election_admission_entry (election_t *self, const raft_entry_t *entry)
{
    const uint8_t *bytes = raft_blob_data (entry->blob);
    size_t size = raft_blob_size (entry->blob);
    change_masters_t command;
    nexus_error_t error;
    arena_t arena;
    if (entry->index != 1)
        return;
    self->initial_members_count = 0; /* another leader's entry may have replaced it */
    if (entry->type != RAFT_ENTRY_CONFIG || size < 2 ||
        (bytes[0] << 8 | bytes[1]) != change_masters_record.id)
        return;
    arena_init (&arena, 0, NULL, 0);
    if (record_decode (&change_masters_record, bytes + 2, size - 2, &arena, &command, &error) == 0)
        for (size_t i = 0;
             i < command.conf.members.count && self->initial_members_count < QUORUM_MEMBERS_MAX;
             i++)
            self->initial_members[self->initial_members_count++] = command.conf.members.items[i];
    arena_reset (&arena);
}

/*  Returns this master's incarnation in its own configuration. */
static uint64_t own_record (const election_t *self)
{
    const record_key_t *key = election_key (self, self->id);
    return key ? election_on_record (self, key) : 0;
}

/*  ---- sending ------------------------------------------------------------- */

void election_admission_mark (election_t *self, uint64_t to, consensus_t *record)
{
    record->release = RELEASE;
    record->incarnation = self->incarnation;
    record->expected = election_expected (self, to);
    record->is_empty = election_is_empty (self);
    record->record_index = own_record (self) == self->incarnation ? self->conf.index : 0;
}

/*  Sends the incarnations to a peer that doesn't know ours, or doesn't know yet that we know its
    own. A rejected pre-vote has no other effect. */
static void election_greet (election_t *self, context_t *ctx, const election_peer_t *peer)
{
    uint64_t term = self->status.hard.term;
    consensus_t record = {.type = RAFT_MSG_PRE_VOTE_RESP,
                          .term = term ? term : 1,
                          .reject = true,
                          .cluster = self->conf.cluster};
    address_t to = address_remote (&peer->key, "election", 0);
    election_admission_mark (self, peer->id, &record);
    context_send (ctx, &to, &consensus_record, &record);
}

void election_admission_announce (election_t *self, context_t *ctx, uint64_t id)
{
    if (!self->raft || !election_founds (self) || !election_is_empty (self))
        return;
    for (size_t i = 0; i < self->peers_count; i++)
        if (self->peers[i].id != self->id && (id == 0 || self->peers[i].id == id))
            election_greet (self, ctx, &self->peers[i]);
}

/*  ---- receiving ----------------------------------------------------------- */

static void refuse_peer (election_t *self, context_t *ctx, election_peer_t *peer,
                         uint64_t incarnation)
{
    self->refusals++;
    peer->refused = true;
    if (election_now_ms (ctx) < peer->log_again_ms)
        return;
    peer->log_again_ms = election_now_ms (ctx) + COMPLAIN_MS;
    log_error (context_log (ctx),
               "the Raft log of a master is not the one that the cluster knows: its disk was lost "
               "or replaced. "
               "Its messages are ignored; " CONSENSUS_REPLACE_MASTER,
               LOG_NODE ("master", &peer->key),
               LOG_UINT ("on_record", election_on_record (self, &peer->key)),
               LOG_UINT ("its_log", incarnation));
}

static void be_refused (election_t *self, context_t *ctx, uint64_t expected)
{
    if (self->refused_as != expected)
        log_error (
            context_log (ctx),
            "the Raft log of this master is not the one that the cluster knows: its disk was "
            "lost or replaced. The other masters ignore its messages, and it "
            "waits; " CONSENSUS_REPLACE_MASTER,
            LOG_UINT ("on_record", expected), LOG_UINT ("its_log", self->incarnation));
    self->refused_as = expected;
}

void election_admission_begin (election_t *self, context_t *ctx)
{
    const raft_storage_t *log = &self->args->log.entries;
    raft_entry_t first = {.index = 0};
    if (log->first (log->self) == 1 && log->entries (log->self, 1, 2, SIZE_MAX, &first) == 1) {
        election_admission_entry (self, &first);
        raft_blob_release (first.blob);
    }
    election_bootstrap (self);
    election_admission_announce (self, ctx, 0);
}

/*  Records what the message reports about its sender. */
static void election_hear (election_t *self, context_t *ctx, election_peer_t *peer,
                           const consensus_t *record)
{
    if (!raft_progress (self->raft, peer->id))
        return; /* as a member (again) it may have another log */
    bool changed = peer->heard != record->incarnation;
    peer->refused = false;
    peer->heard = record->incarnation;
    peer->is_empty = record->is_empty;
    peer->record_index = record->record_index;
    peer->knows_us = record->expected == self->incarnation;
    if (changed && election_is_empty (self)) {
        /* Votes that its old log granted don't count for the new one. */
        raft_distrust (self->raft, peer->id);
        election_bootstrap (self);
    }
    if (election_founds (self) && election_is_empty (self) && record->is_empty &&
        (changed || !peer->knows_us))
        election_greet (self, ctx, peer);
}

static bool is_vote (uint64_t type)
{
    return type == RAFT_MSG_VOTE || type == RAFT_MSG_PRE_VOTE || type == RAFT_MSG_VOTE_RESP ||
           type == RAFT_MSG_PRE_VOTE_RESP || type == RAFT_MSG_TIMEOUT_NOW;
}

/*  Returns whether a master with an empty log may process this message. */
static bool admit_to_nothing (election_t *self, const consensus_t *record)
{
    bool greeting = record->type == RAFT_MSG_PRE_VOTE_RESP && record->reject;
    if (greeting && record->is_empty)
        return false; /* election_hear has read it */
    if (!is_vote (record->type))
        return record->expected == 0 || record->expected == self->incarnation;
    if (!record->is_empty)
        return record->expected == self->incarnation;
    return founders_are_ready (self);
}

static bool from_leader (uint64_t type)
{
    return type == RAFT_MSG_APP || type == RAFT_MSG_HEARTBEAT || type == RAFT_MSG_SNAP;
}

/*  Returns whether a leader expects another log of this master, and this master's own record
    doesn't contradict it. */
static bool knows_better (const election_t *self, const consensus_t *record)
{
    return from_leader (record->type) && !record->is_empty &&
           own_record (self) != self->incarnation;
}

bool election_admit (election_t *self, context_t *ctx, uint64_t from, const consensus_t *record)
{
    election_peer_t *peer = election_peer (self, from);
    if (self->incarnation == 0)
        return true; /* this log has no incarnation */
    uint64_t recorded = election_on_record (self, &peer->key);
    /* The record here may be old. If the peer has a later one with its present log, it was removed
       and added again since. */
    if (recorded && recorded != record->incarnation && record->record_index <= self->conf.index) {
        refuse_peer (self, ctx, peer, record->incarnation);
        return false;
    }
    if (record->expected && record->expected != self->incarnation) {
        /* The sender may remember an earlier log of this master. It learns the new one from our
           messages. */
        if (knows_better (self, record))
            be_refused (self, ctx, record->expected);
        else
            election_hear (self, ctx, peer, record);
        return false;
    }
    election_hear (self, ctx, peer, record);
    if (from_leader (record->type) && !record->is_empty)
        self->refused_as = 0; /* it was accepted again since */
    if (self->refused_as)
        return false;
    return !election_is_empty (self) || !(self->args->records || self->args->join) ||
           admit_to_nothing (self, record);
}
