/*  resources - arithmetic on CPU cores, memory and GPUs */
#include "actors/scheduler/resources.h"

#include "runtime/record/units.h"

#include <inttypes.h>

static uint64_t less (uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

static uint64_t smaller (uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

resources_t resources_add (resources_t a, resources_t b)
{
    return (resources_t){
        .cpu = a.cpu + b.cpu, .memory = a.memory + b.memory, .gpus = a.gpus + b.gpus};
}

resources_t resources_subtract (resources_t a, resources_t b)
{
    return (resources_t){.cpu = a.cpu > b.cpu ? a.cpu - b.cpu : 0,
                         .memory = less (a.memory, b.memory),
                         .gpus = less (a.gpus, b.gpus)};
}

resources_t resources_min (resources_t a, resources_t b)
{
    return (resources_t){.cpu = a.cpu < b.cpu ? a.cpu : b.cpu,
                         .memory = smaller (a.memory, b.memory),
                         .gpus = smaller (a.gpus, b.gpus)};
}

resources_t resources_max (resources_t a, resources_t b)
{
    return (resources_t){.cpu = a.cpu > b.cpu ? a.cpu : b.cpu,
                         .memory = a.memory > b.memory ? a.memory : b.memory,
                         .gpus = a.gpus > b.gpus ? a.gpus : b.gpus};
}

resources_t resources_multiply (const resources_t *need, uint64_t count)
{
    return (resources_t){.cpu = need->cpu * (double)count,
                         .memory = need->memory * count,
                         .gpus = need->gpus * count};
}

void resources_take (resources_t *free, const resources_t *need)
{
    free->cpu -= need->cpu;
    free->memory = less (free->memory, need->memory);
    free->gpus = less (free->gpus, need->gpus);
}

size_t resources_count_fitting (const resources_t *free, const resources_t *need, size_t max)
{
    if (!resources_fit (free, need))
        return 0;
    double by_cpu = (free->cpu + RESOURCES_ROUNDING) / need->cpu;
    size_t count = by_cpu < (double)max ? (size_t)by_cpu : max;
    if (need->memory)
        count = smaller (count, free->memory / need->memory);
    if (need->gpus)
        count = smaller (count, free->gpus / need->gpus);
    return count;
}

const char *resources_text (const resources_t *self, const resources_t *needed, arena_t *arena)
{
    double cpu = self->cpu > 0 ? self->cpu : 0;
    const char *text = arena_printf (arena, "%g core%s", cpu, cpu == 1 ? "" : "s");
    if (needed->memory)
        text = arena_printf (arena, "%s, %s of memory", text, figure_bytes (self->memory).text);
    if (needed->gpus)
        text = arena_printf (arena, "%s, %" PRIu64 " GPU%s", text, self->gpus,
                             self->gpus == 1 ? "" : "s");
    return text;
}
