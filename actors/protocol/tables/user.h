/*  user - the share, the quota and the highest priority of each user, and what counts for a quota

    A user is the name of a token. A user takes each setting that it lacks from the user "default".
    The ledger and the scheduler share these rules. Ids: 810-819.
*/
#pragma once

#include "actors/protocol/tables/api_sites.h"
#include "actors/protocol/tables/ledger.h"

#define USER_DEFAULT "default"
/*  In the table meta: 1 once a user has got a setting. From then on, the ledger counts what users use. */
#define LEDGER_USERS_COUNTED "users"

enum {
    USER_UNLIMITED = -1,
    USER_UNSET = -2,
    USER_PRIORITY_UNSET = -1001,
    USER_PRIORITY_MAX = 1000,
    USER_QUEUED_MAX = 100000 /* jobs of one user that have not started yet */
};

/* clang-format off */

#define USER_LIMITS(F) \
    F (REAL, share, _, .doc = "Its weight. With 2, it gets twice as much of a full cluster as a user with 1.") \
    F (REAL, cpu, _, .doc = "Quota of CPU cores; -1: unlimited.") \
    F (INT, memory, _, .doc = "Quota of memory in bytes; -1: unlimited.") \
    F (INT, gpus, _, .doc = "Quota of GPUs; -1: unlimited.") \
    F (INT, max_priority, _, .doc = "The highest priority that its jobs may have.")
RECORD_DECLARE (user_limits, USER_LIMITS)

/*  Whole numbers, so that sums are exact. */
#define USER_AMOUNT(F) \
    F (REAL, microcores, _, .doc = "Millionths of CPU cores.") \
    F (REAL, memory, _, .doc = "Bytes of memory.") \
    F (REAL, gpus, _, .doc = "GPUs.")
RECORD_DECLARE (user_amount, USER_AMOUNT)

/*  A row of LEDGER_USERS. A user without settings that uses nothing has none. */
#define USER(F) \
    F (STRING, name, _, .max = 63, .doc = "Name of its token, or default. \"-\" stands for jobs without an owner.") \
    F (RECORD, limits, user_limits, .doc = "Its own settings; -2, or -1001 for max_priority: not set.") \
    F (RECORD, used, user_amount, .doc = "The sum over its jobs of their counted_ranks and counted_extra_gpus.")
RECORD_DECLARE (user, USER)

#define SET_USER(F) \
    F (STRING, name, _, .min = 1, .max = 63, .doc = "The user.") \
    F (RECORD, limits, user_limits, .doc = "The new settings. Those that are not set stay as they are.") \
    F (BOOL, clear, _, .doc = "Remove all its settings first.")
RECORD_DECLARE (set_user, SET_USER)

#define PREEMPT_JOB(F) \
    F (STRING, job_id, _, .max = 63, .doc = "A preemptible job.") \
    F (STRING, yields_to, _, .min = 1, .max = 63, .doc = "The job of a higher priority that needs its resources.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (preempt_job, PREEMPT_JOB)

/*  ---- the API --------------------------------------------------------------------------- */

#define USER_REQUEST(F) \
    F (STRING, name, _, .max = 511, .doc = "Name of a token; default: the settings of all users that lack their own.") \
    F (REAL, share, _, .def = "-2", .doc = "Its weight, 0.001 to 1000000. The default keeps the present one.") \
    F (REAL, cpu, _, .def = "-2", .doc = "Quota of CPU cores; -1: unlimited. The default keeps the present one.") \
    F (INT, memory, _, .def = "-2", .doc = "Quota of memory in bytes; -1: unlimited. The default keeps the present one.") \
    F (INT, gpus, _, .def = "-2", .doc = "Quota of GPUs; -1: unlimited. The default keeps the present one.") \
    F (INT, max_priority, _, .def = "-1001", .doc = "The highest priority of its jobs, -1000 to 1000. The default keeps the present one.") \
    F (BOOL, clear, _, .doc = "Remove all its settings first.")
RECORD_DECLARE (user_request, USER_REQUEST)

#define USER_INFO(F) \
    F (STRING, name, _, .max = 63, .doc = "Name of its token; default: the settings of all users that lack their own; \"-\": jobs without an owner.") \
    F (RECORD, limits, user_limits, .doc = "The settings in force.") \
    F (STRINGS, own, _, .max = 5, .doc = "Those of them that are set for this user.") \
    F (RECORD, used, site_resources, .doc = "What counts for its quota now.") \
    F (REAL, dominant_share, _, .doc = "The largest of its shares of the cores, the memory and the GPUs of the active workers.") \
    F (UINT, running, _, .doc = "Its jobs that have started and not ended.") \
    F (UINT, queued, _, .doc = "Its jobs in the queue.")
RECORD_DECLARE (user_info, USER_INFO)

#define USER_LIST(F) F (RECORDS, users, user_info, .max = 65536, .doc = "By name: default, and each user with settings or with jobs that have not ended.")
RECORD_DECLARE (user_list, USER_LIST)

/* clang-format on */

/*  ---- settings -------------------------------------------------------------------------- */

extern const user_limits_t user_limits_unset;
/*  Share 1, no quota, any priority. */
extern const user_limits_t user_limits_none;

/*  Returns true if a share or a quota is not USER_UNSET. */
bool user_is_set (double value);
/*  Returns own, with the settings of other where it has none. */
user_limits_t user_limits_merge (user_limits_t own, const user_limits_t *other);
/*  Returns -1 with NEXUS_INVALID if a setting is out of its range. */
int user_limits_check (const user_limits_t *self, nexus_error_t *error);
/*  Reads the settings in force. Returns -1 if a row is damaged. */
int user_read_limits (tables_txn_t *txn, const char *owner, user_limits_t *ret_limits,
                      nexus_error_t *error);
/*  Returns -1 with NEXUS_DENIED if the job's priority is above the owner's highest, or if the job can
    never fit into the owner's quota; or with NEXUS_CORRUPT. */
int user_check_job (tables_txn_t *txn, const char *owner, const job_spec_t *spec,
                    nexus_error_t *error);

/*  ---- use ------------------------------------------------------------------------------- */

/*  Returns the ranks of a job that count for its owner. A job that has started also counts the ranks
    that it must replace: else another job would take their part of the quota. */
size_t user_count_ranks (const job_t *job, const task_t *tasks, size_t count);
/*  Adds so many ranks to the amount; ranks may be negative. */
void user_amount_add (user_amount_t *self, const resources_t *rank, int64_t ranks);
/*  Returns how many more such ranks the quota allows, at most max. */
size_t user_count_fitting (const user_limits_t *limits, const user_amount_t *used,
                           const resources_t *rank, size_t max);
/*  Returns the largest share that used has of a resource of total. */
double user_dominant_share (const user_amount_t *used, const user_amount_t *total);

/*  The first resource of which ranks need too much, as texts such as "4 GPUs". */
typedef struct {
    char needed[48], used[48], quota[48];
} user_excess_t;
/*  Returns false if the ranks fit. */
bool user_find_excess (const user_limits_t *limits, const user_amount_t *used,
                       const resources_t *rank, size_t ranks, user_excess_t *ret_excess);

/*  Calls visit for each job that has not ended, with the ranks that count and their GPUs above
    resources.gpus. The job is valid during the call. Returns -1 if a row is damaged. */
typedef void (user_visit_fn) (void *context, const job_t *job, size_t ranks, uint64_t extra_gpus);
int user_visit_jobs (tables_txn_t *txn, user_visit_fn *visit, void *context, nexus_error_t *error);
/*  Checks that the table of users agrees with the jobs. Returns -1 with NEXUS_CORRUPT. */
int user_check_table (tables_txn_t *txn, nexus_error_t *error);

/*  ---- preemption ------------------------------------------------------------------------ */

/*  Returns true if the job can be preempted now. One that is about to succeed cannot, and one whose ranks
    may not get the order. */
bool job_may_be_preempted (const job_t *job, const task_t *tasks, size_t count);
/*  Returns true if the job was preempted, and ranks of it have not stopped yet. */
bool job_is_yielding (const job_t *job);
