/*  election_private - what the files of the election share

    election.c            the behaviour: start and stop, messages, timers, the ready loop
    requests.c            waiting proposals and reads
    transfer.c            hands the leadership over
    members.c             the members: keys, the configuration, its changes
    admission.c           checks that a message comes from a log that the cluster knows
    view.c                this master's view of the Raft group, for status and metrics
    snapshot.c            snapshots of the ledger: offered, stored, restored
    wire.c                messages as records

    These parts have data of their own, and don't know the election: forwards.c, reads.c, quotas.c,
    timeouts.c, worker_commands.c.
*/
#pragma once

#include "actors/election/election.h"
#include "actors/protocol/messages/snapshot.h"
#include "actors/election/raft/raft.h"
#include "actors/election/forwards.h"
#include "actors/election/reads.h"
#include "actors/election/timeouts.h"
#include "runtime/subscribers.h"

/*  A proposal in this master's Raft log. Its result is known when its index is committed. */
typedef struct {
    uint64_t index;
    uint64_t term;
    message_t *request;
    request_id_t id; /* of a proposal that was forwarded before; else client 0 */
    quota_charge_t charge;
} proposal_t;
typedef ARRAY (proposal_t) proposals_t;

/*  What requests.c owns. */
typedef struct {
    proposals_t proposals; /* in order of arrival */
    forwards_t forwards;
    quotas_t quotas; /* of what is in both lists */
    uint64_t client; /* random, new at each start */
    uint64_t sequence;
    uint64_t commit_known; /* committed on some master, perhaps not yet here */
} requests_t;

/*  The key and state of a peer that has a number in Raft. It may not be a member (yet): a leader
    can be a member by an entry that isn't applied here. */
typedef struct {
    uint64_t id;
    record_key_t key;
    uint64_t heard;        /* incarnation of its log, from its last message; 0: none yet */
    bool is_empty;         /* its log and ledger were empty then */
    bool knows_us;         /* it named this master's incarnation then */
    uint64_t record_index; /* index of the configuration that has that incarnation; or 0 */
    bool refused;          /* its log is not the one that the cluster knows */
    int64_t log_again_ms;  /* when it may be logged again */
    uint64_t release;      /* 0: not known yet */
    int64_t ask_again_ms;  /* for its release */
} election_peer_t;
enum { ELECTION_PEERS_MAX = 128, ELECTION_MEMBERS_MAX = 96 };

/*  A configuration change that the ledger has not applied yet. */
typedef struct {
    uint64_t index;
    raft_blob_t *blob;
} election_change_t;

typedef struct {
    const election_args_t *args;
    uint64_t id;
    int64_t now_ms; /* the time of the last check */
    election_peer_t peers[ELECTION_PEERS_MAX];
    size_t peers_count;
    cluster_conf_t conf; /* in force here; its members are in the next field */
    conf_member_t members[ELECTION_MEMBERS_MAX];
    uint64_t incarnation;                              /* of this master's log; 0: none */
    conf_member_t initial_members[QUORUM_MEMBERS_MAX]; /* from the log's first entry */
    size_t initial_members_count;
    bool removed;        /* this master was a member and is no longer one */
    bool removal_logged; /* and this was logged */
    uint64_t refused_as; /* the incarnation that the others expect; 0: ours is accepted */
    uint64_t refusals;   /* messages that were rejected */
    ARRAY (election_change_t) changes; /* committed, not applied yet */
    uint64_t led_term;                 /* the last term that this master led, and since when */
    int64_t led_since_ms;
    message_t *leaving;     /* a change that waits until another master leads; or NULL */
    int64_t log_foreign_ms; /* when another cluster may be logged again */
    raft_t *raft;           /* NULL until the ledger has reported its index */
    raft_hard_state_t hard;
    raft_status_t status; /* at the end of the last turn */
    uint64_t timer;       /* 0: none */
    int64_t timer_ms;
    bool log_full;
    uint64_t copy_index, copy_term; /* of this master's durable snapshot of the ledger; 0: none */
    uint64_t step_down_term;        /* of the last step down that was logged */
    uint64_t damaged;               /* the lowest damaged entry that was logged; 0: none */
    int64_t copy_asked_ms;          /* when a new snapshot was last requested */
    uint64_t copy_asked_index;      /* and what the last one covered then */
    bool failed;
    raft_ready_t begun; /* its messages are sent, the rest follows in the next turn; or empty */
    timeouts_t timeouts;
    uint64_t flush_last_us, flush_p99_us;
    int64_t measure_ms;
    int64_t adapt_ms; /* leader: when the timeouts are adapted again */

    requests_t requests;
    reads_t reads;
    message_t *transfer; /* the request in progress, or NULL */

    subscribers_t subscribers;
    leadership_t told; /* to the subscribers */

    metric_t *term_metric, *leader_metric, *commit_metric, *applied_metric;
    metric_t *elections_metric, *anomalies_metric, *proposals_metric, *refused_metric;
    metric_t *damaged_metric;
    metric_t *stalls_metric, *timeout_metric;
} election_t;

int64_t election_now_ms (context_t *ctx);

/*  members.c */
/*  Returns the key of a known master, or NULL. */
const record_key_t *election_key (const election_t *self, uint64_t id);
/*  Adds a master that sent a message to the known peers. Returns false if the table is full or
    another master has the same number. */
bool election_add_peer (election_t *self, const record_key_t *key);
int election_members_start (election_t *self, context_t *ctx, nexus_error_t *error);
/*  Returns the first configuration, from the ledger or from the initial masters. Returns false if
    it is invalid; the actor has then failed. */
bool election_members_begin (election_t *self, context_t *ctx, const applied_t *applied,
                             raft_conf_state_t *ret_state);
/*  Tracks configuration changes: call the first before an entry goes to the ledger, the second when
    the ledger has applied it (and before raft_applied). */
void election_members_committed (election_t *self, const raft_entry_t *entry);
void election_members_applied (election_t *self, context_t *ctx, const applied_t *applied);
/*  Handles a master_change. */
void election_change (election_t *self, context_t *ctx, const message_t *message);
/*  Returns whether a peer answered this leader shortly before now_ms. True for this master
    itself. */
bool election_within_reach (const election_t *self, uint64_t id);
/*  Sets the entry with which an initial master opens the log if it is elected: the configuration
    and the known incarnations. */
void election_bootstrap (election_t *self);
/*  Runs in each turn before the core's work. */
void election_members_check (election_t *self, context_t *ctx);
void election_members_end (election_t *self, context_t *ctx);

/*  releases.c */
/*  Returns whether the release of the sender lets this master process the message. */
bool election_release_admits (election_peer_t *peer, const consensus_t *record);
/*  Returns whether the release of the peer lets it have a message of this type. */
bool election_release_may_send (context_t *ctx, election_peer_t *peer, uint64_t type);
/*  Takes a gateway_state. */
void election_release_answered (election_t *self, context_t *ctx, const message_t *reply);

/*  admission.c */
/*  Returns the peer with this number, or NULL. */
election_peer_t *election_peer (election_t *self, uint64_t id);
/*  Returns whether the message may be processed. Its sender must be a known peer. */
bool election_admit (election_t *self, context_t *ctx, uint64_t from, const consensus_t *record);
/*  Fills in the fields about logs that every message has. */
void election_admission_mark (election_t *self, uint64_t to, consensus_t *record);
/*  Runs when the core starts. */
void election_admission_begin (election_t *self, context_t *ctx);
/*  Runs when an entry is appended to this master's log. */
void election_admission_entry (election_t *self, const raft_entry_t *entry);
/*  Announces this initial master to a peer (0: to all) while its log is empty. */
void election_admission_announce (election_t *self, context_t *ctx, uint64_t id);
/*  Returns this master's state in its Raft group. */
member_state_t election_member_state (const election_t *self, int64_t now_ms);
/*  Returns whether id is a voter or a learner. */
bool election_is_member (const raft_conf_state_t *conf, uint64_t id);
/*  Returns the incarnation that the configuration has for that master; 0: none. */
uint64_t election_on_record (const election_t *self, const record_key_t *key);
/*  Return a peer's incarnation, from the configuration or from its last message; 0: unknown. */
uint64_t election_incarnation (election_t *self, uint64_t id);
uint64_t election_expected (election_t *self, uint64_t id);
/*  Returns whether this master's log and ledger are empty. */
bool election_is_empty (const election_t *self);

/*  view.c */
/*  Answers a raft_view_get. */
void election_view (election_t *self, context_t *ctx, const message_t *message);
/*  Updates the metrics about peers; call it at most once a heartbeat. */
void election_measure_peers (election_t *self, context_t *ctx);
/*  snapshot.c */
void election_offer (election_t *self, context_t *ctx, const raft_offer_t *offer);
void election_stored (election_t *self, context_t *ctx, const snapshot_stored_t *stored);

/*  Handles a follower's report that its disk has lost entries. */
void election_peer_damaged (election_t *self, context_t *ctx, const raft_message_t *message);

/*  requests.c */
void election_propose (election_t *self, context_t *ctx, const message_t *message);
void election_read (election_t *self, context_t *ctx, const message_t *message);
/*  The reason for a removed master's rejections. */
extern const char *const election_removed;
/*  Rejects a request and releases it. */
void election_refuse (context_t *ctx, message_t **request_p, nexus_code_t code, const char *text);
/*  Returns whether the sender of a request gives up before the leader could answer. */
bool election_waits_too_long (election_t *self, context_t *ctx, const message_t *request);
/*  Forwards a request to the leader for its sender, or rejects it. */
void election_forward (election_t *self, context_t *ctx, const message_t *message);
/*  Forwards a request that waited here until another master led. Takes the caller's reference.
    Returns false, and takes nothing, if too many requests wait. */
bool election_forward_waiting (election_t *self, context_t *ctx, message_t *request);
/*  Answers the request when the entry at index is applied. */
void election_wait_for_commit (election_t *self, const message_t *message, uint64_t index,
                               uint64_t term);
/*  Returns the result of an index, or NULL. */
const apply_result_t *election_result (const applied_t *applied, uint64_t index);
/*  Handles the leader's answer to a forwarded request. Returns false if reply is something else. */
bool election_forward_answered (election_t *self, context_t *ctx, const message_t *reply);
/*  Handles committed entries: rejects proposals whose index has another leader's entry. */
void election_committed (election_t *self, context_t *ctx, const raft_entry_t *entries,
                         size_t count);
/*  Answers proposals up to applied->done and reads up to applied->index. */
void election_applied (election_t *self, context_t *ctx, const applied_t *applied);
/*  Handles a ledger that is replaced by a snapshot: the results of proposals up to its index are
    unknown. */
void election_restored (election_t *self, context_t *ctx, uint64_t index);
/*  Runs before and after the core's work in a turn. Requests new reads, repeats late ones, forwards
    waiting requests again, and answers a finished transfer. */
void election_requests_check (election_t *self, context_t *ctx);
/*  Returns when election_requests_check must run next. */
int64_t election_requests_deadline_ms (const election_t *self);
/*  Answers all waiting requests when this actor stops. */
void election_requests_end (election_t *self, context_t *ctx);

/*  transfer.c */
/*  Handles a leadership_transfer. */
void election_transfer (election_t *self, context_t *ctx, const message_t *message);
/*  On the leader: starts a transfer to the most up-to-date voter. Returns false if it reaches
    none. */
bool election_transfer_leadership (election_t *self);
/*  Answers the request when another master leads, or when the transfer has failed. */
void election_transfer_check (election_t *self, context_t *ctx);
