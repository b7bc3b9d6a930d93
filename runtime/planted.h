/*  planted - deliberate bugs that show whether the tests find them

    A simulator that finds nothing proves little. So some places where other projects had bugs (or
    nearly had them) contain the wrong variant next to the right one:

        if (commit_is_of_this_term || PLANTED (COMMIT_OLDER_TERM))

    In normal builds PLANTED is the constant false, and the compiler removes the wrong variant. With
    -DNEXUS_PLANTED_BUGS=ON (preset "planted"), `nexus simulate --plant commit-older-term` or the
    environment variable NEXUS_PLANT enables one bug at a time. tests/simulation/planted_test checks
    that the simulator finds those of this file. Each list in runtime/planted/ has a test of its own.
*/
#pragma once

#include "runtime/error.h"
#include "runtime/planted/aggregation.h"
#include "runtime/planted/communicator.h"
#include "runtime/planted/coordinator.h"
#include "runtime/planted/credit.h"
#include "runtime/planted/dial.h"
#include "runtime/planted/flows.h"
#include "runtime/planted/gang.h"
#include "runtime/planted/links.h"
#include "runtime/planted/merge.h"
#include "runtime/planted/p2p.h"
#include "runtime/planted/resize.h"
#include "runtime/planted/root.h"
#include "runtime/planted/rotation.h"
#include "runtime/planted/run.h"
#include "runtime/planted/sharing.h"
#include "runtime/planted/sizing.h"

#include <stdbool.h>

/*  B (identifier, name, what the bug does, where it is). */
/* clang-format off */
#define PLANTED_BUGS(B)                                                                            \
    B (VOTE_NOT_PERSISTED,    "vote-not-persisted",    "the vote is not written with the term",            "actors/election/raft/raft.c, ready_write") \
    B (VOTE_BEFORE_FLUSH,     "vote-before-flush",     "a granted vote leaves before it is on disk",       "actors/election/raft/election.c, raft_on_vote") \
    B (CANDIDACY_BEFORE_FLUSH, "candidacy-before-flush", "votes are asked for before the own one is on disk", "actors/election/raft/election.c, send_votes") \
    B (VOTE_TWICE,            "vote-twice",            "two candidates of one term get the vote",          "actors/election/raft/election.c, raft_on_vote") \
    B (VOTE_WITHOUT_LOG,      "vote-without-log",      "the vote goes to a shorter log as well",           "actors/election/raft/election.c, raft_on_vote") \
    B (TRANSFER_WITHOUT_LOG,  "transfer-without-log",  "a transferee need not be up to date",              "actors/election/raft/election.c, raft_on_vote; actors/election/raft/election.c, raft_transfer_leader") \
    B (PRE_VOTE_RAISES_TERM,  "pre-vote-raises-term",  "asking for a pre-vote changes others' terms",      "actors/election/raft/step.c, later_term") \
    B (ACK_BEFORE_FLUSH,      "ack-before-flush",      "entries are acknowledged before they are on disk", "actors/election/raft/replication.c, raft_on_append") \
    B (COUNT_SELF_UNWRITTEN,  "count-self-unwritten",  "the leader counts itself before its own disk",     "actors/election/raft/replication.c, raft_acknowledge_self") \
    B (COMMIT_OLDER_TERM,     "commit-older-term",     "entries of earlier terms are committed by counting", "actors/election/raft/replication.c, raft_maybe_commit") \
    B (HEARTBEAT_COMMIT,      "heartbeat-commit",      "heartbeats tell more commit than the follower matches", "actors/election/raft/replication.c, raft_heartbeat") \
    B (APPEND_UNMATCHED,      "append-unmatched",      "entries are taken whatever stands before them",     "actors/election/raft/journal.c, raft_journal_append") \
    B (TRUNCATE_ALWAYS,       "truncate-always",       "what follows an append is cut off without a conflict", "actors/election/raft/journal.c, raft_journal_append") \
    B (TRUNCATE_KEEPS_DURABLE, "truncate-keeps-durable", "after a truncation the old end counts as on disk", "actors/election/raft/journal.c, raft_truncate") \
    B (TRUNCATE_KEEPS_WRITES, "truncate-keeps-writes", "a write under way counts for what replaced it",    "actors/election/raft/journal.c, raft_truncate") \
    B (APPLY_BEFORE_FLUSH,    "apply-before-flush",    "the ledger applies what is not on its own disk",   "actors/election/raft/raft.c, ready_committed") \
    B (LEASE_FORGOTTEN,       "lease-forgotten",       "a restart forgets the lease that it promised",     "actors/election/raft/raft.c, raft_new") \
    B (LEASE_OF_WALL_CLOCK,   "lease-of-wall-clock",   "timeouts and leases go by a clock that jumps",     "actors/election/election.c, election_now_ms; actors/election/election.c, election_arm") \
    B (LEASE_FROM_ANSWER,     "lease-from-answer",     "a lease begins when the heartbeat's answer comes", "actors/election/raft/replication.c, extend_lease") \
    B (LEASE_AFTER_TRANSFER,  "lease-after-transfer",  "a leader keeps its lease while it hands over",     "actors/election/raft/election.c, raft_send_timeout_now") \
    B (READ_BEFORE_NOOP,      "read-before-noop",      "a new leader's reads don't wait for its first commit", "actors/election/raft/read.c, raft_reads_begin") \
    B (READ_ID_REUSED,        "read-id-reused",        "the answer to an earlier read confirms a later one", "actors/election/reads.c, is_confirmed_by") \
    B (READ_BEFORE_APPLIED,   "read-before-applied",   "a read does not wait until its index is applied",  "actors/election/reads.c, reads_answer") \
    B (REQUESTS_FORGOTTEN,    "requests-forgotten",    "a restart forgets which requests were done",       "actors/ledger/requests.c, requests_load") \
    B (REQUEST_RENUMBERED,    "request-renumbered",    "a request that is passed on again is another one", "actors/election/requests.c, send_forward") \
    B (CHANGE_BEFORE_NOOP,    "change-before-noop",    "masters change before the term has a commit",      "actors/election/raft/replication.c, raft_changing") \
    B (TWO_CHANGES,           "two-changes",           "masters change while they are changing",           "actors/ledger/apply_masters.c, apply_change_masters; actors/election/raft/replication.c, raft_changing") \
    B (JOINT_ONE_MAJORITY,    "joint-one-majority",    "of two sets of voters the incoming one decides alone", "actors/election/raft/tracker.c, tracker_outgoing") \
    B (LEARNER_COUNTED,       "learner-counted",       "learners count for a majority",                    "actors/election/raft/tracker.c, tracker_incoming") \
    B (SNAPSHOT_OVER_NEWER,   "snapshot-over-newer",   "an old copy replaces a newer state",               "actors/election/raft/snapshot.c, raft_on_snapshot; actors/election/raft/snapshot.c, raft_restore") \
    B (COMPACT_TOO_EARLY,     "compact-too-early",     "the log is compacted before the copy is on disk",  "actors/snapshots/snapshots.c, make") \
    B (NEWEST_HELLO_WINS,     "newest-hello-wins",     "a copied node is let in while the original lives", "runtime/claim.c, claim_judge") \
    B (COPY_TAKES_PART,       "copy-takes-part",       "a copied node takes part before the others have let it in", "runtime/claim.c, claim_may_serve") \
    B (SUPERSEDED_RETURNS,    "superseded-returns",    "a node whose copy took its place takes part again", "runtime/claim.c, claim_is_superseded")
/* clang-format on */

/*  Each list follows an entry that names it, and that is no bug. */
#define PLANTED_ID(id, name, doc, where) PLANTED_##id,
/* clang-format off */
typedef enum {
    PLANTED_NONE,         PLANTED_BUGS (PLANTED_ID)
    PLANTED_AGGREGATION,  PLANTED_AGGREGATION_BUGS (PLANTED_ID)
    PLANTED_COMMUNICATOR, PLANTED_COMMUNICATOR_BUGS (PLANTED_ID)
    PLANTED_FLOWS,        PLANTED_FLOWS_BUGS (PLANTED_ID)
    PLANTED_P2P,          PLANTED_P2P_BUGS (PLANTED_ID)
    PLANTED_COORDINATOR,  PLANTED_COORDINATOR_BUGS (PLANTED_ID)
    PLANTED_LINKS,        PLANTED_LINKS_BUGS (PLANTED_ID)
    PLANTED_GANG,         PLANTED_GANG_BUGS (PLANTED_ID)
    PLANTED_MERGE,        PLANTED_MERGE_BUGS (PLANTED_ID)
    PLANTED_ROTATION,     PLANTED_ROTATION_BUGS (PLANTED_ID)
    PLANTED_ROOT,         PLANTED_ROOT_BUGS (PLANTED_ID)
    PLANTED_SHARING,      PLANTED_SHARING_BUGS (PLANTED_ID)
    PLANTED_CHAINS,       PLANTED_CHAINS_BUGS (PLANTED_ID)
    PLANTED_SIZING,       PLANTED_SIZING_BUGS (PLANTED_ID)
    PLANTED_RESIZE,       PLANTED_RESIZE_BUGS (PLANTED_ID)
    PLANTED_DIAL,         PLANTED_DIAL_BUGS (PLANTED_ID)
    PLANTED_RUN,          PLANTED_RUN_BUGS (PLANTED_ID)
    PLANTED_CREDIT,       PLANTED_CREDIT_BUGS (PLANTED_ID)
    PLANTED_COUNT
} planted_t;
/* clang-format on */

#ifdef NEXUS_PLANTED_BUGS
extern planted_t planted_now;
#define PLANTED(id) (planted_now == PLANTED_##id)
#else
#define PLANTED(id) (false)
#endif

typedef struct {
    const char *name, *doc, *where;
} planted_bug_t;

/*  Returns the description of a bug; for an entry that is no bug, all members are NULL. */
const planted_bug_t *planted_bug (planted_t bug);
/*  Enables one bug and disables the others; "" or NULL disables all. Returns -1 if the bug does not
    exist or this build has none. Call it before any thread or process starts. */
int planted_plant (const char *name, nexus_error_t *error);
/*  Returns the name of the enabled bug, or NULL. */
const char *planted_name (void);
