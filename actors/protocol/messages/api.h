/*  api - calls of the management API, and the records that its operations take and return

    A caller sends an api_call to "gateway" on any master. The operations are listed in
    actors/gateway/api/operations.h. Ids: 120-129.
*/
#pragma once

#include "actors/protocol/messages/api_cost.h"
#include "actors/protocol/messages/api_token.h"
#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/event.h"
#include "actors/protocol/messages/config.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/messages/profile.h"
#include "actors/protocol/messages/site_hint.h"

/* clang-format off */

/*  ---- calls ------------------------------------------------------------------ */

/*  Runs an operation. A request to "gateway" on the same master. The reply is an api_answer, or a
    failure if the gateway does not run. */
#define API_CALL(F) \
    F (STRING, operation, _, .min = 1, .max = 63, .doc = "Name of the operation: submitJob.") \
    F (BYTES, input, _, .max = 2097152, .doc = "The operation's input record, encoded.") \
    F (STRING, user, _, .max = 63, .doc = "Name of the caller.") \
    F (ENUM, role, api_role, .doc = "What the caller may do.") \
    F (KEY, token, _, .doc = "Hash of the caller's token if that is in the ledger; zero: it is not.") \
    F (BOOL, stale, _, .doc = "Read what this master has, even if other masters know more.") \
    F (STRING, idempotency_key, _, .max = 200, .doc = "A call that is repeated with the same key is done once; empty: repeating it may do it again.") \
    F (UINT, after, _, .doc = "With a key: the index of an answer that the caller had before it first sent this call. 0: this master's current index.") \
    F (STRING, address, _, .since = 1, .max = 63, .doc = "Address of the client, for the audit.") \
    F (KEY, file_token, _, .since = 3, .doc = "Hash of the caller's token if that is in the master's file.")
RECORD_DECLARE (api_call, API_CALL)

#define PROBLEM_FAULT(F) \
    F (STRING, path, _, .max = 200, .doc = "The field: gang.min; empty: the whole document.") \
    F (UINT, line, _, .doc = "Line in a YAML document; 0: not known.") \
    F (STRING, message, _, .doc = "What was expected, what was found.")
RECORD_DECLARE (problem_fault, PROBLEM_FAULT)

#define API_ANSWER(F) \
    F (UINT, code, _, .max = 64, .doc = "A nexus_code_t; 0: the operation is done.") \
    F (STRING, text, _, .max = 1000, .doc = "What failed, why, and what to do.") \
    F (RECORDS, errors, problem_fault, .max = 64, .doc = "All errors of the input.") \
    F (BYTES, output, _, .max = 67108864, .doc = "The operation's output record, encoded.") \
    F (UINT, index, _, .doc = "Applied index of the ledger that was read.") \
    F (STRING, leader, _, .max = 63, .doc = "Name of the leading master; empty: none is known.")
RECORD_DECLARE (api_answer, API_ANSWER)

/*  Asks for the address of the API. A request to "http" or "grpc". The reply is an
    http_endpoint. */
#define HTTP_ENDPOINT_GET(F) F (BOOL, now, _, .def = "true", .doc = "Not used.")
RECORD_DECLARE (http_endpoint_get, HTTP_ENDPOINT_GET)
#define HTTP_ENDPOINT(F) \
    F (STRING, url, _, .max = 200, .doc = "https://ADDRESS:PORT") \
    F (UINT, port, _, .max = 65535, .doc = "The port, also if the configuration does not choose one.") \
    F (STRING, certificate, _, .max = 1024, .doc = "PEM file of its certificate.")
RECORD_DECLARE (http_endpoint, HTTP_ENDPOINT)

/*  Checks that another master is reachable. A request of "gateway" to "gateway" on each other
    master, every second. The reply is a gateway_state. */
#define GATEWAY_PROBE(F) F (UINT, term, _, .doc = "The sender's Raft term.")
RECORD_DECLARE (gateway_probe, GATEWAY_PROBE)
#define GATEWAY_STATE(F) \
    F (UINT, term, _, .doc = "Raft term.") \
    F (BOOL, leading, _, .doc = "It leads.") \
    F (UINT, applied, _, .doc = "Applied index of its ledger.") \
    F (ENUM, member_state, member_state, .doc = "Whether it is a member of the cluster.") \
    F (UINT, grpc_port, _, .max = 65535, .since = 1, .doc = "Port of its gRPC API; 0: not known.") \
    F (BOOL, disk_low, _, .since = 1, .doc = "Its disk is nearly full.") \
    F (UINT, version, _, .since = 2, .doc = "Which commands it knows. See set_cluster_version.") \
    F (UINT, release, _, .since = 5, .def = "4", .doc = "Its release: 5 for 0.5.0. 4 also stands for earlier ones.")
RECORD_DECLARE (gateway_state, GATEWAY_STATE)

/*  ---- errors over HTTP (RFC 9457) ---------------------------------------------- */

#define PROBLEM(F) \
    F (STRING, type, _, .max = 200, .doc = "What kind of problem: a URI reference, stable, for programs.") \
    F (STRING, title, _, .max = 200, .doc = "The kind, in words.") \
    F (UINT, status, _, .doc = "The HTTP status.") \
    F (STRING, detail, _, .doc = "What was wrong, where, what to do.") \
    F (STRING, code, _, .max = 63, .doc = "invalid, not_found, unavailable ...") \
    F (RECORDS, errors, problem_fault, .max = 64, .doc = "Every fault of the document.")
RECORD_DECLARE (problem, PROBLEM)

/*  ---- the cluster ------------------------------------------------------------ */

#define MASTER_ROLES(E) E (MASTER_UNKNOWN, "unknown") E (MASTER_FOLLOWER, "follower") E (MASTER_LEADER, "leader") \
    E (MASTER_REFUSED, "refused") /* rejected: its disk was lost, or its release does not fit */
RECORD_ENUM (master_role, MASTER_ROLES)

#define MASTER_STATUS(F) \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Name.") \
    F (ENUM, role, master_role, .flags = RECORD_COLUMN, .doc = "Whether it leads.") \
    F (BOOL, reachable, _, .flags = RECORD_COLUMN, .doc = "The answering master has received a message from it within the last seconds.") \
    F (UINT, applied, _, .flags = RECORD_COLUMN, .doc = "Applied index of its ledger, as last reported.") \
    F (STRING, endpoint, _, .max = 200, .doc = "tcp://ADDRESS:PORT of its link.") \
    F (STRING, api, _, .flags = RECORD_COLUMN, .max = 200, .doc = "https://ADDRESS:PORT of its API.") \
    F (KEY, key, _, .doc = "Its public key.") \
    F (STRING, grpc, _, .flags = RECORD_COLUMN, .max = 200, .doc = "ADDRESS:PORT of its gRPC API; empty: not known yet.")
RECORD_DECLARE (master_status, MASTER_STATUS)

#define WORKER_COUNTS(F) \
    F (UINT, total, _, .doc = "Workers that have joined.") \
    F (UINT, alive, _, .doc = "Workers that send heartbeats.") \
    F (UINT, active, _, .doc = "In state active.") \
    F (UINT, draining, _, .doc = "In state draining.") \
    F (UINT, lost, _, .doc = "In state lost.") \
    F (UINT, unreachable, _, .doc = "In state unreachable: they fell silent together, and the network is suspected.")
RECORD_DECLARE (worker_counts, WORKER_COUNTS)

#define JOB_COUNTS(F) \
    F (UINT, total, _, .doc = "All jobs.") \
    F (UINT, queued, _, .doc = "In phase queued.") \
    F (UINT, running, _, .doc = "In phase running.") \
    F (UINT, restarting, _, .doc = "In phase restarting.") \
    F (UINT, recovering, _, .doc = "In phase recovering.") \
    F (UINT, stopping, _, .doc = "In phase stopping.") \
    F (UINT, succeeded, _, .doc = "In phase succeeded.") \
    F (UINT, failed, _, .doc = "In phase failed.") \
    F (UINT, cancelled, _, .doc = "In phase cancelled.") \
    F (UINT, timed_out, _, .doc = "In phase timed_out.")
RECORD_DECLARE (job_counts, JOB_COUNTS)

#define SITE_RESOURCES(F) \
    F (REAL, cpu, _, .doc = "CPU cores.") \
    F (UINT, memory, _, .unit = "bytes", .doc = "Memory.") \
    F (UINT, gpus, _, .doc = "GPUs.")
RECORD_DECLARE (site_resources, SITE_RESOURCES)

#define CLUSTER_STATUS(F) \
    F (STRING, answered_by, _, .max = 63, .doc = "Name of the master that answers.") \
    F (STRING, version, _, .max = 63, .doc = "Its version of Nexus.") \
    F (STRING, leader, _, .max = 63, .doc = "Name of the leading master; empty: none is known.") \
    F (STRING, message, _, .max = 1000, .doc = "Why none is known; empty: one is.") \
    F (UINT, term, _, .doc = "Raft term.") \
    F (UINT, commit, _, .doc = "Raft commit index.") \
    F (UINT, applied, _, .doc = "Applied index of the answering master's ledger.") \
    F (RECORDS, masters, master_status, .max = 64, .doc = "All masters.") \
    F (RECORD, workers, worker_counts, .doc = "How many workers.") \
    F (RECORD, jobs, job_counts, .doc = "How many jobs.") \
    F (RECORD, resources, site_resources, .since = 2, .doc = "What the active workers offer.") \
    F (RECORD, free, site_resources, .since = 2, .doc = "What no rank claims of that.") \
    F (STRINGS, refused, _, .since = 5, .max = 64, .doc = "One line for each node whose release does not work with that of the answering master; 64 at most.")
RECORD_DECLARE (cluster_status, CLUSTER_STATUS)

#define RAFT_MASTER(F) \
    F (STRING, name, _, .max = 63, .doc = "Name.") \
    F (KEY, key, _, .doc = "Its key.") \
    F (STRING, leader, _, .max = 63, .doc = "The leader that it knows; empty: none.") \
    F (BOOL, answered, _, .doc = "It said how it sees the group; if not, view is empty.") \
    F (RECORD, view, raft_view, .doc = "What it said.")
RECORD_DECLARE (raft_master, RAFT_MASTER)
#define RAFT_OVERVIEW(F) \
    F (STRING, answered_by, _, .max = 63, .doc = "Name of the master that asked them all.") \
    F (STRING, message, _, .max = 1000, .doc = "Why it knows no leader; empty: it knows one.") \
    F (RECORDS, masters, raft_master, .max = 64, .doc = "All masters.")
RECORD_DECLARE (raft_overview, RAFT_OVERVIEW)

#define METRICS_REQUEST(F) F (BOOL, openmetrics, _, .doc = "In the OpenMetrics format, not in that of Prometheus.")
RECORD_DECLARE (metrics_request, METRICS_REQUEST)
#define METRICS_TEXT(F) F (BYTES, text, _, .max = 67108864, .doc = "The metrics.")
RECORD_DECLARE (metrics_text, METRICS_TEXT)
#define WORKER_METRICS_QUERY(F) \
    F (STRING, worker_id, _, .max = 511, .doc = "The worker's name.") \
    F (BOOL, openmetrics, _, .doc = "In the OpenMetrics format, not in that of Prometheus.")
RECORD_DECLARE (worker_metrics_query, WORKER_METRICS_QUERY)
#define SCRAPE_TARGETS(F) F (BYTES, json, _, .max = 67108864, .doc = "A list of targets and their labels, as http_sd_configs of Prometheus reads it.")
RECORD_DECLARE (scrape_targets, SCRAPE_TARGETS)

/*  ---- jobs -------------------------------------------------------------------- */

#define JOB_NAME(F) F (STRING, job_id, _, .max = 511, .doc = "The job's id.")
RECORD_DECLARE (job_name, JOB_NAME)

#define JOB_QUERY(F) \
    F (STRING, job_id, _, .max = 511, .doc = "The job's id.") \
    F (UINT, index, _, .doc = "With wait: answer when the job has changed since this index, or has ended. It comes from an earlier answer.") \
    F (UINT, wait_ms, _, .name = "wait", .max = 30000, .unit = "ms", .doc = "How long to wait for a change.")
RECORD_DECLARE (job_query, JOB_QUERY)

#define JOB_LIST_QUERY(F) \
    F (UINT, limit, _, .def = "100", .min = 1, .max = 1000, .doc = "How many at most.") \
    F (STRING, cursor, _, .max = 200, .doc = "The next of the page before.") \
    F (STRING, phase, _, .max = 200, .doc = "Only jobs in these phases, separated by commas.") \
    F (BOOL, reverse, _, .doc = "Newest first.") \
    F (STRING, search, _, .max = 63, .doc = "Only jobs with this text in their id.") \
    F (UINT, index, _, .since = 1, .doc = "With wait: answer when there is an event after this index. It comes from an earlier answer.") \
    F (UINT, wait_ms, _, .since = 1, .name = "wait", .max = 30000, .unit = "ms", .doc = "How long to wait for an event.") \
    F (STRING, array, _, .since = 2, .max = 511, .doc = "Only members of the array with this id.") \
    F (STRING, owner, _, .since = 2, .max = 63, .doc = "Only jobs of this user.")
RECORD_DECLARE (job_list_query, JOB_LIST_QUERY)
#define JOB_LIST(F) \
    F (RECORDS, jobs, job, .max = 1000, .doc = "In order of submission.") \
    F (STRING, next, _, .max = 200, .doc = "Cursor of the next page; empty: this is the last.") \
    F (UINT, index, _, .since = 1, .doc = "Log index of this state.")
RECORD_DECLARE (job_list, JOB_LIST)

#define EVENT_QUERY(F) \
    F (UINT, after, _, .max = 9007199254740991, .doc = "Only events after this log index: the field next of the answer before. 410: some of them are not kept any more.") \
    F (INT, tail, _, .def = "-1", .min = -1, .max = 1000, .doc = "Begin at most this many events before the end, not with after. -1: no such limit.") \
    F (UINT, limit, _, .def = "100", .min = 1, .max = 1000, .doc = "How many at most. Events with the same index come together, so there can be more.") \
    F (STRING, topic, _, .max = 200, .doc = "Only events with these topics, separated by commas.") \
    F (STRING, name, _, .max = 63, .doc = "Only events of this job or worker.") \
    F (UINT, wait_ms, _, .name = "wait", .max = 30000, .unit = "ms", .doc = "If there are none, wait this long for one.") \
    F (BOOL, all_topics, _, .since = 2, .doc = "Only masters of 0.6.0 read it: without it and without topic, they leave out anomaly, site and scaling.")
RECORD_DECLARE (event_query, EVENT_QUERY)
#define EVENT_LIST(F) \
    F (RECORDS, events, event, .max = 50000, .doc = "In the order in which they happened.") \
    F (UINT, next, _, .doc = "Where to continue: the after of the next request.")
RECORD_DECLARE (event_list, EVENT_LIST)

/*  ---- audit ---------------------------------------------------------------- */

#define AUDIT_QUERY(F) \
    F (UINT, after, _, .max = 9007199254740991, .doc = "Only entries after the one with this number: the field next of the answer before. 410: some of them are not kept any more.") \
    F (INT, tail, _, .def = "-1", .min = -1, .max = 1000, .doc = "The last entries, at most this many; not with after. -1: no such limit.") \
    F (UINT, limit, _, .def = "100", .min = 1, .max = 1000, .doc = "How many at most.") \
    F (STRING, user, _, .max = 63, .doc = "Only what this user has asked for.") \
    F (STRING, address, _, .max = 63, .doc = "Only what came from this address.") \
    F (STRING, operation, _, .max = 63, .doc = "Only this operation: submitJob.") \
    F (STRING, target, _, .max = 511, .doc = "Only what is about this job, worker, master, key ...") \
    F (STRING, result, _, .max = 31, .doc = "Only entries with this result: done, denied, conflict ...") \
    F (STRING, master, _, .max = 63, .doc = "Read what this master has stored; empty: the master that answers.") \
    F (UINT, wait_ms, _, .name = "wait", .max = 30000, .unit = "ms", .doc = "If there are none, wait this long for one.")
RECORD_DECLARE (audit_query, AUDIT_QUERY)
#define AUDIT_LIST(F) \
    F (RECORDS, entries, audit_entry, .max = 1000, .doc = "By number.") \
    F (UINT, next, _, .doc = "Where to continue: the after of the next request. Filters can make a page short, even empty, before the end.")
RECORD_DECLARE (audit_list, AUDIT_LIST)

#define AUDIT_RANGE(F) \
    F (UINT, known, _, .max = 9007199254740991, .doc = "Number of entries that the caller knows.") \
    F (UINT, size, _, .max = 9007199254740991, .doc = "Number of entries that the proof ends with; 0: all.")
RECORD_DECLARE (audit_range, AUDIT_RANGE)
#define AUDIT_CHECKPOINT(F) \
    F (STRING, node, _, .flags = RECORD_COLUMN, .max = 31, .doc = "master or worker.") \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Its name.") \
    F (BOOL, answers, _, .doc = "It has answered within 2 seconds.") \
    F (UINT, size, _, .flags = RECORD_COLUMN, .doc = "Number of entries that it knows.") \
    F (KEY, root, _, .doc = "The root of the hash tree of these entries.") \
    F (UINT, restored, _, .doc = "The log index at which the masters were restored from a backup; 0: never.") \
    F (STRING, fault, _, .max = 500, .doc = "Which master has another audit, as a worker has found out; empty: none.")
RECORD_DECLARE (audit_checkpoint, AUDIT_CHECKPOINT)
#define AUDIT_CHECKPOINTS(F) F (RECORDS, checkpoints, audit_checkpoint, .max = 512, .doc = "Of all masters, and of 256 workers at most.")
RECORD_DECLARE (audit_checkpoints, AUDIT_CHECKPOINTS)

/*  A worker that runs tasks or aggregators of a job. */
#define WORKER_REF(F) \
    F (KEY, key, _, .doc = "Its key.") \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Its name.") \
    F (STRING, site, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Its site.") \
    F (ENUM, state, worker_state, .flags = RECORD_COLUMN, .doc = "Its state.") \
    F (BOOL, alive, _, .flags = RECORD_COLUMN, .doc = "It sends heartbeats.") \
    F (BOOL, removed, _, .since = 3, .doc = "It has left the cluster. Then it has only a key and a name, and its state is lost.")
RECORD_DECLARE (worker_ref, WORKER_REF)

#define RANK_SHARE(F) \
    F (UINT, rank, _, .doc = "Rank.") \
    F (STRING, worker, _, .max = 63, .doc = "Its worker, or the last one that it had.") \
    F (BOOL, running, _, .doc = "It runs now.") \
    F (UINT, batches, _, .doc = "That it has trained in all its runs, with repeated ones. It reports them every 5 seconds.") \
    F (REAL, percent, _, .unit = "%", .doc = "Its part of the batches of all ranks.") \
    F (REAL, batches_per_s, _, .doc = "Its speed now.")
RECORD_DECLARE (rank_share, RANK_SHARE)
#define JOB_MEMBERSHIP(F) \
    F (UINT, running, _, .doc = "Ranks that run now, on workers that are not lost.") \
    F (UINT, min, _, .doc = "gang.min; 0: the job is not elastic.") \
    F (UINT, max, _, .doc = "gang.max.") \
    F (UINT, batches, _, .doc = "Of all ranks.") \
    F (REAL, batches_per_s, _, .doc = "Of all ranks.") \
    F (RECORDS, shares, rank_share, .max = 4096, .doc = "Of the ranks that run or have trained, by rank.")
RECORD_DECLARE (job_membership, JOB_MEMBERSHIP)

#define JOB_DETAIL(F) \
    F (RECORD, job, job, .doc = "The job.") \
    F (RECORDS, tasks, task, .max = 4096, .doc = "By rank.") \
    F (RECORDS, shards, shard, .max = 1024, .doc = "By index.") \
    F (RECORDS, workers, worker_ref, .max = 8192, .doc = "The workers that tasks and shards are on.") \
    F (RECORDS, traffic, task_traffic, .max = 4096, .doc = "Bytes between running tasks and aggregators, as last reported.") \
    F (UINT, bytes_pushed, _, .unit = "bytes", .doc = "Sum of the traffic to the aggregators.") \
    F (UINT, bytes_pulled, _, .unit = "bytes", .doc = "Sum of the traffic from the aggregators.") \
    F (UINT, index, _, .since = 1, .doc = "Log index of this state. To wait for the next one, ask again with this index and wait.") \
    F (RECORD, membership, job_membership, .since = 2, .doc = "Of an elastic job. The events of its ranks tell who joined and who left.") \
    F (RECORD, cost, cost_info, .since = 2, .doc = "What it has cost so far.") \
    F (RECORD, models, model_list, .since = 4, .doc = "Its models on the masters.") \
    F (RECORDS, retired, task, .since = 4, .max = 4096, .doc = "With launch: torchrun and gang.elastic: the ranks beyond its present size.")
RECORD_DECLARE (job_detail, JOB_DETAIL)

#define LOG_QUERY(F) \
    F (STRING, job_id, _, .max = 511, .doc = "The job's id.") \
    F (UINT, rank, _, .max = 4095, .doc = "Which rank.") \
    F (INT, attempt, _, .def = "-1", .min = -1, .max = 1000000, .doc = "Which run of it; -1: the newest.") \
    F (UINT, offset, _, .unit = "bytes", .doc = "Where to begin.") \
    F (UINT, max, _, .def = "64KiB", .min = 1, .max = 1048576, .unit = "bytes", .doc = "How much at most.") \
    F (UINT, wait_ms, _, .name = "wait", .max = 30000, .unit = "ms", .doc = "How long to wait for more.") \
    F (INT, tail, _, .def = "-1", .min = -1, .doc = "Begin at most this many lines before the end, not at offset. -1: no such limit.") \
    F (INT, since_ms, _, .name = "since", .unit = "ms since 1970", .doc = "Begin with the first line from this time on, not at offset. 0: no such limit.")
RECORD_DECLARE (log_query, LOG_QUERY)
#define LOG_OUTPUT(F) \
    F (UINT, offset, _, .unit = "bytes", .doc = "Where the data begins.") \
    F (UINT, next_offset, _, .unit = "bytes", .doc = "Where to continue.") \
    F (BOOL, end, _, .doc = "The run has ended, and this is the end of its output.") \
    F (BYTES, data, _, .max = 1048576, .doc = "The output.") \
    F (STRING, missing, _, .since = 3, .max = 1000, .doc = "Which output the copy of a worker that is gone lacks here, and why; empty: none.")
RECORD_DECLARE (log_output, LOG_OUTPUT)

#define LINES_QUERY(F) \
    F (STRING, job_id, _, .max = 511, .doc = "The job's id.") \
    F (INT, rank, _, .def = "-1", .min = -1, .max = 4095, .doc = "Only this rank; -1: all.") \
    F (INT, attempt, _, .def = "-1", .min = -1, .max = 1000000, .doc = "Only this run of each rank; -1: the newest, and those after it.") \
    F (INT, tail, _, .def = "-1", .min = -1, .doc = "Begin at most this many lines before the end of each rank's output. -1: no such limit.") \
    F (INT, since_ms, _, .name = "since", .unit = "ms since 1970", .doc = "Begin with the first line from this time on. 0: no such limit.") \
    F (STRING, next, _, .max = 32768, .doc = "The X-Nexus-Next of the answer before; empty: from the beginning.") \
    F (UINT, max, _, .def = "256KiB", .min = 32768, .max = 1048576, .unit = "bytes", .doc = "How much at most.") \
    F (UINT, wait_ms, _, .name = "wait", .max = 30000, .unit = "ms", .doc = "How long to wait for a line. Without it, the last line of a rank may be unfinished.")
RECORD_DECLARE (lines_query, LINES_QUERY)
#define JOB_LINES(F) \
    F (BYTES, text, _, .max = 1048576, .doc = "Lines: RANK.ATTEMPT TIME TEXT.") \
    F (STRING, next, _, .max = 32768, .doc = "Where to continue; empty: the job has ended, and this is the end of its output.") \
    F (BOOL, more, _, .doc = "There are more lines now.") \
    F (STRING, missing, _, .max = 1000, .doc = "Which output cannot be read now, and why; empty: none.")
RECORD_DECLARE (job_lines, JOB_LINES)

#define METRIC_QUERY(F) \
    F (STRING, job_id, _, .max = 511, .doc = "The job's id.") \
    F (STRING, name, _, .max = 63, .doc = "Only this metric; empty: all.") \
    F (UINT, from_step, _, .doc = "Only points of this step or later.") \
    F (UINT, limit, _, .def = "20000", .min = 1, .max = 100000, .doc = "How many at most, for each metric: its newest.")
RECORD_DECLARE (metric_query, METRIC_QUERY)
#define METRIC_LIST(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job.") \
    F (RECORDS, points, metric_point, .max = 1000000, .doc = "By name, then by step.")
RECORD_DECLARE (metric_list, METRIC_LIST)

/*  Times and bytes are averages for a round, unless they say otherwise. */
#define RANK_PROFILE(F) \
    F (UINT, rank, _, .flags = RECORD_COLUMN, .doc = "Rank.") \
    F (STRING, worker, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Its worker.") \
    F (REAL, round_ms, _, .unit = "ms", .doc = "Time from one round to the next: the sum of computing, waiting and transfer.") \
    F (REAL, computing_ms, _, .unit = "ms", .doc = "Its program runs.") \
    F (REAL, waiting_ms, _, .unit = "ms", .doc = "Its program waits for the gradients of other ranks.") \
    F (REAL, transfer_ms, _, .unit = "ms", .doc = "Its program waits for the exchange itself.") \
    F (REAL, encoding_ms, _, .unit = "ms", .doc = "Processor time to prepare gradients. Can overlap with computing.") \
    F (REAL, decoding_ms, _, .unit = "ms", .doc = "Processor time to read results. Can overlap with computing.") \
    F (UINT, stalled_ms, _, .unit = "ms", .doc = "How long its calls have made no progress; 0: they do.") \
    F (STRING, waits_for, _, .since = 2, .max = 299, .doc = "With stalled_ms: whom a call of a communicator waits for, and which call; empty: none is open.") \
    F (REAL, measured_ms, _, .since = 2, .unit = "ms", .doc = "The time that the next three figures cover. They also exist for communicators, which have no rounds. 0: none yet.") \
    F (REAL, blocked_percent, _, .since = 2, .unit = "%", .doc = "Part of that time in which its program waited for calls.") \
    F (UINT, sent_per_s, _, .since = 2, .unit = "bytes", .doc = "What it sends each second.") \
    F (UINT, received_per_s, _, .since = 2, .unit = "bytes", .doc = "What it receives each second.")
RECORD_DECLARE (rank_profile, RANK_PROFILE)
#define WORKER_PROFILE(F) \
    F (STRING, worker, _, .flags = RECORD_COLUMN, .max = 63, .doc = "The worker.") \
    F (REAL, summing_ms, _, .unit = "ms", .doc = "Processor time of its aggregators for sums and the optimizer.") \
    F (REAL, encoding_ms, _, .unit = "ms", .doc = "Their processor time to encode.") \
    F (REAL, decoding_ms, _, .unit = "ms", .doc = "Their processor time to decode.") \
    F (UINT, sent, _, .unit = "bytes", .doc = "Sent to other workers, by its ranks and aggregators.") \
    F (UINT, received, _, .unit = "bytes", .doc = "Received from other workers.") \
    F (STRING, nccl_fault, _, .max = 240, .doc = "Why its GPUs do not add their gradients with NCCL. Empty: they do, or it has no GPUs that could.") \
    F (UINT, files_per_s, _, .since = 2, .unit = "bytes", .doc = "Checkpoints and outputs of all its jobs that it sends to the masters each second.") \
    F (UINT, logs_per_s, _, .since = 2, .unit = "bytes", .doc = "The same for logs.")
RECORD_DECLARE (worker_profile, WORKER_PROFILE)
#define PATH_PROFILE(F) \
    F (STRING, worker, _, .flags = RECORD_COLUMN, .max = 63, .doc = "A worker ...") \
    F (STRING, other, _, .flags = RECORD_COLUMN, .max = 63, .doc = "... and another one.") \
    F (UINT, chunks, _, .doc = "Chunks that were measured.") \
    F (REAL, transfer_ms, _, .unit = "ms", .doc = "Mean time of a chunk on the way there and of its result on the way back.")
RECORD_DECLARE (path_profile, PATH_PROFILE)
#define RANK_THROUGHPUT(F) \
    F (UINT, rank, _, .since = 5, .doc = "Rank.") \
    F (STRING, worker, _, .since = 5, .max = 63, .doc = "Its worker.") \
    F (REAL, measured_ms, _, .since = 5, .unit = "ms", .doc = "The time that its figures cover: about five minutes, or since the ranks have changed.") \
    F (REAL, steps_per_s, _, .since = 5, .doc = "Its steps in a second. Each of its processes counts.") \
    F (REAL, alone_steps_per_s, _, .since = 5, .doc = "The same without the next four parts of its time, and without skipping.") \
    F (REAL, waiting_percent, _, .since = 5, .unit = "%", .doc = "It waits for other ranks.") \
    F (REAL, transfer_percent, _, .since = 5, .unit = "%", .doc = "It waits for its data on the way to the aggregators and back.") \
    F (REAL, work_percent, _, .since = 5, .unit = "%", .doc = "It copies, checks and saves for Nexus.") \
    F (REAL, between_percent, _, .since = 5, .unit = "%", .doc = "Its script does other things than steps, such as tests between epochs.") \
    F (REAL, unmerged_percent, _, .since = 6, .unit = "%", .doc = "The part of its steps that does not reach the common model, because its link is too slow.") \
    F (UINT, needed_rate, _, .since = 6, .unit = "bytes", .doc = "With an uplink of so many bytes a second, all its steps would count; 0: they do, or it is not known.") \
    F (REAL, skipping_percent, _, .since = 7, .unit = "%", .doc = "The part of its time in which it skips the steps of other ranks.")
RECORD_DECLARE (rank_throughput, RANK_THROUGHPUT)
#define JOB_THROUGHPUT(F) \
    F (STRING, statement, _, .since = 5, .max = 600, .doc = "Whether further machines help, and what takes the rest of the time. Empty: the job does not run, or counts no steps.") \
    F (STRING, progress, _, .since = 5, .max = 100, .doc = "How far it is, and the time that is left. Without a known length: its epoch and step, or empty.") \
    F (UINT, machines, _, .since = 5, .doc = "Workers with measured ranks.") \
    F (REAL, steps_per_s, _, .since = 5, .doc = "Of all measured ranks, without the steps that do not reach the common model.") \
    F (REAL, factor, _, .since = 5, .doc = "These steps, divided by alone_steps_per_s of the ranks of the fastest machine; 0: the statement has none.") \
    F (REAL, progress_percent, _, .since = 5, .def = "-1", .min = -1, .max = 100, .unit = "%", .doc = "How far it is; -1: not known.") \
    F (INT, end_ms, _, .since = 5, .unit = "ms since 1970", .doc = "When it ends at the measured speed; 0: not known.") \
    F (RECORDS, ranks, rank_throughput, .since = 5, .max = 4096, .doc = "Those that run and are measured, by worker.")
RECORD_DECLARE (job_throughput, JOB_THROUGHPUT)
#define JOB_PROFILE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job.") \
    F (ENUM, phase, job_phase, .doc = "Its phase.") \
    F (STRING, summary, _, .max = 500, .doc = "What the time of a round depends on, in a sentence.") \
    F (REAL, round_ms, _, .unit = "ms", .doc = "Time of a round; 0: none was measured yet.") \
    F (RECORDS, ranks, rank_profile, .max = 4096, .doc = "Ranks that were measured. Those that wait least for others come first.") \
    F (RECORDS, workers, worker_profile, .max = 8192, .doc = "Their workers, and those of the aggregators.") \
    F (RECORDS, traffic, hop_traffic, .max = 14, .doc = "What all of them sent, by hop and codec.") \
    F (RECORDS, paths, path_profile, .max = 4096, .doc = "Pairs of workers that exchange data.") \
    F (STRING, encoding, _, .max = 300, .doc = "With aggregation.codec: auto: how gradients are encoded between workers, and why. Empty: they are not.") \
    F (RECORD, membership, job_membership, .since = 2, .doc = "Of an elastic job.") \
    F (RECORD, throughput, job_throughput, .since = 5, .doc = "Of a training that counts its steps, as nexus.torch does.")
RECORD_DECLARE (job_profile, JOB_PROFILE)

/*  ---- workers and tokens ------------------------------------------------------- */

#define WORKER_NAME(F) F (STRING, worker_id, _, .max = 511, .doc = "The worker's name.")
RECORD_DECLARE (worker_name, WORKER_NAME)

#define WORKER_STATUS(F) \
    F (RECORD, worker, worker, .doc = "The worker.") \
    F (BOOL, alive, _, .doc = "It sends heartbeats.") \
    F (UINT, last_contact_ms, _, .unit = "ms", .doc = "Time since the last heartbeat. 0 with alive false: there was none.") \
    F (REAL, load, _, .doc = "Its load average over a minute, as last reported.") \
    F (UINT, tasks, _, .doc = "Ranks that are placed on it.") \
    F (UINT, shards, _, .doc = "Aggregators that are placed on it.") \
    F (STRING, suspended, _, .max = 300, .doc = "Why it gets no new ranks at the moment: it could not start the last ones. Empty: it gets them.") \
    F (UINT, round_trip_ms, _, .unit = "ms", .doc = "Between it and the answering master, as last measured.") \
    F (UINT, lost_after_ms, _, .unit = "ms", .doc = "Silence after which it is lost: follows its round trips.") \
    F (STRINGS, keeps, _, .since = 2, .max = 64, .doc = "The outputs that only this worker has, one line for each run; 64 at most.") \
    F (STRINGS, jobs, _, .since = 2, .max = 16, .doc = "The jobs that have ranks or aggregators on it; 16 at most.") \
    F (RECORD, free, site_resources, .since = 2, .doc = "What no rank claims of its resources; nothing if it is not active.") \
    F (UINT, unsent_logs, _, .since = 3, .doc = "Logs whose end the masters do not have yet, those of running ranks included.")
RECORD_DECLARE (worker_status, WORKER_STATUS)
#define WORKER_LIST_QUERY(F) \
    F (UINT, index, _, .doc = "With wait: answer when there is an event after this index. It comes from an earlier answer.") \
    F (UINT, wait_ms, _, .name = "wait", .max = 30000, .unit = "ms", .doc = "How long to wait for an event.")
RECORD_DECLARE (worker_list_query, WORKER_LIST_QUERY)
#define WORKER_LIST(F) \
    F (RECORDS, workers, worker_status, .max = 65536, .doc = "By name.") \
    F (UINT, index, _, .since = 1, .doc = "Log index of this state.")
RECORD_DECLARE (worker_list, WORKER_LIST)

/*  ---- masters ----------------------------------------------------------------- */

#define MASTER_INFO(F) \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Name.") \
    F (ENUM, role, suffrage, .flags = RECORD_COLUMN, .doc = "voter or learner.") \
    F (ENUM, state, master_role, .flags = RECORD_COLUMN, .doc = "leader or follower. unknown: the leader has no contact to it, or there is no leader.") \
    F (UINT, match, _, .flags = RECORD_COLUMN, .doc = "Last log index on its disk, as known by the leader.") \
    F (UINT, lag, _, .flags = RECORD_COLUMN, .doc = "Entries that it lacks.") \
    F (INT, last_contact_ms, _, .unit = "ms", .flags = RECORD_COLUMN, .doc = "Since its last answer to the leader; -1: none.") \
    F (BOOL, leaving, _, .doc = "It votes until the change that is under way is done.") \
    F (STRING, endpoint, _, .flags = RECORD_COLUMN, .max = 200, .doc = "tcp://ADDRESS:PORT of its link.") \
    F (STRING, api, _, .flags = RECORD_COLUMN, .max = 200, .doc = "https://ADDRESS:PORT of its API.") \
    F (KEY, key, _, .doc = "Its public key.") \
    F (UINT, incarnation, _, .doc = "Identifies its Raft log; 0: unknown.")
RECORD_DECLARE (master_info, MASTER_INFO)
#define MASTER_INFO_LIST(F) \
    F (STRING, leader, _, .max = 63, .doc = "The leader; empty: unknown.") \
    F (UINT, index, _, .doc = "Log index of the last change.") \
    F (BOOL, joint, _, .doc = "A change is under way: decisions need a majority of the old voters and one of the new.") \
    F (RECORDS, masters, master_info, .max = 96, .doc = "By name.")
RECORD_DECLARE (master_info_list, MASTER_INFO_LIST)

#define MASTER_REQUEST(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .min = 1, .max = 63, .doc = "Unique in the cluster.") \
    F (KEY, key, _, .flags = RECORD_REQUIRED, .doc = "Its public key: nexus key DIR/node.key on its machine.") \
    F (STRING, endpoint, _, .flags = RECORD_REQUIRED, .min = 1, .max = 200, .doc = "tcp://HOST:PORT of its link.") \
    F (STRING, api, _, .max = 200, .doc = "https://HOST:PORT of its API.")
RECORD_DECLARE (master_request, MASTER_REQUEST)

#define MASTER_NAME(F) F (STRING, name, _, .max = 511, .doc = "The master's name.")
RECORD_DECLARE (master_name, MASTER_NAME)

#define TRANSFER_REQUEST(F) F (STRING, to, _, .max = 63, .doc = "The new leader; empty: the voter with the longest log.")
RECORD_DECLARE (transfer_request, TRANSFER_REQUEST)
#define TRANSFER_RESULT(F) \
    F (UINT, term, _, .doc = "The new term.")
RECORD_DECLARE (transfer_result, TRANSFER_RESULT)

#define DRAIN_REQUEST(F) \
    F (STRING, worker_id, _, .max = 511, .doc = "The worker's name.") \
    F (STRING, reason, _, .max = 200, .doc = "The reason, as text for users.") \
    F (BOOL, force, _, .doc = "Drain it even if a job loses its training: without, that is refused with 409.") \
    F (BOOL, wait, _, .since = 2, .doc = "Let its jobs finish there instead of moving them. The answer comes at once.") \
    F (UINT, deadline_ms, _, .since = 2, .name = "deadline", .max = 31536000000, .unit = "ms", .doc = "With wait: move the remaining work after this time. 0: an earlier deadline stays, or there is none.")
RECORD_DECLARE (drain_request, DRAIN_REQUEST)
#define REMOVE_REQUEST(F) \
    F (STRING, worker_id, _, .max = 511, .doc = "The worker's name.") \
    F (BOOL, force, _, .doc = "Remove it even if a job loses its training: without, that is refused with 409.")
RECORD_DECLARE (remove_request, REMOVE_REQUEST)

/*  Adds a join token. The caller generates the key pair and sends only the public key. */
#define JOIN_TOKEN_REQUEST(F) \
    F (KEY, key, _, .flags = RECORD_REQUIRED, .doc = "Public key of the token.") \
    F (STRING, site, _, .max = 63, .doc = "Site that its bearers join; empty: any.") \
    F (UINT, uses, _, .def = "1", .min = 1, .max = 100000, .doc = "Nodes that may join with it.") \
    F (UINT, valid_ms, _, .name = "valid", .def = "1h", .min = 1000, .max = 31536000000, .unit = "ms", .doc = "How long it holds.") \
    F (BOOL, guest, _, .since = 7, .doc = "Its bearers join as guests, which get secrets only from users that trust them.") \
    F (STRING, name, _, .since = 7, .max = 63, .doc = "The name of the worker that joins with it; empty: any.")
RECORD_DECLARE (join_token_request, JOIN_TOKEN_REQUEST)

/*  ---- tokens for the API ------------------------------------------------------- */

#define API_TOKEN_REQUEST(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .max = 63, .doc = "Unique in the cluster: letters, digits and . _ @ + -.") \
    F (ENUM, role, api_role, .def = "viewer", .doc = "What it may do.") \
    F (STRINGS, sites, _, .max = 32, .doc = "It may submit jobs only for these sites, and manage only their workers; empty: all sites.") \
    F (UINT, valid_ms, _, .name = "valid", .def = "90d", .max = 315360000000, .unit = "ms", .doc = "How long it is valid; 0: forever.") \
    F (BOOL, certificate, _, .since = 2, .doc = "Create no text: give the role to the client certificate of api.user_authority whose common name or e-mail address is this name.")
RECORD_DECLARE (api_token_request, API_TOKEN_REQUEST)
#define NEW_API_TOKEN(F) \
    F (STRING, name, _, .max = 63, .doc = "Its name.") \
    F (STRING, token, _, .flags = RECORD_SECRET, .max = 200, .doc = "The token. The cluster does not store it, and never shows it again. Empty: its user has a client certificate.") \
    F (INT, not_after_ms, _, .unit = "ms since 1970", .doc = "When it expires; 0: never.")
RECORD_DECLARE (new_api_token, NEW_API_TOKEN)
#define API_TOKEN_QUERY(F) \
    F (STRING, after, _, .max = 63, .doc = "Only names after this one: the value of next from the previous page.") \
    F (UINT, limit, _, .def = "1000", .min = 1, .max = 1000, .doc = "How many at most.")
RECORD_DECLARE (api_token_query, API_TOKEN_QUERY)
#define API_TOKEN_LIST(F) \
    F (RECORDS, tokens, api_token, .max = 1000, .doc = "By name.") \
    F (STRING, next, _, .max = 63, .doc = "after of the next page; empty: this is the last.")
RECORD_DECLARE (api_token_list, API_TOKEN_LIST)
#define API_TOKEN_NAME(F) F (STRING, name, _, .max = 511, .doc = "The token's name.")
RECORD_DECLARE (api_token_name, API_TOKEN_NAME)
#define ROTATE_REQUEST(F) \
    F (STRING, name, _, .max = 511, .doc = "The token's name.") \
    F (UINT, keep_ms, _, .name = "keep", .def = "24h", .max = 2592000000, .unit = "ms", .doc = "How long the old text stays valid; 0: it is revoked at once.")
RECORD_DECLARE (rotate_request, ROTATE_REQUEST)
#define CALLER_INFO(F) \
    F (STRING, name, _, .max = 63, .doc = "Name of the token, or in the client certificate.") \
    F (ENUM, role, api_role, .doc = "What it may do.") \
    F (STRINGS, sites, _, .max = 32, .doc = "Sites to which it is limited; empty: all.") \
    F (STRINGS, forbidden, _, .max = 1000, .doc = "Operations that it may not call, because of its role or its sites. Those of plugins are not listed.") \
    F (INT, not_after_ms, _, .since = 3, .unit = "ms since 1970", .doc = "When its token or its role expires; 0: never.")
RECORD_DECLARE (caller_info, CALLER_INFO)
#define AUTHORITIES(F) F (BYTES, pem, _, .max = 65536, .doc = "The certificates. The last one signs those of the masters.")
RECORD_DECLARE (authorities, AUTHORITIES)

/*  Asks what a worker needs to connect to the masters (enrolment.h). */
#define ENROL_REQUEST(F) \
    F (KEY, key, _, .flags = RECORD_REQUIRED, .doc = "Public key of a join token, or of a worker that has joined.") \
    F (KEY, nonce, _, .flags = RECORD_REQUIRED, .doc = "32 random bytes. The signature covers them.") \
    F (STRING, name, _, .since = 6, .max = 63, .doc = "With a join token: asks for a free name like this one.")
RECORD_DECLARE (enrol_request, ENROL_REQUEST)
#define ENROLMENT(F) \
    F (RECORDS, masters, peer_config, .max = 32, .doc = "The masters, with their keys and endpoints.") \
    F (STRING, site, _, .max = 63, .doc = "Site that the token is for; empty: any.") \
    F (KEY, root, _, .doc = "Public key of the cluster's root.") \
    F (BYTES, signature, _, .max = 64, .doc = "The root's Ed25519 signature of key, nonce, site and masters.") \
    F (RECORD, hint, site_hint, .since = 2, .doc = "For a token without a site. The signature does not cover it.") \
    F (STRING, name, _, .since = 6, .max = 63, .doc = "The name of the request, with a number if a worker has it. The signature does not cover it.")
RECORD_DECLARE (enrolment, ENROLMENT)

/*  ---- the key-value store -------------------------------------------------------- */

#define KV_QUERY(F) \
    F (STRING, prefix, _, .max = 400, .doc = "What the keys begin with.") \
    F (STRING, after, _, .max = 400, .doc = "Returns only keys after this one: the value of next from the previous page.") \
    F (UINT, limit, _, .def = "100", .min = 1, .max = 1000, .doc = "How many at most; 512 KiB of values end a page too.")
RECORD_DECLARE (kv_query, KV_QUERY)
#define KV_LIST(F) \
    F (RECORDS, entries, kv_entry, .max = 1000, .doc = "By key.") \
    F (STRING, next, _, .max = 400, .doc = "after of the next page; empty: this is the last.")
RECORD_DECLARE (kv_list, KV_LIST)
#define KV_NAME(F) F (STRING, key, _, .min = 1, .max = 400, .doc = "Key.")
RECORD_DECLARE (kv_name, KV_NAME)
#define KV_VALUE(F) \
    F (BYTES, value, _, .max = 65536, .doc = "Value.") \
    F (UINT, version, _, .doc = "Its version.")
RECORD_DECLARE (kv_value, KV_VALUE)
#define KV_WRITTEN(F) \
    F (STRING, key, _, .flags = RECORD_COLUMN, .max = 400, .doc = "Key.") \
    F (UINT, version, _, .flags = RECORD_COLUMN, .doc = "Version of the entry. After a deletion: the deleted version; 0: there was none.")
RECORD_DECLARE (kv_written, KV_WRITTEN)

/*  ---- files of jobs ------------------------------------------------------------------ */

#define CHUNK_NAMES(F) \
    F (STRINGS, hashes, _, .flags = RECORD_REQUIRED, .max = 8192, .doc = "Hashes of chunks: BLAKE2b-256, 64 hex digits each.")
RECORD_DECLARE (chunk_names, CHUNK_NAMES)
#define MISSING_CHUNKS(F) \
    F (STRINGS, missing, _, .max = 8192, .doc = "The hashes of the chunks that must be sent, in the order of the request. The other ones stay for a day.") \
    F (UINT, job_bytes, _, .name = "job_size", .unit = "bytes", .doc = "Limit for the files that travel with one job.")
RECORD_DECLARE (missing_chunks, MISSING_CHUNKS)
#define CHUNK_QUERY(F) \
    F (STRING, hash, _, .max = 511, .doc = "BLAKE2b-256 of the chunk, 64 hex digits.") \
    F (STRING, job, _, .since = 2, .max = 63, .doc = "For outputs that stay on a worker (kept of a run): the job. Empty: the masters have the chunk.") \
    F (UINT, rank, _, .since = 2, .max = 4095, .doc = "With job: the run's rank.") \
    F (UINT, attempt, _, .since = 2, .doc = "With job: the run's attempt.")
RECORD_DECLARE (chunk_query, CHUNK_QUERY)
#define CHUNK_UPLOAD(F) \
    F (STRING, hash, _, .max = 511, .doc = "BLAKE2b-256 of the chunk, 64 hex digits.") \
    F (BYTES, data, _, .max = 262144, .doc = "The chunk: 1 byte to 256 KiB.")
RECORD_DECLARE (chunk_upload, CHUNK_UPLOAD)

/*  ---- backups ---------------------------------------------------------------------- */

#define BACKUP(F) \
    F (STRING, id, _, .max = 100, .doc = "Its name in paths; known to the master that made it, until it has made some more.") \
    F (STRING, master, _, .max = 63, .doc = "That master.") \
    F (UINT, index, _, .flags = RECORD_COLUMN, .doc = "Log index up to which it holds everything.") \
    F (UINT, term, _, .flags = RECORD_COLUMN, .doc = "The term of that entry.") \
    F (UINT, size, _, .flags = RECORD_COLUMN, .unit = "bytes", .doc = "How large it is.") \
    F (KEY, hash, _, .doc = "BLAKE2b-256 of all but its last 32 bytes, which are the same.")
RECORD_DECLARE (backup, BACKUP)
#define BACKUP_QUERY(F) \
    F (STRING, backup_id, _, .max = 511, .doc = "The backup's id.") \
    F (UINT, offset, _, .unit = "bytes", .doc = "Where to begin.")
RECORD_DECLARE (backup_query, BACKUP_QUERY)
#define BACKUP_CHUNK(F) F (BYTES, data, _, .max = 65536, .doc = "Bytes of the backup; none after its end.")
RECORD_DECLARE (backup_chunk, BACKUP_CHUNK)

/* clang-format on */
