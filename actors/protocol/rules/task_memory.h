/*  task_memory - the peak of a rank's memory, and what users are told about it */
#pragma once

#include "actors/protocol/messages/job.h"

#define REASON_OUT_OF_MEMORY "OutOfMemory"

/*  Returns the peak of the rank's present or last run in bytes; 0: it was not measured. */
uint64_t task_memory_peak (const task_t *task);

typedef struct {
    char text[180];
} task_memory_text_t;

/*  Says why a rank was killed. A peak that is not above the limit means that the kernel did it. */
task_memory_text_t task_memory_explain_kill (uint64_t peak, uint64_t limit);
/*  Says that all work on a worker uses more than it offers; bytes is the part of this rank. total 0: the kernel
    has killed the rank at that offer. */
task_memory_text_t task_memory_explain_excess (uint64_t bytes, uint64_t total, uint64_t offer);
/*  Says that a rank has exceeded its limit and was not killed. */
task_memory_text_t task_memory_warn (uint64_t peak, uint64_t limit);
