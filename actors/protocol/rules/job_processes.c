/*  job_processes - how many processes the worker starts for a rank */
#include "actors/protocol/rules/job_processes.h"

#include <stdlib.h>
#include <string.h>

bool job_has_processes (const job_spec_t *spec)
{
    return spec->processes && *spec->processes;
}

static bool follows_gpus (const job_spec_t *spec)
{
    return strcmp (spec->processes, "gpu") == 0;
}

uint64_t job_count_processes (const job_spec_t *spec)
{
    if (!job_has_processes (spec))
        return 0;
    if (follows_gpus (spec))
        return spec->resources.gpus;
    const bool is_number = !spec->processes[strspn (spec->processes, "0123456789")];
    return is_number ? strtoull (spec->processes, NULL, 10) : 0;
}

void job_processes_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    const uint64_t count = job_count_processes (spec);
    if (!job_has_processes (spec))
        return;
    if (follows_gpus (spec) && !count)
        record_fault (faults, arena, "processes", 0,
                      "gpu starts one process for each GPU, but the job asks for no GPU: add --gpus "
                      "N (resources.gpus in a job file), or give a number of processes");
    else if (!count || count > JOB_PROCESSES_MAX ||
             (follows_gpus (spec) && spec->max_gpus > JOB_PROCESSES_MAX))
        record_fault (faults, arena, "processes", 0,
                      "expected a number from 1 to %d, or gpu for one process for each of at most so "
                      "many GPUs; found \"%s\"",
                      JOB_PROCESSES_MAX, spec->processes);
    if (spec->launch == LAUNCH_TORCHRUN)
        record_fault (faults, arena, "processes", 0,
                      "it makes each rank a world of its own, and launch: torchrun makes one world of "
                      "all ranks: remove one of them. For one world, start one rank for each process");
}
