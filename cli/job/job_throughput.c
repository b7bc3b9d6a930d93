/*  job_throughput - prints whether further machines help, and how far a training is */
#include "cli/job/job_throughput.h"

#include "cli/client/printable.h"
#include "cli/common/table.h"

#include <stdio.h>

void job_throughput_print (const job_throughput_t *throughput)
{
    if (throughput->statement && *throughput->statement)
        printable_print (stdout, "%-11s%s\n", "Steps", throughput->statement);
    if (!throughput->progress || !*throughput->progress)
        return;
    printable_print (stdout, "%-11s%s", "Progress", throughput->progress);
    if (throughput->end_ms)
        printf (" (until %s)", figure_date (throughput->end_ms).text);
    putchar ('\n');
}
