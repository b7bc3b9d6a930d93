/*  job_memory - the lines of nexus job show about memory */
#include "cli/job/job_memory.h"

#include "actors/protocol/rules/task_memory.h"
#include "runtime/record/units.h"

#include <inttypes.h>
#include <stdio.h>

typedef struct {
    uint64_t bytes, rank;
} peak_t;

static peak_t find_highest (const job_detail_t *detail, bool with_killed)
{
    peak_t highest = {0};
    for (size_t i = 0; i < detail->tasks.count; i++)
        for (size_t j = 0; j < detail->tasks.items[i].runs.count; j++) {
            const task_run_t *run = &detail->tasks.items[i].runs.items[j];
            if (run->memory_peak > highest.bytes && (with_killed || !run->out_of_memory))
                highest = (peak_t){run->memory_peak, detail->tasks.items[i].rank};
        }
    return highest;
}

void job_memory_print (const job_detail_t *detail)
{
    const uint64_t limit = detail->job.spec.resources.memory;
    const peak_t peak = find_highest (detail, true), tolerated = find_highest (detail, false);
    if (!peak.bytes)
        return;
    printf ("%-11s%s at the peak", "Memory", figure_bytes (peak.bytes).text);
    if (detail->tasks.count > 1)
        printf (" (rank %" PRIu64 ")", peak.rank);
    if (limit)
        printf (", %s asked for", figure_bytes (limit).text);
    putchar ('\n');
    if (limit && tolerated.bytes > limit)
        printf ("%-11srank %" PRIu64 " %s\n", "Warning", tolerated.rank,
                task_memory_warn (tolerated.bytes, limit).text);
}
