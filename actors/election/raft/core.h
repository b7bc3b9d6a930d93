/*  core - the private state and functions of the Raft core; only its own files include it

    raft.c              life cycle, time, the ready loop
    step.c              handles a message: first its term, then its type
    snapshot.c          peers that need compacted entries
    repair.c            entries that this node's disk has lost
    election.c          roles, campaigns, votes
    replication.c       proposals, MsgApp and its answers, commit, heartbeats
    read.c              ReadIndex and the lease
    check.c             rules that this state must never break
*/
#pragma once

#include "actors/election/raft/raft.h"
#include "actors/election/raft/journal.h"
#include "actors/election/raft/tracker.h"
#include "runtime/planted.h"

/*  The lease needs the send times of this many heartbeat rounds. */
#define RAFT_ROUNDS 64

/*  A message that may be sent once the write with this sequence is durable. RAFT_UNNUMBERED: the
    next write or, if there is nothing to write, the last one. */
#define RAFT_UNNUMBERED UINT64_MAX
typedef struct {
    uint64_t sequence;
    raft_message_t message;
} raft_deferred_t;

/*  A read that waits for the answers to a heartbeat round; round 0: not started. */
typedef struct {
    uint64_t from;
    uint64_t id;
    uint64_t index;
    uint64_t round;
} raft_waiting_read_t;

/*  The state at the last raft_check. */
typedef struct {
    uint64_t term;
    uint64_t vote;
    uint64_t committed;
    uint64_t last;
    uint64_t pending_conf_index;
    bool leads;
} raft_checked_t;

struct raft {
    raft_config_t config;
    raft_journal_t journal;
    tracker_t tracker;

    uint64_t term;
    uint64_t vote;
    uint64_t term_written; /* as last handed out for writing */
    uint64_t vote_written;
    uint64_t vote_sequence; /* of the write that contains them */
    raft_role_t role;
    uint64_t leader;
    raft_soft_state_t soft_reported;

    uint64_t random;
    int64_t now_ms;
    int64_t election_deadline_ms;  /* not leader: when it campaigns */
    int64_t heartbeat_deadline_ms; /* leader: when the next heartbeat is due */
    int64_t quorum_deadline_ms;    /* leader: when the next quorum check is due */
    int64_t promise_ms;            /* no vote before this time: promised to leaders */
    int64_t campaign_ms;           /* when the last campaign started */
    uint32_t attempts;             /* campaigns since the last contact with a leader */
    bool votes_late;               /* votes were granted, but after their campaign had ended */
    bool late_excused;             /* the deadline was extended once: see raft_tick */
    int64_t apply_deadline_ms;     /* follower: committed entries wait until then */
    bool hurry;                    /* they don't wait: raft_skip_apply_delay */
    int64_t commit_deadline_ms;    /* leader: when followers get the commit index; INT64_MAX: they
                                   have it */

    uint64_t transferee;
    int64_t transfer_deadline_ms;
    bool lease_void;        /* a MsgTimeoutNow was sent in this term: leases no longer protect */
    bool leaving;           /* leader but no longer voter: see raft_leave_check */
    uint64_t leaving_round; /* the heartbeat round that tells them the commit index; 0: they
                               still lack entries */

    raft_blob_t *bootstrap_entry; /* the log's first entry if this node writes it; or NULL */
    uint64_t term_start;          /* leader: index of the term's no-op */
    uint64_t pending_conf_index;  /* leader: no other change before this one is applied */
    size_t uncommitted_bytes;
    size_t applying_bytes;

    uint64_t sequence;  /* of the last write that was handed out */
    uint64_t persisted; /* of the last durable write */
    raft_deferred_t *deferred;
    size_t deferred_count;
    size_t deferred_capacity;
    raft_messages_t outbox;

    uint64_t damaged;      /* the lowest unreadable entry; 0: none */
    raft_entry_t *repairs; /* damaged entries to replace with the next write */
    size_t repairs_count;
    size_t repairs_room;
    uint64_t repair_from; /* the sender of the repairs, and its term; 0: no repair in progress */
    uint64_t repair_term;
    uint64_t repair_upto;     /* after the repair, the log equals the leader's up to here */
    uint64_t repair_sequence; /* of the repairing write; 0: not handed out yet */

    uint64_t round;
    struct {
        int64_t sent_ms;
        int64_t timeout_ms; /* as sent to the followers */
    } rounds[RAFT_ROUNDS];
    raft_waiting_read_t *waiting; /* oldest first; capacity reads_max */
    size_t waiting_count;
    raft_read_t *answers;
    size_t answers_count;
    size_t answers_capacity;

    uint64_t snapshot_index; /* of the durable snapshot of the state machine; 0: none */
    uint64_t snapshot_term;
    raft_offer_t offer; /* follower: the leader's offer, to hand out */

    uint64_t contradicted; /* committed here, but another entry at the leader; 0: none */
    uint64_t forgotten;    /* acknowledged, but missing now; 0: none */
    struct {
        unsigned count; /* consecutive heartbeat rounds that show a missing entry */
        uint64_t last;  /* the last one of them */
        uint64_t term;  /* and their term */
    } lacking;
    uint64_t anomalies;
    uint64_t elections;
    uint64_t disk_stalls;
    raft_step_down_t step_down;

    raft_checked_t checked;
    const char *violation; /* the first broken rule; NULL: none */
};

/*  raft.c */
/*  Queues a message and takes over its entries. Fills in the sender and, if it is 0, the term. */
void raft_send (raft_t *self, raft_message_t message);
/*  Like raft_send, but the message waits until all current changes are durable. A message to this
    node itself is then stepped. */
void raft_send_durable (raft_t *self, raft_message_t message);
int64_t raft_random_timeout (raft_t *self);
/*  Returns a random number from 0 to below - 1. */
int64_t raft_random (raft_t *self, int64_t below);
/*  Returns whether a write to this node's disk takes too long (see disk_stall_ms). */
bool raft_disk_stalled (const raft_t *self);

/*  check.c */
/*  Checks the rules for one node's state. Returns false if one is broken, now or at an earlier
    check. */
bool raft_check (raft_t *self);
/*  Checks the messages that are about to be sent. */
bool raft_check_outbox (raft_t *self);

/*  step.c */
void raft_step_checked (raft_t *self, const raft_message_t *message);

/*  election.c */
typedef enum { RAFT_CAMPAIGN_PRE, RAFT_CAMPAIGN_REAL, RAFT_CAMPAIGN_TRANSFER } raft_campaign_t;
void raft_become_follower (raft_t *self, uint64_t term, uint64_t leader);
/*  The same where this node may be the leader: then it notes the reason. */
void raft_step_down (raft_t *self, uint64_t term, uint64_t leader, raft_reason_t reason);
/*  Starts a campaign. Returns false if this node can't lead now. */
bool raft_election_begin (raft_t *self, bool transfer);
void raft_on_vote (raft_t *self, const raft_message_t *message);
void raft_on_vote_resp (raft_t *self, const raft_message_t *message);
/*  Lets a leader that is no longer a voter step down as soon as the others can continue. */
void raft_leave_check (raft_t *self);
/*  Returns whether votes must wait because a leader may hold a lease (thesis 4.2.3, 6.4.1). */
bool raft_in_lease (const raft_t *self);
/*  Forgets a leader that certainly no longer leads, and the promise to it. */
void raft_forget_leader (raft_t *self);
/*  On a follower: campaigns soon, because the leader is unreachable. surely: it certainly no longer
    leads, so promises to it are void. */
void raft_leader_gone (raft_t *self, bool surely);
/*  Handles contact with a leader: uses its timeout and promises not to vote in that time. */
void raft_promise (raft_t *self, uint64_t timeout_ms);
void raft_send_timeout_now (raft_t *self, uint64_t to);

/*  replication.c */
void raft_on_append (raft_t *self, const raft_message_t *message);
void raft_on_append_resp (raft_t *self, const raft_message_t *message);
void raft_on_heartbeat (raft_t *self, const raft_message_t *message);
void raft_on_heartbeat_resp (raft_t *self, const raft_message_t *message);
/*  Starts a new round of heartbeats to all peers. */
void raft_heartbeat (raft_t *self);
/*  Sends all entries that may be sent now. */
void raft_replicate (raft_t *self);
/*  Appends an entry of the current term; takes the blob's reference. Returns its index. */
uint64_t raft_push (raft_t *self, raft_entry_type_t type, raft_blob_t *blob);
/*  On the leader: counts the entries that are now durable on its own disk. */
void raft_acknowledge_self (raft_t *self);
void raft_maybe_commit (raft_t *self);
/*  On the leader: returns whether no configuration change can be proposed now. */
bool raft_changing (const raft_t *self);

/*  snapshot.c */
/*  On the leader: offers its snapshot, if there is one, to a peer that needs compacted entries. */
void raft_offer_snapshot (raft_t *self, tracker_progress_t *peer);
void raft_on_snapshot (raft_t *self, const raft_message_t *message);

/*  Rejects a MsgApp whose previous entry is missing here or has another term. */
void raft_reject_append (raft_t *self, const raft_message_t *message);

/*  repair.c */
/*  Checks for damaged entries. A leader or candidate with damage becomes a follower. */
void raft_check_damage (raft_t *self);
/*  Handles a MsgApp that reaches the damaged entries. */
void raft_on_append_damaged (raft_t *self, const raft_message_t *message);
/*  Reports the damage to a leader that may have no entries to send. */
void raft_on_heartbeat_damaged (raft_t *self, const raft_message_t *message);
/*  Adds the repairs to the write that is handed out. */
void raft_repairs_written (raft_t *self, raft_ready_t *ready);
/*  Checks for remaining damage after a durable write. */
void raft_repairs_durable (raft_t *self);
void raft_repairs_forget (raft_t *self);

/*  read.c */
bool raft_committed_in_term (const raft_t *self);
void raft_on_read_index (raft_t *self, const raft_message_t *message);
void raft_on_read_index_resp (raft_t *self, const raft_message_t *message);
void raft_reads_answer (raft_t *self, uint64_t to, uint64_t id, uint64_t index,
                        raft_result_t result);
/*  Starts a heartbeat round for the reads that arrived since the last one. */
void raft_reads_begin (raft_t *self);
/*  Answers the reads whose round a quorum has answered. */
void raft_reads_confirm (raft_t *self);
/*  Rejects all waiting reads: this node no longer leads. */
void raft_reads_fail (raft_t *self);
