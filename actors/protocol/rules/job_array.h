/*  job_array - many jobs from one submission, each with an index

    The members are ordinary jobs with consecutive numbers. The array of sweep-7 to sweep-106 has the
    ID sweep-7-array. The ID of a job ends with a digit, so the two never collide.
*/
#pragma once

#include "actors/protocol/messages/job.h"

enum {
    JOB_ARRAY_MAX = 20000,          /* members */
    JOB_ARRAY_ROWS_MAX = 100000,    /* ranks and aggregators of all members */
    JOB_ARRAY_BYTES_MAX = 64 << 20, /* the job files of all members */
    JOB_ARRAY_INDEX_MAX = 999999999,
    JOB_ARRAY_VARIABLES = 3,
    JOB_ARRAY_SHOWN = 20
};
#define JOB_ARRAY_SUFFIX "-array"
/*  The ledger adds variables with this prefix to the env of each member. So workers of any release
    run members. */
#define JOB_ARRAY_VARIABLE "NEXUS_ARRAY_"

/* clang-format off */
#define JOB_ARRAY(F) \
    F (STRING, id, _, .since = 2, .max = 63, .doc = "The ID of its first member, and -array.") \
    F (STRING, indexes, _, .since = 2, .max = 1024, .doc = "The field array of the job file.") \
    F (UINT, first_number, _, .since = 2, .doc = "The number of its first member. The others follow without a gap.") \
    F (UINT, size, _, .since = 2, .doc = "Number of members.") \
    F (UINT, limit, _, .since = 2, .doc = "Members that may run at once; 0: all.") \
    F (BOOL, blocked, _, .since = 2, .doc = "It waits for other jobs (after).") \
    F (UINT, next, _, .since = 2, .doc = "This many members, from the first, are no longer blocked.") \
    F (UINT, active, _, .since = 2, .doc = "Members that are not blocked and have not ended.") \
    F (UINT, succeeded, _, .since = 2, .doc = "Members that have succeeded.") \
    F (UINT, failed, _, .since = 2, .doc = "Members that have failed or timed out.") \
    F (UINT, cancelled, _, .since = 2, .doc = "Members that were cancelled.")
RECORD_DECLARE (job_array, JOB_ARRAY)

#define ARRAY_MEMBER(F) \
    F (UINT, index, _, .since = 2, .flags = RECORD_COLUMN, .doc = "Its index.") \
    F (STRING, id, _, .since = 2, .flags = RECORD_COLUMN, .max = 63, .doc = "The job's id.") \
    F (ENUM, phase, job_phase, .since = 2, .flags = RECORD_COLUMN, .doc = "Where it is in its life.") \
    F (STRING, reason, _, .since = 2, .flags = RECORD_COLUMN, .max = 64, .doc = "The reason for the phase: one word.") \
    F (STRING, message, _, .since = 2, .flags = RECORD_COLUMN, .max = 500, .doc = "The reason as a sentence.")
RECORD_DECLARE (array_member, ARRAY_MEMBER)

#define JOB_ARRAY_DETAIL(F) \
    F (RECORD, array, job_array, .since = 2, .doc = "The array.") \
    F (ENUM, phase, job_phase, .since = 2, .doc = "queued or running until all members have ended. Then succeeded if all have; else failed if one has failed or timed out; else cancelled.") \
    F (STRING, owner, _, .since = 2, .max = 63, .doc = "Name of the token with which it was submitted.") \
    F (UINT, queued, _, .since = 2, .doc = "Members that wait for their start.") \
    F (UINT, running, _, .since = 2, .doc = "Members that have started and not ended.") \
    F (RECORDS, members, array_member, .since = 2, .max = JOB_ARRAY_SHOWN, .doc = "Some members of each phase. listJobs with array lists all.") \
    F (UINT, index, _, .since = 2, .doc = "Log index of this state.")
RECORD_DECLARE (job_array_detail, JOB_ARRAY_DETAIL)

#define JOB_ARRAY_NAME(F) F (STRING, array_id, _, .since = 2, .max = 511, .doc = "The array's id.")
RECORD_DECLARE (job_array_name, JOB_ARRAY_NAME)

#define JOB_ARRAY_QUERY(F) \
    JOB_ARRAY_NAME (F) \
    F (UINT, index, _, .since = 2, .doc = "With wait: answer when there is an event after this index. It comes from an earlier answer.") \
    F (UINT, wait_ms, _, .since = 2, .name = "wait", .max = 30000, .unit = "ms", .doc = "How long to wait for an event.")
RECORD_DECLARE (job_array_query, JOB_ARRAY_QUERY)
/* clang-format on */

typedef struct {
    uint32_t *items; /* in the order in which they are written */
    size_t count;
    uint64_t limit; /* 0: none */
} array_indexes_t;

/*  Reads "0-9", "1,5,7", "0-90:10", or a list of these, and "%LIMIT" at the end. The indexes are in
    the arena. Returns -1 with an error that says what to write. */
int job_array_parse (const char *text, arena_t *arena, array_indexes_t *ret_indexes,
                     nexus_error_t *error);
/*  Adds to faults what is wrong with the array of a job, if it has one. */
void job_array_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);

/*  Returns true if the job file describes an array. */
bool job_array_is_wanted (const job_spec_t *spec);
/*  Returns true if the job is an array, and Nexus sets the variable with this name for its members. */
bool job_array_is_variable (const job_spec_t *spec, const char *name);
/*  Returns true if the text has the form of an array's ID. */
bool job_array_is_id (const char *id);

typedef struct {
    char text[64];
} member_id_t;
/*  Returns the ID of a member. position counts from 0. */
member_id_t job_array_member_id (const job_array_t *self, uint64_t position);
/*  Returns how the array has ended, or JOB_RUNNING if a member has not ended. */
job_phase_t job_array_outcome (const job_array_t *self);
