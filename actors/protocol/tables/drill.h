/*  drill - a partition that an operator causes on purpose, and its report

    1. "gateway" checks the request, and adds the drill to the ledger.
    2. "drills" on the same master sends each node a drill_order. The ledger alone cuts nothing, so a
       node that restarts and applies its log again is not cut again.
    3. "drill" on each node cuts its connections (transport/cut.h), and measures what it sees.
    4. After the cut, "drills" on the leader collects these observations until all has recovered, and
       writes the report into the ledger. A new leader continues with that.

    Ids: 730-749.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"

enum {
    DRILL_DELAY_MS = 2000, /* from the first order to the cut: time for all nodes to get one */
    DRILLS_KEPT = 32,
    DRILL_JOBS_MAX = 4096,
    DRILL_LINES_MAX = 32,
    DRILL_ABSENT_MAX = 8192,
    DRILL_OUTAGES_MAX = 256
};

/* clang-format off */

/*  A drill only moves down this list. */
#define DRILL_PHASES(E) \
    E (DRILL_CUTTING, "cutting") \
    E (DRILL_RECOVERING, "recovering") /* the cut has ended */ \
    E (DRILL_RECOVERED, "recovered") \
    E (DRILL_FAILED, "failed")         /* something has not recovered */
RECORD_ENUM (drill_phase, DRILL_PHASES)

#define DRILL_JOB(F) \
    F (STRING, id, _, .max = 63, .doc = "The job.") \
    F (ENUM, phase, job_phase, .doc = "Its phase at the end of the drill; until then, at the start.") \
    F (BOOL, measured, _, .doc = "Its ranks exchange data through Nexus, so its pause is known.") \
    F (UINT, pause_ms, _, .unit = "ms", .doc = "How long the calls of one rank made no progress, for the rank that waited longest. Waits of under 3 s do not count.") \
    F (UINT, paused_ranks, _, .doc = "How many ranks have waited.") \
    F (UINT, restarts, _, .doc = "How many times one of its ranks was started again.")
RECORD_DECLARE (drill_job, DRILL_JOB)

#define DRILL(F) \
    F (STRING, id, _, .max = 63, .doc = "Its number, from 1.") \
    F (STRING, site, _, .max = 63, .doc = "The site that is cut off.") \
    F (ENUM, phase, drill_phase, .doc = "With recovered and failed, the drill has ended and its figures are set.") \
    F (STRING, user, _, .max = 63, .doc = "The user that started it.") \
    F (UINT, duration_ms, _, .unit = "ms", .doc = "Of the cut.") \
    F (UINT, timeout_ms, _, .unit = "ms", .doc = "How long the recovery may take.") \
    F (INT, started_ms, _, .unit = "ms since 1970", .doc = "When the cut begins.") \
    F (INT, ended_ms, _, .unit = "ms since 1970", .doc = "When the report was written; 0: not yet.") \
    F (STRING, leader_before, _, .max = 63, .doc = "The master that led at the start.") \
    F (STRING, leader_after, _, .max = 63, .doc = "The master that led at the end.") \
    F (INT, leaderless_ms, _, .unit = "ms", .min = -1, .def = "-1", .doc = "How long no master had a leader with a majority; -1: not measured.") \
    F (UINT, recovery_ms, _, .unit = "ms", .doc = "With recovered: the time from the end of the cut until all worked again.") \
    F (UINT, restarts, _, .doc = "Of the ranks of all jobs.") \
    F (RECORDS, jobs, drill_job, .max = DRILL_JOBS_MAX, .doc = "The jobs that had workers at the start, by id.") \
    F (STRINGS, problems, _, .max = DRILL_LINES_MAX, .doc = "What has not recovered.") \
    F (STRINGS, notes, _, .max = DRILL_LINES_MAX, .doc = "What the figures do not cover.")
RECORD_DECLARE (drill, DRILL)

/*  ---- the API --------------------------------------------------------------------------- */

#define DRILL_REQUEST(F) \
    F (STRING, site, _, .flags = RECORD_REQUIRED, .min = 1, .max = 63, .doc = "The site to cut off from all others.") \
    F (UINT, duration_ms, _, .name = "duration", .def = "60s", .min = 1000, .max = 3600000, .unit = "ms", .doc = "How long the cut lasts. Nothing can end it earlier.") \
    F (UINT, timeout_ms, _, .name = "timeout", .def = "2m", .min = 1000, .max = 3600000, .unit = "ms", .doc = "How long to wait afterwards until all has recovered.") \
    F (BOOL, force, _, .doc = "Cut even if no side has a majority of the masters.")
RECORD_DECLARE (drill_request, DRILL_REQUEST)

#define DRILL_QUERY(F) \
    F (STRING, drill_id, _, .flags = RECORD_REQUIRED, .min = 1, .max = 63, .doc = "The number of the drill.") \
    F (UINT, wait_ms, _, .name = "wait", .max = 30000, .unit = "ms", .doc = "If the drill runs: how long to wait for its next phase.")
RECORD_DECLARE (drill_query, DRILL_QUERY)

#define DRILL_LIST(F) F (RECORDS, drills, drill, .max = DRILLS_KEPT, .doc = "The last 32, newest first.")
RECORD_DECLARE (drill_list, DRILL_LIST)

/*  ---- the ledger ------------------------------------------------------------------------ */

#define DRILL_BASELINE(F) \
    F (UINT, attempts, _, .doc = "The sum of the attempts of its ranks.") \
    F (UINT, ranks, _, .doc = "Ranks that ran or had succeeded.") \
    F (UINT, shards, _, .doc = "Aggregators that were ready.")
RECORD_DECLARE (drill_baseline, DRILL_BASELINE)

/*  A row of LEDGER_DRILLS. */
#define DRILL_ENTRY(F) \
    F (RECORD, drill, drill, .doc = "What users see.") \
    F (UINT, nonce, _, .doc = "Names the drill in messages. Its id can come again after a restore.") \
    F (INT, begin_clock_ms, _, .unit = "ms of the cluster clock", .doc = "When the cut begins.") \
    F (RECORDS, baselines, drill_baseline, .max = DRILL_JOBS_MAX, .doc = "While it runs: each of its jobs at the start.") \
    F (BYTES, absent, _, .max = 262144, .doc = "While it runs: the nodes that were silent at the start, 32 bytes each.")
RECORD_DECLARE (drill_entry, DRILL_ENTRY)

/*  The result is the id of the drill. */
#define START_DRILL(F) \
    F (RECORD, entry, drill_entry, .doc = "The ledger sets the id.") \
    F (BOOL, is_checked, _, .doc = "false: the sender has seen another drill run, and has not checked this one. It is refused.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "For the event.")
RECORD_DECLARE (start_drill, START_DRILL)

#define ADVANCE_DRILL(F) \
    F (RECORD, drill, drill, .doc = "Replaces the one with its id, if that has an earlier phase.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "For the event.")
RECORD_DECLARE (advance_drill, ADVANCE_DRILL)

/*  ---- messages -------------------------------------------------------------------------- */

/*  From "gateway" to "drills" on the same master. */
#define DRILL_LAUNCH(F) F (STRING, id, _, .max = 63, .doc = "The drill that it has added.")
RECORD_DECLARE (drill_launch, DRILL_LAUNCH)

/*  From "drills" on a master to "drill" on each node. It is repeated, and counts once. */
#define DRILL_ORDER(F) \
    F (UINT, nonce, _, .min = 1, .doc = "Of the drill.") \
    F (STRING, site, _, .max = 63, .doc = "The site that is cut off.") \
    F (BOOL, inside, _, .doc = "The receiver is in that site.") \
    F (UINT, delay_ms, _, .max = 10000, .unit = "ms", .doc = "Until the cut begins.") \
    F (UINT, duration_ms, _, .max = 3600000, .unit = "ms", .doc = "Of the cut.") \
    F (BYTES, nodes, _, .max = 32768, .doc = "Nodes on the other side, 32 bytes each: all masters, and in a large cluster only some workers. The receiver adds those that it knows.")
RECORD_DECLARE (drill_order, DRILL_ORDER)

/*  A request of "drills" on the leader to "drill" on a node. The reply is a drill_observation. */
#define DRILL_ASK(F) F (UINT, nonce, _, .doc = "Of the drill.")
RECORD_DECLARE (drill_ask, DRILL_ASK)

#define DRILL_OUTAGE(F) \
    F (UINT, from_ms, _, .max = 4294967295, .unit = "ms", .doc = "After the begin of the cut.") \
    F (UINT, to_ms, _, .max = 4294967295, .unit = "ms", .doc = "The same.")
RECORD_DECLARE (drill_outage, DRILL_OUTAGE)

#define DRILL_PAUSE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .max = 4095, .doc = "Rank.") \
    F (UINT, pause_ms, _, .unit = "ms", .doc = "How long its calls have made no progress, in all.") \
    F (BOOL, waits, _, .doc = "That still lasts.")
RECORD_DECLARE (drill_pause, DRILL_PAUSE)

#define DRILL_OBSERVATION(F) \
    F (BOOL, took_part, _, .doc = "This process has got the order.") \
    F (BOOL, is_cut, _, .doc = "Its cut has not ended yet.") \
    F (RECORDS, outages, drill_outage, .max = DRILL_OUTAGES_MAX, .doc = "Of a master: when it had no leader with a majority, in order.") \
    F (RECORDS, pauses, drill_pause, .max = 4096, .doc = "Of a worker: its ranks that exchange data.")
RECORD_DECLARE (drill_observation, DRILL_OBSERVATION)

/* clang-format on */

static inline bool drill_has_ended (const drill_t *drill)
{
    return drill->phase >= DRILL_RECOVERED;
}

/*  Returns the key of a row in LEDGER_DRILLS. No row has the key of a text that is no number. */
ledger_key_t drill_key (const char *id);
/*  Reads the newest drill. Returns 1, or 0 if there is none, or -1 if its row is damaged. */
int drill_find_newest (tables_txn_t *txn, arena_t *arena, drill_entry_t *ret_entry,
                       nexus_error_t *error);
/*  Returns true from shortly before a cut until its report is written. */
bool drill_is_running (tables_txn_t *txn);
/*  Returns -1 with NEXUS_CONFLICT if this drill keeps another one from starting. */
int drill_check_ended (const drill_t *drill, nexus_error_t *error);
/*  Counts what a job has now. */
drill_baseline_t drill_count (const job_state_t *job);
