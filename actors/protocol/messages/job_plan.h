/*  job_plan - where a job would run if it were submitted now

    The scheduler of the leader answers, because only it knows the reservation and which workers reach
    each other. Ids: 620-639.
*/
#pragma once

#include "actors/protocol/messages/job.h"

enum { JOB_PLAN_SITES_MAX = 1024 };

/* clang-format off */

#define JOB_PLAN_GET(F) \
    F (RECORD, spec, job_spec, .doc = "The job.") \
    F (STRING, owner, _, .since = 2, .max = 63, .doc = "The user whose share and quota count.")
RECORD_DECLARE (job_plan_get, JOB_PLAN_GET)

#define PLANNED_SITE(F) \
    F (STRING, name, _, .max = 63, .doc = "The site.") \
    F (UINT, ranks, _, .doc = "Ranks that it gets.") \
    F (UINT, room, _, .doc = "Ranks of the job that fit there now.") \
    F (BOOL, priced, _, .doc = "It has a price; else it costs 0.") \
    F (REAL, cost_hour, _, .doc = "Of the ranks that it gets, for an hour. If it gets none: of as many of the job's ranks as fit there.") \
    F (REAL, inside_ms, _, .unit = "ms", .doc = "Round trip between its workers; 0: unknown.") \
    F (REAL, master_ms, _, .unit = "ms", .doc = "Round trip to its nearest master; 0: unknown.") \
    F (REAL, near_ms, _, .unit = "ms", .doc = "Round trip to the job's site near; 0: unknown, or it is that site.") \
    F (STRING, reason, _, .max = 64, .doc = "Why it gets no ranks: NotAllowed, NoWorker, TooSmall, Busy, Near, Uplink, Distance, Inside, Master, Cost, Load or Name. Empty: it gets some, or nothing speaks against it.") \
    F (STRING, message, _, .max = 300, .doc = "The reason with figures, for users.")
RECORD_DECLARE (planned_site, PLANNED_SITE)

#define PLANNED_WORKER(F) \
    F (STRING, name, _, .max = 63, .doc = "The worker.") \
    F (STRING, site, _, .max = 63, .doc = "Its site.") \
    F (UINT, ranks, _, .doc = "Ranks that it gets.") \
    F (UINT, aggregators, _, .doc = "First copies of aggregators that it gets.") \
    F (UINT, copies, _, .doc = "Second copies that it gets.") \
    F (UINT, gpus, _, .since = 3, .doc = "GPUs that these ranks get.")
RECORD_DECLARE (planned_worker, PLANNED_WORKER)

#define JOB_PLAN(F) \
    F (BOOL, starts, _, .doc = "The job would start now.") \
    F (STRING, reason, _, .max = 64, .doc = "Else why it would wait, as the reason of a queued job.") \
    F (STRING, message, _, .max = 1000, .doc = "The reason with figures, for users.") \
    F (UINT, ranks, _, .doc = "Ranks with which it would start.") \
    F (REAL, cost_hour, _, .doc = "Of these ranks for an hour, without traffic.") \
    F (RECORDS, sites, planned_site, .max = 1024, .doc = "The sites of workers: first those that get ranks, then by name.") \
    F (RECORDS, workers, planned_worker, .max = 8192, .doc = "The workers that it would use, by site.") \
    F (STRINGS, warnings, _, .max = 8, .doc = "What makes it slower, more expensive or less safe than its user may expect.")
RECORD_DECLARE (job_plan, JOB_PLAN)

/* clang-format on */
