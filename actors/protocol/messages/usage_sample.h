/*  usage_sample - what a worker's machine, its GPUs and its ranks use at one moment

        "gpus" --gpu_samples--> "memory_watch" --usage_sample--> "agent" --> "usage" on every master

    A lost sample is not sent again. Ids: 1040-1041.
*/
#pragma once

#include "runtime/record/record.h"

enum {
    USAGE_UNKNOWN = -1,
    USAGE_PERIOD_MS = 5000,
    USAGE_STALE_MS = 30000, /* an older figure says nothing about the present */
    USAGE_IDLE_PERCENT = 5  /* a GPU that is less busy is idle */
};

/* clang-format off */

#define USAGE_FIGURES(F) \
    F (REAL, cores, _, .def = "-1", .min = -1, .max = 65536, .doc = "Busy CPU cores; -1: unknown, or a GPU.") \
    F (INT, memory, _, .def = "-1", .min = -1, .max = 1e15, .doc = "Bytes of memory in use; -1: unknown.") \
    F (REAL, busy_percent, _, .def = "-1", .min = -1, .max = 100, .doc = "The part of the time in which a GPU has run a kernel; -1: unknown, or no GPU.") \
    F (REAL, celsius, _, .def = "-1", .min = -1, .max = 1000, .doc = "The temperature of a GPU; -1: unknown, or no GPU.") \
    F (REAL, steps_per_s, _, .since = 5, .def = "-1", .min = -1, .max = 1e9, .doc = "Steps that a rank makes in a second; -1: unknown, or no rank.") \
    F (REAL, exchange_percent, _, .since = 5, .def = "-1", .min = -1, .max = 100, .doc = "The part of its time in which it waits or works for exchanges; -1: unknown, or no rank.")
RECORD_DECLARE (usage_figures, USAGE_FIGURES)

#define GPU_SAMPLE(F) \
    F (UINT, index, _, .max = 1023, .doc = "Its number on the worker.") \
    F (RECORD, used, usage_figures, .doc = "By all processes.")
RECORD_DECLARE (gpu_sample, GPU_SAMPLE)

#define GPU_SAMPLES(F) F (RECORDS, gpus, gpu_sample, .max = 1024, .doc = "Those that the worker offers, and that have answered.")
RECORD_DECLARE (gpu_samples, GPU_SAMPLES)

#define RANK_SAMPLE(F) \
    F (STRING, job_id, _, .min = 1, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .max = 4095, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Which run.") \
    F (RECORD, used, usage_figures, .doc = "By all its processes. The cores are the mean since the last sample.")
RECORD_DECLARE (rank_sample, RANK_SAMPLE)

#define USAGE_SAMPLE(F) \
    F (RECORD, machine, usage_figures, .doc = "By all programs of the machine.") \
    F (UINT, memory_total, _, .max = 1e15, .unit = "bytes", .doc = "Of the machine; 0: unknown.") \
    F (RECORDS, gpus, gpu_sample, .max = 1024, .doc = "The driver's last answer; none if that is old.") \
    F (RECORDS, ranks, rank_sample, .max = 4096, .doc = "Those whose programs run.")
RECORD_DECLARE (usage_sample, USAGE_SAMPLE)

/* clang-format on */

extern const usage_figures_t usage_unknown;

/*  Returns the figures of the GPU with this number, or NULL. Accepts self NULL. */
const usage_figures_t *usage_sample_find_gpu (const usage_sample_t *self, int64_t index);
