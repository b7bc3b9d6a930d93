/*  scaling - what waits for which resources, and which workers are idle

    The scheduler of the leader writes this document. The ledger stores only the events that announce
    its changes. Ids: 880-899.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

enum {
    SCALING_DEMAND_MAX = 256,
    SCALING_IDLE_MAX = 8192,
    SCALING_EVENT_MS = 2000 /* between two events, at least */
};

/*  In the table meta: the log index of the newest event of the topic scaling. */
#define LEDGER_LAST_SCALING "last_scaling"

/* clang-format off */

#define DEMAND(F) \
    F (RECORD, resources, resources, .doc = "What each rank needs.") \
    F (UINT, gang, _, .doc = "Ranks of each job that must start together. 0: the jobs wait only for aggregators.") \
    F (UINT, jobs, _, .doc = "Number of jobs.") \
    F (UINT, ranks, _, .doc = "Ranks that all these jobs wait for.") \
    F (BOOL, aggregators, _, .doc = "The jobs also wait for a worker that hosts aggregators. These claim no resources.") \
    F (BOOL, optional, _, .doc = "These are elastic jobs that can run without these ranks.") \
    F (STRINGS, sites, _, .max = 64, .doc = "Sites that the jobs may use; empty: all.") \
    F (BOOL, one_site, _, .doc = "The ranks of a job must be at one site.") \
    F (MAP, labels, _, .max = 64, .doc = "Labels that a worker must have.") \
    F (STRINGS, gpu_models, _, .max = 64, .doc = "The name of each GPU must contain one of these, in any case; empty: any model.") \
    F (UINT, gpu_memory, _, .unit = "bytes", .doc = "Memory that each GPU must have.") \
    F (INT, priority, _, .doc = "The highest priority of these jobs.") \
    F (STRING, oldest_job, _, .max = 63, .doc = "The job that has waited longest.") \
    F (INT, since_ms, _, .unit = "ms since 1970", .doc = "Since when that job waits.") \
    F (UINT, waited_ms, _, .unit = "ms", .doc = "How long that is.") \
    F (BOOL, images, _, .since = 3, .doc = "A worker must be able to run images.") \
    F (STRING, user, _, .since = 3, .max = 63, .doc = "The owner of the jobs. Empty if all workers accept all users at any time.")
RECORD_DECLARE (demand, DEMAND)

#define IDLE_WORKER(F) \
    F (STRING, name, _, .max = 63, .doc = "The worker.") \
    F (STRING, site, _, .max = 63, .doc = "Its site.") \
    F (ENUM, state, worker_state, .doc = "Its state. A worker that is idle and draining stays idle.") \
    F (RECORD, resources, resources, .doc = "What it offers.") \
    F (INT, since_ms, _, .unit = "ms since 1970", .doc = "Since when it is idle. A new leader begins to count again.") \
    F (UINT, idle_ms, _, .unit = "ms", .doc = "How long that is.")
RECORD_DECLARE (idle_worker, IDLE_WORKER)

#define SCALING(F) \
    F (UINT, index, _, .doc = "Log index of the newest event of the topic scaling.") \
    F (RECORDS, demand, demand, .max = 256, .doc = "Jobs that more workers would help, grouped by what they need. Optional demand is last; otherwise by priority, then by age.") \
    F (UINT, omitted_jobs, _, .doc = "Jobs of further groups, for which demand has no room.") \
    F (RECORDS, idle, idle_worker, .max = 8192, .doc = "Workers that have no rank, no aggregator and no kept outputs, the longest idle first.") \
    F (UINT, omitted_workers, _, .doc = "Further idle workers, for which idle has no room.")
RECORD_DECLARE (scaling, SCALING)

#define SCALING_QUERY(F) \
    F (UINT, index, _, .doc = "With wait: answer when the document has changed after this index. It comes from an earlier answer.") \
    F (UINT, wait_ms, _, .name = "wait", .max = 30000, .unit = "ms", .doc = "How long to wait for a change.")
RECORD_DECLARE (scaling_query, SCALING_QUERY)

#define SCALING_GET(F) F (BOOL, unused, _, .doc = "Not used.")
RECORD_DECLARE (scaling_get, SCALING_GET)

/*  ---- commands ---------------------------------------------------------------------------- */

#define NOTE_SCALING(F) \
    F (STRING, summary, _, .max = 200, .doc = "The message of the event.") \
    F (INT, time_ms, _, .doc = "When.")
RECORD_DECLARE (note_scaling, NOTE_SCALING)

/*  Changes nothing if the worker's drain has ended, or has a later deadline now. */
#define EXPIRE_DRAIN(F) \
    F (KEY, worker, _, .doc = "Which worker.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (expire_drain, EXPIRE_DRAIN)

/* clang-format on */
