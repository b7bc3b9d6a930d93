/*  step_counters - what the training thread tells the contributor about its steps, without a lock */
#pragma once

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

/*  Sums up some times of one thread. While it runs, it holds the sum minus the start, which is
    negative. So another thread gets both with one load. */
typedef _Atomic int64_t stopwatch_t;

static inline int64_t stopwatch_read (const stopwatch_t *self, int64_t now_ns)
{
    const int64_t value = atomic_load (self);
    return value < 0 ? value + now_ns : value;
}

/*  Starts or stops it. It may be in that state already. */
static inline void stopwatch_set (stopwatch_t *self, bool runs, int64_t now_ns)
{
    atomic_store (self, stopwatch_read (self, now_ns) - (runs ? now_ns : 0));
}

/*  The other fields mean what those of a step_mark_t do. */
typedef struct {
    _Atomic bool counts; /* the program has called nexus_count_steps */
    _Atomic uint64_t steps, done, total;
    _Atomic uint64_t progress, common; /* as in a trained_t */
    stopwatch_t between_ns, exchange_ns, skipping_ns;
    _Atomic int64_t coordinator_ns;
    /*  As in a step_figures_t. */
    _Atomic bool merges;
    _Atomic double unmerged_percent, speed_up;
    _Atomic uint64_t needed_rate, epoch, step;
} step_counters_t;
