/*  slow_link - which uplinks are too slow for work that others wait for

    The *lag* of an uplink says how many times slower it is than the usual one. Only tested rates count, because those
    of a job's transfers swing. Rates are in bytes a second, and 0 means not tested.

    Pure.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>

enum {
    SLOW_LINK_FAST = 12500000, /* faster uplinks count as this one: a short test is not exact there */
    SLOW_LINK_LAG = 4          /* from which an uplink is slow */
};

/*  Returns the usual uplink of these: the ones that are at least as fast carry half of their sum. So many slow
    homes do not hide a few fast ones. Sorts the array. */
double slow_link_find_usual (double *uplinks, size_t count);
/*  Returns at least 1. An uplink that is not tested has 1. */
double slow_link_find_lag (double uplink, double usual);
/*  Returns true if work should leave a link for the other one: it is slow, and the other is twice as fast. */
bool slow_link_should_leave (double lag, double other_lag);
/*  Returns true if work may go from a link to the other one for a lesser reason. The gap to the rule above keeps
    work from coming back after a small change of a rate. */
bool slow_link_may_change (double lag, double other_lag);
