/*  task_memory - the peak of a rank's memory, and what users are told about it */
#include "actors/protocol/rules/task_memory.h"

#include "runtime/record/units.h"

#include <stdio.h>
#include <string.h>

uint64_t task_memory_peak (const task_t *task)
{
    return task->runs.count ? task->runs.items[task->runs.count - 1].memory_peak : 0;
}

static task_memory_text_t describe (const char *before, uint64_t peak, uint64_t limit,
                                    const char *after)
{
    task_memory_text_t out;
    const figure_t used = figure_bytes (peak), asked = figure_bytes (limit);
    if (peak > limit && strcmp (used.text, asked.text) != 0)
        snprintf (out.text, sizeof (out.text), "%sused %.20s, but asked for %.20s; %s", before,
                  used.text, asked.text, after);
    else
        snprintf (out.text, sizeof (out.text), "%sneeded more than the %.20s that it asked for; %s",
                  before, asked.text, after);
    return out;
}

task_memory_text_t task_memory_explain_kill (uint64_t peak, uint64_t limit)
{
    return describe ("out of memory: ", peak, limit, "raise resources.memory (--memory)");
}

task_memory_text_t task_memory_explain_excess (uint64_t bytes, uint64_t total, uint64_t offer)
{
    task_memory_text_t out;
    char use[64] = "needed more";
    if (total)
        snprintf (use, sizeof (use), "used %.12s, and all work there %.12s",
                  figure_bytes (bytes).text, figure_bytes (total).text);
    snprintf (out.text, sizeof (out.text),
              "its worker offers %.12s, but it %s; set resources.memory (--memory) to get a worker "
              "with room",
              figure_bytes (offer).text, use);
    return out;
}

task_memory_text_t task_memory_warn (uint64_t peak, uint64_t limit)
{
    return describe ("", peak, limit, "raise resources.memory, or a worker may kill it");
}
