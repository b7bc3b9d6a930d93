/*  cpu_usage - how many cores the processes below a shim, or all of this machine, keep busy */
#include "actors/executor/resources/cpu_usage.h"

#include "actors/executor/resources/kernel_file.h"
#include "actors/executor/stacks/process_state.h"

#include <fcntl.h>
#include <math.h>
#include <stdio.h>
#include <unistd.h>

enum { TRIES = 3, SPAN_MIN_NS = 500000000 /* the kernel counts in steps of 10 ms */ };

static double to_seconds (uint64_t ticks)
{
    return (double)ticks / (double)sysconf (_SC_CLK_TCK);
}

static double sum_processes (const process_list_t *list, pid_t shim)
{
    double seconds = 0;
    for (size_t i = 0; i < list->all.count; i++) {
        char path[32];
        char text[KERNEL_FILE_MAX];
        if (list->all.items[i].top != shim)
            continue;
        (void)snprintf (path, sizeof (path), "/proc/%d/stat", (int)list->all.items[i].pid);
        kernel_file_read (AT_FDCWD, path, text);
        const process_stat_t stat = process_stat_parse (text);
        if (!stat.state)
            return -1;
        seconds += to_seconds (stat.ticks + stat.child_ticks);
    }
    return seconds;
}

double cpu_usage_of_task (process_list_t *list, pid_t shim)
{
    /*  The time of a process that ends goes to its parent, which may have been read before. */
    double seconds = sum_processes (list, shim);
    for (int i = 0; seconds < 0 && i < TRIES; i++) {
        process_list_update (list);
        seconds = sum_processes (list, shim);
    }
    return seconds;
}

double cpu_usage_of_machine (void)
{
    enum { IDLE = 3, IOWAIT, IRQ, SOFTIRQ }; /* proc_stat(5) */
    char text[KERNEL_FILE_MAX];
    uint64_t busy = 0;
    kernel_file_read (AT_FDCWD, "/proc/stat", text);
    char *at = (char *)kernel_file_find (text, "cpu ");
    for (int i = 0; at && i <= SOFTIRQ; i++) {
        const uint64_t ticks = strtoull (at, &at, 10);
        busy += i == IDLE || i == IOWAIT ? 0 : ticks;
    }
    return at ? to_seconds (busy) : -1;
}

double cpu_meter_advance (cpu_meter_t *self, double seconds, int64_t now_ns)
{
    const cpu_meter_t last = *self;
    if (seconds < 0 || (last.read_ns && now_ns - last.read_ns < SPAN_MIN_NS))
        return -1;
    *self = (cpu_meter_t){seconds, now_ns};
    /*  A parent that ignores SIGCHLD does not get the time of its children. */
    if (!last.read_ns || seconds < last.seconds - 0.001)
        return -1;
    const double cores = fabs (seconds - last.seconds) * 1e9 / (double)(now_ns - last.read_ns);
    return fmin (cores, (double)sysconf (_SC_NPROCESSORS_CONF));
}
