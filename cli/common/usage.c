/*  usage - prints what a job or a worker uses */
#include "cli/common/usage.h"

#include "cli/client/printable.h"

#include <inttypes.h>

usage_report_t usage_fetch (client_t *client, const char *kind, const char *name, arena_t *arena)
{
    nexus_error_t error;
    usage_report_t usage;
    return client_fetch (client, client_path (client, "/api/v1/{}/{}/usage", kind, name), NULL,
                         &usage_report_record, arena, &usage, &error)
               ? (usage_report_t){0}
               : usage;
}

static void add_figure (table_t *table, double value, int decimals, const char *unit)
{
    if (value < 0)
        table_cell (table, "%s", "");
    else
        table_cell (table, "%.*f%s", decimals, value, unit);
}

static void add_memory (table_t *table, int64_t bytes, uint64_t total)
{
    if (bytes < 0)
        table_cell (table, "%s", "");
    else
        table_cell (table, "%s%s%s", figure_bytes ((uint64_t)bytes).text, total ? " of " : "",
                    total ? figure_bytes (total).text : "");
}

static void add_row (table_t *table, const usage_series_t *series)
{
    table_cell (table, "%s", series->worker);
    if (series->gpu < 0) {
        add_figure (table, series->now.cores, 2, "");
        add_figure (table, series->mean.cores, 2, "");
    } else {
        table_cell (table, "%" PRIi64, series->gpu_index);
        add_figure (table, series->now.busy_percent, 0, " %");
        add_figure (table, series->mean.busy_percent, 0, " %");
    }
    add_memory (table, series->now.memory, series->memory_total);
    add_memory (table, series->mean.memory, 0);
    if (series->gpu >= 0)
        add_figure (table, series->now.celsius, 0, " C");
}

static void print_table (const usage_series_t *all, size_t count, bool of_gpus, size_t most)
{
    const bool of_ranks = count && all->job_id && *all->job_id;
    const char *subject = of_ranks ? "ranks" : "whole machines";
    table_t *table = table_new ("mean memory");
    size_t rows = 0;
    if (of_ranks)
        table_headers (table, ">rank");
    table_headers (table, of_gpus ? "worker,>gpu,>busy,>mean,>memory,>mean memory,>temperature"
                                  : "worker,>cores,>mean,>memory,>mean memory");
    for (size_t i = 0; i < count; i++) {
        if ((all[i].gpu >= 0) != of_gpus || rows++ >= most)
            continue;
        if (of_ranks)
            table_cell (table, "%" PRIu64, all[i].rank);
        add_row (table, &all[i]);
    }
    if (!rows) {
        table_destroy (&table);
        return;
    }
    printf ("\nUse of %s\n", of_gpus ? "GPUs" : subject);
    table_show (&table, 2);
    if (rows > most)
        printf ("  and %zu more: --once prints all\n", rows - most);
}

void usage_print_tables (const usage_report_t *usage, size_t most)
{
    print_table (usage->series.items, usage->series.count, false, most);
    print_table (usage->series.items, usage->series.count, true, most);
    print_table (usage->workers.items, usage->workers.count, false, most);
}

void usage_print_sum (const usage_report_t *usage)
{
    usage_figures_t sum = {0};
    int gpus = 0;
    for (size_t i = 0; i < usage->series.count; i++) {
        const usage_figures_t *now = &usage->series.items[i].now;
        sum.cores += now->cores > 0 ? now->cores : 0;
        sum.memory += usage->series.items[i].gpu < 0 && now->memory > 0 ? now->memory : 0;
        sum.busy_percent += now->busy_percent > 0 ? now->busy_percent : 0;
        gpus += now->busy_percent >= 0;
    }
    if (!sum.memory)
        return;
    printf ("In use: %.2f cores, %s", sum.cores, figure_bytes ((uint64_t)sum.memory).text);
    if (gpus)
        printf (", GPUs %.0f %% busy", sum.busy_percent / gpus);
    puts ("; --once prints each rank");
}

void usage_print_gpus (const usage_report_t *usage)
{
    const double percent = usage_mean_of_gpus (usage);
    if (percent >= 0)
        printf ("%-11s%.0f %% busy on average\n", "GPUs", percent);
    if (usage->idle_gpus && *usage->idle_gpus)
        printable_print (stdout, "%-11s%s\n", "Warning", usage->idle_gpus);
}

void usage_print_free (const site_resources_t *free, const site_resources_t *offered)
{
    printf ("%g of %g cores", free->cpu, offered->cpu);
    if (offered->memory)
        printf (", %s of %s of memory", figure_bytes (free->memory).text,
                figure_bytes (offered->memory).text);
    if (offered->gpus)
        printf (", %" PRIu64 " of %" PRIu64 " GPUs", free->gpus, offered->gpus);
    putchar ('\n');
}

void usage_add_free (table_t *table, const worker_status_t *status)
{
    const site_resources_t *free = &status->free;
    char memory[40] = "";
    char gpus[40] = "";
    if (free->memory)
        snprintf (memory, sizeof (memory), ", %s", figure_bytes (free->memory).text);
    if (free->gpus)
        snprintf (gpus, sizeof (gpus), ", %" PRIu64 " GPU%s", free->gpus,
                  free->gpus == 1 ? "" : "s");
    if (free->cpu > 0)
        table_cell (table, "%g core%s%s%s", free->cpu, free->cpu < 1 || free->cpu > 1 ? "s" : "",
                    memory, gpus);
    else
        table_cell (table, "%s", ""); /* each rank needs a part of a core */
}
