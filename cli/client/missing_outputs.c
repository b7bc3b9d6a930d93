/*  missing_outputs - tells that a job has not written the files that its outputs name */
#include "cli/client/missing_outputs.h"

#include "cli/client/printable.h"

#include <inttypes.h>
#include <string.h>

/*  Returns the part of a rank's reason that names an output without files, or NULL. Workers of all
    releases use these words. */
static const char *find_remark (const task_t *task)
{
    return task->reason ? strstr (task->reason, "no file matches \"") : NULL;
}

/*  Returns true for a rank that an elastic job has ended without. */
static bool is_bystander (const job_detail_t *detail, size_t rank)
{
    return detail->job.spec.gang.elastic && rank &&
           detail->tasks.items[rank].phase != TASK_SUCCEEDED;
}

void missing_outputs_print (const job_detail_t *detail)
{
    for (size_t i = 0; i < detail->tasks.count; i++)
        if (!find_remark (&detail->tasks.items[i]) && !is_bystander (detail, i))
            return;
    if (!detail->tasks.count)
        return;
    fflush (stdout);
    printable_print (stderr, "nexus: an output of %s is missing: on rank 0, %s\n", detail->job.id,
                     find_remark (detail->tasks.items));
    missing_outputs_print_place (detail, detail->tasks.items);
}

void missing_outputs_print_place (const job_detail_t *detail, const task_t *task)
{
    const task_run_t *run = task->runs.count ? &task->runs.items[task->runs.count - 1] : NULL;
    const char *workdir = detail->job.spec.workdir;
    if (run && !run->not_started && !(workdir && *workdir))
        printable_print (stderr,
                         "nexus: what rank %" PRIu64 " has written stays on worker %s for up to a "
                         "week (files.keep), in tasks/%s.%" PRIu64
                         " of the worker's folder, unless that worker is ephemeral\n",
                         task->rank, run->worker_name, detail->job.id, task->rank);
}
