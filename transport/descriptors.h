/*  descriptors - divides the files that this process may open

    Further flows to a peer only add speed, so they may use only the lower half of the descriptors.
    The kernel always gives out the lowest free one, which leaves the upper half to everything else.

    Thread-safe.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>

/*  Returns max, or less if so many would be more than 1/part of the files that the process may
    open. */
size_t descriptors_share (size_t max, unsigned part);

/*  Returns whether this descriptor is in the lower half. */
bool descriptor_is_spare (int fd);
/*  Returns whether the next descriptor would be in the lower half. */
bool descriptors_have_spare (void);
