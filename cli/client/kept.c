/*  kept - tells which outputs of a job stay on workers */
#include "cli/client/kept.h"

#include "actors/protocol/messages/kept.h"
#include "cli/client/printable.h"

#include <inttypes.h>

enum { RUNS_SHOWN = 8 };

void kept_print (const job_detail_t *detail)
{
    const char *why = NULL;
    size_t count = 0;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    for (size_t i = 0; i < detail->tasks.count; i++) {
        const task_t *task = &detail->tasks.items[i];
        for (size_t k = 0; k < task->runs.count; k++) {
            const task_run_t *run = &task->runs.items[k];
            if (!kept_is_current (task, k) || count++ >= RUNS_SHOWN)
                continue;
            printable_print (stdout, "%-11srank %" PRIu64 ": %s\n", why ? "" : "On workers",
                             task->rank, kept_describe (&run->kept, run->worker_name, &arena));
            why = run->kept.why;
        }
    }
    if (count > RUNS_SHOWN)
        printf ("%-11sand outputs of %zu more runs (nexus job show --json names them)\n", "",
                count - RUNS_SHOWN);
    if (why) {
        printable_print (stdout, "%-11sReason: %s\n", "", why);
        printf ("%-11sTo get them while the worker runs: nexus job fetch %s\n", "", detail->job.id);
    }
    arena_reset (&arena);
}
