/*  purge - deletes the files, outputs and checkpoints of ended jobs, and shows who uses the space

    The ledger only marks a job. It keeps the names of its bundles, from which each master learns
    which chunks it may delete at once (actors/chunks/master/collect.c). So a master that was down
    does the same when it is back. Ids: 940-949.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"

/*  In the table meta: the log index of the newest purge, or of models that were dropped for room. */
#define LEDGER_LAST_PURGE "last_purge"

enum {
    PURGE_JOBS_MAX = 1000, /* of one request or command */
    STORAGE_JOBS_MAX = 20,
    STORAGE_WORKERS_MAX = 20
};

/* clang-format off */

#define PURGE_JOBS(F) \
    F (STRINGS, jobs, _, .since = 3, .max = PURGE_JOBS_MAX, .doc = "IDs of jobs that have ended.") \
    F (INT, time_ms, _, .since = 3, .doc = "When; not 0.") \
    F (STRING, user, _, .since = 3, .max = 63, .doc = "The user of the request.")
RECORD_DECLARE (purge_jobs, PURGE_JOBS)

/*  ---- messages to "chunks" and "checkpoints" on the same master ------------------------- */

/*  The reply is a store_usage, after the store has been compared with the ledger as it is now. */
#define STORE_USAGE_GET(F) F (BOOL, unused, _, .since = 3, .doc = "Not used.")
RECORD_DECLARE (store_usage_get, STORE_USAGE_GET)

/*  A chunk that several jobs share counts for one of those that need it longest. */
#define STORE_USAGE(F) \
    F (INTS, stored, _, .since = 3, .max = 1 << 28, .doc = "The bytes of each job, by its number. Entry 0 has those of no job.") \
    F (INTS, freed, _, .since = 3, .max = 1 << 28, .doc = "The bytes of each job that purges have deleted since the actor started.") \
    F (UINT, room, _, .since = 3, .unit = "bytes", .doc = "How much more fits.") \
    F (BOOL, purging, _, .since = 3, .doc = "Chunks of purged jobs cannot be deleted yet.")
RECORD_DECLARE (store_usage, STORE_USAGE)

/*  ---- the API --------------------------------------------------------------------------- */

#define PURGE_REQUEST(F) \
    F (STRINGS, jobs, _, .since = 3, .max = PURGE_JOBS_MAX, .doc = "IDs of jobs and arrays. Without older_than, all of them must have ended.") \
    F (STRING, owner, _, .since = 3, .max = 63, .doc = "Instead of jobs: the ended jobs of this user.") \
    F (UINT, older_than_ms, _, .since = 3, .name = "older_than", .max = 315360000000, .unit = "ms", .doc = "Only jobs that ended at least this long ago. Without jobs and owner: all such jobs that you may stop.") \
    F (BOOL, dry_run, _, .since = 3, .doc = "Change nothing, and show what would be deleted.") \
    F (UINT, cursor, _, .since = 3, .doc = "The field next of the previous answer.")
RECORD_DECLARE (purge_request, PURGE_REQUEST)

#define PURGE_RESULT(F) \
    F (STRINGS, jobs, _, .since = 3, .max = PURGE_JOBS_MAX, .doc = "The jobs that this request has purged.") \
    F (UINT, bytes, _, .since = 3, .unit = "bytes", .doc = "What the answering master has freed; the others do the same. Chunks that other jobs need stay. In a dry run: what getStorage counts for these jobs.") \
    F (BOOL, pending, _, .since = 3, .doc = "The master has not finished, so bytes is too low. It continues by itself.") \
    F (UINT, purged_before, _, .since = 3, .doc = "Chosen jobs that were purged already.") \
    F (UINT, unfinished, _, .since = 3, .doc = "Chosen jobs that are left out, because they have not ended.") \
    F (STRINGS, on_workers, _, .since = 3, .max = STORAGE_WORKERS_MAX, .doc = "Some of the outputs that did not fit on the masters. They can no longer be fetched, but stay on the disks of their workers.") \
    F (UINT, next, _, .since = 3, .doc = "More jobs may match: repeat the request with this cursor. 0: there are none.")
RECORD_DECLARE (purge_result, PURGE_RESULT)

#define STORAGE_QUERY(F) F (STRING, owner, _, .since = 3, .max = 63, .doc = "Only this user and its jobs.")
RECORD_DECLARE (storage_query, STORAGE_QUERY)

#define STORAGE_USER(F) \
    F (STRING, name, _, .since = 3, .max = 63, .doc = "The user; \"-\": jobs without an owner.") \
    F (UINT, ended_jobs, _, .since = 3, .doc = "Its ended jobs that take space.") \
    F (UINT, ended, _, .since = 3, .unit = "bytes", .doc = "Their files and outputs, which a purge deletes.") \
    F (UINT, active, _, .since = 3, .unit = "bytes", .doc = "The files and outputs of its jobs that have not ended.") \
    F (UINT, checkpoints, _, .since = 3, .unit = "bytes", .doc = "The copies of its checkpoints.")
RECORD_DECLARE (storage_user, STORAGE_USER)

#define STORAGE_JOB(F) \
    F (STRING, id, _, .since = 3, .max = 63, .doc = "The job.") \
    F (STRING, owner, _, .since = 3, .max = 63, .doc = "Its user.") \
    F (ENUM, phase, job_phase, .since = 3, .doc = "Its phase.") \
    F (INT, ended_ms, _, .since = 3, .unit = "ms since 1970", .doc = "When it ended; 0: it has not.") \
    F (UINT, bytes, _, .since = 3, .unit = "bytes", .doc = "Its files, outputs and checkpoints.")
RECORD_DECLARE (storage_job, STORAGE_JOB)

#define STORAGE_SPACE(F) \
    F (UINT, used, _, .since = 3, .unit = "bytes", .doc = "All that is stored.") \
    F (UINT, unclaimed, _, .since = 3, .unit = "bytes", .doc = "The part that belongs to no job: uploads, and what will be deleted soon.") \
    F (UINT, room, _, .since = 3, .unit = "bytes", .doc = "How much more fits, by the limit and the disk.")
RECORD_DECLARE (storage_space, STORAGE_SPACE)

#define STORAGE_REPORT(F) \
    F (STRING, master, _, .since = 3, .max = 63, .doc = "The master that has measured. Each master stores the same.") \
    F (RECORD, files, storage_space, .since = 3, .doc = "Its store of files and outputs.") \
    F (RECORD, checkpoints, storage_space, .since = 3, .doc = "Its store of checkpoints.") \
    F (RECORDS, users, storage_user, .since = 3, .max = 65536, .doc = "Users that take space, the largest first. A chunk that several jobs share counts for one of them.") \
    F (RECORDS, jobs, storage_job, .since = 3, .max = STORAGE_JOBS_MAX, .doc = "The largest jobs.")
RECORD_DECLARE (storage_report, STORAGE_REPORT)

/* clang-format on */

/*  Returns the key, in the table meta, of the number of the purged job that had this bundle. */
ledger_key_t purge_key_bundle (const record_key_t *bundle);
/*  Returns "job train-1 was purged by alice on 2026-01-02 03:04 UTC: ...", in the arena. */
const char *purge_describe (const job_t *job, arena_t *arena);
