/*  gauges - writes the present figures of series for Prometheus */
#include "actors/usage/gauges.h"

#include "runtime/metrics.h"

#include <inttypes.h>

typedef enum { CORES, MEMORY, MEMORY_TOTAL, BUSY, CELSIUS } figure_kind_t;

typedef struct {
    const char *name, *help;
    figure_kind_t kind;
    bool of_gpu;
} gauge_t;

/* clang-format off */
static const gauge_t gauges[] = {
    {"cpu_cores",               "Busy CPU cores.",                                 CORES,        false},
    {"memory_bytes",            "Memory in use.",                                  MEMORY,       false},
    {"memory_total_bytes",      "All memory of the machine.",                      MEMORY_TOTAL, false},
    {"gpu_busy_ratio",          "Part of the time in which the GPU ran a kernel.", BUSY,         true},
    {"gpu_memory_bytes",        "Memory of the GPU in use.",                       MEMORY,       true},
    {"gpu_memory_total_bytes",  "All memory of the GPU.",                          MEMORY_TOTAL, true},
    {"gpu_temperature_celsius", "Temperature of the GPU.",                         CELSIUS,      true},
};
/* clang-format on */

static double read_figure (const usage_series_t *series, figure_kind_t kind)
{
    const usage_figures_t *now = &series->now;
    const bool has_total = series->memory_total && now->memory >= 0;
    const double figures[] = {[CORES] = now->cores,
                              [MEMORY] = (double)now->memory,
                              [MEMORY_TOTAL] = has_total ? (double)series->memory_total : -1,
                              [BUSY] = now->busy_percent / 100,
                              [CELSIUS] = now->celsius};
    return figures[kind];
}

/*  Prometheus sets the label "job" itself. */
static void write_labels (const usage_series_t *series, buffer_t *out)
{
    buffer_t labels = {0};
    metrics_label (&labels, "worker", series->worker);
    if (*series->job_id) {
        metrics_label (&labels, "job_id", series->job_id);
        buffer_printf (&labels, ",rank=\"%" PRIu64 "\"", series->rank);
    }
    if (series->gpu >= 0)
        buffer_printf (&labels, ",gpu=\"%" PRIi64 "\"", series->gpu_index);
    buffer_append (out, labels.data, labels.size);
    buffer_free (&labels);
}

static void write_family (const usage_report_t *all, const gauge_t *gauge, bool of_ranks,
                          buffer_t *out)
{
    const char *prefix = of_ranks ? "nexus_rank_" : "nexus_worker_";
    for (size_t i = 0, written = 0; i < all->series.count; i++) {
        const usage_series_t *series = &all->series.items[i];
        const double value = read_figure (series, gauge->kind);
        if (value < 0 || series->of_ranks || (*series->job_id != 0) != of_ranks ||
            (series->gpu >= 0) != gauge->of_gpu)
            continue;
        if (!written++)
            buffer_printf (out, "# HELP %s%s %s\n# TYPE %s%s gauge\n", prefix, gauge->name,
                           gauge->help, prefix, gauge->name);
        buffer_printf (out, "%s%s{", prefix, gauge->name);
        write_labels (series, out);
        buffer_printf (out, "} %.15g\n", value);
    }
}

void gauges_render (const usage_report_t *all, buffer_t *out)
{
    for (size_t i = 0; i < sizeof (gauges) / sizeof (gauges[0]); i++) {
        write_family (all, &gauges[i], false, out);
        write_family (all, &gauges[i], true, out);
    }
}
