/*  stack - the stacks of a job's processes, with equal ones grouped

    "gateway" asks "inspector" on each worker of the job. Nothing is stored. Ids: 1020-1024.
*/
#pragma once

#include "runtime/array.h"
#include "runtime/record/record.h"

#define INSPECTOR_ACTOR "inspector"

enum {
    STACK_COMMAND_MAX = 200,
    STACK_TEXT_MAX = 16000,
    STACK_PROCESSES_MAX = 65536,
    STACKS_ANSWER_MS = 10000 /* that a master waits for a worker */
};

/* clang-format off */

#define STACK_PROCESS(F) \
    F (UINT, rank, _, .since = 3, .max = 4095, .doc = "Its rank.") \
    F (STRING, worker, _, .since = 3, .max = 63, .doc = "Name of its worker.") \
    F (UINT, pid, _, .since = 3, .doc = "Its ID, as the job and nexus job exec see it.") \
    F (STRING, command, _, .since = 3, .max = 200, .doc = "Its command line.") \
    F (STRING, state, _, .since = 3, .max = 200, .doc = "State and wait channel of its main thread: sleeping in futex_wait.") \
    F (STRING, source, _, .since = 3, .max = 16, .doc = "What has read its stack: py-spy or faulthandler; empty: nothing could.")
RECORD_DECLARE (stack_process, STACK_PROCESS)

#define STACK_GROUP(F) \
    F (STRING, stack, _, .since = 3, .max = 16000, .doc = "Its Python threads, the main one first, each with its innermost frame first. Empty: the processes have the same command and state.") \
    F (RECORDS, processes, stack_process, .since = 3, .max = 65536, .doc = "The processes with this stack, by rank.")
RECORD_DECLARE (stack_group, STACK_GROUP)

#define STACK_GAP(F) \
    F (UINT, rank, _, .since = 3, .max = 4095, .doc = "Rank.") \
    F (STRING, reason, _, .since = 3, .max = 300, .doc = "Why its processes, or some of them, are missing.")
RECORD_DECLARE (stack_gap, STACK_GAP)

#define STACKS_READ(F) \
    F (STRING, job_id, _, .since = 3, .max = 511, .doc = "The job's id.") \
    F (INT, rank, _, .since = 3, .def = "-1", .min = -1, .max = 4095, .doc = "Only this rank; -1: all.")
RECORD_DECLARE (stacks_read, STACKS_READ)
RECORD_DECLARE (stack_query, STACKS_READ) /* in the API */

#define JOB_STACKS(F) \
    F (RECORDS, groups, stack_group, .since = 3, .max = 65536, .doc = "Those with a stack first, and of these the smallest first.") \
    F (RECORDS, missing, stack_gap, .since = 3, .max = 4096, .doc = "The ranks that are not shown whole.")
RECORD_DECLARE (job_stacks, JOB_STACKS)
#define WORKER_STACKS(F) F (RECORD, stacks, job_stacks, .since = 3, .doc = "Of the job's ranks on this worker.")
RECORD_DECLARE (worker_stacks, WORKER_STACKS)

/* clang-format on */

typedef struct {
    stack_process_t process;
    const char *stack;
} stack_entry_t;

/*  Sorts the entries, and sets out->groups, which borrows their texts. Returns -1 if the arena is
    full. */
int stacks_group (stack_entry_t *entries, size_t count, arena_t *arena, job_stacks_t *out);
