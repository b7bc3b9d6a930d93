/*  cpu_usage - how many cores the processes below a shim, or all of this machine, keep busy */
#pragma once

#include "actors/executor/resources/memory_usage.h"

/*  The last reading of a processor time. All zero: there is none. */
typedef struct {
    double seconds;
    int64_t read_ns;
} cpu_meter_t;

/*  These return seconds of processor time, or -1 if they are unknown. Those of a task include its
    processes that have ended. The list is updated if one has ended since it was made. */
double cpu_usage_of_task (process_list_t *list, pid_t shim);
double cpu_usage_of_machine (void);

/*  Takes a reading. Returns the mean of busy cores since the last one, or -1 if that is unknown. */
double cpu_meter_advance (cpu_meter_t *self, double seconds, int64_t now_ns);
