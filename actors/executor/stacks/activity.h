/*  activity - decides whether a rank that others wait for does anything

    | its processes                                            | verdict                        |
    | -------------------------------------------------------- | ------------------------------ |
    | read, write, touch new memory, begin, end, or are traced | it works                       |
    | change their Python stacks                               | it works                       |
    | compute, and have no Python stack                        | it works                       |
    | compute, and nothing else                                | it spins: the limit is longer  |
    | none of these                                            | it is inactive                 |

    Threads that poll or send heartbeats stay below the thresholds. Pure.
*/
#pragma once

#include "actors/protocol/rules/hang.h"

enum { ACTIVITY_SPIN_MS = 1200000, ACTIVITY_SPIN_FACTOR = 4 };

/*  Sums over the processes of a rank, without the threads of libnexus. */
typedef struct {
    int64_t processor_ms;
    int64_t bytes;   /* read, written, downloaded, and of page faults */
    int64_t written; /* by the main threads of Python: any byte counts */
    int64_t pids;
    bool is_runnable; /* a main thread is; on a loaded machine it may get little time */
    bool is_traced;
} activity_sample_t;

typedef struct {
    int64_t limit_ms;
    activity_sample_t last;
    int64_t sampled_ms;
    int64_t worked_ms;   /* when it did more than compute */
    int64_t computed_ms; /* when it did anything */
    int64_t stack_ms;    /* when stack was read; 0: not since worked_ms */
    uint64_t stack;      /* a digest; 0: it has no Python stack */
    int64_t transfers_until_ms, computes_until_ms; /* for so long, its work has this name */
} activity_t;

activity_t activity_begin (int64_t limit_ms, const activity_sample_t *sample, int64_t now_ms);
bool activity_needs_sample (const activity_t *self, int64_t now_ms);
void activity_take_sample (activity_t *self, const activity_sample_t *sample, int64_t now_ms);
/*  Reading a stack disturbs a process a little, so a rank that works is never asked. */
bool activity_needs_stack (const activity_t *self);
void activity_take_stack (activity_t *self, uint64_t stack);
/*  Does not count the bytes between these samples. */
void activity_ignore (activity_t *self, const activity_sample_t *before,
                      const activity_sample_t *after);
/*  Sets inactive, overdue and work. */
standstill_t activity_judge (const activity_t *self);
