/*  accounting - the core hours, the GPU hours and the cost of a period

    The ledger notes a reading of a job's totals whenever its claim or its price changes. Between two
    readings the totals grow evenly. They grow with the cluster clock, as the cost does; the time of day
    only says to which period they belong. No I/O, no clock.
*/
#pragma once

#include "runtime/record/record.h"

enum { ACCOUNT_READINGS_MAX = 64 };

/* clang-format off */

#define ACCOUNT_TOTALS(F) \
    F (REAL, core_hours, _, .doc = "The cores that ranks have claimed, times the hours in which they had a worker.") \
    F (REAL, gpu_hours, _, .doc = "The same for GPUs.") \
    F (REAL, cost, _, .doc = "Of ranks and traffic, at sites with a price.")
RECORD_DECLARE (account_totals, ACCOUNT_TOTALS)

#define ACCOUNT_READING(F) \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "When; not before the previous reading.") \
    F (RECORD, totals, account_totals, .doc = "Until then.")
RECORD_DECLARE (account_reading, ACCOUNT_READING)

#define JOB_ACCOUNT(F) \
    F (RECORDS, readings, account_reading, .max = ACCOUNT_READINGS_MAX, .doc = "Oldest first. If there is no room, the one that says least is removed.") \
    F (INT, clock_ms, _, .unit = "ms of the cluster clock", .doc = "Of the last reading.") \
    F (REAL, cores, _, .doc = "What the job claims since then.") \
    F (UINT, gpus, _, .doc = "The same for GPUs.")
RECORD_DECLARE (job_account, JOB_ACCOUNT)

#define ACCOUNTING_QUERY(F) \
    F (INT, since_ms, _, .name = "since", .max = 1e15, .unit = "ms since 1970", .doc = "The start of the period; 0: that of the cluster.") \
    F (INT, until_ms, _, .name = "until", .max = 1e15, .unit = "ms since 1970", .doc = "Its end; 0: now.")
RECORD_DECLARE (accounting_query, ACCOUNTING_QUERY)

#define USER_ACCOUNT(F) \
    F (STRING, name, _, .max = 63, .doc = "Name of its token; \"-\": jobs without an owner.") \
    F (UINT, jobs, _, .doc = "Its jobs that have run in the period.") \
    F (RECORD, totals, account_totals, .doc = "The part of them that lies in the period.") \
    F (UINT, estimated_jobs, _, .doc = "How many of these ran before all masters had version 0.3.0. For that time, their smallest size counts, and their cost is spread evenly.")
RECORD_DECLARE (user_account, USER_ACCOUNT)

#define ACCOUNTING(F) \
    F (INT, since_ms, _, .unit = "ms since 1970", .doc = "The start of the period.") \
    F (INT, until_ms, _, .unit = "ms since 1970", .doc = "Its end; not after now.") \
    F (RECORDS, users, user_account, .max = 65536, .doc = "By name: each user with a job in it.")
RECORD_DECLARE (accounting, ACCOUNTING)

/* clang-format on */

/*  Adds a reading. cost: of the job until now. time_ms 0: it follows from the clock. Then the readings
    are in room, which the caller provides. */
void account_add_reading (job_account_t *self, int64_t time_ms, int64_t clock_ms, double cost,
                          account_reading_t room[ACCOUNT_READINGS_MAX + 1]);

/*  Adds to *sum what the totals have grown by in a period. Returns whether that is anything. */
bool account_sum (const job_account_t *self, int64_t since_ms, int64_t until_ms,
                  account_totals_t *sum);
