/*  command - the commands that change the ledger

    A command is an entry of the Raft log: the kind in two bytes (big endian), then the encoded
    record. Its effect depends only on the tables and on the command, so that all masters get equal
    tables. The leader puts times and random values into the command. Ids: 200-249.

    time_ms is the time of day, for users. Durations use clock_ms, the cluster clock
    (cluster_clock.h).

    A command inside a client_command is applied at most once, even if the request is repeated: see
    actors/ledger/requests.h.
*/
#pragma once

#include "actors/protocol/messages/audit.h"
#include "actors/protocol/messages/api_token.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/plugin.h"

/* clang-format off */

#define SUBMIT_JOB(F) \
    F (RECORD, spec, job_spec, .doc = "The job.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (STRING, owner, _, .since = 1, .max = 63, .doc = "Name of the token with which it is submitted.") \
    F (INT, clock_ms, _, .since = 2, .doc = "The cluster clock, from which the job gains priority. With it, the job has no rows in tasks and shards until it starts or stops. 0 while there are older masters.")
RECORD_DECLARE (submit_job, SUBMIT_JOB) /* returns the job's id */

#define END_JOB(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (ENUM, ending, job_phase, .doc = "The final phase of the job: cancelled, failed or timed_out. An elastic job whose rank 0 has succeeded always ends as succeeded.") \
    F (STRING, reason, _, .max = 64, .doc = "One word.") \
    F (STRING, message, _, .max = 500, .doc = "Text.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (end_job, END_JOB)

#define PLACE(F) \
    F (UINT, number, _, .doc = "Rank, or shard index.") \
    F (KEY, worker, _, .doc = "Where it goes.") \
    F (UINT, gpus, _, .since = 3, .max = 1024, .doc = "How many GPUs the rank gets, if the job has a range (max_gpus); else 0.")
RECORD_DECLARE (place, PLACE)
#define PLACE_JOB(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, epoch, _, .doc = "The epoch that was planned on: another one is a conflict.") \
    F (RECORDS, tasks, place, .max = 4096, .doc = "Ranks that wait or whose worker is lost, with their new workers.") \
    F (RECORDS, shards, place, .max = 1024, .doc = "Shards likewise. A shard whose worker is lost gets no worker (zero) if there is none for it and the other copy of its part has one.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (place_job, PLACE_JOB)

/*  Takes workers from ranks and aggregators that an elastic job can run without. */
#define SHRINK_JOB(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (RECORDS, tasks, place, .max = 4096, .doc = "Ranks, with the workers that they have.") \
    F (STRING, yields_to, _, .max = 63, .doc = "As of a task: the ranks are asked to stop. Empty: their workers are lost, and they become vacant at once.") \
    F (RECORDS, shards, place, .max = 1024, .doc = "Silent copies, with their workers. The other copy of each part must be ready.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (shrink_job, SHRINK_JOB)

/*  Stores why a queued or recovering job waits. */
#define EXPLAIN_JOB(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (STRING, reason, _, .max = 64, .doc = "One word.") \
    F (STRING, message, _, .max = 500, .doc = "Text, with figures.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (explain_job, EXPLAIN_JOB)

/*  Stores that a placed job waits for the network, or no longer does. */
#define SET_STALL(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (RECORD, stall, job_stall, .doc = "What it waits for; without a reason: nothing.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (set_stall, SET_STALL)

#define UPDATE_TASKS(F) \
    F (KEY, worker, _, .doc = "The worker that reports.") \
    F (RECORDS, tasks, task_state, .max = 4096, .doc = "Tasks with a new state.") \
    F (RECORDS, shards, shard_state, .max = 4096, .doc = "Shards with a new state.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (update_tasks, UPDATE_TASKS)

#define ADD_METRICS(F) F (RECORDS, points, metric_report, .max = 4096, .doc = "Values.")
RECORD_DECLARE (add_metrics, ADD_METRICS)

#define ADD_WORKER(F) \
    F (RECORD, worker, worker, .doc = "The worker.") \
    F (KEY, token, _, .doc = "The token that it joined with.") \
    F (UINT, workers_max, _, .since = 1, .doc = "Reject it if there are as many workers already; 0: no limit.") \
    F (INT, time_ms, _, .since = 1, .doc = "When.") \
    F (KEY, replaces, _, .since = 3, .doc = "A silent worker with the same name, which is removed if that is safe; zero: none.")
RECORD_DECLARE (add_worker, ADD_WORKER)
/*  Tells a joining node why it does not replace the worker with its name. Returns -1. */
int worker_refuse_name (const char *name, const char *why, nexus_error_t *error);

/*  Changes a worker. heard says which fields count:

    - true: the registry reports what the worker offers, and whether it is active, lost or
      unreachable. An operator's drain stays in force.
    - false: an operator drains the worker (draining) or ends the drain (active), with a reason.

    A worker that is drained or restarted (another session) loses its tasks and shards: they wait
    for another worker. A drained worker keeps a shard that has the only ready copy of a part until
    another worker has a copy. A lost worker keeps its tasks and shards until a place_job moves
    them. An operator's drain fails with a conflict if a training would be lost, unless it is
    forced. */
#define SET_WORKER(F) \
    F (RECORD, worker, worker, .doc = "The new data of the worker. Its key selects the worker.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (BOOL, heard, _, .doc = "The change comes from the registry, not from an operator.") \
    F (BOOL, force, _, .doc = "Drain it even if a training is lost.") \
    F (BOOL, wait, _, .since = 2, .doc = "The drain lets jobs finish. If the worker's work moves already, it continues to move.") \
    F (UINT, deadline_ms, _, .since = 2, .max = 31536000000, .doc = "With wait: for so long; 0: an earlier deadline stays, or there is none.") \
    F (INT, clock_ms, _, .since = 2, .doc = "With a deadline: the cluster clock.")
RECORD_DECLARE (set_worker, SET_WORKER)

#define REMOVE_WORKER(F) \
    F (KEY, key, _, .doc = "Which: its key is revoked for good.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (BOOL, force, _, .doc = "Remove it even if a training is lost.") \
    F (STRING, name, _, .max = 63, .doc = "Its name, for messages.")
RECORD_DECLARE (remove_worker, REMOVE_WORKER)
#define TRUST_WORKER(F) \
    F (KEY, worker, _, .since = 7, .doc = "A guest. Any other worker stays as it is.") \
    F (STRING, user, _, .since = 7, .max = 63, .doc = "The user whose secrets it may get.")
RECORD_DECLARE (trust_worker, TRUST_WORKER)

/*  Stores a master's own addresses and the incarnation of its Raft log. The master must be a
    member. Its name, its role and a known incarnation do not change. */
#define SET_MASTER(F) F (RECORD, master, master, .doc = "A master, by its key.")
RECORD_DECLARE (set_master, SET_MASTER)

/*  Changes the configuration of the masters. In the Raft log it is an entry of type 1. It is in
    force on a master when the ledger there has applied it without an error. */
#define CHANGE_MASTERS(F) \
    F (UINT, base, _, .doc = "The index of the configuration that it was worked out from: another one is a conflict.") \
    F (RECORDS, masters, master, .max = 32, .doc = "The new masters.") \
    F (RECORD, conf, cluster_conf, .doc = "The new configuration. Masters that it does not contain are removed, and their keys revoked.") \
    F (RECORD, audit, audit_entry, .since = 1, .doc = "Entry for the audit, without its result; empty operation: the cluster itself changes them.") \
    F (INT, time_ms, _, .since = 1, .doc = "When; 0: it is the first configuration of a cluster.")
RECORD_DECLARE (change_masters, CHANGE_MASTERS)

/*  Replaces the list of masters that have a problem. The leader sends it when the list has changed.
    Each change becomes an event. */
#define REPORT_MASTERS(F) \
    F (RECORDS, problems, master_problem, .max = 32, .doc = "Masters that are not healthy, by key.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (report_masters, REPORT_MASTERS)

#define ADD_JOIN_TOKEN(F) F (RECORD, token, join_token_entry, .doc = "A join token.")
RECORD_DECLARE (add_join_token, ADD_JOIN_TOKEN)

/*  Adds a token for the API. Replaces one with the same name only if that has expired. */
#define ADD_API_TOKEN(F) F (RECORD, token, api_token, .doc = "The token.")
RECORD_DECLARE (add_api_token, ADD_API_TOKEN)
#define REVOKE_API_TOKEN(F) F (STRING, name, _, .max = 63, .doc = "The token.")
RECORD_DECLARE (revoke_api_token, REVOKE_API_TOKEN)
/*  Replaces the secret of a token. The old text stays valid for a while. */
#define ROTATE_API_TOKEN(F) \
    F (STRING, name, _, .max = 63, .doc = "The token.") \
    F (KEY, hash, _, .doc = "Hash of the new text.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.") \
    F (UINT, keep_ms, _, .unit = "ms", .doc = "How long the old text stays valid.")
RECORD_DECLARE (rotate_api_token, ROTATE_API_TOKEN)
/*  Records that a token is in use. Each master proposes it at most once a day for a token. */
#define USE_API_TOKEN(F) \
    F (STRING, name, _, .max = 63, .doc = "The token.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (use_api_token, USE_API_TOKEN)

/*  Advances the cluster clock. The leader's scheduler proposes it if no other command has carried
    the clock for a while. */
#define ADVANCE_CLOCK(F) F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (advance_clock, ADVANCE_CLOCK)

/*  Both return a version as text. kv_put returns the entry's new version (the log index of this
    command), kv_delete the version that it deleted ("0": there was no entry). */
#define KV_PUT(F) \
    F (STRING, key, _, .min = 1, .max = 400, .doc = "Key.") \
    F (BYTES, value, _, .max = 65536, .doc = "Value.") \
    F (BOOL, compare, _, .doc = "Only if the entry has this version.") \
    F (UINT, version, _, .doc = "With compare: the expected current version. Any other version is a conflict. 0: the entry must not exist.")
RECORD_DECLARE (kv_put, KV_PUT)

#define KV_DELETE(F) \
    F (STRING, key, _, .min = 1, .max = 400, .doc = "Key.") \
    F (BOOL, compare, _, .doc = "Only if the entry has this version.") \
    F (UINT, version, _, .doc = "With compare: the expected current version. Any other version is a conflict. 0: the entry must not exist.")
RECORD_DECLARE (kv_delete, KV_DELETE)

/*  Records the files that a run has left. Only the worker of the run may ask for it. */
#define SET_RUN_FILES(F) F (RECORD, run, run_files, .doc = "The run, and its files.")
RECORD_DECLARE (set_run_files, SET_RUN_FILES)

/*  A command that a worker asked for. The master that receives the request adds the worker's key.
    All ledgers check with it what the command may change: see ledger_worker_owns. */
#define WORKER_COMMAND(F) \
    F (KEY, worker, _, .doc = "The worker that sent the command.") \
    F (BYTES, command, _, .min = 2, .max = 1048448, .doc = "The command, kind and record: kv_put, kv_delete, add_metrics or set_run_files.")
RECORD_DECLARE (worker_command, WORKER_COMMAND)

/*  Adds a key of a plugin. Adding it again changes nothing. */
#define ADD_PLUGIN(F) F (RECORD, plugin, plugin_key, .doc = "The key.")
RECORD_DECLARE (add_plugin, ADD_PLUGIN)

#define REMOVE_PLUGIN(F) \
    F (STRING, name, _, .max = 40, .doc = "The plugin.") \
    F (KEY, key, _, .doc = "Only this key; not set: all keys of the plugin.")
RECORD_DECLARE (remove_plugin, REMOVE_PLUGIN)

/*  A command that a user of the API asked for. It is applied, and recorded with its result: both or
    none. */
#define USER_COMMAND(F) \
    F (RECORD, audit, audit_entry, .doc = "The user and the operation. The ledger adds the number, the log index and the result.") \
    F (BYTES, command, _, .min = 2, .max = 1048512, .doc = "The command: kind and record.")
RECORD_DECLARE (user_command, USER_COMMAND)

/*  Records what was refused before it became a command, or is not a change of the ledger. */
#define ADD_AUDIT(F) F (RECORDS, entries, audit_entry, .max = 256, .doc = "The ledger adds the number and the log index.")
RECORD_DECLARE (add_audit, ADD_AUDIT)

#define CLIENT_COMMAND(F) \
    F (UINT, client, _, .doc = "Identifies the sender: a random number, or the hash of an Idempotency-Key (then the highest bit is 1).") \
    F (UINT, sequence, _, .doc = "Which of its requests: never used for another one.") \
    F (UINT, after, _, .doc = "An applied index that the sender knew when it first sent the request.") \
    F (BYTES, command, _, .min = 2, .max = 1048512, .doc = "The command: kind and record.")
RECORD_DECLARE (client_command, CLIENT_COMMAND)

/*  The maximum size of a command in bytes. It leaves space for a client_command in the Raft
    entry. */
enum { COMMAND_MAX = 1048512 };

/* clang-format on */
