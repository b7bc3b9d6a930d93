/*  adopted - the items of the state that a restarting worker leaves to its next process

    The next release reads them (runtime/adoption.h): add fields at the end, and change no name or
    meaning. Descriptors are numbers for adoption_take_fd; -1 is none. Times are on the monotonic clock.
    The items of shared memory are in transport/shared_memory.h.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/config.h"
#include "actors/protocol/messages/replica.h"
#include "runtime/adoption.h"

/*  All kinds of items, for adoption_load. */
extern const record_t *const adopted_kinds[];
/*  Returns the text, or "" if it is not UTF-8. One invalid item would make the whole state unusable. */
const char *adopted_text (const char *text);

/* clang-format off */

/*  ---- the node; also a worker_config -------------------------------------------- */

#define ADOPTED_NODE(F) \
    F (INT, lock, _, .doc = "Descriptor that holds the lock of its directory.") \
    F (KEY, local_key, _, .flags = RECORD_SECRET, .doc = "Secret half of the key by which its ranks know it.") \
    F (STRING, agent_endpoint, _, .max = 200, .doc = "Where ranks reach the agent.") \
    F (STRING, lane_endpoint, _, .max = 200, .doc = "Where ranks reach the lane; empty: it has none.") \
    F (INTS, lane_ports, _, .max = 2, .doc = "Of the lane's other endpoints.")
RECORD_DECLARE (adopted_node, ADOPTED_NODE)
#define ADOPTED_CGROUPS(F) \
    F (INT, dir, _, .doc = "Descriptor of the cgroup that was delegated to the worker.") \
    F (BOOL, has_cpu, _, .doc = "The controller cpu is on.") \
    F (UINT, made, _, .doc = "Groups of tasks so far.")
RECORD_DECLARE (adopted_cgroups, ADOPTED_CGROUPS)

/*  ---- "agent"; also its assignment, gpu_states, and worker_metrics that wait --- */

#define ADOPTED_AGENT(F) \
    F (UINT, session, _, .doc = "As in its reports.")
RECORD_DECLARE (adopted_agent, ADOPTED_AGENT)
#define ADOPTED_CLIENT(F) \
    F (KEY, key, _, .doc = "Of the task.") \
    F (STRING, actor, _, .max = 23, .doc = "That gets its views.") \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Attempt.") \
    F (UINT, pushed, _, .doc = "Bytes so far.") \
    F (UINT, pulled, _, .doc = "Bytes so far.") \
    F (BOOL, has_joined, _, .doc = "It has asked for its view.") \
    F (BOOL, follows_keys, _, .doc = "As in its task_join.") \
    F (UINT, release, _, .since = 5, .def = "4", .doc = "As in its task_join.")
RECORD_DECLARE (adopted_client, ADOPTED_CLIENT)

/*  ---- "executor", "process" and "logs" -------------------------------------------- */

#define ADOPTED_RUN(F) \
    F (RECORD, state, task_state, .doc = "As reported.") \
    F (RECORD, need, resources, .doc = "Of its attempt.") \
    F (INTS, gpus, _, .max = 1024, .doc = "Numbers of its GPUs.") \
    F (STRING, signal, _, .max = 8, .doc = "That stops it.") \
    F (INT, grace_ms, _, .doc = "After that signal.") \
    F (INT, id, _, .doc = "Of its adopted_task; 0: no process runs.") \
    F (BOOL, sets_up, _, .doc = "That task is its preparer.") \
    F (BOOL, is_set_up, _, .doc = "It has an adopted_preparation without a task.") \
    F (BOOL, ready, _, .doc = "Its program starts as soon as its order allows it.") \
    F (BOOL, left, _, .doc = "Its first process has ended, and others run.") \
    F (BOOL, stopping, _, .doc = "The stop signal was sent.") \
    F (BOOL, stopped, _, .doc = "Its first process ran at that time.") \
    F (BOOL, killed, _, .doc = "SIGKILL was sent.") \
    F (INT, kill_ns, _, .doc = "With stopping: the end of its grace, or of the wait after SIGKILL.") \
    F (UINT, memory_peak, _, .doc = "The newest one.") \
    F (RECORD, outputs, bundle_pack, .doc = "What is stored when it ends.") \
    F (RECORD, copies, bundle_pack, .doc = "The checkpoints to copy.") \
    F (STRING, left_out, _, .max = 200, .doc = "The checkpoints without which it has started.") \
    F (ENUM, ending, task_phase, .doc = "Its phase after the next two.") \
    F (BOOL, copies_last, _, .doc = "Its last checkpoint is being copied.") \
    F (BOOL, stores, _, .doc = "Its outputs are being stored.") \
    F (INT, setup_due_ns, _, .since = 3, .doc = "With sets_up: when it reaches setup_timeout; 0: never.") \
    F (BOOL, has_pulled, _, .since = 3, .doc = "Its last preparer has only pulled its image.")
RECORD_DECLARE (adopted_run, ADOPTED_RUN)
#define ADOPTED_TASK(F) \
    F (INT, shim, _, .min = 2, .max = 2147483647, .doc = "Process id of its shim, a child of the worker.") \
    F (INT, control, _, .doc = "Descriptor of the socket to the shim (actors/executor/process/shim.h).") \
    F (INT, exit_code, _, .doc = "Of the first process, with left.") \
    F (BOOL, left, _, .doc = "The first process has ended, and others run.") \
    F (BOOL, killed, _, .doc = "SIGKILL was sent.") \
    F (BOOL, prepares, _, .doc = "It is a preparer.") \
    F (KEY, key, _, .doc = "Its public key.") \
    F (STRING, name, _, .max = 63, .doc = "Of that key in the keyring.") \
    F (STRING, file, _, .max = 1199, .doc = "Its NEXUS_TASK_FILE.") \
    F (BYTES, secrets, _, .flags = RECORD_SECRET, .doc = "As in its order.") \
    F (STRING, cgroup, _, .max = 127, .doc = "Name of its cgroup; empty: none.") \
    F (UINT, memory_limit, _, .doc = "In bytes; 0: none.") \
    F (STRING, job_id, _, .since = 3, .max = 63, .doc = "Job; empty: unknown.") \
    F (UINT, rank, _, .since = 3, .doc = "Rank.") \
    F (UINT, attempt, _, .since = 3, .doc = "Attempt of the rank.") \
    F (STRING, enclosure, _, .since = 3, .max = 127, .doc = "Name of its adopted_enclosure; empty: none.")
RECORD_DECLARE (adopted_task, ADOPTED_TASK)
/*  Its owner is the shim of its task; 0: the rank is between its preparer and its program. */
#define ADOPTED_PREPARATION(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (BYTES, secrets, _, .flags = RECORD_SECRET, .doc = "With which the preparer has started.") \
    F (INT, output, _, .doc = "Descriptor: the write end of the pipe for the program's output.") \
    F (INT, reports, _, .doc = "Descriptor of the socket to the preparer (actors/executor/setup/report.h).") \
    F (INT, lock, _, .doc = "Descriptor that keeps the environment in the cache.") \
    F (BOOL, builds, _, .doc = "The preparer has written to the cache.") \
    F (UINT, python, _, .max = 2, .doc = "Where python3 goes in the command. 0: nowhere. 1: before it. 2: in place of its first word.") \
    F (BYTES, variables, _, .doc = "From the preparer: NAME=value and a zero byte for each.") \
    F (STRING, failure, _, .max = 199, .doc = "Why the preparer fails.") \
    F (STRING, enclosure, _, .since = 3, .max = 127, .doc = "As of a task.") \
    F (STRING, image_digest, _, .since = 3, .max = 71, .doc = "Of the image that is pulled; else empty.") \
    F (INT, image, _, .since = 3, .doc = "With image_digest: descriptor that keeps the image in the cache.") \
    F (BOOL, pulls, _, .since = 3, .doc = "Its preparer pulls the image.")
RECORD_DECLARE (adopted_preparation, ADOPTED_PREPARATION)
#define ADOPTED_ENCLOSURE(F) \
    F (STRING, name, _, .max = 127, .doc = "Of its job or user (actors/executor/sandbox/enclosure.h).") \
    F (INT, init, _, .min = 0, .max = 2147483647, .doc = "Process id of the first process in its PID namespace, a child of the worker; 0: none.") \
    F (INTS, fds, _, .max = 16, .doc = "Descriptors: of the namespaces user, pid, ipc and mnt, the socket to init, the tmpfs, the home, and the user's cache.") \
    F (STRING, home, _, .max = 1199, .doc = "Its home; empty: that of the machine's user.") \
    F (STRING, tmp, _, .max = 1199, .doc = "With Landlock: its TMPDIR; else empty.")
RECORD_DECLARE (adopted_enclosure, ADOPTED_ENCLOSURE)
#define ADOPTED_OUTPUT(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Attempt.") \
    F (INT, fd, _, .doc = "Descriptor of the pipe; -1: the run has ended, but its log is not complete on disk or on the masters.") \
    F (BYTES, secrets, _, .flags = RECORD_SECRET, .doc = "They are masked.") \
    F (BYTES, held, _, .flags = RECORD_SECRET, .doc = "Output that may be the start of a secret, and is not stored yet.") \
    F (UINT, hidden, _, .doc = "So many bytes of that belong to a secret whose mask is stored.") \
    F (BYTES, notices, _, .max = 2048, .doc = "About missing output; the disk has not accepted them.") \
    F (UINT, lost, _, .doc = "Bytes that are missing, and have no notice yet.") \
    F (BOOL, is_stored, _, .doc = "The log is complete on disk.")
RECORD_DECLARE (adopted_output, ADOPTED_OUTPUT)

/*  ---- "forwarder" ------------------------------------------------------------------ */

#define ADOPTED_SESSION(F) \
    F (KEY, key, _, .doc = "Of a task.") \
    F (INT, joined_ns, _, .doc = "As in its last parcel_attach.") \
    F (UINT, session, _, .doc = "As in its last parcel_neighbours.")
RECORD_DECLARE (adopted_session, ADOPTED_SESSION)

/*  ---- shards and relays; the owner is the instance of the actor ------------------- */

/*  It follows all other items of its shard, and says that they are complete. */
#define ADOPTED_SHARD(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, generation, _, .doc = "Of its order.")
RECORD_DECLARE (adopted_shard, ADOPTED_SHARD)
/*  Data: the result, then its encoded form. */
#define ADOPTED_RESULT(F) \
    F (RECORD, terms, round_terms, .doc = "The round.") \
    F (UINT, chunk, _, .doc = "Which chunk.") \
    F (UINT, size, _, .doc = "Bytes of the result.") \
    F (ENUM, codec, payload_codec, .doc = "Of the encoded form.") \
    F (BOOL, is_change, _, .doc = "That form is the change to the version before.") \
    F (BOOL, restored, _, .doc = "The result was read from disk.")
RECORD_DECLARE (adopted_result, ADOPTED_RESULT)
/*  Data: three arrays of float32. */
#define ADOPTED_SLOT(F) \
    F (RECORD, terms, round_terms, .doc = "The newest round of its tensor.") \
    F (UINT, chunk, _, .doc = "Which chunk.") \
    F (UINT, state, _, .max = 4294967295, .doc = "Floats of the optimizer's state.") \
    F (UINT, residual, _, .max = 4294967295, .doc = "Floats of what encoded results have lost.") \
    F (UINT, sum_residual, _, .max = 4294967295, .doc = "Floats of what encoded sums have lost.") \
    F (REAL, sum_weight, _, .doc = "Of the last such sum.") \
    F (INTS, tallies, _, .max = 16384, .doc = "With a quorum, for each member: its last accepted step, and its last counted one.")
RECORD_DECLARE (adopted_slot, ADOPTED_SLOT)
/*  Data: the gradient. */
#define ADOPTED_LATE(F) \
    F (RECORD, terms, round_terms, .doc = "The newest round of its tensor.") \
    F (UINT, chunk, _, .doc = "Which chunk.") \
    F (UINT, member, _, .max = 8191, .doc = "That has sent it.") \
    F (UINT, step, _, .doc = "That it has missed.") \
    F (REAL, weight, _, .doc = "Its weight.") \
    F (ENUM, codec, payload_codec, .doc = "Its codec.")
RECORD_DECLARE (adopted_late, ADOPTED_LATE)
/*  Data: a sum that a relay has encoded, and whose result has not come. */
#define ADOPTED_SUM(F) \
    F (RECORD, terms, round_terms, .doc = "The round.") \
    F (UINT, chunk, _, .doc = "Which chunk.") \
    F (UINT, incarnation, _, .doc = "Of the relay.") \
    F (ENUM, codec, payload_codec, .doc = "Its codec.")
RECORD_DECLARE (adopted_sum, ADOPTED_SUM)
#define ADOPTED_SERIES(F) \
    F (RECORD, terms, round_terms, .doc = "The newest round of a tensor.") \
    F (UINT, forgotten, _, .doc = "Results of steps below this one may have been dropped.") \
    F (UINT, absent, _, .doc = "Ranks that have ended, and are missing in all results ...") \
    F (UINT, since, _, .doc = "... from this step on.")
RECORD_DECLARE (adopted_series, ADOPTED_SERIES)
/*  Data: that of the merge_state, then the residual of means. */
#define ADOPTED_MERGE(F) \
    F (RECORD, terms, round_terms, .doc = "The tensor.") \
    F (UINT, chunk, _, .doc = "Which chunk.") \
    F (UINT, stamp, _, .doc = "Names the state.") \
    F (RECORD, merged, merge_state, .doc = "The state.") \
    F (UINT, mean_residual, _, .max = 4294967295, .doc = "Floats of what encoded means have lost.")
RECORD_DECLARE (adopted_merge, ADOPTED_MERGE)

/* clang-format on */
