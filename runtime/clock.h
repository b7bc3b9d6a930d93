/*  clock - the clocks of the machine

    A behaviour must not use them: context_now and context_wall_ms return virtual time in the
    simulator. Thread-safe.
*/
#pragma once

#include <stdint.h>

/*  Returns monotonic nanoseconds (CLOCK_BOOTTIME), for timeouts and durations. This clock continues
    while the machine is suspended. */
int64_t clock_now_ns (void);

static inline int64_t clock_now_ms (void)
{
    return clock_now_ns () / 1000000;
}

/*  Returns milliseconds since 1970, to show or store. */
int64_t clock_wall_ms (void);
