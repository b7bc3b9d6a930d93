/*  window - how many bytes a rank may have on their way to the aggregators

    The window is twice the product of bandwidth and delay, measured as BBR does it: the highest
    rate at which results have come, times the shortest round trip. If the window limits the rate,
    it doubles with each round trip. If the link does, it stays. Pure: no I/O, no clock.
*/
#pragma once

#include "runtime/array.h"

/*  What is on its way exists several times in memory. But far away, flows need room to get around a loss. */
#define WINDOW_BYTES_NEAR ((uint64_t)16 << 20)
#define WINDOW_BYTES_MERGE ((uint64_t)4 << 20) /* instead of NEAR */
#define WINDOW_BYTES_FAR  ((uint64_t)32 << 20)
#define WINDOW_BYTES_MAX ((uint64_t)256 << 20) /* half of what the lane queues for a peer */

/*  All zero at first. */
typedef struct {
    uint64_t delivered;            /* bytes that have a result */
    uint64_t product;              /* the highest one, in bytes */
    size_t far_parts;
    ARRAY (int64_t) round_trip_ns; /* by part: the shortest one; 0: not known */
} window_t;

/*  A contribution that has its result. */
typedef struct {
    size_t part;
    uint64_t bytes;
    uint64_t delivered; /* window_t.delivered when it was sent */
    int64_t took_ns;
    uint64_t waited_us; /* of that time, for other ranks */
} window_sample_t;

uint64_t window_bytes (const window_t *self);
/*  The same for merges. They run beside the training, so memory matters more than a quick start. */
uint64_t window_merge_bytes (const window_t *self);
void window_add_sample (window_t *self, const window_sample_t *sample);
/*  Forgets the measurements and frees their memory. The window stays usable. */
void window_reset (window_t *self);
