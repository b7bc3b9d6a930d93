/*  memory_watch - the I/O actor that measures the memory of tasks

    It looks at a task once a second, and up to 20 times a second when the task could reach its
    limit sooner. Most looks read only counters (memory_usage.h). The slow, exact measurement takes a
    bounded part of the time, on a thread of its own, because it can wait for the task.

    Tasks in a cgroup are measured, too. The kernel's memory.peak includes the page cache, so it
    would tell users nothing about what to ask for. And a task can change its own cgroup's limit.

    The files in the /tmp and /dev/shm of an isolated job count for its ranks on this worker, in equal parts.

    It also compares the sum of all tasks, set-ups and aggregators with what the worker offers (memory_sum.h).

    On a machine with GPUs, it also looks whether a task that has grown has loaded PyTorch.

    It knows the processes of each task, so it also makes the worker's samples (usage_sample.h).

    Sends: memory_peak, memory_excess to "executor"; usage_sample to "agent"; machine_use to "owner".
    Takes: memory_watch from "process"; gpu_samples from "gpus".
*/
#pragma once

#include "actors/protocol/messages/config.h"
#include "actors/protocol/gpu_names.h"
#include "runtime/behaviour.h"

/* clang-format off */

#define MEMORY_WATCH(F) \
    F (INT, id, _, .doc = "Number of the task.") \
    F (BOOL, on, _, .doc = "False: the task has ended.") \
    F (UINT, limit, _, .unit = "bytes", .doc = "What its job has asked for; 0: no limit.") \
    F (INT, scratch, _, .since = 3, .doc = "Descriptor of the tmpfs of its job, which the receiver closes; 0: none.") \
    F (STRING, job_id, _, .since = 3, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .since = 3, .doc = "Rank.") \
    F (UINT, attempt, _, .since = 3, .doc = "Which run.") \
    F (BOOL, prepares, _, .since = 4, .doc = "It is the set-up of that rank, and counts only for the sum.")
RECORD_DECLARE (memory_watch, MEMORY_WATCH)
#define MEMORY_PEAK(F) \
    F (INT, id, _, .doc = "Number of the task.") \
    F (UINT, bytes, _, .unit = "bytes", .doc = "The most that it has used so far.") \
    F (BOOL, must_end, _, .doc = "That is above its limit, and this worker enforces limits.") \
    F (BOOL, wants_gpu, _, .doc = "It has loaded PyTorch, and this machine has GPUs for jobs.")
RECORD_DECLARE (memory_peak, MEMORY_PEAK)
#define MEMORY_EXCESS(F) \
    F (INT, id, _, .doc = "Number of the task that is furthest above its claim.") \
    F (UINT, bytes, _, .unit = "bytes", .doc = "What it uses.") \
    F (UINT, total, _, .unit = "bytes", .doc = "What all work on the worker uses.") \
    F (UINT, offer, _, .unit = "bytes", .doc = "What the worker offers.") \
    F (BOOL, must_end, _, .doc = "This worker limits the sum.")
RECORD_DECLARE (memory_excess, MEMORY_EXCESS)

/* clang-format on */

#define MEMORY_WATCH_ACTOR "memory_watch"

/*  All pointers are borrowed. */
typedef struct {
    const tasks_config_t *tasks;
    const gpu_names_t *gpus;
    uint64_t offer;    /* bytes */
    bool limits_total; /* false: it only warns if the sum is above that */
    bool is_embedded;  /* then the memory of this process is not the worker's */
} memory_watch_args_t;

extern const behaviour_t memory_watch_behaviour;
