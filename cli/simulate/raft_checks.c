/*  raft_checks - checks the invariants of consensus after every step

    Each check covers only what the last step changed, so the cost of a step does not depend on the
    length of the history. Raft's safety properties are in Ongaro's thesis, figure 3.2. */
#include "cli/simulate/simulation_private.h"

#include "actors/protocol/messages/snapshot.h"
#include "storage/crc32c.h"
#include "storage/raft_log_actor.h"
#include "storage/tables.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#define U(number) ((unsigned long long)(number))

static truth_t *truth_at (simulation_t *self, uint64_t index)
{
    array_extend (&self->checks.truth, index + 1);
    return &self->checks.truth.items[index];
}

static uint64_t hash_data (const void *data, size_t size)
{
    /* Never 0, which means "not known". */
    return ((uint64_t)crc32c (0, data, size) << 24 ^ size) | UINT64_C (1) << 63;
}

/*  ---- log matching -------------------------------------------------------------- */

static seen_t *seen_find (const simulation_t *self, uint64_t index, uint64_t term)
{
    uint64_t mask = self->checks.seen_room - 1;
    uint64_t place = (index * UINT64_C (0x9e3779b97f4a7c15) ^ term * UINT64_C (0xc2b2ae3d27d4eb4f));
    place ^= place >> 29;
    while (self->checks.seen[place & mask].index &&
           (self->checks.seen[place & mask].index != index ||
            self->checks.seen[place & mask].term != term))
        place++;
    return &self->checks.seen[place & mask];
}

static void seen_grow (simulation_t *self)
{
    seen_t *old = self->checks.seen;
    size_t room = self->checks.seen_room;
    self->checks.seen_room = room ? room * 2 : 4096;
    self->checks.seen = memory_new (self->checks.seen_room * sizeof (seen_t));
    for (size_t i = 0; i < room; i++)
        if (old[i].index)
            *seen_find (self, old[i].index, old[i].term) = old[i];
    free (old);
}

/*  Checks that entries with the same index and term have the same data and the same predecessor. By
    induction, the logs before them are equal. */
static void check_entry (simulation_t *self, const simulated_master_t *master,
                         const log_entry_t *entry, uint64_t previous_term)
{
    if (self->checks.seen_count * 2 >= self->checks.seen_room)
        seen_grow (self);
    uint64_t hash = hash_data (entry->data.data, entry->data.size);
    seen_t *seen = seen_find (self, entry->index, entry->term);
    if (!previous_term && entry->index > 1) { /* the predecessor is unreadable */
        if (!seen->index)
            return;
        previous_term = seen->previous_term;
    }
    if (!seen->index) {
        *seen = (seen_t){entry->index, entry->term, previous_term, hash};
        self->checks.seen_count++;
    } else if (seen->hash != hash || seen->previous_term != previous_term)
        simulation_fail (
            self,
            "log matching: %s writes entry %llu of term %llu, but another log has a different one",
            master->name, U (entry->index), U (entry->term));
}

static void check_append (simulation_t *self, simulated_master_t *master,
                          const log_append_t *append)
{
    const election_t *election = simulation_election (self, master->number);
    const simulated_log_state_t *disk = &master->log.state;
    if (append->term < disk->term ||
        (append->term == disk->term && disk->vote && append->vote != disk->vote))
        simulation_fail (self, "%s goes back from term %llu, vote %llx to term %llu, vote %llx",
                         master->name, U (disk->term), U (disk->vote), U (append->term),
                         U (append->vote));
    if (append->commit < disk->commit)
        simulation_fail (self, "%s goes back from commit %llu to %llu", master->name,
                         U (disk->commit), U (append->commit));
    if (append->snapshot_index > simulated_store_durable (&master->store))
        simulation_fail (self, "%s begins its log after entry %llu, but no snapshot covers that",
                         master->name, U (append->snapshot_index));
    if (append->snapshot_index && truth_at (self, append->snapshot_index)->term &&
        truth_at (self, append->snapshot_index)->term != append->snapshot_term)
        simulation_fail (self,
                         "%s begins its log after entry %llu of term %llu, but the one of term "
                         "%llu was committed",
                         master->name, U (append->snapshot_index), U (append->snapshot_term),
                         U (truth_at (self, append->snapshot_index)->term));
    if (append->truncate_from && append->truncate_from <= master->commit)
        simulation_fail (self,
                         "%s truncates its log from entry %llu, but %llu entries are committed",
                         master->name, U (append->truncate_from), U (master->commit));
    for (size_t i = 0; i < append->entries.count && election; i++) {
        const log_entry_t *entry = &append->entries.items[i];
        uint64_t previous = i ? append->entries.items[i - 1].term
                              : raft_journal_term (&election->raft->journal, entry->index - 1);
        check_entry (self, master, entry, previous);
    }
}

/*  ---- committed ------------------------------------------------------------------ */

static simulated_master_t *find_master (simulation_t *self, uint64_t id)
{
    for (unsigned i = 0; i < self->master_count; i++)
        if (election_id (&self->keys[i]) == id)
            return &self->masters[i];
    return NULL;
}

/*  The maximum time that a message is in flight. */
#define MESSAGE_NS_MAX MS_TO_NS (30000)

typedef struct {
    simulation_t *simulation;
    uint64_t index, term;
} durable_t;

/*  Returns 1 if the master has the entry on disk, as it would be after a crash at this moment. */
static uint64_t is_durable (uint64_t id, void *context)
{
    const durable_t *entry = context;
    simulated_master_t *master = find_master (entry->simulation, id);
    if (!master)
        return 0;
    simulated_log_state_t state = simulated_log_durable_state (&master->log);
    uint64_t term;
    if (entry->index <= simulated_store_durable (&master->store))
        return 1; /* a snapshot contains it */
    /* It acknowledged the entry before it lost its disk. The answer may still be in flight. */
    if (master->wiped && entry->index <= master->lost &&
        simulator_now (entry->simulation->sim) - master->lost_ns < MESSAGE_NS_MAX)
        return 1;
    /* An entry that the disk has corrupted since then was durable. */
    return entry->index <= state.last &&
           (simulated_log_durable (&master->log, entry->index, &term) ? term == entry->term
                                                                      : master->rots);
}

static void check_majority (simulation_t *self, const simulated_master_t *master,
                            const raft_t *raft, uint64_t index, uint64_t term)
{
    durable_t entry = {self, index, term};
    const raft_conf_state_t *conf = &master->conf, *after = raft_conf (raft);
    /* In one turn the master may commit an entry and then change the configuration. */
    if (!quorum_joint_acked (&after->voters, &after->voters_outgoing, is_durable, &entry) &&
        (!conf->voters.count ||
         !quorum_joint_acked (&conf->voters, &conf->voters_outgoing, is_durable, &entry)))
        simulation_fail (
            self, "%s treats entry %llu of term %llu as committed, but no majority has it on disk",
            master->name, U (index), U (term));
}

/*  Checks the entries that the master has learned to be committed since its last turn. Returns
    whether the master committed one as the leader. */
static bool check_commit (simulation_t *self, simulated_master_t *master, const raft_t *raft)
{
    uint64_t commit = raft->journal.committed;
    for (uint64_t index = master->commit + 1; index <= commit; index++) {
        uint64_t term = raft_journal_term (&raft->journal, index);
        truth_t *truth = truth_at (self, index);
        if (!term)
            continue; /* a snapshot contained it */
        if (!truth->term) {
            const seen_t *seen = seen_find (self, index, term);
            *truth = (truth_t){.term = term, .hash = seen->hash, .decided = raft->term};
        } else if (truth->term != term)
            simulation_fail (
                self, "%s commits entry %llu of term %llu, but the one of term %llu was committed",
                master->name, U (index), U (term), U (truth->term));
    }
    bool is_news = commit > self->checks.committed;
    if (is_news) {
        check_majority (self, master, raft, commit, truth_at (self, commit)->term);
        self->checks.committed = commit;
    }
    master->commit = commit;
    return is_news && raft->role == RAFT_LEADER;
}

/*  Checks that the entries that the master treats as durable are on its disk. */
static void check_durable (simulation_t *self, simulated_master_t *master, const raft_t *raft)
{
    uint64_t index = raft->journal.durable;
    if (index == master->durable)
        return;
    master->durable = index;
    durable_t entry = {self, index, raft_journal_term (&raft->journal, index)};
    if (entry.term && !is_durable (raft->config.id, &entry))
        simulation_fail (self,
                         "%s treats entry %llu of term %llu as durable, but it is not on its disk",
                         master->name, U (index), U (entry.term));
}

/*  Checks what the election sends to the ledger. */
static void check_apply (simulation_t *self, simulated_master_t *master, const apply_t *apply)
{
    const election_t *election = simulation_election (self, master->number);
    for (size_t i = 0; i < apply->entries.count && election; i++) {
        const apply_entry_t *entry = &apply->entries.items[i];
        truth_t *truth = truth_at (self, entry->index);
        uint64_t hash = hash_data (entry->command.data, entry->command.size);
        if (master->applied && entry->index != master->applied + 1)
            simulation_fail (self, "%s applies entry %llu after %llu", master->name,
                             U (entry->index), U (master->applied));
        master->applied = entry->index;
        durable_t durable = {self, entry->index, entry->term};
        if (!is_durable (election->raft->config.id, &durable))
            simulation_fail (self, "%s applies entry %llu of term %llu before it is on its disk",
                             master->name, U (entry->index), U (entry->term));
        if (!truth->term) /* check_commit runs after this turn */
            *truth = (truth_t){.term = entry->term, .hash = hash, .decided = election->raft->term};
        if (truth->term != entry->term || (truth->hash && truth->hash != hash))
            simulation_fail (
                self, "%s applies entry %llu of term %llu, but the one of term %llu was committed",
                master->name, U (entry->index), U (entry->term), U (truth->term));
    }
}

static bool same_set (const quorum_set_t *a, const quorum_set_t *b)
{
    bool same = a->count == b->count;
    for (uint32_t i = 0; i < a->count; i++)
        same = same && quorum_set_has (b, a->ids[i]);
    return same;
}

static unsigned missing_in (const quorum_set_t *set, const quorum_set_t *other)
{
    unsigned missing = 0;
    for (uint32_t i = 0; i < set->count; i++)
        missing += !quorum_set_has (other, set->ids[i]);
    return missing;
}

/*  Checks that majorities of successive configurations overlap: at most one voter is added or
    removed, or the old voters must agree as well (thesis 4.1 and 4.3). */
static void check_overlap (simulation_t *self, const simulated_master_t *master,
                           const raft_conf_state_t *next)
{
    const raft_conf_state_t *before = &self->checks.conf;
    bool joint = next->voters_outgoing.count > 0, was_joint = before->voters_outgoing.count > 0;
    bool good = was_joint ? same_set (&before->voters, &next->voters)
                : joint   ? same_set (&before->voters, &next->voters_outgoing)
                          : missing_in (&before->voters, &next->voters) +
                                  missing_in (&next->voters, &before->voters) <=
                              1;
    if (before->voters.count && !good)
        simulation_fail (
            self, "%s: majorities of configuration %llu and of the one before need not overlap",
            master->name, U (self->checks.conf_index));
    self->checks.conf = *next;
}

/*  ---- leaders --------------------------------------------------------------------- */

static void check_complete (simulation_t *self, const simulated_master_t *master,
                            const raft_t *raft)
{
    uint64_t index = self->checks.committed;
    while (index && truth_at (self, index)->decided >= raft->term)
        index--;
    uint64_t term = raft_journal_term (&raft->journal, index);
    /* An entry that the disk has corrupted is unreadable, but not missing. */
    if (index && index >= raft_journal_first (&raft->journal) &&
        term != truth_at (self, index)->term &&
        !(term == 0 && master->rots && index <= raft_journal_last (&raft->journal)))
        simulation_fail (
            self, "leader completeness: %s leads in term %llu without entry %llu of term %llu",
            master->name, U (raft->term), U (index), U (truth_at (self, index)->term));
}

/*  Checks that the leases of all earlier leaders have expired when a leader is elected. */
static void check_leases_over (simulation_t *self, const simulated_master_t *master,
                               const raft_t *raft)
{
    for (unsigned i = 0; i < self->master_count; i++) {
        const election_t *other = simulation_election (self, i);
        if (!other || other->raft->role != RAFT_LEADER || other->raft->term >= raft->term)
            continue;
        raft_t now = *other->raft;
        now.now_ms = election_now_ms (simulator_context (self->sim, i, "election", 0));
        if (raft_lease_valid (&now))
            simulation_fail (self, "%s has a lease in term %llu, and %s is elected in term %llu",
                             self->masters[i].name, U (now.term), master->name, U (raft->term));
    }
}

/*  Checks that only a candidate begins a term. */
static void check_term (simulation_t *self, const simulated_master_t *master, const raft_t *raft)
{
    if (raft->term <= self->checks.campaigned)
        return;
    if (raft->role == RAFT_CANDIDATE || raft->role == RAFT_LEADER)
        self->checks.campaigned = raft->term;
    else
        simulation_fail (self, "%s is in term %llu, which never had a candidate", master->name,
                         U (raft->term));
}

/*  Returns whether the master was elected in this turn. */
static bool check_leader (simulation_t *self, simulated_master_t *master, const raft_t *raft)
{
    array_extend (&self->checks.leaders, raft->term + 1);
    uint64_t *leader = &self->checks.leaders.items[raft->term];
    if (*leader == raft->config.id)
        return false;
    if (*leader) {
        simulation_fail (self, "two leaders in term %llu: %s and %s", U (raft->term),
                         find_master (self, *leader)->name, master->name);
        return false;
    }
    *leader = raft->config.id;
    if (self->checks.terms < raft->term)
        self->checks.terms = raft->term;
    check_complete (self, master, raft);
    check_leases_over (self, master, raft);
    return true;
}

/*  Checks that no other master leads in a later term while a leader's lease is valid. */
static void check_lease (simulation_t *self, const simulated_master_t *master, const raft_t *raft)
{
    if (!raft_lease_valid (raft))
        return;
    for (unsigned i = 0; i < self->master_count; i++) {
        const election_t *other = simulation_election (self, i);
        if (other && other->raft != raft && other->raft->role == RAFT_LEADER &&
            other->raft->term > raft->term)
            simulation_fail (self, "%s has a lease in term %llu, and %s leads in term %llu",
                             master->name, U (raft->term), self->masters[i].name,
                             U (other->raft->term));
    }
}

/*  ---- promises ---------------------------------------------------------------------- */

static void check_vote (simulation_t *self, simulated_master_t *master,
                        const simulated_log_state_t *disk, uint64_t term,
                        const record_key_t *candidate)
{
    if (disk->term < term || (disk->term == term && disk->vote != election_id (candidate)))
        simulation_fail (self, "%s votes in term %llu before the vote is on its disk", master->name,
                         U (term));
}

/*  Checks that an acknowledged entry, and all entries before it, are on disk as in the master's
    log. */
static void check_acknowledged (simulation_t *self, simulated_master_t *master,
                                const simulated_log_state_t *disk, const consensus_t *answer)
{
    const election_t *election = simulation_election (self, master->number);
    uint64_t index = answer->index, term = 0;
    /* Entries of an earlier term may have been replaced since then. */
    if (!election || index == 0 || index <= simulated_store_durable (&master->store) ||
        answer->term < election->raft->term)
        return;
    if (disk->term < answer->term || disk->last < index ||
        (simulated_log_durable (&master->log, index, &term)
             ? term != raft_journal_term (&election->raft->journal, index)
             : !master->rots))
        simulation_fail (self, "%s acknowledges entry %llu in term %llu before it is on its disk",
                         master->name, U (index), U (answer->term));
}

static void check_promise (simulation_t *self, simulated_master_t *master, const message_t *message)
{
    const consensus_t *sent = message->body;
    if (sent->reject || (sent->type != RAFT_MSG_APP_RESP && sent->type != RAFT_MSG_VOTE &&
                         sent->type != RAFT_MSG_VOTE_RESP))
        return;
    simulated_log_state_t disk = simulated_log_durable_state (&master->log);
    if (sent->type == RAFT_MSG_APP_RESP)
        check_acknowledged (self, master, &disk, sent);
    else
        check_vote (self, master, &disk, sent->term,
                    sent->type == RAFT_MSG_VOTE ? &self->keys[master->number] : &message->to.node);
}

/*  ---- the ledger ----------------------------------------------------------------------- */

/*  Checks that ledgers that have applied the same entries are equal. */
static void check_ledger (simulation_t *self, simulated_master_t *master)
{
    uint64_t index = simulated_master_applied (master), hash = tables_memory_hash (master->tables);
    truth_t *truth = truth_at (self, index);
    if (!truth->ledger)
        truth->ledger = hash;
    else if (truth->ledger != hash)
        simulation_fail (self, "%s: the ledger at index %llu differs from another master's",
                         master->name, U (index));
    if (master->checked != index && self->scenario->check_ledger)
        self->scenario->check_ledger (self, master);
    master->checked = index;
}

static void check_compact (simulation_t *self, const simulated_master_t *master,
                           const log_compact_t *compact)
{
    uint64_t copy = simulated_store_durable (&master->store);
    if (compact->index > copy)
        simulation_fail (self,
                         "%s compacts its log up to entry %llu, but its snapshot covers only %llu",
                         master->name, U (compact->index), U (copy));
}

/*  Notes that a snapshot has replaced a ledger, which then applies the entry after it. */
static void note_restore (simulation_t *self, simulated_master_t *master,
                          const ledger_restore_t *restore)
{
    self->checks.restored++;
    if (master->applied < restore->index)
        master->applied = restore->index;
}

/*  Checks that a master never answers a read from an earlier state than the last one. */
static void check_shown (simulation_t *self, simulated_master_t *master, const kv_get_reply_t *got)
{
    if (got->index < master->shown)
        simulation_fail (self, "%s answers a read at index %llu after one at index %llu",
                         master->name, U (got->index), U (master->shown));
    master->shown = got->index;
}

/*  ---- all ------------------------------------------------------------------------------- */

void raft_checks_sent (simulation_t *self, simulated_master_t *master, const message_t *message)
{
    if (message->kind == &consensus_record)
        check_promise (self, master, message);
    else if (message->kind == &log_append_record)
        check_append (self, master, message->body);
    else if (message->kind == &apply_record)
        check_apply (self, master, message->body);
    else if (message->kind == &log_compact_record)
        check_compact (self, master, message->body);
    else if (message->kind == &ledger_restore_record)
        note_restore (self, master, message->body);
    else if (message->kind == &kv_get_reply_record)
        check_shown (self, master, message->body);
}

/*  A master checks its own state (raft/check.c) and stops if it is wrong. The simulation then
    fails. */
void raft_checks_received (simulation_t *self, const simulated_master_t *master,
                           const message_t *message)
{
    const down_t *down = message_body (message, down);
    if (down && down->failed && strcmp (down->actor, "election") == 0)
        simulation_fail (self, "%s: %s", master->name, down->reason);
}

static void check_conf (simulation_t *self, simulated_master_t *master, const election_t *election)
{
    if (master->conf_index == election->conf.index && master->conf.voters.count)
        return;
    master->conf_index = election->conf.index;
    if (self->checks.conf_index < election->conf.index) {
        self->checks.conf_index = election->conf.index;
        self->checks.changes++;
        check_overlap (self, master, raft_conf (election->raft));
    }
    master->conf = *raft_conf (election->raft);
}

unsigned raft_checks_turn (simulation_t *self, simulated_master_t *master, const char *actor)
{
    if (strcmp (actor, "ledger") == 0)
        check_ledger (self, master);
    const election_t *election =
        strcmp (actor, "election") == 0 ? simulation_election (self, master->number) : NULL;
    if (!election)
        return 0;
    const raft_t *raft = election->raft;
    check_term (self, master, raft);
    check_durable (self, master, raft);
    unsigned events = check_commit (self, master, raft);
    check_conf (self, master, election);
    if (raft->role == RAFT_LEADER) {
        events += check_leader (self, master, raft);
        check_lease (self, master, raft);
    }
    return events;
}

void raft_checks_boot (simulated_master_t *master)
{
    master->commit = master->applied = master->shown = master->durable = 0;
    master->conf = (raft_conf_state_t){.auto_leave = false};
}

void raft_checks_free (raft_checks_t *self)
{
    array_free (&self->truth);
    array_free (&self->leaders);
    free (self->seen);
}
