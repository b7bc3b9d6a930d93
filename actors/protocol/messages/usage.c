/*  usage - what ranks and workers have used over time */
#include "actors/protocol/messages/usage.h"

#include "runtime/record/units.h"

#include <inttypes.h>

/* clang-format off */
#define RECORD_SELF usage_point_t
RECORD_DEFINE (usage_point, 0, 0, "The mean of some samples.", USAGE_POINT)
#undef RECORD_SELF
#define RECORD_SELF usage_series_t
RECORD_DEFINE (usage_series, 0, 0, "The use of a machine or a GPU over time, as a whole or by a rank.", USAGE_SERIES)
#undef RECORD_SELF
#define RECORD_SELF usage_get_t
RECORD_DEFINE (usage_get, 1042, 0, "Asks a master what a job or a worker has used.", USAGE_GET)
#undef RECORD_SELF
#define RECORD_SELF usage_report_t
RECORD_DEFINE (usage_report, 1043, 0, "What a job or a worker has used.", USAGE_REPORT)
#undef RECORD_SELF
#define RECORD_SELF job_usage_query_t
RECORD_DEFINE (job_usage_query, 0, 0, "Asks what a job has used.", JOB_USAGE_QUERY)
#undef RECORD_SELF
#define RECORD_SELF worker_usage_query_t
RECORD_DEFINE (worker_usage_query, 0, 0, "Asks what is in use on a worker.", WORKER_USAGE_QUERY)
#undef RECORD_SELF
/* clang-format on */

enum { IDLE_MIN_MS = 60000 }; /* a program needs time to start, and to save a checkpoint */

uint64_t usage_count_samples (const usage_report_t *self)
{
    uint64_t count = 0;
    for (size_t i = 0; i < self->series.count; i++)
        count += self->series.items[i].samples;
    return count;
}

double usage_mean_of_gpus (const usage_report_t *self)
{
    double sum = 0;
    double samples = 0;
    for (size_t i = 0; i < self->series.count; i++) {
        const usage_series_t *series = &self->series.items[i];
        if (series->mean.busy_percent < 0)
            continue;
        sum += series->mean.busy_percent * (double)series->samples;
        samples += (double)series->samples;
    }
    return samples > 0 ? sum / samples : USAGE_UNKNOWN;
}

static bool is_idle_now (const usage_series_t *series)
{
    return series->now.busy_percent >= 0 && series->idle_ms >= IDLE_MIN_MS;
}

static bool was_mostly_idle (const usage_series_t *series)
{
    return series->mean.busy_percent >= 0 && series->mean.busy_percent < USAGE_IDLE_PERCENT &&
           series->now.busy_percent < USAGE_IDLE_PERCENT &&
           series->samples > IDLE_MIN_MS / USAGE_PERIOD_MS;
}

const char *usage_explain_idle_gpus (const usage_report_t *self, arena_t *arena)
{
    const usage_series_t *first = NULL;
    size_t gpus = 0;
    size_t idle = 0;
    for (size_t i = 0; i < self->series.count; i++) {
        const usage_series_t *series = &self->series.items[i];
        gpus += series->gpu >= 0;
        if ((is_idle_now (series) || was_mostly_idle (series)) && !idle++)
            first = series;
    }
    if (!first)
        return "";
    const bool is_now = is_idle_now (first);
    return arena_printf (
        arena,
        "%zu of %zu GPU%s idle: rank %" PRIu64 " has hardly used GPU %" PRIi64
        " of %s %s%s. Unless its log names a cause, check that the program computes on each GPU, "
        "or ask for fewer",
        idle, gpus, gpus == 1 ? "" : "s", first->rank, first->gpu_index, first->worker,
        is_now ? "for " : "in its run",
        is_now ? figure_duration ((int64_t)first->idle_ms).text : "");
}
