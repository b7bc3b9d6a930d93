/*  wait_reason - why the scheduler lets a job wait */
#include "actors/scheduler/wait_reason.h"

#include <string.h>

static const char *const names[WAIT_REASONS] = {[WAIT_NONE] = "",
                                                [WAIT_CAPACITY] = "InsufficientCapacity",
                                                [WAIT_NO_WORKER] = "NoMatchingWorker",
                                                [WAIT_ORDER] = "HigherPriorityAhead",
                                                [WAIT_QUOTA] = "QuotaExceeded",
                                                [WAIT_PREEMPTING] = "Preempting",
                                                [WAIT_NO_MEMORY] = "OutOfMemory"};

const char *wait_reason_name (wait_reason_t reason)
{
    return names[reason];
}

wait_reason_t wait_reason_find (const char *name)
{
    for (wait_reason_t reason = WAIT_NONE; reason < WAIT_REASONS; reason++)
        if (strcmp (names[reason], name) == 0)
            return reason;
    return WAIT_NONE;
}
