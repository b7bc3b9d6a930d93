/*  usage - what ranks and workers have used over time

    Each master makes these series from the samples that it gets (usage_sample.h). They are not in the
    ledger, so they differ a little between masters. Ids: 1042-1043.
*/
#pragma once

#include "actors/protocol/messages/usage_sample.h"

enum {
    USAGE_POINTS_MAX = 128, /* of a series */
    USAGE_CURVES_MAX = 72,  /* series of an answer that have points: 8 ranks with 8 GPUs each */
    USAGE_SERIES_MAX = 65536
};

/* clang-format off */

#define USAGE_POINT(F) \
    F (INT, first_ms, _, .max = 1e15, .unit = "ms since 1970", .doc = "The time of its first sample.") \
    F (INT, last_ms, _, .max = 1e15, .unit = "ms since 1970", .doc = "The time of its last sample.") \
    F (UINT, samples, _, .min = 1, .max = 1e12, .def = "1", .doc = "How many there were. A worker sends one every 5 seconds.") \
    F (RECORD, mean, usage_figures, .doc = "Of these samples.")
RECORD_DECLARE (usage_point, USAGE_POINT)

#define USAGE_SERIES(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job; empty: the series is about a worker's machine.") \
    F (UINT, rank, _, .max = 4095, .doc = "With job_id: the rank.") \
    F (INT, gpu, _, .min = -1, .max = 1023, .doc = "Which of the rank's GPUs, from 0; or the number of a worker's GPU. -1: cores and main memory.") \
    F (STRING, worker, _, .max = 63, .doc = "The worker that has sent the last sample.") \
    F (INT, gpu_index, _, .min = -1, .max = 1023, .doc = "The number of the GPU on that worker; -1: no GPU.") \
    F (UINT, memory_total, _, .unit = "bytes", .doc = "Of the GPU or the machine; 0: unknown, or a rank.") \
    F (RECORD, now, usage_figures, .doc = "The last sample; unknown if it is older than 30 seconds.") \
    F (RECORD, mean, usage_figures, .doc = "Over all runs of the rank, or over a worker's last week.") \
    F (UINT, samples, _, .doc = "How many that mean has.") \
    F (UINT, idle_ms, _, .unit = "ms", .doc = "For how long the GPU has been less than 5 % busy, until its last sample.") \
    F (RECORDS, points, usage_point, .max = USAGE_POINTS_MAX, .doc = "With history: oldest first. Older points have more samples.") \
    F (BOOL, of_ranks, _, .since = 4, .doc = "Without job_id: it is the sum of the ranks on the worker, not the whole machine.")
RECORD_DECLARE (usage_series, USAGE_SERIES)

#define USAGE_REPORT(F) \
    F (RECORDS, series, usage_series, .max = USAGE_SERIES_MAX, .doc = "By rank and GPU. None: no sample has come, or they have expired.") \
    F (RECORDS, workers, usage_series, .max = USAGE_SERIES_MAX, .doc = "Of a job: the machines on which it runs now, without points.") \
    F (STRING, idle_gpus, _, .max = 300, .doc = "Says that the job leaves GPUs idle; else empty.") \
    F (RECORDS, sums, usage_series, .since = 4, .max = 1, .doc = "Of a worker: the cores and the memory of all its ranks together.")
RECORD_DECLARE (usage_report, USAGE_REPORT)

/*  A request to "usage" on any master. The reply is a usage_report. */
#define USAGE_GET(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The job; empty: the worker.") \
    F (STRING, worker, _, .max = 63, .doc = "Its name.") \
    F (BOOL, history, _, .doc = "As of a job_usage_query.") \
    F (UINT, from_rank, _, .doc = "As of a job_usage_query.") \
    F (UINT, samples_min, _, .doc = "If all series together have fewer samples, the answer is empty.") \
    F (INT, joined_ms, _, .since = 4, .unit = "ms since 1970", .doc = "When the worker has joined. Earlier samples are of another one with its name.")
RECORD_DECLARE (usage_get, USAGE_GET)

#define JOB_USAGE_QUERY(F) \
    F (STRING, job_id, _, .max = 511, .doc = "The job's id.") \
    F (BOOL, history, _, .doc = "Also return the points, of at most 72 series.") \
    F (UINT, from_rank, _, .max = 4095, .doc = "With history: the first rank that gets points.")
RECORD_DECLARE (job_usage_query, JOB_USAGE_QUERY)

#define WORKER_USAGE_QUERY(F) \
    F (STRING, worker_id, _, .max = 511, .doc = "The worker's name.") \
    F (BOOL, history, _, .doc = "Also return the points.")
RECORD_DECLARE (worker_usage_query, WORKER_USAGE_QUERY)

/* clang-format on */

/*  Returns the samples of all its series. */
uint64_t usage_count_samples (const usage_report_t *self);
/*  Returns how busy its GPUs were on average, in percent, or USAGE_UNKNOWN. */
double usage_mean_of_gpus (const usage_report_t *self);
/*  Returns the text for idle_gpus, in the arena. */
const char *usage_explain_idle_gpus (const usage_report_t *self, arena_t *arena);
