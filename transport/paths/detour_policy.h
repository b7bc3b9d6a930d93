/*  detour_policy - which detour wins

    Pure: callers pass the time and what they have measured.
*/
#pragma once

#include "transport/paths/path.h"

enum { DETOUR_GRACE_MS = 250 }; /* a host that works waits so long for others of its kind */

typedef enum { DETOUR_PENDING, DETOUR_WORKS, DETOUR_FAILED } detour_outcome_t;

/*  One way that is being tried. */
typedef struct {
    path_kind_t kind;
    detour_outcome_t outcome;
    bool avoided;     /* its host has failed lately */
    bool leader;      /* its host leads the masters */
    int64_t works_ms; /* since when it works */
    uint64_t round_trip_us;
} detour_option_t;

/*  Returns the index of the option to use, or -1 if none works yet or a better host may follow at
    once. */
int detour_choose (const detour_option_t *options, size_t count, int64_t now_ms);
