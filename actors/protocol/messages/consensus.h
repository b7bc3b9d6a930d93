/*  consensus - the Raft messages of the masters, and requests to "election"

    "election" is the actor that runs Raft on a master. Ids: 130-139.
*/
#pragma once

#include "actors/protocol/messages/audit.h"
#include "actors/protocol/messages/cluster.h"
#include "runtime/message.h"

/*  Advice for a master whose directory is lost or damaged: the end of an error message. */
#define CONSENSUS_REPLACE_MASTER                                                                \
    "remove it (nexus master remove), stop it, empty its directory except node.key, api-* and " \
    "its "                                                                                      \
    "configuration, start it with `join: true`, and add it again (nexus master add)"

/* clang-format off */

#define CONSENSUS_ENTRY(F) \
    F (UINT, index, _, .doc = "Its place in the log.") \
    F (UINT, term, _, .doc = "The term that it was proposed in.") \
    F (UINT, type, _, .max = 1, .doc = "0: a command, or without data a leader's no-op; 1: a change of the configuration.") \
    F (BYTES, data, _, .max = 1048576, .doc = "The command.")
RECORD_DECLARE (consensus_entry, CONSENSUS_ENTRY)

/*  A Raft message from "election" on one master to "election" on another one. */
#define CONSENSUS(F) \
    F (UINT, type, _, .min = 1, .max = 13, .doc = "1 MsgApp, 2 MsgAppResp, 3 MsgHeartbeat, 4 MsgHeartbeatResp, 5 MsgVote, 6 MsgVoteResp, 7 MsgPreVote, 8 MsgPreVoteResp, 9 MsgTimeoutNow, 10 MsgTransferLeader, 11 MsgReadIndex, 12 MsgReadIndexResp, 13 MsgSnap.") \
    F (UINT, term, _, .doc = "The sender's term; of a MsgPreVote and its grant, the one after it.") \
    F (UINT, index, _, .doc = "MsgApp: index of the entry before entries. MsgAppResp: everything up to it is on disk; if rejected, the index of the request. MsgVote, MsgPreVote: the last entry of the candidate. MsgReadIndexResp: the index to wait for. MsgSnap: the last entry that the snapshot covers.") \
    F (UINT, log_term, _, .doc = "The term of the entry at index; of a rejection, at reject_hint.") \
    F (UINT, commit, _, .doc = "The leader's commit index. MsgHeartbeat: no more of it than the receiver has acknowledged to this leader; one that lacks it all the same has lost it, and ends.") \
    F (UINT, reject_hint, _, .doc = "MsgAppResp: the logs may match up to this index.") \
    F (UINT, context, _, .doc = "MsgHeartbeat and its answer: the round. MsgReadIndex and its answer: the request's number.") \
    F (BOOL, reject, _, .doc = "Answers: no.") \
    F (BOOL, force, _, .doc = "MsgVote: the leader has requested this election. Rejected MsgAppResp: acknowledged entries after reject_hint are damaged; send them again.") \
    F (RECORDS, entries, consensus_entry, .max = 1024, .doc = "MsgApp: ascending, without gaps.") \
    F (UINT, election_ms, _, .max = 600000, .unit = "ms", .doc = "MsgApp, MsgHeartbeat: the election timeout for all masters, within their limits. MsgHeartbeatResp: the sender does not vote for that long.") \
    F (UINT, cluster, _, .doc = "The number of the sender's cluster; 0: unknown. Messages of another cluster are ignored.") \
    F (UINT, incarnation, _, .doc = "Of the sender's log, drawn when that was made.") \
    F (UINT, expected, _, .doc = "The incarnation of the receiver's log that the sender knows; 0: none.") \
    F (BOOL, is_empty, _, .doc = "The sender's log and ledger are empty.") \
    F (UINT, record_index, _, .doc = "Log index of the sender's configuration, if this contains the sender's own incarnation; otherwise 0.") \
    F (UINT, release, _, .since = 5, .def = "4", .doc = "The sender's release: 5 for 0.5.0. 4 also stands for earlier ones.")
RECORD_DECLARE (consensus, CONSENSUS)

/*  Makes reads linearizable. A request to "election" on any master. The reply comes when the ledger
    of this master has everything that was committed in the cluster when the request came: a done
    with the applied index, or a failure (NEXUS_UNAVAILABLE, NEXUS_DEADLINE). */
#define READ_BARRIER(F) \
    F (UINT, index, _, .doc = "And at least up to this index.")
RECORD_DECLARE (read_barrier, READ_BARRIER)

/*  Transfers leadership to another master. A request to "election" on any master. The reply is a
    done with the new term when another master leads, or a failure. */
#define LEADERSHIP_TRANSFER(F) \
    F (KEY, to, _, .doc = "The new leader; zero: the master with the longest log.") \
    F (BOOL, own, _, .doc = "Only if the asked master leads: not passed on.")
RECORD_DECLARE (leadership_transfer, LEADERSHIP_TRANSFER)

#define MASTER_OP_KINDS(E) \
    E (MASTER_OP_LEARNER, "learner") /* adds a master, or takes the vote from a voter */ \
    E (MASTER_OP_VOTER, "voter")     /* gives a vote to a learner that has caught up */ \
    E (MASTER_OP_REMOVE, "remove")
RECORD_ENUM (master_op_kind, MASTER_OP_KINDS)

enum { MASTER_OPS_MAX = 16 };
#define MASTER_OP(F) \
    F (ENUM, op, master_op_kind, .doc = "What happens to it.") \
    F (RECORD, master, master, .doc = "Which: its key; a new one's name and endpoints too.")
RECORD_DECLARE (master_op, MASTER_OP)

/*  Changes the group of masters. A request to "election" on any master. A change of one voter takes
    one step. A change of several voters uses a joint configuration, which ends automatically. A
    leader that loses its vote transfers leadership first, and the new leader completes the change.

    The reply is a proposed when the change is in force on the leader, or a failure. NEXUS_CONFLICT:
    it is not possible (now), for the given reason. NEXUS_EXISTS: there is nothing to change.
    NEXUS_UNAVAILABLE: nothing was changed; retry. */
#define MASTER_CHANGE(F) \
    F (RECORDS, changes, master_op, .max = 16, .doc = "What changes, in this order; nothing: a joint configuration is left.") \
    F (BOOL, stay, _, .doc = "Stay in the joint configuration until it is left on demand.") \
    F (RECORD, audit, audit_entry, .since = 1, .doc = "Entry for the audit, without its result.")
RECORD_DECLARE (master_change, MASTER_CHANGE)

/*  Reads how a master sees the Raft group. A request to "election" on any master. The reply is a
    raft_view. */
#define RAFT_VIEW_GET(F) \
    F (BOOL, peers, _, .def = "true", .doc = "And, of the leader, how it sees the others.")
RECORD_DECLARE (raft_view_get, RAFT_VIEW_GET)

#define RAFT_VIEW_ROLES(E) \
    E (RAFT_VIEW_FOLLOWER, "follower") \
    E (RAFT_VIEW_PRE_CANDIDATE, "pre-candidate") \
    E (RAFT_VIEW_CANDIDATE, "candidate") \
    E (RAFT_VIEW_LEADER, "leader")
RECORD_ENUM (raft_view_role, RAFT_VIEW_ROLES)
#define RAFT_VIEW_STATES(E) \
    E (RAFT_VIEW_PROBE, "probe") /* one message at a time: the end of its log is not known */ \
    E (RAFT_VIEW_REPLICATE, "replicate") \
    E (RAFT_VIEW_SNAPSHOT, "snapshot") /* it needs compacted entries: it gets a snapshot */
RECORD_ENUM (raft_view_state, RAFT_VIEW_STATES)

#define RAFT_PEER_VIEW(F) \
    F (KEY, key, _, .doc = "Which master.") \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Its name, if the answer comes from the API.") \
    F (ENUM, state, raft_view_state, .flags = RECORD_COLUMN, .doc = "How it is supplied: probe, replicate, snapshot.") \
    F (BOOL, active, _, .flags = RECORD_COLUMN, .doc = "Heard of lately: within a second, or two election timeouts.") \
    F (BOOL, learner, _, .doc = "Gets everything, decides nothing.") \
    F (UINT, match, _, .flags = RECORD_COLUMN, .doc = "Last log index on its disk.") \
    F (UINT, lag, _, .flags = RECORD_COLUMN, .doc = "Entries that it lacks.") \
    F (UINT, next, _, .doc = "The next entry to send.") \
    F (UINT, in_flight, _, .flags = RECORD_COLUMN, .doc = "Messages that it has not answered.") \
    F (UINT, in_flight_bytes, _, .unit = "bytes", .doc = "Entries in them.") \
    F (UINT, round_trip_us, _, .unit = "us", .flags = RECORD_COLUMN, .doc = "Of the last 256 measured heartbeats: p50. 0: not measured. None counts for more than the election timeout.") \
    F (UINT, round_trip_p99_us, _, .unit = "us", .flags = RECORD_COLUMN, .doc = "p99.") \
    F (INT, last_contact_ms, _, .unit = "ms", .flags = RECORD_COLUMN, .doc = "Since its last answer to a heartbeat; -1: never.") \
    F (BOOL, refused, _, .doc = "Its log is not the one that the cluster knows, so its messages are ignored.")
RECORD_DECLARE (raft_peer_view, RAFT_PEER_VIEW)

#define RAFT_VIEW(F) \
    F (ENUM, role, raft_view_role, .doc = "follower, pre-candidate, candidate, leader.") \
    F (UINT, term, _, .doc = "Its term.") \
    F (KEY, leader, _, .doc = "The leader that it knows; zero: none.") \
    F (BOOL, voter, _, .doc = "It votes.") \
    F (UINT, first, _, .doc = "First entry of its log.") \
    F (UINT, last, _, .doc = "Last entry of its log.") \
    F (UINT, durable, _, .doc = "Last log index on disk.") \
    F (UINT, commit, _, .doc = "The commit index that it knows.") \
    F (UINT, applied, _, .doc = "The last applied log index.") \
    F (UINT, snapshot, _, .doc = "What its durable copy of the ledger covers.") \
    F (UINT, uncommitted_bytes, _, .unit = "bytes", .doc = "Proposals that wait for a majority's disks.") \
    F (UINT, waiting, _, .doc = "Commands and reads of other masters that wait on this one.") \
    F (UINT, election_timeout_ms, _, .unit = "ms", .doc = "Silence after which it campaigns, up to twice that.") \
    F (UINT, heartbeat_ms, _, .unit = "ms", .doc = "Leader: between its heartbeats.") \
    F (UINT, flush_last_us, _, .unit = "us", .doc = "Its disk's last flush.") \
    F (UINT, flush_p50_us, _, .unit = "us", .doc = "p50 of the last 256.") \
    F (UINT, flush_p99_us, _, .unit = "us", .doc = "p99 of them.") \
    F (UINT, log_used_bytes, _, .unit = "bytes", .doc = "Of the log's map.") \
    F (UINT, log_limit_bytes, _, .unit = "bytes", .doc = "At 80 % of it, proposals are refused.") \
    F (UINT, ledger_used_bytes, _, .unit = "bytes", .doc = "Of the ledger's map.") \
    F (UINT, ledger_limit_bytes, _, .unit = "bytes", .doc = "And its size.") \
    F (UINT, incarnation, _, .doc = "Of its log, drawn when that was made.") \
    F (STRING, refused, _, .max = 400, .doc = "Why the others refuse it, and what to do; empty: they don't.") \
    F (UINT, refusals, _, .doc = "Messages of other masters that it dropped because their log is not the one that is known.") \
    F (UINT, elections, _, .doc = "Its campaigns since its start.") \
    F (UINT, anomalies, _, .doc = "Messages that made no sense.") \
    F (UINT, disk_stalls, _, .doc = "Leaderships given up because its disk hung.") \
    F (RECORDS, peers, raft_peer_view, .max = 96, .doc = "Leader: the others.") \
    F (UINT, damaged, _, .doc = "Lowest entry of its log that can't be read, 0: none. Until that is fetched it doesn't vote or lead.")
RECORD_DECLARE (raft_view, RAFT_VIEW)

/* clang-format on */
