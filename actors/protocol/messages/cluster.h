/*  cluster - records of nodes, and the messages of the control plane

    The actors of masters, workers and tasks send each other these messages. The ledger stores some
    of the records. Ids: 80-119.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/job.h"
#include "actors/protocol/messages/missing_path.h"
#include "actors/protocol/messages/model_transfer.h"
#include "actors/protocol/messages/step_figures.h"
#include "runtime/message.h"

/* clang-format off */

/*  ---- nodes in the ledger ---------------------------------------------------- */

#define WORKER_STATES(E) \
    E (WORKER_ACTIVE, "active") \
    E (WORKER_DRAINING, "draining") /* gets no new tasks; its tasks move to other workers */ \
    E (WORKER_LOST, "lost")         /* sends no heartbeats; its tasks may restart on other workers */ \
    E (WORKER_UNREACHABLE, "unreachable") /* sends no heartbeats, like many others: the network is suspected, no task is replaced */
RECORD_ENUM (worker_state, WORKER_STATES)

#define GPU(F) \
    F (UINT, index, _, .flags = RECORD_COLUMN, .max = 1023, .doc = "Its number on the worker, as nvidia-smi shows it.") \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 95, .doc = "Its model; empty: the worker has no driver, and only its configuration names the GPU.") \
    F (UINT, memory, _, .unit = "bytes", .doc = "Its memory.") \
    F (STRING, fault, _, .max = 200, .doc = "Why it gets no ranks; empty: it works.") \
    F (STRING, lacks, _, .since = 1, .max = 300, .doc = "What its machine lacks so that ranks can exchange tensors that are on it; empty: nothing.")
RECORD_DECLARE (gpu, GPU)

/*  Bits of worker.features. Each worker since 0.4.0 sends WORKER_FEATURES, because older nodes and
    libraries read them. The named ones decide how old Raft logs are applied, or show an old release. */
enum {
    WORKER_FEATURE_SETUP = 1,
    WORKER_FEATURE_SECRETS = 2,
    WORKER_FEATURE_MERGE = 8,
    WORKER_FEATURE_SETUP_TIMEOUT = 1024,
    WORKER_FEATURE_SIZING = 4096,
    WORKER_FEATURE_PROCESSES = 8192,
    WORKER_FEATURE_DILOCO = 524288,
    WORKER_FEATURE_MODELS = 1048576,
    WORKER_FEATURES = 0xc9c767f,
    WORKER_FEATURE_IMAGES = 32768 /* depends on its machine: see protection.no_images */
};

/*  The first part of a drain, in which the worker gets no new work and keeps what it has. */
#define DRAIN_WAIT(F) \
    F (BOOL, active, _, .doc = "The drain lets jobs finish on the worker.") \
    F (INT, deadline_ms, _, .unit = "ms since 1970", .doc = "When the remaining work moves to other workers; 0: never.") \
    F (INT, due_clock_ms, _, .unit = "ms of the cluster clock", .doc = "When the masters try that next; 0: never.") \
    F (BOOL, force, _, .doc = "The work moves even if a job loses its training.") \
    F (STRING, blocked, _, .max = 500, .doc = "Why the work stays although the deadline has passed; else empty.")
RECORD_DECLARE (drain_wait, DRAIN_WAIT)

/*  Says that a worker may be broken (failures.h). */
#define WORKER_MARK(F) \
    F (STRING, reason, _, .since = 3, .max = 400, .doc = "Which rank kept failing there, and ran well on another worker; empty: the worker is not marked.") \
    F (INT, until_ms, _, .since = 3, .unit = "ms since 1970", .doc = "When the mark expires.") \
    F (INT, due_clock_ms, _, .since = 3, .unit = "ms of the cluster clock", .doc = "The same; 0: the worker is not marked.")
RECORD_DECLARE (worker_mark, WORKER_MARK)

#define SANDBOX_KINDS(E) \
    E (SANDBOX_UNKNOWN, "unknown") /* its release does not say */ \
    E (SANDBOX_NONE, "none") \
    E (SANDBOX_LANDLOCK, "landlock") \
    E (SANDBOX_NAMESPACES, "namespaces")
RECORD_ENUM (sandbox_kind, SANDBOX_KINDS)

/*  What a worker has found out about its sandbox (actors/executor/sandbox/sandbox.h), and what its owner permits. */
#define PROTECTION(F) \
    F (ENUM, sandbox, sandbox_kind, .since = 3, .doc = "What keeps its jobs from each other, and from the files of nodes.") \
    F (BOOL, isolated, _, .since = 3, .doc = "Jobs see only the system, the worker's Python, and the folders that its owner shares.") \
    F (STRING, gaps, _, .since = 3, .max = 400, .doc = "What jobs can reach in spite of that, and the remedy; empty: nothing unusual.") \
    F (STRING, no_images, _, .since = 3, .max = 200, .doc = "Why it cannot run images; empty: it can, or its release has none.") \
    F (BOOL, one_user, _, .since = 3, .doc = "It has the work of only one user at a time.") \
    F (STRINGS, users, _, .since = 3, .max = 256, .doc = "It accepts only the jobs of these users; empty: of all.") \
    F (BOOL, paused, _, .since = 3, .doc = "Its owner has paused it.")
RECORD_DECLARE (protection, PROTECTION)

enum { TRUSTING_USERS_MAX = 256 };
#define WORKER(F) \
    F (KEY, key, _, .doc = "Its identity: its first CURVE public key.") \
    F (STRING, name, _, .flags = RECORD_COLUMN, .min = 1, .max = 63, .doc = "Unique in the cluster.") \
    F (STRING, site, _, .flags = RECORD_COLUMN, .max = 63, .doc = "The site of this node.") \
    F (ENUM, state, worker_state, .flags = RECORD_COLUMN, .doc = "Its state.") \
    F (STRING, reason, _, .max = 200, .doc = "Why it is in that state.") \
    F (RECORD, resources, resources, .doc = "What it offers.") \
    F (STRING, lane, _, .max = 200, .doc = "Endpoint of its data lane, tcp://ADDRESS:PORT; empty: it hosts no aggregators.") \
    F (MAP, labels, _, .max = 64, .doc = "As its configuration says.") \
    F (BYTES, certificate, _, .max = 1024, .doc = "Its membership, signed by the cluster's root.") \
    F (INT, joined_ms, _, .unit = "ms since 1970", .doc = "When it joined.") \
    F (UINT, session, _, .doc = "Of its present run, chosen by it at random; another one means that it was started anew and has lost what it ran.") \
    F (BOOL, drain, _, .doc = "An operator has taken it out of service; kept while it is lost.") \
    F (STRING, address, _, .since = 1, .max = 255, .doc = "Address at which ranks on other workers reach those on this one.") \
    F (RECORDS, gpus, gpu, .since = 1, .max = 1024, .doc = "Its GPUs, also broken ones, which resources does not count.") \
    F (STRINGS, addresses, _, .since = 2, .max = 8, .doc = "Each tcp://HOST:PORT at which its data lane may answer.") \
    F (UINT, door, _, .since = 2, .max = 65535, .doc = "Port at which it hosts tunnels, on the same hosts; 0: none.") \
    F (UINT, features, _, .since = 2, .doc = "What its version can do, as a sum. 1: requirements and setup. 2: secrets. 4: parcels between ranks. 8: merges and elastic jobs. 16: new keys. 32: drills. 64: a meter of traffic. 512: restarts that keep its ranks. 1024: setup_timeout. 4096: sizes of models. 8192: processes. 32768: images. 262144: stacks and hangs. 524288: jobs with diloco. 1048576: models and resumed jobs.") \
    F (KEY, credential, _, .since = 2, .doc = "The public key with which it authenticates; zero: its first one.") \
    F (KEY, next_credential, _, .since = 2, .doc = "During a rotation: the key that replaces that one, and is accepted too; else zero.") \
    F (INT, rotated_ms, _, .since = 2, .unit = "ms since 1970", .doc = "When its key was last replaced; 0: never.") \
    F (UINT, rotations, _, .since = 2, .doc = "How often its key was replaced.") \
    F (UINT, rotations_wanted, _, .since = 2, .doc = "A rotation is pending while this is above rotations.") \
    F (STRING, rotation_waits, _, .since = 2, .max = 300, .doc = "Why a pending rotation waits; empty: it does not.") \
    F (RECORD, drain_wait, drain_wait, .since = 2, .doc = "With drain: whether and how long its jobs may finish.") \
    F (RECORD, mark, worker_mark, .since = 3, .doc = "Why it may be broken. Other workers get new work first.") \
    F (BOOL, ephemeral, _, .since = 3, .doc = "The masters drain it when it ends, and remove it when it is gone.") \
    F (UINT, idle_timeout_ms, _, .since = 3, .unit = "ms", .max = 31536000000, .doc = "With ephemeral: they also remove it when it has been idle for so long; 0: they do not.") \
    F (RECORD, protection, protection, .since = 3, .doc = "How it protects jobs and its machine, and whose jobs it accepts.") \
    F (UINT, first_job, _, .since = 3, .doc = "Number of the first job that was submitted after it joined. Earlier jobs do not trust it by its name.") \
    F (BOOL, took_name, _, .since = 3, .doc = "It has the name of a worker that no operator has removed. No job trusts it by that name.") \
    F (UINT, release, _, .since = 5, .def = "4", .doc = "Its release: 5 for 0.5.0. 4 also stands for earlier ones.") \
    F (BOOL, guest, _, .since = 7, .doc = "It has joined by an invitation. It gets a job with secrets only if the job names it, or its owner is in trusted_by.") \
    F (STRINGS, trusted_by, _, .since = 7, .max = TRUSTING_USERS_MAX, .doc = "With guest: the users that trust it with their secrets.")
RECORD_DECLARE (worker, WORKER)
/*  The reason of a lost worker that has ended in order. */
#define STOPPED_REASON "it was stopped on its machine"
/*  Returns true if the worker sends no heartbeats: it is lost or unreachable. */
bool worker_is_silent (const worker_t *worker);
/*  Returns true if the worker is drained or paused, and its work must leave it now. */
bool worker_is_evicting (const worker_t *worker);
/*  Returns true if its drain lets jobs finish, and has reached its deadline. */
bool worker_drain_is_due (const worker_t *worker, int64_t clock_ms);
/*  Returns true if the name has only letters, digits, '.', '_' and '-'. Addresses, files and
    commands contain it. */
bool worker_name_check (const char *name);

#define SUFFRAGES(E) \
    E (MASTER_VOTER, "voter") \
    E (MASTER_LEARNER, "learner") /* receives the Raft log, has no vote */
RECORD_ENUM (suffrage, SUFFRAGES)

#define MASTER(F) \
    F (KEY, key, _, .doc = "Its CURVE public key: its identity.") \
    F (STRING, name, _, .flags = RECORD_COLUMN, .min = 1, .max = 63, .doc = "Unique in the cluster.") \
    F (STRING, endpoint, _, .max = 200, .doc = "tcp://ADDRESS:PORT of its link.") \
    F (STRING, api, _, .flags = RECORD_COLUMN, .max = 200, .doc = "https://ADDRESS:PORT of its API.") \
    F (ENUM, role, suffrage, .flags = RECORD_COLUMN | RECORD_READONLY, .since = 1, .doc = "Whether it votes.") \
    F (UINT, incarnation, _, .flags = RECORD_READONLY, .since = 1, .doc = "Identifies its Raft log: a random number, drawn when the log was created. Another number means another disk. 0: unknown.") \
    F (STRING, site, _, .flags = RECORD_READONLY, .since = 2, .max = 63, .doc = "Its site; empty: it has not said so yet.")
RECORD_DECLARE (master, MASTER)

/*  The configuration of the masters' Raft group. While it is joint (some members are outgoing),
    decisions need a majority of the incoming voters and a majority of the outgoing ones. */
#define CONF_MEMBER(F) \
    F (KEY, key, _, .doc = "Which master.") \
    F (BOOL, voter, _, .doc = "Votes; in a joint configuration, with the incoming half.") \
    F (BOOL, outgoing, _, .doc = "Joint: votes with the outgoing half.") \
    F (BOOL, learner, _, .doc = "Gets everything, decides nothing; outgoing as well: it will be one when the joint configuration is left.") \
    F (UINT, incarnation, _, .doc = "Identifies its Raft log. Messages of another log are ignored. 0: unknown; then it does not vote.")
RECORD_DECLARE (conf_member, CONF_MEMBER)
#define CLUSTER_CONF(F) \
    F (UINT, index, _, .doc = "Log index of the change that created it; 0: the initial configuration.") \
    F (UINT, cluster, _, .doc = "The cluster's number, made of its first masters' keys: never changes.") \
    F (BOOL, auto_leave, _, .doc = "Joint, and to be left at once.") \
    F (RECORDS, members, conf_member, .max = 96, .doc = "All voters and learners; none: unknown.")
RECORD_DECLARE (cluster_conf, CLUSTER_CONF)

#define MASTER_HEALTHS(E) \
    E (MASTER_HEALTHY, "healthy") \
    E (MASTER_SILENT, "unreachable") /* has not answered the leader for some seconds */ \
    E (MASTER_DISK_LOW, "disk_low")  /* its disk is nearly full */
RECORD_ENUM (master_health, MASTER_HEALTHS)

#define MASTER_PROBLEM(F) \
    F (KEY, key, _, .doc = "Which master.") \
    F (ENUM, health, master_health, .doc = "What is wrong.")
RECORD_DECLARE (master_problem, MASTER_PROBLEM)

/*  A join token. The cluster stores only its public key. */
#define JOIN_TOKEN_ENTRY(F) \
    F (KEY, key, _, .doc = "Public key of the token.") \
    F (STRING, site, _, .max = 63, .doc = "Site that its bearer joins; empty: any.") \
    F (UINT, uses, _, .doc = "Nodes that may still join with it.") \
    F (INT, not_after_ms, _, .unit = "ms since 1970", .doc = "When it expires, as time of day for users.") \
    F (INT, not_after_clock_ms, _, .unit = "ms of the cluster clock", .doc = "When it expires; 0: never.") \
    F (KEY, root, _, .since = 2, .doc = "Public key of the root that the token's text must have; zero: the cluster's first one.") \
    F (BOOL, guest, _, .since = 7, .doc = "Its bearers join as guests.") \
    F (STRING, name, _, .since = 7, .max = 63, .doc = "The name that its bearer must have; empty: any.")
RECORD_DECLARE (join_token_entry, JOIN_TOKEN_ENTRY)

/*  The keys of removed workers. If such a worker connects again, the masters tell it that it was
    removed. */
enum { REMOVED_WORKERS_MAX = 1024 };
#define REMOVED_WORKERS(F) \
    F (RECORDS, workers, removed_worker, .max = 1024, .doc = "The newest, oldest first.")
#define REMOVED_WORKER(F) \
    F (KEY, key, _, .doc = "Its public key.") \
    F (STRING, name, _, .max = 63, .doc = "The name that it had.") \
    F (KEY, credential, _, .since = 2, .doc = "As of a worker.") \
    F (KEY, next_credential, _, .since = 2, .doc = "As of a worker.") \
    F (BOOL, took_name, _, .since = 3, .doc = "As of a worker, unless an operator has removed it. The next one of this name inherits it.")
RECORD_DECLARE (removed_worker, REMOVED_WORKER)
RECORD_DECLARE (removed_workers, REMOVED_WORKERS)

/*  ---- the key-value store --------------------------------------------------- */

#define KV_ENTRY(F) \
    F (STRING, key, _, .flags = RECORD_COLUMN, .min = 1, .max = 400, .doc = "Key.") \
    F (BYTES, value, _, .max = 65536, .doc = "Value.") \
    F (UINT, version, _, .flags = RECORD_COLUMN, .doc = "Log index of the last write.") \
    F (UINT, created, _, .flags = RECORD_COLUMN, .doc = "Log index of the write that created the entry.")
RECORD_DECLARE (kv_entry, KV_ENTRY)

/*  Reads the key-value store. A request to "ledger" on any master, from an actor there, another
    master or a worker. The reply is a kv_get_reply or a failure. NEXUS_UNAVAILABLE, NEXUS_DEADLINE:
    no majority is reachable.

    The reply shows every write that was done before the request was sent. With stale, it shows only
    what this master has applied. */
#define KV_GET(F) \
    F (STRING, key, _, .max = 400, .doc = "Key; with prefix, what the keys begin with.") \
    F (BOOL, stale, _, .doc = "Answer at once from what this master has.") \
    F (BOOL, prefix, _, .doc = "List entries instead.") \
    F (STRING, after, _, .max = 400, .doc = "With prefix: returns only keys after this one.") \
    F (UINT, limit, _, .max = 1000, .doc = "With prefix: how many entries at most; 0: 1,000. 512 KiB of values end a list too.")
RECORD_DECLARE (kv_get, KV_GET)
#define KV_GET_REPLY(F) \
    F (UINT, index, _, .doc = "Log index up to which it shows everything.") \
    F (BOOL, found, _, .doc = "There is such an entry (with prefix: one at least).") \
    F (BYTES, value, _, .max = 65536, .doc = "Its value.") \
    F (UINT, version, _, .doc = "Its version; 0: the entry does not exist.") \
    F (RECORDS, entries, kv_entry, .max = 1000, .doc = "With prefix: by key.") \
    F (BOOL, more, _, .doc = "With prefix: more entries follow after the last one.")
RECORD_DECLARE (kv_get_reply, KV_GET_REPLY)

/*  ---- consensus, seen from the other actors of a master -------------------- */

/*  Appends a command to the Raft log. A request to "election" on any master. The reply comes when a
    majority has the command on disk and the ledger has applied it: a proposed, or the command's own
    error. Other failures: NEXUS_UNAVAILABLE (no leader; the command was not appended) and
    NEXUS_DEADLINE (the result is unknown).

    A command with a client is applied at most once. If a request with the same client and sequence
    comes again, to any master, the reply is the first result. Workers may only propose kv_put and
    kv_delete, with a client, of keys that they own (see ledger_worker_owns). */
#define PROPOSE(F) \
    F (BYTES, command, _, .min = 2, .max = 1048512, .doc = "See command.h.") \
    F (UINT, client, _, .since = 1, .doc = "Random number of the sender. 0: a repeated command may be applied again.") \
    F (UINT, sequence, _, .since = 1, .doc = "Which of its requests: never used for another one.") \
    F (UINT, after, _, .since = 1, .doc = "An applied index that the sender knew when it first sent this request. If it is too old, the result is unknown (NEXUS_DEADLINE), and the command is not applied again.")
RECORD_DECLARE (propose, PROPOSE)

#define PROPOSED(F) \
    F (UINT, index, _, .doc = "Log index at which it was applied.") \
    F (STRING, value, _, .max = 200, .doc = "What applying it yielded: a job's id ...")
RECORD_DECLARE (proposed, PROPOSED)

/*  A master's membership in its Raft group, as far as the master knows. */
#define MEMBER_STATES(E) \
    E (MEMBER_STATE_MEMBER, "member") \
    E (MEMBER_STATE_BOOTSTRAPPING, "bootstrapping") /* has no data; waits for the other initial masters */ \
    E (MEMBER_STATE_FOREIGN, "foreign")   /* has no data; the others were set up as another cluster */ \
    E (MEMBER_STATE_JOINING, "joining")   /* waits until it is added */ \
    E (MEMBER_STATE_REFUSED, "refused")   /* rejected: the others know another Raft log of it */ \
    E (MEMBER_STATE_NOT_MEMBER, "not_member")   /* removed, or not added yet */
RECORD_ENUM (member_state, MEMBER_STATES)

/*  Subscribes a local actor to the leadership messages of "election": one now, then one after each
    change. */
#define LEADERSHIP_SUBSCRIBE(F) F (BOOL, on, _, .def = "true", .doc = "False: no more.")
RECORD_DECLARE (leadership_subscribe, LEADERSHIP_SUBSCRIBE)
#define LEADERSHIP(F) \
    F (UINT, term, _, .doc = "Raft term.") \
    F (KEY, leader, _, .doc = "The leader's key; zero: none known.") \
    F (BOOL, leading, _, .doc = "This master leads, and has applied all entries of earlier terms.") \
    F (UINT, commit, _, .doc = "Commit index.") \
    F (UINT, last, _, .doc = "Last index of the log.") \
    F (ENUM, member_state, member_state, .doc = "What this master is to its group.")
RECORD_DECLARE (leadership, LEADERSHIP)

/*  Applies committed entries. "election" sends them to "ledger" in order, each index once per start
    of the ledger, and the ledger answers with an applied. The first apply has no entries: it asks
    for the index that the ledger has. */
#define APPLY_ENTRY(F) \
    F (UINT, index, _, .doc = "Log index.") \
    F (UINT, term, _, .doc = "Its term.") \
    F (BYTES, command, _, .max = 1048576, .doc = "Empty: a leader's no-op.")
RECORD_DECLARE (apply_entry, APPLY_ENTRY)
#define APPLY(F) F (RECORDS, entries, apply_entry, .max = 65536, .doc = "Ascending, without gaps.")
RECORD_DECLARE (apply, APPLY)
#define APPLY_RESULT(F) \
    F (UINT, index, _, .doc = "Log index.") \
    F (UINT, code, _, .doc = "A nexus_code_t; 0: done.") \
    F (STRING, text, _, .max = 500, .doc = "Error text, or what applying yielded.")
RECORD_DECLARE (apply_result, APPLY_RESULT)
#define APPLIED(F) \
    F (UINT, index, _, .doc = "Everything up to this index is applied and visible to readers.") \
    F (RECORDS, results, apply_result, .max = 65536, .doc = "One for each entry.") \
    F (UINT, done, _, .doc = "If higher than index: these entries are applied, but not yet visible to readers. Another message follows when they are.") \
    F (RECORD, conf, cluster_conf, .since = 1, .doc = "In answer to an apply without entries: the configuration at that index.")
RECORD_DECLARE (applied, APPLIED)

/*  Subscribes a local actor to changes of the ledger's tables: a ledger_changed now, then one after
    each commit that changes them. */
#define LEDGER_SUBSCRIBE(F) \
    F (BOOL, on, _, .def = "true", .doc = "False: no more.") \
    F (UINT, tables, _, .since = 1, .doc = "Bit t: notify of changes of table t. 0: of all tables.")
RECORD_DECLARE (ledger_subscribe, LEDGER_SUBSCRIBE)
#define LEDGER_CHANGED(F) \
    F (UINT, index, _, .doc = "Applied index.") \
    F (UINT, tables, _, .doc = "Bit t: table t changed.")
RECORD_DECLARE (ledger_changed, LEDGER_CHANGED)

/*  Waits until this master has applied its Raft log up to an index, and readers see the result. A
    request to "ledger". The reply is a done with the applied index. */
#define LEDGER_WAIT(F) F (UINT, index, _, .doc = "Log index.")
RECORD_DECLARE (ledger_wait, LEDGER_WAIT)
/*  Waits until a job has changed after an index, or has ended; without a job, until there is an
    event after the index, or an entry of the audit after that number. A request to "ledger". The
    reply is a done with the applied index. */
#define JOB_WAIT(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, index, _, .doc = "Log index, or the number of an entry of the audit.") \
    F (BOOL, audit, _, .since = 1, .doc = "Wait for the audit.")
RECORD_DECLARE (job_wait, JOB_WAIT)

/*  ---- workers and masters -------------------------------------------------- */

/*  Lists the masters. "registry" on a master sends it to the other masters and to "agent" on
    workers, when they connect and after each change. The list with the highest index is valid. */
#define MASTER_LIST(F) \
    F (UINT, index, _, .doc = "Log index of the configuration that it is from.") \
    F (RECORDS, masters, master, .max = 96, .doc = "All of them.") \
    F (KEY, root, _, .doc = "The public half of the root key with which the sender signs memberships; zero: it says nothing.")
RECORD_DECLARE (master_list, MASTER_LIST)

/*  Asks for membership in the cluster. A request of a new worker to "registry" on any master. The
    reply is a join_reply. */
#define JOIN_REQUEST(F) \
    F (KEY, key, _, .doc = "The public key that the node will use.") \
    F (STRING, name, _, .min = 1, .max = 63, .doc = "Its name.") \
    F (STRING, site, _, .max = 63, .doc = "Its site.") \
    F (BOOL, ephemeral, _, .since = 3, .doc = "As of a worker.") \
    F (UINT, idle_timeout_ms, _, .since = 3, .unit = "ms", .max = 31536000000, .doc = "As of a worker.") \
    F (UINT, release, _, .since = 5, .flags = RECORD_RELEASE, .doc = "Its release: 5 for 0.5.0.")
RECORD_DECLARE (join_request, JOIN_REQUEST)
#define JOIN_REPLY(F) \
    F (BYTES, certificate, _, .max = 1024, .doc = "Membership, signed by the cluster's root.")
RECORD_DECLARE (join_reply, JOIN_REPLY)

/*  The states of a task and of an aggregator, as their worker reports them. */
#define TASK_STATE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Of the order that it follows.") \
    F (ENUM, phase, task_phase, .doc = "assigned, running, succeeded, failed, stopped.") \
    F (KEY, key, _, .doc = "Of the running process.") \
    F (INT, pid, _, .doc = "Of the running process.") \
    F (INT, exit_code, _, .doc = "128 + n: signal n.") \
    F (STRING, reason, _, .max = 200, .doc = "Text.") \
    F (UINT, bytes_pushed, _, .doc = "To the aggregators so far.") \
    F (UINT, bytes_pulled, _, .doc = "From the aggregators so far.") \
    F (BOOL, not_started, _, .doc = "With failed: the program never ran, because this worker could not start it; reason says why. Another worker may be able to.") \
    F (BOOL, outputs_lost, _, .since = 1, .doc = "The files that outputs names could not be stored; reason says why.") \
    F (BOOL, excused, _, .since = 2, .doc = "With failed: its job waited for a lost worker, a path or a master. The failure uses no attempt.") \
    F (BOOL, finishing, _, .since = 2, .doc = "With running: its program has succeeded, and its outputs are being stored.") \
    F (BOOL, preparing, _, .since = 2, .doc = "With assigned: its files are being fetched, or its environment is being set up; reason says which.") \
    F (BOOL, prepared, _, .since = 2, .doc = "Its program could start: only task_order.hold has kept it from that.") \
    F (BOOL, setup_failed, _, .since = 2, .doc = "With failed: its requirements or its setup command have failed, so its program never ran.") \
    F (UINT, memory_peak, _, .since = 2, .unit = "bytes", .doc = "The most memory that its processes have used together; 0: not measured.") \
    F (BOOL, out_of_memory, _, .since = 2, .doc = "It was killed because it has exceeded resources.memory.") \
    F (BOOL, unrunnable, _, .since = 3, .doc = "With failed: as of a task_run.") \
    F (BOOL, can_move, _, .since = 3, .doc = "With failed: another worker has room for the rank. The leader sets it.") \
    F (UINT, idle_ms, _, .since = 3, .unit = "ms", .max = 31536000000, .doc = "With running: how long its training has made no progress, if that is unusually long; else 0.") \
    F (BOOL, blocked, _, .since = 3, .doc = "With idle_ms: it waits in a call, for other ranks or for aggregators.") \
    F (BOOL, missed_gpus, _, .since = 3, .doc = "As of a task_run.") \
    F (RECORD, model, model_size, .since = 3, .doc = "With running: what it has announced.") \
    F (STRING, image_digest, _, .since = 3, .max = 71, .doc = "Of the image that its worker has pulled; else empty.") \
    F (BOOL, sends_files, _, .since = 3, .doc = "With running: its checkpoint or its outputs are on their way to the masters.") \
    F (RECORD, standstill, standstill, .since = 3, .doc = "With running: whether it waits, or does nothing.") \
    F (STRING, gpu_fault, _, .since = 4, .max = 200, .doc = "As of a task_run.") \
    F (UINT, release, _, .since = 5, .def = "4", .doc = "With running: as in its task_join; 0: it has not joined.") \
    F (RECORD, transfer, model_transfer, .since = 5, .doc = "With running: as in its last task_metrics.") \
    F (RECORD, trained, trained, .since = 5, .doc = "As in its last task_metrics.")
RECORD_DECLARE (task_state, TASK_STATE)
#define SHARD_STATE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, index, _, .doc = "Which shard.") \
    F (UINT, generation, _, .doc = "Of the order that it follows.") \
    F (BOOL, ready, _, .doc = "It serves.")
RECORD_DECLARE (shard_state, SHARD_STATE)

#define LEAVINGS(E) \
    E (LEAVING_NOT, "not") \
    E (LEAVING_STOPS, "stops") /* it stops its ranks, and sends their outputs and logs */ \
    E (LEAVING_READY, "ready") /* it only waits until its aggregators have moved */
RECORD_ENUM (leaving, LEAVINGS)

/*  Reports the state of a worker. "agent" sends it to "registry" on every master, after each change
    and at least every interval_ms. The registry answers with a report_ack and forwards it to
    "scheduler". */
#define WORKER_REPORT(F) \
    F (UINT, session, _, .doc = "Chosen at random at each start of the worker.") \
    F (UINT, interval_ms, _, .max = 60000, .unit = "ms", .doc = "The next report follows within this time.") \
    F (UINT, stamp, _, .doc = "The stamp of the last report_ack of this master; 0: none.") \
    F (UINT, stamp_age_us, _, .unit = "us", .doc = "Time since that report_ack came: the rest of the time since the master sent it is the round trip.") \
    F (UINT, assignment, _, .doc = "Version of the assignment that it follows; 0: none since its start.") \
    F (RECORD, resources, resources, .doc = "What it offers.") \
    F (STRING, lane, _, .max = 200, .doc = "Endpoint of its data lane, or empty.") \
    F (MAP, labels, _, .max = 64, .doc = "Labels.") \
    F (REAL, load, _, .doc = "The machine's load average over a minute.") \
    F (RECORDS, tasks, task_state, .max = 4096, .doc = "Every task that it has or had since its assignment named it.") \
    F (RECORDS, shards, shard_state, .max = 4096, .doc = "Every aggregator.") \
    F (STRING, address, _, .since = 1, .max = 255, .doc = "Address at which ranks on other workers reach those on this one.") \
    F (RECORDS, gpus, gpu, .since = 1, .max = 1024, .doc = "Its GPUs, also broken ones, which resources does not count.") \
    F (STRINGS, addresses, _, .since = 2, .max = 8, .doc = "Each tcp://HOST:PORT at which its data lane may answer.") \
    F (UINT, door, _, .since = 2, .max = 65535, .doc = "Port at which it hosts tunnels, on the same hosts; 0: none.") \
    F (BOOL, tracks_waits, _, .since = 2, .doc = "Unused.") \
    F (RECORDS, missing_paths, missing_path, .since = 2, .max = 16, .doc = "Workers that it or its ranks cannot reach, the longest failures first.") \
    F (UINT, features, _, .since = 2, .doc = "As of a worker.") \
    F (UINT, restart_ms, _, .since = 2, .unit = "ms", .doc = "It restarts and keeps its ranks, so the next report may take so long; 0: it does not restart.") \
    F (UINT, made_ns, _, .since = 2, .unit = "ns", .doc = "When it was made, by the worker's monotonic clock. Higher in each report of a session; 0: unknown.") \
    F (UINT, unsent_logs, _, .since = 3, .doc = "Logs whose end the masters do not have yet, those of running ranks included.") \
    F (ENUM, leaving, leaving, .since = 3, .doc = "How far an ephemeral worker is on its way out.") \
    F (RECORD, protection, protection, .since = 3, .doc = "As of a worker.") \
    F (UINT, release, _, .since = 5, .def = "4", .doc = "As of a worker.") \
    F (BOOL, stops, _, .since = 7, .doc = "It has received a signal, and is stopping.")
RECORD_DECLARE (worker_report, WORKER_REPORT)
/*  Acknowledges a worker_report. */
#define REPORT_ACK(F) \
    F (UINT, stamp, _, .doc = "For the next report.") \
    F (BOOL, leading, _, .doc = "This master leads: it takes worker_metrics.") \
    F (BOOL, removed, _, .doc = "The worker was removed from the cluster: it stops its tasks and ends.") \
    F (BOOL, alive, _, .since = 1, .doc = "The ledger has the worker as alive, with this session: it can get work.") \
    F (STRING, seen, _, .since = 2, .max = 63, .doc = "The address from which the worker has connected to this master; empty: unknown.") \
    F (BOOL, restarting, _, .since = 2, .doc = "The report has announced a restart, and this master waits for the worker.") \
    F (UINT, interval_ms, _, .since = 2, .max = 60000, .unit = "ms", .doc = "The cluster is large: send heartbeats no more often than this. 0: as configured.") \
    F (BOOL, ephemeral, _, .since = 3, .doc = "The ledger has the worker as ephemeral.") \
    F (BOOL, knows_pause, _, .since = 3, .doc = "Unused.") \
    F (UINT, release, _, .since = 5, .def = "4", .doc = "The master's release: 5 for 0.5.0. 4 also stands for earlier ones.")
RECORD_DECLARE (report_ack, REPORT_ACK)

#define METRIC_REPORT(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (RECORD, point, metric_point, .doc = "The value.") \
    F (UINT, rank, _, .doc = "Rank that reported it: one that the worker runs, or ran.")
RECORD_DECLARE (metric_report, METRIC_REPORT)
/*  Reports metric values of a worker's tasks. A request of "agent" to "scheduler" on the leader,
    one at a time. The reply is a done when the values are in the ledger. */
#define WORKER_METRICS(F) \
    F (RECORDS, points, metric_report, .max = 1024, .doc = "Values, oldest first.")
RECORD_DECLARE (worker_metrics, WORKER_METRICS)

/*  The ranks and aggregators of a job. The worker sends this view to each of them. With
    aggregation.replicas: 2, the shards i and i + aggregation.shards hold the same part. */
#define GROUP_MEMBER(F) \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Incarnation of the rank.") \
    F (KEY, key, _, .doc = "Key of its process; zero: not running now.") \
    F (BOOL, done, _, .doc = "It has succeeded and contributes no more.") \
    F (KEY, node, _, .since = 1, .doc = "Key of the worker on which it runs, or has run if it is done; zero: it waits for a worker.")
RECORD_DECLARE (group_member, GROUP_MEMBER)
#define GROUP_SHARD(F) \
    F (UINT, index, _, .doc = "Which shard.") \
    F (UINT, generation, _, .doc = "Incarnation of the shard.") \
    F (KEY, node, _, .doc = "Key of the worker that hosts it.") \
    F (STRING, endpoint, _, .max = 200, .doc = "That worker's data lane.") \
    F (BOOL, ready, _, .doc = "It serves.") \
    F (BOOL, preferred, _, .since = 5, .doc = "Of a second copy: while it is ready, it is in use instead of the first one.")
RECORD_DECLARE (group_shard, GROUP_SHARD)
#define GROUP_HOST(F) \
    F (KEY, node, _, .doc = "Key of the worker.") \
    F (STRING, site, _, .max = 63, .doc = "Its site.") \
    F (STRING, endpoint, _, .max = 200, .doc = "Its data lane; empty: it hosts no aggregators.") \
    F (STRING, name, _, .since = 2, .max = 63, .doc = "Its name.") \
    F (STRINGS, addresses, _, .since = 2, .max = 8, .doc = "Each tcp://HOST:PORT at which its data lane may answer.") \
    F (UINT, door, _, .since = 2, .max = 65535, .doc = "Port at which it hosts tunnels, on the same hosts; 0: none.") \
    F (UINT, features, _, .since = 2, .doc = "As of a worker.") \
    F (KEY, credential, _, .since = 2, .doc = "As of a worker.") \
    F (KEY, next_credential, _, .since = 2, .doc = "As of a worker.") \
    F (UINT, uplink, _, .since = 5, .doc = "Bytes a second of the uplink of its site; 0: not tested.")
RECORD_DECLARE (group_host, GROUP_HOST)
#define GROUP_VIEW(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, epoch, _, .doc = "Views with a higher epoch replace this one; of equal epochs the later version.") \
    F (UINT, version, _, .doc = "Of the assignment that brought it.") \
    F (BOOL, complete, _, .doc = "Every rank runs (or is done), and of every part of the parameters at least one shard serves.") \
    F (RECORD, aggregation, aggregation, .doc = "As the job says.") \
    F (RECORDS, members, group_member, .max = 4096, .doc = "By rank; as many as the world's size.") \
    F (RECORDS, shards, group_shard, .max = 1024, .doc = "By index.") \
    F (RECORDS, hosts, group_host, .max = 8192, .since = 1, .doc = "Each worker that has a rank or a shard of the job.") \
    F (STRING, waits_for, _, .since = 2, .max = 600, .doc = "REASON: MESSAGE while the ranks wait for a worker, a path or a master; else empty. The worker adds what only it knows.") \
    F (UINT, min_ranks, _, .since = 2, .max = 4096, .doc = "Of an elastic job: gang.min. Then members has gang.max entries, and complete needs only the shards. 0: the job is not elastic.") \
    F (BOOL, awaits_model, _, .since = 3, .doc = "A rank that has announced its model waits while this is true.") \
    F (STRING, awaited, _, .since = 3, .max = 200, .doc = "REASON: MESSAGE while the job waits for a rank that is in no call; else empty. Workers then look for hangs.") \
    F (UINT, oldest_release, _, .since = 5, .def = "4", .doc = "As of the job.") \
    F (UINT, release, _, .since = 7, .doc = "A rank with a newer library waits until this is its release; 0: as oldest_release.")
RECORD_DECLARE (group_view, GROUP_VIEW)

/*  Where a rank is among the ranks of its job. Groups, address and port are only set with launch:
    torchrun. */
#define RANK_PLACE(F) \
    F (UINT, local_rank, _, .doc = "Its number among the job's ranks on this worker.") \
    F (UINT, local_world, _, .doc = "Ranks of the job on this worker.") \
    F (UINT, group_rank, _, .doc = "Number of this worker among those of the job.") \
    F (UINT, group_world, _, .doc = "Workers of the job.") \
    F (STRING, address, _, .max = 255, .doc = "Address of rank 0's worker ...") \
    F (UINT, port, _, .max = 65535, .doc = "... and the port there where the ranks find each other.") \
    F (INTS, gpus, _, .max = 1024, .doc = "Numbers of the GPUs that it sees: its own, or with launch: torchrun those of all the job's ranks on this worker.")
RECORD_DECLARE (rank_place, RANK_PLACE)

/*  Orders a worker to run or to stop a rank. */
#define TASK_ORDER(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Incarnation: a higher one replaces a lower one.") \
    F (BOOL, stop, _, .doc = "Stop it, by the job's stop policy.") \
    F (UINT, epoch, _, .doc = "The job's epoch.") \
    F (UINT, world, _, .doc = "Ranks in all.") \
    F (RECORD, spec, job_spec, .doc = "The job.") \
    F (RECORD, place, rank_place, .since = 1, .doc = "Where it is among the job's ranks.") \
    F (RECORD, checkpoint, checkpoint_copy, .since = 1, .doc = "The checkpoint with which it starts.") \
    F (BOOL, replaces, _, .since = 1, .doc = "That checkpoint is newer than what the rank has left on this worker.") \
    F (BOOL, restarts, _, .since = 1, .doc = "If it ends now, its newest checkpoint is copied first: it starts again on another worker, or all ranks of the job start again.") \
    F (RECORDS, copies, rank_copy, .since = 2, .max = 8192, .doc = "Until it has started again: the checkpoints of the job's ranks. They replace checkpoint.") \
    F (INT, submitted_ms, _, .since = 2, .unit = "ms since 1970", .doc = "When the job was submitted.") \
    F (STRING, owner, _, .since = 2, .max = 63, .doc = "The job's owner.") \
    F (BYTES, secrets, _, .since = 2, .max = 1048576, .flags = RECORD_SECRET, .doc = "The job's secrets: NAME=value and a zero byte for each.") \
    F (BOOL, hold, _, .since = 2, .doc = "Prepare it, but do not start its program: other ranks are not prepared yet.") \
    F (BOOL, finishing, _, .since = 2, .doc = "Its program has succeeded on this worker. A worker that was restarted only sends the outputs.") \
    F (STRING, image_digest, _, .since = 3, .max = 71, .doc = "As of the job. No program starts in an image with another one.") \
    F (BOOL, hangs, _, .since = 3, .doc = "Kill it, and report that as a failure.") \
    F (BOOL, job_ends, _, .since = 4, .doc = "With stop: the job ends without success. The rank is told so, and its last checkpoint is copied.") \
    F (BOOL, keeps_last, _, .since = 4, .doc = "The masters keep checkpoints after the end of the job, so those of a rank that ends for good are copied.") \
    F (BOOL, last_attempt, _, .since = 4, .doc = "If it fails, it has no restart left.") \
    F (UINT, model_wanted, _, .since = 4, .doc = "As of the job.") \
    F (BOOL, is_preempted, _, .since = 5, .doc = "With stop: the job returns to the queue. It may end there, so the last checkpoint is copied as at an end.")
RECORD_DECLARE (task_order, TASK_ORDER)
#define SHARD_ORDER(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, index, _, .doc = "Which shard.") \
    F (UINT, generation, _, .doc = "Incarnation: a higher one replaces a lower one, empty.")
RECORD_DECLARE (shard_order, SHARD_ORDER)

/*  Lists everything that a worker must run. "scheduler" on the leader sends it to "agent". The
    worker stops what is not in the list, so a lost or repeated assignment does no harm. */
#define ASSIGNMENT(F) \
    F (UINT, version, _, .doc = "The leader's term times 2^32 plus a counter: a lower one than was seen is ignored.") \
    F (RECORDS, tasks, task_order, .max = 4096, .doc = "Tasks.") \
    F (RECORDS, shards, shard_order, .max = 4096, .doc = "Aggregators.") \
    F (RECORDS, groups, group_view, .max = 4096, .doc = "The groups of those tasks and aggregators.")
RECORD_DECLARE (assignment, ASSIGNMENT)

/*  Reads the captured output of a rank. A request of "gateway" on a master to "logs" on a worker.
    The reply comes when there is new output, when the run has ended, or after wait_ms. */
#define LOG_READ(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Which run.") \
    F (UINT, offset, _, .unit = "bytes", .doc = "Where to begin.") \
    F (UINT, max, _, .def = "64KiB", .max = 1048576, .unit = "bytes", .doc = "How much at most.") \
    F (UINT, wait_ms, _, .max = 30000, .unit = "ms", .doc = "How long to wait for more.") \
    F (INT, tail, _, .since = 1, .def = "-1", .min = -1, .doc = "Begin at most this many lines before the end, not at offset. -1: no such limit.") \
    F (INT, since_ms, _, .since = 1, .unit = "ms since 1970", .doc = "Begin with the first line from this time on, not at offset. 0: no such limit.") \
    F (KEY, follow, _, .since = 2, .doc = "To \"logs\" on the same master: the worker that has the output. Zero: read only the copy.")
RECORD_DECLARE (log_read, LOG_READ)
#define LOG_CHUNK(F) \
    F (UINT, offset, _, .doc = "Of the first byte.") \
    F (BYTES, data, _, .max = 1048576, .doc = "Output, stdout and stderr as they came.") \
    F (BOOL, end, _, .doc = "The run has ended and this is its last chunk.")
RECORD_DECLARE (log_chunk, LOG_CHUNK)

/*  Reads the output of several ranks as lines. A request of "gateway" on a master to "logs" on a
    worker. The reply is a log_lines: when there is a line, when a run has ended, or after
    wait_ms. */
#define LOG_POSITION(F) \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Which run.") \
    F (UINT, offset, _, .unit = "bytes", .doc = "Where to continue.") \
    F (BOOL, begun, _, .doc = "false: tail and since_ms say where to begin.") \
    F (BOOL, end, _, .doc = "The run has ended, and all of its output was read.") \
    F (BOOL, missing, _, .doc = "The worker has no output of this run.")
RECORD_DECLARE (log_position, LOG_POSITION)
#define LOG_LINES_READ(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (RECORDS, runs, log_position, .max = 4096, .doc = "Which runs, and where to continue.") \
    F (INT, tail, _, .def = "-1", .min = -1, .doc = "Begin at most this many lines before the end of each run. -1: no such limit.") \
    F (INT, since_ms, _, .unit = "ms since 1970", .doc = "Begin with the first line from this time on. 0: no such limit.") \
    F (UINT, max, _, .def = "64KiB", .max = 1048576, .unit = "bytes", .doc = "How much at most.") \
    F (BOOL, unfinished, _, .doc = "Also return a last line that has no end yet.") \
    F (UINT, wait_ms, _, .max = 30000, .unit = "ms", .doc = "How long to wait for a line.") \
    F (KEY, follow, _, .since = 2, .doc = "As in log_read.")
RECORD_DECLARE (log_lines_read, LOG_LINES_READ)
#define LOG_LINE(F) \
    F (UINT, run, _, .doc = "Index of its run in the request.") \
    F (UINT, offset, _, .unit = "bytes", .doc = "Where it begins.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "When it came; 0: not known.") \
    F (BYTES, text, _, .max = 16384, .doc = "The line without its end.")
RECORD_DECLARE (log_line, LOG_LINE)
#define LOG_LINES(F) \
    F (RECORDS, lines, log_line, .max = 65536, .doc = "In the order of time.") \
    F (RECORDS, runs, log_position, .max = 4096, .doc = "The runs of the request, and where to continue.") \
    F (BOOL, more, _, .doc = "There are more lines now.")
RECORD_DECLARE (log_lines, LOG_LINES)

/*  Copies new output of ranks to a master, so that it can be read when the worker is gone. A
    request of "logs" on the worker to "logs" on a master. The reply is a done when the output is
    stored. In its value, bit 0 is unused, and the next bits say which of the
    named masters have stored them. Output that was sent before is ignored. If output between two
    copies is missing, readers see that. */
#define LOG_TIME(F) \
    F (UINT, offset, _, .unit = "bytes", .doc = "The output from here on came at this time.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "The time.")
RECORD_DECLARE (log_time, LOG_TIME)
#define LOG_COPY(F) \
    F (STRING, job_id, _, .min = 1, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .max = 4095, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Which run.") \
    F (UINT, offset, _, .unit = "bytes", .doc = "Where the data begins.") \
    F (BYTES, data, _, .max = 65536, .doc = "Output.") \
    F (RECORDS, times, log_time, .max = 256, .doc = "When it came.") \
    F (BOOL, end, _, .doc = "The run has ended, and this is the end of its output.")
RECORD_DECLARE (log_copy, LOG_COPY)
#define LOG_COPIES(F) \
    F (RECORDS, copies, log_copy, .max = 4096, .doc = "New output, by rank.") \
    F (BOOL, followable, _, .since = 2, .doc = "Unused.") \
    F (BYTES, masters, _, .since = 2, .max = 512, .doc = "Keys of the masters to pass them on to, 32 bytes each.") \
    F (KEY, worker, _, .since = 2, .doc = "From a master: whose copies it passes on.")
RECORD_DECLARE (log_copies, LOG_COPIES)

/*  Says that users follow these runs in the copy of a master. From "logs" on that master to "logs" on
    the worker, which then copies their output at once, and leaves nothing out. The reply to a request
    is a done, or a failure if the copy of a run will not reach its offset. */
#define LOG_FOLLOW(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (RECORDS, runs, log_position, .max = 4096, .doc = "Which runs, and where the users are.") \
    F (UINT, wait_ms, _, .max = 30000, .unit = "ms", .doc = "How long they wait.")
RECORD_DECLARE (log_follow, LOG_FOLLOW)

/*  Reports whether a worker may get new ranks. "registry" sends it to "scheduler" on the same
    master after each change. */
#define WORKER_GATES(E) \
    E (GATE_OPEN, "open") \
    E (GATE_PROBE, "probe")   /* one rank, to test whether the worker can start it */ \
    E (GATE_CLOSED, "closed") /* the worker could not start its last ranks */
RECORD_ENUM (worker_gate, WORKER_GATES)
#define WORKER_HEALTH(F) \
    F (KEY, key, _, .doc = "Which worker.") \
    F (ENUM, gate, worker_gate, .doc = "Whether it gets new ranks.")
RECORD_DECLARE (worker_health, WORKER_HEALTH)

/*  Reads the state of workers that the ledger does not store. A request of "gateway" to "registry"
    on the same master. The reply is a cluster_view. */
#define CLUSTER_VIEW_GET(F) F (STRING, job_id, _, .max = 63, .doc = "Traffic of this job's tasks; empty: of none.")
RECORD_DECLARE (cluster_view_get, CLUSTER_VIEW_GET)
#define WORKER_VIEW(F) \
    F (KEY, key, _, .doc = "Its key.") \
    F (BOOL, alive, _, .doc = "It is not silent for longer than lost_after_ms.") \
    F (UINT, last_contact_ms, _, .unit = "ms", .doc = "Since its last report.") \
    F (REAL, load, _, .doc = "As its last report said.") \
    F (UINT, round_trip_ms, _, .unit = "ms", .doc = "Between it and this master, as last measured.") \
    F (UINT, lost_after_ms, _, .unit = "ms", .doc = "Silence after which it is lost.") \
    F (STRING, suspended, _, .max = 300, .doc = "Why it gets no new ranks at the moment: it could not start the last ones. Empty: it gets them.") \
    F (UINT, unsent_logs, _, .since = 3, .doc = "As its last report said.") \
    F (BOOL, refused, _, .since = 5, .doc = "Its release does not work with that of this master; suspended says so.")
RECORD_DECLARE (worker_view, WORKER_VIEW)
#define TASK_TRAFFIC(F) \
    F (UINT, rank, _, .flags = RECORD_COLUMN, .doc = "Rank.") \
    F (UINT, attempt, _, .flags = RECORD_COLUMN, .doc = "Which run of it.") \
    F (UINT, bytes_pushed, _, .flags = RECORD_COLUMN, .unit = "bytes", .doc = "To the aggregators so far.") \
    F (UINT, bytes_pulled, _, .flags = RECORD_COLUMN, .unit = "bytes", .doc = "From the aggregators so far.") \
    F (RECORD, transfer, model_transfer, .since = 5, .doc = "How far it is while it gets the model, catches up with it, or gives it to the aggregators.")
RECORD_DECLARE (task_traffic, TASK_TRAFFIC)
#define CLUSTER_VIEW(F) \
    F (RECORDS, workers, worker_view, .max = 65536, .doc = "All workers that have sent a report.") \
    F (RECORDS, traffic, task_traffic, .max = 4096, .doc = "Of the job that was asked for, by rank.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (cluster_view, CLUSTER_VIEW)

/*  ---- within a worker -------------------------------------------------------- */

/*  Lists the tasks that must run. "agent" sends it to "executor", which answers with task_states
    after each change. */
#define TASK_ORDERS(F) \
    F (RECORDS, tasks, task_order, .max = 4096, .doc = "Tasks.") \
    F (RECORD, capacity, resources, .doc = "What the worker offers: a task that would exceed it waits until those that are being stopped are gone.") \
    F (BOOL, one_user, _, .since = 3, .doc = "As of its protection: then each task waits for those.")
RECORD_DECLARE (task_orders, TASK_ORDERS)
#define TASK_STATES(F) \
    F (RECORDS, tasks, task_state, .max = 4096, .doc = "Every task.") \
    F (BOOL, closing, _, .doc = "The worker ends, and starts no more tasks.")
RECORD_DECLARE (task_states, TASK_STATES)
/*  Asks "executor" for its task_states. */
#define TASK_STATES_GET(F) F (BOOL, unused, _, .doc = "Not used.")
RECORD_DECLARE (task_states_get, TASK_STATES_GET)

/*  Lists the GPUs of this worker. "gpus" sends it to "agent" after each change. */
#define GPU_STATES(F) F (RECORDS, gpus, gpu, .max = 1024, .doc = "By number, also the broken ones.")
RECORD_DECLARE (gpu_states, GPU_STATES)

/*  Lists the aggregators that must run, and their groups. "agent" sends it to "aggregator", which
    answers with shard_states after each change. */
#define SHARD_ORDERS(F) \
    F (RECORDS, shards, shard_order, .max = 4096, .doc = "Aggregators.") \
    F (RECORDS, groups, group_view, .max = 4096, .doc = "Their groups.")
RECORD_DECLARE (shard_orders, SHARD_ORDERS)
#define SHARD_STATES(F) F (RECORDS, shards, shard_state, .max = 4096, .doc = "Every aggregator.")
RECORD_DECLARE (shard_states, SHARD_STATES)

/*  ---- tasks and their worker's agent ------------------------------------------ */

/*  The file that NEXUS_TASK_FILE names: the identity of a task. Its mode is 0600. */
#define TASK_FILE(F) \
    F (STRING, job_id, _, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, world, _, .doc = "Ranks in all.") \
    F (UINT, attempt, _, .doc = "Incarnation.") \
    F (KEY, agent, _, .doc = "The worker's public key.") \
    F (STRING, endpoint, _, .doc = "Endpoint of the worker's agent, on this machine.") \
    F (KEY, public_key, _, .doc = "The task's own key.") \
    F (KEY, secret_key, _, .flags = RECORD_SECRET, .doc = "Its secret half.") \
    F (STRING, checkpoints, _, .doc = "Directory for checkpoints.") \
    F (UINT, checkpoints_keep, _, .def = "2", .doc = "How many to keep.")
RECORD_DECLARE (task_file, TASK_FILE)

/*  Subscribes a task to its group. The task sends it to "agent" until a group_view comes. Another
    group_view follows after each change. */
#define TASK_JOIN(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Incarnation.") \
    F (BOOL, follows_keys, _, .since = 2, .doc = "Always true: it dials workers by the credentials in the view.") \
    F (RECORD, model, model_size, .since = 3, .doc = "The largest model that its program has announced.") \
    F (UINT, release, _, .since = 5, .def = "4", .doc = "The release of its library: 5 for 0.5.0. 4 also stands for earlier ones.")
RECORD_DECLARE (task_join, TASK_JOIN)
/*  Reports new metric values and the traffic so far. A request of a task to "agent". The reply is a
    done. */
#define TASK_METRICS(F) \
    F (RECORDS, points, metric_point, .max = 1024, .doc = "Values.") \
    F (UINT, bytes_pushed, _, .doc = "So far.") \
    F (UINT, bytes_pulled, _, .doc = "So far.") \
    F (RECORD, transfer, model_transfer, .since = 5, .doc = "Of its model, if that has travelled for a second.") \
    F (RECORD, steps, step_figures, .since = 5, .doc = "If its program counts them, it sends these every second.") \
    F (RECORD, trained, trained, .since = 5, .doc = "If its program notes that. The worker sets the time.")
RECORD_DECLARE (task_metrics, TASK_METRICS)
/*  Tells a task that its job is being stopped. "agent" sends it. */
#define TASK_STOP(F) F (UINT, grace_ms, _, .doc = "Until it is killed.")
RECORD_DECLARE (task_stop, TASK_STOP)

/* clang-format on */

/*  Returns true if the report says something about unused GPUs that the run does not have yet. */
bool task_state_has_gpu_news (const task_state_t *report, const task_run_t *run);
