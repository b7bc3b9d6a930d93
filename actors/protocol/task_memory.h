/*  task_memory - the peak of a rank's memory, and what users are told about it */
#pragma once

#include "actors/protocol/job.h"

#define REASON_OUT_OF_MEMORY "OutOfMemory"

enum { TASK_MEMORY_CLUSTER_VERSION = 4 }; /* from which all masters store peaks */

/*  Returns the peak of the rank's present or last run in bytes; 0: it was not measured. */
uint64_t task_memory_peak (const task_t *task);

typedef struct {
    char text[160];
} task_memory_text_t;

/*  Says why a rank was killed. A peak that is not above the limit means that the kernel did it. */
task_memory_text_t task_memory_explain_kill (uint64_t peak, uint64_t limit);
/*  Says that a rank has exceeded its limit and was not killed. */
task_memory_text_t task_memory_warn (uint64_t peak, uint64_t limit);
