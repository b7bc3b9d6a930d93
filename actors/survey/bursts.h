/*  bursts - finds the rate of one direction of a link from a few bursts of bytes

        bursts_t test = bursts_begin (round_trip_us);
        while (!test.is_done)
            bursts_note (&test, time of test.bytes);

    A burst grows until it fills the link for 0.3 s, over a long distance for 0.6 s. So heartbeats wait no longer
    behind it. The fastest of the full bursts counts, because a busy machine or a lost packet only slows one down.

    Pure.
*/
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum { BURSTS_BYTES_MIN = 8 << 10, BURSTS_BYTES_MAX = 2 << 20, BURSTS_MAX = 12 };

typedef struct {
    uint64_t bytes;       /* of the next burst */
    uint64_t bytes_per_s; /* the result so far; 0: none */
    bool is_done;
    uint64_t round_trip_us;
    unsigned count; /* of all bursts */
    unsigned alike; /* full bursts in a row, since the last one that was clearly faster */
} bursts_t;

bursts_t bursts_begin (uint64_t round_trip_us);
/*  Takes the time from the beginning of a burst to its last answer. Returns true if the burst was full: long
    or large enough to tell a rate. */
bool bursts_note (bursts_t *self, uint64_t elapsed_us);
/*  Returns the rate of so many bytes in that time, without the round trip. */
uint64_t bursts_find_rate (uint64_t bytes, uint64_t elapsed_us, uint64_t round_trip_us);
