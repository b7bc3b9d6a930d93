/*  trimmer - the I/O actor that keeps the cache of environments within its limit

    It trims the cache (cache.h) at its start, after each set-up, and when an environment is released
    while the cache is too large. The disk can be slow, so the work has a thread of its own.

    Takes: environment_released from "process".
*/
#pragma once

#include "runtime/behaviour.h"

/*  All pointers are borrowed. */
typedef struct {
    const char *dir; /* the worker's */
    uint64_t bytes_max;
} trimmer_args_t;

extern const behaviour_t trimmer_behaviour; /* "trimmer" */
