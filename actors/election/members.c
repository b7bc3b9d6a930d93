/*  members - the masters of the cluster: keys, the configuration, and its changes

    The core knows masters only by number; this file maps numbers to keys. A configuration change is
    an entry with a change_masters command. The ledger applies it like any other command. If the
    ledger accepts it, this file puts the same configuration in force in the core. All ledgers
    decide alike, so all masters get the same configuration. At the start the ledger reports its
    configuration. If it has none, the initial masters are the voters.
*/
#include "actors/election/election_private.h"
#include "actors/election/raft/confchange.h"
#include "actors/protocol/messages/command.h"
#include "actors/protocol/tables/ledger.h"
#include "runtime/fnv.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/*  The most entries that a learner may lack when it becomes a voter. As a voter it could delay
    commits until it has them. */
enum { LAG_MAX = 4096 };

/*  A master that answered this recently counts as reachable, whatever the election timeout. */
enum { REACH_MS = 1000 };

/*  ---- keys ---------------------------------------------------------------- */

uint64_t election_id (const record_key_t *key)
{
    uint64_t id = 0;
    for (int i = 0; i < 8; i++)
        id = id << 8 | key->bytes[i];
    return id;
}

const record_key_t *election_key (const election_t *self, uint64_t id)
{
    for (size_t i = 0; id && i < self->peers_count; i++)
        if (self->peers[i].id == id)
            return &self->peers[i].key;
    return NULL;
}

bool election_is_member (const raft_conf_state_t *conf, uint64_t id)
{
    return quorum_set_has (&conf->voters, id) || quorum_set_has (&conf->voters_outgoing, id) ||
           quorum_set_has (&conf->learners, id);
}

/*  Returns a free slot or the slot of a peer that is not a member. NULL: there is none. */
static election_peer_t *free_place (election_t *self)
{
    if (self->peers_count < ELECTION_PEERS_MAX)
        return &self->peers[self->peers_count++];
    for (size_t i = 0; self->raft && i < self->peers_count; i++)
        if (self->peers[i].id != self->id &&
            !election_is_member (raft_conf (self->raft), self->peers[i].id))
            return &self->peers[i];
    return NULL;
}

bool election_add_peer (election_t *self, const record_key_t *key)
{
    uint64_t id = election_id (key);
    const record_key_t *known = election_key (self, id);
    if (known || id == 0)
        return known && record_key_equal (known, key);
    election_peer_t *peer = free_place (self);
    if (peer)
        *peer = (election_peer_t){.id = id, .key = *key};
    return peer != NULL;
}

/*  ---- the configuration, as a record and in the core ------------------------ */

static conf_member_t *election_member (election_t *self, cluster_conf_t *conf, uint64_t id)
{
    const record_key_t *key = election_key (self, id);
    assert (key); /* each member's key was added with the member */
    for (size_t i = 0; i < conf->members.count; i++)
        if (record_key_equal (&conf->members.items[i].key, key))
            return &conf->members.items[i];
    assert (conf->members.count < ELECTION_MEMBERS_MAX);
    conf->members.items[conf->members.count] =
        (conf_member_t){.key = *key, .incarnation = election_incarnation (self, id)};
    return &conf->members.items[conf->members.count++];
}

/*  Fills *conf from state. members must have capacity for ELECTION_MEMBERS_MAX. */
static void encode_change (election_t *self, const raft_conf_state_t *state, conf_member_t *members,
                           cluster_conf_t *conf)
{
    *conf = (cluster_conf_t){
        .cluster = self->conf.cluster, .auto_leave = state->auto_leave, .members = {members, 0}};
    for (uint32_t i = 0; i < state->voters.count; i++)
        election_member (self, conf, state->voters.ids[i])->voter = true;
    for (uint32_t i = 0; i < state->voters_outgoing.count; i++)
        election_member (self, conf, state->voters_outgoing.ids[i])->outgoing = true;
    for (uint32_t i = 0; i < state->learners.count; i++)
        election_member (self, conf, state->learners.ids[i])->learner = true;
    for (uint32_t i = 0; i < state->learners_next.count; i++)
        election_member (self, conf, state->learners_next.ids[i])->learner = true;
}

/*  Fills *state from conf. Returns false if conf is invalid. */
static bool decode_change (const cluster_conf_t *conf, raft_conf_state_t *state)
{
    *state = (raft_conf_state_t){.auto_leave = conf->auto_leave};
    bool fits = true;
    for (size_t i = 0; i < conf->members.count; i++) {
        const conf_member_t *member = &conf->members.items[i];
        uint64_t id = election_id (&member->key);
        if (member->voter)
            fits &= quorum_set_add (&state->voters, id);
        if (member->outgoing)
            fits &= quorum_set_add (&state->voters_outgoing, id);
        if (member->learner)
            fits &=
                quorum_set_add (member->outgoing ? &state->learners_next : &state->learners, id);
    }
    return fits && !tracker_conf_check (state);
}

/*  Returns the cluster's number. It is the same for the same initial masters in any order. */
static uint64_t cluster_number (const record_key_t *keys, size_t count)
{
    uint64_t number = 0;
    for (size_t i = 0; i < count; i++)
        number += fnv_add (FNV_EMPTY, keys[i].bytes, sizeof (keys[i].bytes));
    return number | 1; /* never 0 */
}

/*  Keeps a copy of conf and adds its members to the known peers. */
static void election_keep (election_t *self, const cluster_conf_t *conf)
{
    assert (conf->members.count <= ELECTION_MEMBERS_MAX);
    self->conf = *conf;
    self->conf.members.items = self->members;
    if (conf->members.count)
        memmove (self->members, conf->members.items, conf->members.count * sizeof (conf_member_t));
    for (size_t i = 0; i < conf->members.count; i++)
        election_add_peer (self, &conf->members.items[i].key);
}

/*  A master that is not a member may come back with another log. */
static void forget_logs (election_t *self)
{
    for (size_t i = 0; i < self->peers_count; i++)
        if (!election_is_member (raft_conf (self->raft), self->peers[i].id))
            self->peers[i].heard = 0;
}

static bool election_fail (election_t *self, context_t *ctx, const char *text, uint64_t index)
{
    nexus_error_t error;
    nexus_error_set (&error, NEXUS_CORRUPT, "election: the configuration of index %" PRIu64 " %s",
                     index, text);
    self->failed = true;
    context_fail (ctx, &error);
    return false;
}

/*  ---- start ----------------------------------------------------------------- */

int election_members_start (election_t *self, context_t *ctx, nexus_error_t *error)
{
    const election_args_t *args = self->args;
    if (args->join)
        assert (args->masters_count == 0);
    else if (args->masters_count == 0 || args->masters_count > QUORUM_MEMBERS_MAX)
        return nexus_error_set (error, NEXUS_INVALID, "election: %zu masters; 1 to %d can be",
                                args->masters_count, QUORUM_MEMBERS_MAX);
    self->id = election_id (context_node (ctx));
    bool own = args->join;
    for (size_t i = 0; i < args->masters_count; i++) {
        uint64_t id = election_id (&args->masters[i]);
        if (id == 0)
            return nexus_error_set (error, NEXUS_INVALID, "election: master %zu has no key", i);
        if (election_key (self, id))
            return nexus_error_set (error, NEXUS_INVALID,
                                    "election: master %zu has the same key as another one", i);
        election_add_peer (self, &args->masters[i]);
        own |= id == self->id;
    }
    if (!own)
        return nexus_error_set (error, NEXUS_INVALID,
                                "election: this node's key is not among the masters'");
    election_add_peer (self, context_node (ctx));
    return 0;
}

bool election_members_begin (election_t *self, context_t *ctx, const applied_t *applied,
                             raft_conf_state_t *ret_state)
{
    *ret_state = (raft_conf_state_t){.auto_leave = false};
    if (applied->conf.members.count) {
        election_keep (self, &applied->conf);
        return decode_change (&applied->conf, ret_state) ||
               election_fail (self, ctx, "makes no sense", applied->conf.index);
    }
    if (self->args->join)
        return true;
    for (size_t i = 0; i < self->args->masters_count; i++)
        quorum_set_add (&ret_state->voters, election_id (&self->args->masters[i]));
    self->conf.cluster = cluster_number (self->args->masters, self->args->masters_count);
    return true;
}

/*  ---- a change is committed, then applied ------------------------------------- */

static void forget_change (election_t *self)
{
    raft_blob_release (self->changes.items[0].blob);
    array_remove (&self->changes, 0);
}

void election_members_committed (election_t *self, const raft_entry_t *entry)
{
    if (entry->type != RAFT_ENTRY_CONFIG || raft_blob_size (entry->blob) < 2)
        return;
    *array_add (&self->changes) =
        (election_change_t){.index = entry->index, .blob = raft_blob_retain (entry->blob)};
}

static void election_report (election_t *self, context_t *ctx, const raft_conf_state_t *before)
{
    const raft_conf_state_t *after = raft_conf (self->raft);
    log_info (context_log (ctx), "masters have changed", LOG_UINT ("index", self->conf.index),
              LOG_UINT ("voters", after->voters.count),
              LOG_UINT ("outgoing", after->voters_outgoing.count),
              LOG_UINT ("learners", after->learners.count));
    bool member = election_is_member (after, self->id);
    self->removed = !member && (self->removed || election_is_member (before, self->id));
    self->removal_logged &= self->removed;
    if (self->removed)
        reads_refuse (&self->reads, ctx, election_removed);
}

static void take_conf (election_t *self, context_t *ctx, const cluster_conf_t *conf)
{
    raft_conf_state_t state, before = *raft_conf (self->raft);
    election_keep (self, conf);
    if (!decode_change (conf, &state) || raft_configure (self->raft, &state) != RAFT_OK)
        election_fail (self, ctx, "makes no sense", conf->index);
    else
        election_report (self, ctx, &before);
    forget_logs (self);
}

static void take_change (election_t *self, context_t *ctx, const election_change_t *change)
{
    const uint8_t *bytes = raft_blob_data (change->blob);
    size_t size = raft_blob_size (change->blob);
    change_masters_t command;
    nexus_error_t error;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    if ((bytes[0] << 8 | bytes[1]) != change_masters_record.id ||
        record_decode (&change_masters_record, bytes + 2, size - 2, &arena, &command, &error))
        election_fail (self, ctx, "can't be read", change->index);
    else {
        command.conf.index = change->index;
        take_conf (self, ctx, &command.conf);
    }
    arena_reset (&arena);
}

/*  Logs a removal once. Ignores old removals that are replayed: the master may have been added
    again since. */
static void tell_removal (election_t *self, context_t *ctx, uint64_t done)
{
    if (!self->removed || self->removal_logged || done < self->hard.commit)
        return;
    self->removal_logged = true;
    log_warning (context_log (ctx),
                 "this master was removed from the cluster: stop it. Its directory is no longer "
                 "needed, unless the master is being added again");
}

void election_members_applied (election_t *self, context_t *ctx, const applied_t *applied)
{
    uint64_t done = applied->done > applied->index ? applied->done : applied->index;
    while (self->changes.count && self->changes.items[0].index <= done && !self->failed) {
        const apply_result_t *result = election_result (applied, self->changes.items[0].index);
        if (result && result->code == NEXUS_OK)
            take_change (self, ctx, &self->changes.items[0]);
        forget_change (self);
    }
    /* The ledger was restored from another master's snapshot, which contains the configuration. */
    if (applied->conf.members.count && applied->conf.index > self->conf.index && !self->failed)
        take_conf (self, ctx, &applied->conf);
    tell_removal (self, ctx, done);
}

/*  ---- requests for changes ------------------------------------------------------- */

static bool refuse_change (context_t *ctx, const message_t *message, nexus_code_t code,
                           const char *format, ...) __attribute__ ((format (printf, 4, 5)));
static bool refuse_change (context_t *ctx, const message_t *message, nexus_code_t code,
                           const char *format, ...)
{
    char text[300];
    va_list args;
    va_start (args, format);
    vsnprintf (text, sizeof (text), format, args);
    va_end (args);
    context_reply_failure (ctx, message, code, "%s", text);
    return false;
}

static const char *election_name (const master_op_t *op)
{
    return op->master.name && *op->master.name ? op->master.name : "that master";
}

static int64_t election_reach_ms (const election_t *self)
{
    int64_t reach_ms = 2 * self->status.election_timeout_ms;
    return reach_ms < REACH_MS ? REACH_MS : reach_ms;
}

bool election_within_reach (const election_t *self, uint64_t id)
{
    const tracker_progress_t *peer = raft_progress (self->raft, id);
    return id == self->id ||
           (peer && peer->heard_ms && self->now_ms - peer->heard_ms <= election_reach_ms (self));
}

/*  Returns whether this master has led long enough to know which peers don't answer. */
static bool leads_since_long (election_t *self)
{
    if (self->led_term != self->status.hard.term) {
        self->led_term = self->status.hard.term;
        self->led_since_ms = self->now_ms;
    }
    return self->now_ms - self->led_since_ms > election_reach_ms (self);
}

static int within_reach (uint64_t id, void *context)
{
    return election_within_reach (context, id) ? 1 : -1;
}

/*  Returns whether a learner may become a voter: it must answer and have (almost) the whole log. */
static bool may_promote (election_t *self, context_t *ctx, const message_t *message,
                         const master_op_t *op)
{
    uint64_t id = election_id (&op->master.key);
    const tracker_progress_t *peer = raft_progress (self->raft, id);
    uint64_t lag = peer ? self->status.last - peer->match : 0;
    if (!peer)
        return refuse_change (ctx, message, NEXUS_NOT_FOUND,
                              "%s is no master of this cluster: add it as a learner first",
                              election_name (op));
    if (!peer->learner || id == self->id)
        return true;
    if ((peer->match == 0 && !election_within_reach (self, id)) ||
        (self->incarnation && !election_on_record (self, &op->master.key)))
        return refuse_change (ctx, message, NEXUS_CONFLICT,
                              "learner %s has not answered yet: check that it is running and "
                              "that its endpoint is correct",
                              election_name (op));
    if (peer->match == 0)
        return refuse_change (ctx, message, NEXUS_CONFLICT,
                              "learner %s has not received the cluster's state yet: retry later",
                              election_name (op));
    if (lag > LAG_MAX)
        return refuse_change (ctx, message, NEXUS_CONFLICT,
                              "learner %s lags: it has entry %" PRIu64 ", the leader %" PRIu64
                              " (%" PRIu64 " more, %d may be missing): retry later",
                              election_name (op), peer->match, self->status.last, lag, LAG_MAX);
    if (!election_within_reach (self, id))
        return refuse_change (ctx, message, NEXUS_CONFLICT,
                              "learner %s doesn't answer at the moment", election_name (op));
    return true;
}

static bool election_may (election_t *self, context_t *ctx, const message_t *message,
                          const master_op_t *op)
{
    uint64_t id = election_id (&op->master.key);
    const record_key_t *known = election_key (self, id);
    bool member = election_is_member (raft_conf (self->raft), id);
    if (id == 0)
        return refuse_change (ctx, message, NEXUS_INVALID, "a master's key is missing");
    if (known && member && !record_key_equal (known, &op->master.key))
        return refuse_change (ctx, message, NEXUS_CONFLICT,
                              "the first 8 bytes of the key of %s are the same as in another "
                              "master's key: create a new key",
                              election_name (op));
    switch ((master_op_kind_t)op->op) {
    case MASTER_OP_LEARNER:
        if (!member && (!op->master.name || !*op->master.name))
            return refuse_change (ctx, message, NEXUS_INVALID, "a new master needs a name");
        return true;
    case MASTER_OP_VOTER:
        return may_promote (self, ctx, message, op);
    case MASTER_OP_REMOVE:
        return member || refuse_change (ctx, message, NEXUS_NOT_FOUND,
                                        "%s is no master of this cluster", election_name (op));
    }
    return refuse_change (ctx, message, NEXUS_INVALID, "there is no such operation");
}

/*  Computes the new configuration. If the change is not allowed, it replies and returns false. */
static bool work_out (election_t *self, context_t *ctx, const message_t *message,
                      raft_conf_state_t *after)
{
    const master_change_t *request = message->body;
    const raft_conf_state_t *before = raft_conf (self->raft);
    confchange_op_t ops[MASTER_OPS_MAX];
    size_t count = request->changes.count;
    static const confchange_kind_t kinds[] = {[MASTER_OP_LEARNER] = CONFCHANGE_ADD_LEARNER,
                                              [MASTER_OP_VOTER] = CONFCHANGE_ADD_VOTER,
                                              [MASTER_OP_REMOVE] = CONFCHANGE_REMOVE};
    for (size_t i = 0; i < count; i++) {
        const master_op_t *op = &request->changes.items[i];
        if (!election_may (self, ctx, message, op))
            return false;
        ops[i] = (confchange_op_t){kinds[op->op], election_id (&op->master.key)};
    }
    const char *wrong =
        confchange (before, request->stay && count ? CONFCHANGE_JOINT_EXPLICIT : CONFCHANGE_AUTO,
                    ops, count, after);
    /*  A joint configuration is temporary, so a retry may succeed. Otherwise a retry is useless. */
    bool passing = count == 0 || confchange_joint (before);
    if (wrong)
        return refuse_change (ctx, message, passing ? NEXUS_CONFLICT : NEXUS_INVALID,
                              "this change of the masters is not possible: %s", wrong);
    if (confchange_equal (before, after))
        return refuse_change (ctx, message, NEXUS_EXISTS,
                              "the masters already have this configuration");
    if (quorum_joint_voted (&after->voters, &after->voters_outgoing, within_reach, self) !=
        QUORUM_WON)
        return refuse_change (
            ctx, message, leads_since_long (self) ? NEXUS_CONFLICT : NEXUS_UNAVAILABLE,
            "of the %" PRIu32 " masters that would vote then, too few answer now: "
            "nothing could be decided any more",
            after->voters.count);
    return true;
}

/*  Returns the change as an entry's data. */
static raft_blob_t *election_command (election_t *self, const raft_conf_state_t *after,
                                      const master_t *masters, size_t count, int64_t time_ms,
                                      const audit_entry_t *audit)
{
    conf_member_t members[ELECTION_MEMBERS_MAX];
    change_masters_t command = {.base = self->conf.index,
                                .masters = {(master_t *)(uintptr_t)masters, count},
                                .time_ms = time_ms};
    buffer_t bytes = {0};
    if (audit)
        command.audit = *audit;
    encode_change (self, after, members, &command.conf);
    command_encode (&change_masters_record, &command, &bytes);
    raft_blob_t *blob = raft_blob_new (bytes.data, bytes.size);
    buffer_free (&bytes);
    return blob;
}

/*  Proposes a change. Returns NULL, or why nothing was done. */
static const char *propose_change (election_t *self, context_t *ctx, const raft_conf_state_t *after,
                                   const master_t *masters, size_t count,
                                   const audit_entry_t *audit, uint64_t *ret_index,
                                   uint64_t *ret_term)
{
    if (raft_propose (self->raft, RAFT_ENTRY_CONFIG,
                      election_command (self, after, masters, count, context_wall_ms (ctx), audit),
                      ret_index, ret_term) == RAFT_OK)
        return NULL;
    return self->status.changing
               ? "election: another change of the masters is under way, or the leader is new; "
                 "nothing was done: retry"
               : "election: leadership is being transferred, or too many entries wait for the "
                 "disks of a "
                 "majority; nothing was changed: retry";
}

void election_bootstrap (election_t *self)
{
    if (!self->args->records || self->args->join || self->conf.index || !raft_is_empty (self->raft))
        return;
    raft_blob_t *blob = election_command (self, raft_conf (self->raft), self->args->records,
                                          self->args->masters_count, 0, NULL);
    raft_set_bootstrap_entry (self->raft, blob);
    raft_blob_release (blob);
}

/*  Fills masters with the records of new masters, for the ledger. */
static size_t new_masters (election_t *self, const master_change_t *request, master_t *masters)
{
    size_t count = 0;
    for (size_t i = 0; i < request->changes.count; i++) {
        const master_op_t *op = &request->changes.items[i];
        if (op->op != MASTER_OP_LEARNER ||
            election_is_member (raft_conf (self->raft), election_id (&op->master.key)))
            continue;
        masters[count] = op->master;
        masters[count].incarnation = 0; /* it reports this itself when it is connected */
        masters[count++].role = MASTER_LEARNER;
    }
    return count;
}

/*  This leader would lose its vote. So it transfers leadership first, and the next leader makes the
    change. This avoids an election timeout and lost proposals. */
static void transfer_first (election_t *self, context_t *ctx, const message_t *message)
{
    if (self->leaving)
        refuse_change (ctx, message, NEXUS_UNAVAILABLE,
                       "election: leadership is being handed over, nothing was done: retry");
    else if (!election_transfer_leadership (self))
        refuse_change (ctx, message, NEXUS_CONFLICT,
                       "this master is the leader, and no other voter is reachable that can "
                       "replace it: nothing was "
                       "changed");
    else
        self->leaving = message_retain ((message_t *)message);
}

static void change_of (election_t *self, context_t *ctx, const message_t *message)
{
    const master_change_t *request = message->body;
    raft_conf_state_t after;
    master_t masters[MASTER_OPS_MAX];
    uint64_t index, term;
    self->now_ms = election_now_ms (ctx);
    raft_status (self->raft, &self->status);
    leads_since_long (self);
    if (!work_out (self, ctx, message, &after))
        return;
    if (!quorum_set_has (&after.voters, self->id) &&
        quorum_set_has (&raft_conf (self->raft)->voters, self->id)) {
        transfer_first (self, ctx, message);
        return;
    }
    for (size_t i = 0; i < request->changes.count; i++)
        if (!election_add_peer (self, &request->changes.items[i].master.key)) {
            refuse_change (ctx, message, NEXUS_EXHAUSTED, "too many masters");
            return;
        }
    size_t count = new_masters (self, request, masters);
    const char *why =
        propose_change (self, ctx, &after, masters, count, &request->audit, &index, &term);
    if (why)
        refuse_change (ctx, message, NEXUS_UNAVAILABLE, "%s", why);
    else
        election_wait_for_commit (self, message, index, term);
}

void election_change (election_t *self, context_t *ctx, const message_t *message)
{
    if (!self->raft)
        refuse_change (ctx, message, NEXUS_UNAVAILABLE,
                       "election: this master has just been started, nothing was done: retry");
    else if (raft_soft_state (self->raft).role != RAFT_LEADER)
        election_forward (self, ctx, message);
    else
        change_of (self, ctx, message);
}

/*  ---- automatic changes by the leader ---------------------------------------------- */

/*  Adds newly known incarnations to the configuration. Also adds the initial masters if the ledger
    lacks them although the log isn't empty (an old or a restored one). */
static void complete_conf (election_t *self, context_t *ctx)
{
    uint64_t index, term;
    const election_args_t *args = self->args;
    bool unknown = self->conf.index == 0 && args->records && !args->join, missing = false;
    for (size_t i = 0; i < self->conf.members.count; i++) {
        const conf_member_t *member = &self->members[i];
        missing |= member->incarnation == 0 &&
                   election_incarnation (self, election_id (&member->key)) != 0;
    }
    if (self->status.changing || self->status.soft.role != RAFT_LEADER || self->status.transferee)
        return;
    if (unknown)
        propose_change (self, ctx, raft_conf (self->raft), args->records, args->masters_count, NULL,
                        &index, &term);
    else if (missing && self->conf.index && self->incarnation)
        propose_change (self, ctx, raft_conf (self->raft), NULL, 0, NULL, &index, &term);
}

static void leave_joint (election_t *self, context_t *ctx)
{
    raft_conf_state_t after;
    uint64_t index, term;
    if (!raft_leave_due (self->raft))
        return;
    const char *wrong = confchange_leave_joint (raft_conf (self->raft), &after);
    assert (!wrong);
    /*  If this is rejected, the next turn retries. */
    propose_change (self, ctx, &after, NULL, 0, NULL, &index, &term);
}

/*  Continues a change that waits for another leader. */
static void check_leaving (election_t *self, context_t *ctx)
{
    message_t *request = self->leaving;
    if (!request || self->status.transferee)
        return;
    if (self->status.soft.role == RAFT_LEADER)
        refuse_change (ctx, request, NEXUS_UNAVAILABLE,
                       "election: no other master took over in time, nothing was done: retry");
    else if (self->status.soft.leader == 0)
        return; /* wait until a leader is known */
    else if (election_forward_waiting (self, ctx, request))
        request = NULL;
    else
        refuse_change (ctx, request, NEXUS_UNAVAILABLE,
                       "election: too many requests wait, nothing was done: retry later");
    self->leaving = NULL;
    if (request)
        message_release (&request);
}

void election_members_check (election_t *self, context_t *ctx)
{
    self->now_ms = election_now_ms (ctx);
    if (self->status.soft.role == RAFT_LEADER)
        leads_since_long (self); /* records since when */
    complete_conf (self, ctx);
    leave_joint (self, ctx);
    check_leaving (self, ctx);
}

void election_members_end (election_t *self, context_t *ctx)
{
    if (self->leaving) {
        refuse_change (ctx, self->leaving, NEXUS_UNAVAILABLE, "election: this master stops");
        message_release (&self->leaving);
    }
    while (self->changes.count)
        forget_change (self);
    array_free (&self->changes);
}
