/*  cpu_usage - how many cores the processes below a shim, or all of this machine, keep busy */
#include "actors/executor/cpu_usage.h"

#include "actors/executor/kernel_file.h"

#include <fcntl.h>
#include <math.h>
#include <stdio.h>
#include <unistd.h>

enum { TRIES = 3, SPAN_MIN_NS = 500000000 /* the kernel counts in steps of 10 ms */ };

/*  Returns the sum of the words first to last, which count from 0 and are clock ticks, in seconds. */
static double sum_ticks (const char *text, int first, int last)
{
    double ticks = 0;
    for (int i = 0; i <= last; i++) {
        ticks += i >= first ? (double)strtoull (text, NULL, 10) : 0;
        text += strcspn (text, " ");
        text += strspn (text, " ");
    }
    return ticks / (double)sysconf (_SC_CLK_TCK);
}

static double sum_processes (const process_list_t *list, pid_t shim)
{
    enum { UTIME = 12, CSTIME = 15 }; /* proc_pid_stat(5), counted from the end of the name */
    double seconds = 0;
    for (size_t i = 0; i < list->all.count; i++) {
        char path[32];
        char text[KERNEL_FILE_MAX];
        if (list->all.items[i].top != shim)
            continue;
        (void)snprintf (path, sizeof (path), "/proc/%d/stat", (int)list->all.items[i].pid);
        const char *rest = kernel_file_read (AT_FDCWD, path, text) ? strrchr (text, ')') : NULL;
        if (!rest)
            return -1;
        seconds += sum_ticks (rest, UTIME, CSTIME);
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
    enum { USER = 1, SYSTEM = 3, IRQ = 6, SOFTIRQ = 7 }; /* proc_stat(5) */
    char text[KERNEL_FILE_MAX];
    return kernel_file_read (AT_FDCWD, "/proc/stat", text)
               ? sum_ticks (text, USER, SYSTEM) + sum_ticks (text, IRQ, SOFTIRQ)
               : -1;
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
