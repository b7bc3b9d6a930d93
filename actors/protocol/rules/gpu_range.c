/*  gpu_range - ranks that take between resources.gpus and max_gpus GPUs */
#include "actors/protocol/rules/gpu_range.h"

#include <inttypes.h>

bool job_has_gpu_range (const job_spec_t *spec)
{
    return spec->max_gpus > spec->resources.gpus;
}

resources_t job_rank_resources (const job_spec_t *spec, uint64_t gpus)
{
    resources_t resources = spec->resources;
    resources.gpus = gpus > resources.gpus ? gpus : resources.gpus;
    return resources;
}

resources_t task_resources (const job_spec_t *spec, const task_t *task)
{
    const size_t runs = task->runs.count;
    return job_rank_resources (spec, runs ? task->runs.items[runs - 1].gpus : 0);
}

uint64_t job_count_extra_gpus (const job_spec_t *spec, const task_t *tasks, size_t count)
{
    uint64_t extra = 0;
    for (size_t i = 0; job_has_gpu_range (spec) && i < count; i++)
        if (task_is_placed (&tasks[i]))
            extra += task_resources (spec, &tasks[i]).gpus - spec->resources.gpus;
    return extra;
}

void gpu_range_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    if (!spec->max_gpus)
        return;
    if (!spec->resources.gpus)
        record_fault (faults, arena, "max_gpus", 0,
                      "a range of GPUs begins with 1 or more: write --gpus 1:%" PRIu64
                      ", or set resources.gpus in a job file",
                      spec->max_gpus);
    else if (spec->max_gpus < spec->resources.gpus)
        record_fault (faults, arena, "max_gpus", 0,
                      "the most GPUs of a rank (%" PRIu64 ") are below the fewest (%" PRIu64 ")",
                      spec->max_gpus, spec->resources.gpus);
    else if (job_has_gpu_range (spec) && job_is_resizable (spec))
        record_fault (faults, arena, "max_gpus", 0,
                      "with launch: torchrun all ranks have the same number of GPUs: give one number");
    else if (job_has_gpu_range (spec) && !spec->gang.elastic)
        record_fault (faults, arena, "max_gpus", 0,
                      "all ranks of a fixed job have the same number of GPUs: give one number, or "
                      "make the job elastic with --ranks MIN:MAX (gang.elastic)");
}
