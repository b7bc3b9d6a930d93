/*  machine_status - the settings of a running worker and what its jobs use, for the machine's owner

        "memory_watch" --machine_use--> "owner" --the file "status"--> nexus worker status

    It never leaves the machine. Id: 1114.
*/
#pragma once

#include "actors/protocol/messages/config.h"
#include "actors/protocol/messages/usage_sample.h"

/*  In the worker's directory. The writer and the readers lock it with flock. */
#define STATUS_FILE "status"

/* clang-format off */

#define TASK_USE(F) \
    F (STRING, job_id, _, .since = 4, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .since = 4, .doc = "Rank.") \
    F (BOOL, prepares, _, .since = 4, .doc = "It is being set up.") \
    F (RECORD, used, usage_figures, .since = 4, .doc = "By all its processes.")
RECORD_DECLARE (task_use, TASK_USE)

#define MACHINE_USE(F) \
    F (RECORDS, tasks, task_use, .since = 4, .max = 4096, .doc = "The ranks on this worker.") \
    F (UINT, worker_memory, _, .since = 4, .unit = "bytes", .doc = "Of the worker and its aggregators.") \
    F (RECORDS, gpus, gpu_sample, .since = 4, .max = 1024, .doc = "Those that it offers, while ranks run.")
RECORD_DECLARE (machine_use, MACHINE_USE)

#define MACHINE_STATUS(F) \
    F (STRING, name, _, .since = 4, .doc = "Of the worker.") \
    F (STRING, dir, _, .since = 4, .doc = "Its directory.") \
    F (RECORD, offer, resources, .since = 4, .doc = "Its cores and memory.") \
    F (RECORD, tasks, tasks_config, .since = 4, .doc = "The settings with which it runs.") \
    F (RECORD, protection, protection, .since = 4, .doc = "What its system makes of them.") \
    F (RECORD, use, machine_use, .since = 4, .doc = "At most some seconds old.")
RECORD_DECLARE (machine_status, MACHINE_STATUS)

/* clang-format on */
